//! The control loop: observe, plan, act, and repeat.

mod log;
mod pacing;

use regent_infra::lab::{LabPaths, Record};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{Change, ChangeKind, Plan, Reach, difference};

use crate::actions::dispatch::Reconciler;
use crate::actions::{node_settings, outside_dns, server_defaults};
use crate::error::refuse;
use crate::observe::state::{ObservedState, ReconcileProgress};
use crate::operations::backup::{history, offsite};
use crate::operations::{adopted, upgrade};
use crate::planner::decide;
use crate::{Action, ReconcileError, confirm_traffic, lab_services};

/// Whether a run of `up` changed the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster already matched the plan, or regent only had to wait for it.
    Unchanged,
    /// regent changed the cluster.
    Changed,
}

/// The maximum number of rounds. A new cluster takes ten. Each node that leaves, is upgraded in place, or is reset and
/// joins again adds up to four. Needing more means that something keeps undoing an action.
pub(super) fn rounds(wanted: &Plan, recorded: Option<&Plan>) -> usize {
    let recorded = recorded.map_or(0, |plan| plan.nodes.len());
    60 + 4 * (wanted.nodes.len() + recorded)
}

/// The target of the control loop: a real site, or a model of one in tests.
pub(super) trait ReconcileTarget {
    /// The progress that the loop starts with.
    fn begun(&self) -> ReconcileProgress {
        ReconcileProgress::default()
    }
    /// Whether the loop may stop at this state, even if actions remain.
    fn is_enough(&self, _: &ObservedState) -> bool {
        false
    }
    /// Observes the cluster.
    async fn observe(&self) -> Result<ObservedState, ReconcileError>;
    /// Does the work that the actions of a round share, before any of them starts.
    async fn prepare(&self, _: &[Action]) {}
    /// Runs an action, and reports whether it changed anything.
    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError>;
}

/// Refuses a plan that cannot be applied to the lab's running cluster, before anything is changed.
pub fn check_reachable(paths: &LabPaths, wanted: &Plan) -> Result<(), ReconcileError> {
    let Some(record) = Record::read(paths)? else {
        return Ok(());
    };
    let unreachable = unreachable(&record, wanted);
    if !unreachable.is_empty() {
        return Err(ReconcileError::Changed(unreachable));
    }
    let refusal = record
        .plan
        .and_then(|now| adopted::refusal(&now, wanted).or_else(|| upgrade::refusal(&now, wanted)));
    refuse(refusal.into_iter().collect())
}

/// Returns the changes in `wanted` that cannot be applied to a lab's cluster. Changes made by an unfinished `up` may be
/// rolled back.
pub fn unreachable(record: &Record, wanted: &Plan) -> Vec<Change> {
    let mut found = impossible_changes(record.plan.as_ref(), record.target(), wanted);
    let before = record.before();
    if before.is_some_and(|before| before.kubernetes == wanted.kubernetes) {
        found.retain(|change| change.kind != ChangeKind::Version);
    }
    found
}

/// Returns the impossible changes for a cluster that reached `recorded`, and may have started moving to `target`.
fn impossible_changes(
    recorded: Option<&Plan>,
    target: Option<&Plan>,
    wanted: &Plan,
) -> Vec<Change> {
    let never = |plan: &Plan| -> Vec<Change> {
        let changes = difference(plan, wanted).into_iter();
        changes
            .filter(|change| change.reach == Reach::Never)
            .collect()
    };
    let mut found = recorded.map(never).unwrap_or_default();
    // The target's nodes may already exist with the target's settings, but their number can still change. During an
    // upgrade, the record decides when a rollback stops being possible. Until the first `up` has finished, the version
    // cannot change in either direction.
    let begun = target
        .map(|plan| difference(plan, wanted))
        .unwrap_or_default();
    for change in begun {
        let settled = match change.kind {
            ChangeKind::Version | ChangeKind::Encryption => recorded.is_none(),
            ChangeKind::Endpoint | ChangeKind::NodeCount => false,
            // Without a recorded plan, regent cannot tell what the nodes have now.
            ChangeKind::Timers | ChangeKind::NodeSize | ChangeKind::ComponentSettings
                if recorded.is_none() =>
            {
                true
            }
            _ => change.reach == Reach::Never,
        };
        if settled && !found.contains(&change) {
            found.push(change);
        }
    }
    found
}

/// Brings the cluster to the site's plan, and records that plan as the final one.
pub(super) async fn finish(run: &Reconciler<'_>) -> Result<Outcome, ReconcileError> {
    let outcome = reconcile_to_plan(run).await?;
    Box::pin(confirm_traffic(run.site)).await?;
    run.site.lab.record_final_plan(&run.site.plan)?;
    Ok(outcome)
}

