//! Selects scenarios, sets up the clusters that they share, and runs them.

use std::error::Error;
use std::process::ExitCode;
use std::sync::{Arc, mpsc};

use futures::future::LocalBoxFuture;
use regent::cli::interrupt;
use regent::cli::show::{OutputFormat, Show};
use regent::config::Driver;
use regent::event::{Events, chain};
use regent::infra::host_checks::{self, Finding, State};
use regent::infra::lab::Lab;
use regent::store::image::NodeImage;
use tokio_util::sync::CancellationToken;

use crate::harness::bench;
use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::lanes::{self, Anchor, MACHINE};
use crate::harness::long_suite;
use crate::harness::place::{self, Place};
use crate::harness::program::Program;
use crate::harness::runner_tests;
use crate::harness::tally::Tally;
use crate::harness::turn::Turn;
use crate::scenarios::snapshot::{the_cluster_is_kept, the_cluster_is_put_back};

/// A scenario: its name, and how it runs.
pub struct Scenario {
    pub name: &'static str,
    pub run: How,
}

/// How a scenario runs.
pub enum How {
    /// On container labs of its own, while no other scenario runs.
    Alone(fn(&NodeImage) -> Seen),
    /// Like `Alone`, but `--parallel` runs it next to another scenario. It must not judge timing, and its labs need names
    /// that no other scenario uses. That rules out a `Program`, whose cluster always has the same name.
    Parallel(fn(&NodeImage) -> Seen),
    /// Like `Parallel`, on virtual machines. Skipped if QEMU is not installed.
    Machines(fn(&NodeImage) -> Seen),
    /// Through the `regent` binary, on a cluster that these scenarios share. The first of them creates it.
    Commands(fn(&Program) -> Seen),
    /// On the shared cluster.
    Shared(for<'a> fn(&'a Cluster) -> LocalBoxFuture<'a, Seen>),
}

/// Builds a list of scenarios. Each entry gives a `How` variant and a function, and the scenario takes the function's
/// name.
macro_rules! suite {
    (@name $name:ident) => {
        stringify!($name)
    };
    (@name $module:ident::$($rest:ident)::+) => {
        suite!(@name $($rest)::+)
    };
    (@run Shared $($path:ident)::+) => {
        $crate::harness::runner::How::Shared(|cluster| futures::FutureExt::boxed_local($($path)::+(cluster)))
    };
    (@run $how:ident $($path:ident)::+) => {
        $crate::harness::runner::How::$how($($path)::+)
    };
    ($($how:ident($($path:ident)::+)),+ $(,)?) => {
        &[$($crate::harness::runner::Scenario {
            name: suite!(@name $($path)::+),
            run: suite!(@run $how $($path)::+),
        }),+]
    };
}
pub(crate) use suite;

/// Returns true in the long suite. There, scenarios that also run in CI do more repetitions or cover every variant.
pub fn in_full() -> bool {
    has_flag("--soak")
}

fn has_flag(flag: &str) -> bool {
    std::env::args().any(|arg| arg == flag)
}

/// Runs the scenarios that the arguments select. Long scenarios run only by name or with `--soak`.
pub fn main(all: &'static [Scenario], long: &'static [Scenario]) -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|arg| arg == "--list") {
        for scenario in each(all, long) {
            println!("{}: test", scenario.name);
        }
        return ExitCode::SUCCESS;
    }
    // This fails only if a provider is already installed, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    if let Some(runs) = bench_runs(&args) {
        return match bench::bench(runs) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {}", chain(&*error));
                ExitCode::FAILURE
            }
        };
    }
    let mut chosen = choose(all, long, &args);
    if chosen.is_empty() {
        eprintln!("no scenario has a name with {args:?}; --list names them");
        return 2.into();
    }
    if let Some(since) = args.iter().find_map(|arg| arg.strip_prefix("--since=")) {
        chosen.retain(|scenario| !long_suite::has_passed_since(scenario.name, since));
        println!("scenarios yet to pass since {since}: {}", chosen.len());
    }
    long_suite::begin();
    let tally = Tally::new(long);
    if !switched_on("REGENT_VMTEST") {
        runner_tests::run(&tally);
        println!("SKIPPED all scenarios: they create a lab, which takes minutes and needs root");
        println!("`just vmtest WORD` runs some, `just e2e` those of CI; both set REGENT_VMTEST=1");
        tally.not_requested(chosen.len());
    } else if let Some(lacking) = lacking(needs()) {
        for scenario in &chosen {
            tally.skip(scenario.name, &lacking);
        }
    } else if let Err(error) = run_all(&chosen, &tally) {
        tally.error(&*error);
    }
    tally.finish()
}

