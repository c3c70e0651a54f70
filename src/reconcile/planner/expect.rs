//! Predicts the state after each action. This gives the previews of `regent plan` (from the state before the first
//! `up`) and of `up --dry-run` (from the observed state).

use std::collections::HashSet;

use regent_clients::etcd::{self, Member, MemberStatus};
use regent_clients::kubernetes::{KubeadmSettings, Leaving, Named, NodeStatus, server};
use regent_infra::provider::DomainState;
use regent_model::name::NodeName;
use regent_model::plan::{IndexedPlan, NodePlan, NodeRole, Plan};

use super::endpoint::certificate_names;
use super::{Action, before_up, next};
use crate::actions::addons;
use crate::actions::init_together;
use crate::observe::state::kubeadm::{KEYS, SECRETS_KEY, files_of_joined_node};
use crate::observe::state::{
    Api, ApiObservation, Inside, InstalledAddon, Kubeconfig, NodeObservation, ObservedState, Stage,
};
use crate::{CheckKind, control_loop, fingerprint};

/// The actions that `up` would run from this state, round by round, if each succeeds. Use [`next`](super::next) for
/// refusals.
pub(crate) fn preview(
    wanted: &Plan,
    recorded: Option<&Plan>,
    observed: &ObservedState,
) -> Vec<Vec<Action>> {
    foresee(wanted, recorded, &mut observed.clone())
}

/// Like [`preview`], but also advances the state to the predicted result.
pub(crate) fn foresee(
    wanted: &Plan,
    recorded: Option<&Plan>,
    observed: &mut ObservedState,
) -> Vec<Vec<Action>> {
    let (mut rounds, indexed) = (Vec::new(), wanted.indexed());
    for _ in 0..control_loop::rounds(wanted, recorded) {
        let actions = next(wanted, recorded, observed).actions;
        if actions.is_empty() {
            break;
        }
        observed.expect_all(&indexed, &actions);
        rounds.push(actions);
    }
    rounds
}

/// Every step from nothing, or from the adopted cluster, to the planned cluster, in a valid sequential order. `up` runs
/// independent steps concurrently. The list is empty if `up` would change nothing.
pub fn steps(wanted: &Plan) -> Vec<Action> {
    let steps = preview(wanted, None, &before_up(wanted)).concat();
    let changes_nothing = |step: &Action| matches!(step, Action::Kubeconfig(_) | Action::Settle);
    match steps.iter().all(changes_nothing) {
        true => Vec::new(),
        false => steps,
    }
}

/// The predicted state after `up` has applied the plan.
#[cfg(test)]
pub(crate) fn after_up(wanted: &Plan) -> ObservedState {
    let mut observed = before_up(wanted);
    foresee(wanted, None, &mut observed);
    observed
}

/// Stands for the fingerprint of a CA that does not exist yet.
const CA: &str = "the cluster's CA";

impl ApiObservation {
    fn install_addons(&mut self, wanted: &Plan) {
        let installed = wanted.enabled_addons().map(|addon| {
            let fingerprint = fingerprint::of_addon(wanted, addon);
            (addon.name().to_owned(), InstalledAddon::ready(fingerprint))
        });
        self.installed_addons = installed.collect();
    }
}

impl ObservedState {
    /// Applies the effect of a successful action.
    pub(crate) fn expect(&mut self, wanted: &Plan, action: &Action) {
        self.expect_all(&wanted.indexed(), std::slice::from_ref(action));
    }

    /// Applies the effects of one round's successful actions.
    pub(super) fn expect_all(&mut self, wanted: &IndexedPlan<'_>, actions: &[Action]) {
        for action in actions {
            self.apply(wanted, action);
        }
        if let Api::Answers(api) = &mut self.api {
            let mut names = HashSet::new();
            api.nodes.reverse();
            api.nodes.retain(|known| names.insert(known.name.clone()));
            api.nodes.reverse();
        }
    }

