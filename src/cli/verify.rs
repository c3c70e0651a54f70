//! `regent verify`

mod consent;
mod matrix;
mod scenario;
mod series;
mod target;

use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::future::join_all;
use jiff::Timestamp;

pub(super) use self::scenario::FaultArgs;
use super::args::{output, spelt};
use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::clients::kubernetes::check_admin_kubeconfig;
use crate::config::Limit;
use crate::infra::fault;
use crate::infra::lab;
use crate::infra::provider::DomainState;
use crate::infra::site::Site;
use crate::name::{ClusterName, NodeName, SnapshotName};
use crate::ops::{LockMode, Opened};
use crate::verify::{self, Matrix, Operation, Ruling, Scenario, Shard, Verdict};

/// Inject a fault under load, measure the outage, and judge
///
/// With `--during` a command takes the fault's place: an upgrade, a node replaced, anything.
///
/// Ends with exit code 0 for the verdict `pass`, 1 for `fail` (a budget or an invariant is broken) and for `void`
/// (the run proves nothing: the fault did not bite, the load was too low, or the cluster was sick before).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent verify                             cut the power of the etcd leader's node
  regent verify --target any-worker         of the worker that runs the most of the test's pods
  regent verify --target virtual-ip-holder  of the load balancer that clients are connected to
  regent verify --target control-plane      of every control-plane node at once: does the cluster come back by itself?
  regent verify --fault pause --target m2   suspend one node
  regent verify --times 10                  ten runs in a row, summed up; ends at the first that is no pass
  regent verify --times 30 --save base.json       and keep what they measured
  regent verify --times 10 --against base.json    is the cluster worse than it was then?
  regent verify --during 'regent up'        what does it cost clients to bring the cluster to what the file says now?
  regent verify --matrix                    twenty faults in a row, and what is expected of each
  regent verify --matrix all                over sixty of them
  regent verify --matrix twins              in twins: other timers, amid a migration or an upgrade
  regent verify --judge evidence/RUN        judge kept evidence again")]
pub struct Verify {
    #[command(flatten)]
    fault: FaultArgs,
    /// Leave the fault in place
    #[arg(long)]
    no_heal: bool,
    /// How many runs in a row; the first that is no pass is the last, but with `--save` and `--against`
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Keep what the runs measured in this file, for `--against`. Those that show nothing are done again, within limits
    #[arg(long, value_name = "FILE", value_parser = output)]
    save: Option<Utf8PathBuf>,
    /// Compare what the runs measure with what is kept in this file; what is worse, and no accident, fails
    #[arg(long, value_name = "FILE")]
    against: Option<Utf8PathBuf>,
    /// Where the evidence goes: one directory a run
    #[arg(long, value_name = "DIR", default_value = "evidence")]
    out: Utf8PathBuf,
    /// No fault but this command, run by `sh` in this directory; it may change the cluster
    #[arg(
        long,
        value_name = "COMMAND",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with_all = ["faults", "no_heal", "times", "save", "against"]
    )]
    during: Option<String>,
    /// Of `--during`: how long any client may be without the cluster; with `0s` no request may fail
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = spelt::<Limit>,
        default_value = "2s",
        requires = "during"
    )]
    budget: Limit,
    /// Of `--during`: how long the command may take
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = spelt::<Limit>,
        default_value = "30m",
        requires = "during"
    )]
    timeout: Limit,
    /// Do what this file says to whom it says, one run each, and compare how the cluster gets over it with what the file expects; with `all`, the
    /// matrix that comes with regent (`docs/matrix.yaml`), and without a file the short part of that; with `twins`, the one that is done to twins of
    /// the cluster, which need not run (`docs/matrix-twins.yaml`)
    #[arg(long, value_name = "FILE", num_args = 0..=1, group = "cells", conflicts_with_all = ["faults", "no_heal", "times", "save", "against", "during"])]
    matrix: Option<Option<Utf8PathBuf>>,
    /// Of `--matrix`: do only this part of it, such as `1/4`
    #[arg(long, value_name = "PART", requires = "matrix")]
    shard: Option<Shard>,
    /// Go on with the matrix in this directory, which was ended early
    #[arg(long, value_name = "DIR", group = "cells", conflicts_with_all = ["faults", "no_heal", "times", "save", "against", "during", "out"])]
    resume: Option<Utf8PathBuf>,
    /// Of `--matrix` and `--resume`: where a run leaves the cluster sick, go on from this snapshot instead of mending it; what the lab has then is gone
    #[arg(long, value_name = "SNAPSHOT", requires = "cells")]
    restore: Option<SnapshotName>,
    /// On servers that exist: the cluster's name, so that nobody does this to the wrong one
    #[arg(long, value_name = "CLUSTER", conflicts_with = "judge")]
    i_know_this_is: Option<ClusterName>,
    /// Judge the evidence in this directory again; no cluster is needed
    #[arg(long, value_name = "DIR", conflicts_with_all = ["faults", "no_heal", "times", "save", "against", "out", "during", "matrix", "resume"])]
    judge: Option<Utf8PathBuf>,
}

