//! Moves serving certificates, kubeconfigs and cluster objects to the planned control plane endpoint. The order keeps
//! the API reachable throughout: servers accept the new name before any client uses it (condition 8).

use std::collections::BTreeSet;
use std::net::IpAddr;

use regent_clients::kubernetes::server;
use regent_model::config::Endpoint;
use regent_model::plan::render::kubeadm::sans;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::{Action, Facts, Next, Refusal, RefusalKind};
use crate::observe::state::Stage;

/// Refuses a return to a single node's address once etcd has a second member: clients may depend on the other node.
pub(super) fn refuse_removal(facts: &Facts<'_>, next: &mut Next) {
    let (wanted, observed) = (facts.wanted, facts.observed);
    let others = observed.etcd.unplanned(&[wanted]).into_iter();
    let others: Vec<_> = others.map(|member| member.name.as_str()).collect();
    let moved = facts
        .control_plane()
        .any(|node| !uses_endpoint(facts, node));
    if wanted.endpoint == Endpoint::None && moved && !others.is_empty() {
        next.refuse(RefusalKind::EndpointCannotBeRemoved { members: &others });
    }
}

/// Switches the control-plane nodes. An API server loads a new certificate without a restart.
pub(super) fn switch_control_plane(facts: &Facts<'_>, next: &mut Next) {
    let before = plan_before_move(facts);
    if let Some(before) = before.filter(|plan| !facts.observed.etcd.has_outgrown(plan)) {
        let given_up = &facts.observed.run.given_up;
        let joined = before
            .nodes
            .iter()
            .filter(|node| facts.is_at_stage(node, Stage::Whole) && !given_up.contains(&node.name));
        let names = joined.map(|node| &node.name);
        let unsaved = names.filter(|name| !facts.observed.saved.contains(*name));
        next.actions.extend(unsaved.cloned().map(Action::Save));
        if !next.actions.is_empty() {
            return;
        }
    }
    let joined = || facts.control_plane().filter(|node| facts.has_joined(node));
    let wanted = certificate_names(facts.wanted);
    for node in joined() {
        let names = facts.guest(node).and_then(|guest| guest.sans.as_ref());
        if names.is_some_and(|names| !names.is_superset(&wanted)) {
            next.actions.push(Action::Certify(node.name.clone()));
        }
    }
    if !next.actions.is_empty() {
        return;
    }
    if let Some(refusal) = before.and_then(|_| refuse_unsafe_switch(facts)) {
        next.refusals.push(refusal);
        return;
    }
    // No client is switched to load balancers that do not answer. The action itself checks an external load balancer.
    let mut balancers = facts.wanted.load_balancers().peekable();
    let balanced = |node| facts.shows(node, |guest| guest.balancing.is_some());
    let served = balancers.peek().is_none() || balancers.any(balanced);
    // One node at a time, as for workers: a kubelet that used the old address is restarted.
    match joined().find(|node| !uses_endpoint(facts, node)) {
        Some(node) if served => next.actions.push(Action::Repoint(node.name.clone())),
        Some(_) if before.is_some() => next.refuse(RefusalKind::NoLoadBalancerAnswers),
        _ => {}
    }
}

/// Refuses the switch if a node cannot reach the new endpoint.
fn refuse_unsafe_switch(facts: &Facts<'_>) -> Option<Refusal> {
    if let Some(node) = failed_before_switch(facts) {
        return Some(RefusalKind::NodeNotSwitchedToEndpoint { name: &node.name }.into());
    }
    let mut nodes = facts.wanted.nodes.iter();
    let node = nodes.find(|node| resolves_to_old_node(facts, node))?;
    let host = facts.wanted.called_host().unwrap_or_default();
    let (name, endpoint) = (&node.name, facts.wanted.network.endpoint);
    Some(
        RefusalKind::EndpointNameResolvesToNode {
            name,
            host,
            endpoint,
        }
        .into(),
    )
}

/// A control-plane node that failed in this run and still uses the old address. A load balancer would send clients to
/// its API server too, whose certificate may lack the new names. Or no load balancer works at all.
fn failed_before_switch<'a>(facts: &Facts<'a>) -> Option<&'a NodePlan> {
    let mut control_plane = facts.wanted.control_plane();
    control_plane.find(|node| {
        let given_up = facts.observed.run.given_up.contains(&node.name);
        given_up && facts.has_joined(node) && !uses_endpoint(facts, node)
    })
}

