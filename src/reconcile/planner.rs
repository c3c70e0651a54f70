//! The planner: a pure function from the desired plan, the recorded plan and the observed state to the next actions.
//!
//! [`rules`] lists the rules in order. The first rule that chooses actions, or refuses for the whole cluster, ends the
//! round. The rules keep these safety conditions, which comments cite by number:
//!
//! 1. A node whose data belongs to a voting etcd member is never reset. Its missing files are regenerated.
//! 2. An etcd member is removed before its data, and only if the other members keep a quorum without it.
//! 3. At most one member is removed per round, because the quorum is computed from one observation.
//! 4. No new cluster is created while a node may hold the data or the keys of an existing one.
//! 5. A member that may still have data is given up only if the user names it, and its node is stopped first.
//! 6. An adopted node is never reset, and its static pods are never regenerated. No host node that has joined
//!    another cluster is changed.
//! 7. A node is treated as another cluster's only if the CAs show beyond doubt which cluster is the lab's.
//! 8. Clients switch to a new endpoint only after every API server's certificate is valid for it.
//! 9. A node that runs pods is drained before it is removed, and the last copy of the cluster's data is never removed.

mod action;
mod addons;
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
mod kubelet_access;
mod late_workers;
mod leave;
mod lost;
mod peer;
mod quorum;
mod refusal;
mod rules;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod version;

pub use action::Action;
pub(super) use adopted::before_up;
use balancers::balance;
#[cfg(test)]
pub(super) use expect::after_up;
pub(super) use expect::foresee;
#[cfg(test)]
pub(super) use expect::preview;
pub use expect::steps;
use facts::Facts;
pub use refusal::Refusal;
use refusal::{RefusalKind, ResetReason};
pub(super) use rules::Decision;

use regent_infra::provider::DomainState;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use crate::actions::images;
use crate::fingerprint;
use crate::observe::state::{Api, Kubeconfig, ObservedState, Stage};

/// The planner's result for one round. Both lists are empty when the cluster matches the plan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Next {
    /// The actions to run now, concurrently.
    pub actions: Vec<Action>,
    /// What regent will not do automatically, and what the user must do instead.
    pub refusals: Vec<Refusal>,
}

impl Next {
    fn refuse(&mut self, kind: RefusalKind<'_>) {
        self.refusals.push(kind.into());
    }

    /// Chooses the same action for each of these nodes.
    fn act_on<'a>(
        &mut self,
        nodes: impl IntoIterator<Item = &'a NodePlan>,
        action: fn(NodeName) -> Action,
    ) {
        let names = nodes.into_iter().map(|node| node.name.clone());
        self.actions.extend(names.map(action));
    }

    /// Whether a refusal concerns the whole cluster, and so blocks every later rule.
    fn refuses_cluster(&self) -> bool {
        self.refusals.iter().any(|refusal| refusal.node.is_none())
    }
}

/// Chooses the next actions. `recorded` is the plan that was last applied, if known.
pub fn next(wanted: &Plan, recorded: Option<&Plan>, observed: &ObservedState) -> Next {
    decide(wanted, recorded, observed).next
}

/// Like [`next`], but also returns which rules led to the result.
pub(super) fn decide(wanted: &Plan, recorded: Option<&Plan>, observed: &ObservedState) -> Decision {
    let facts = Facts::new(wanted, recorded, observed);
    let mut decision = Decision::default();
    if facts.api_is_other_cluster() {
        // Actions use the lab's kubeconfig too, so it is corrected first. Until then the API counts as unreachable.
        decision.apply(rules::RESTORE_ACCESS, &facts);
        let observed = &ObservedState {
            api: Api::Silent("regent's kubeconfig points to another cluster".to_owned()),
            ..observed.clone()
        };
        decision.apply_all(&Facts::new(wanted, recorded, observed));
    } else {
        decision.apply_all(&facts);
    }
    for refusal in &mut decision.next.refusals {
        refusal.problem = wanted.layout.in_message(&refusal.problem);
        refusal.remedy = wanted.layout.in_message(&refusal.remedy);
    }
    decision
}

