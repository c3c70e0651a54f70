//! Finds missing files and expired certificates on nodes, which the API cannot show. This is the pure part of `regent
//! doctor --cluster` that needs SSH access.

use regent_infra::host_checks::{Finding, doubtful, finding, fine, missing};
use regent_model::plan::{NodePlan, Plan};

use crate::observe::state::NodeObservation;
use crate::observe::state::kubeadm::files_of_joined_node;
use crate::{Next, ObservedState, next};

const SUBJECT: &str = "kubeadm's files";

/// Returns a finding for each node with missing files or expired certificates, naming the step of `up` that repairs it.
/// If all nodes are fine, returns a single finding.
pub fn examine_disks(plan: &Plan, observed: &ObservedState) -> Vec<Finding> {
    let next = next(plan, Some(plan), observed);
    let nodes = plan.nodes.iter().filter(|node| node.joins());
    let wrong = nodes.filter_map(|node| {
        let name = &node.name;
        let Some(guest) = observed.guest(name) else {
            let what = format!("{name} does not answer, so its disk was not checked");
            let remedy = fix(node, &next);
            let remedy = format!("check again, since it may only be slow; otherwise {remedy}");
            return Some(doubtful(what, remedy));
        };
        let mut lacking = files_of_joined_node(node);
        lacking.retain(|file| !guest.kubeadm.files.contains(*file));
        let means = match *lacking {
            [] => return describe_expired_certificates(node, guest).map(|what| missing(what, fix(node, &next))),
            ["admin.conf"] => {
                "if the other control-plane nodes fail, the cluster cannot be administered from this one"
            }
            _ => {
                "the components that need them cannot restart, so the node would not survive a reboot"
            }
        };
        let what = format!("{name} lacks {}: {means}", lacking.join(", "));
        Some(missing(what, fix(node, &next)))
    });
    let mut findings: Vec<_> = wrong.map(|state| finding(SUBJECT, state)).collect();
    if findings.is_empty() {
        findings.push(finding(SUBJECT, fine("complete on every node")));
    }
    findings
}

fn describe_expired_certificates(node: &NodePlan, guest: &NodeObservation) -> Option<String> {
    let first = guest
        .expired_certificates()
        .map(|(_, end)| end)
        .min()?
        .strftime("%F");
    Some(format!(
        "certificates on {} have expired, the first on {first}: the components that use them cannot reconnect or \
         restart",
        node.name
    ))
}

fn fix(node: &NodePlan, next: &Next) -> String {
    let own = Some(&node.name);
    let refusal = next.refusals.iter().find(|one| one.node.as_ref() == own);
    match (refusal, next.actions.iter().find(|one| one.node() == own)) {
        (Some(refusal), _) => refusal.remedy.clone(),
        (None, Some(action)) => format!("run `regent up` (step `{}`)", action.name()),
        (None, None) => {
            "run `regent up --dry-run` to see the steps that would repair it".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::{assert_contains, guest};
    use crate::observe::state::Inside;
    use crate::planner::after_up;

    #[test]
    fn a_missing_file_is_named_with_the_step_that_makes_it() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        assert_eq!(
            examine_disks(&plan, &observed),
            [finding(SUBJECT, fine("complete on every node"))]
        );
        let files = &mut guest(&mut observed, "m2").kubeadm.files;
        files.remove("admin.conf");
        let what = "m2 lacks admin.conf: if the other control-plane nodes fail, the cluster cannot be administered from this \
         one";
        let lacking = missing(what, "run `regent up` (step `restore`)");
        assert_eq!(examine_disks(&plan, &observed), [finding(SUBJECT, lacking)]);
    }

    #[test]
    fn a_silent_node_may_only_be_slow() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        let silent = Inside::Silent("no answer within 4s".to_owned());
        observed.nodes.insert("w1".parse().unwrap(), silent);
        let findings = format!("{:?}", examine_disks(&plan, &observed));
        assert_contains(&findings, "check again, since it may only be slow");
    }
}