/// Returns the number of runs that `--bench` requests.
fn bench_runs(args: &[String]) -> Option<usize> {
    let at = args.iter().position(|arg| arg == "--bench")?;
    Some(
        args.get(at + 1)
            .and_then(|runs| runs.parse().ok())
            .unwrap_or(3),
    )
}

/// Returns the scenarios of both suites, without duplicates.
fn each<'s>(all: &'s [Scenario], long: &'s [Scenario]) -> Vec<&'s Scenario> {
    let further = long.iter().filter(|scenario| !has(all, scenario.name));
    all.iter().chain(further).collect()
}

fn has(suite: &[Scenario], name: &str) -> bool {
    suite.iter().any(|scenario| scenario.name == name)
}

fn choose<'s>(all: &'s [Scenario], long: &'s [Scenario], args: &[String]) -> Vec<&'s Scenario> {
    if args.iter().any(|arg| arg == "--all") {
        return all.iter().collect();
    }
    let words: Vec<_> = args.iter().filter(|arg| !arg.starts_with('-')).collect();
    if words.is_empty() {
        return match in_full() {
            true => long.iter().collect(),
            false => all.iter().take(1).collect(),
        };
    }
    let all = if in_full() { &[] } else { all };
    let mut chosen = each(all, long);
    chosen.retain(|scenario| {
        words
            .iter()
            .any(|word| scenario.name.contains(word.as_str()))
    });
    chosen
}

/// Checks this machine for a lab's prerequisites.
fn needs() -> Vec<Finding> {
    let (state, store) = place::directories();
    host_checks::examine(&state, &store)
}

/// Describes the missing prerequisites, if there are any.
fn lacking(findings: Vec<Finding>) -> Option<String> {
    let lacking: Vec<_> = findings
        .into_iter()
        .filter_map(|finding| match finding.state {
            State::Missing { what, mend } => Some(format!("{what} ({mend})")),
            State::Fine { .. } | State::Doubtful { .. } => None,
        })
        .collect();
    (!lacking.is_empty()).then(|| format!("lacks what a lab needs: {}", lacking.join("; ")))
}

/// The clusters with which runners take [turns](Turn).
const SHARED: &str = "shared";
const COMMANDS: &str = "commands";

/// A scenario that creates its own labs, and the kind of their nodes.
type OwnLab = (&'static str, fn(&NodeImage) -> Seen, Driver);

/// Work that one lane does from start to end.
enum Job {
    OwnLab(OwnLab),
    Commands(Vec<ByCommand>),
    /// The sender is dropped once the main scenario, which judges timing, has ended.
    Shared(Vec<OnCluster>, mpsc::Sender<()>),
}

/// The state that all jobs of a run share.
struct Run<'a> {
    place: Place,
    show: Show,
    interrupted: CancellationToken,
    tally: &'a Tally,
}

