//! What every rule asks: of what is wanted, what was recorded and what was seen, together.

use crate::plan::{NodePlan, NodeRole, Plan};
use crate::reconcile::observe::state::{Kubeconfig, NodeObservation, ObservedState, Stage};

/// The three truths, and what follows from them.
pub(super) struct Facts<'a> {
    pub(super) wanted: &'a Plan,
    pub(super) recorded: Option<&'a Plan>,
    pub(super) world: &'a ObservedState,
}

impl<'a> Facts<'a> {
    /// Planned nodes that nothing has failed on in this run.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a NodePlan> {
        let given_up = &self.world.run.given_up;
        let nodes = self.wanted.nodes.iter();
        nodes.filter(move |node| !given_up.contains(&node.name))
    }

    pub(super) fn with(&self, role: NodeRole) -> impl Iterator<Item = &'a NodePlan> {
        self.nodes().filter(move |node| node.role == role)
    }

    pub(super) fn control_plane(&self) -> impl Iterator<Item = &'a NodePlan> {
        self.with(NodeRole::ControlPlane)
    }

    pub(super) fn guest(&self, node: &NodePlan) -> Option<&'a NodeObservation> {
        self.world.guest(&node.name)
    }

    pub(super) fn at(&self, node: &NodePlan, stage: Stage) -> bool {
        self.world.stage(node) == Some(stage)
    }

    /// Planned nodes that have a member of etcd.
    pub(super) fn etcd_nodes(&self) -> impl Iterator<Item = &'a NodePlan> {
        self.nodes().filter(|node| node.has_member())
    }

    /// Whether a node has data of this cluster's etcd.
    pub(super) fn data(&self, node: &NodePlan) -> bool {
        let data = self.guest(node).is_some_and(|guest| guest.kubeadm.data);
        node.has_member() && data && !self.foreign(node)
    }

    /// A control-plane node that can be worked through: all of it is there, and etcd counts it where it has a member.
    pub(super) fn sound(&self) -> Option<&'a NodePlan> {
        let mut nodes = self.control_plane();
        nodes.find(|node| {
            let whole = self.at(node, Stage::Whole) && !self.foreign(node);
            whole && (node.external_etcd || self.votes(node))
        })
    }

    /// The node as the cluster was last brought to it.
    pub(super) fn before(&self, node: &NodePlan) -> Option<&'a NodePlan> {
        self.recorded.and_then(|plan| plan.node(&node.name))
    }

    /// Whether etcd counts a node's member, with its vote.
    pub(super) fn votes(&self, node: &NodePlan) -> bool {
        let etcd = &self.world.etcd;
        let votes = etcd.member(node).is_some_and(|member| !member.learner);
        votes && !etcd.stray(&node.name)
    }

    /// Whether a cluster was ever founded that nodes or this lab remember.
    pub(super) fn evidence(&self) -> Option<String> {
        if !matches!(self.world.kubeconfig, Kubeconfig::Missing) {
            return Some("the lab keeps a kubeconfig of a cluster".to_owned());
        }
        // A plan is on record once the cluster was whole; whose control plane was given up with its servers has none there any more.
        let mut recorded = self.recorded.into_iter().flat_map(Plan::control_plane);
        if recorded.next().is_some() {
            return Some("a cluster is on the lab's record".to_owned());
        }
        let joined = self
            .nodes()
            .find(|node| node.joins() && !node.has_member() && self.at(node, Stage::Whole))?;
        Some(format!("{} has joined a cluster", joined.name))
    }

    /// Whether a node cannot be asked that may have the cluster's data or its CA: nothing is founded anew beside it, and its own
    /// error is told.
    pub(super) fn dark(&self) -> bool {
        let mut nodes = self.wanted.control_plane().chain(self.wanted.etcd_nodes());
        nodes.any(|node| self.guest(node).is_none())
    }

    /// Whether such a node cannot be asked, or has that and nothing more is done to it in this run, since something has failed there.
    pub(super) fn withheld(&self) -> bool {
        let given_up = &self.world.run.given_up;
        let has = |node: &NodePlan| {
            let guest = self.guest(node).filter(|_| !self.foreign(node));
            guest.is_some_and(|guest| guest.kubeadm.data || guest.kubeadm.restorable(node))
        };
        let mut nodes = self.wanted.control_plane().chain(self.wanted.etcd_nodes());
        self.dark() || nodes.any(|node| given_up.contains(&node.name) && has(node))
    }

    /// Nodes that the cluster was brought to and that the file has no more, as far as anything of them is left; the last
    /// ones first, workers before control-plane nodes.
    pub(super) fn leaving(&self) -> impl Iterator<Item = &'a NodePlan> {
        let Self {
            wanted,
            recorded,
            world,
        } = *self;
        let recorded = recorded.map(|plan| &*plan.nodes).unwrap_or_default();
        recorded.iter().rev().filter(move |node| {
            let api = world.api.seen();
            let left = world.domains.contains_key(&node.name)
                || world.etcd.member(node).is_some()
                || api.is_some_and(|api| api.node(&node.name).is_some());
            left && wanted.node(&node.name).is_none()
        })
    }

    /// Whether a node is still to join: blank, and neither etcd nor the API knows it.
    pub(super) fn outside(&self, node: &NodePlan) -> bool {
        node.role != NodeRole::LoadBalancer && self.at(node, Stage::Blank)
    }
}
