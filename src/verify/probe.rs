//! Any cluster under the load of a verification: what its clients go through while somebody does something to it. Nothing of it has to be
//! regent's.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use regent_load::{Endpoint, Load, Order, Probes, Recording, Server};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::api::{ANCHOR, Api, namespace};
use super::budget::{Budget, ENDLESS};
use super::clock::{Clock, millis};
use super::error::VerifyError;
use super::evidence::Phases;
use super::history::{History, Stored};
use super::judge::{broken_promises, texts, undecided, went_through};
use super::ledger::{Ledger, WatchReport, ledger, watch};
use super::operation::{Operation, OperationRecord};
use super::registers::{RegistersReport, registers};
use super::run::AROUND;
use super::sample::Probe;
use super::verdict::ProbeReport;
use crate::event::Events;

/// As in a run.
const PATIENCE: Duration = Duration::from_secs(3);

/// What is watched.
#[derive(Debug)]
pub enum Watched {
    /// A time in which somebody else does something, or nobody.
    Time(Duration),
    /// A command.
    Operation(Operation),
}

/// API servers keep every object in memory: this many do no harm.
const MOST_WRITES: u64 = 36_000;

impl Watched {
    /// Clients ask the less often the longer it takes, and often enough to see what is longer than the budget.
    fn load(&self, budget: Option<Duration>) -> Load {
        let usual = Load::default();
        let seconds = match self {
            Self::Time(time) => time.as_secs(),
            Self::Operation(operation) => operation.scenario().hold.as_secs(),
        };
        let most = u32::try_from(MOST_WRITES / seconds.max(1)).unwrap_or(u32::MAX);
        let turns = budget.map_or(1.0, |budget| 4.0 / budget.as_secs_f64().max(0.2));
        let least = (turns.ceil() as u32).clamp(1, usual.rate_hz);
        Load {
            rate_hz: most.clamp(least, usual.rate_hz),
            ..usual
        }
    }
}

/// What clients went through.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub struct Probed {
    /// What was not as it should be: promises about data that were broken, budgets that were not held, a command that failed.
    pub reasons: Vec<String>,
    /// For how long it was watched.
    pub seconds: f64,
    /// The command, if there was one.
    pub operation: Option<OperationRecord>,
    /// What each kind of client saw.
    pub probes: BTreeMap<Probe, ProbeReport>,
    /// For how long each kind was without the cluster, in milliseconds, as a budget counts it: also while some were served and others not.
    /// None where that did not end.
    pub outages_ms: BTreeMap<Probe, Option<f64>>,
    /// What became of the writes, as the API shows it; etcd itself is not asked.
    pub ledger: Ledger,
    /// What the watches delivered.
    pub watch: WatchReport,
    /// What several clients at once were answered by the same objects.
    pub registers: RegistersReport,
}

/// Has five kinds of clients use a cluster's API, in a namespace that is removed afterwards, until the time is over, the command has ended, or
/// `interrupt` is cancelled. `budget` is how long any of them may be without the cluster.
///
/// # Errors
/// When the cluster does not let its user make a namespace.
pub async fn probe(
    endpoint: &Endpoint,
    watched: &Watched,
    budget: Option<Duration>,
    events: &Events,
    interrupt: &CancellationToken,
) -> Result<Probed, VerifyError> {
    let clock = Clock::start();
    let api = Api::new(endpoint.clone(), PATIENCE);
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
        let probes = Probes::start(order, || Ok::<_, io::Error>(())).await?;
        events.note("the probes are running");
        let operation = match watched {
            Watched::Time(time) => {
                tokio::select! {
                    () = tokio::time::sleep(*time) => {}
                    () = interrupt.cancelled() => {}
                }
                None
            }
            Watched::Operation(operation) => {
                let ended = operation.run(events.clone(), interrupt).await;
                // What it set off may show only now.
                tokio::select! {
                    () = tokio::time::sleep(AROUND) => {}
                    () = interrupt.cancelled() => {}
                }
                Some(ended.map_err(VerifyError::Command)?.record)
            }
        };
        let recording = probes.stop().await?;
        // Who ended the time early wants to know all the same.
        let never = CancellationToken::new();
        let stored = api.stored_at_last(&namespace, &never).await;
        Ok(Probed::of(recording, stored.ok(), operation, budget))
    };
    let probed = probed.await;
    // Where the API is gone it stays, and has a name that says what it was for.
    if let Err(error) = api.remove_namespace(&namespace).await {
        events.warn(format!("namespace {namespace} was left behind: {error}"));
    }
    probed
}