    fn apply(&mut self, wanted: &IndexedPlan<'_>, action: &Action) {
        self.run.record_success(action);
        match action {
            Action::Start(node) => self.started(wanted, node),
            Action::Configure(node) => {
                self.guest_mut(node).configure(wanted.node(node));
            }
            Action::Load(node) => {
                let guest = self.guest_mut(node);
                let addons = wanted.node(node).map(|node| wanted.addon_archives(node));
                for archive in wanted.images.iter().chain(addons.into_iter().flatten()) {
                    guest.archives.insert(archive.sha256.clone());
                    guest.images.extend(archive.names.iter().cloned());
                }
            }
            Action::Await(node) | Action::Restore(node) => self.complete_files(wanted, node),
            Action::Revive(node) => {
                self.etcd.members = Some(Vec::new());
                self.etcd.statuses.clear();
                if let Some(planned) = wanted.node(node) {
                    self.votes(planned);
                }
                self.etcd.quorum = true;
            }
            Action::Recover(node) => {
                let ca = self.ca(wanted);
                let guest = self.guest_mut(node);
                guest.ca = Some(ca);
                guest.kubeadm.data = true;
                guest.kubeadm.files.extend(KEYS.map(str::to_owned));
            }
            Action::Renew(node) => {
                let guest = self.guest_mut(node);
                guest.certificates.clear();
                guest.etcd_client = wanted.etcd_client().cloned();
            }
            Action::AwaitEtcd(_) => self.members_answer(wanted),
            Action::AwaitApi => self.api_shows(wanted),
            Action::Forget { peer, .. } => {
                self.etcd
                    .members
                    .get_or_insert_default()
                    .retain(|member| member.peer != *peer);
            }
            Action::Reset(node) => {
                // A reset keeps the CA if no cluster has been created yet.
                let spared = self.etcd.members.is_none();
                let guest = self.guest_mut(node);
                (guest.kubeadm, guest.kubelet) = Default::default();
                guest.certificates.clear();
                (guest.kubeconfigs, guest.sans) = Default::default();
                guest.ca = guest.ca.take().filter(|_| spared);
                self.etcd.statuses.remove(node);
            }
            Action::DeleteNode(node) => self
                .api_mut()
                .nodes
                .retain(|known| known.name != node.as_str()),
            // A node on a server stays installed.
            Action::SetAside(node)
                if wanted
                    .node(node)
                    .is_some_and(|node| !node.kind().is_recreatable()) =>
            {
                self.apply(wanted, &Action::Reset(node.clone()));
            }
            Action::Remove(node) | Action::Release(node) | Action::SetAside(node) => {
                self.domains.remove(node);
                self.nodes.remove(node);
            }
            Action::Drain(node) => self.leaves(node, Some(Leaving::Drained)),
            Action::Stay(node) => self.leaves(node, None),
            Action::Connectivity | Action::ReconfigureEtcd(_) => {}
            Action::Reconfigure(node) => {
                if wanted.node(node).is_some_and(|it| !it.secrets.is_none()) {
                    let files = &mut self.guest_mut(node).kubeadm.files;
                    files.insert(SECRETS_KEY.to_owned());
                }
            }
            Action::ClearAlarm => {
                for status in self.etcd.statuses.values_mut() {
                    status.errors.clear();
                }
            }
            Action::Trust => self.trust_next(),
            Action::Authority(node) => {
                let guest = self.guest_mut(node);
                guest.ca = Some(CA.to_owned());
                let together = wanted
                    .node(node)
                    .filter(|_| init_together::is_possible(wanted));
                let keys = together.into_iter().flat_map(init_together::shared_keys);
                guest.kubeadm.files.extend(keys.map(str::to_owned));
            }
            Action::Balance(node) => {
                let ca = self.ca(wanted);
                let held = self.endpoint_holders().next().is_some();
                let guest = self.guest_mut(node);
                guest.balancing = Some(ca);
                guest.endpoint |= !held;
            }
            Action::Init(node) | Action::InitTogether(node) => {
                self.joined(wanted, node);
                self.etcd.quorum = true;
                let api = self.api_mut();
                api.unfounded.clear();
                api.endpoint = Named::of(wanted);
                self.trusts(self.ca(wanted));
            }
            Action::Save(node) => drop(self.saved.insert(node.clone())),
            Action::Certify(node) => {
                self.guest_mut(node).sans = Some(certificate_names(wanted));
            }
            Action::Repoint(node) => {
                let servers = self.guest_mut(node).kubeconfigs.values_mut();
                servers.for_each(|named| *named = server(wanted));
            }
            Action::Endpoint => self.api_mut().endpoint = Named::of(wanted),
            Action::Configuration => self.api_mut().told = KubeadmSettings::of(wanted).ok(),
            Action::KubeletAccess => self.api_mut().lacks_kubelet_client_binding = false,
            Action::Upgrade(node) => {
                self.guest_mut(node).control_plane = None;
                if let Some(known) = self.node_mut(node) {
                    known.kubelet = wanted.kubernetes.tag();
                    known.leaving = Some(Leaving::Draining);
                }
            }
            Action::Addons => {
                let addons = &mut self.api_mut().addons;
                addons.extend(addons::outdated(wanted, addons));
            }
            Action::Kubeconfig(_) => {
                let ca = self.ca(wanted);
                // The API that was observed until now is another cluster's.
                if self.trusted.as_ref().is_some_and(|trusted| *trusted != ca) {
                    self.api = Api::Silent("it was another cluster's".to_owned());
                }
                self.trusts(ca);
                self.api_shows(wanted);
            }
            Action::FoundEtcd(node) | Action::JoinEtcd(node) => {
                self.complete_files(wanted, node);
                if let Some(planned) = wanted.node(node) {
                    self.votes(planned);
                }
                self.etcd.quorum = true;
            }
            Action::JoinControlPlane(node) | Action::JoinWorker(node) => self.joined(wanted, node),
            Action::Kubelet(node) => {
                let guest = self.guest_mut(node);
                (guest.kubelet, guest.pinned) = (true, false);
            }
            Action::Register(node) | Action::Mark(node) => {
                self.add_node(wanted, node, matches!(action, Action::Mark(_)));
            }
            Action::Label(node) => {
                if let Some((known, planned)) = self.node_mut(node).zip(wanted.node(node)) {
                    known.set_labels_and_taints(planned);
                }
            }
            Action::Settle => {
                self.checks = vec![CheckKind::Nodes.result(None)];
            }
            Action::InstallAddons => self.api_mut().install_addons(wanted),
            Action::Manifests => {
                self.api_mut().manifests = Some(fingerprint::of_manifests(&wanted.manifests));
            }
        }
    }

