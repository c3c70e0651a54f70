//! The place at which the API servers are reached: their own certificates, kubeconfigs and the cluster's objects name it. In
//! an order in which every client finds one at any time: whoever is asked knows the new name before anybody is sent there.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Action, Facts, Next, Refusal};
use crate::clients::kubernetes::server;
use crate::config::Endpoint;
use crate::plan::render::kubeadm::sans;
use crate::plan::{NodePlan, NodeRole, Plan};
use crate::reconcile::observe::state::Stage;

/// Back to one node's own address goes only who has no second member: with it clients may be where that node is not.
pub(super) fn no_way_back(facts: &Facts<'_>, next: &mut Next) {
    let Facts { wanted, world, .. } = facts;
    let others = world.etcd.unplanned(&[*wanted]).into_iter();
    let others: Vec<_> = others.map(|member| member.name.as_str()).collect();
    let moved = facts.control_plane().any(|node| !is_pointed(facts, node));
    if wanted.endpoint == Endpoint::None && moved && !others.is_empty() {
        next.refusals.push(Refusal {
            node: None,
            seen: format!(
                "the cluster has moved to a control plane endpoint, and etcd has a further member, {}: from then on there is no way \
                 back to one node's own address",
                others.join(", ")
            ),
            mend: "take `endpoint: none` out of the file, then `regent up` goes on to the end".to_owned(),
        });
    }
}

/// Control-plane nodes themselves. The API server takes a new certificate without a new start.
pub(super) fn serve(facts: &Facts<'_>, next: &mut Next) {
    let before = before(facts);
    if let Some(before) = before {
        let given_up = &facts.world.run.given_up;
        let whole = before
            .nodes
            .iter()
            .filter(|node| facts.at(node, Stage::Whole) && !given_up.contains(&node.name));
        let names = whole.map(|node| &node.name);
        let unsaved = names.filter(|name| !facts.world.saved.contains(*name));
        next.actions.extend(unsaved.cloned().map(Action::Save));
        if !next.actions.is_empty() {
            return;
        }
    }
    let whole = || {
        facts
            .control_plane()
            .filter(|node| facts.at(node, Stage::Whole) && !facts.foreign(node))
    };
    let wanted = certified(facts.wanted);
    for node in whole() {
        let names = facts.guest(node).and_then(|guest| guest.sans.as_ref());
        if names.is_some_and(|names| !names.is_superset(&wanted)) {
            next.actions.push(Action::Certify(node.name.clone()));
        }
    }
    if !next.actions.is_empty() {
        return;
    }
    if let Some(refusal) = before.and_then(|_| misled(facts)) {
        next.refusals.push(refusal);
        return;
    }
    // Nobody is sent to load balancers that do not answer; somebody else's is asked by whoever sends.
    let mut balancers = facts.wanted.load_balancers().peekable();
    let balanced = |node| {
        facts
            .guest(node)
            .is_some_and(|guest| guest.balancing.is_some())
    };
    let served = balancers.peek().is_none() || balancers.any(balanced);
    // One after the other, as workers: where a kubelet knew the old place too it starts again.
    match whole().find(|node| !is_pointed(facts, node)) {
        Some(node) if served => next.actions.push(Action::Repoint(node.name.clone())),
        Some(_) if before.is_some() => {
            let seen = "no load balancer answers that has the control plane endpoint";
            next.refusals.push(nobody_follows(seen.to_owned()));
        }
        _ => {}
    }
}

/// Why nobody is led to the new place now: somebody would not get there.
fn misled(facts: &Facts<'_>) -> Option<Refusal> {
    if let Some(node) = left_behind(facts) {
        return Some(nobody_follows(format!(
            "{} could not be led to the control plane endpoint",
            node.name
        )));
    }
    let mut nodes = facts.wanted.nodes.iter();
    let node = nodes.find(|node| is_astray(facts, node))?;
    let host = facts.wanted.called_host().unwrap_or_default();
    let place = facts.wanted.network.endpoint;
    Some(Refusal {
        node: None,
        seen: format!("{} finds {host} at one node's own address", node.name),
        mend: format!(
            "have that name lead to {place} on every node, in DNS or `/etc/hosts`, then `regent up` goes on"
        ),
    })
}

