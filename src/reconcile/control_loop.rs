//! The loop: look, decide, act, look again.

use futures::future::join_all;

use crate::config::Endpoint;
use crate::infra::lab::{LabPaths, Record};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{Change, ENCRYPTION, ENDPOINT, KUBERNETES, Plan, Reach, difference};
use crate::reconcile::actions::dispatch::Reconciler;
use crate::reconcile::actions::{endpoint, node_settings};
use crate::reconcile::error::refuse;
use crate::reconcile::observe::state::{ObservedState, ReconcileProgress};
use crate::reconcile::operations::{adopted, upgrade};
use crate::reconcile::planner::next;
use crate::reconcile::{Action, ReconcileError};

/// What a run of `up` did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster was as planned already, or was on its way there by itself and was waited for.
    Unchanged,
    /// It was brought there.
    Changed,
}

/// How often the loop looks at most. From nothing to a cluster takes ten rounds; a node that leaves, is upgraded where it is, or is cleared away and joins
/// again adds up to four, one after the other. More means that something is undone again and again.
pub(super) fn rounds(wanted: &Plan, recorded: Option<&Plan>) -> usize {
    let recorded = recorded.map_or(0, |plan| plan.nodes.len());
    60 + 4 * (wanted.nodes.len() + recorded)
}

/// What the loop works on: the site, or in tests a model of it.
pub(super) trait Worked {
    /// What is known before the first look.
    fn begun(&self) -> ReconcileProgress {
        ReconcileProgress::default()
    }
    /// Whether what was seen is all that was asked for, whatever is left to do.
    fn is_enough(&self, _: &ObservedState) -> bool {
        false
    }
    /// Looks.
    async fn look(&self) -> Result<ObservedState, ReconcileError>;
    /// Carries out an action; whether that changed anything.
    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError>;
}

/// Refuses a plan that the lab's running cluster cannot become, before anything is touched.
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

/// Returns what of `wanted` a lab's cluster cannot become. What an `up` that did not end well had changed may be taken back.
pub fn unreachable(record: &Record, wanted: &Plan) -> Vec<Change> {
    let mut found = beyond(record.plan.as_ref(), record.target(), wanted);
    let before = record.before();
    if before.is_some_and(|before| before.kubernetes == wanted.kubernetes) {
        found.retain(|change| change.key != KUBERNETES);
    }
    found
}

/// The same for a cluster that was brought to `recorded`, and perhaps on from there towards `target`.
fn beyond(recorded: Option<&Plan>, target: Option<&Plan>, wanted: &Plan) -> Vec<Change> {
    let never = |plan: &Plan| -> Vec<Change> {
        let changes = difference(plan, wanted).into_iter();
        changes
            .filter(|change| change.reach == Reach::Never)
            .collect()
    };
    let mut found = recorded.map(never).unwrap_or_default();
    // Its nodes may be there, made as it says; only that they are there is no promise yet. On the way to another version the record
    // says from when on there is none back; before the first cluster is whole there is none forward either.
    let begun = target
        .map(|plan| difference(plan, wanted))
        .unwrap_or_default();
    for change in begun {
        let settled = match &*change.key {
            KUBERNETES | ENCRYPTION => recorded.is_none(),
            ENDPOINT => false,
            // Who is to be made anew for it is known by the record.
            key if recorded.is_none() && is_made_with(key) => true,
            key => !key.ends_with(".count") && change.reach == Reach::Never,
        };
        if settled && !found.contains(&change) {
            found.push(change);
        }
    }
    found
}

/// Whether a key of the file says what nodes are made with.
fn is_made_with(key: &str) -> bool {
    key.ends_with("memory") || key.ends_with("cpus") || key.starts_with("kubeadm.")
}

/// Brings the cluster to what the plan of a run's site says.
pub(super) async fn finish(run: &Reconciler<'_>) -> Result<Outcome, ReconcileError> {
    let outcome = bring(run).await?;
    run.site.lab.brought_to(&run.site.plan)?;
    Ok(outcome)
}

/// The same on the way to another plan.
pub(super) async fn bring(run: &Reconciler<'_>) -> Result<Outcome, ReconcileError> {
    let site = run.site;
    check_reachable(site.lab.paths(), &site.plan)?;
    site.provider.ensure_network().await?;
    let recorded = recorded(site)?;
    let outcome = drive(&site.plan, recorded.as_ref(), run).await;
    // Also where something else is wrong: whoever has come is used.
    let given = Box::pin(node_settings::finish(site)).await;
    let outcome = match (outcome?, given?) {
        (Outcome::Unchanged, given) => given,
        (changed, _) => changed,
    };
    if site.plan.endpoint == Endpoint::None {
        endpoint::forget_saved(site)?;
    }
    site.lab.came_to(&site.plan)?;
    Ok(outcome)
}

