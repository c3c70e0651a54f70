//! Draws each probe's latency histograms before, during and after the fault.

use std::fmt::Write;

use super::lanes::Lane;
use crate::clock::millis;
use crate::evidence::RunRecord;
use crate::outage::{Window, latency};
use crate::sample::Sample;

/// The number of columns for each power of ten.
const PER_DECADE: usize = 8;
/// The columns cover 1 ms to 10 s, the client timeout.
const COLUMNS: usize = 4 * PER_DECADE;
/// Width of a column.
const WIDE: usize = 5;
/// Height of the drawing.
const HIGH: f64 = 36.0;

/// The histogram of one probe in one part of the run.
pub(super) struct Spread {
    pub(super) drawing: String,
    /// The 99th percentile.
    pub(super) p99_ms: f64,
}

/// The periods before, during and after the fault or command; None if there was neither.
fn parts(run: &RunRecord) -> Option<[Window; 3]> {
    let phases = run.phases;
    let fault = phases.fault?;
    let over = run.over();
    Some([
        Window::new(phases.from(), fault),
        Window::new(fault, over),
        Window::new(over, phases.end),
    ])
}

/// Returns for each lane of samples its label, and a drawing for each part of the run that has any.
pub(super) fn spreads(lanes: &[Lane], run: &RunRecord) -> Vec<(String, [Option<Spread>; 3])> {
    let Some(parts) = parts(run) else {
        return Vec::new();
    };
    let drawn = lanes.iter().filter_map(|lane| {
        let samples = lane.samples().filter(|samples| !samples.is_empty())?;
        let spreads = parts.map(|part| {
            let own = samples.iter().filter(|one| part.contains(one.start));
            spread(&own.collect::<Vec<_>>())
        });
        Some((lane.label.clone(), spreads))
    });
    drawn.collect()
}

fn spread(samples: &[&Sample]) -> Option<Spread> {
    let (mut good, mut bad) = ([0_u32; COLUMNS], [0_u32; COLUMNS]);
    for sample in samples {
        let counts = if sample.bad() { &mut bad } else { &mut good };
        counts[column(millis(sample.latency()))] += 1;
    }
    let most = good.iter().chain(&bad).max().filter(|most| **most > 0)?;
    let bars = |counts: &[u32]| {
        let mut path = String::new();
        for (place, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            // Keep a single outlier among thousands visible.
            let high = (f64::from(*count) / f64::from(*most) * HIGH).max(2.0);
            let _ = write!(path, "M{} {HIGH}v-{high:.1}", place * WIDE + WIDE / 2);
        }
        path
    };
    let wide = COLUMNS * WIDE;
    let mut grid = String::new();
    for place in (0..=COLUMNS).step_by(PER_DECADE) {
        let _ = write!(grid, "M{} 0V{HIGH}", place * WIDE);
    }
    let drawing = format!(
        "<svg class=\"spread\" viewBox=\"0 0 {wide} {HIGH}\" role=\"img\"><path class=\"g\" d=\"{grid}\"/>\
         <path class=\"good\" d=\"{}\"/><path class=\"bad\" d=\"{}\"/></svg>",
        bars(&good),
        bars(&bad)
    );
    let p99_ms = latency(samples.iter().copied()).p99_ms;
    Some(Spread { drawing, p99_ms })
}

fn column(ms: f64) -> usize {
    let place = ms.max(1.0).log10() * PER_DECADE as f64;
    (place as usize).min(COLUMNS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_stand_side_by_side_by_their_logarithm() {
        let places = [0.2, 1.0, 9.9, 10.1, 1001.0, 9999.0, 60_000.0].map(column);
        assert_eq!(places, [0, 0, 7, 8, 24, 31, 31]);
        assert!(spread(&[]).is_none());
    }
}
