//! Shows the health checks of `up` and `status` among the findings of `regent doctor --cluster`.

use regent_infra::host_checks::{State, doubtful, finding, fine, missing};
use regent_infra::site::Site;
use regent_reconcile::{self as reconcile, Check, CheckKind, Diagnosis, Lead, ObservedState};
use regent_verify::availability::ClusterFinding;

/// Puts the causes first, and adds the checks and the warnings.
pub(super) async fn add_diagnosed(
    findings: &mut Vec<ClusterFinding>,
    site: &Site,
    observed: ObservedState,
) {
    let diagnoses = reconcile::diagnose(site, &observed).await;
    let differences = reconcile::differences(site, &observed, &diagnoses).await;
    let edits = reconcile::edits(site, &observed, &diagnoses).await;
    let leads = reconcile::leads(&site.plan, &observed, &diagnoses);
    let (causes, warnings): (Vec<_>, Vec<_>) = diagnoses.into_iter().partition(Diagnosis::is_cause);
    let causes = causes.into_iter().map(of_diagnosis);
    let clues = [
        of_clues("unusual", &differences),
        of_clues("edited", &edits),
    ];
    findings.splice(..0, causes.chain(clues.into_iter().flatten()));
    findings.extend(warnings.into_iter().map(of_diagnosis));
    add(findings, observed.checks, |check| with_leads(&leads, check));
}

/// Adds a finding for each check. A failing check replaces an `ok` finding on its subject, and follows any other.
pub(super) fn add(
    findings: &mut Vec<ClusterFinding>,
    checks: Vec<Check>,
    remedy: impl Fn(CheckKind) -> String,
) {
    for check in checks {
        let state = match &check.problem {
            None => fine(check.kind.scope().unwrap_or("healthy")),
            Some(problem) => missing(problem, remedy(check.kind)),
        };
        let subject = check.kind.name();
        let mut existing = findings.iter_mut().map(|it| &mut it.finding).enumerate();
        match existing.rfind(|(_, it)| it.subject == subject) {
            Some(_) if check.ok() => {}
            Some((_, same)) if matches!(same.state, State::Fine { .. }) => same.state = state,
            Some((index, _)) => findings.insert(index + 1, finding(subject, state).into()),
            None => findings.push(finding(subject, state).into()),
        }
    }
    // The list of predictions can be long, so it comes last.
    findings.sort_by_key(|it| it.prediction.is_some());
}

fn of_diagnosis(diagnosis: Diagnosis) -> ClusterFinding {
    let state = match diagnosis.is_cause() {
        true => missing(diagnosis.summary(), diagnosis.remedy),
        false => doubtful(diagnosis.summary(), diagnosis.remedy),
    };
    finding(diagnosis.rule, state).into()
}

fn of_clues(subject: &'static str, clues: &[String]) -> Option<ClusterFinding> {
    let state = doubtful(
        "one of these may be why a check fails, or all may be harmless:",
        clues.join("\n"),
    );
    (!clues.is_empty()).then(|| finding(subject, state).into())
}

/// The remedy for a check of a cluster whose nodes regent has examined.
fn with_leads(leads: &[Lead], check: CheckKind) -> String {
    match leads.iter().find(|it| it.check == check) {
        Some(lead) => lead.steps.join("\n"),
        None => "`regent status` says what to do first".to_owned(),
    }
}

/// The remedy for a check that had only the API.
pub(super) fn through_endpoint(check: CheckKind) -> String {
    let remedy = match check {
        CheckKind::PodNetwork => {
            "check the routes between these nodes, and that they allow the CNI plugin's traffic, such as UDP port 8472 for Flannel"
        }
        CheckKind::Kubelets => {
            "check port 10250, `kubectl get csr`, and the ClusterRoleBinding kubeadm:apiserver-kubelet-client"
        }
        _ => "upgrade the control plane",
    };
    remedy.to_owned()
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
        add(&mut findings, checks.into(), through_endpoint);
        let states = Vec::from_iter(findings.into_iter().map(|it| it.finding.state));
        assert!(matches!(&states[0], State::Missing { what, .. } if what == "skew"));
        assert_eq!(states[1..], [fine("3 members"), fine("healthy")]);
    }

    #[test]
    fn a_failing_check_hides_no_defect_of_its_subject() {
        let stale = missing("a member has no pod", "forget it");
        let mut findings = vec![finding("etcd", stale.clone()).into()];
        let check = CheckKind::Etcd.result(Some("unplanned member".to_owned()));
        add(&mut findings, vec![check], |_| "look".to_owned());
        let states = Vec::from_iter(findings.into_iter().map(|it| it.finding.state));
        assert_eq!(states, [stale, missing("unplanned member", "look")]);
    }
}
