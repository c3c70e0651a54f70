//! One run: health checks, load, fault, healing, data checks and verdict.

mod baseline;
mod burst;
mod checks;
mod client_go;
mod disruption;
mod during;
mod end;
mod load;
mod node_proxies;
mod pace;
mod rescheduling;
mod workloads;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use jiff::Timestamp;
use jiff::tz::TimeZone;

pub use self::pace::lasting_rate_hz;
use regent_infra::host::priority::Priority;
use regent_infra::site::Site;
use regent_load::{Endpoint, Load, Probes, ProbesError, Recording};
use regent_model::event::{Event, chain};
use regent_model::plan::Plan;
use regent_reconcile as reconcile;

use super::api::{Api, ApiError, namespace};
use super::budget::{limits, limits_of_operation};
use super::checks::{Checks, Running};
use super::clock::Clock;
use super::error::VerifyError;
use super::etcd::Etcd;
use super::evidence::{
    Evidence, EvidenceError, FaultRecord, OptionalFiles, Phases, RUN_SCHEMA, RunRecord, Subject,
    Tester, make_directory,
};
use super::history::{Kept, Stored};
use super::host::{self, Monitor};
use super::in_cluster_probes::{ClientsError, Question};
use super::judge::judge;
use super::observation::{Occurrence, Phase};
use super::observe::{Observers, Recorder};
use super::operation::Operation;
use super::precondition;
use super::scenario::Scenario;
use super::subject::subject;
use super::timers::NodeTimers;
use super::verdict::Verdict;
use super::workload_impact::{Watches, WorkloadBudgets};
use super::{left, workload};

/// The request timeout of observers and checks. It exceeds any outage budget, and is far shorter than a run's phases.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The time after the revert until every health check must pass again. By then a worker's pods have moved, and
/// controllers and kubelets have reported.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the default name of a run and its directory, such as `20261122T202500Z-demo-power-cut-etcd-leader`.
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

/// Runs `scenario` on the cluster, optionally while the command `during` is running. Creates the directory `out` for
/// the evidence; its name becomes the run's name. Call it on the lab's runtime. Progress goes to the site's events.
///
/// An unhealthy cluster gets no fault, and the verdict `void`. An injected fault is healed before this returns, unless
/// the scenario says otherwise; a caller that drops the future must heal the node itself. Cancelling the site's
/// `interrupt` ends the run early: the fault is healed, the evidence so far is written, and the verdict is `void`.
pub async fn run(
    site: &Site,
    scenario: &Scenario,
    during: Option<&Operation>,
    checks: Checks,
    out: &Utf8Path,
) -> Result<Verdict, VerifyError> {
    make_directory(out)?;
    let mut run = Run::prepare(site, scenario, out).await?;
    run.during = during;
    run.checks = checks;
    run.complete(out).await
}

/// The duration of the load after a command.
pub(super) const AFTER_COMMAND: Duration = Duration::from_secs(10);

/// Runs a command under load and judges its effect on clients, as [`run`] does for a fault. `budget` is the longest
/// allowed outage; zero means that no request may fail. The command may change the cluster: the final health checks use
/// the lab's record as it is afterwards.
///
/// # Errors
/// As for [`run`].
pub async fn run_during_command(
    site: &Site,
    operation: &Operation,
    budget: Duration,
    checks: Checks,
    out: &Utf8Path,
) -> Result<Verdict, VerifyError> {
    let scenario = Scenario {
        settle: AFTER_COMMAND,
        ..operation.scenario()
    };
    make_directory(out)?;
    let mut run = Run::prepare(site, &scenario, out).await?;
    run.operation = Some(operation);
    run.checks = checks;
    run.record.budgets_ms = limits_of_operation(&site.plan.budgets, budget);
    run.complete(out).await
}

