//! Measures this host's speed between runs, so that a slower host is not reported as a regression.

use std::hint::black_box;
use std::time::Instant;

use regent_model::sha256::Sha256;

use crate::clock::millis;

/// How many bytes are copied and hashed each time.
const BYTES: usize = 16 << 20;

/// The number of repetitions. Together they take about 0.25 s, or 1 s on a CPU without SHA-256 instructions.
const TIMES: usize = 16;

/// Returns how long this host takes for a fixed CPU and memory workload, in milliseconds.
///
/// The fastest repetition counts, so that the idle cluster's own CPU use cannot excuse a regression. The disk is left
/// out: its sync time varies tenfold within half a minute, and would excuse anything.
pub fn calibration_ms() -> f64 {
    let content = vec![1_u8; BYTES];
    let time = |_| {
        let begun = Instant::now();
        let copy = black_box(content.clone());
        black_box(Sha256::of(&copy));
        millis(begun.elapsed())
    };
    (0..TIMES).map(time).fold(f64::INFINITY, f64::min)
}
