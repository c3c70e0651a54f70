//! `regent probe`: puts the verification load on any cluster, and measures what clients experience during a period or a
//! command.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use regent_load::{Endpoint, Load, Order, Probes, Recording, Server};
use regent_model::event::Events;
use serde::Serialize;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::api::{ANCHOR, Api, namespace};
use super::budget::Budget;
use super::clock::{Clock, millis};
use super::error::VerifyError;
use super::evidence::Phases;
use super::history::{History, Stored};
use super::judge::{integrity_violations, probe_reports, texts, undecided};
use super::ledger::{Ledger, WatchReport, ledger, watch};
use super::operation::{Operation, OperationRecord};
use super::registers::{RegistersReport, registers};
use super::run::AFTER_COMMAND;
use super::sample::Probe;
use super::summary::length;
use super::verdict::ProbeReport;
use super::workload_impact::{self, Watches, WorkloadImpact};

/// The request timeout, the same as in a run.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The period to measure.
#[derive(Debug)]
pub enum Watched {
    /// A fixed time, in which the user may disrupt the cluster.
    Time(Duration),
    /// The duration of a command.
    Operation(Operation),
}

/// The cap on writes. API servers keep every object in memory, and this many do no harm.
const MOST_WRITES: u64 = 36_000;

impl Watched {
    /// Lowers the request rate for long periods, but keeps it high enough to detect an outage longer than the budget.
    fn load(&self, budget: Duration) -> Load {
        let usual = Load::default();
        let seconds = match self {
            Self::Time(time) => time.as_secs(),
            Self::Operation(operation) => operation.scenario().hold.as_secs(),
        };
        let most = u32::try_from(MOST_WRITES / seconds.max(1)).unwrap_or(u32::MAX);
        let turns = 4.0 / budget.as_secs_f64().max(0.2);
        let least = (turns.ceil() as u32).clamp(1, usual.rate_hz);
        Load {
            rate_hz: most.clamp(least, usual.rate_hz),
            ..usual
        }
    }
}

/// The results of [`probe`].
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub struct Probed {
    /// The problems found: data violations, exceeded budgets and a failed command.
    pub reasons: Vec<String>,
    /// The length of the measurement.
    pub seconds: f64,
    /// The command, if there was one.
    pub operation: Option<OperationRecord>,
    /// Each probe's measurements.
    pub probes: BTreeMap<Probe, ProbeReport>,
    /// Each probe's outage in milliseconds as a budget counts it, including partial failure. None if it did not end.
    pub outages_ms: BTreeMap<Probe, Option<f64>>,
    /// The outcome of the writes according to the API. etcd is not read directly.
    pub ledger: Ledger,
    /// What the watches delivered.
    pub watch: WatchReport,
    /// The result of the linearizability check.
    pub registers: RegistersReport,
    /// What happened to the cluster's workloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workloads: Option<WorkloadImpact>,
}