    fn guest_mut(&mut self, node: &NodeName) -> &mut NodeObservation {
        let silent = Inside::Silent(String::new());
        let inside = self.nodes.entry(node.clone()).or_insert(silent);
        if matches!(inside, Inside::Silent(_)) {
            *inside = Inside::Answers(Box::default());
        }
        match inside {
            Inside::Answers(guest) => guest,
            Inside::Silent(_) => unreachable!("replaced above"),
        }
    }

    fn api_mut(&mut self) -> &mut ApiObservation {
        if matches!(self.api, Api::Silent(_)) {
            self.api = Api::Answers(Box::default());
        }
        match &mut self.api {
            Api::Answers(api) => api,
            Api::Silent(_) => unreachable!("replaced above"),
        }
    }

    fn leaves(&mut self, node: &NodeName, leaving: Option<Leaving>) {
        if let Some(known) = self.node_mut(node) {
            known.leaving = leaving;
        }
    }

    fn node_mut(&mut self, node: &NodeName) -> Option<&mut NodeStatus> {
        let mut nodes = self.api_mut().nodes.iter_mut();
        nodes.find(|known| known.name == node.as_str())
    }

    /// Predicts what a silent API will show: the joined nodes and the applied manifests.
    fn api_shows(&mut self, wanted: &IndexedPlan<'_>) {
        if self.api.observation().is_some() {
            return;
        }
        let joined = wanted.nodes.iter();
        let joined = joined.filter(|node| node.joins() && self.stage(node) == Some(Stage::Whole));
        let joined: Vec<_> = joined.collect();
        for node in joined {
            self.add_node(wanted, &node.name, node.role == NodeRole::ControlPlane);
        }
        let api = self.api_mut();
        api.manifests = Some(fingerprint::of_manifests(&wanted.manifests));
        api.install_addons(wanted);
        api.endpoint = Named::of(wanted);
        api.ready = true;
    }

