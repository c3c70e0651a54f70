//! The released names of the writers in `recorded`.

use std::collections::BTreeSet;

use regent_clients::kubernetes::LabelsAndTaints;
use regent_model::config::KubernetesVersion;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_store::image::NodeImage;

use crate::lab::{ActiveFault, Lab, LabError, LockFile};

/// Each of these fails if the lab's record cannot be written, or this process does not hold the lab.
impl Lab {
    /// Records the node image, before the first node is created.
    pub fn boots(&self, image: &NodeImage, lock_file: Option<&LockFile>) -> Result<(), LabError> {
        self.record_initial_image(image, lock_file)
    }

    /// Records the cluster's new Kubernetes version and its image.
    pub fn upgraded(
        &self,
        version: KubernetesVersion,
        image: &NodeImage,
        lock_file: &LockFile,
    ) -> Result<(), LabError> {
        self.record_upgrade(version, image, lock_file)
    }

    /// Records that the cluster has reached an intermediate plan.
    pub fn came_to(&self, plan: &Plan) -> Result<(), LabError> {
        self.record_applied_plan(plan)
    }

    /// Records this plan, which the cluster has reached first, as the rollback target of the running operation.
    pub fn begins_from(&self, plan: &Plan) -> Result<(), LabError> {
        self.record_initial_plan(plan)
    }

    /// Records that the cluster matches this plan, and that the operation has finished.
    pub fn brought_to(&self, plan: &Plan) -> Result<(), LabError> {
        self.record_final_plan(plan)
    }

    /// Forwards the addresses of `wanted` too. Returns whether the lab must be opened [again](Self::again).
    pub fn will_reach(&self, wanted: &Plan) -> Result<bool, LabError> {
        self.record_reachable(wanted)
    }

    /// Forgets the permanently lost servers of these nodes.
    pub fn machines_are_gone(
        &self,
        gone: &BTreeSet<NodeName>,
        wanted: &Plan,
    ) -> Result<(), LabError> {
        self.forget_servers(gone, wanted)
    }

    /// Records a fault that is about to be injected, so that it is known even if this process is killed in the middle.
    pub fn fault_injected(&self, fault: ActiveFault) -> Result<(), LabError> {
        self.record_fault(fault)
    }

    /// Records that one fault of a node was reverted, or all of them for `None`. Returns whether any was recorded.
    pub fn fault_reverted(&self, node: &NodeName, fault: Option<&str>) -> Result<bool, LabError> {
        self.forget_fault(node, fault)
    }

    /// Records the labels and taints for the next Node of this name. An existing entry wins.
    pub fn will_bear(&self, node: &NodeName, borne: LabelsAndTaints) -> Result<(), LabError> {
        self.record_settings(node, borne)
    }

    /// Forgets the recorded labels and taints: the new Node has them, or no Node will come.
    pub fn given_back(&self, node: &NodeName) -> Result<(), LabError> {
        self.forget_settings(node)
    }
}