/// Starts every planned node that is not running or does not answer.
fn start_nodes(facts: &Facts<'_>, next: &mut Next) {
    let observed = facts.observed;
    for node in facts.nodes() {
        let up = observed.domain(&node.name) == DomainState::Running && facts.guest(node).is_some();
        if !up && !facts.boots_late(node) {
            next.actions.push(Action::Start(node.name.clone()));
        }
    }
}

/// Writes the planned files and loads the planned images.
fn configure_nodes(facts: &Facts<'_>, next: &mut Next) {
    let has_files = |node: &NodePlan| match node.kind().is_installed_by_regent() {
        true => !facts.boots_late(node),
        // An adopted node may have joined another cluster.
        false => {
            facts.has_joined(node)
                && (!node.files.is_empty()
                    || facts.shows(node, |guest| guest.has_removable_services))
        }
    };
    for node in facts.nodes().filter(|node| has_files(node)) {
        let guest = facts.guest(node);
        let is_of = |node: &NodePlan| guest.is_some_and(|guest| guest.has_files_of(node));
        // While a node leaves, the others keep their old files so that they can still reach it. Only load balancers are
        // updated at once, to stop sending it requests.
        let still = || {
            node.role != NodeRole::LoadBalancer
                && facts.leaving().next().is_some()
                && facts.recorded_node(node).is_some_and(is_of)
        };
        let has_stopped =
            guest.is_some_and(|it| !it.stopped_units.is_empty() || it.backups.is_stopped);
        if (!is_of(node) || has_stopped) && !still() {
            next.actions.push(Action::Configure(node.name.clone()));
        }
    }
    let lacks_images = facts.nodes().filter(|node| {
        // An adopted node may have joined another cluster.
        let may_load =
            node.joins() && (node.kind().is_installed_by_regent() || facts.has_joined(node));
        let mut archives = images::archives_for(facts.wanted, node);
        let is_missing = |archive| !facts.shows(node, |guest| guest.loaded(archive));
        may_load && !facts.boots_late(node) && archives.any(is_missing)
    });
    next.act_on(lacks_images, Action::Load);
}

/// Waits for kubeadm runs that an earlier `up` started.
fn await_kubeadm(facts: &Facts<'_>, next: &mut Next) {
    let busy = facts
        .nodes()
        .filter(|node| facts.is_at_stage(node, Stage::Busy));
    next.act_on(busy, Action::Await);
    // kubeadm may be waiting for the API at the control plane endpoint.
    if let (Some(ca), false) = (facts.authority, next.actions.is_empty()) {
        balance(facts, ca, next);
    }
}

/// Repairs damaged nodes, and removes unusable leftovers from etcd, the API and the nodes.
fn repair_nodes(facts: &Facts<'_>, next: &mut Next) {
    // A node is renewed once per run. The health checks report any certificate that is still expired afterwards.
    let has_expired = |node: &NodePlan| {
        let renewed = facts.observed.run.renewed.contains(&node.name);
        let guest = facts
            .guest(node)
            .filter(|_| facts.is_at_stage(node, Stage::Whole));
        guest.is_some_and(|guest| !renewed && guest.expired_certificates().next().is_some())
    };
    // External etcd nodes go first: they hold the API servers' client certificate for etcd.
    let etcd_first = facts.nodes_with_role(NodeRole::Etcd).any(has_expired);
    for node in facts
        .nodes()
        .filter(|node| facts.is_at_stage(node, Stage::Whole))
    {
        if facts.shows(node, |guest| !guest.kubelet || guest.pinned) {
            next.actions.push(Action::Kubelet(node.name.clone()));
        }
        match node.role {
            _ if !has_expired(node) => {}
            NodeRole::ControlPlane if etcd_first => {}
            NodeRole::ControlPlane | NodeRole::Etcd => {
                next.actions.push(Action::Renew(node.name.clone()));
            }
            // Only the API can renew a kubelet's certificate, and only while that certificate is valid.
            NodeRole::Worker => next.reset(node, ResetReason::KubeletCertificateExpired),
            NodeRole::LoadBalancer => {}
        }
    }
    control_plane::repair_members(facts, next);
    external::repair_api_servers(facts, next);
    leave::remove_unplanned(facts, next);
    let (Some(api), Some(_)) = (facts.observed.api.observation(), facts.authority) else {
        // An incomplete worker has nothing worth keeping.
        let workers = facts.nodes_with_role(NodeRole::Worker);
        for node in workers.filter(|node| facts.is_at_stage(node, Stage::Partial)) {
            next.reset(node, ResetReason::Incomplete);
        }
        return;
    };
    // Without the list of Nodes, regent cannot tell which workers are in service.
    if api.hides_nodes() {
        return;
    }
    let mut workers = facts.nodes_with_role(NodeRole::Worker);
    let away = workers.any(|node| facts.is_at_stage(node, Stage::Blank));
    let is_reset = |action: &Action| matches!(action, Action::Reset(_));
    let mut resets = next.actions.iter().any(is_reset);
    for node in facts.nodes_with_role(NodeRole::Worker) {
        resets |= next.actions.last().is_some_and(is_reset);
        match facts.observed.stage(node) {
            // Its pods may still be serving, so only one such worker is taken down at a time.
            Some(Stage::Partial) if facts.serves(node) && (resets || away) => {}
            Some(Stage::Partial) => next.reset(node, ResetReason::Incomplete),
            // The worker belongs to a former cluster, unless this cluster's API shows it in service.
            Some(Stage::Whole) if facts.is_foreign(node) && !facts.serves(node) => {
                next.reset(node, ResetReason::OtherCluster);
            }
            Some(Stage::Blank) if facts.api_node(&node.name).is_some() => {
                next.actions.push(Action::DeleteNode(node.name.clone()));
            }
            _ => {}
        }
    }
}

