//! Runs the checks on their schedules, from before the load until after the healing.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use ipnet::Ipv4Net;
use regent_infra::lab::LabError;
use regent_model::config::{CheckSpec, Limit, without_credentials};
use regent_model::event::Events;
use regent_model::name::NodeName;
use regent_model::wait::Wait;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::attempt::{Attempter, Shared};
use super::command::Commands;
use super::record::{Attempt, Definition, Line};
use super::route::Resolver;
use super::surroundings::Surroundings;
use super::vantage::Vantages;
use super::{Check, Checks, origins};
use crate::budget::ms;
use crate::clock::Moment;

/// How long a check must succeed before the load starts. It exceeds the default timeout of a request, so that one that
/// hangs is noticed.
const STEADY: Duration = Duration::from_secs(3);

/// The pause between two runs of a ledger's `list` command.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two looks at the attempts while the run waits for a check.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time that a check gets to move to another node before the fault, in addition to one attempt.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the checks could not be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Kubeconfig(#[from] LabError),
    #[error("{0}")]
    UnknownOrigin(String),
    #[error("cannot prepare the commands of the checks")]
    Commands(#[source] std::io::Error),
}

/// The checks of a run in progress. Dropping it stops them, and kills their commands.
pub(crate) struct Running {
    checks: Vec<Arc<Active>>,
    shared: Arc<Shared>,
    schedules: JoinSet<()>,
}

/// One running check.
struct Active {
    attempter: Attempter,
    /// The number of a ledger's first record: the time in microseconds, which no earlier run has counted up to.
    first_record: u64,
    log: Mutex<Log>,
    ending: OnceLock<Ending>,
}

#[derive(Default)]
struct Log {
    /// In the order in which they finished.
    attempts: Vec<Attempt>,
    started: u64,
    ready: Option<Moment>,
    /// Every line except the definition and the attempts.
    others: Vec<Line>,
}

/// The end of the measurement, and how long a failing check may at least take to recover after it.
#[derive(Clone, Copy)]
struct Ending {
    at: Moment,
    grace: Duration,
}

impl Running {
    /// Starts every check. Call it on the lab's runtime.
    pub(crate) fn start(
        checks: &Checks,
        surroundings: Surroundings<'_>,
    ) -> Result<Self, StartError> {
        let (plan, clock) = (surroundings.plan, surroundings.recorder.clock);
        if let Some(unknown) = checks.unknown_origin(plan) {
            return Err(StartError::UnknownOrigin(unknown));
        }
        let mut environment = checks.environment.clone();
        let kubeconfig = surroundings.kubeconfig.into_string();
        environment.push(("KUBECONFIG".to_owned(), kubeconfig));
        let kubectl = surroundings.kubectl.as_deref();
        let has_command = checks.specs().any(CheckSpec::is_command);
        let commands = has_command
            .then(|| Commands::start(&checks.directory, environment, kubectl))
            .transpose()
            .map_err(StartError::Commands)?;
        let resolver = Resolver {
            server: surroundings.dns,
            domain: plan.network.domain().to_owned(),
        };
        let shared = Arc::new(Shared {
            clock,
            vantages: Vantages::new(surroundings.nodes, resolver, surroundings.recorder),
            lab: match checks.is_twin {
                // Every address: from the host's network, a twin's check would test the real cluster.
                true => Some(Ipv4Net::default()),
                false => surroundings.has_own_network.then_some(plan.network.cidr),
            },
            commands,
        });
        let now = u64::try_from(clock.wall().as_microsecond()).unwrap_or_default();
        let activate = |(index, check): (usize, &Check)| {
            let origins = origins(plan, &check.spec).into_iter();
            Arc::new(Active {
                attempter: Attempter {
                    check: check.clone(),
                    origins: origins.map(|node| node.name.clone()).collect(),
                    shared: Arc::clone(&shared),
                },
                // Two ledgers may share a table. No run writes a million records.
                first_record: now + index as u64 * 1_000_000,
                log: Mutex::default(),
                ending: OnceLock::new(),
            })
        };
        let checks: Vec<_> = checks.items.iter().enumerate().map(activate).collect();
        let mut schedules = JoinSet::new();
        for check in &checks {
            schedules.spawn(Arc::clone(check).schedule());
        }
        Ok(Self {
            checks,
            shared,
            schedules,
        })
    }

    /// Waits up to `limit` until every check succeeds steadily, and returns whether all do.
    pub(crate) async fn await_ready(&self, limit: Duration, events: &Events) -> bool {
        let each = self.checks.iter();
        let ready = join_all(each.map(|check| check.await_ready(limit, events))).await;
        !ready.contains(&false)
    }

