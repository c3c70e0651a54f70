//! `disk-read-only`: a read-only overlay covers etcd's directory, even if a pod mounts it for writing.
//!
//! etcd already has its files open, so it is killed, as its next write would have ended it.

use regent_model::plan::NodePlan;

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::STATE_DIR;
use crate::provider::Strength;

/// The mount source that identifies the overlay.
const READ_ONLY: &str = "regent-read-only";

pub(super) struct DiskReadOnly;

impl InNodeFault for DiskReadOnly {
    fn about(&self) -> About {
        About {
            name: "disk-read-only",
            alias: Some("write-protect"),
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
        format!(
            "mkdir -p {STATE_DIR}/nothing\n\
             grep -q '^{READ_ONLY} ' /proc/mounts ||\n\
             mount -t overlay -o lowerdir=$REGENT_ETCD_DATA:{STATE_DIR}/nothing {READ_ONLY} $REGENT_ETCD_DATA\n\
             pkill --signal KILL --exact --ns $$ --nslist net etcd || true\n"
        )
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
        // Counts the mount namespaces in which a write succeeds: the node's own, and that of etcd's pod.
        "for root in '' $(pgrep --exact --ns $$ --nslist net etcd | sed 's|.*|/proc/&/root|'); do\n\
         file=$root$REGENT_ETCD_DATA/.regent-probe\n\
         ! touch $file 2>/dev/null || { rm -f $file; echo $root; }\n\
         done | wc -l"
            .to_owned()
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let node = measured.node;
        (
            format!("etcd's data directory on {node} refuses writes"),
            measured.value == 0,
        )
    }
}