/// Runs the `Alone` scenarios, then the others: one at a time, or in two lanes with `--parallel`.
fn run_all(scenarios: &[&'static Scenario], tally: &Tally) -> Result<(), Box<dyn Error>> {
    let interrupted = interrupt::listen(false)?;
    let show = Show::start(OutputFormat::choose(false))?;
    let place = Place::open(&show.events())?;
    // Delete any cluster that an earlier run kept, but not the one that another runner is using.
    if let Some(_turn) = Turn::try_take(SHARED)? {
        Lab::down(&place.paths, &show.events())?;
    }
    let run = Run {
        place,
        show,
        interrupted,
        tally,
    };
    let (mut alone, mut jobs) = (Vec::new(), Vec::new());
    let (mut shared, mut commands) = (Vec::new(), Vec::new());
    for Scenario { name, run } in scenarios {
        match *run {
            How::Alone(run) => alone.push(Job::OwnLab((name, run, Driver::Lxc))),
            How::Parallel(run) => jobs.push(Job::OwnLab((name, run, Driver::Lxc))),
            How::Machines(run) => match lacking(host_checks::for_machines()) {
                Some(lacking) => tally.skip(name, &lacking),
                None => jobs.push(Job::OwnLab((name, run, Driver::Qemu))),
            },
            How::Commands(run) => commands.push((*name, run)),
            How::Shared(run) => shared.push((*name, run)),
        }
    }
    let (timed, timed_ended) = mpsc::channel();
    let commands = (!commands.is_empty()).then_some(Job::Commands(commands));
    let shared = (!shared.is_empty()).then_some(Job::Shared(shared, timed));
    let work = |job| run.job(job);
    lanes::run(alone, None, work)?;
    if has_flag("--parallel") && !in_full() && !run.interrupted.is_cancelled() {
        let anchor = Anchor::start(&run.place.image)?;
        // The longest jobs start first, so that both lanes end at about the same time.
        let jobs = shared.into_iter().chain(commands).chain(jobs);
        lanes::run(jobs.collect(), Some(timed_ended), work)?;
        run.scenario("the_host_is_unchanged", || anchor.end());
    } else {
        jobs.extend(commands.into_iter().chain(shared));
        lanes::run(jobs, None, work)?;
    }
    match run.interrupted.is_cancelled() {
        true => Err("interrupted".into()),
        false => Ok(()),
    }
}

impl Run<'_> {
    fn events(&self) -> Events {
        self.show.events()
    }

    fn job(&self, job: Job) {
        if self.interrupted.is_cancelled() {
            return;
        }
        match job {
            Job::OwnLab((name, run, driver)) => {
                self.scenario(name, || {
                    guarded(run, &self.place.image_of(driver, &self.events())?)
                });
            }
            Job::Commands(scenarios) => {
                if let Err(error) = self.by_command(&scenarios) {
                    self.tally.error(&*error);
                }
            }
            Job::Shared(scenarios, timed) => match Turn::take(SHARED, &self.interrupted) {
                Ok(_turn) => self.shared(&scenarios, timed),
                Err(error) => self.tally.error(&*error),
            },
        }
    }

    /// Runs one scenario and records its result. Returns true if it passed.
    fn scenario(&self, name: &str, run: impl FnOnce() -> Seen) -> bool {
        let _running = MACHINE.share();
        self.tally.record(name, || {
            let result = run();
            self.show.flush();
            result
        })
    }

    /// Runs the `Commands` scenarios, then deletes their cluster. After a failure the next scenario gets the cluster as it
    /// was after the first one that passed, or creates a new one if none has.
    fn by_command(&self, scenarios: &[ByCommand]) -> Result<(), Box<dyn Error>> {
        let _turn = Turn::take(COMMANDS, &self.interrupted)?;
        let program = Program::new()?;
        let passes = |(name, run): ByCommand| self.scenario(name, || run(&program));
        let (mut passed, mut kept) = (None, false);
        for scenario in scenarios {
            match passed {
                _ if self.interrupted.is_cancelled() => {}
                Some(true) if !kept => kept = passes(KEPT),
                Some(false) => {
                    passes(if kept { PUT_BACK } else { DOWN });
                }
                _ => {}
            }
            if self.interrupted.is_cancelled() {
                break;
            }
            passed = Some(passes(*scenario));
        }
        passes(DOWN);
        Ok(())
    }

    /// Runs the `Shared` scenarios, then deletes their cluster unless it is kept for debugging.
    fn shared(&self, scenarios: &[OnCluster], timed: mpsc::Sender<()>) {
        let passed = self.on_cluster(scenarios, timed).unwrap_or_else(|error| {
            self.tally.error(&*error);
            false
        });
        if !passed && keep() {
            println!("{}", way_in());
            return;
        }
        self.scenario("nothing_is_left", || {
            Lab::down(&self.place.paths, &self.events())?;
            Ok("the lab is down".to_owned())
        });
    }

    /// Creates the shared cluster, which counts as a scenario, and runs the others on it. Returns true if all passed.
    fn on_cluster(
        &self,
        scenarios: &[OnCluster],
        timed: mpsc::Sender<()>,
    ) -> Result<bool, Box<dyn Error>> {
        let (place, interrupted) = (&self.place, &self.interrupted);
        // Another runner may have kept its cluster since this one started.
        Lab::down(&place.paths, &self.events())?;
        let lab = Arc::new(Lab::enter(&place.paths, &place.plan, &self.events())?);
        let runtime = lab.runtime()?;
        lab.enter_network()?;
        let cluster = runtime.block_on(Cluster::new(place, lab, &self.events()));
        let result = cluster.map(|cluster| {
            let created = self.scenario("from_one_file_to_a_cluster", || {
                runtime.block_on(unless(interrupted, cluster.up()))?;
                let nodes = place.plan.nodes.len();
                Ok(format!("{nodes} nodes, every check holds"))
            });
            let (mut passed, mut timed) = (created, Some(timed));
            for (name, run) in scenarios {
                if !created || interrupted.is_cancelled() || (!passed && keep()) {
                    break;
                }
                passed &= self.scenario(name, || {
                    runtime.block_on(unless(interrupted, async {
                        cluster.is_as_planned().await?;
                        let seen = run(&cluster).await?;
                        // A scenario that leaves the cluster unhealthy fails, not the next one.
                        cluster.healthy(RECOVERED).await?;
                        Ok(seen)
                    }))
                });
                drop(timed.take());
            }
            // Connections may spawn tasks as they close.
            runtime.block_on(async { drop(cluster) });
            passed
        });
        // A hanging libvirt call must not block the process.
        runtime.shutdown_background();
        result
    }
}