    /// Whether a check has failed since it was ready.
    pub(crate) fn has_failed(&self) -> bool {
        self.checks.iter().any(|check| {
            let log = check.log();
            let is_late = |attempt: &Attempt| log.ready.is_some_and(|at| attempt.start >= at);
            log.attempts.iter().any(|it| it.has_failed() && is_late(it))
        })
    }

    /// Moves the checks off the nodes that are about to be hit, and waits until each has made an attempt from elsewhere.
    pub(crate) async fn move_off_nodes(&self, hit: BTreeSet<NodeName>) {
        let vantages = &self.shared.vantages;
        let node_of = |check: &Active| vantages.current(&check.attempter.origins).cloned();
        let before: Vec<_> = self.checks.iter().map(|check| node_of(check)).collect();
        vantages.exclude(hit);
        let since = self.shared.clock.now();
        let moved = self.checks.iter().zip(before).filter(|(check, before)| {
            let now = node_of(check);
            check.spec().needs_node() && now.is_some() && now != *before
        });
        join_all(moved.map(|(check, _)| check.await_attempt(since))).await;
    }

    /// Lets the checks use every node again.
    pub(crate) fn release(&self) {
        self.shared.vantages.exclude(BTreeSet::new());
    }

    /// Ends the measurement now. Each check goes on until it succeeds, but at most for `grace`, or for the rest of its
    /// budget if that is longer.
    pub(crate) fn wind_down(&self, grace: Duration, events: &Events) {
        let at = self.shared.clock.now();
        for check in &self.checks {
            check.ending.get_or_init(|| Ending { at, grace });
            let log = check.log();
            let mut successes = log.attempts.iter().filter(|attempt| attempt.succeeded());
            let recently = STEADY + check.spec().interval();
            if !successes.any(|attempt| at.since(attempt.end) < recently) {
                let name = &check.spec().name;
                events.note(format!("waiting for the check `{name}` to succeed again"));
            }
        }
    }

    /// Waits until every check has wound down. It can be cancelled and called again.
    pub(crate) async fn stopped(&mut self) {
        while self.schedules.join_next().await.is_some() {}
    }

    /// Lists the records of every ledger. A command that fails is repeated for up to `limit`.
    pub(crate) async fn list_ledgers(&self, limit: Duration) {
        let ledgers = self.checks.iter().filter(|check| check.is_ledger());
        join_all(ledgers.map(|check| check.list_final_records(limit))).await;
    }

    /// Stops the checks, and returns the evidence.
    pub(crate) fn into_lines(self) -> Vec<Line> {
        let mut lines = Vec::new();
        for check in &self.checks {
            let mut log = std::mem::take(&mut *check.log());
            log.attempts.sort_by_key(|attempt| attempt.start);
            lines.push(Line::Check(definition(check.spec())));
            lines.extend(log.attempts.into_iter().map(Line::Attempt));
            lines.extend(log.others);
        }
        lines
    }
}

impl Active {
    fn spec(&self) -> &CheckSpec {
        &self.attempter.check.spec
    }

