//! `component-kill`, `component-pause` and `component-stop`: one Kubernetes component of the node fails.

use regent_model::plan::NodePlan;
use regent_model::plan::render::balancer::Balancer;

use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::STATE_DIR;
use crate::fault::{Component, Parameter, Reach};
use crate::provider::Strength;

pub(super) struct ComponentKill(pub(super) Component);

impl InNodeFault for ComponentKill {
    fn about(&self) -> About {
        About {
            name: "component-kill",
            help: "Send SIGKILL to a component; the kubelet or systemd restarts it",
            parameter: Some(Parameter::Component),
            effect: Effect::Momentary,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node}'s {} was killed", self.0)
    }

    fn strength(&self, node: &NodePlan, _: Reach) -> Strength {
        strength(self.0, node)
    }

    fn inject(&self, reach: Reach) -> String {
        signal(self.0, reach, "KILL", "killed")
    }

    fn revert(&self) -> Revert {
        Revert::default()
    }

    fn measure(&self, _: Reach) -> String {
        count_unless("killed", "[ ! -e /proc/$process ]")
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let node = measured.node;
        (
            format!("the processes that {} had on {node} are gone", self.0),
            measured.value == 0,
        )
    }
}

pub(super) struct ComponentPause(pub(super) Component);

impl InNodeFault for ComponentPause {
    fn about(&self) -> About {
        About {
            name: "component-pause",
            help: "Send SIGSTOP to a component; its connections stay open",
            parameter: Some(Parameter::Component),
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node}'s {} is paused", self.0)
    }

    fn strength(&self, node: &NodePlan, _: Reach) -> Strength {
        strength(self.0, node)
    }

    fn inject(&self, reach: Reach) -> String {
        signal(self.0, reach, "STOP", "paused")
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Processes,
            commands: format!(
                "[ ! -f {STATE_DIR}/paused ] || kill -CONT $(cat {STATE_DIR}/paused) 2>/dev/null || true\n"
            ),
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        count_unless("paused", "grep -qs '^State:.T' /proc/$process/status")
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let node = measured.node;
        (
            format!("the processes of {} on {node} are stopped", self.0),
            measured.value == 0,
        )
    }

    fn is_silent(&self) -> bool {
        self.0 == Component::Haproxy
    }
}

pub(super) struct ComponentStop(pub(super) Component);

impl InNodeFault for ComponentStop {
    fn about(&self) -> About {
        About {
            name: "component-stop",
            help: "Stop the systemd service of kubelet, containerd or haproxy",
            parameter: Some(Parameter::Component),
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node}'s {} was shut down", self.0)
    }

    fn strength(&self, node: &NodePlan, _: Reach) -> Strength {
        match strength(self.0, node) {
            Strength::Full if !self.0.is_service() => Strength::Missing(
                "the kubelet would restart this static pod; use `component-kill` or `component-pause`",
            ),
            strength => strength,
        }
    }

    fn inject(&self, reach: Reach) -> String {
        let unit = unit(self.0, reach);
        format!("echo {unit} >>{STATE_DIR}/stopped\nsystemctl stop {unit}\n")
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Services,
            commands: format!(
                "[ ! -f {STATE_DIR}/stopped ] || systemctl start $(cat {STATE_DIR}/stopped)\n"
            ),
            ..Revert::default()
        }
    }

    fn measure(&self, reach: Reach) -> String {
        let unit = unit(self.0, reach);
        format!("systemctl is-active -q {unit} && echo 1 || echo 0")
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let node = measured.node;
        (
            format!("{} on {node} does not run", self.0),
            measured.value == 0,
        )
    }
}

fn strength(component: Component, node: &NodePlan) -> Strength {
    match component.runs_on(node) {
        true => Strength::Full,
        false => Strength::Missing("the node has no such component"),
    }
}

/// Returns the unit of a component that is a service.
fn unit(component: Component, reach: Reach) -> &'static str {
    match component {
        Component::Haproxy if reach.is_host() => Balancer::ON_HOST.haproxy,
        _ => component.name(),
    }
}

/// Signals a component and saves its PIDs in the file `note`. Processes of the same name in other network namespaces
/// belong to pods or other containers, and are left alone.
fn signal(component: Component, reach: Reach, signal: &str, note: &str) -> String {
    // The node's own proxy is a haproxy too, and a host node's server may run yet another.
    let own = match component {
        Component::Haproxy => format!(
            " | while read -r one; do ! grep -qs /{}.service /proc/$one/cgroup || echo $one; done | grep .",
            unit(component, reach)
        ),
        _ => String::new(),
    };
    format!(
        "found=$(pgrep --exact --ns $$ --nslist net {component}{own}) || {{ echo 'no {component} runs there' >&2; exit 1; }}\n\
         echo $found >>{STATE_DIR}/{note}\n\
         kill -{signal} $found\n"
    )
}

/// Counts the processes saved in the file `note` for which the test `holds` fails.
fn count_unless(note: &str, holds: &str) -> String {
    format!(
        "found=$(cat {STATE_DIR}/{note})\n\
         for process in $found; do {holds} || echo $process; done | wc -l"
    )
}
