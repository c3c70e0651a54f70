//! `disk-full`: a file takes every free block of the disk that etcd writes to.

use regent_model::plan::NodePlan;

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::expand;
use crate::provider::Strength;

/// Sets `data` to etcd's directory, or to the kubelet's on a node without etcd.
const DATA: &str = "data=$REGENT_ETCD_DATA; [ -d $data ] || data=/var/lib/kubelet";

pub(super) struct DiskFull;

impl InNodeFault for DiskFull {
    fn about(&self) -> About {
        About {
            name: "disk-full",
            help: "Fill the disk to its last block (virtual machines and host nodes)",
            parameter: None,
            effect: Effect::Degraded,
            on_server: ServerImpact::WholeServer,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node} has a full disk")
    }

    fn strength(&self, _: &NodePlan, reach: Reach) -> Strength {
        if reach.is_lab_container() {
            Strength::Missing("containers share the host's disk; this needs virtual machines")
        } else if reach.is_server_container() {
            Strength::Missing("the node shares its server's disk with other workloads")
        } else {
            Strength::Full
        }
    }

    fn inject(&self, _: Reach) -> String {
        let script = include_str!("../scripts/fill-disk.sh");
        expand(script, &[("FIND_DATA", DATA)])
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Disk,
            units: &["regent-ballast.service"],
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        format!("{DATA}\ndf --output=avail -B 4096 $data | tail -n 1")
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let Measurement { node, value, .. } = *measured;
        (
            format!("{node} has {value} free blocks"),
            (0..16).contains(&value),
        )
    }
}
