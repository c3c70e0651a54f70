use std::cell::RefCell;
use std::sync::{Arc, Mutex};

use regent_model::config::Memory;
use regent_model::fixture::planned;
use regent_model::plan::NodeRole;

use super::*;
use crate::observe::state::Inside;
use crate::operations::upgrade::tests::of;
use crate::planner::after_up;

fn plan(workers: u8, memory: u64) -> Plan {
    planned(|spec| {
        spec.workers.count = workers;
        spec.load_balancer.memory = Memory::gib(memory);
    })
}

/// The recorded version counts, whatever an unfinished `up` was aiming at. A cluster that was never finished keeps
/// the version that it started with.
#[test]
fn an_upgrade_can_be_rolled_back_until_it_is_recorded() {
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
        let refused = impossible_changes(recorded, target, wanted);
        assert_eq!(refused.is_empty(), possible, "{refused:?}");
    }
}

#[test]
fn rollback_is_possible_until_an_upgrade_has_finished() {
    let (old, new) = (of("1.35"), of("1.36"));
    let mut record = regent_infra::lab::fixture::recorded(Some(&new), Some(&new));
    assert_eq!(unreachable(&record, &old).len(), 1);
    record.operation.as_mut().unwrap().before = Some(old.clone());
    assert_eq!(unreachable(&record, &old), []);
    assert_eq!(unreachable(&record, &of("1.34")).len(), 1);
}

/// Finished changes are kept, and unfinished ones can be rolled back.
#[test]
fn a_failed_scale_up_can_be_rolled_back() {
    let (two, three) = (plan(2, 2), plan(3, 2));
    let mut larger = two.clone();
    let workers = larger.nodes.iter_mut();
    for node in workers.filter(|node| node.role == NodeRole::Worker) {
        node.cpus = 4;
    }
    let mut result = two.clone();
    let flags = &mut result.extra_args.kubelet;
    flags.insert("v".to_owned(), "4".to_owned());
    let flags = format!(
        "kubeadm.extraArgs: {} → {}",
        two.extra_args, result.extra_args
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
        // No node would be recreated for this change until the first `up` has succeeded.
        (Some(&two), Some(&two), &larger, ""),
        (None, Some(&two), &larger, "workers.cpus: 2 → 4"),
        (Some(&two), Some(&two), &result, ""),
        (None, Some(&two), &result, &*flags),
    ] {
        let found: Vec<_> = impossible_changes(recorded, target, wanted)
            .iter()
            .map(Change::to_string)
            .collect();
        assert_eq!(found.join("; "), refused);
    }
}

/// A cluster that becomes healthy by waiting, and may have a stopped kubelet.
struct SettlingCluster(RefCell<ObservedState>);

impl ReconcileTarget for SettlingCluster {
    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        Ok(self.0.borrow().clone())
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let checks = after_up(&plan(2, 2)).checks;
        let mut observed = self.0.borrow_mut();
        match action {
            Action::Settle => observed.checks = checks,
            Action::Kubelet(node) => match observed.nodes.get_mut(node) {
                Some(Inside::Answers(guest)) => guest.kubelet = true,
                other => panic!("{other:?}"),
            },
            other => panic!("{other}"),
        }
        Ok(action.outcome())
    }
}

/// Waiting alone does not count as a change.
#[tokio::test]
async fn waiting_is_no_change() {
    let plan = plan(2, 2);
    for (runs, outcome) in [(true, Outcome::Unchanged), (false, Outcome::Changed)] {
        let mut observed = after_up(&plan);
        observed.checks.clear();
        match observed.nodes.get_mut(&"w1".parse().unwrap()) {
            Some(Inside::Answers(guest)) => guest.kubelet = runs,
            other => panic!("{other:?}"),
        }
        let result = drive(&plan, None, &SettlingCluster(RefCell::new(observed))).await;
        assert_eq!(result.unwrap(), outcome);
    }
}

#[derive(Clone, Default)]
struct Captured(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn real_rounds_are_logged_and_simulated_ones_are_not() {
    let captured = Captured::default();
    let writer = captured.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(move || writer.clone());
    // With a single dispatcher, tracing lets another test's thread disable a call site for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _default = tracing::subscriber::set_default(subscriber.finish());
    let log = || String::from_utf8(captured.0.lock().unwrap().clone()).unwrap();

    let plan = plan(2, 2);
    let mut observed = after_up(&plan);
    assert_eq!(log(), "");
    match observed.nodes.get_mut(&"w1".parse().unwrap()) {
        Some(Inside::Answers(guest)) => guest.kubelet = false,
        other => panic!("{other:?}"),
    }
    drive(&plan, None, &SettlingCluster(RefCell::new(observed)))
        .await
        .unwrap();
    let log = log();
    for line in [
        "round 1: nodes: lb1 running, m1 joined",
        "round 1: rules with nothing to do: keep-endpoint, ",
        "round 1: rule repair-nodes chose [kubelet w1]: a node or etcd member is",
        "round 1: rules not reached, because the chosen actions must finish first: remove-nodes, ",
        "round 2: rules with nothing to do: ",
    ] {
        assert!(log.contains(line), "{line} in {log}");
    }
}

/// A cluster in which every action fails, and which can be observed only once.
struct FailingCluster(RefCell<Option<ObservedState>>);

impl ReconcileTarget for FailingCluster {
    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        let observed = self.0.borrow_mut().take();
        observed.ok_or_else(|| ReconcileError::Mismatch("no libvirt".to_owned()))
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        Err(ReconcileError::Mismatch(action.to_string()))
    }
}

#[tokio::test]
async fn earlier_failures_are_reported_with_a_failed_observation() {
    let plan = plan(2, 2);
    let mut observed = after_up(&plan);
    observed.nodes.remove(&"w1".parse().unwrap());
    let result = drive(&plan, None, &FailingCluster(RefCell::new(Some(observed)))).await;
    let Err(ReconcileError::Several(errors)) = result else {
        panic!("{result:?}")
    };
    let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
    assert!(errors[0].contains("start w1"), "{errors:?}");
    assert!(errors[1].contains("no libvirt"), "{errors:?}");
}
