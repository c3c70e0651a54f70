//! How the preflight and the verifier grow with the number of pods.

use super::{Spread, seconds};
use crate::harness::prelude::*;
use crate::scenarios::safety::add_idle_pods;

pub fn time_preflight_and_probe_by_cluster_size(lab: &Lab) -> Result {
    // The last line is the probe's peak memory in KiB, which is read until it exits.
    const PROBE: &str = "exec -- sh -c 'regent probe --for 1s >/dev/null 2>&1 & while grep VmHWM /proc/$!/status; do sleep 0.02; done; wait $!'";
    println!("| pods | `replace --dry-run`, s | `probe --for 1s`, s | its memory |");
    for pods in [0..0, 0..1250, 1250..2500, 2500..5000] {
        if !pods.is_empty() {
            add_idle_pods(lab, pods.clone())?;
        }
        let dry_runs = (0..5)
            .map(|_| seconds(|| lab.run("replace w1 --dry-run")))
            .collect::<Result<Vec<_>>>()?;
        let mut memory = String::new();
        let probe = seconds(|| lab.run(PROBE).map(|lines| memory = lines))?;
        let peak = memory
            .lines()
            .last()
            .unwrap_or_default()
            .trim_start_matches("VmHWM:")
            .trim();
        println!(
            "| {} | {} | {probe:.1} | {peak} |",
            pods.end,
            Spread::of(dry_runs)
        );
    }
    Ok(())
}
