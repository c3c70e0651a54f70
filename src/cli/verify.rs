//! `regent verify`

mod failure;
pub(super) mod fault;

use camino::{Utf8Path, Utf8PathBuf};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use regent_model::config::Limit;
use regent_model::name::{ClusterName, SnapshotName};
use regent_verify::{self as verify, Ruling, Scenario, Shard, Verdict};
use serde_json::json;

use self::fault::FaultArgs;
use super::args::{output, parse_as_in_file};
use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops as ops;
use regent_ops::verify::matrix::{self, Source};
use regent_ops::verify::series::{self, SeriesUpdate};
use regent_ops::verify::{Options, Run};

/// The longest outage that a command or a period of maintenance may cause.
pub(super) const DEFAULT_BUDGET: &str = "2s";

/// Inject a fault under load, measure the outage, and give a verdict
///
/// By default, regent cuts the power of the etcd leader's node, and later starts the node again. With `--during`, it
/// measures a command instead of a fault. Each run leaves its evidence and an HTML report. `--verbose` also prints the
/// observations as they happen, and all measurements.
///
/// The exit code is 0 for `pass`, and 1 for `fail` or `void`. A run fails if it exceeds a budget, breaks an invariant,
/// or ends while a node or Service is down. It is void if it proves nothing: the fault did not take effect, the load was
/// too low, the cluster was already unhealthy, or other work on this machine slowed the cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent verify                             cut the power of the etcd leader's node
  regent verify --target any-worker         cut the power of a worker
  regent verify --target pod:shop/app=web   cut the power of an application's node
  regent verify --target virtual-ip-holder  cut the power of the active load balancer
  regent verify --target control-plane      check that the whole control plane recovers by itself
  regent verify --fault pause --target m2   freeze one node
  regent verify --times 10                  run ten times, and summarize
  regent verify --times 30 --save base.json     record a baseline
  regent verify --times 10 --against base.json  fail on a regression from that baseline
  regent verify --during 'regent up'        measure the outage of applying cluster.yaml
  regent verify --matrix                    run 20 faults, each with an expected result
  regent verify --matrix all                run more than 60
  regent verify --matrix twins              run faults on twins, such as during an upgrade
  regent verify --judge evidence/RUN        recompute the verdict of an earlier run")]
pub struct Verify {
    #[command(flatten)]
    fault: FaultArgs,
    /// Do not revert the fault at the end
    #[arg(long)]
    no_heal: bool,
    /// Number of runs; stops at the first that does not pass, except with `--save` or `--against`
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Repeat each void run up to this many times; a failed run is never repeated
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with_all = ["no_heal", "during", "judge"])]
    retry_void: u32,
    /// Save the measurements as a baseline for `--against`; void runs are repeated a limited number of times
    #[arg(long, value_name = "FILE", value_parser = output)]
    save: Option<Utf8PathBuf>,
    /// Compare with a baseline, and fail on a statistically significant regression
    #[arg(long, value_name = "FILE")]
    against: Option<Utf8PathBuf>,
    /// Directory for the evidence; each run gets a subdirectory
    #[arg(long, value_name = "DIR", default_value = "evidence")]
    out: Utf8PathBuf,
    /// Measure this shell command instead of a fault; it runs in the current directory and may change the cluster
    #[arg(
        long,
        value_name = "COMMAND",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with_all = ["faults", "no_heal", "times", "save", "against"]
    )]
    during: Option<String>,
    /// Longest outage that the `--during` command may cause; with `0s` no request may fail
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = parse_as_in_file::<Limit>,
        default_value = DEFAULT_BUDGET,
        requires = "during"
    )]
    budget: Limit,
    /// Time limit for the `--during` command
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = parse_as_in_file::<Limit>,
        default_value = "30m",
        requires = "during"
    )]
    timeout: Limit,
    /// Run a matrix of faults and targets, and compare each result with the expected one
    ///
    /// Without a value, runs the short part of the built-in matrix (docs/matrix.yaml); `all` runs all of it. `twins`
    /// runs docs/matrix-twins.yaml on twins, for which the cluster need not be running. Any other value is a file.
    #[arg(long, value_name = "FILE", num_args = 0..=1, group = "cells", conflicts_with_all = ["faults", "no_heal", "times", "save", "against", "during"])]
    matrix: Option<Option<Utf8PathBuf>>,
    /// Run only one part of the matrix, such as `1/4`
    #[arg(long, value_name = "PART", requires = "matrix")]
    shard: Option<Shard>,
    /// Continue the unfinished matrix in this directory
    #[arg(long, value_name = "DIR", group = "cells", conflicts_with_all = ["faults", "no_heal", "times", "save", "against", "during", "out"])]
    resume: Option<Utf8PathBuf>,
    /// If a run of a matrix leaves the cluster unhealthy, restore this snapshot instead of repairing it; this discards
    /// the lab's current state
    #[arg(long, value_name = "SNAPSHOT", requires = "cells")]
    restore: Option<SnapshotName>,
    /// The cluster's name, as consent on servers; without it, regent asks at a terminal and otherwise refuses
    #[arg(long, value_name = "CLUSTER", conflicts_with = "judge")]
    i_know_this_is: Option<ClusterName>,
    /// Recompute the verdict from the evidence in this directory; needs no cluster
    #[arg(long, value_name = "DIR", conflicts_with_all = ["faults", "no_heal", "times", "save", "against", "out", "during", "matrix", "resume"])]
    judge: Option<Utf8PathBuf>,
}