/// Runs the five probes against a cluster's API until the time is over, the command ends, or `interrupt` is cancelled.
/// They use a temporary namespace. `budget` is the longest allowed outage.
///
/// # Errors
/// The user may not create a namespace.
pub async fn probe(
    endpoint: &Endpoint,
    watched: &Watched,
    budget: Duration,
    events: &Events,
    interrupt: &CancellationToken,
) -> Result<Probed, VerifyError> {
    let clock = Clock::start();
    let api = Api::new(endpoint.clone(), REQUEST_TIMEOUT);
    let namespace = namespace(&clock);
    api.make_namespace(&namespace, "probe").await?;
    let probed = async {
        let from = api.make_anchor(&namespace).await?;
        let order = Order {
            servers: servers(&api, endpoint).await,
            endpoint: endpoint.clone(),
            namespace: namespace.clone(),
            anchor: ANCHOR.to_owned(),
            from,
            run: namespace.clone(),
            load: watched.load(budget),
            clock,
            longest: Duration::MAX,
        };
        let watches = Watches::start(endpoint, clock, interrupt).await;
        let probes = Probes::start(order, || Ok::<_, io::Error>(())).await?;
        events.note("the probes are running");
        let operation = match watched {
            Watched::Time(time) => {
                interrupt.run_until_cancelled(sleep(*time)).await;
                None
            }
            Watched::Operation(operation) => {
                let ended = operation.run(events.clone(), interrupt).await;
                // The command's effects may appear after it exits.
                interrupt.run_until_cancelled(sleep(AFTER_COMMAND)).await;
                Some(ended.map_err(VerifyError::Command)?.record)
            }
        };
        let recording = probes.stop().await?;
        let workloads = workload_impact::of_probe(&watches.lines(), recording.began);
        drop(watches);
        // Check the writes even after an interrupt.
        let never = CancellationToken::new();
        let stored = api.stored_at_last(&namespace, &never).await;
        Ok(Probed {
            workloads: Some(workloads),
            ..Probed::of(recording, stored.ok(), operation, budget)
        })
    };
    let probed = probed.await;
    // If the API is down the namespace stays. Its name shows its purpose.
    if let Err(error) = api.remove_namespace(&namespace).await {
        events.warn(format!("namespace {namespace} was left behind: {error}"));
    }
    probed
}

/// The API servers that this host can reach directly, or else the endpoint as a single server.
async fn servers(api: &Api, endpoint: &Endpoint) -> Vec<Server> {
    let addresses = api.servers().await.unwrap_or_default().into_iter();
    let answers = join_all(addresses.map(async |address| {
        let name = address.ip().to_string();
        let ready = Api::new(endpoint.at(address), REQUEST_TIMEOUT)
            .ready()
            .await;
        ready.then_some(Server { name, address })
    }));
    let mut found: Vec<_> = answers.await.into_iter().flatten().collect();
    if found.is_empty() {
        let (name, address) = ("endpoint".to_owned(), endpoint.address());
        found.push(Server { name, address });
    }
    found
}