    /// The cluster's CA: the one that the lab trusts if a node has it, or else the first one found.
    fn ca(&self, wanted: &IndexedPlan<'_>) -> String {
        let all = || wanted.control_plane().chain(wanted.nodes.iter());
        let mut own = all().filter_map(|node| self.guest(&node.name)?.ca.as_ref());
        let trusted = own.find(|ca| self.trusted.as_ref() == Some(*ca));
        let first = || all().find_map(|node| self.guest(&node.name)?.ca.as_ref());
        let ca = trusted.or_else(first).cloned();
        ca.unwrap_or_else(|| CA.to_owned())
    }

    /// Gives the lab a kubeconfig that trusts this CA.
    fn trusts(&mut self, ca: String) {
        self.trusted = Some(ca.clone());
        self.kubeconfig = Kubeconfig::Usable { ca };
    }

    /// Makes every node trust the new CA of a rotation.
    fn trust_next(&mut self) {
        let mut nodes = self.nodes.values();
        let next = nodes.find_map(|inside| match inside {
            Inside::Answers(guest) if guest.rotating => guest.ca.clone(),
            _ => None,
        });
        let Some(next) = next else {
            return;
        };
        for inside in self.nodes.values_mut() {
            if let Inside::Answers(guest) = inside {
                let known = guest.ca.iter_mut().chain(&mut guest.balancing);
                known.for_each(|ca| ca.clone_from(&next));
            }
        }
        self.trusts(next);
    }

    /// The disk of a stopped node cannot be observed. An existing node is assumed to be fully joined, and a new or lost
    /// one to be blank.
    fn started(&mut self, wanted: &IndexedPlan<'_>, node: &NodeName) {
        let made = self.domain(node) != DomainState::Undefined && !self.run.lost.contains(node);
        self.domains.insert(node.clone(), DomainState::Running);
        self.guest_mut(node);
        if made && matches!(self.kubeconfig, Kubeconfig::Usable { .. }) {
            self.guest_mut(node).configure(wanted.node(node));
            self.apply(wanted, &Action::Load(node.clone()));
            self.complete_files(wanted, node);
        }
    }

    fn complete_files(&mut self, wanted: &IndexedPlan<'_>, node: &NodeName) {
        let Some(planned) = wanted.node(node) else {
            return;
        };
        let kubeconfig = match planned.role {
            NodeRole::LoadBalancer | NodeRole::Etcd => None,
            NodeRole::ControlPlane => Some("admin.conf"),
            NodeRole::Worker => Some("kubelet.conf"),
        };
        let ca = self.ca(wanted);
        let guest = self.guest_mut(node);
        if planned.role != NodeRole::Etcd {
            guest.ca.get_or_insert(ca);
        }
        (guest.kubeadm.busy, guest.kubeadm.emptied) = (false, false);
        guest.kubeadm.founds = false;
        let files = files_of_joined_node(planned).into_iter();
        guest.kubeadm.files = files.map(str::to_owned).collect();
        guest.kubeadm.data = planned.has_member();
        guest.etcd_client = wanted.etcd_client().cloned();
        guest.kubelet = planned.role != NodeRole::LoadBalancer;
        let kubeconfig = kubeconfig.map(|file| (file.to_owned(), server(wanted)));
        guest.kubeconfigs = kubeconfig.into_iter().collect();
        if planned.role == NodeRole::ControlPlane {
            guest.sans = Some(certificate_names(wanted));
        }
    }