/// Establishes what kubeadm needs: every node can reach every other, and the load balancers verify API servers against
/// the cluster's CA.
fn prepare_join(facts: &Facts<'_>, next: &mut Next) {
    let joining = facts.nodes().any(|node| facts.has_to_join(node));
    if joining {
        // If a node could not leave, the others still have their old files, which do not list the joining node.
        let old = facts.nodes().filter(|node| {
            node.kind().is_installed_by_regent()
                && facts.shows(node, |guest| !guest.has_files_of(node))
        });
        next.act_on(old, Action::Configure);
        if !next.actions.is_empty() {
            return;
        }
    }
    if joining && !facts.observed.run.connected {
        next.actions.push(Action::Connectivity);
    }
    let Some(ca) = facts.authority else {
        if !next.refusals.is_empty() || facts.data_may_be_hidden() {
            return;
        }
        // The CA is created on the node that will run `kubeadm init`.
        let first = facts.control_plane().next();
        next.act_on(first, Action::Authority);
        return;
    };
    // The connectivity check listens on the ports that haproxy and etcd will use.
    if !next.actions.contains(&Action::Connectivity) {
        balance(facts, ca, next);
        external::bootstrap(facts, next);
        // Nodes that start together use only their own API servers, and need not wait for the endpoint's election.
        if !next.actions.is_empty() && control_plane::can_init_together(facts) {
            bootstrap(facts, next);
        }
    }
}

/// Initialises the first control-plane node and kubeadm's objects in the API, and fetches regent's kubeconfig.
fn bootstrap(facts: &Facts<'_>, next: &mut Next) {
    let observed = facts.observed;
    let Some(healthy) = facts.healthy_control_plane() else {
        // Condition 4: a refusal may be the reason why no node is usable. If an external etcd has no quorum at this
        // point, its setup has already failed.
        let first = facts.wanted.control_plane().next();
        let waits = first.is_some_and(|node| node.external_etcd) && !observed.etcd.quorum;
        if !next.refusals.is_empty() || facts.data_may_be_hidden() || waits {
            return;
        }
        if let Some(node) = control_plane::bootstrap_node(facts) {
            match control_plane::can_init_together(facts) {
                true => next.act_on(facts.wanted.control_plane(), Action::InitTogether),
                false => next.actions.push(Action::Init(node)),
            }
            addons::load_images(facts, next);
            late_workers::start(facts, next);
        }
        return;
    };
    let trusted = match &observed.kubeconfig {
        Kubeconfig::Usable { ca } => Some(ca.as_str()) == facts.authority,
        Kubeconfig::Missing | Kubeconfig::Unusable(_) => false,
    };
    match observed.api.observation() {
        _ if !trusted => next.actions.push(Action::Kubeconfig(healthy.name.clone())),
        None => next.actions.push(Action::AwaitApi),
        Some(api) if !api.unfounded.is_empty() => {
            adopted::complete(facts, next, healthy, &api.unfounded);
        }
        Some(_) => {}
    }
}

