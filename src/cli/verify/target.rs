//! What cannot be done to a cluster, said before anything is.

use crate::cli::failure::Failure;
use crate::cli::lab::no_such_node;
use crate::cli::node::NodeArg;
use crate::config::{Connect, Driver};
use crate::infra::fault;
use crate::infra::provider::{self, Strength};
use crate::infra::site::Site;
use crate::plan::{NodePlan, Plan};
use crate::verify::{Fault, Scenario, Target};

/// Whom a fault hits: here, too, `master1` is another word for `m1`.
pub(super) fn named(target: Target, plan: &Plan) -> Target {
    match target {
        Target::Node(name) => Target::Node(NodeArg(name).of(|name| plan.node(name).is_some())),
        role => role,
    }
}

/// Refuses a scenario that is [`missing`] on a cluster's nodes.
pub(super) async fn check_possible(site: &Site, scenario: &Scenario) -> Result<(), Failure> {
    missing(site, scenario).await.map_or(Ok(()), |why| {
        let what = format!("{} cannot be done to this cluster: {why}", scenario.kind());
        Err(Failure::operation(what))
    })
}

/// Why a cluster has nobody to whom a scenario could be done; none if it has.
pub(super) fn nobody(plan: &Plan, scenario: &Scenario) -> Option<Failure> {
    let target = match &scenario.fault {
        Fault::Command(_) => return None,
        Fault::RestartLoadBalancer => &Target::VirtualIpHolder,
        Fault::Node { target, .. } => target,
    };
    if plan.connect == Connect::Machines && scenario.hold >= provider::LIMIT {
        let never = Failure::usage("on servers every fault ends by itself after half an hour");
        return Some(never.hint("hold it for less"));
    }
    let (members, balancers) = (plan.etcd_nodes().count(), plan.load_balancers().count());
    Some(match target {
        Target::Node(name) if plan.node(name).is_none() => no_such_node(plan, name),
        Target::EtcdLeader | Target::EtcdFollower | Target::EtcdQuorum if members == 0 => {
            let what = format!(
                "`{target}` is on no node of this cluster: regent only looks at an etcd that it has not made"
            );
            Failure::usage(what).hint("take a node: `--target m1`")
        }
        Target::EtcdFollower if members == 1 => {
            Failure::usage("etcd has one member, which leads it").hint("take `etcd-leader`")
        }
        Target::Host if plan.connect == Connect::Machines => {
            Failure::usage("servers have no host in common that regent knows of")
                .hint("take `control-plane`, or a node")
        }
        Target::AnyWorker if plan.workers().next().is_none() => {
            Failure::usage("there is no worker").hint(more(plan, "workers", 1))
        }
        Target::VirtualIpHolder | Target::VirtualIpStandby | Target::BusiestApiServer
            if balancers == 0 =>
        {
            Failure::usage("the cluster has no load balancer of its own")
        }
        Target::VirtualIpStandby if balancers < 2 => {
            let failure = Failure::usage("there is no second load balancer");
            failure.hint(match plan.control_plane_balances() {
                true => more(plan, "controlPlane", 3),
                false => more(plan, "loadBalancer", 2),
            })
        }
        _ => return None,
    })
}

/// How a cluster gets so many nodes of a role, by its section in the file.
fn more(plan: &Plan, section: &str, count: u8) -> String {
    match plan.connect {
        Connect::Machines if section == "workers" => {
            "write `workers: {machines: [ADDRESS]}` in the place of `workers: {count: 0}`, then `regent up`"
                .to_owned()
        }
        // Of two members of etcd neither may be lost.
        Connect::Machines if section == "controlPlane" && plan.control_plane().count() == 1 => {
            "name two more servers below `controlPlane.machines`, then `regent up`".to_owned()
        }
        Connect::Machines => {
            format!("name another server below `{section}.machines`, then `regent up`")
        }
        _ => format!("write `{section}: {{count: {count}}}`, then `regent up`"),
    }
}

/// Why a command such as `regent replace w1`, which the matrix that comes with regent has, is about no node of a cluster; none if it is.
pub(super) fn nobody_to_replace(plan: &Plan, command: &str) -> Option<Failure> {
    let words: Vec<_> = command.split_whitespace().collect();
    let ["regent", "replace", name] = words.as_slice() else {
        return None;
    };
    let name = NodeArg(name.parse().ok()?).of(|name| plan.node(name).is_some());
    let is_there = plan.node(&name).is_some();
    (!is_there).then(|| no_such_node(plan, &name))
}