impl Verify {
    pub(super) fn run(mut self, context: &Context) -> Result<Outcome, Failure> {
        if let Some(directory) = &self.judge {
            // The report there has the verdict that was given at first.
            return conclude(context, &verify::evaluate(directory)?, None);
        }
        // One that measures does runs again that showed nothing.
        let measures = self.save.is_some() || self.against.is_some();
        if self.no_heal && (self.times > 1 || measures) {
            let failure =
                Failure::usage("`--no-heal` leaves a cluster on which no second run can begin");
            return Err(
                failure.hint("leave out `--times`, `--save` and `--against`, or `--no-heal`")
            );
        }
        if let Some(matrix) = self.matrix()? {
            return self.fill(context, matrix);
        }
        // Its thread must not be in the lab's network.
        let prepared = |command: &String| context.operation(command, &[], self.timeout);
        let operation = self.during.as_ref().map(prepared).transpose()?;
        let mut opened = context.opened(LockMode::Change)?;
        self.fault.target = target::named(self.fault.target.clone(), &opened.plan);
        // Nobody is asked whether he means what cannot be done.
        if operation.is_none()
            && let Some(failure) = target::nobody(&opened.plan, &self.scenario())
        {
            return Err(failure);
        }
        self.begin(context, &mut opened, None)?;
        let Some(operation) = operation else {
            return self.repeat(context, opened);
        };
        reach_what_comes(context, &mut opened)?;
        context.on_opened(opened, async |site| {
            judge_operation(context, &site, &operation, self.budget, &self.out).await
        })
    }

    /// The scenario that was asked for.
    fn scenario(&self) -> Scenario {
        Scenario {
            heal: !self.no_heal,
            ..self.fault.scenario()
        }
    }

    /// Begins on a cluster that is held from start to end: what else changed it meanwhile would be in the verdict.
    fn begin(
        &self,
        context: &Context,
        opened: &mut Opened,
        matrix: Option<&Matrix>,
    ) -> Result<(), Failure> {
        self.check_consent(&context.events(), &opened.plan, matrix)?;
        if let Some(active) = opened.record.faults.first() {
            let lab::ActiveFault {
                node,
                fault,
                revert,
                ..
            } = active;
            return Err(Failure::operation(format!(
                "a fault is in force already: {node}, {fault}"
            ))
            .hint(format!("`{revert}` reverts it")));
        }
        check_admin_kubeconfig(&opened.lab.paths().kubeconfig())?;
        context.with_image(opened)?;
        context.show.record(&opened.lab.paths().events());
        Ok(())
    }
}

/// Has the nodes be reached, too, that a command may add. What is wrong with the file is the command's to say.
fn reach_what_comes(context: &Context, opened: &mut Opened) -> Result<(), Failure> {
    if let Ok(wanted) = context.plan() {
        opened.reach(&wanted)?;
    }
    Ok(())
}

/// Runs a command under load. What it leaves of the cluster, also when it is interrupted, is its own affair.
pub(super) async fn judge_operation(
    context: &Context,
    site: &Site,
    operation: &Operation,
    budget: Limit,
    out: &Utf8Path,
) -> Result<Outcome, Failure> {
    at_rest(context, site).await?;
    let scenario = operation.scenario();
    let out = out.join(verify::run_name(Timestamp::now(), &site.plan, &scenario));
    let verdict = verify::during(site, operation, budget.0, &out).await?;
    if context.interrupt.is_cancelled() {
        let left = format!("the command was ended; what was seen until then is in {out}");
        return Err(Failure::interrupted(left));
    }
    conclude(context, &verdict, Some(&out))
}

/// Does a fault under load, once.
pub(super) async fn judge_fault(
    context: &Context,
    site: &Site,
    scenario: &Scenario,
    out: &Utf8Path,
) -> Result<Outcome, Failure> {
    target::check_possible(site, scenario).await?;
    at_rest(context, site).await?;
    let out = out.join(verify::run_name(Timestamp::now(), &site.plan, scenario));
    let verdict = healed_at_interrupt(context, site, scenario, None, &out).await?;
    conclude(context, &verdict, Some(&out))
}

