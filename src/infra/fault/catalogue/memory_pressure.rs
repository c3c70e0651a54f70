//! `memory-pressure`: a tmpfs takes the node's free memory. Unlike a process, it cannot be OOM-killed.

use regent_model::plan::NodePlan;

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage, Trial,
};
use crate::fault::script::{MEMORY_LEFT, STATE_DIR, expand};
use crate::provider::Strength;

/// Expands a script that uses the function `left`.
fn with_left(script: &str) -> String {
    expand(MEMORY_LEFT, &[]) + &expand(script, &[])
}

pub(super) struct MemoryPressure;

impl InNodeFault for MemoryPressure {
    fn about(&self) -> About {
        About {
            name: "memory-pressure",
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
        with_left(include_str!("../scripts/fill-memory.sh"))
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
        reach.is_lab_container().then(|| Trial {
            script: with_left(include_str!("../scripts/check-host-memory.sh")),
            fails_with: "scarce",
            reason: "the host has less than twice the free memory that this fault would take",
        })
    }

    fn is_serial(&self) -> bool {
        true
    }
}