/// Runs a scenario and turns a panic into a failure, so that the other scenarios still run.
fn guarded(run: fn(&NodeImage) -> Seen, image: &NodeImage) -> Seen {
    std::panic::catch_unwind(|| run(image))
        .unwrap_or_else(|_| Err("an assertion does not hold, see above".into()))
}

/// A scenario that uses the `regent` binary.
type ByCommand = (&'static str, fn(&Program) -> Seen);

/// The steps that snapshot, restore and delete the cluster of the `Commands` scenarios.
const KEPT: ByCommand = ("the_cluster_is_kept", the_cluster_is_kept);
const PUT_BACK: ByCommand = ("the_cluster_is_put_back", the_cluster_is_put_back);
const DOWN: ByCommand = ("case_down_time", Program::down_at_once);

/// A scenario on the shared cluster.
type OnCluster = (
    &'static str,
    for<'a> fn(&'a Cluster) -> LocalBoxFuture<'a, Seen>,
);

/// Awaits `work` unless the user interrupts.
async fn unless<T>(
    interrupted: &CancellationToken,
    work: impl Future<Output = Result<T, Box<dyn Error>>>,
) -> Result<T, Box<dyn Error>> {
    tokio::select! {
        result = work => result,
        () = interrupted.cancelled() => Err("interrupted".into()),
    }
}

/// Whether to keep the cluster when a scenario failed.
pub fn keep() -> bool {
    switched_on("REGENT_KEEP")
}

fn switched_on(variable: &str) -> bool {
    std::env::var(variable).is_ok_and(|value| !matches!(value.as_str(), "" | "0"))
}

fn way_in() -> String {
    let regent = format!("{} -f {}", env!("CARGO_BIN_EXE_regent"), place::FILE);
    format!(
        "\nREGENT_KEEP: the cluster is still running. To inspect it:\n  {regent} status\n  {regent} ssh m1\n  {regent} kubectl get pods -A\nTo remove it:\n  {regent} down"
    )
}
