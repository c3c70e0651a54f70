//! Probe pods: measure from inside the cluster the services that every workload depends on.

mod clients;

use std::collections::BTreeMap;
use std::time::Duration;

use derive_more::Display;
use jiff::Timestamp;
use regent_load::Load;
use regent_model::name::NodeName;
use serde::{Deserialize, Serialize};

use super::clock::{Clock, Moment};
use super::sample::SLOW;

pub(super) use clients::{Clients, ClientsError, GIVEN_UP, service_address, whole_log};

/// The longest interval between two requests to a dependency. While one API server of three is lost, a random third of
/// the connections to the `kubernetes` Service fail. At this interval, twelve failures in a row reach the strictest
/// budget of 3 s in one run of 3000. At 400 ms, seven did in one run of 20.
const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between two requests to a dependency: twice that of the external probes, by default a thirtieth of the
/// strictest budget.
pub(super) fn every(load: Load) -> Duration {
    MAX_INTERVAL.min(2 * load.period())
}

/// A service that pods depend on.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(rename_all = "kebab-case")]
#[display("{}", self.title())]
pub enum Dependency {
    /// The cluster's DNS: a lookup of a Service's name over UDP, without retries.
    ClusterDns,
    /// The `kubernetes` Service: the API servers as pods reach them.
    KubernetesService,
    /// A Service whose backends are pods on every node.
    PodService,
}

impl Dependency {
    /// Every dependency.
    pub const ALL: [Self; 3] = [Self::ClusterDns, Self::KubernetesService, Self::PodService];

    /// Its name in the probe pods' logs and in the evidence.
    fn word(self) -> &'static str {
        match self {
            Self::ClusterDns => "cluster-dns",
            Self::KubernetesService => "kubernetes-service",
            Self::PodService => "pod-service",
        }
    }

    /// Its name in messages and reports.
    pub fn title(self) -> &'static str {
        match self {
            Self::ClusterDns => "cluster DNS",
            Self::KubernetesService => "kubernetes Service",
            Self::PodService => "pod to Service",
        }
    }
}

/// One request of a probe pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Question {
    /// The node that the pod is on.
    pub node: NodeName,
    /// The dependency.
    pub of: Dependency,
    /// The start of the request.
    #[serde(rename = "start_us")]
    pub start: Moment,
    /// The time of the response or timeout.
    #[serde(rename = "end_us")]
    pub end: Moment,
    /// `good`, or why not: `timeout`, `refused`, `unreachable`, `closed`, `http503`, `rcode2`…
    pub outcome: String,
}

impl Question {
    /// Whether the request succeeded within a second.
    pub fn good(&self) -> bool {
        self.outcome == "good" && self.end.since(self.start) <= SLOW
    }
}

/// Parses a probe pod's log in the runtime's format, `TIME stdout F TEXT`, and skips other lines. `ahead_us` is how far
/// the node's clock is ahead of the run's, in microseconds.
fn questions(log: &str, node: &NodeName, clock: &Clock, ahead_us: i64) -> Vec<Question> {
    let read = |line: &str| {
        let (_, text) = line.split_once(" stdout F ")?;
        let mut words = text.split(' ');
        let (word, begin, took) = (words.next()?, words.next()?, words.next()?);
        let of = Dependency::ALL.into_iter().find(|of| of.word() == word)?;
        let begin = begin.parse::<i64>().ok()? / 1000 - ahead_us;
        let took = took.parse::<i64>().ok()?;
        // The pod measured that in the node's time, and dates are in the host's.
        let took = took.checked_mul(node_time::slowdown().into())?;
        let at = |micros| Some(clock.at_wall(Timestamp::from_microsecond(micros).ok()?));
        Some(Question {
            node: node.clone(),
            of,
            start: at(begin)?,
            end: at(begin.checked_add(took)?)?,
            outcome: words.next()?.to_owned(),
        })
    };
    let mut found: Vec<_> = log.lines().filter_map(read).collect();
    found.sort_by_key(|question| question.start);
    found
}

/// Whether every request that started before `end` has been logged. Pods send one `every` interval without waiting for
/// earlier ones, so a hanging request leaves a gap in the log until it times out.
pub(super) fn all_logged(requests: &[Question], end: Moment, every: Duration) -> bool {
    let mut lanes: BTreeMap<(&NodeName, Dependency), Vec<Moment>> = BTreeMap::new();
    for request in requests {
        let lane = lanes.entry((&request.node, request.of)).or_default();
        let recent = end.since(request.start) <= GIVEN_UP + 2 * every;
        if recent && request.start.since(end) <= 2 * every {
            lane.push(request.start);
        }
    }
    lanes.into_values().all(|mut begun| {
        begun.sort_unstable();
        let first = begun.first().is_some_and(|at| end.since(*at) >= GIVEN_UP);
        let last = begun.last().is_some_and(|at| *at >= end);
        let in_turn = |two: &[Moment]| two[1].since(two[0]) < every * 3 / 2;
        first && last && begun.windows(2).all(in_turn)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_s_log_is_read_onto_the_run_s_axis() {
        let clock = Clock::start();
        let epoch = clock.wall().as_microsecond();
        let line = |text: String| format!("2026-11-26T18:00:00.1Z stdout F {text}\n");
        let log = [
            line(format!(
                "kubernetes-service {} 5000000 timeout",
                (epoch + 3_000_000) * 1000
            )),
            line(format!(
                "cluster-dns {} 700 good",
                (epoch + 2_000_000) * 1000
            )),
            line("cluster-dns soon 700 good".to_owned()),
            line("nonsense 1 2 good".to_owned()),
            "2026-11-26T18:00:00.1Z stderr F probe: gone\n".to_owned(),
            "cut sh".to_owned(),
        ]
        .concat();
        let node = "w1".parse().unwrap();
        let found = questions(&log, &node, &clock, 500_000);
        let ends: Vec<_> = found
            .iter()
            .map(|request| (request.of, request.start.0, request.end.0, request.good()))
            .collect();
        assert_eq!(
            ends,
            [
                (Dependency::ClusterDns, 1_500_000, 1_500_700, true),
                (Dependency::KubernetesService, 2_500_000, 7_500_000, false),
            ]
        );
    }

    /// A pod sends ten requests per second, and at most one is missing from its log.
    #[test]
    fn a_question_that_hangs_leaves_a_gap() {
        let (end, every) = (Moment(60_000_000), Duration::from_millis(100));
        let is_complete = |hangs: Option<u64>| {
            let turns = (0..603).filter(|turn| Some(*turn) != hangs);
            let requests = turns.map(|turn| Question {
                node: "w1".parse().unwrap(),
                of: Dependency::ClusterDns,
                start: Moment(turn * 100_000 + turn % 7 * 5_000),
                end: Moment(turn * 100_000 + 40_000),
                outcome: "good".to_owned(),
            });
            all_logged(&requests.collect::<Vec<_>>(), end, every)
        };
        assert!(is_complete(None));
        assert!(!is_complete(Some(598)) && !is_complete(Some(551)));
        // This request would have timed out long ago, so the pod must have skipped it.
        assert!(is_complete(Some(500)));
    }
}
