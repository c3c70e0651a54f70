//! Runs journeys: those that need the machine to themselves first, then the others two at a time.

pub mod journey;
pub mod lanes;
mod selection;
mod tally;
mod tests;

use std::cmp::Reverse;
use std::process::ExitCode;
use std::sync::{Mutex, mpsc};

use clap::Parser;
use regent_cli::interrupt;
use regent_infra::host_checks::{self, State};
use tokio_util::sync::CancellationToken;

use self::journey::{Journey, Observer, Step, Suite};
use self::lanes::{Anchor, MACHINE};
use self::selection::{Chosen, Part};
use self::tally::Tally;
use crate::harness::check::Result;
use crate::harness::third_party::CACHE;
use crate::harness::workspace::Workspace;
use crate::harness::{reports, seed, store};

/// Runs scenarios on real clusters.
#[derive(Parser)]
struct Options {
    /// Run the steps of these suites
    #[arg(long, required = true, value_delimiter = ',')]
    suite: Vec<Suite>,
    /// Run only the journeys with these names, and the steps with these words in their names
    words: Vec<String>,
    /// Run only one part, such as `2/5`
    #[arg(long)]
    part: Option<Part>,
    /// Print the journeys and steps instead of running them
    #[arg(long)]
    list: bool,
    /// Leave the fixture of a failed journey running
    #[arg(long, env = "REGENT_KEEP", value_parser = clap::builder::FalseyValueParser::new())]
    keep: bool,
    /// Continue on a kept fixture, after the steps that have passed; implies --keep
    #[arg(long)]
    resume: bool,
}

pub fn main(all: &[Journey]) -> ExitCode {
    // `cargo test` passes its filters to every test program.
    if !std::env::args().any(|argument| argument.starts_with("--suite")) {
        return tests::run(all);
    }
    let options = Options::parse();
    let mut chosen = selection::choose(all, &options.suite, &options.words);
    if chosen.is_empty() {
        eprintln!(
            "no journey or step has a name with {:?}; --list names them",
            options.words
        );
        return 2.into();
    }
    let mut report = "junit.xml".to_owned();
    if let Some(part) = options.part {
        chosen = part.select(chosen);
        report = format!("junit-{}-of-{}.xml", part.number, part.of);
    }
    if options.list {
        chosen.iter().for_each(list);
        return ExitCode::SUCCESS;
    }
    let tally = Tally::new(Some(reports::path(&report)));
    match missing_prerequisites() {
        Some(missing) => tally.cannot_run(&missing),
        None => run_all(chosen, &options, &tally).unwrap_or_else(|error| tally.error(&*error)),
    }
    tally.finish()
}

fn list(chosen: &Chosen<'_>) {
    println!("{} ({} min)", chosen.journey.name, chosen.journey.minutes);
    for step in [&chosen.journey.fixture].into_iter().chain(chosen.steps()) {
        println!("    {}", step.name);
    }
}

fn missing_prerequisites() -> Option<String> {
    let findings = host_checks::examine(CACHE.into(), &store::path());
    let missing = findings
        .into_iter()
        .filter_map(|finding| match finding.state {
            State::Missing { what, remedy: fix } => Some(format!("{what} ({fix})")),
            State::Fine { .. } | State::Doubtful { .. } => None,
        });
    missing.reduce(|all, next| format!("{all}; {next}"))
}

fn run_all(chosen: Vec<Chosen<'_>>, options: &Options, tally: &Tally) -> Result {
    // This fails only if a provider is already installed, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let interrupted = interrupt::listen(false)?;
    println!("REGENT_SEED={} repeats this run's samples", seed::get());
    store::fill()?;
    if options.suite != [Suite::Ci] {
        store::fill_for_host_nodes()?;
    }

    let travel = |(chosen, quiet): (Chosen<'_>, Option<mpsc::Sender<()>>)| {
        let (quiet, interrupted) = (Mutex::new(quiet), &interrupted);
        let travel = Travel {
            chosen,
            quiet,
            options,
            tally,
            interrupted,
        };
        travel.run().unwrap_or_else(|error| tally.error(&*error));
    };
    let (mut alone, mut others): (Vec<_>, Vec<_>) =
        chosen.into_iter().partition(|it| it.last_alone().is_some());
    // The second lane starts as soon as the last of these has no further step that must run alone.
    let last = match others.is_empty() {
        true => None,
        false => selection::take_longest_tail(&mut alone),
    };
    lanes::run(
        alone.into_iter().map(|it| (it, None)).collect(),
        None,
        travel,
    )?;

    // The longest start first, so that both lanes end at about the same time.
    others.sort_by_key(|it| Reverse(it.cost()));
    let (quiet, quiet_has_ended) = mpsc::channel();
    let last = last.map(|it| (it, Some(quiet)));
    let jobs: Vec<_> = last
        .into_iter()
        .chain(others.into_iter().map(|it| (it, None)))
        .collect();
    if jobs.len() < 2 || interrupted.is_cancelled() {
        lanes::run(jobs, None, travel)?;
    } else {
        let anchor = Anchor::start()?;
        lanes::run(jobs, Some(quiet_has_ended), travel)?;
        tally.record("runner", "the_host_is_unchanged", || anchor.end());
    }
    match interrupted.is_cancelled() {
        true => Err("interrupted".into()),
        false => Ok(()),
    }
}

/// One run of a journey.
struct Travel<'a> {
    chosen: Chosen<'a>,
    /// Dropping the sender starts the second lane.
    quiet: Mutex<Option<mpsc::Sender<()>>>,
    options: &'a Options,
    tally: &'a Tally,
    interrupted: &'a CancellationToken,
}

impl Travel<'_> {
    fn run(&self) -> Result {
        if self.is_interrupted() {
            return Ok(());
        }
        let Chosen { journey, steps } = &self.chosen;
        let workspace = Workspace::open(journey.name, self.options.resume)?;
        journey.run(steps, &workspace, self);
        workspace.close()
    }
}

impl Observer for Travel<'_> {
    fn run(&self, step: &Step, work: &mut dyn FnMut() -> Result) -> bool {
        let running = MACHINE.share();
        let has_passed = self.tally.record(self.chosen.journey.name, step.name, work);
        drop(running);
        if self
            .chosen
            .last_alone()
            .is_some_and(|last| last.name == step.name)
            && let Ok(mut quiet) = self.quiet.lock()
        {
            *quiet = None;
        }
        has_passed
    }

    fn skip(&self, step: &Step, reason: &str) {
        self.tally.skip(self.chosen.journey.name, step.name, reason);
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted.is_cancelled()
    }

    fn keeps_failures(&self) -> bool {
        self.options.keep || self.options.resume
    }
}
