//! On servers that exist somebody may depend on the cluster, and on what else runs there.

use super::{Verify, target};
use crate::cli::failure::Failure;
use crate::config::Connect;
use crate::event::Events;
use crate::infra::fault::Fault::{Outside, Within};
use crate::infra::fault::Impairment::{ClockAhead, ClockBehind, DiskFull};
use crate::infra::provider::Fault::{LinkDown, PowerCut, Reset};
use crate::plan::Plan;
use crate::verify::{Cell, Fault, Matrix, Scenario, Target};

/// What it costs a cluster that a command is measured.
const LOADED: &str = "it gets the load of clients, a namespace and a pod on every node, beside all that the command does";

impl Verify {
    /// Says what would be hit, and ends there unless whoever asks for it names the cluster.
    pub(super) fn check_consent(
        &self,
        events: &Events,
        plan: &Plan,
        matrix: Option<&Matrix>,
    ) -> Result<(), Failure> {
        if plan.connect != Connect::Machines {
            return Ok(());
        }
        let hit = match (matrix, &self.during) {
            (Some(matrix), _) => hit(plan, &to_be_done(plan, matrix).map_err(Failure::usage)?),
            (None, Some(_)) => LOADED.to_owned(),
            (None, None) => hit(plan, &[self.scenario()]),
        };
        let cluster = &plan.cluster;
        let told = format!("`{cluster}` is on servers that exist: {hit}");
        if self.i_know_this_is.as_ref() == Some(cluster) {
            events.warn(told);
            return Ok(());
        }
        Err(Failure::usage(told).hint(format!("if you mean it: --i-know-this-is {cluster}")))
    }
}

/// What is open of a matrix, and has somebody to hit in this cluster.
fn to_be_done(plan: &Plan, matrix: &Matrix) -> Result<Vec<Scenario>, String> {
    let open = matrix.own().into_iter().map(|place| &matrix.cells[place]);
    let mut scenarios = open.map(Cell::scenario).collect::<Result<Vec<_>, _>>()?;
    scenarios.retain(|scenario| target::nobody(plan, scenario).is_none());
    Ok(scenarios)
}

/// What scenarios cost a cluster and its servers, in words.
fn hit(plan: &Plan, scenarios: &[Scenario]) -> String {
    let (what, most) = match scenarios {
        [only] => (only.words(), ""),
        _ => (
            format!("{} faults, one after the other", scenarios.len()),
            "up to ",
        ),
    };
    let faults = scenarios
        .iter()
        .filter_map(|scenario| match &scenario.fault {
            Fault::Node { fault, target } => Some((fault, together(plan, target))),
            Fault::RestartLoadBalancer | Fault::Command(_) => None,
        });
    let faults: Vec<_> = faults.collect();
    let Some(nodes) = faults.iter().map(|(_, nodes)| nodes).max() else {
        return format!("{what}: every connection to its API ends");
    };
    // For the first the whole server hears nobody; the others hit it where it is the node.
    let (mut silence, mut whole) = ("", "");
    for (fault, _) in &faults {
        match fault {
            Outside(PowerCut | LinkDown) => {
                silence = "; until then nobody reaches anything else on their servers either";
            }
            Outside(Reset) | Within(DiskFull | ClockAhead(_) | ClockBehind(_))
                if plan.nodes.iter().any(|node| node.adopted) =>
            {
                whole = "; it hits everything else on an adopted server, too";
            }
            _ => {}
        }
    }
    let all = plan.nodes.len();
    format!(
        "{what}: it loses {most}{nodes} of its {all} nodes at once, with what runs on them, until they are back{silence}{whole}"
    )
}

/// How many nodes a target is.
fn together(plan: &Plan, target: &Target) -> usize {
    match target {
        Target::ControlPlane => plan.control_plane().count(),
        Target::Host => plan.nodes.len(),
        Target::EtcdQuorum => plan.etcd_nodes().count().div_ceil(2),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::infra::fault;
    use crate::infra::provider;
    use crate::plan::derive::tests::planned;
    use crate::verify::DEFAULT_MATRIX;

    #[test]
    fn what_would_be_hit_is_told_as_it_is() {
        let plan = planned(|_| {});
        let all = plan.nodes.len();
        let told = |scenario| hit(&plan, &[scenario]);
        assert_eq!(
            told(Scenario::power_cut(Target::ControlPlane)),
            format!(
                "power-cut of control-plane: it loses 3 of its {all} nodes at once, with what runs on them, until they are back; until then \
                 nobody reaches anything else on their servers either"
            )
        );
        let pause = fault::Fault::Outside(provider::Fault::Pause);
        let pause = |target| {
            told(Scenario::new(Fault::Node {
                fault: pause,
                target,
            }))
        };
        let words = pause(Target::EtcdQuorum);
        assert!(
            words.contains("loses 2 of") && words.ends_with("are back"),
            "{words}"
        );
        assert!(pause(Target::AnyWorker).contains("loses 1 of"));
        let mut adopted = plan.clone();
        adopted.nodes[0].adopted = true;
        let full = Scenario::new(Fault::Node {
            fault: Within(DiskFull),
            target: Target::EtcdLeader,
        });
        assert!(hit(&adopted, &[full]).contains("everything else"));
        let words = told(Scenario::restart_load_balancer());
        assert!(words.contains("every connection"), "{words}");
        let matrix = Matrix::wanted(DEFAULT_MATRIX, "matrix.yaml".into()).unwrap();
        let mut servers = plan.clone();
        servers.connect = Connect::Machines;
        let words = hit(&servers, &to_be_done(&servers, &matrix).unwrap());
        // They have no host, and these have no second load balancer.
        let many = format!(
            "{} faults, one after the other: it loses up to 3 of",
            matrix.cells.len() - 2
        );
        assert!(
            words.starts_with(&many) && words.contains("anything else"),
            "{words}"
        );
    }
}
