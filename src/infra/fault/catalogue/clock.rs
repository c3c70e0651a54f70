//! `clock-ahead` and `clock-behind`: the node's clock jumps.

use std::time::Duration;

use regent_model::config::Driver;
use regent_model::plan::NodePlan;
use regent_model::plan::render::node_clock;

use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::STATE_DIR;
use crate::fault::{Parameter, Reach};
use crate::provider::Strength;

pub(super) struct ClockAhead(pub(super) Duration);

impl InNodeFault for ClockAhead {
    fn about(&self) -> About {
        About {
            name: "clock-ahead",
            alias: Some("jump-clock"),
            help: "Set the clock forward (virtual machines and host nodes)",
            parameter: Some(Parameter::Offset),
            effect: Effect::Degraded,
            on_server: ServerImpact::WholeServer,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node}'s clock is {} s ahead", self.0.as_secs())
    }

    fn strength(&self, node: &NodePlan, reach: Reach) -> Strength {
        strength(node, reach)
    }

    fn inject(&self, _: Reach) -> String {
        jump('+', self.0)
    }

    fn revert(&self) -> Revert {
        restore()
    }

    fn measure(&self, _: Reach) -> String {
        NOW.to_owned()
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let by = measured.value - jiff::Timestamp::now().as_second();
        (
            format!("{}'s clock is {by} s ahead", measured.node),
            is_off(by, self.0),
        )
    }
}

pub(super) struct ClockBehind(pub(super) Duration);

impl InNodeFault for ClockBehind {
    fn about(&self) -> About {
        About {
            name: "clock-behind",
            alias: None,
            help: "Set the clock back (virtual machines and host nodes)",
            parameter: Some(Parameter::Offset),
            effect: Effect::Degraded,
            on_server: ServerImpact::WholeServer,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node}'s clock is {} s behind", self.0.as_secs())
    }

    fn strength(&self, node: &NodePlan, reach: Reach) -> Strength {
        strength(node, reach)
    }

    fn inject(&self, _: Reach) -> String {
        jump('-', self.0)
    }

    fn revert(&self) -> Revert {
        restore()
    }

    fn measure(&self, _: Reach) -> String {
        NOW.to_owned()
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let Measurement {
            node,
            value,
            started,
            ..
        } = *measured;
        // A clock that could not be read does not count as behind.
        let by = if value > 0 { started - value } else { 0 };
        (
            format!("{node}'s clock is {by} s behind"),
            is_off(by, self.0),
        )
    }
}

const NOW: &str = "date +%s";

fn strength(node: &NodePlan, reach: Reach) -> Strength {
    match reach {
        _ if node_clock::runs_on(node) => {
            Strength::Missing("with `hypervisor.slowdown`, the node keeps resetting its date")
        }
        Reach::Lab {
            driver: Driver::Lxc,
            ..
        } => Strength::Missing("containers share the host's clock; this needs virtual machines"),
        Reach::Server { adopted: false, .. } => {
            Strength::Missing("the node shares its server's clock with other workloads")
        }
        Reach::Lab { .. } | Reach::Server { .. } => Strength::Full,
    }
}

/// Saves the boot time first. With the uptime, that gives the right time whatever sets the clock meanwhile.
fn jump(sign: char, by: Duration) -> String {
    format!(
        "[ -f {STATE_DIR}/clock ] || awk -v now=\"$(date +%s.%N)\" '{{ printf \"%.3f\\n\", now - $1 }}' /proc/uptime >{STATE_DIR}/clock\n\
         date --set=\"{sign}{} seconds\" >/dev/null\n",
        by.as_secs()
    )
}

fn restore() -> Revert {
    Revert {
        stage: Stage::Clock,
        commands: format!(
            "[ ! -f {STATE_DIR}/clock ] ||\n\
             date --set=\"@$(awk -v boot=\"$(cat {STATE_DIR}/clock)\" '{{ printf \"%.3f\", boot + $1 }}' /proc/uptime)\" >/dev/null\n"
        ),
        ..Revert::default()
    }
}

/// Whether a clock that is off `by` so many seconds shows the `wanted` jump. The measurement can take five seconds, and
/// a correct clock shows nothing.
fn is_off(by: i64, wanted: Duration) -> bool {
    let wanted = i64::try_from(wanted.as_secs()).unwrap_or(i64::MAX);
    by > 0 && by + 5 > wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correct_clock_is_not_off() {
        for (by, wanted, off) in [
            (0, 1, false),
            (0, 4, false),
            (-1, 3, false),
            (1, 1, true),
            (3, 4, true),
            (0, 300, false),
            (295, 300, false),
            (296, 300, true),
        ] {
            let seen = is_off(by, Duration::from_secs(wanted));
            assert_eq!(seen, off, "{by} s of {wanted} s");
        }
    }
}
