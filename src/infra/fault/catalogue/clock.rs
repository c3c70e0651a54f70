//! `clock-ahead` and `clock-behind`: the node's clock jumps.

use std::time::Duration;

use regent_model::plan::NodePlan;
use regent_model::plan::render::node_clock;

use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::expand;
use crate::fault::{Parameter, Reach};
use crate::provider::Strength;

pub(super) enum Jump {
    ClockAhead(Duration),
    ClockBehind(Duration),
}

impl InNodeFault for Jump {
    fn about(&self) -> About {
        let ahead = About {
            name: "clock-ahead",
            help: "Set the clock forward (virtual machines and host nodes)",
            parameter: Some(Parameter::Offset),
            effect: Effect::Degraded,
            on_server: ServerImpact::WholeServer,
        };
        match self {
            Self::ClockAhead(_) => ahead,
            Self::ClockBehind(_) => About {
                name: "clock-behind",
                help: "Set the clock back (virtual machines and host nodes)",
                ..ahead
            },
        }
    }

    fn describe(&self, node: &str) -> String {
        match self {
            Self::ClockAhead(by) => format!("{node}'s clock is {} s ahead", by.as_secs()),
            Self::ClockBehind(by) => format!("{node}'s clock is {} s behind", by.as_secs()),
        }
    }

    fn strength(&self, node: &NodePlan, reach: Reach) -> Strength {
        if node_clock::runs_on(node) {
            Strength::Missing("with `hypervisor.slowdown`, the node keeps resetting its date")
        } else if reach.is_lab_container() {
            Strength::Missing("containers share the host's clock; this needs virtual machines")
        } else if reach.is_server_container() {
            Strength::Missing("the node shares its server's clock with other workloads")
        } else {
            Strength::Full
        }
    }

    fn inject(&self, _: Reach) -> String {
        let offset = match self {
            Self::ClockAhead(by) => format!("+{}", by.as_secs()),
            Self::ClockBehind(by) => format!("-{}", by.as_secs()),
        };
        let script = include_str!("../scripts/jump-clock.sh");
        expand(script, &[("OFFSET", &offset)])
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Clock,
            commands: expand(include_str!("../scripts/restore-clock.sh"), &[]),
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        "date +%s".to_owned()
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let Measurement { node, value, .. } = *measured;
        let now = jiff::Timestamp::now().as_second();
        let (by, wanted, direction) = match *self {
            Self::ClockAhead(wanted) => (value - now, wanted, "ahead"),
            // A clock that could not be read does not count as behind.
            Self::ClockBehind(wanted) if value <= 0 => (0, wanted, "behind"),
            Self::ClockBehind(wanted) => (measured.started - value, wanted, "behind"),
        };
        let statement = format!("{node}'s clock is {by} s {direction}");
        (statement, is_off(by, wanted))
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
            let found = is_off(by, Duration::from_secs(wanted));
            assert_eq!(found, off, "{by} s of {wanted} s");
        }
    }
}
