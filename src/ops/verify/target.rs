//! Checks, before anything changes, that a cluster has a scenario's target and supports its fault.

use std::time::Duration;

use regent_infra::fault;
use regent_infra::provider::{self, Capabilities, Strength};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::derive::twin_name;
use regent_model::plan::{NodePlan, Plan};
use regent_verify::{self as verify, Fault, Scenario, Target};

use super::{Refusal, Result, VerificationError};
use crate::CommandError;

/// The node that a scenario targets by name.
pub(super) fn named_node(scenario: &mut Scenario) -> Option<&mut NodeName> {
    match &mut scenario.fault {
        Fault::Node {
            target: Target::Node(name),
            ..
        } => Some(name),
        _ => None,
    }
}

/// Replaces a target such as `master1` by the node's real name.
pub(super) fn resolve_name(scenario: &mut Scenario, plan: &Plan) {
    if let Some(name) = named_node(scenario) {
        *name = crate::resolve_node(name.clone(), &plan.nodes);
    }
}

/// Adapts a scenario to a twin that does not exist yet, and checks it. The target may be named as in the real cluster.
pub(crate) fn for_twin(mut scenario: Scenario, twin: &Plan) -> Result<Scenario> {
    if let Some(name) = named_node(&mut scenario)
        && let Ok(in_twin) = twin_name(name.as_str())
    {
        *name = in_twin;
        resolve_name(&mut scenario, twin);
    }
    if let Fault::Node { fault, target } = &scenario.fault {
        for node in representatives(twin, target) {
            if let Strength::Missing(why) = fault::strength_in_planned_lab(twin, node, *fault) {
                let (fault, place) = (fault.name(), "this cluster's twin");
                return Err(VerificationError::Unsupported { fault, place, why });
            }
        }
    }
    check_exists(twin, &scenario)?;
    Ok(scenario)
}

/// Refuses a scenario whose target the cluster does not have, or whose hold is longer than its servers allow.
pub(super) fn check_exists(plan: &Plan, scenario: &Scenario) -> Result<()> {
    let target = match &scenario.fault {
        Fault::Command(_) => return Ok(()),
        Fault::RestartLoadBalancer => &Target::VirtualIpHolder,
        Fault::Node { target, .. } => target,
    };
    let on_servers = Capabilities::of(plan).existing_servers;
    if on_servers && scenario.hold >= provider::LIMIT {
        return Err(Refusal::HoldTooLong.into());
    }
    let (members, balancers) = (plan.etcd_nodes().count(), plan.load_balancers().count());
    let refusal = match target {
        Target::Node(name) => return check_node(plan, name),
        Target::EtcdLeader | Target::EtcdFollower | Target::EtcdQuorum if members == 0 => {
            Refusal::UnmanagedEtcd(target.clone())
        }
        Target::EtcdFollower if members == 1 => Refusal::NoFollower,
        Target::Host if on_servers => Refusal::NoHost,
        Target::AnyWorker if plan.workers().next().is_none() => Refusal::NoWorker {
            remedy: how_to_add(plan, "workers", 1),
        },
        Target::VirtualIpHolder | Target::VirtualIpStandby | Target::BusiestApiServer
            if balancers == 0 =>
        {
            Refusal::NoLoadBalancer
        }
        Target::VirtualIpStandby if balancers < 2 => Refusal::NoStandby {
            remedy: match plan.control_plane_balances() {
                true => how_to_add(plan, "controlPlane", 3),
                false => how_to_add(plan, "loadBalancer", 2),
            },
        },
        _ => return Ok(()),
    };
    Err(refusal.into())
}

fn check_node(plan: &Plan, name: &NodeName) -> Result<()> {
    match plan.node(name) {
        Some(_) => Ok(()),
        None => Err(CommandError::no_such_node(plan, name).into()),
    }
}

/// Tells the user how to get `count` nodes in a section of `cluster.yaml`.
fn how_to_add(plan: &Plan, section: &str, count: u8) -> String {
    let edit = match section {
        _ if !Capabilities::of(plan).existing_servers => {
            format!("set `{section}: {{count: {count}}}`")
        }
        "workers" => "replace `workers: {count: 0}` by `workers: {machines: [ADDRESS]}`".to_owned(),
        // An etcd of two members cannot lose either.
        "controlPlane" if plan.control_plane().count() == 1 => {
            "add two more servers to `controlPlane.machines`".to_owned()
        }
        _ => format!("add another server to `{section}.machines`"),
    };
    format!("{edit} in cluster.yaml, then run `regent up`")
}

/// Refuses a command such as `regent replace w1`, which the built-in matrix runs, if the cluster has no such node.
pub(super) fn check_replaced_node(plan: &Plan, command: &str) -> Result<()> {
    let words: Vec<_> = command.split_whitespace().collect();
    match words.as_slice() {
        ["regent", "replace", name] => name.parse().map_or(Ok(()), |name| {
            check_node(plan, &crate::resolve_node(name, &plan.nodes))
        }),
        _ => Ok(()),
    }
}

