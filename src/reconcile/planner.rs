//! Deciding: from what is wanted, what was recorded and what was seen to what can be done now. Pure; the recipe's order
//! stands here and nowhere else.

mod action;
mod adopted;
mod authority;
mod balancers;
mod control_plane;
mod endpoint;
mod expect;
mod external;
mod facts;
#[cfg(test)]
mod fixture;
mod leave;
mod lost;
mod peer;
mod quorum;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod version;

pub use action::{Action, Refusal};
pub(super) use adopted::before_up;
use balancers::balance;
#[cfg(test)]
pub(super) use expect::after_up;
pub(super) use expect::foresee;
#[cfg(test)]
pub(super) use expect::preview;
pub use expect::steps;
use facts::Facts;

use crate::infra::provider::DomainState;
use crate::plan::{NodePlan, NodeRole, Plan};
use crate::reconcile::fingerprint;
use crate::reconcile::observe::state::{Kubeconfig, NodeObservation, ObservedState, Stage};

/// What can be done now, all of it at the same time, and what is not done for good reason. Both are empty when the cluster
/// is as wanted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Next {
    /// What to do.
    pub actions: Vec<Action>,
    /// What regent will not do by itself, and who must do what.
    pub refusals: Vec<Refusal>,
}

/// Decides. `recorded` is the plan that the cluster was last brought to; none where that is not known.
pub fn next(wanted: &Plan, recorded: Option<&Plan>, world: &ObservedState) -> Next {
    let facts = Facts {
        wanted,
        recorded,
        world,
    };
    match facts.misled() {
        true => authority::lead_back(&facts),
        false => decide(&facts),
    }
}

