//! The checks that make a run void.

use std::collections::BTreeMap;
use std::time::Duration;

use regent_load::Load;

use super::reason::{Doubt, Offset, Reason, Void};
use super::surroundings::{foreign, interference, uncovered};
use super::{LOAD_SHARE, inside, is_unhealthy};
use crate::clock::Moment;
use crate::evidence::{CLOCK_JUMPED, Evidence, INTERRUPTED, LOG_UNREAD, Phases, RunRecord};
use crate::outage::{Window, longest_pause};
use crate::sample::{Probe, Sample};

/// The share of requests that may start later than [`TOO_LATE`]. More would blur every measurement.
const LATE_SHARE: f64 = 0.1;

/// The lowest rate that resolves an outage well enough: 0.2 s is a tenth of the strictest default budget.
const LOWEST_RATE: u32 = 5;

/// A longer pause between two requests means that the load generator stalled. At the default rate it skips 20 requests.
const STALLED: Duration = Duration::from_secs(1);

/// An eighth of the strictest default budget.
const TOO_LATE: Duration = Duration::from_millis(250);

/// Returns the reasons why the run is void.
pub(super) fn void_reasons(
    evidence: &Evidence,
    lanes: &BTreeMap<Probe, Vec<Sample>>,
) -> Vec<Reason> {
    let run = &evidence.run;
    let unhealthy = run.sick.iter().cloned().map(Void::Unhealthy);
    let mut reasons: Vec<Reason> = unhealthy.map(Reason::Void).collect();
    let Some(fault) = run.phases.fault else {
        reasons.extend(run.trouble.iter().cloned().map(Reason::Recorded));
        reasons.push(Reason::Void(Void::NoFault));
        return reasons;
    };
    reasons.extend(run.violations.iter().cloned().map(Reason::Recorded));
    let mut void = interference(evidence);
    void.extend(foreign(evidence));
    void.extend(inside::void(evidence));
    void.extend(uncovered(evidence));
    if run.load.rate_hz < LOWEST_RATE {
        void.push(Void::RateTooLow {
            rate_hz: run.load.rate_hz,
            least: LOWEST_RATE,
        });
    }
    for proof in run.proofs.iter().filter(|proof| !proof.holds) {
        void.push(Void::ProofFailed(proof.what.clone()));
    }
    if run.proofs.is_empty() {
        void.push(Void::NoProof);
    }
    for probe in Probe::ALL {
        let samples = lanes.get(&probe).map_or(&[][..], Vec::as_slice);
        let before: Vec<_> = samples
            .iter()
            .filter(|sample| run.phases.in_baseline(sample.start, sample.end))
            .collect();
        let bad = before.iter().filter(|sample| sample.bad()).count();
        let all = before.len();
        if is_unhealthy(bad, all) {
            let failed = bad - before.iter().filter(|sample| sample.slow()).count();
            void.push(Void::BadBaseline {
                probe,
                bad,
                all,
                failed,
            });
        }
        if before.is_empty() {
            void.push(Void::NoBaselineRequests(probe));
        } else if probe != Probe::Watch {
            // The watch's samples follow the writes; it has no schedule of its own.
            void.extend(low_load(probe, samples, run.load, run.phases));
            void.extend(stalled(probe, samples, run.phases, fault));
        }
    }
    reasons.extend(void.into_iter().map(Reason::Void));
    reasons
}

/// Returns the gravest doubt among a run's reasons to be void.
pub(super) fn doubt(run: &RunRecord, void: &[Reason]) -> Option<Doubt> {
    let each = void.iter().map(|reason| match reason {
        Reason::Void(void) => void.doubt(),
        Reason::Recorded(why) if why.starts_with(INTERRUPTED) => Doubt::Invalid,
        Reason::Recorded(why) if why.starts_with(CLOCK_JUMPED) => Doubt::Invalid,
        Reason::Recorded(why) if why.starts_with(LOG_UNREAD) => Doubt::Incomplete,
        Reason::Recorded(why) if run.violations.contains(why) => Doubt::Inexact,
        _ => Doubt::Incomplete,
    });
    each.max()
}

/// Detects a stalled load generator. It observed nothing during the stall, and distorted times afterwards.
pub(super) fn stalled(
    probe: Probe,
    samples: &[Sample],
    phases: Phases,
    fault: Moment,
) -> Option<Void> {
    let pause = longest_pause(samples, Window::new(phases.from(), phases.end));
    (pause.length() > STALLED).then(|| Void::Stalled {
        probe,
        length: pause.length(),
        at: Offset(pause.from.millis_from(fault)),
    })
}

pub(super) fn low_load(
    probe: Probe,
    samples: &[Sample],
    load: Load,
    phases: Phases,
) -> Option<Void> {
    let wanted = phases.end.since(phases.load).as_secs_f64() / load.period().as_secs_f64();
    let begun = samples
        .iter()
        .filter(|sample| sample.scheduled < phases.end)
        .count();
    if (begun as f64) < LOAD_SHARE * wanted {
        return Some(Void::TooFewRequests {
            probe,
            started: begun,
            scheduled: wanted,
        });
    }
    let late = samples
        .iter()
        .filter(|sample| sample.start.since(sample.scheduled) > TOO_LATE)
        .count();
    (late as f64 > LATE_SHARE * begun as f64).then_some(Void::LateRequests {
        probe,
        late,
        started: begun,
        limit: TOO_LATE,
    })
}
