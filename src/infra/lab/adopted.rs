//! What the record says about a cluster that others than regent change too.

use regent_model::config::{KubernetesVersion, UpgradeStrategy};
use regent_model::plan::Plan;

use super::{Lab, LabError, Record};

impl Record {
    /// Whether the cluster was adopted, even if its adopted nodes have all left since.
    pub fn is_adopted(&self) -> bool {
        self.connection.inherited
    }

    /// Whether kubelets and add-ons keep the versions that they have. On host nodes those are the owner's choice, until
    /// regent upgrades the cluster or `wanted` asks for in-place upgrades.
    pub fn keeps_versions(&self, wanted: &Plan) -> bool {
        let is_asked = wanted.upgrade == UpgradeStrategy::InPlace || self.is_upgraded_by(wanted);
        let before = self.before();
        let has_begun = !self.earlier.is_empty()
            || before.is_some_and(|before| before.kubernetes != wanted.kubernetes);
        wanted.hosts().next().is_some() && !is_asked && !has_begun
    }
}

impl Lab {
    /// Records that the cluster runs this version without regent having installed it, and forgets the images of other
    /// versions. The cluster must have no container nodes.
    pub fn found_at(&self, version: KubernetesVersion) -> Result<(), LabError> {
        self.change(|record| {
            if let Some(plan) = record.plan.as_mut().filter(|it| it.kubernetes != version) {
                plan.kubernetes = version;
                (record.image, record.lock_file) = (None, None);
                record.earlier.clear();
                if let Some(before) = record.operation.as_mut().and_then(|it| it.before.as_mut()) {
                    before.kubernetes = version;
                }
            }
        })
    }
}
