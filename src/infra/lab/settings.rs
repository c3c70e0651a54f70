//! What the record says about nodes whose settings are changing in place.

use regent_model::name::NodeName;
use regent_model::plan::ComponentSettings;

use super::{Lab, LabError};

impl Lab {
    /// Records that a node has these settings, or is about to get them.
    pub fn may_have_settings(
        &self,
        node: &NodeName,
        settings: &ComponentSettings,
    ) -> Result<(), LabError> {
        self.change(|record| {
            let possible = record.reconfiguring.entry(node.clone()).or_default();
            if !possible.contains(settings) {
                possible.push(settings.clone());
            }
        })
    }

    /// The settings that a node may have, oldest first. Empty if it has those of the recorded plan.
    pub fn possible_settings(&self, node: &NodeName) -> Vec<ComponentSettings> {
        self.record().reconfiguring.remove(node).unwrap_or_default()
    }

    /// Records that a node has the settings of the recorded plan.
    pub fn has_planned_settings(&self, node: &NodeName) -> Result<(), LabError> {
        self.change(|record| drop(record.reconfiguring.remove(node)))
    }
}