/// Brings the cluster to the site's plan, which may be an intermediate step towards another.
pub(super) async fn reconcile_to_plan(run: &Reconciler<'_>) -> Result<Outcome, ReconcileError> {
    let site = run.site;
    check_reachable(site.lab.paths(), &site.plan)?;
    let services = lab_services::ensure(site).await?;
    let recorded = recorded(site)?;
    let outcome = drive(&site.plan, recorded.as_ref(), run).await;
    // Runs even after a failure, so that the nodes that did join become usable.
    let given = Box::pin(node_settings::finish(site)).await;
    let outcome = match (outcome?, given?) {
        (Outcome::Unchanged, Outcome::Unchanged) => services,
        _ => Outcome::Changed,
    };
    let outcome = match Box::pin(outside_dns::ensure(site, recorded.as_ref())).await? {
        Outcome::Unchanged => outcome,
        changed => changed,
    };
    let outcome = match Box::pin(server_defaults::ensure(run)).await? {
        Outcome::Unchanged => outcome,
        changed => changed,
    };
    let outcome = match Box::pin(offsite::share_key(site, recorded.as_ref())).await? {
        Outcome::Unchanged => outcome,
        changed => changed,
    };
    site.lab.record_applied_plan(&site.plan)?;
    Box::pin(history::share(site)).await;
    Ok(outcome)
}

/// Reconciles the site only until its state `is_enough`.
pub(super) async fn reconcile_until(
    run: &Reconciler<'_>,
    is_enough: impl Fn(&ObservedState) -> bool,
) -> Result<Outcome, ReconcileError> {
    let (site, target) = (run.site, Until(run, is_enough));
    let services = lab_services::ensure(site).await?;
    match Box::pin(drive(&site.plan, recorded(site)?.as_ref(), &target)).await? {
        Outcome::Unchanged => Ok(services),
        changed => Ok(changed),
    }
}

/// Reconciles the site only until its API answers.
pub(super) async fn reconcile_until_api_answers(
    run: &Reconciler<'_>,
) -> Result<Outcome, ReconcileError> {
    reconcile_until(run, |observed| observed.api.observation().is_some()).await
}

struct Until<'a, F>(&'a Reconciler<'a>, F);

impl<F: Fn(&ObservedState) -> bool> ReconcileTarget for Until<'_, F> {
    fn begun(&self) -> ReconcileProgress {
        self.0.begun()
    }

    fn is_enough(&self, observed: &ObservedState) -> bool {
        self.1(observed)
    }

    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        self.0.observe().await
    }

    async fn prepare(&self, actions: &[Action]) {
        self.0.prepare(actions).await;
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        self.0.act(action).await
    }
}

/// The plan that was last applied.
pub(super) fn recorded(site: &Site) -> Result<Option<Plan>, ReconcileError> {
    Ok(Record::read(site.lab.paths())?.and_then(|record| record.plan))
}

/// Observes, plans and acts until nothing is left to do. A failure on one node does not stop independent work on the
/// others. All failures are reported at the end.
pub(super) async fn drive(
    wanted: &Plan,
    recorded: Option<&Plan>,
    target: &impl ReconcileTarget,
) -> Result<Outcome, ReconcileError> {
    let mut run = target.begun();
    let mut failed = Vec::new();
    let mut left = Vec::new();
    let mut outcome = Outcome::Unchanged;
    let (rounds, pace) = (
        rounds(wanted, recorded),
        pacing::Pace::of(wanted, recorded.is_none()),
    );
    for round in 1..=rounds {
        let mut observed = match target.observe().await {
            Ok(observed) => observed,
            Err(error) => {
                failed.push((None, error));
                return all(failed).map_or(Ok(outcome), Err);
            }
        };
        if target.is_enough(&observed) {
            return Ok(outcome);
        }
        observed.run = run.clone();
        let decision = decide(wanted, recorded, &observed);
        log::round(round, wanted, &observed, &decision);
        let next = decision.next;
        if next.actions.is_empty() {
            if !next.refusals.is_empty() {
                failed.push((None, ReconcileError::Refused(next.refusals)));
            }
            return match all(failed) {
                Some(error) => Err(error),
                None => Ok(outcome),
            };
        }
        target.prepare(&next.actions).await;
        let results = pace
            .run(wanted, &next.actions, |action| target.act(action))
            .await;
        let mut must_stop = false;
        for (action, result) in next.actions.iter().zip(results) {
            match (result, action.node()) {
                (Ok(done), node) => {
                    if done == Outcome::Changed {
                        outcome = done;
                    }
                    run.record_success(action);
                    // The node will be replaced, so its earlier failures no longer matter.
                    if matches!(action, Action::SetAside(_)) {
                        failed.retain(|(of, _): &(Option<NodeName>, _)| of.as_ref() != node);
                    }
                }
                // Nothing can follow a failed cluster-wide action, or a failure to stop a lost node, which could come
                // back with its old data.
                (Err(error), node) if node.is_none() || matches!(action, Action::SetAside(_)) => {
                    failed.push((node.cloned(), error));
                    must_stop = true;
                }
                (Err(error), node) => {
                    failed.push((node.cloned(), error));
                    run.given_up.extend(node.cloned());
                }
            }
        }
        if must_stop {
            return Err(all(failed).unwrap_or(ReconcileError::Refused(next.refusals)));
        }
        left = next.actions;
    }
    let left: Vec<String> = left.iter().map(ToString::to_string).collect();
    let endless = ReconcileError::NotConverging {
        rounds,
        left: left.join(", "),
    };
    failed.push((None, endless));
    Err(all(failed).unwrap_or_else(|| ReconcileError::Refused(Vec::new())))
}

/// Combines the failures of all nodes into one error.
fn all(failed: Vec<(Option<NodeName>, ReconcileError)>) -> Option<ReconcileError> {
    ReconcileError::all(failed.into_iter().map(|(_, error)| error).collect())
}

#[cfg(test)]
mod tests;