/// Why a run could not be prepared.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum StageError {
    Api(#[from] ApiError),
    Workload(#[from] workload::WorkloadError),
    Clients(#[from] ClientsError),
    #[error("a budget needs the client-go probe, which did not start: {0}")]
    ClientGo(String),
    Locate(#[from] super::LocateError),
}

/// The data read from the cluster at the end of a run.
#[derive(Default)]
struct FinalData {
    stored: Option<Vec<Stored>>,
    kept: Vec<Kept>,
    inside: Vec<Question>,
    optional: OptionalFiles,
}

/// A run in progress.
struct Run<'a> {
    site: &'a Site,
    scenario: &'a Scenario,
    recorder: Recorder,
    endpoint: Endpoint,
    api: Api,
    etcd: Etcd,
    namespace: String,
    record: RunRecord,
    /// The user's checks.
    checks: Checks,
    running_checks: Option<Running>,
    /// The command that runs instead of a fault.
    operation: Option<&'a Operation>,
    /// The command that runs while the fault is injected.
    during: Option<&'a Operation>,
    /// Identifies the boot of each node on a server before a command.
    boots: left::Boots,
    /// The cluster, reopened after a command.
    left: Option<Site>,
    /// Why the client-go probe did not start.
    without_client_go: Option<String>,
    /// The share of this host's CPU time that was not idle during the baseline.
    baseline_busy: f64,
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
        let endpoint = regent_clients::kubernetes::load_endpoint(&text, planned)?;
        let endpoint = endpoint.with_labels(site.plan.verify_labels.clone());
        let member = reconcile::working_control_plane_node(site).await?;
        let node = site.node(&member).ok_or(ProbesError::Died)?;
        let etcd = Etcd::connect(&site.plan, node).await?;
        let clock = Clock::start();
        let recorder = Recorder::new(clock, site.events.clone());
        Ok(Self {
            site,
            scenario,
            recorder,
            api: Api::new(endpoint.clone(), REQUEST_TIMEOUT),
            endpoint,
            etcd,
            namespace: namespace(&clock),
            record: blank_record(site, scenario, clock, out),
            checks: Checks::default(),
            running_checks: None,
            operation: None,
            during: None,
            boots: left::Boots::new(),
            left: None,
            without_client_go: None,
            baseline_busy: 0.0,
        })
    }

    /// Runs every step up to the final read. Returns the recording and the final data.
    async fn perform(&mut self) -> Result<(Recording, FinalData), VerifyError> {
        let priority = self.raise_priority();
        self.record.tester.nodes_have_priority = priority.as_ref().is_some_and(Priority::is_raised);
        let began = self.step("check");
        self.record.sick = precondition::failing(self.site).await;
        self.record.subject = subject(self.site, &self.api, &self.etcd).await;
        self.record.timers = NodeTimers::read(self.site).await;
        self.choose_rate().await;
        let staged = self.stage().await;
        if let Err(error) = &staged {
            self.record_stage_failure(error);
        }
        self.done("check", began);
        let Some(from) = staged.ok().filter(|_| self.record.sick.is_empty()) else {
            return Ok((Recording::default(), FinalData::default()));
        };

        let Some(watches) = self.watch_workloads().await else {
            return Ok((Recording::default(), FinalData::default()));
        };
        let observers = Observers::start(self.watched().await?, &self.recorder).await;
        self.note_servers().await;
        if !self.start_checks().await {
            let mut held = FinalData::default();
            held.optional.checks = self.finish_checks().await;
            return Ok((Recording::default(), held));
        }
        let probes = self.load(from).await?;
        self.phase(Phase::Baseline);
        let (began, monitor) = (Instant::now(), self.monitor_host());
        let (unhealthy, busy) = host::busy_during(self.baseline(&probes)).await;
        self.baseline_busy = busy;
        self.done("baseline", began);

        match unhealthy {
            // Interrupted before the fault: inject nothing.
            _ if self.site.interrupt.is_cancelled() => {}
            Some(problem) => self.record.sick.push(problem),
            None if self.has_failed_check() => {}
            None => self.inject(&probes).await,
        }

        self.conclude(probes, observers, watches, monitor).await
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
            StageError::Locate(error) => self.record.void(chain(error)),
            StageError::ClientGo(_) => self.record.void(error.to_string()),
            error => self.record.sick.push(chain(error)),
        }
    }

    /// Stops the load and reads the cluster's data.
    async fn conclude(
        &mut self,
        probes: Probes,
        observers: Observers,
        watches: Watches,
        monitor: Option<Monitor>,
    ) -> Result<(Recording, FinalData), VerifyError> {
        self.wind_down_checks().await;
        if self.site.interrupt.is_cancelled() {
            // The verdict is void, and the evidence so far is kept.
            self.record.void(super::evidence::INTERRUPTED);
        }

        let began = self.step("judge");
        self.phase(Phase::Check);
        let recording = probes.stop().await?;
        self.check_clock();
        self.record.phases.load = recording.began;
        self.record.phases.end = recording.ended;
        let checks = self.finish_checks().await;
        let stored = self.final_read().await;
        let kept = self.read_every_member().await;
        if self.record.phases.fault.is_some() && self.scenario.heal {
            let site = self.left.as_ref().unwrap_or(self.site);
            let after = precondition::await_preconditions(site, RECOVERY_TIMEOUT).await;
            self.record.after = Some(after);
        }
        let workloads = self.workloads(watches).await;
        drop(observers);
        let host = monitor.map(Monitor::stop).unwrap_or_default();
        self.record.tester = Tester {
            cpu_share: recording.cpu_share,
            stolen_share: host::mean(&host, |it| it.stolen).unwrap_or(0.0),
            busy_share: host::mean(&host, |it| it.busy),
            ..self.record.tester
        };
        self.add_budgets_of_proxies();
        let optional = OptionalFiles {
            checks,
            host,
            client_go: self.client_go_records(&recording.history.writes).await,
            workloads,
            ..OptionalFiles::default()
        };
        let inside = self.inside().await;
        self.done("judge", began);
        Ok((
            recording,
            FinalData {
                stored,
                kept,
                inside,
                optional,
            },
        ))
    }

    /// Sleeps until the time is over or the run is interrupted.
    async fn pause(&self, time: Duration) {
        tokio::select! {
            () = node_time::sleep(time) => {}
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

/// The initial record of a run.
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
        phases: Phases::between(clock.now(), clock.now()),
        sick: Vec::new(),
        proofs: Vec::new(),
        violations: Vec::new(),
        trouble: Vec::new(),
        after: None,
        workload: None,
        timers: None,
        inside: Vec::new(),
        tester: Tester::default(),
        budgets_ms: limits(&site.plan.budgets),
        cluster_dns_failures: site.plan.budgets.cluster_dns_failures,
        kubernetes_service_failures: None,
        workload_budgets: WorkloadBudgets::of(&site.plan.budgets),
        subject: Subject::default(),
    }
}