/// Before a run everything that a run needs must hold within this: after the loss of a worker its pods are on their way
/// for half a minute.
const AT_REST: Duration = Duration::from_secs(120);

/// What an interrupt before a run leaves.
const UNTOUCHED: &str = "the cluster is as it was";

/// Waits until everything that a run needs holds; what is still missing then.
async fn at_rest(context: &Context, site: &Site) -> Result<Vec<String>, Failure> {
    tokio::select! {
        missing = verify::await_preconditions(site, AT_REST) => Ok(missing),
        () = context.interrupt.cancelled() => Err(Failure::interrupted(UNTOUCHED)),
    }
}

/// How long an interrupted run may take to heal what it did and to write down what there is: the start of a node, and a
/// last read that fails.
const WIND_UP: Duration = Duration::from_secs(120);

/// How long one node may take until it is as it was and answers: an emulated machine boots for a minute or more.
const HEAL: Duration = Duration::from_secs(200);

/// Does the scenario. A signal ends it early: the run heals what it did and leaves its evidence; then whatever ran
/// before runs again, as far as that can be had, one node's failure keeping no other from it.
async fn healed_at_interrupt(
    context: &Context,
    site: &Site,
    scenario: &Scenario,
    during: Option<&Operation>,
    out: &Utf8Path,
) -> Result<Verdict, Failure> {
    let before = site.provider.nodes().await?;
    let late = async {
        context.interrupt.cancelled().await;
        tokio::time::sleep(WIND_UP).await;
    };
    let verdict = tokio::select! {
        verdict = verify::run(site, scenario, during, out) => Some(verdict),
        () = late => None,
    };
    if !context.interrupt.is_cancelled() {
        return match verdict {
            Some(verdict) => Ok(verdict?),
            None => Err(Failure::operation("the run did not end")),
        };
    }
    let running = before
        .into_iter()
        .filter(|(_, state)| *state == DomainState::Running);
    let healed = join_all(running.map(|(node, _)| async move {
        let healing = tokio::time::timeout(HEAL, fault::revert(site, &node)).await;
        match healing {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some((node, error.to_string())),
            Err(_) => Some((node, format!("not within {} s", HEAL.as_secs()))),
        }
    }))
    .await;
    Err(interrupted(
        matches!(verdict, Some(Ok(_))).then_some(out),
        healed.into_iter().flatten().collect(),
    ))
}

/// What an interrupted run leaves: its evidence, and the nodes that could not be healed.
fn interrupted(evidence: Option<&Utf8Path>, sick: Vec<(NodeName, String)>) -> Failure {
    let evidence = match evidence {
        Some(out) => format!("what was seen until then is in {out}"),
        None => "there is no evidence of the run".to_owned(),
    };
    if sick.is_empty() {
        return Failure::interrupted(format!("every node that ran before runs again; {evidence}"));
    }
    let failure = Failure::interrupted(evidence);
    sick.into_iter().fold(failure, |failure, (node, why)| {
        failure.hint(format!(
            "{node} could not be healed ({why}): `regent node heal {node}`"
        ))
    })
}

/// Tells a verdict, and where its report is, if it has one.
fn conclude(
    context: &Context,
    verdict: &Verdict,
    out: Option<&Utf8Path>,
) -> Result<Outcome, Failure> {
    let mut text = verify::summary(verdict);
    if let Some(out) = out {
        text.push_str(&format!("  report: {out}/report.html\n"));
    }
    context.print(&text, verdict)?;
    Ok(match verdict.verdict {
        Ruling::Pass => Outcome::Done,
        Ruling::Fail | Ruling::Void => Outcome::NotPassed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One node that cannot be healed keeps no other from it, and is named with what to do.
    #[test]
    fn case_sighup_an_interrupted_run_says_what_it_leaves() {
        let out = Utf8Path::new("evidence/run");
        let clean = interrupted(Some(out), vec![]);
        assert_eq!(
            clean.hints(),
            ["every node that ran before runs again; what was seen until then is in evidence/run"]
        );
        let sick = ["m1", "w2"].map(|node| (node.parse().unwrap(), "no answer".to_owned()));
        let failed = interrupted(None, sick.into());
        assert_eq!(
            failed.hints(),
            [
                "there is no evidence of the run",
                "m1 could not be healed (no answer): `regent node heal m1`",
                "w2 could not be healed (no answer): `regent node heal w2`",
            ]
        );
    }
}
