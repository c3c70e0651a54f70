//! The thread that runs the probes and records their results.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::burst::{Burst, samples_per};
use crate::clock::{Clock, Moment};
use crate::connection::{Connection, raise_open_file_limit};
use crate::cover::{self, Known, Server};
use crate::endpoint::Endpoint;
use crate::history::fate;
use crate::history::{Covered, History, Write};
use crate::kinds::Clients;
use crate::pool::{FOR_EACH, Pool, Trace};
use crate::priority::{cpu_time, take_real_time_priority};
use crate::rate::Load;
use crate::register::Registers;
use crate::sample::{Outcome, Probe, Sample};
use crate::watcher::Watcher;

/// The probes that run on a schedule. The watch samples are derived from the writes.
const SCHEDULED: [Probe; 4] = [
    Probe::NewConnection,
    Probe::ReusedConnection,
    Probe::Read,
    Probe::Write,
];

/// How long to wait for the watches after the last write, on top of the time that a watch needs to detect a broken
/// connection. This is well over the one second after which a delivery counts as bad.
const DRAIN: Duration = Duration::from_secs(5);

/// The parameters of the load.
pub struct Order {
    /// The endpoint that requests go to.
    pub endpoint: Endpoint,
    /// The API servers behind the endpoint.
    pub servers: Vec<Server>,
    /// The namespace for the writes.
    pub namespace: String,
    /// The name of an existing `ConfigMap` in that namespace.
    pub anchor: String,
    /// The resource version at which the watches start.
    pub from: u64,
    /// The prefix of every write's content.
    pub run: String,
    /// The request rate and timeout.
    pub load: Load,
    /// The run's clock.
    pub clock: Clock,
    /// The load stops after this long, even if the run never stops it.
    pub longest: Duration,
}

/// What the probes recorded.
#[derive(Debug, Default)]
pub struct Recording {
    /// Every regular sample, in schedule order.
    pub samples: Vec<Sample>,
    /// The extra samples of [`Probes::sample_densely`], in schedule order.
    pub dense: Vec<Sample>,
    /// The history, without the final contents of the cluster.
    pub history: History,
    /// When the load began.
    pub began: Moment,
    /// When the load stopped sending new requests.
    pub ended: Moment,
    /// The thread's CPU time divided by the duration of the run.
    pub cpu_share: f64,
}

