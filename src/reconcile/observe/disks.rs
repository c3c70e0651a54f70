//! What nodes lack on their disks, of which no API knows: the part of `regent doctor --cluster` that needs a way in. Pure.

use crate::infra::host_checks::{Finding, doubtful, finding, fine, missing};
use crate::plan::{NodePlan, Plan};
use crate::reconcile::observe::state::NodeObservation;
use crate::reconcile::observe::state::kubeadm::whole;
use crate::reconcile::{Next, ObservedState, next};

const SUBJECT: &str = "kubeadm's files";

/// A finding for each node of the recorded plan that lacks some, or whose certificates have ended, with the step of `up` that mends it; one for all where none does.
pub fn examine_disks(plan: &Plan, world: &ObservedState) -> Vec<Finding> {
    let next = next(plan, Some(plan), world);
    let nodes = plan.nodes.iter().filter(|node| node.joins());
    let wrong = nodes.filter_map(|node| {
        let name = &node.name;
        let Some(guest) = world.guest(name) else {
            let what = format!("{name} does not answer, so its disk was not looked at");
            return Some(doubtful(what, mend(node, &next)));
        };
        let mut lacking = whole(node);
        lacking.retain(|file| !guest.kubeadm.files.contains(*file));
        let means = match *lacking {
            [] => return ended(node, guest).map(|what| missing(what, mend(node, &next))),
            ["admin.conf"] => "while the others are gone nobody can work on the cluster from there",
            _ => {
                "what needs that does not start again, so the node would not come back from a boot"
            }
        };
        let what = format!("{name} lacks {}: {means}", lacking.join(", "));
        Some(missing(what, mend(node, &next)))
    });
    match wrong
        .map(|state| finding(SUBJECT, state))
        .collect::<Vec<_>>()
    {
        none if none.is_empty() => vec![finding(SUBJECT, fine("every node has all"))],
        some => some,
    }
}

fn ended(node: &NodePlan, guest: &NodeObservation) -> Option<String> {
    let first = guest.ended().map(|(_, end)| end).min()?.strftime("%F");
    Some(format!(
        "certificates of {} have ended, the first on {first}: what needs them makes no new connection, and does not start again",
        node.name
    ))
}

fn mend(node: &NodePlan, next: &Next) -> String {
    let own = Some(&node.name);
    let refusal = next.refusals.iter().find(|one| one.node.as_ref() == own);
    match (refusal, next.actions.iter().find(|one| one.node() == own)) {
        (Some(refusal), _) => refusal.mend.clone(),
        (None, Some(action)) => format!("`regent up`, by its step `{}`", action.name()),
        (None, None) => "`regent up --dry-run` shows what comes before, and what then".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::derive::tests::planned;
    use crate::reconcile::Inside;
    use crate::reconcile::planner::after_up;

    #[test]
    fn a_missing_file_is_named_with_the_step_that_makes_it() {
        let plan = planned(|_| {});
        let mut world = after_up(&plan);
        assert_eq!(
            examine_disks(&plan, &world),
            [finding(SUBJECT, fine("every node has all"))]
        );
        if let Some(Inside::Answers(guest)) = world.nodes.get_mut(&"m2".parse().unwrap()) {
            guest.kubeadm.files.remove("admin.conf");
        }
        let what = "m2 lacks admin.conf: while the others are gone nobody can work on the cluster from there";
        let lacking = missing(what, "`regent up`, by its step `restore`");
        assert_eq!(examine_disks(&plan, &world), [finding(SUBJECT, lacking)]);
    }
}
