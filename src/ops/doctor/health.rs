//! Shows the health checks of `up` and `status` among the findings of `regent doctor --cluster`.

use regent_infra::host_checks::{State, doubtful, finding, fine, missing};
use regent_reconcile::{Check, CheckKind, Diagnosis};
use regent_verify::availability::ClusterFinding;

/// Adds a finding for each check. If there is one on its subject already, the worse of the two stays.
pub(super) fn add(findings: &mut Vec<ClusterFinding>, checks: Vec<Check>, is_managed: bool) {
    for check in checks {
        let state = match &check.problem {
            None => fine("healthy"),
            Some(problem) => missing(problem, remedy(&check, is_managed)),
        };
        let mut existing = findings.iter_mut().map(|it| &mut it.finding);
        match existing.find(|it| it.subject == check.kind.name()) {
            Some(same) if check.ok() || matches!(same.state, State::Missing { .. }) => {}
            Some(same) => same.state = state,
            None => findings.push(finding(check.kind.name(), state).into()),
        }
    }
    // The list of predictions can be long, so it comes last.
    findings.sort_by_key(|it| it.prediction.is_some());
}

pub(super) fn of_diagnosis(diagnosis: Diagnosis) -> ClusterFinding {
    let state = match diagnosis.is_cause() {
        true => missing(diagnosis.summary(), diagnosis.remedy),
        false => doubtful(diagnosis.summary(), diagnosis.remedy),
    };
    finding(diagnosis.rule, state).into()
}

fn remedy(check: &Check, is_managed: bool) -> &'static str {
    match (check.kind, is_managed) {
        (CheckKind::PodNetwork, _) => {
            "allow the CNI plugin's traffic between these nodes, such as UDP port 8472 for Flannel"
        }
        (_, true) => "run `regent up --dry-run` to see the repair steps",
        (CheckKind::Kubelets, false) => {
            "check port 10250, `kubectl get csr`, and the ClusterRoleBinding kubeadm:apiserver-kubelet-client"
        }
        (_, false) => "upgrade the control plane with `kubeadm upgrade`",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_check_replaces_a_content_finding_on_its_subject() {
        let mut findings = vec![
            finding("versions", fine("v1.37.2")).into(),
            finding("etcd", fine("3 members")).into(),
        ];
        let checks = [
            (CheckKind::Versions, Some("skew")),
            (CheckKind::Etcd, None),
            (CheckKind::Kubelets, None),
        ];
        let checks = checks.map(|(kind, problem)| kind.result(problem.map(str::to_owned)));
        add(&mut findings, checks.into(), true);
        let states = Vec::from_iter(findings.into_iter().map(|it| it.finding.state));
        assert!(matches!(&states[0], State::Missing { what, .. } if what == "skew"));
        assert_eq!(states[1..], [fine("3 members"), fine("healthy")]);
    }
}
