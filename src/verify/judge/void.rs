//! Why a run shows nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use super::reason::{Offset, Reason, Void};
use super::surroundings::{foreign, meddling, uncovered};
use super::{LOAD_SHARE, inside, sick};
use crate::verify::clock::Moment;
use crate::verify::evidence::{Evidence, Phases};
use crate::verify::outage::{Window, longest_pause};
use crate::verify::sample::{Probe, Sample};
use regent_load::Load;

/// More samples than this share that start later than [`TOO_LATE`] blur every figure: the load was too low.
const LATE_SHARE: f64 = 0.1;

/// With fewer samples a second an outage is seen only roughly: a fifth of a second is a tenth of the strictest default
/// budget.
const LOWEST_RATE: u32 = 5;

/// Without a sample begun for longer, the tester itself stood still. Twenty turns are missed then at the usual rate.
const STALLED: Duration = Duration::from_secs(1);

/// A quarter of a second is an eighth of the strictest default budget.
const TOO_LATE: Duration = Duration::from_millis(250);

/// Says why the run shows nothing.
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
    let mut void = meddling(evidence);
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
        if sick(bad, all) {
            void.push(Void::BadBaseline { probe, bad, all });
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

/// A tester that stood still saw nothing, and what it sees afterwards is not as others saw it.
pub(super) fn stalled(
    probe: Probe,
    samples: &[Sample],
    phases: Phases,
    fault: Moment,
) -> Option<Void> {
    let pause = longest_pause(
        samples,
        Window {
            from: phases.from(),
            to: phases.end,
        },
    );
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