    fn joined(&mut self, wanted: &IndexedPlan<'_>, node: &NodeName) {
        self.complete_files(wanted, node);
        if let Some(planned) = wanted.node(node) {
            let control_plane = planned.role == NodeRole::ControlPlane;
            if planned.has_member() {
                self.votes(planned);
            }
            self.add_node(wanted, node, control_plane);
        }
        self.api_mut().ready = true;
    }

    /// Adds a Node. [`Self::expect_all`] drops an earlier one of the same name.
    fn add_node(&mut self, wanted: &IndexedPlan<'_>, node: &NodeName, control_plane: bool) {
        let api = self.api_mut();
        let planned = wanted.node(node);
        let mut known = NodeStatus {
            name: node.to_string(),
            ready: true,
            control_plane,
            address: planned.map(|planned| planned.address.to_string()),
            kubelet: wanted.kubernetes.tag(),
            pod_cidr: planned.and_then(|planned| Some(planned.pod_subnet?.to_string())),
            ..NodeStatus::default()
        };
        if let Some(planned) = planned {
            known.set_labels_and_taints(planned);
            known.labels = planned.kubelet_labels();
        }
        api.nodes.push(known);
    }

    /// Gives the node a voting member that answers.
    fn votes(&mut self, node: &NodePlan) {
        let peer = etcd::peer_url(node.address);
        let id = u64::from(node.address.to_bits());
        let cluster = self.etcd.cluster;
        let members = self.etcd.members.get_or_insert_default();
        members.retain(|member| member.peer != peer);
        members.push(Member {
            id,
            name: node.name.to_string(),
            peer,
            learner: false,
        });
        let leader = members.first().map_or(0, |member| member.id);
        let status = MemberStatus {
            id,
            cluster,
            leader,
            term: 2,
            revision: 1,
            raft_index: 1,
            ..MemberStatus::default()
        };
        self.etcd.statuses.insert(node.name.clone(), status);
    }

    /// Assumes that every member with data answers eventually, unless it is given up.
    fn members_answer(&mut self, wanted: &IndexedPlan<'_>) {
        let data: Vec<_> = wanted
            .etcd_nodes()
            .filter(|node| {
                let data = |guest: &NodeObservation| guest.kubeadm.data;
                !self.run.is_declared_lost(&node.name) && self.guest(&node.name).is_some_and(data)
            })
            .collect();
        // A starting member does not answer until it has a quorum. A member restored from a backup is its own quorum.
        let alone = data.len() <= wanted.etcd_nodes().count() / 2;
        let gives_up = !self.run.lost.is_empty() && !self.run.backup;
        if self.etcd.members.is_none() && gives_up && alone {
            return;
        }
        let has_list = self.etcd.members.is_some();
        for node in data {
            if !has_list || self.etcd.member(node).is_some() {
                self.votes(node);
            }
        }
        self.etcd.quorum = self.etcd.can_agree() || self.run.lost.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn starting_a_silent_control_plane_foresees_no_reset() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        for node in plan.control_plane() {
            observed.domains.insert(node.name.clone(), DomainState::Off);
            observed.nodes.remove(&node.name);
        }
        (observed.etcd, observed.api, observed.run) = Default::default();
        let steps = preview(&plan, Some(&plan), &observed).concat();
        let starts = steps.iter().filter(|it| matches!(it, Action::Start(_)));
        assert_eq!(starts.count(), 3, "{steps:?}");
        let is_reset = |step: &Action| matches!(step, Action::Reset(_) | Action::Remove(_));
        assert!(!steps.iter().any(is_reset), "{steps:?}");
    }
}