/// A control-plane node on which something has failed in this run, and which still is where all were. A load balancer leads clients to its API server
/// as well, whose certificate may lack the new names; or there is none that leads anybody anywhere.
fn left_behind<'a>(facts: &Facts<'a>) -> Option<&'a NodePlan> {
    let mut control_plane = facts.wanted.control_plane();
    control_plane.find(|node| {
        let given_up = facts.world.run.given_up.contains(&node.name);
        let whole = facts.at(node, Stage::Whole) && !facts.foreign(node);
        given_up && whole && !is_pointed(facts, node)
    })
}

/// What the API says of the place, and workers, would come next.
fn nobody_follows(seen: String) -> Refusal {
    Refusal {
        node: None,
        seen,
        mend: "whoever is not there yet stays where the API was until now; mend what has failed, then `regent up` goes on".to_owned(),
    }
}

/// What the API says of the place, and workers, one after the other: a kubelet that starts again has its pods unready for a
/// moment.
pub(super) fn announce(facts: &Facts<'_>, next: &mut Next) {
    let Some(api) = facts.world.api.seen() else {
        return;
    };
    if !api.endpoint.fits(facts.wanted) {
        next.actions.push(Action::Endpoint);
    }
    let mut workers = facts.with(NodeRole::Worker);
    let elsewhere = workers.find(|node| facts.at(node, Stage::Whole) && !is_pointed(facts, node));
    next.actions
        .extend(elsewhere.map(|node| Action::Repoint(node.name.clone())));
}

/// Whether nobody is sent to another place than the planned one, as far as can be seen: also of those on whom something has failed in this run.
pub(super) fn is_settled(facts: &Facts<'_>) -> bool {
    let api = facts.world.api.seen();
    let named = api.is_none_or(|api| api.endpoint.fits(facts.wanted));
    let mut nodes = facts.wanted.nodes.iter();
    named && nodes.all(|node| is_pointed(facts, node) && !is_astray(facts, node))
}

/// Whether others may still look for the API at a node's own address, which was the endpoint.
pub(super) fn still_leads_to(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let was = before(facts).is_some_and(|plan| plan.network.endpoint == node.address);
    was && !is_settled(facts)
}

/// What the cluster was while one node's own address was its endpoint, where it is on its way from there.
fn before<'a>(facts: &Facts<'a>) -> Option<&'a Plan> {
    let plain = facts
        .recorded
        .filter(|plan| plan.endpoint == Endpoint::None);
    plain.filter(|_| facts.wanted.endpoint == Endpoint::LoadBalancer)
}

/// Whether a node's kubeconfigs name the planned place.
fn is_pointed(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let server = server(facts.wanted);
    let guest = facts.guest(node);
    guest.is_none_or(|guest| guest.kubeconfigs.values().all(|named| *named == server))
}

/// Whether a node still finds one's own address by a name that the load balancer has too.
fn is_astray(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let old = before(facts).map(|plan| plan.network.endpoint);
    let old = old.filter(|old| *old != node.address);
    old.is_some() && facts.guest(node).is_some_and(|guest| guest.place == old)
}

/// What an API server's certificate is for, as it is read there: kubeadm adds the name of somebody else's load balancer by itself.
pub(super) fn certified(plan: &Plan) -> BTreeSet<String> {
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
    use super::*;
    use crate::config::ClusterSpec;
    use crate::plan::derive::tests::planned;
    use crate::reconcile::planner::steps;

    fn external(spec: &mut ClusterSpec) {
        spec.load_balancer.external = "192.0.2.9".parse().ok();
    }

    /// A plan had one certified anew in every round, and nobody join.
    #[test]
    fn certificates_are_foreseen_as_they_are_wanted() {
        let wishes: [fn(&mut ClusterSpec); 4] = [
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
        for wish in wishes {
            let steps = steps(&planned(wish));
            let joins = steps.iter();
            let joins = joins.filter(|step| matches!(step, Action::JoinControlPlane(_)));
            assert_eq!(joins.count(), 2);
            let once: BTreeSet<_> = steps.iter().collect();
            assert_eq!(once.len(), steps.len(), "{steps:?}");
            assert_eq!(steps.last(), Some(&Action::Settle));
        }
    }
}