impl Probed {
    fn of(
        recording: Recording,
        stored: Option<Vec<Stored>>,
        operation: Option<OperationRecord>,
        budget: Duration,
    ) -> Self {
        let phases = Phases {
            fault: Some(recording.began),
            applied: Some(recording.began),
            ..Phases::between(recording.began, recording.ended)
        };
        let samples = recording.samples;
        let history = History {
            stored,
            ..recording.history
        };
        let (ledger, watch) = (ledger(&history, &samples), watch(&history));
        let registers = registers(&history);
        let mut reasons = texts(&integrity_violations(
            &ledger,
            &watch.in_place(),
            &registers,
        ));
        if !ledger.read {
            reasons.push("the writes could not be read back, so no write is verified".to_owned());
        }
        if ledger.acknowledged == 0 {
            reasons.push("no write was acknowledged, so nothing was verified".to_owned());
        }
        reasons.extend(undecided(&registers).map(|reason| reason.to_string()));
        reasons.extend(operation.as_ref().and_then(OperationRecord::failure));
        let (mut probes, mut outages_ms) = (BTreeMap::new(), BTreeMap::new());
        for (probe, (report, cost)) in probe_reports(&samples, &history, phases) {
            if cost.is_none_or(|cost| cost > budget) {
                let cost = length(cost.map(millis));
                let (title, budget) = (Budget::of(probe).title(), budget.as_secs_f64());
                reasons.push(format!("{title}: {cost}, the budget is {budget} s"));
            }
            probes.insert(probe, report);
            outages_ms.insert(probe, cost.map(millis));
        }
        Self {
            reasons,
            seconds: phases.end.since(phases.load).as_secs_f64(),
            operation,
            probes,
            outages_ms,
            ledger,
            watch,
            registers,
            workloads: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::Evidence;
    use crate::fixture::{HEAL, changed, requests};
    use crate::sample::Outcome;
    use crate::summary;

    /// Evaluates the good run as [`probe`] would.
    fn probed(change: impl FnOnce(&mut Evidence), budget: u64) -> Probed {
        let mut evidence = changed(change);
        let stored = evidence.history.stored.take();
        let recording = Recording {
            samples: evidence.samples,
            history: evidence.history,
            began: evidence.run.phases.load,
            ended: evidence.run.phases.end,
            ..Recording::default()
        };
        let budget = Duration::from_millis(budget);
        Probed::of(recording, stored, None, budget)
    }

    #[test]
    fn what_clients_went_through_is_held_against_a_budget() {
        let well = probed(|_| {}, 5000);
        assert_eq!(well.reasons, [""; 0]);
        assert_eq!(well.outages_ms[&Probe::ReusedConnection], Some(0.0));
        let reads = well.outages_ms[&Probe::Read].unwrap();
        assert!((1245.0..1255.0).contains(&reads), "{reads}");
        let missed = [
            "outage of reads: 1.25 s, the budget is 0.5 s",
            "outage of writes: 1.25 s, the budget is 0.5 s",
            "longest gap of the watch: 1.25 s, the budget is 0.5 s",
        ];
        assert_eq!(probed(|_| {}, 500).reasons, missed);
        // A lost write is a reason under any budget.
        let lose =
            |evidence: &mut Evidence| drop(evidence.history.stored.as_mut().unwrap().remove(7));
        let lost = probed(lose, 5000).reasons;
        assert!(
            lost[0].starts_with("acknowledged writes lost: 1"),
            "{lost:?}"
        );
        let unread = probed(|evidence| evidence.history.stored = None, 5000);
        let text = summary::probe_summary(&unread);
        assert!(text.contains("losses not checked"), "{text}");
        let unread = unread.reasons;
        assert_eq!(unread.len(), 1, "{unread:?}");
        assert!(unread[0].contains("no write is verified"), "{unread:?}");
    }

    #[test]
    fn a_measurement_without_a_request_does_not_pass() {
        let at_once = |evidence: &mut Evidence| {
            evidence.samples.clear();
            evidence.history = History {
                stored: Some(Vec::new()),
                ..History::default()
            };
            evidence.run.phases.end = evidence.run.phases.load;
        };
        let reasons = probed(at_once, 2000).reasons;
        assert_eq!(
            reasons,
            ["no write was acknowledged, so nothing was verified"]
        );
    }

    #[test]
    fn resent_requests_are_counted_and_printed() {
        let resend = |evidence: &mut Evidence| {
            let period = HEAL..HEAL.after(Duration::from_secs(5));
            let reads = requests(evidence, Probe::Read, period).take(3);
            reads.for_each(|read| read.resent = true);
        };
        let verdict = crate::judge(&changed(resend));
        assert_eq!(verdict.probes[&Probe::Read].resent, 3);
        for text in [
            summary::probe_summary(&probed(resend, 5000)),
            summary::short_summary(&verdict),
            summary::summary(&verdict),
        ] {
            assert!(text.contains("shutting down: reads 3;"), "{text}");
        }
    }

    /// Every other read fails for ten seconds, so no gap between good reads is long.
    #[test]
    fn an_outage_has_the_same_length_in_text_and_json() {
        let partly = probed(
            |evidence| {
                let dead = HEAL..HEAL.after(Duration::from_secs(10));
                for read in requests(evidence, Probe::Read, dead).step_by(2) {
                    read.outcome = Outcome::Closed;
                }
            },
            60_000,
        );
        let ms = partly.outages_ms[&Probe::Read].unwrap();
        assert!(ms > 9000.0, "{ms}");
        let text = summary::probe_summary(&partly);
        let reads = text.lines().find(|line| line.starts_with("  reads"));
        let expected = format!(" {:.2} s ", ms / 1e3);
        assert!(reads.unwrap().contains(&expected), "{expected}: {text}");
    }
}
