//! The extra samples around a fault.

use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::fixture::{FAULT, evidence};
use crate::judge::judge;
use crate::sample::{Outcome, Probe, Sample};
use crate::verdict::Ruling;

/// A run at 5 samples per second whose reads fail for `outage_ms` after the fault, with a burst of `burst_ms`.
fn run(outage_ms: u64, burst_ms: u64) -> Evidence {
    let mut run = evidence();
    run.run.load.rate_hz = 5;
    run.samples.retain(|sample| sample.probe != Probe::Read);
    for at in (10_000..run.run.phases.end.0).step_by(50_000) {
        let within = |ms: u64| (FAULT.0..FAULT.0 + ms * 1000).contains(&at);
        let sample = Sample {
            probe: Probe::Read,
            scheduled: Moment(at),
            start: Moment(at),
            end: Moment(at + 2000),
            outcome: match within(outage_ms) {
                true => Outcome::Closed,
                false => Outcome::Good,
            },
            server: None,
            resent: false,
        };
        if at % 200_000 == 160_000 {
            run.samples.push(sample);
        } else if burst_ms > 0 && (within(burst_ms) || FAULT.0.abs_diff(at) < 500_000) {
            run.optional.dense.push(sample);
        }
    }
    run
}

fn reads(run: &Evidence) -> (f64, Option<f64>) {
    let report = &judge(run).probes[&Probe::Read];
    (report.outage_ms, report.resolution_ms)
}

#[test]
fn a_burst_finds_an_outage_between_two_regular_samples() {
    assert_eq!(reads(&run(120, 0)), (0.0, Some(200.0)));
    assert_eq!(reads(&run(120, 3000)), (152.0, Some(50.0)));
}

#[test]
fn an_outage_that_outlasts_the_burst_has_the_regular_resolution() {
    assert_eq!(reads(&run(2500, 1000)), (2552.0, Some(200.0)));
}

#[test]
fn extra_samples_do_not_shift_percentiles() {
    let [sparse, dense] = [0, 3000].map(|burst_ms| judge(&run(2000, burst_ms)));
    assert_eq!(sparse.answers, dense.answers);
    assert!(dense.probes[&Probe::Read].failed > sparse.probes[&Probe::Read].failed);
}

#[test]
fn a_stale_read_in_the_burst_fails_the_run() {
    let mut run = run(120, 3000);
    assert_eq!(judge(&run).verdict, Ruling::Pass);
    run.optional.dense[20].outcome = Outcome::Status(404);
    let verdict = judge(&run);
    assert_eq!(
        (verdict.verdict, verdict.ledger.stale_reads),
        (Ruling::Fail, 1)
    );
}
