//! `disk-full`: a file takes every free block of the disk that etcd writes to.

use regent_model::config::Driver;
use regent_model::plan::NodePlan;

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script::STATE_DIR;
use crate::provider::Strength;

/// Sets `data` to etcd's directory, or to the kubelet's on a node without etcd.
const DATA: &str = "data=$REGENT_ETCD_DATA; [ -d $data ] || data=/var/lib/kubelet\n";

/// Takes every free block, including root's reserve. The file is unlinked, so its blocks are freed when the last process
/// that has it open ends, at the latest at a reboot.
const FILL: &str = "exec 3>>$data/.regent-ballast
rm $data/.regent-ballast
size=$(($(stat --file-system --format '%f * %S' $data)))
at=0
while [ $size -ge 4096 ]; do
if fallocate --offset $at --length $size /proc/self/fd/3 2>/dev/null; then at=$((at + size)); else size=$((size / 2)); fi
done
dd if=/dev/zero bs=4096 >&3 2>/dev/null
sleep infinity &
";

pub(super) struct DiskFull;

impl InNodeFault for DiskFull {
    fn about(&self) -> About {
        About {
            name: "disk-full",
            alias: Some("fill-disk"),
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
        match reach {
            Reach::Lab {
                driver: Driver::Lxc,
                ..
            } => Strength::Missing("containers share the host's disk; this needs virtual machines"),
            Reach::Server { adopted: false, .. } => {
                Strength::Missing("the node shares its server's disk with other workloads")
            }
            Reach::Lab { .. } | Reach::Server { .. } => Strength::Full,
        }
    }

    fn inject(&self, _: Reach) -> String {
        format!(
            "cat >{STATE_DIR}/fill <<'fill'\n\
             {DATA}{FILL}fill\n\
             systemctl stop regent-ballast.service 2>/dev/null || true\n\
             systemd-run --quiet --collect --unit regent-ballast --setenv REGENT_ETCD_DATA=$REGENT_ETCD_DATA --service-type forking /bin/sh {STATE_DIR}/fill\n"
        )
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Disk,
            units: &["regent-ballast.service"],
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        format!("{DATA}df --output=avail -B 4096 $data | tail -n 1")
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let Measurement { node, value, .. } = *measured;
        (
            format!("{node} has {value} free blocks"),
            (0..16).contains(&value),
        )
    }
}
