//! Tests of the exact thresholds.

use regent_load::Load;

use super::*;
use crate::judge::void::{low_load, stalled};

const LOAD: Load = Load {
    rate_hz: 20,
    timeout_ms: 10_000,
};

/// Five seconds, with a hundred scheduled samples.
const PHASES: Phases = Phases {
    fault: Some(Moment(2_000_000)),
    applied: Some(Moment(2_000_000)),
    heal: Some(Moment(3_000_000)),
    ready: Some(Moment(3_000_000)),
    serving: Some(Moment(3_000_000)),
    ..Phases::between(Moment(0), Moment(5_000_000))
};

/// A sample that was scheduled and started at these microseconds.
fn begun(scheduled: u64, start: u64) -> Sample {
    Sample {
        probe: Probe::Read,
        scheduled: Moment(scheduled),
        start: Moment(start),
        end: Moment(start + 5000),
        outcome: Outcome::Good,
        server: None,
        resent: false,
    }
}

#[test]
fn nine_tenths_of_the_load_are_enough_and_a_tenth_of_it_may_be_late() {
    let reason = |number: u64, late: u64, by: u64| {
        let turns = (0..number).map(|turn| turn * 50_000);
        let begun = turns.zip(0..).map(|(turn, nth)| match nth < late {
            true => begun(turn, turn + by),
            false => begun(turn, turn),
        });
        let samples: Vec<_> = begun.collect();
        low_load(Probe::Read, &samples, LOAD, PHASES).map(|void| void.to_string())
    };
    let low = |what: &str| Some(format!("the load was too low: {what}"));
    assert_eq!(reason(90, 0, 0), None);
    assert_eq!(
        reason(89, 0, 0),
        low("only 89 of 100 requests (reads) started")
    );
    assert_eq!(reason(100, 10, 250_001), None);
    assert_eq!(
        reason(100, 11, 250_001),
        low("11 of 100 requests (reads) started over 250 ms late")
    );
    assert_eq!(reason(100, 100, 250_000), None);
    // A sample scheduled exactly at the end does not count.
    let mut samples: Vec<_> = (0..89)
        .map(|turn| begun(turn * 50_000, turn * 50_000))
        .collect();
    samples.push(begun(PHASES.end.0, PHASES.end.0));
    assert!(low_load(Probe::Read, &samples, LOAD, PHASES).is_some());
}

#[test]
fn a_pause_of_over_a_second_is_a_stall() {
    let reason = |pause: u64| {
        let after = (500_000 + pause..5_000_000).step_by(500_000);
        let starts = [0, 500_000].into_iter().chain(after);
        let samples: Vec<_> = starts.map(|start| begun(start, start)).collect();
        stalled(Probe::Read, &samples, PHASES, Moment(2_000_000)).map(|void| void.to_string())
    };
    assert_eq!(reason(1_000_000), None);
    let reason = reason(1_200_000).unwrap();
    let expected = "the load generator stalled: no request (reads) started for 1.20 s, from 1.5 s before the fault";
    assert_eq!(reason, expected);
}

#[test]
fn five_samples_a_second_are_enough() {
    let at = |rate_hz: u32| {
        judged(|evidence| {
            let every = u64::from(20 / rate_hz);
            let turn = |sample: &Sample| sample.scheduled.0 / 50_000;
            let samples = &mut evidence.samples;
            samples.retain(|sample| turn(sample).is_multiple_of(every));
            evidence.run.load.rate_hz = rate_hz;
        })
    };
    let enough = at(5);
    assert_passes(&enough);
    assert_ruling(&at(4), Ruling::Void, "the load was too low: 4 requests");
}

#[test]
fn one_bad_sample_in_fifty_before_the_fault_is_forgiven() {
    // There are 200 samples before the fault.
    let bad = |number: usize| {
        judged(|evidence| {
            for sample in requests(evidence, Probe::NewConnection, ..).take(number) {
                sample.outcome = Outcome::Timeout;
            }
            // A sample that ends exactly at the fault is not in the baseline.
            let mut last = evidence.samples[4 * 199];
            (last.end, last.outcome) = (FAULT, Outcome::Timeout);
            evidence.samples.insert(4 * 199, last);
        })
    };
    let forgiven = bad(4);
    assert_passes(&forgiven);
    assert_ruling(
        &bad(5),
        Ruling::Void,
        "5 of 200 requests (new connections) failed or were slow",
    );
}

#[test]
fn a_watch_that_comes_back_is_measured_by_its_longest_gap() {
    // Two gaps of 3 s during healing; after each, the delayed events arrive at once.
    let silent = [5, 12].map(|s| {
        let from = HEAL.after(Duration::from_secs(s));
        from..from.after(Duration::from_secs(3))
    });
    let verdict = judged(|evidence| {
        for delivery in &mut evidence.history.deliveries {
            if let Some(gap) = silent.iter().find(|gap| gap.contains(&delivery.at)) {
                delivery.at = gap.end;
            }
        }
    });
    assert_passes(&verdict);
    fails_with("longest gap of the watch: no end", |evidence| {
        let until = silent[0].start;
        let deliveries = &mut evidence.history.deliveries;
        deliveries.retain(|delivery| delivery.at < until);
    });
}
