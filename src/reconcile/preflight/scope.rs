//! Works out which nodes an operation deletes, drains and joins. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use regent_clients::kubernetes::NodeStatus;
use regent_infra::lab::Record;
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::config::KubernetesVersion;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan, Plan};

use crate::lookup::Domains;
use crate::operations::{reconfiguration, recreation, upgrade};

/// What the user asked for.
#[derive(Debug, Clone)]
pub(crate) struct Request<'a> {
    /// The plan that the cluster is brought to.
    pub(crate) wanted: &'a Plan,
    /// Nodes to recreate although the plan does not ask for it.
    pub(crate) recreate: Vec<NodeName>,
    /// Whether they are recreated for a new image.
    pub(crate) renewal: bool,
    /// Nodes to drain and reboot.
    pub(crate) reboot: Vec<NodeName>,
    /// Whether clients may use an API that the wanted version does not serve.
    pub(crate) removed_apis: bool,
    /// Nodes whose disks are set aside, not deleted.
    pub(crate) lost: BTreeSet<NodeName>,
}

impl<'a> Request<'a> {
    /// Bringing the cluster to a plan, and nothing else.
    pub(crate) fn to(wanted: &'a Plan) -> Self {
        Self {
            wanted,
            recreate: Vec::new(),
            renewal: false,
            reboot: Vec::new(),
            removed_apis: false,
            lost: BTreeSet::new(),
        }
    }

    /// Whether nodes are replaced, and nothing else changes.
    pub(super) fn is_replacement(&self) -> bool {
        !self.recreate.is_empty() && !self.renewal
    }

    /// Whether the API may show nodes that an upgrade has yet to reach.
    pub(super) fn may_find_outdated_nodes(&self, record: &Record) -> bool {
        !self.is_replacement() && (record.is_upgraded_by(self.wanted) || !record.earlier.is_empty())
    }

    /// Whether possible data loss exits with 2. Upgrades and renewals are released with exit code 4 for it.
    pub(super) fn loss_is_usage_error(&self, site: &Site) -> bool {
        !self.renewal && !site.lab.record().is_upgraded_by(self.wanted)
    }
}

/// The nodes that an operation touches.
#[derive(Debug)]
pub(super) struct Scope<'a> {
    pub(super) wanted: &'a Plan,
    pub(super) recorded: Option<&'a Plan>,
    /// Nodes that leave the cluster, permanently or to be recreated, and whether their disk is deleted.
    pub(super) leaving: BTreeMap<NodeName, Disk>,
    /// Nodes that are upgraded in place.
    pub(super) upgraded: BTreeSet<NodeName>,
    /// Nodes whose settings change in place.
    pub(super) reconfigured: BTreeSet<NodeName>,
    rebooted: &'a [NodeName],
    /// Leaving, upgraded and rebooted nodes that are Ready, and so have their pods evicted.
    pub(super) drained: BTreeSet<NodeName>,
    /// Nodes that are created, new or after leaving.
    pub(super) joining: BTreeSet<NodeName>,
    /// Whether the cluster gains capacity before the first drain, or a drain was interrupted.
    pub(super) in_flux: bool,
    lost: &'a BTreeSet<NodeName>,
}

/// What happens to the disk of a leaving node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disk {
    /// It is deleted. The node may be running or not.
    Deleted,
    /// It stays: the node is a host node or an adopted one.
    Kept,
    /// It is a container's, whose files stay on its server where no pod finds them.
    Moved,
}

impl Disk {
    pub(super) fn of(kind: NodeKind) -> Self {
        match kind {
            NodeKind::Lab => Self::Deleted,
            NodeKind::ServerContainer => Self::Moved,
            NodeKind::Host | NodeKind::Adopted => Self::Kept,
        }
    }
}

impl<'a> Scope<'a> {
    /// `nodes` are the API's; without them, nodes that an upgrade has yet to reach are taken to be all.
    pub(super) fn of(
        request: &'a Request<'a>,
        record: &'a Record,
        domains: &Domains,
        nodes: &[NodeStatus],
    ) -> Self {
        let (wanted, recorded) = (request.wanted, record.plan.as_ref());
        let (planned, before) = (wanted.indexed(), recorded.map(Plan::indexed));
        let known = NodeStatus::by_name(nodes);
        let mut existing = HashMap::new();
        for node in record.nodes() {
            existing.entry(node.name.as_str()).or_insert(node);
        }
        let mut recreated: BTreeSet<_> =
            recreation::resized(recorded, wanted).into_iter().collect();
        recreated.extend(request.recreate.iter().cloned());
        let mut upgraded = BTreeSet::new();
        if request.may_find_outdated_nodes(record) {
            for (name, version) in outdated(wanted, recorded, nodes) {
                match upgrade::is_in_place(wanted, version) {
                    true => upgraded.insert(name),
                    // A downgrade of such a node is refused as an obstacle.
                    false if planned.node(&name).is_some_and(NodePlan::upgrades_in_place) => false,
                    false => recreated.insert(name),
                };
            }
        }
        let exists = |name: &NodeName| domains.contains_key(name) && !request.lost.contains(name);
        let removed = domains.keys().filter(|name| planned.node(name).is_none());
        let leaving = removed.chain(&recreated).filter(|name| exists(name));
        let leaving = leaving.filter_map(|name| match existing.get(name.as_str()) {
            Some(node) if !node.joins() => None,
            Some(node) => Some((name.clone(), Disk::of(node.kind()))),
            None => Some((name.clone(), Disk::Deleted)),
        });
        let leaving: BTreeMap<_, _> = leaving.collect();
        let ready: BTreeSet<_> = nodes
            .iter()
            .filter(|it| it.ready)
            .map(|it| &*it.name)
            .collect();
        let drained = leaving.keys().chain(&upgraded).chain(&request.reboot);
        let drained = drained.filter(|name| ready.contains(name.as_str()));
        let is_new = |node: &&NodePlan| {
            let is_recorded = before
                .as_ref()
                .is_some_and(|plan| plan.node(&node.name).is_some());
            let is_known = known.contains_key(node.name.as_str());
            node.kind().is_installed_by_regent()
                && !(exists(&node.name) && (is_recorded || is_known))
        };
        let added = wanted.nodes.iter().filter(is_new);
        let added: BTreeSet<_> = added.map(|node| node.name.clone()).collect();
        Self {
            wanted,
            recorded,
            drained: drained.cloned().collect(),
            leaving,
            upgraded,
            rebooted: &request.reboot,
            reconfigured: (reconfiguration::pending(record, wanted).iter())
                .map(|pending| pending.node.name.clone())
                .collect(),
            in_flux: !added.is_empty() || nodes.iter().any(|node| node.leaving.is_some()),
            joining: &added | &recreated,
            lost: &request.lost,
        }
    }