fn decide(facts: &Facts<'_>) -> Next {
    let mut next = Next::default();
    // Each rule needs what those before it bring about.
    let rules: [fn(&Facts<'_>, &mut Next); 19] = [
        endpoint::no_way_back,
        version::left_behind,
        begin,
        configure,
        wait,
        authority::dispute,
        authority::trust,
        adopted::elsewhere,
        peer::astray,
        members,
        leave::recorded,
        prepare,
        external::join,
        endpoint::serve,
        found,
        endpoint::announce,
        version::announce,
        join,
        finish,
    ];
    for rule in rules {
        rule(facts, &mut next);
        // What is refused of the whole cluster, everything after it needs.
        let whole = next.refusals.iter().any(|refusal| refusal.node.is_none());
        if !next.actions.is_empty() || whole {
            break;
        }
    }
    next
}

/// What nobody asked for goes, what is asked for starts.
fn begin(facts: &Facts<'_>, next: &mut Next) {
    let world = facts.world;
    for node in facts.nodes() {
        let up = world.domain(&node.name) == DomainState::Running && facts.guest(node).is_some();
        if !up {
            next.actions.push(Action::Start(node.name.clone()));
        }
    }
}

fn configure(facts: &Facts<'_>, next: &mut Next) {
    for node in facts.nodes().filter(|node| !node.adopted) {
        let guest = facts.guest(node);
        let is_of = |node: &NodePlan| guest.is_some_and(|guest| guest.has_files_of(node));
        // Who leaves is asked and answered until the end; only the load balancer sends nobody there.
        let still = || {
            node.role != NodeRole::LoadBalancer
                && facts.leaving().next().is_some()
                && facts.before(node).is_some_and(is_of)
        };
        if !is_of(node) && !still() {
            next.actions.push(Action::Configure(node.name.clone()));
        }
        let archives = &facts.wanted.images;
        let loaded = |guest: &NodeObservation| archives.iter().all(|archive| guest.loaded(archive));
        if node.joins() && !archives.is_empty() && !guest.is_some_and(loaded) {
            next.actions.push(Action::Load(node.name.clone()));
        }
    }
}

fn wait(facts: &Facts<'_>, next: &mut Next) {
    let busy = facts.nodes().filter(|node| facts.at(node, Stage::Busy));
    next.actions
        .extend(busy.map(|node| Action::Await(node.name.clone())));
    // It may be waiting for the API at the control plane endpoint.
    if let (Some(ca), false) = (facts.authority(), next.actions.is_empty()) {
        balance(facts, ca, next);
    }
}

/// Of a node that is neither blank nor whole.
const UNFINISHED: &str = "kubeadm has not finished there, or something of it is gone";

/// What is of no use goes: from etcd, from the API, from the nodes; control-plane nodes with more care than workers.
fn members(facts: &Facts<'_>, next: &mut Next) {
    // What a renewal leaves as it is the health checks name.
    let ended = |node: &NodePlan| {
        let renewed = facts.world.run.renewed.contains(&node.name);
        let guest = facts.guest(node).filter(|_| facts.at(node, Stage::Whole));
        guest.is_some_and(|guest| !renewed && guest.ended().next().is_some())
    };
    // They have what API servers show an external etcd.
    let etcd_first = facts.with(NodeRole::Etcd).any(ended);
    for node in facts.nodes().filter(|node| facts.at(node, Stage::Whole)) {
        if facts
            .guest(node)
            .is_some_and(|guest| !guest.kubelet || guest.pinned)
        {
            next.actions.push(Action::Kubelet(node.name.clone()));
        }
        match node.role {
            _ if !ended(node) => {}
            NodeRole::ControlPlane if etcd_first => {}
            NodeRole::ControlPlane | NodeRole::Etcd => {
                next.actions.push(Action::Renew(node.name.clone()));
            }
            // Its kubelet's, which nobody but the API can renew, for those whom it still knows.
            NodeRole::Worker => next.reset(node, "its kubelet's certificate has ended"),
            NodeRole::LoadBalancer => {}
        }
    }
    control_plane::settle_members(facts, next);
    external::settle_servers(facts, next);
    leave::unwanted(facts, next);
    let (Some(api), Some(_)) = (facts.world.api.seen(), facts.authority()) else {
        // A worker that began and did not finish has nothing that is needed.
        let workers = facts.with(NodeRole::Worker);
        for node in workers.filter(|node| facts.at(node, Stage::Partial)) {
            next.reset(node, UNFINISHED);
        }
        return;
    };
    // Who serves is not seen.
    if api.hides_nodes() {
        return;
    }
    let mut workers = facts.with(NodeRole::Worker);
    let away = workers.any(|node| facts.at(node, Stage::Blank));
    for node in facts.with(NodeRole::Worker) {
        let mut actions = next.actions.iter();
        let resets = actions.any(|action| matches!(action, Action::Reset(_)));
        match facts.world.stage(node) {
            // Its pods may still serve.
            Some(Stage::Partial) if facts.serves(node) && (resets || away) => {}
            Some(Stage::Partial) => next.reset(node, UNFINISHED),
            // It belongs to a cluster that is no more, unless this one's API says otherwise.
            Some(Stage::Whole) if facts.foreign(node) && !facts.serves(node) => {
                next.reset(node, "it is of another cluster");
            }
            Some(Stage::Blank) if api.node(&node.name).is_some() => {
                next.actions.push(Action::DeleteNode(node.name.clone()));
            }
            _ => {}
        }
    }
}

/// What must hold before any kubeadm: every node can reach every other, and the load balancer verifies API servers by
/// the cluster's CA.
fn prepare(facts: &Facts<'_>, next: &mut Next) {
    let joining = facts.nodes().any(|node| facts.outside(node));
    if joining {
        // Who could not leave has kept the others' files as they were, and who comes is in none of them.
        let old = facts.nodes().filter(|node| {
            let guest = facts.guest(node).filter(|_| !node.adopted);
            guest.is_some_and(|guest| !guest.has_files_of(node))
        });
        next.actions
            .extend(old.map(|node| Action::Configure(node.name.clone())));
        if !next.actions.is_empty() {
            return;
        }
    }
    if joining && !facts.world.run.connected {
        next.actions.push(Action::Connectivity);
    }
    let Some(ca) = facts.authority() else {
        if !next.refusals.is_empty() || facts.withheld() {
            return;
        }
        // The CA is made where the first `init` will be.
        let first = facts.control_plane().next();
        next.actions
            .extend(first.map(|node| Action::Authority(node.name.clone())));
        return;
    };
    // That proof listens where haproxy and etcd will.
    if !next.actions.contains(&Action::Connectivity) {
        balance(facts, ca, next);
        external::found(facts, next);
    }
}

/// The first control-plane node, what `init` leaves in the API, and regent's own access to it.
fn found(facts: &Facts<'_>, next: &mut Next) {
    let world = facts.world;
    let Some(sound) = facts.sound() else {
        // What was refused may be why there is none; an external etcd that is not there has failed by now.
        let first = facts.wanted.control_plane().next();
        let waits = first.is_some_and(|node| node.external_etcd) && !world.etcd.quorum;
        if !next.refusals.is_empty() || facts.withheld() || waits {
            return;
        }
        next.actions
            .extend(control_plane::first(facts).map(Action::Init));
        return;
    };
    let trusted = match &world.kubeconfig {
        Kubeconfig::Usable { ca } => Some(ca.as_str()) == facts.authority(),
        Kubeconfig::Missing | Kubeconfig::Unusable(_) => false,
    };
    match world.api.seen() {
        _ if !trusted => next.actions.push(Action::Kubeconfig(sound.name.clone())),
        None => next.actions.push(Action::AwaitApi),
        Some(api) if !api.unfounded.is_empty() => {
            adopted::complete(facts, next, sound, &api.unfounded);
        }
        Some(_) => {}
    }
}

/// Everybody else comes in; who is in and is not known to the API is helped.
fn join(facts: &Facts<'_>, next: &mut Next) {
    let Some(api) = facts.world.api.seen() else {
        return;
    };
    let silent = facts.world.etcd.silent();
    for node in facts.nodes() {
        let (name, known) = (node.name.clone(), api.node(&node.name));
        match (node.role, facts.world.stage(node)) {
            (NodeRole::LoadBalancer | NodeRole::Etcd, _)
            | (_, None | Some(Stage::Busy | Stage::Partial)) => {}
            (NodeRole::Worker, Some(Stage::Blank)) => next.actions.push(Action::JoinWorker(name)),
            // kubeadm asks every member, and gives up after two minutes.
            (NodeRole::ControlPlane, Some(Stage::Blank))
                if node.has_member() && !silent.is_empty() =>
            {
                next.refusals
                    .push(Refusal::to_join(name, &silent, &lost::way_on(facts)));
            }
            (NodeRole::ControlPlane, Some(Stage::Blank)) => {
                let joins = |action: &Action| matches!(action, Action::JoinControlPlane(_));
                let somebody = next.actions.iter().any(joins);
                // In a lab two API servers that start take the processors from those who serve. A server has its own.
                if facts.recorded.is_none() || node.machine.is_some() || !somebody {
                    next.actions.push(Action::JoinControlPlane(name));
                }
            }
            (role, Some(Stage::Whole)) => match known {
                None => next.actions.push(Action::Register(name)),
                Some(known) if role == NodeRole::ControlPlane && !known.control_plane => {
                    next.actions.push(Action::Mark(name));
                }
                Some(known) if known.leaving.is_some() => next.actions.push(Action::Stay(name)),
                Some(known) if !known.bears(node, facts.before(node)) => {
                    next.actions.push(Action::Label(name));
                }
                Some(_) => {}
            },
        }
    }
}

fn finish(facts: &Facts<'_>, next: &mut Next) {
    let Facts { wanted, world, .. } = facts;
    if !next.refusals.is_empty() {
        return;
    }
    // One after the other: a renewal ends a node's API server for a moment. Who is sick elsewhere keeps nobody from it: certificates end on one day.
    let mut nodes = facts.nodes().filter(|node| node.role != NodeRole::Worker);
    let ending = nodes.find(|node| {
        let guest = facts.guest(node);
        !world.run.renewed.contains(&node.name)
            && !world.run.given_up.contains(&node.name)
            && guest.is_some_and(|guest| guest.ending().next().is_some())
    });
    if let Some(node) = ending.filter(|_| world.serves()) {
        next.actions.push(Action::Renew(node.name.clone()));
        return;
    }
    // Whatever is missing then has been said, and waiting does not bring it.
    if !world.run.given_up.is_empty() {
        return;
    }
    let applied = world.api.seen().and_then(|api| api.manifests.as_deref());
    let unapplied = !wanted.manifests.is_empty()
        && applied != Some(&*fingerprint::of_manifests(&wanted.manifests));
    // Without a network for pods no node is ready.
    if unapplied && !wanted.network.cni.is_bridge() {
        next.actions.push(Action::Manifests);
    } else if !world.healthy() {
        next.actions.push(Action::Settle);
    } else if let outdated @ [_, ..] = &*version::outdated(facts) {
        next.actions.extend_from_slice(outdated);
    } else if version::leaves_addons(facts) {
        next.actions.push(Action::Addons);
    } else if unapplied {
        next.actions.push(Action::Manifests);
    }
}
