//! A verification on existing servers needs the user's confirmation: it disrupts the cluster and other workloads there.

use regent_infra::provider::Capabilities;
use regent_model::name::ClusterName;
use regent_model::plan::Plan;
use regent_verify::{Cell, Fault, Matrix, Scenario, Target};

use super::{Refusal, Result, target};
use crate::Session;
use crate::consent::side_effects;

/// What a verification is about to do.
#[derive(Clone, Copy)]
pub(super) enum Planned<'a> {
    Fault(&'a Scenario),
    Command,
    Matrix(&'a Matrix),
}

const COMMAND_IMPACT: &str =
    "besides what the command does, it gets request load, a namespace and a pod on every node";

/// States the impact on existing servers, and has the user [confirm](Session::confirm) it.
pub(super) fn check(
    session: &Session<'_>,
    plan: &Plan,
    planned: Planned<'_>,
    confirmed: Option<&ClusterName>,
) -> Result<()> {
    if !Capabilities::of(plan).existing_servers {
        return Ok(());
    }
    let impact = match planned {
        Planned::Fault(scenario) => impact(plan, std::slice::from_ref(scenario)),
        Planned::Command => COMMAND_IMPACT.to_owned(),
        Planned::Matrix(matrix) => {
            impact(plan, &pending(plan, matrix).map_err(Refusal::InvalidCell)?)
        }
    };
    Ok(session.confirm(&plan.cluster, confirmed, &impact)?)
}

/// The scenarios of a matrix that have not run yet, and whose target this cluster has.
fn pending(plan: &Plan, matrix: &Matrix) -> Result<Vec<Scenario>, String> {
    let open = matrix.own().into_iter().map(|index| &matrix.cells[index]);
    let mut scenarios = open.map(Cell::scenario).collect::<Result<Vec<_>, _>>()?;
    scenarios.retain(|scenario| target::check_exists(plan, scenario).is_ok());
    Ok(scenarios)
}

/// Describes what the scenarios do to the cluster and its servers.
fn impact(plan: &Plan, scenarios: &[Scenario]) -> String {
    let (what, up_to) = match scenarios {
        [only] => (only.label(), ""),
        _ => (format!("{} faults in sequence", scenarios.len()), "up to "),
    };
    let faults = scenarios
        .iter()
        .filter_map(|scenario| match &scenario.fault {
            Fault::Node { fault, target } => {
                Some((fault.about().on_server, node_count(plan, target)))
            }
            Fault::RestartLoadBalancer | Fault::Command(_) => None,
        });
    let (impacts, counts): (Vec<_>, Vec<_>) = faults.unzip();
    let Some(nodes) = counts.into_iter().max() else {
        return format!("{what}: every connection to its API is closed");
    };
    let all = plan.nodes.len();
    format!(
        "{what}: it loses {up_to}{nodes} of its {all} nodes at once, with their pods, until they are back{}",
        side_effects(plan, &impacts)
    )
}

/// How many nodes a target selects.
fn node_count(plan: &Plan, target: &Target) -> usize {
    match target {
        Target::ControlPlane => plan.control_plane().count(),
        Target::Host => plan.nodes.len(),
        Target::EtcdQuorum => plan.etcd_nodes().count().div_ceil(2),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use regent_infra::fault;
    use regent_infra::provider;
    use regent_model::config::Connect;
    use regent_model::fixture::planned;
    use regent_testing::assert_contains;
    use regent_verify::DEFAULT_MATRIX;

    use super::*;

    #[test]
    fn the_impact_is_described() {
        let plan = planned(|_| {});
        let all = plan.nodes.len();
        let described = |scenario| impact(&plan, &[scenario]);
        assert_eq!(
            described(Scenario::power_cut(Target::ControlPlane)),
            format!(
                "power-cut of control-plane: it loses 3 of its {all} nodes at once, with their pods, until they are back; until then \
                 everything else on an affected server is unreachable too"
            )
        );
        let pause = fault::Fault::Outside(provider::Fault::Pause);
        let pause = |target| {
            described(Scenario::new(Fault::Node {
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
        let of_pod = pause("pod:shop/app=web".parse().unwrap());
        assert_contains(&of_pod, "of pod:shop/app=web: it loses 1 of");
        let mut adopted = plan.clone();
        adopted.nodes[0].adopted = true;
        let full = Scenario::new(Fault::Node {
            fault: fault::Fault::Within(fault::Impairment::DiskFull),
            target: Target::EtcdLeader,
        });
        assert!(impact(&adopted, &[full]).contains("all other workloads"));
        let words = described(Scenario::restart_load_balancer());
        assert_contains(&words, "every connection");
        let matrix = Matrix::wanted(DEFAULT_MATRIX, "matrix.yaml".into()).unwrap();
        let mut servers = plan.clone();
        servers.connect = Connect::Machines;
        let words = impact(&servers, &pending(&servers, &matrix).unwrap());
        // Servers have no `host` target, and this cluster has no standby load balancer.
        let many = format!(
            "{} faults in sequence: it loses up to 3 of",
            matrix.cells.len() - 3
        );
        assert!(
            words.starts_with(&many) && words.contains("everything else"),
            "{words}"
        );
    }
}
