//! `memory-pressure`: a tmpfs takes the node's free memory. Unlike a process, it cannot be OOM-killed.

use regent_model::config::Driver;
use regent_model::plan::NodePlan;

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage, Trial,
};
use crate::fault::script::STATE_DIR;
use crate::provider::Strength;

/// The MiB that stay free. The kubelet reports pressure below 100, and regent must still be able to log in.
const SPARE: u32 = 64;

/// Defines `left`, which prints the available MiB as the kubelet counts them. A container's come from its cgroup.
const LEFT: &str = "left() {
cat /proc/meminfo /sys/fs/cgroup/memory.current /sys/fs/cgroup/memory.stat /sys/fs/cgroup/memory/memory.usage_in_bytes \\
/sys/fs/cgroup/memory/memory.stat 2>/dev/null | awk '
$1 == \"MemTotal:\" { total = $2 * 1024 }
$1 == \"MemFree:\" { used = total - $2 * 1024 }
NF == 1 { used = $1 }
/^(total_)?inactive_file / { idle = $2 }
END { print int((total - used + idle) / 1048576) }'
}
";

pub(super) struct MemoryPressure;

impl InNodeFault for MemoryPressure {
    fn about(&self) -> About {
        About {
            name: "memory-pressure",
            alias: Some("fill-memory"),
            help: "Use up all memory but 64 MiB (not on servers)",
            parameter: None,
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node} has hardly any memory left")
    }

    fn strength(&self, _: &NodePlan, reach: Reach) -> Strength {
        match reach {
            Reach::Server { .. } => {
                Strength::Missing("other workloads on the server need its memory")
            }
            Reach::Lab { .. } => Strength::Full,
        }
    }

    fn inject(&self, _: Reach) -> String {
        format!(
            "{LEFT}mkdir -p {STATE_DIR}/memory\n\
             umount {STATE_DIR}/memory 2>/dev/null || true\n\
             size=$(($(left) - {SPARE}))\n\
             [ $size -gt 0 ] || size=1\n\
             mount -t tmpfs -o size=${{size}}m regent-memory {STATE_DIR}/memory\n\
             dd if=/dev/zero of={STATE_DIR}/memory/taken bs=1M 2>/dev/null || true\n"
        )
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Memory,
            commands: format!(
                "[ ! -d {STATE_DIR}/memory ] || {{ rm -f {STATE_DIR}/memory/taken; umount --lazy {STATE_DIR}/memory 2>/dev/null || true; }}\n"
            ),
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        format!("df --output=avail -B 4096 {STATE_DIR}/memory 2>/dev/null | tail -n 1")
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let node = measured.node;
        (
            format!("the free memory of {node} is used up"),
            measured.value == 0,
        )
    }

    /// A container takes the memory from its host, which must have twice as much to spare.
    fn trial(&self, reach: Reach) -> Option<Trial> {
        let Reach::Lab {
            driver: Driver::Lxc,
            ..
        } = reach
        else {
            return None;
        };
        Some(Trial {
            script: format!(
                "{LEFT}machine=$(awk '/^nr_(free_pages|(in)?active_file) / {{ pages += $2 }} END {{ print int(pages / 256) }}' /proc/vmstat)\n\
                 [ $machine -gt $((2 * $(left))) ] || echo scarce\n"
            ),
            fails_with: "scarce",
            reason: "the host has less than twice the free memory that this fault would take",
        })
    }

    fn is_serial(&self) -> bool {
        true
    }
}
