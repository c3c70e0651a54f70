//! A run: healthy, load, fault, heal, checks, verdict.

mod baseline;
mod disruption;
mod during;
mod end;
mod load;
mod pace;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use self::baseline::NoBaseline;
pub use self::pace::lasting_rate_hz;
use super::api::{Api, ApiError, namespace};
use super::budget::{limits, limits_of_operation};
use super::clock::Clock;
use super::error::VerifyError;
use super::etcd::Etcd;
use super::evidence::{
    Evidence, EvidenceError, FaultRecord, Phases, RUN_SCHEMA, RunRecord, Subject, Tester,
};
use super::history::{Kept, Stored};
use super::in_cluster_probes::{ClientsError, Question};
use super::judge::judge;
use super::observation::{Occurrence, Phase};
use super::observe::{Observers, Recorder};
use super::operation::Operation;
use super::precondition;
use super::scenario::Scenario;
use super::subject::subject;
use super::verdict::Verdict;
use super::{kubeconfig, left, workload};
use crate::event::{Event, chain};
use crate::infra::site::Site;
use crate::plan::Plan;
use crate::reconcile;
use regent_load::{Endpoint, Load, Probes, ProbesError, Recording};

/// A request of the observers and checks. Longer than any outage that a budget allows, and far below a run's phases.
const PATIENCE: Duration = Duration::from_secs(3);

/// After the revert everything that held before has to hold again within this: a worker's pods have moved by then, and
/// controllers and kubelets have reported since.
const AS_BEFORE: Duration = Duration::from_secs(60);

/// Returns the usual name of a run, and of its directory: `20261122T202500Z-demo-power-cut-etcd-leader`.
pub fn run_name(at: Timestamp, plan: &Plan, scenario: &Scenario) -> String {
    let at = at
        .to_zoned(TimeZone::UTC)
        .strftime("%Y%m%dT%H%M%SZ")
        .to_string();
    format!("{at}-{}-{}", plan.cluster, scenario.slug())
}

/// Judges the evidence in a directory again, and writes nothing.
pub fn evaluate(directory: &Utf8Path) -> Result<Verdict, EvidenceError> {
    Ok(judge(&Evidence::read(directory)?))
}

/// Does `scenario` to the cluster, while the command `during` is under way if there is one, and leaves the evidence in the directory `out`, which is
/// made; its name becomes the run's. Call it on the lab's runtime. Progress goes to the site's events.
///
/// A cluster that is sick before is left alone: the verdict is then `void`. A fault that was injected is healed before
/// this returns (unless the scenario says otherwise); a caller that drops the future heals the node itself. A site whose
/// `interrupt` is cancelled ends the run early: the fault is healed, the evidence is what there is, the verdict `void`.
pub async fn run(
    site: &Site,
    scenario: &Scenario,
    during: Option<&Operation>,
    out: &Utf8Path,
) -> Result<Verdict, VerifyError> {
    make(out)?;
    let mut run = Run::prepare(site, scenario, out).await?;
    run.during = during;
    run.complete(out).await
}

/// The load before a command and after it.
pub(super) const AROUND: Duration = Duration::from_secs(10);

/// Runs a command under load, and judges what it cost the cluster's clients, as [`run`] does with a fault: `budget` is how long
/// any kind of client may be without the cluster; zero: no request may fail. The command may change the cluster; what
/// holds afterwards is compared with what the lab's record says then.
///
/// # Errors
/// As for [`run`].
pub async fn during(
    site: &Site,
    operation: &Operation,
    budget: Duration,
    out: &Utf8Path,
) -> Result<Verdict, VerifyError> {
    let scenario = Scenario {
        settle: AROUND,
        ..operation.scenario()
    };
    make(out)?;
    let mut run = Run::prepare(site, &scenario, out).await?;
    run.operation = Some(operation);
    run.record.budgets_ms = limits_of_operation(&site.plan.budgets, budget);
    run.complete(out).await
}

fn make(out: &Utf8Path) -> Result<(), EvidenceError> {
    std::fs::create_dir_all(out).map_err(|source| EvidenceError::Write {
        path: out.to_owned(),
        source,
    })
}