/// Joins the remaining nodes, and brings the Nodes of joined ones in line with the plan.
fn join_nodes(facts: &Facts<'_>, next: &mut Next) {
    if facts.observed.api.observation().is_none() {
        return;
    }
    // An add-on's pod starts as soon as its node joins, and would back off without its image.
    addons::load_images(facts, next);
    if !next.actions.is_empty() {
        return;
    }
    let silent = facts.observed.etcd.silent();
    for node in facts.nodes() {
        let (name, known) = (node.name.clone(), facts.api_node(&node.name));
        match (node.role, facts.observed.stage(node)) {
            (NodeRole::LoadBalancer | NodeRole::Etcd, _)
            | (_, None | Some(Stage::Busy | Stage::Partial)) => {}
            (NodeRole::Worker, Some(Stage::Blank)) => next.actions.push(Action::JoinWorker(name)),
            // kubeadm contacts every etcd member, and gives up after two minutes.
            (NodeRole::ControlPlane, Some(Stage::Blank))
                if node.has_member() && !silent.is_empty() =>
            {
                next.refuse(RefusalKind::EtcdJoinBlocked {
                    node: &name,
                    silent: &silent,
                    alternatives: &lost::alternatives(facts),
                });
            }
            (NodeRole::ControlPlane, Some(Stage::Blank)) => {
                let joins = |action: &Action| matches!(action, Action::JoinControlPlane(_));
                let another_joins = next.actions.iter().any(joins);
                // In a lab, two starting API servers would take CPU time from those in service. A server has its own
                // CPUs.
                if facts.recorded.is_none() || node.kind().is_on_server() || !another_joins {
                    next.actions.push(Action::JoinControlPlane(name));
                }
            }
            (role, Some(Stage::Whole)) => match known {
                None => next.actions.push(Action::Register(name)),
                Some(known) if role == NodeRole::ControlPlane && !known.control_plane => {
                    next.actions.push(Action::Mark(name));
                }
                Some(known) if known.leaving.is_some() => next.actions.push(Action::Stay(name)),
                Some(known) if !known.has_labels_and_taints(node, facts.recorded_node(node)) => {
                    next.actions.push(Action::Label(name));
                }
                Some(_) => {}
            },
        }
    }
    addons::install_early(facts, next);
}

/// Renews expiring certificates, waits for health, upgrades in place, and applies add-ons and manifests.
fn finish(facts: &Facts<'_>, next: &mut Next) {
    let (wanted, observed) = (facts.wanted, facts.observed);
    if !next.refusals.is_empty() {
        return;
    }
    // One node at a time, because a renewal briefly stops its API server. An unhealthy worker does not block it: all
    // certificates expire on the same day.
    let mut nodes = facts.nodes().filter(|node| node.role != NodeRole::Worker);
    let expiring = nodes.find(|node| {
        !observed.run.renewed.contains(&node.name)
            && facts.shows(node, |guest| guest.expiring_certificates().next().is_some())
    });
    if let Some(node) = expiring.filter(|_| observed.serves()) {
        next.actions.push(Action::Renew(node.name.clone()));
        return;
    }
    // The failure has already been reported, and waiting would not fix it.
    if !observed.run.given_up.is_empty() {
        return;
    }
    let applied = observed
        .api
        .observation()
        .and_then(|api| api.manifests.as_deref());
    let unapplied = !wanted.manifests.is_empty()
        && applied != Some(&*fingerprint::of_manifests(&wanted.manifests));
    // No node becomes Ready until the manifests have installed the CNI plugin.
    if unapplied && wanted.network.cni.is_provided_by_owner() {
        next.actions.push(Action::Manifests);
    } else if addons::are_pending(facts) {
        next.actions.push(Action::InstallAddons);
    } else if !observed.healthy() {
        next.actions.push(Action::Settle);
    } else if let outdated @ [_, ..] = &*version::outdated(facts) {
        next.actions.extend_from_slice(outdated);
    } else if version::addons_are_outdated(facts) {
        next.actions.push(Action::Addons);
    } else if unapplied {
        next.actions.push(Action::Manifests);
    }
}