/// Switches the cluster's objects, and the workers one at a time: a restarted kubelet briefly reports its pods as not
/// ready.
pub(super) fn switch_clients(facts: &Facts<'_>, next: &mut Next) {
    let Some(api) = facts.observed.api.observation() else {
        return;
    };
    if !api.endpoint.fits(facts.wanted) {
        next.actions.push(Action::Endpoint);
    }
    let mut workers = facts.nodes_with_role(NodeRole::Worker);
    let elsewhere =
        workers.find(|node| facts.is_at_stage(node, Stage::Whole) && !uses_endpoint(facts, node));
    next.act_on(elsewhere, Action::Repoint);
}

/// Whether every observed client uses the planned endpoint, including nodes that failed in this run.
pub(super) fn is_settled(facts: &Facts<'_>) -> bool {
    let api = facts.observed.api.observation();
    let named = api.is_none_or(|api| api.endpoint.fits(facts.wanted));
    let mut nodes = facts.wanted.nodes.iter();
    named && nodes.all(|node| uses_endpoint(facts, node) && !resolves_to_old_node(facts, node))
}

/// Whether clients may still use this node's address, which was the endpoint.
pub(super) fn may_still_be_endpoint(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let was = plan_before_move(facts).is_some_and(|plan| plan.network.endpoint == node.address);
    was && !is_settled(facts)
}

/// The recorded plan, if the cluster is moving from a single node's address to a load balancer.
fn plan_before_move<'a>(facts: &Facts<'a>) -> Option<&'a Plan> {
    let plain = facts
        .recorded
        .filter(|plan| plan.endpoint == Endpoint::None);
    plain.filter(|_| facts.wanted.endpoint == Endpoint::LoadBalancer)
}

/// Whether a node's kubeconfigs use the planned endpoint.
fn uses_endpoint(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let server = server(facts.wanted);
    let guest = facts.guest(node);
    guest.is_none_or(|guest| guest.kubeconfigs.values().all(|named| *named == server))
}

/// Whether a node still resolves the endpoint's name to the old control-plane node.
fn resolves_to_old_node(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let old = plan_before_move(facts).map(|plan| plan.network.endpoint);
    let old = old.filter(|old| *old != node.address);
    old.is_some() && facts.shows(node, |guest| guest.place == old)
}

/// The names in an API server's certificate, spelled as they are read back. kubeadm adds an external load balancer's
/// name itself.
pub(super) fn certificate_names(plan: &Plan) -> BTreeSet<String> {
    let mut names = sans(plan);
    if plan.external_balancer() {
        let name = plan.called_host().map(str::to_owned);
        names.push(name.unwrap_or_else(|| plan.network.endpoint.to_string()));
    }
    let spelt = |name: String| {
        let address = name.parse::<IpAddr>();
        address.map_or(name, |address| address.to_string())
    };
    names.into_iter().map(spelt).collect()
}

#[cfg(test)]
mod tests {
    use regent_model::config::ClusterSpec;
    use regent_model::fixture::planned;

    use super::*;
    use crate::planner::steps;

    fn external(spec: &mut ClusterSpec) {
        spec.load_balancer.external = "192.0.2.9".parse().ok();
    }

    /// If the predicted names differ from the wanted ones, a preview reissues the certificate in every round.
    #[test]
    fn predicted_certificates_have_the_wanted_names() {
        let variants: [fn(&mut ClusterSpec); 4] = [
            external,
            |spec| {
                external(spec);
                spec.load_balancer.name = "api.example.org".parse().ok();
            },
            |spec| {
                external(spec);
                let adopted = &mut spec.control_plane.adopted;
                adopted.insert("server1".parse().unwrap(), "192.0.2.11".parse().unwrap());
            },
            |spec| spec.network.extra_sans = vec!["2001:DB8::1".to_owned()],
        ];
        for variant in variants {
            let steps = steps(&planned(variant));
            let starts_m2 = |step: &Action| matches!(step, Action::JoinControlPlane(node) | Action::InitTogether(node) if node.as_str() == "m2");
            assert!(steps.iter().any(starts_m2), "{steps:?}");
            let once: BTreeSet<_> = steps.iter().collect();
            assert_eq!(once.len(), steps.len(), "{steps:?}");
            assert_eq!(steps.last(), Some(&Action::Settle));
        }
    }
}