/// The API servers behind the endpoint, as far as they can be told apart from here; else it stands for all.
async fn servers(api: &Api, endpoint: &Endpoint) -> Vec<Server> {
    let addresses = api.servers().await.unwrap_or_default().into_iter();
    let answers = join_all(addresses.map(async |address| {
        let name = address.ip().to_string();
        let ready = Api::new(endpoint.at(address), PATIENCE).ready().await;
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
        budget: Option<Duration>,
    ) -> Self {
        let phases = Phases {
            load: recording.began,
            baseline: None,
            command: None,
            fault: Some(recording.began),
            applied: Some(recording.began),
            heal: None,
            ready: None,
            serving: None,
            end: recording.ended,
        };
        let samples = recording.samples;
        let history = History {
            stored,
            ..recording.history
        };
        let (ledger, watch) = (ledger(&history, &samples), watch(&history));
        let registers = registers(&history);
        let mut reasons = texts(&broken_promises(&ledger, &watch.in_place(), &registers));
        if !ledger.read {
            reasons.push("the writes could not be read back, so no write is verified".to_owned());
        }
        reasons.extend(undecided(&registers).map(|reason| reason.to_string()));
        reasons.extend(operation.as_ref().and_then(OperationRecord::failure));
        let (mut probes, mut outages_ms) = (BTreeMap::new(), BTreeMap::new());
        for (probe, (report, cost)) in went_through(&samples, &history, phases) {
            let missed = budget.filter(|budget| cost.is_none_or(|cost| cost > *budget));
            reasons.extend(missed.map(|budget| {
                let cost = cost.map_or(ENDLESS.to_owned(), |cost| {
                    format!("{:.2} s", cost.as_secs_f64())
                });
                let (title, budget) = (Budget::of(probe).title(), budget.as_secs_f64());
                format!("{title}: {cost}, the budget is {budget} s")
            }));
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
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::evidence::Evidence;
    use crate::verify::fixture::{HEAL, evidence};
    use crate::verify::sample::Outcome;
    use crate::verify::summary;

    /// What a good run recorded, through the eyes of somebody who only watches.
    fn seen(change: impl FnOnce(&mut Evidence), budget: u64) -> Probed {
        let mut evidence = evidence();
        change(&mut evidence);
        let stored = evidence.history.stored.take();
        let recording = Recording {
            samples: evidence.samples,
            history: evidence.history,
            began: evidence.run.phases.load,
            ended: evidence.run.phases.end,
            ..Recording::default()
        };
        let budget = Some(Duration::from_millis(budget));
        Probed::of(recording, stored, None, budget)
    }

    #[test]
    fn what_clients_went_through_is_held_against_a_budget() {
        let well = seen(|_| {}, 5000);
        assert_eq!(well.reasons, [""; 0]);
        assert_eq!(well.outages_ms[&Probe::ReusedConnection], Some(0.0));
        let reads = well.outages_ms[&Probe::Read].unwrap();
        assert!((1245.0..1255.0).contains(&reads), "{reads}");
        let missed = [
            "outage of reads: 1.25 s, the budget is 0.5 s",
            "outage of writes: 1.25 s, the budget is 0.5 s",
            "longest gap of the watch: 1.25 s, the budget is 0.5 s",
        ];
        assert_eq!(seen(|_| {}, 500).reasons, missed);
        // Whatever the budget is, what was acknowledged has to be there.
        let lose =
            |evidence: &mut Evidence| drop(evidence.history.stored.as_mut().unwrap().remove(7));
        let lost = seen(lose, 5000).reasons;
        assert!(
            lost[0].starts_with("acknowledged writes lost: 1"),
            "{lost:?}"
        );
        let unread = seen(|evidence| evidence.history.stored = None, 5000);
        let text = summary::went_through(&unread);
        assert!(text.contains("losses not checked"), "{text}");
        let unread = unread.reasons;
        assert_eq!(unread.len(), 1, "{unread:?}");
        assert!(unread[0].contains("no write is verified"), "{unread:?}");
    }

    /// Every other read fails for ten seconds, and none waits long for the next good one.
    #[test]
    fn an_outage_has_the_same_length_in_text_and_json() {
        let partly = seen(
            |evidence| {
                let dead = HEAL..HEAL.after(Duration::from_secs(10));
                let reads = evidence.samples.iter_mut();
                let reads = reads.filter(|one| one.probe == Probe::Read);
                let reads = reads.filter(|one| dead.contains(&one.start));
                for read in reads.step_by(2) {
                    read.outcome = Outcome::Closed;
                }
            },
            60_000,
        );
        let ms = partly.outages_ms[&Probe::Read].unwrap();
        assert!(ms > 9000.0, "{ms}");
        let text = summary::went_through(&partly);
        let reads = text.lines().find(|line| line.starts_with("  reads"));
        let told = format!(" {:.2} s ", ms / 1e3);
        assert!(reads.unwrap().contains(&told), "{told}: {text}");
    }
}