/// Why a run could not be prepared.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum StageError {
    Api(#[from] ApiError),
    Workload(#[from] workload::WorkloadError),
    Clients(#[from] ClientsError),
}

/// What the cluster held in the end.
#[derive(Default)]
struct Held {
    stored: Option<Vec<Stored>>,
    kept: Vec<Kept>,
    inside: Vec<Question>,
}

/// A run under way.
struct Run<'a> {
    site: &'a Site,
    scenario: &'a Scenario,
    recorder: Recorder,
    endpoint: Endpoint,
    api: Api,
    etcd: Etcd,
    namespace: String,
    record: RunRecord,
    /// The command that takes the fault's place.
    operation: Option<&'a Operation>,
    /// The command that the fault is to strike.
    during: Option<&'a Operation>,
    /// What its nodes were booted as before a command, where they are servers.
    boots: left::Boots,
    /// The cluster as a command has left it.
    left: Option<Site>,
}

impl<'a> Run<'a> {
    async fn prepare(
        site: &'a Site,
        scenario: &'a Scenario,
        out: &Utf8Path,
    ) -> Result<Self, VerifyError> {
        let path = site.kubeconfig();
        let text = std::fs::read_to_string(&path).map_err(|source| VerifyError::Kubeconfig {
            path: path.clone(),
            source,
        })?;
        let planned = SocketAddr::from(site.plan.endpoint());
        let endpoint = kubeconfig::endpoint(&text, planned)?;
        let endpoint = endpoint.with_labels(site.plan.verify_labels.clone());
        let member = reconcile::member(site).await?;
        let node = site.node(&member).ok_or(ProbesError::Died)?;
        let etcd = Etcd::connect(&site.plan, node).await?;
        let clock = Clock::start();
        let recorder = Recorder::new(clock, site.events.clone());
        Ok(Self {
            site,
            scenario,
            recorder,
            api: Api::new(endpoint.clone(), PATIENCE),
            endpoint,
            etcd,
            namespace: namespace(&clock),
            record: blank_record(site, scenario, clock, out),
            operation: None,
            during: None,
            boots: left::Boots::new(),
            left: None,
        })
    }

    /// Everything up to the final read, at a rate that is `lowered` where more has turned out to be too much. Returns what the load did, with the final read.
    async fn perform(&mut self, lowered_hz: Option<u32>) -> Result<(Recording, Held), VerifyError> {
        let began = self.step("check");
        self.record.sick = precondition::sick(self.site).await;
        self.record.subject = subject(self.site, &self.api, &self.etcd).await;
        self.fit(lowered_hz).await;
        let staged = self.stage().await;
        if let Err(error) = &staged {
            self.record_stage_failure(error);
        }
        self.done("check", began);
        let Some(from) = staged.ok().filter(|_| self.record.sick.is_empty()) else {
            return Ok((Recording::default(), Held::default()));
        };

        let observers = Observers::start(self.watched().await?, &self.recorder).await;
        self.note_servers().await;
        let probes = self.load(from).await?;
        self.phase(Phase::Baseline);
        let (began, before) = (Instant::now(), pace::processors());
        let served = self.baseline(&probes).await;
        self.done("baseline", began);

        match served {
            // Nothing was done to the cluster yet, and nothing will be.
            _ if self.site.interrupt.is_cancelled() => {}
            Err(NoBaseline::Sick(bad)) => self.record.sick.push(bad),
            Err(NoBaseline::TooMuch(rate_hz)) => {
                drop((probes, observers));
                self.begin_anew().await;
                return Box::pin(self.perform(Some(rate_hz))).await;
            }
            Ok(()) => self.inject().await,
        }

        self.conclude(probes, observers, before).await
    }

    /// Records why the run cannot start. A cluster that rejects the verifier's objects is not unhealthy.
    fn record_stage_failure(&mut self, error: &StageError) {
        match error {
            StageError::Api(error)
            | StageError::Workload(workload::WorkloadError::Api(error))
            | StageError::Clients(ClientsError::Api(error))
                if error.is_rejection() =>
            {
                self.record.void(error.to_string());
                if error.is_policy_denial() {
                    self.record.void("if the policy requires labels, set them under `verify.labels` in cluster.yaml");
                }
            }
            error => self.record.sick.push(chain(error)),
        }
    }

    /// Ends the load, which began with the processors' times at `before`, and reads what the cluster holds.
    async fn conclude(
        &mut self,
        probes: Probes,
        observers: Observers,
        before: Option<pace::Processors>,
    ) -> Result<(Recording, Held), VerifyError> {
        if self.site.interrupt.is_cancelled() {
            // The verdict is void, and the evidence what there is.
            self.record.void("the run was interrupted");
        }

        let began = self.step("judge");
        self.phase(Phase::Check);
        let recording = probes.stop().await?;
        self.check_clock();
        self.record.phases.load = recording.began;
        self.record.phases.end = recording.ended;
        let taken = before.zip(pace::processors());
        self.record.tester = Tester {
            cpu_share: recording.cpu_share,
            stolen_share: taken.map_or(0.0, |(before, after)| before.stolen_until(after)),
            busy_share: taken.map(|(before, after)| before.busy_until(after)),
        };
        let stored = self.final_read().await;
        let kept = self.kept().await;
        if self.record.phases.fault.is_some() && self.scenario.heal {
            let site = self.left.as_ref().unwrap_or(self.site);
            let after = precondition::await_preconditions(site, AS_BEFORE).await;
            self.record.after = Some(after);
        }
        drop(observers);
        let inside = self.inside().await;
        self.done("judge", began);
        Ok((
            recording,
            Held {
                stored,
                kept,
                inside,
            },
        ))
    }

    /// Forgets the load until now, which was before any fault.
    async fn begin_anew(&mut self) {
        // What stays, the next stage removes.
        let _ = self.api.remove_namespace(&self.namespace).await;
        // What is still missing then, the next check says.
        precondition::await_preconditions(self.site, AS_BEFORE).await;
        let clock = Clock::start();
        self.recorder = Recorder::new(clock, self.site.events.clone());
        self.namespace = namespace(&clock);
        self.record = RunRecord {
            budgets_ms: self.record.budgets_ms.clone(),
            ..blank_record(self.site, self.scenario, clock, self.record.name.as_ref())
        };
    }

    /// Waits, unless somebody wants the run to end early.
    async fn pause(&self, time: Duration) {
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            () = self.site.interrupt.cancelled() => {}
        }
    }

    fn step(&self, step: &str) -> Instant {
        self.site.events.emit(Event::StepStarted {
            step: step.to_owned(),
            node: None,
        });
        Instant::now()
    }

    fn done(&self, step: &str, began: Instant) {
        self.site.events.emit(Event::StepFinished {
            step: step.to_owned(),
            node: None,
            elapsed: began.elapsed(),
        });
    }

    fn phase(&self, phase: Phase) {
        self.recorder.now(Occurrence::Phase { phase });
    }
}

/// The record of a run of which nothing is known yet.
fn blank_record(site: &Site, scenario: &Scenario, clock: Clock, out: &Utf8Path) -> RunRecord {
    RunRecord {
        schema: RUN_SCHEMA.to_owned(),
        name: out.file_name().unwrap_or("run").to_owned(),
        cluster: site.plan.cluster.clone(),
        started: clock.wall(),
        fault: FaultRecord::of(scenario, scenario.words()),
        operation: None,
        during: Vec::new(),
        load: Load::default(),
        phases: Phases {
            load: clock.now(),
            baseline: None,
            command: None,
            fault: None,
            applied: None,
            heal: None,
            ready: None,
            serving: None,
            end: clock.now(),
        },
        sick: Vec::new(),
        proofs: Vec::new(),
        violations: Vec::new(),
        trouble: Vec::new(),
        after: None,
        workload: None,
        inside: Vec::new(),
        tester: Tester::default(),
        budgets_ms: limits(&site.plan.budgets),
        subject: Subject::default(),
    }
}
