//! `disk-read-only`: a read-only overlay covers etcd's directory, even if a pod mounts it for writing.
//!
//! etcd already has its files open, so it is killed, as its next write would have ended it.

use regent_model::plan::NodePlan;

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::expand;
use crate::provider::Strength;

/// The mount source that identifies the overlay.
const READ_ONLY: &str = "regent-read-only";

pub(super) struct DiskReadOnly;

impl InNodeFault for DiskReadOnly {
    fn about(&self) -> About {
        About {
            name: "disk-read-only",
            help: "Make etcd's data directory read-only",
            parameter: None,
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node} has etcd's data on a read-only disk")
    }

    fn strength(&self, node: &NodePlan, _: Reach) -> Strength {
        match node.has_member() {
            true => Strength::Weaker(
                "only etcd's data directory is read-only, not the rest of the disk",
            ),
            false => Strength::Missing("the node runs no etcd member"),
        }
    }

    fn inject(&self, _: Reach) -> String {
        let script = include_str!("../scripts/protect-etcd.sh");
        expand(script, &[("SOURCE", READ_ONLY)])
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Disk,
            commands: format!(
                "! grep -q '^{READ_ONLY} ' /proc/mounts || umount --lazy {READ_ONLY}\n"
            ),
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        expand(include_str!("../scripts/count-writable.sh").trim_end(), &[])
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let node = measured.node;
        (
            format!("etcd's data directory on {node} refuses writes"),
            measured.value == 0,
        )
    }
}