    fn is_ledger(&self) -> bool {
        !self.spec().ledger.is_empty()
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Moment {
        self.attempter.shared.clock.now()
    }

    /// A slow check gets time for at least two attempts.
    fn least_wait(&self) -> Duration {
        2 * self.spec().interval() + self.spec().time_limit()
    }

    /// Starts attempts on schedule, whether or not earlier ones have finished.
    async fn schedule(self: Arc<Self>) {
        let mut turns = tokio::time::interval(node_time::on_host(self.spec().interval()));
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        // Attempts that time out on schedule never reach this limit.
        let most = self.spec().max_overlap() as usize + 2;
        let mut running = JoinSet::new();
        let ending = loop {
            turns.tick().await;
            while running.try_join_next().is_some() {}
            if let Some(ending) = self.ending.get().filter(|ending| self.is_over(**ending)) {
                break *ending;
            }
            if running.len() < most {
                running.spawn(Arc::clone(&self).attempt());
            }
        };
        let end = Line::End {
            check: self.spec().name.clone(),
            at_us: ending.at,
            until_us: self.now(),
        };
        self.log().others.push(end);
        while running.join_next().await.is_some() {}
    }

    async fn attempt(self: Arc<Self>) {
        let number = {
            let mut log = self.log();
            log.started += 1;
            self.first_record + log.started - 1
        };
        let number = self.is_ledger().then_some(number);
        let attempt = self.attempter.attempt(number).await;
        self.log().attempts.push(attempt);
    }

    /// Whether the check has succeeded after the end of the measurement, or has no time left for that.
    fn is_over(&self, ending: Ending) -> bool {
        let log = self.log();
        let starts = |is_good: bool| {
            let attempts = log.attempts.iter();
            attempts.filter_map(move |it| (it.succeeded() == is_good).then_some(it.start))
        };
        let success = starts(true).max();
        if success >= Some(ending.at) {
            return true;
        }
        let failing_since = starts(false).filter(|start| Some(*start) > success).min();
        let budget = self.spec().budget.map_or(Duration::ZERO, |budget| budget.0);
        let spent = failing_since.unwrap_or(ending.at).after(budget);
        self.now() > spent.max(ending.at.after(ending.grace.max(self.least_wait())))
    }

    async fn await_ready(&self, limit: Duration, events: &Events) -> bool {
        let (began, check) = (self.now(), self.spec().name.clone());
        let mut has_warned = false;
        loop {
            let mut pause = POLL_INTERVAL;
            let mut ready = self.check_steady(began);
            if ready.is_ok() && self.is_ledger() {
                pause = LIST_INTERVAL;
                ready = self.lists_its_writes().await;
            }
            let now = self.now();
            let Err(why) = ready else {
                let mut log = self.log();
                log.ready = Some(now);
                log.others.push(Line::Ready { check, at_us: now });
                return true;
            };
            if now.since(began) >= limit.max(self.least_wait()) {
                self.log().others.push(Line::NotReady { check, why });
                return false;
            }
            if !has_warned && now.since(began) > 2 * STEADY {
                has_warned = true;
                let seconds = limit.as_secs();
                events.warn(format!(
                    "waiting up to {seconds} s for the check `{check}`: {why}"
                ));
            }
            node_time::sleep(pause).await;
        }
    }

    /// Succeeds if there has been a success, and nothing else for [`STEADY`]. Otherwise returns the last problem.
    fn check_steady(&self, began: Moment) -> Result<(), String> {
        let log = self.log();
        let bad = log.attempts.iter().rfind(|attempt| !attempt.succeeded());
        let since = bad.map_or(began, |attempt| attempt.end);
        let has_succeeded = log.attempts.last().is_some_and(Attempt::succeeded);
        match bad {
            _ if has_succeeded && self.now().since(since) >= STEADY => Ok(()),
            Some(attempt) => Err(attempt.reason()),
            None => Err(format!(
                "no attempt has finished; the timeout is {}",
                Limit(self.spec().time_limit())
            )),
        }
    }

    async fn list(&self) -> (Attempt, Vec<u64>) {
        let started = self.log().started;
        let issued = self.first_record..self.first_record + started;
        self.attempter.list(issued).await
    }

    /// Checks that the two commands fit together, so that a mistake in them is not reported as lost data.
    async fn lists_its_writes(&self) -> Result<(), String> {
        let acknowledged: Vec<u64> = {
            let log = self.log();
            let good = log.attempts.iter().filter(|attempt| attempt.succeeded());
            good.filter_map(|attempt| attempt.number).collect()
        };
        let (list, records) = self.list().await;
        if !list.succeeded() {
            return Err(list.reason());
        }
        let is_missing = |number: &&u64| records.binary_search(number).is_err();
        match acknowledged.iter().find(is_missing) {
            Some(number) => Err(format!(
                "`list` does not print the record {number}, which `write` acknowledged"
            )),
            None => Ok(()),
        }
    }

    async fn list_final_records(&self, limit: Duration) {
        let wait = Wait::new(limit, LIST_INTERVAL);
        loop {
            let (attempt, records) = self.list().await;
            if attempt.succeeded() || !wait.pause_for_retry().await {
                self.log().others.push(Line::List { attempt, records });
                return;
            }
        }
    }

    /// Waits for the result of an attempt that started at `since` or later.
    async fn await_attempt(&self, since: Moment) {
        let spec = self.spec();
        let limit = MOVE_TIMEOUT + spec.interval() + spec.time_limit();
        let wait = Wait::new(limit, POLL_INTERVAL);
        while !self.has_attempt_since(since) && wait.pause_for_retry().await {}
    }

    fn has_attempt_since(&self, since: Moment) -> bool {
        let log = self.log();
        let mut attempts = log.attempts.iter();
        attempts.any(|attempt| attempt.start >= since && attempt.is_observed())
    }
}

fn definition(spec: &CheckSpec) -> Definition {
    let program = spec.exec.first().or(spec.ledger.write.first());
    let target = match (&spec.http, &spec.tcp) {
        (Some(url), _) => url.to_string(),
        (None, Some(address)) => address.to_string(),
        (None, None) => without_credentials(program.map_or("", String::as_str)),
    };
    Definition {
        name: spec.name.clone(),
        kind: spec.kind().to_owned(),
        target,
        every_ms: ms(spec.interval()),
        timeout_ms: ms(spec.time_limit()),
        budget_ms: spec.budget.map(|budget| ms(budget.0)),
        failures: spec.failures,
    }
}
