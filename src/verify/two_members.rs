//! Measures the period in which etcd has two voting members, between one and three. Every write then needs both, and
//! losing either loses the quorum.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clock::{Moment, millis};
use super::evidence::Phases;
use super::observation::{Observation, Occurrence};
use super::outage::{Latency, Window, latency};
use super::sample::Sample;

/// How long etcd had two voting members during a membership change, and the write latency in that time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct TwoMembers {
    /// The total time.
    pub length_ms: f64,
    /// The latency of the writes that started in that time.
    pub writes: Latency,
}

/// Derives it from the voting members observed since the fault or command started. None if etcd never had two, or
/// always had two.
pub(super) fn two_members(
    events: &[Observation],
    writes: &[Sample],
    phases: Phases,
) -> Option<TwoMembers> {
    let from = phases.fault?;
    let counts = events.iter().filter_map(|event| match &event.what {
        Occurrence::Voters { nodes } => Some((event.at, nodes.len())),
        _ => None,
    });
    let counts: Vec<(Moment, usize)> = counts.collect();
    let ends = counts.iter().skip(1).map(|(at, _)| *at).chain([phases.end]);
    let stretches = counts.iter().zip(ends).map(|((at, voters), to)| {
        let from = from.max(*at);
        (Window { from, to }, *voters)
    });
    let lasting = stretches.filter(|(window, _)| !window.length().is_zero());
    let (two, other): (Vec<_>, Vec<_>) = lasting.partition(|(_, voters)| *voters == 2);
    if two.is_empty() || other.is_empty() {
        return None;
    }
    let length: Duration = two.iter().map(|(window, _)| window.length()).sum();
    let then = |write: &&Sample| {
        two.iter()
            .any(|(window, _)| window.contains(write.scheduled))
    };
    Some(TwoMembers {
        length_ms: millis(length),
        writes: latency(writes.iter().filter(then)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{FAULT, evidence};
    use crate::judge::judge;

    /// The good run, with these numbers of voting members at these seconds after the fault.
    fn measured(voters: &[(i64, usize)]) -> Option<TwoMembers> {
        let mut evidence = evidence();
        for (second, count) in voters {
            let at = FAULT.0.checked_add_signed(second * 1_000_000).unwrap();
            let nodes = (1..=*count).map(|number| format!("m{number}")).collect();
            evidence.events.push(Observation {
                at: Moment(at),
                blur_ms: 500,
                what: Occurrence::Voters { nodes },
            });
        }
        judge(&evidence).two_members
    }

    #[test]
    fn only_a_membership_change_counts() {
        assert_eq!(measured(&[]), None);
        assert_eq!(measured(&[(-5, 3)]), None);
        assert_eq!(measured(&[(-5, 2)]), None);
        // Changes before the fault do not count.
        assert_eq!(measured(&[(-9, 2), (-5, 3)]), None);
        let there = measured(&[(-5, 1), (10, 2), (22, 3)]).unwrap();
        assert!((there.length_ms - 12_000.0).abs() < 1e-9, "{there:?}");
        let back = measured(&[(-5, 1), (10, 2), (12, 3), (14, 2), (15, 1)]).unwrap();
        assert!((back.length_ms - 3000.0).abs() < 1e-9, "{back:?}");
    }

    /// The good run's writes are slow in the second after the fault, and only then.
    #[test]
    fn only_the_writes_of_that_time_count() {
        let slow = measured(&[(-5, 2), (5, 3)]).unwrap().writes;
        let quick = measured(&[(-5, 1), (5, 2)]).unwrap().writes;
        assert!(
            slow.max_ms > 1000.0 && quick.max_ms < 20.0,
            "{slow:?} {quick:?}"
        );
    }
}