    /// Whether there is nothing to check.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_disruptive()
            && self.joining.is_empty()
            && self.reconfigured.is_empty()
            && !self.changes_configuration()
    }

    /// Whether the user has given a node up.
    pub(super) fn is_lost(&self, node: &NodeName) -> bool {
        self.lost.contains(node)
    }

    /// Whether pods are evicted or disks deleted.
    pub(super) fn is_disruptive(&self) -> bool {
        !self.leaving.is_empty() || !self.upgraded.is_empty() || !self.rebooted.is_empty()
    }

    /// Whether the cluster's version changes.
    pub(super) fn changes_version(&self) -> bool {
        let now = self.recorded;
        now.is_some_and(|now| now.kubernetes != self.wanted.kubernetes)
    }

    /// Whether kubeadm's configuration in the cluster is rewritten.
    pub(super) fn changes_configuration(&self) -> bool {
        let differs = |now: &Plan| {
            let wanted = self.wanted;
            now.extra_args != wanted.extra_args
                || wanted.changes_timers_of(now)
                || now.extra_sans != wanted.extra_sans
                || now.control_plane_endpoint() != wanted.control_plane_endpoint()
        };
        self.changes_version() || self.recorded.is_some_and(differs)
    }

    /// The plans of the joining nodes.
    pub(super) fn created(&self) -> Vec<&'a NodePlan> {
        let nodes = self.wanted.nodes.iter();
        nodes.filter(|it| self.joining.contains(&it.name)).collect()
    }

    /// The plans of the nodes that get the wanted settings: by joining, or in place.
    pub(super) fn configured(&self) -> Vec<&'a NodePlan> {
        let gets_them = |it: &&NodePlan| {
            self.joining.contains(&it.name) || self.reconfigured.contains(&it.name)
        };
        self.wanted.nodes.iter().filter(gets_them).collect()
    }

    /// Recorded nodes that are powered off and that the operation would start.
    pub(super) fn stopped(&self, domains: &Domains) -> Vec<NodeName> {
        let (wanted, recorded) = (self.wanted.indexed(), self.recorded.map(Plan::indexed));
        let stays = |name: &&NodeName| {
            let is_recorded = recorded.as_ref().is_some_and(|it| it.node(name).is_some());
            is_recorded && wanted.node(name).is_some() && !self.lost.contains(*name)
        };
        let off = domains.iter().filter(|(_, it)| **it == DomainState::Off);
        off.map(|(name, _)| name).filter(stays).cloned().collect()
    }
}

/// The nodes that run another version than the wanted one, with that version.
fn outdated(
    wanted: &Plan,
    recorded: Option<&Plan>,
    nodes: &[NodeStatus],
) -> Vec<(NodeName, KubernetesVersion)> {
    if let (true, Some(now)) = (nodes.is_empty(), recorded) {
        let wanted = wanted.indexed();
        let all = now.nodes.iter().filter(|node| node.joins());
        let all =
            all.filter(|it| now.kubernetes != wanted.kubernetes && wanted.node(&it.name).is_some());
        return all.map(|it| (it.name.clone(), now.kubernetes)).collect();
    }
    let outdated = upgrade::outdated(wanted, nodes).into_iter();
    let nodes = NodeStatus::by_name(nodes);
    let versions = outdated.filter_map(|name| {
        let known = nodes.get(name.as_str())?;
        Some((name, KubernetesVersion::any(&known.kubelet)?))
    });
    let mut versions: BTreeMap<_, _> = versions.collect();
    // A package upgrade may have given a node the new kubelet, but not the new control plane.
    if let Some(now) = recorded.filter(|now| now.kubernetes < wanted.kubernetes) {
        let staying = now
            .control_plane()
            .filter(|it| wanted.node(&it.name).is_some());
        for node in staying {
            versions.entry(node.name.clone()).or_insert(now.kubernetes);
        }
    }
    versions.into_iter().collect()
}