impl Verify {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if let Some(directory) = &self.judge {
            // The report in that directory shows the original verdict, so it is not mentioned.
            return show_verdict(context, &verify::evaluate(directory)?, None);
        }
        if !context.global.verbose {
            context.show.hide_observations();
        }
        let (session, source) = (context.session(), self.matrix_source());
        let options = Options {
            out: self.out,
            confirmed: self.i_know_this_is,
            timeout: self.timeout,
            void_retries: self.retry_void,
        };
        if let Some(source) = source {
            let request = matrix::Request {
                source,
                shard: self.shard,
                restore: self.restore,
            };
            let (matrix, passed) = matrix::run(&session, &options, &request)?;
            context.print(&matrix.text(), &matrix)?;
            return Ok(Outcome::of(passed));
        }
        if let Some(command) = &self.during {
            let run = ops::verify::command(&session, &options, command, self.budget)?;
            return show_run(context, &run);
        }
        let request = series::Request {
            scenario: Scenario {
                heal: !self.no_heal,
                ..self.fault.scenario()
            },
            times: usize::try_from(self.times).unwrap_or(usize::MAX),
            save: self.save,
            against: self.against,
        };
        let passed = series::run(&session, &options, request, |update| match update {
            SeriesUpdate::Run(run) => show_run(context, run).map(drop),
            SeriesUpdate::Series(series) => context.print(&format!("\n{}", series.text()), series),
            SeriesUpdate::Comparison {
                regressions,
                of_checks,
                slower,
            } => {
                let all = regressions.iter().map(|one| json!(one));
                let all: Vec<_> = all.chain(of_checks.iter().map(|one| json!(one))).collect();
                context.print(
                    &verify::format_regressions(regressions, of_checks, slower),
                    &all,
                )
            }
        })?;
        Ok(Outcome::of(passed))
    }

    fn matrix_source(&self) -> Option<Source> {
        if let Some(directory) = &self.resume {
            return Some(Source::Resume(directory.clone()));
        }
        Some(match self.matrix.as_ref()? {
            None => Source::Short,
            Some(name) if name == "all" => Source::All,
            Some(name) if name == "twins" => Source::Twins,
            Some(path) => Source::File(path.clone()),
        })
    }
}

pub(super) fn show_run(context: &Context, run: &Run) -> Result<Outcome, Failure> {
    show_verdict(context, &run.verdict, Some(&run.directory))
}

/// Prints the verdict first and last. In between are a short table, or with `--verbose` all measurements, and the path
/// of the report in `directory`.
fn show_verdict(
    context: &Context,
    verdict: &Verdict,
    directory: Option<&Utf8Path>,
) -> Result<Outcome, Failure> {
    let body = match context.global.verbose {
        true => verify::summary(verdict),
        false => verify::short_summary(verdict),
    };
    // The report's path goes before the headline that `brief` repeats at its end.
    let last_line = format!("\n{}\n", verify::headline(verdict));
    let mut text = format!(
        "{}\n",
        body.strip_suffix(&last_line).unwrap_or(&body).trim_end()
    );
    if let Some(directory) = directory {
        text += &format!("\n  report: {directory}/report.html\n");
    }
    if verdict.verdict == Ruling::Void {
        text += "  hint: a void run proves nothing; remove the cause, and run it again\n";
    }
    text += &last_line;
    context.print(&text, verdict)?;
    Ok(Outcome::of(verdict.verdict == Ruling::Pass))
}