/// Why the probes could not run.
#[derive(Debug, thiserror::Error)]
pub enum ProbesError {
    /// The thread or its runtime could not be created.
    #[error("cannot start the probes' thread")]
    Thread(#[source] io::Error),
    /// The thread could not enter the lab's network.
    #[error("the probes cannot enter the lab's network")]
    Network(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The thread ended unexpectedly.
    #[error("the probes' thread died")]
    Died,
}

/// A handle to the running probes. Dropping it stops the load and discards the recording.
pub struct Probes {
    thread: Option<JoinHandle<Recording>>,
    stop: CancellationToken,
    counts: Arc<Counts>,
    burst: Arc<Burst>,
    clock: Clock,
}

/// Running totals of good and bad samples for each scheduled probe, readable from other threads.
#[derive(Debug, Default)]
struct Counts([(AtomicU64, AtomicU64); SCHEDULED.len()]);

impl Probes {
    /// Starts the load on a new thread, which first calls `enter` to join the right network namespace. Returns once the
    /// load is running.
    pub async fn start<E>(
        order: Order,
        enter: impl FnOnce() -> Result<(), E> + Send + 'static,
    ) -> Result<Self, ProbesError>
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
    {
        raise_open_file_limit();
        let stop = CancellationToken::new();
        let counts = Arc::new(Counts::default());
        let (started, starting) = oneshot::channel();
        let (burst, clock) = (Arc::new(Burst::default()), order.clock);
        let (token, shared) = (stop.clone(), (Arc::clone(&counts), Arc::clone(&burst)));
        let thread = std::thread::Builder::new()
            .name("probes".to_owned())
            .spawn(move || {
                take_real_time_priority();
                let runtime = enter()
                    .map_err(|error| ProbesError::Network(error.into()))
                    .and_then(|()| {
                        let mut builder = tokio::runtime::Builder::new_current_thread();
                        builder.enable_all().build().map_err(ProbesError::Thread)
                    });
                match runtime {
                    Ok(runtime) => {
                        let local = tokio::task::LocalSet::new();
                        let begun = || drop(started.send(Ok(())));
                        local.block_on(&runtime, work(order, token, shared, begun))
                    }
                    Err(error) => {
                        let _ = started.send(Err(error));
                        Recording::default()
                    }
                }
            })
            .map_err(ProbesError::Thread)?;
        starting.await.map_err(|_| ProbesError::Died)??;
        Ok(Self {
            thread: Some(thread),
            stop,
            counts,
            burst,
            clock,
        })
    }

    /// Adds samples between the regular ones, so that each probe starts one every [`DENSE_PERIOD`](crate::DENSE_PERIOD).
    /// That lasts for [`SHORTEST_BURST`](crate::SHORTEST_BURST) and then while requests fail or hang, but for at most
    /// `longest`.
    pub fn sample_densely(&self, longest: Duration) {
        self.burst.start(self.clock.now(), longest);
    }

    /// Returns the numbers of good and bad samples so far for each scheduled probe.
    pub fn counts(&self) -> BTreeMap<Probe, (u64, u64)> {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let counts = SCHEDULED.into_iter().zip(&self.counts.0);
        counts
            .map(|(probe, (good, bad))| (probe, (load(good), load(bad))))
            .collect()
    }

    /// Stops the load and returns the recording. Waits until the last sample has completed or timed out, and the
    /// watches have had time to deliver.
    pub async fn stop(mut self) -> Result<Recording, ProbesError> {
        self.stop.cancel();
        let thread = self.thread.take().ok_or(ProbesError::Died)?;
        let joined = tokio::task::spawn_blocking(move || thread.join()).await;
        joined
            .map_err(|_| ProbesError::Died)?
            .map_err(|_| ProbesError::Died)
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The state that the thread's tasks share.
struct Shared {
    clients: Clients,
    known: Known,
    load: Load,
    clock: Clock,
    counts: Arc<Counts>,
    burst: Arc<Burst>,
    samples: RefCell<Vec<Sample>>,
    dense: RefCell<Vec<Sample>>,
    writes_started: Cell<u32>,
    writes: RefCell<Vec<Write>>,
}

async fn work(
    order: Order,
    stop: CancellationToken,
    (counts, burst): (Arc<Counts>, Arc<Burst>),
    begun: impl FnOnce(),
) -> Recording {
    let (clock, load) = (order.clock, order.load);
    let patience = load.timeout();
    let (mut open, known) =
        cover::connections(&order.endpoint, &order.servers, FOR_EACH, patience).await;
    let covered = covered(&order.servers, &open);
    let first = open.iter_mut();
    let first: Vec<_> = first
        .filter_map(|(name, open)| Some((name.clone(), open.pop()?)))
        .collect();
    let clients = Clients::new(
        order.endpoint,
        &order.namespace,
        order.run,
        &order.anchor,
        &mut open,
    );
    let registers = Rc::new(Registers::new(
        &clients,
        Pool::of(&mut open),
        clock,
        load.timeout(),
    ));
    let watches: Vec<_> = first
        .into_iter()
        .map(|(name, connection)| {
            let watcher = Rc::new(Watcher::new(
                name,
                clients.endpoint.clone(),
                clients.collection.clone(),
                clock,
                load.timeout(),
                order.from,
            ));
            let own = Rc::clone(&watcher);
            let task = tokio::task::spawn_local(async move { own.run(connection).await });
            (watcher, task)
        })
        .collect();
    let shared = Rc::new(Shared {
        clients,
        known,
        load,
        clock,
        counts,
        burst,
        samples: RefCell::default(),
        dense: RefCell::default(),
        writes_started: Cell::default(),
        writes: RefCell::default(),
    });
    begun();

    let began = clock.now();
    let busy = cpu_time();
    let tracker = TaskTracker::new();
    let schedules = SCHEDULED.into_iter().enumerate().map(|(index, probe)| {
        // Stagger the probes, so that they do not delay each other, also during a burst.
        let shortest = load.period() / samples_per(load.period());
        let first = began.after(shortest * index as u32 / SCHEDULED.len() as u32);
        schedule(&shared, &tracker, probe, first, order.longest)
    });
    tokio::select! {
        _ = futures::future::join_all(schedules) => {}
        () = registers.turns(began, load.period(), &tracker) => {}
        () = stop.cancelled() => {}
    }
    let ended = clock.now();
    tracker.close();
    tracker.wait().await;
    drain(&shared, &watches).await;
    let spent = cpu_time().saturating_sub(busy);

    let mut recording = Recording {
        began,
        ended,
        cpu_share: spent.as_secs_f64()
            / node_time::on_host(clock.now().since(began))
                .as_secs_f64()
                .max(1e-3),
        samples: in_schedule_order(shared.samples.take()),
        dense: in_schedule_order(shared.dense.take()),
        history: History {
            covered,
            writes: shared.writes.take(),
            calls: registers.calls(),
            lists: registers.lists(),
            ..History::default()
        },
    };
    let history = &mut recording.history;
    history.writes.sort_by(|a, b| a.name.cmp(&b.name));
    for (watcher, task) in watches {
        task.abort();
        let _ = task.await;
        if let Some(watcher) = Rc::into_inner(watcher) {
            let got = watcher.into_got();
            history.deliveries.extend(got.deliveries);
            history.interruptions.extend(got.interruptions);
        }
    }
    history.deliveries.sort_by_key(|delivery| delivery.at);
    history.interruptions.sort_by_key(|end| end.at);
    recording
}

fn in_schedule_order(mut samples: Vec<Sample>) -> Vec<Sample> {
    samples.sort_by_key(|sample| (sample.scheduled, sample.probe));
    samples
}

/// Counts each server's open connections: the first is for a watch, the rest are for the pools.
fn covered(servers: &[Server], open: &BTreeMap<String, Vec<Connection>>) -> Vec<Covered> {
    let counted = servers.iter().map(|server| {
        let open = open.get(&server.name).map_or(0, Vec::len);
        Covered {
            server: server.name.clone(),
            kept: open.saturating_sub(1),
            watched: open > 0,
        }
    });
    counted.collect()
}

/// Starts a sample at every scheduled time, whether or not earlier samples have completed.
async fn schedule(
    shared: &Rc<Shared>,
    tracker: &TaskTracker,
    probe: Probe,
    first: Moment,
    longest: Duration,
) {
    let turns = (longest.as_secs_f64() * f64::from(shared.load.rate_hz)) as u32;
    let period = shared.load.period();
    let parts = samples_per(period);
    for (turn, part) in (0..turns).flat_map(|turn| (0..parts).map(move |part| (turn, part))) {
        let scheduled = first.after(period * turn + period * part / parts);
        tokio::time::sleep_until(shared.clock.instant(scheduled).into()).await;
        let is_extra = part > 0;
        if !is_extra || shared.burst.is_on(scheduled) {
            tracker.spawn_local(Rc::clone(shared).sample(probe, scheduled, is_extra));
        }
    }
}

impl Shared {
    async fn sample(self: Rc<Self>, probe: Probe, scheduled: Moment, is_extra: bool) {
        let start = self.clock.now();
        self.burst.sent(scheduled);
        let (clients, trace) = (&self.clients, Trace::default());
        let outcome = match probe {
            Probe::NewConnection => self.bounded(clients.new_connection(&trace)).await,
            Probe::ReusedConnection => self.bounded(clients.reused_connection(&trace)).await,
            Probe::Read => self.bounded(clients.read(&trace)).await,
            Probe::Write | Probe::Watch => self.write(start, &trace).await,
        };
        let certificate = trace.certificate.take();
        let sample = Sample {
            probe,
            scheduled,
            start,
            end: self.clock.now(),
            outcome,
            server: certificate.and_then(|it| self.known.get(&it).copied()),
            resent: trace.resent.get(),
        };
        let counts = SCHEDULED.into_iter().zip(&self.counts.0);
        for (_, (good, bad)) in counts.filter(|(scheduled, _)| *scheduled == probe) {
            let count = if sample.bad() { bad } else { good };
            count.fetch_add(1, Ordering::Relaxed);
        }
        if !sample.bad() {
            self.burst.answered(scheduled);
        }
        let samples = if is_extra { &self.dense } else { &self.samples };
        samples.borrow_mut().push(sample);
    }

    async fn write(&self, start: Moment, trace: &Trace) -> Outcome {
        let turn = self.writes_started.get();
        self.writes_started.set(turn.saturating_add(1));
        let name = format!("w-{turn:06}");
        let content = format!("{} {turn}", self.clients.run);
        let write = self.clients.write(&name, &content, trace);
        let (outcome, version) = node_time::timeout(self.load.timeout(), write)
            .await
            .unwrap_or((Outcome::Timeout, None));
        if outcome == Outcome::Good {
            self.clients.acknowledged(&name);
        }
        self.writes.borrow_mut().push(Write {
            name,
            content,
            start,
            end: self.clock.now(),
            fate: fate(outcome, version),
        });
        outcome
    }

    async fn bounded(&self, request: impl Future<Output = Outcome>) -> Outcome {
        let bounded = node_time::timeout(self.load.timeout(), request).await;
        bounded.unwrap_or(Outcome::Timeout)
    }
}

/// Waits until every watch has delivered every acknowledged write, or the timeout expires.
async fn drain<T>(shared: &Shared, watches: &[(Rc<Watcher>, T)]) {
    let complete = async {
        let names: Vec<String> = {
            let writes = shared.writes.borrow();
            let acknowledged = writes
                .iter()
                .filter(|write| matches!(write.fate, crate::history::Fate::Acknowledged(_)));
            acknowledged.map(|write| write.name.clone()).collect()
        };
        for (watcher, _) in watches {
            while !watcher.has_all(&names) {
                node_time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    let longest = shared.load.timeout() + DRAIN;
    let _ = node_time::timeout(longest, complete).await;
}
