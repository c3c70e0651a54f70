use super::Case;
use crate::CheckKind;
use crate::diagnosis::{Lead, leads};
use crate::fixture::assert_contains;
use crate::observe::health::UNKNOWN;

/// The steps for a check that fails alone.
fn steps(check: CheckKind, problem: &str) -> Vec<String> {
    let mut case = Case::new();
    case.observed
        .checks
        .push(check.result(Some(problem.into())));
    let leads = leads(&case.plan, &case.observed, &[]).into_iter();
    leads.flat_map(|it| it.steps).collect()
}

#[test]
fn a_failing_check_without_a_cause_gets_a_lead() {
    let found = |mut case: Case| {
        let failing = [CheckKind::Services, CheckKind::Kubelets]
            .map(|it| it.result(Some("fails through m1, m2 for pods on w1: refused".into())));
        case.observed.checks.extend(failing);
        leads(&case.plan, &case.observed, &case.while_healthy())
    };
    let advises_up = |lead: &Lead| lead.steps.iter().any(|it| it.contains("regent up"));
    let leads = found(Case::new());
    assert_eq!(
        Vec::from_iter(leads.iter().map(|it| it.check)),
        [CheckKind::Kubelets, CheckKind::Services]
    );
    assert_contains(&leads[0].steps[0], "`regent ssh w1 'ss ");
    assert!(!leads.iter().any(advises_up), "{leads:?}");
    let repairable = Case::new().with(|it| it.node("m2").control_plane = false);
    assert!(advises_up(&found(repairable)[0]));
    assert_eq!(found(Case::new().prints("m2", "process=etcd T")), []);
}

#[test]
fn a_lead_names_the_node_of_a_static_pod() {
    let steps = steps(
        CheckKind::Controllers,
        "not seen running: kube-scheduler-m2",
    );
    assert_contains(&steps[0], "`regent logs m2 ");
}

#[test]
fn a_lead_between_two_nodes_starts_at_the_one_that_is_not_reached() {
    let steps = steps(
        CheckKind::Kubelets,
        "fails through m3 for pods on w1: timed out",
    );
    assert_contains(&steps[0], "`regent ssh w1 ");
}

#[test]
fn a_lead_for_a_load_balancer_names_its_socket() {
    assert_contains(
        &steps(CheckKind::LoadBalancer, "lb1: server not up: m1").concat(),
        "ssh lb1 'echo show servers state | socat - /run/haproxy/admin.sock'",
    );
}

#[test]
fn a_failing_endpoint_leads_to_a_load_balancer_first() {
    let steps = steps(CheckKind::Api, "refused by m2");
    assert_contains(&steps[0], "`regent ssh lb1 'ss -ltn; ");
    assert_contains(&steps[2], "`regent ssh m1 'tail ");
}

#[test]
fn a_check_that_could_not_run_gets_no_lead() {
    assert_eq!(steps(CheckKind::Dns, UNKNOWN), [""; 0]);
}
