//! The planner's inputs, and the queries on them that several rules share.

use std::collections::HashMap;

use regent_clients::kubernetes::NodeStatus;
use regent_model::name::NodeName;
use regent_model::plan::{IndexedPlan, NodePlan, NodeRole, Plan};

use crate::observe::state::{Kubeconfig, NodeObservation, ObservedState, Stage};

/// The desired, recorded and observed state.
pub(super) struct Facts<'a> {
    pub(super) wanted: &'a Plan,
    pub(super) recorded: Option<&'a Plan>,
    pub(super) observed: &'a ObservedState,
    /// The remaining fields are computed once, because rules need them for every node.
    pub(super) wanted_nodes: IndexedPlan<'a>,
    pub(super) recorded_nodes: Option<IndexedPlan<'a>>,
    api_nodes: HashMap<&'a str, &'a NodeStatus>,
    leaving: Vec<&'a NodePlan>,
    pub(super) rotating: bool,
    pub(super) authority: Option<&'a str>,
    pub(super) has_late_workers: bool,
}

impl<'a> Facts<'a> {
    pub(super) fn new(
        wanted: &'a Plan,
        recorded: Option<&'a Plan>,
        observed: &'a ObservedState,
    ) -> Self {
        let mut facts = Self {
            wanted,
            recorded,
            observed,
            wanted_nodes: wanted.indexed(),
            recorded_nodes: recorded.map(Plan::indexed),
            api_nodes: observed.api_nodes(),
            leaving: Vec::new(),
            rotating: false,
            authority: None,
            has_late_workers: false,
        };
        // The authority depends on the two before it.
        facts.leaving = facts.find_leaving();
        facts.rotating = facts.find_rotation();
        facts.authority = facts.find_authority();
        facts.has_late_workers = facts.find_late_workers();
        facts
    }

    /// The Node of that name, if the API answers and has it.
    pub(super) fn api_node(&self, name: &NodeName) -> Option<&'a NodeStatus> {
        self.api_nodes.get(name.as_str()).copied()
    }

    /// Planned nodes on which no action has failed in this run.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a NodePlan> {
        let given_up = &self.observed.run.given_up;
        let nodes = self.wanted.nodes.iter();
        nodes.filter(move |node| !given_up.contains(&node.name))
    }

    pub(super) fn nodes_with_role(&self, role: NodeRole) -> impl Iterator<Item = &'a NodePlan> {
        self.nodes().filter(move |node| node.role == role)
    }

    pub(super) fn control_plane(&self) -> impl Iterator<Item = &'a NodePlan> {
        self.nodes_with_role(NodeRole::ControlPlane)
    }

    pub(super) fn guest(&self, node: &NodePlan) -> Option<&'a NodeObservation> {
        self.observed.guest(&node.name)
    }

    /// Whether a node answers, and its state passes a test.
    pub(super) fn shows(&self, node: &NodePlan, test: impl Fn(&NodeObservation) -> bool) -> bool {
        self.guest(node).is_some_and(test)
    }

    /// Whether a node has fully joined this cluster.
    pub(super) fn has_joined(&self, node: &NodePlan) -> bool {
        self.is_at_stage(node, Stage::Whole) && !self.is_foreign(node)
    }

    pub(super) fn is_at_stage(&self, node: &NodePlan, stage: Stage) -> bool {
        self.observed.stage(node) == Some(stage)
    }

    /// Those of [`Self::nodes`] that run an etcd member.
    pub(super) fn etcd_nodes(&self) -> impl Iterator<Item = &'a NodePlan> {
        self.nodes().filter(|node| node.has_member())
    }

    /// Whether a node has data of this cluster's etcd.
    pub(super) fn has_etcd_data(&self, node: &NodePlan) -> bool {
        let data = self.shows(node, |guest| guest.kubeadm.data);
        node.has_member() && data && !self.is_foreign(node)
    }

    /// A control-plane node that actions can work through: fully joined, and a voting member if etcd is stacked.
    pub(super) fn healthy_control_plane(&self) -> Option<&'a NodePlan> {
        let mut nodes = self.control_plane();
        nodes.find(|node| self.has_joined(node) && (node.external_etcd || self.votes(node)))
    }

    /// The node in the recorded plan.
    pub(super) fn recorded_node(&self, node: &NodePlan) -> Option<&'a NodePlan> {
        self.recorded_nodes.as_ref()?.node(&node.name)
    }

    /// Whether the node has a voting member of this cluster's etcd.
    pub(super) fn votes(&self, node: &NodePlan) -> bool {
        let etcd = &self.observed.etcd;
        let votes = etcd.member(node).is_some_and(|member| !member.learner);
        votes && !etcd.is_in_another_cluster(&node.name)
    }

    /// Describes the evidence, in the lab or on a node, that a cluster has existed.
    pub(super) fn evidence(&self) -> Option<String> {
        if !matches!(self.observed.kubeconfig, Kubeconfig::Missing) {
            return Some("regent has a cluster's kubeconfig".to_owned());
        }
        // A plan is recorded once its cluster is complete. It lists no control-plane node if all were given up with
        // their servers.
        let mut recorded = self.recorded.into_iter().flat_map(Plan::control_plane);
        if recorded.next().is_some() {
            return Some("regent has a record of a cluster".to_owned());
        }
        let joined = self.nodes().find(|node| {
            node.joins() && !node.has_member() && self.is_at_stage(node, Stage::Whole)
        })?;
        Some(format!("{} has joined a cluster", joined.name))
    }

    /// Whether a node that may have the cluster's data or CA is unreachable. No new cluster is created then (condition
    /// 4), and the node's own error is reported.
    pub(super) fn ca_node_unreachable(&self) -> bool {
        let mut nodes = self.wanted.control_plane().chain(self.wanted.etcd_nodes());
        nodes.any(|node| self.guest(node).is_none())
    }

    /// Whether such a node is unreachable, or has the data or keys but is skipped after a failed action.
    pub(super) fn data_may_be_hidden(&self) -> bool {
        let given_up = &self.observed.run.given_up;
        let has = |node: &NodePlan| {
            let guest = self.guest(node).filter(|_| !self.is_foreign(node));
            guest.is_some_and(|guest| guest.kubeadm.data || guest.kubeadm.restorable(node))
        };
        let mut nodes = self.wanted.control_plane().chain(self.wanted.etcd_nodes());
        self.ca_node_unreachable() || nodes.any(|node| given_up.contains(&node.name) && has(node))
    }

    /// Recorded nodes that are no longer planned and of which something remains. They come in reverse order, so workers
    /// precede control-plane nodes.
    pub(super) fn leaving(&self) -> impl Iterator<Item = &'a NodePlan> {
        self.leaving.iter().copied()
    }

    fn find_leaving(&self) -> Vec<&'a NodePlan> {
        let remains = |node: &&NodePlan| {
            self.observed.domains.contains_key(&node.name)
                || self.observed.etcd.member(node).is_some()
                || self.api_node(&node.name).is_some()
        };
        let recorded = self.recorded.map(|plan| &*plan.nodes).unwrap_or_default();
        let unplanned = recorded.iter().rev();
        let unplanned = unplanned.filter(|node| self.wanted_nodes.node(&node.name).is_none());
        unplanned.filter(remains).collect()
    }

    /// Whether a node has yet to join.
    pub(super) fn has_to_join(&self, node: &NodePlan) -> bool {
        node.role != NodeRole::LoadBalancer && self.is_at_stage(node, Stage::Blank)
    }
}