/// Works on a run's site until its API answers.
pub(super) async fn until_it_answers(
    run: &Reconciler<'_>,
    recorded: Option<&Plan>,
) -> Result<Outcome, ReconcileError> {
    Box::pin(drive(&run.site.plan, recorded, &UntilItAnswers(run))).await
}

struct UntilItAnswers<'a>(&'a Reconciler<'a>);

impl Worked for UntilItAnswers<'_> {
    fn begun(&self) -> ReconcileProgress {
        self.0.begun()
    }

    fn is_enough(&self, world: &ObservedState) -> bool {
        world.api.seen().is_some()
    }

    async fn look(&self) -> Result<ObservedState, ReconcileError> {
        self.0.look().await
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        self.0.act(action).await
    }
}

/// The plan that the cluster was last brought to.
pub(super) fn recorded(site: &Site) -> Result<Option<Plan>, ReconcileError> {
    Ok(Record::read(site.lab.paths())?.and_then(|record| record.plan))
}

/// Looks, decides and acts until there is nothing left to do. What fails on one node does not keep the others from what
/// they can do without it; all that failed is told at the end.
pub(super) async fn drive(
    wanted: &Plan,
    recorded: Option<&Plan>,
    worked: &impl Worked,
) -> Result<Outcome, ReconcileError> {
    let mut run = worked.begun();
    let mut failed = Vec::new();
    let mut left = Vec::new();
    let mut outcome = Outcome::Unchanged;
    let rounds = rounds(wanted, recorded);
    for _ in 0..rounds {
        let mut world = match worked.look().await {
            Ok(world) => world,
            Err(error) => {
                failed.push((None, error));
                return all(failed).map_or(Ok(outcome), Err);
            }
        };
        if worked.is_enough(&world) {
            return Ok(outcome);
        }
        world.run = run.clone();
        let next = next(wanted, recorded, &world);
        if next.actions.is_empty() {
            if !next.refusals.is_empty() {
                failed.push((None, ReconcileError::Refused(next.refusals)));
            }
            return match all(failed) {
                Some(error) => Err(error),
                None => Ok(outcome),
            };
        }
        let results = join_all(next.actions.iter().map(|action| worked.act(action))).await;
        let mut hopeless = false;
        for (action, result) in next.actions.iter().zip(results) {
            match (result, action.node()) {
                (Ok(done), node) => {
                    if done == Outcome::Changed {
                        outcome = done;
                    }
                    run.after(action);
                    // What had failed on it is over, and so is the node.
                    if matches!(action, Action::SetAside(_)) {
                        failed.retain(|(of, _): &(Option<NodeName>, _)| of.as_ref() != node);
                    }
                }
                // The whole cluster's, or somebody may come back who was given up: nothing else can follow.
                (Err(error), node) if node.is_none() || matches!(action, Action::SetAside(_)) => {
                    failed.push((node.cloned(), error));
                    hopeless = true;
                }
                (Err(error), node) => {
                    failed.push((node.cloned(), error));
                    run.given_up.extend(node.cloned());
                }
            }
        }
        if hopeless {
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

/// All that failed, on whichever node.
fn all(failed: Vec<(Option<NodeName>, ReconcileError)>) -> Option<ReconcileError> {
    ReconcileError::all(failed.into_iter().map(|(_, error)| error).collect())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::config::Memory;
    use crate::plan::NodeRole;
    use crate::plan::derive::tests::planned;
    use crate::reconcile::observe::state::Inside;
    use crate::reconcile::operations::upgrade::tests::of;
    use crate::reconcile::planner::after_up;

    fn plan(workers: u8, memory: u64) -> Plan {
        planned(|spec| {
            spec.workers.count = workers;
            spec.load_balancer.memory = Memory::gib(memory);
        })
    }

    /// The version on record is the cluster's, whatever an `up` was on its way to; a cluster that is not whole yet has the one it began
    /// with.
    #[test]
    fn an_upgrade_can_be_taken_back_until_it_is_on_record() {
        let (old, new, newest) = (of("1.34"), of("1.35"), of("1.36"));
        for (recorded, target, wanted, possible) in [
            (Some(&old), None, &new, true),
            (Some(&old), Some(&new), &new, true),
            (Some(&old), Some(&new), &old, true),
            (Some(&new), Some(&new), &old, false),
            (Some(&old), None, &newest, false),
            (None, Some(&old), &old, true),
            (None, Some(&old), &new, false),
        ] {
            let refused = beyond(recorded, target, wanted);
            assert_eq!(refused.is_empty(), possible, "{refused:?}");
        }
    }

    #[test]
    fn the_way_back_is_open_until_an_upgrade_has_ended() {
        let (old, new) = (of("1.35"), of("1.36"));
        let mut record = crate::infra::lab::tests::recorded(Some(&new), Some(&new));
        assert_eq!(unreachable(&record, &old).len(), 1);
        record.operation.as_mut().unwrap().before = Some(old.clone());
        assert_eq!(unreachable(&record, &old), []);
        assert_eq!(unreachable(&record, &of("1.34")).len(), 1);
    }

    /// What was reached is kept, what was only begun can be taken back.
    #[test]
    fn a_growth_that_failed_can_be_taken_back() {
        let (two, three) = (plan(2, 2), plan(3, 2));
        let mut larger = two.clone();
        let workers = larger.nodes.iter_mut();
        for node in workers.filter(|node| node.role == NodeRole::Worker) {
            node.cpus = 4;
        }
        let mut told = two.clone();
        let flags = &mut told.extra_args.kubelet;
        flags.insert("v".to_owned(), "4".to_owned());
        let flags = format!(
            "kubeadm.extraArgs: {} → {}",
            two.extra_args, told.extra_args
        );
        for (recorded, target, wanted, refused) in [
            (None, None, &two, ""),
            (Some(&two), None, &three, ""),
            (Some(&two), Some(&three), &two, ""),
            (None, Some(&three), &two, ""),
            (Some(&three), None, &two, ""),
            (Some(&three), Some(&three), &two, ""),
            (
                Some(&two),
                Some(&three),
                &plan(3, 3),
                "loadBalancer.memory: 2GiB → 3GiB",
            ),
            (
                None,
                Some(&two),
                &plan(2, 3),
                "loadBalancer.memory: 2GiB → 3GiB",
            ),
            // Nobody would be made anew for it before the first `up` has ended well.
            (Some(&two), Some(&two), &larger, ""),
            (None, Some(&two), &larger, "workers.cpus: 2 → 4"),
            (Some(&two), Some(&two), &told, ""),
            (None, Some(&two), &told, &*flags),
        ] {
            let found: Vec<_> = beyond(recorded, target, wanted)
                .iter()
                .map(Change::to_string)
                .collect();
            assert_eq!(found.join("; "), refused);
        }
    }
    /// A world that waiting makes well, and in which something may be left to do.
    struct Late(RefCell<ObservedState>);

    impl Worked for Late {
        async fn look(&self) -> Result<ObservedState, ReconcileError> {
            Ok(self.0.borrow().clone())
        }

        async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
            let checks = after_up(&plan(2, 2)).checks;
            let mut world = self.0.borrow_mut();
            match action {
                Action::Settle => world.checks = checks,
                Action::Kubelet(node) => match world.nodes.get_mut(node) {
                    Some(Inside::Answers(guest)) => guest.kubelet = true,
                    other => panic!("{other:?}"),
                },
                other => panic!("{other}"),
            }
            Ok(action.outcome())
        }
    }

    /// To have waited is not to have changed anything.
    #[tokio::test]
    async fn waiting_is_no_change() {
        let plan = plan(2, 2);
        for (runs, outcome) in [(true, Outcome::Unchanged), (false, Outcome::Changed)] {
            let mut world = after_up(&plan);
            world.checks.clear();
            match world.nodes.get_mut(&"w1".parse().unwrap()) {
                Some(Inside::Answers(guest)) => guest.kubelet = runs,
                other => panic!("{other:?}"),
            }
            let told = drive(&plan, None, &Late(RefCell::new(world))).await;
            assert_eq!(told.unwrap(), outcome);
        }
    }

    /// Nodes of which one fails, and a libvirt that then says nothing more.
    struct Blinded(RefCell<Option<ObservedState>>);

    impl Worked for Blinded {
        async fn look(&self) -> Result<ObservedState, ReconcileError> {
            let world = self.0.borrow_mut().take();
            world.ok_or_else(|| ReconcileError::Mismatch("no libvirt".to_owned()))
        }

        async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
            Err(ReconcileError::Mismatch(action.to_string()))
        }
    }

    #[tokio::test]
    async fn what_had_failed_is_told_beside_a_look_that_fails() {
        let plan = plan(2, 2);
        let mut world = after_up(&plan);
        world.nodes.remove(&"w1".parse().unwrap());
        let told = drive(&plan, None, &Blinded(RefCell::new(Some(world)))).await;
        let Err(ReconcileError::Several(errors)) = told else {
            panic!("{told:?}")
        };
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        assert!(errors[0].contains("start w1"), "{errors:?}");
        assert!(errors[1].contains("no libvirt"), "{errors:?}");
    }
}