/// Refuses a `pod:` or `lease:` target that has no node. In a cluster that `just_started`, it waits for one.
pub(super) async fn check_located(
    site: &Site,
    scenario: &Scenario,
    just_started: bool,
) -> Result<()> {
    let timeout = match just_started {
        true => verify::START_TIMEOUT,
        false => Duration::ZERO,
    };
    let Some(object) = scenario.object() else {
        return Ok(());
    };
    let located = verify::locate(site, object, timeout).await;
    if site.interrupt.is_cancelled() {
        return Err(CommandError::interrupted(super::run::UNCHANGED).into());
    }
    located?;
    Ok(())
}

/// Refuses a scenario whose fault is [`unsupported`].
pub(super) async fn check_supported(site: &Site, scenario: &Scenario) -> Result<()> {
    unsupported(site, scenario).await.map_or(Ok(()), |why| {
        let (fault, place) = (scenario.kind(), "this cluster");
        Err(VerificationError::Unsupported { fault, place, why })
    })
}

/// Why the cluster's nodes cannot take a scenario's fault, or `None` if they can.
pub(super) async fn unsupported(site: &Site, scenario: &Scenario) -> Option<&'static str> {
    let Fault::Node { fault, target } = &scenario.fault else {
        return None;
    };
    let located = match scenario.object() {
        Some(object) => verify::locate(site, object, Duration::ZERO).await.ok(),
        None => None,
    };
    let located = located.map(|located| Target::Node(located.node));
    for node in representatives(&site.plan, located.as_ref().unwrap_or(target)) {
        if let Some(why) = fault::missing(site, &node.name, *fault).await {
            return Some(why);
        }
    }
    None
}

/// Nodes that stand in for a target before it is resolved. Nodes of one role have the same kernel and components.
fn representatives<'a>(plan: &'a Plan, target: &Target) -> Vec<&'a NodePlan> {
    let one = match target {
        Target::Host => return plan.nodes.iter().collect(),
        Target::Node(name) => plan.node(name),
        Target::EtcdLeader | Target::EtcdFollower | Target::EtcdQuorum => plan.etcd_nodes().next(),
        Target::AnyWorker => plan.workers().next(),
        Target::VirtualIpHolder | Target::VirtualIpStandby => plan.load_balancers().next(),
        // A control-plane node supports every fault that a worker does.
        Target::ControlPlane
        | Target::ControllerManagerLeader
        | Target::BusiestApiServer
        | Target::NodeOf(_) => plan.control_plane().next(),
    };
    one.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn a_target_accepts_the_long_name_of_a_node() {
        let plan = planned(|_| {});
        for (given, resolved) in [
            ("master1", "m1"),
            ("w2", "w2"),
            ("etcd-leader", "etcd-leader"),
        ] {
            let mut scenario = Scenario::power_cut(given.parse().unwrap());
            resolve_name(&mut scenario, &plan);
            assert_eq!(scenario.target(), resolved);
        }
    }

    #[test]
    fn a_missing_target_is_refused_before_the_run() {
        let plan = planned(|_| {});
        let message = |checked: Result<()>| checked.err().map(|error| error.to_string());
        let refusal = |target: &str| {
            message(check_exists(
                &plan,
                &Scenario::power_cut(target.parse().unwrap()),
            ))
        };
        for present in [
            "etcd-follower",
            "any-worker",
            "m1",
            "host",
            "busiest-api-server",
        ] {
            assert_eq!(refusal(present), None, "{present}");
        }
        assert_eq!(refusal("w9").unwrap(), "the cluster has no node `w9`");
        let standby = refusal("virtual-ip-standby").unwrap();
        assert_eq!(standby, "the cluster has no second load balancer");
        // On servers a count alone is invalid, so the remedy differs.
        for (machines, key) in [(vec![], "count: 2"), (vec!["192.0.2.31"], ".machines")] {
            let machines = machines.iter().map(|address| address.parse().unwrap());
            let plan = planned(|spec| spec.load_balancer.machines = machines.collect());
            let error =
                check_exists(&plan, &Scenario::power_cut(Target::VirtualIpStandby)).unwrap_err();
            assert!(
                matches!(&error, VerificationError::Refused(Refusal::NoStandby { remedy }) if remedy.contains(key)),
                "{error:?}"
            );
        }
        check_exists(&plan, &Scenario::restart_load_balancer()).unwrap();
        let refusal = |command| message(check_replaced_node(&plan, command));
        for present in ["regent replace w1", "regent  replace worker1", "regent up"] {
            assert_eq!(refusal(present), None, "{present}");
        }
        assert_eq!(
            refusal("regent replace w9").unwrap(),
            "the cluster has no node `w9`"
        );
    }

    #[test]
    fn no_twin_is_created_for_a_fault_that_it_does_not_support() {
        let twin = planned(|spec| spec.control_plane.count = 1);
        for (name, supported) in [
            ("etcd-partition", false),
            ("power-cut", true),
            ("packet-loss", true),
            ("reset", false),
            ("clock-ahead", false),
        ] {
            let (fault, target) = (name.parse().unwrap(), Target::EtcdLeader);
            let scenario = Scenario::new(Fault::Node { fault, target });
            assert_eq!(for_twin(scenario, &twin).is_ok(), supported, "{name}");
        }
    }
}