/// Why a scenario's fault cannot be done to this cluster's nodes; none if it can.
pub(super) async fn missing(site: &Site, scenario: &Scenario) -> Option<&'static str> {
    let Fault::Node { fault, target } = &scenario.fault else {
        return None;
    };
    for node in like(&site.plan, target) {
        if let Some(why) = fault::missing(site, &node.name, *fault).await {
            return Some(why);
        }
    }
    None
}

/// The same of a lab that is not there yet, as far as its plan tells.
pub(super) fn missing_in_a_lab(plan: &Plan, scenario: &Scenario) -> Option<&'static str> {
    let Fault::Node { fault, target } = &scenario.fault else {
        return None;
    };
    like(plan, target).into_iter().find_map(|node| {
        let strength = match (*fault, plan.driver) {
            (fault::Fault::Within(it), _) => fault::strength_within(plan, node, it),
            (fault::Fault::Outside(it), Driver::Lxc) => provider::strength_in_a_container(it),
            (fault::Fault::Outside(_), Driver::Qemu) => return None,
        };
        match strength {
            Strength::Missing(why) => Some(why),
            Strength::Full | Strength::Weaker(_) => None,
        }
    })
}

/// Nodes that stand for whoever a target is when it comes to it: those of a role have the same kernel and the same components.
fn like<'a>(plan: &'a Plan, target: &Target) -> Vec<&'a NodePlan> {
    let one = match target {
        Target::Host => return plan.nodes.iter().collect(),
        Target::Node(name) => plan.node(name),
        Target::EtcdLeader | Target::EtcdFollower | Target::EtcdQuorum => plan.etcd_nodes().next(),
        Target::AnyWorker => plan.workers().next(),
        Target::VirtualIpHolder | Target::VirtualIpStandby => plan.load_balancers().next(),
        Target::ControlPlane | Target::ControllerManagerLeader | Target::BusiestApiServer => {
            plan.control_plane().next()
        }
    };
    one.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::derive::tests::planned;

    #[test]
    fn a_node_has_its_other_name_here_too() {
        let plan = planned(|_| {});
        for (said, meant) in [
            ("master1", "m1"),
            ("w2", "w2"),
            ("etcd-leader", "etcd-leader"),
        ] {
            assert_eq!(named(said.parse().unwrap(), &plan).to_string(), meant);
        }
    }

    /// What a file cannot know of the cluster that it is tried on costs no run.
    #[test]
    fn whom_a_cluster_does_not_have_is_known_before() {
        let plan = planned(|_| {});
        let said = |target: &str| {
            let scenario = Scenario::power_cut(target.parse().unwrap());
            nobody(&plan, &scenario).map(|failure| failure.summary())
        };
        for there in [
            "etcd-follower",
            "any-worker",
            "m1",
            "host",
            "busiest-api-server",
        ] {
            assert_eq!(said(there), None, "{there}");
        }
        assert_eq!(said("w9").unwrap(), "the cluster has no node `w9`");
        let standby = said("virtual-ip-standby").unwrap();
        assert_eq!(standby, "there is no second load balancer");
        // On servers a number alone is refused.
        for (machines, way) in [(vec![], "count: 2"), (vec!["192.0.2.31"], ".machines")] {
            let machines = machines.iter().map(|address| address.parse().unwrap());
            let plan = planned(|spec| spec.load_balancer.machines = machines.collect());
            let scenario = Scenario::power_cut("virtual-ip-standby".parse().unwrap());
            let failure = nobody(&plan, &scenario).unwrap();
            assert!(failure.hints()[0].contains(way), "{failure:?}");
        }
        assert!(nobody(&plan, &Scenario::restart_load_balancer()).is_none());
        let lacks = |command| nobody_to_replace(&plan, command).map(|failure| failure.summary());
        for there in ["regent replace w1", "regent  replace worker1", "regent up"] {
            assert_eq!(lacks(there), None, "{there}");
        }
        let replaced = lacks("regent replace w9").unwrap();
        assert_eq!(replaced, "the cluster has no node `w9`");
    }
}
