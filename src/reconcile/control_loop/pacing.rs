//! Decides when each action of a round starts.
//!
//! Workers take turns, in the plan's order. Other actions are few and start at once, with one exception: if a new lab's
//! workers have to queue, its control-plane nodes join after them. Each worker's registration would otherwise cost three
//! etcd members and API servers the CPU time that the workers are waiting for.

use std::num::NonZeroUsize;
use std::time::Duration;

use futures::future::join_all;
use regent_infra::provider::Capabilities;
use regent_model::fan_out::NODES_AT_ONCE;
use regent_model::plan::{NodeRole, Plan};
use tokio::sync::{Semaphore, watch};

use crate::Action;

/// The environment variable that sets [`Pace::busy_workers`].
const VARIABLE: &str = "REGENT_WORKERS_AT_ONCE";

/// A booting or joining worker waits for most of the time, so it takes several to keep one CPU busy.
const WORKERS_PER_CPU: usize = 4;

/// The assumed number of CPUs of a remote hypervisor.
const REMOTE_CPUS: usize = 4;

/// The limits on a round's actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pace {
    /// The most workers that boot, load images or join at the same time.
    busy_workers: usize,
    /// After this time, such a worker probably hangs and uses no CPU. The next one then starts next to it.
    turn: Duration,
    /// Whether control-plane joins wait for the workers. A running cluster gets its redundancy back first.
    workers_first: bool,
}

impl Pace {
    pub(super) fn of(plan: &Plan, is_new: bool) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let chosen = std::env::var(VARIABLE).ok().and_then(|it| it.parse().ok());
        Self::with(plan, is_new, cpus, chosen)
    }

    fn with(plan: &Plan, is_new: bool, own_cpus: usize, chosen: Option<NonZeroUsize>) -> Self {
        let capabilities = Capabilities::of(plan);
        let busy_workers = match chosen {
            Some(chosen) => chosen.get(),
            // Each server has its own CPUs.
            None if capabilities.existing_servers => NODES_AT_ONCE,
            None if plan.connect.remote().is_some() => WORKERS_PER_CPU * REMOTE_CPUS,
            None => WORKERS_PER_CPU * own_cpus,
        };
        Self {
            busy_workers: busy_workers.min(NODES_AT_ONCE),
            turn: capabilities.timeouts.boot / 3,
            workers_first: is_new && !capabilities.existing_servers,
        }
    }

    /// Runs every action, and returns their results in order.
    pub(super) async fn run<'a, F: Future>(
        self,
        plan: &Plan,
        actions: &'a [Action],
        act: impl Fn(&'a Action) -> F,
    ) -> Vec<F::Output> {
        // The semaphores are never closed.
        let nodes = &Semaphore::new(NODES_AT_ONCE);
        let busy = &Semaphore::new(self.busy_workers);
        let is_join = |action: &Action| matches!(action, Action::JoinWorker(_));
        let joins = actions.iter().filter(|it| is_join(it)).count();
        let control_plane_waits = self.workers_first && joins > self.busy_workers;
        let joining = &watch::Sender::new(joins);
        let (plan, act) = (&plan.indexed(), &act);
        let paced = actions.iter().map(|action| async move {
            if control_plane_waits && matches!(action, Action::JoinControlPlane(_)) {
                // The last worker's join also waits for the pods of all workers.
                let _ = joining.subscribe().wait_for(|left| *left <= 1).await;
            }
            let is_worker = |name| plan.node(name).is_none_or(|it| it.role == NodeRole::Worker);
            if !action.node().is_some_and(is_worker) {
                return Box::pin(act(action)).await;
            }
            let _connection = nodes.acquire().await;
            if !is_heavy(action) {
                return Box::pin(act(action)).await;
            }
            let turn = busy.acquire().await;
            let mut acting = Box::pin(act(action));
            let in_time = node_time::timeout(self.turn, &mut acting).await;
            drop(turn);
            if is_join(action) {
                joining.send_modify(|left| *left -= 1);
            }
            match in_time {
                Ok(result) => result,
                Err(_) => acting.await,
            }
        });
        join_all(paced).await
    }
}

/// Whether an action takes seconds of its node's CPU time. `workers.maxUnavailable` already limits upgrades.
fn is_heavy(action: &Action) -> bool {
    matches!(
        action,
        Action::Start(_) | Action::Load(_) | Action::JoinWorker(_)
    )
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use regent_model::config::Connect;
    use regent_model::fixture::planned;

    use super::*;

    fn joins(plan: &Plan) -> Vec<Action> {
        let workers = plan.workers().map(|it| Action::JoinWorker(it.name.clone()));
        let others = plan.control_plane();
        let others = others.map(|it| Action::JoinControlPlane(it.name.clone()));
        others.chain(workers).collect()
    }

    #[test]
    fn only_nodes_that_share_cpus_are_limited_by_them() {
        let mut plan = planned(|_| {});
        let limit = |plan: &Plan, cpus, chosen| {
            Pace::with(plan, true, cpus, NonZeroUsize::new(chosen)).busy_workers
        };
        assert_eq!(limit(&plan, 2, 0), 8);
        assert_eq!(limit(&plan, 128, 0), NODES_AT_ONCE);
        assert_eq!(limit(&plan, 2, 1), 1);
        plan.connect = Connect::Machines;
        assert_eq!(limit(&plan, 2, 0), NODES_AT_ONCE);
    }

    /// The nodes in the order in which their joins start on one CPU, and the most workers that join at once.
    async fn order(plan: &Plan, is_new: bool) -> (Vec<String>, usize) {
        let (started, running, peak) = (&RefCell::new(Vec::new()), &Cell::new(0), &Cell::new(0));
        let actions = joins(plan);
        let pace = Pace::with(plan, is_new, 1, None);
        let results = pace.run(plan, &actions, |action| async move {
            let node = action.node().unwrap().to_string();
            let workers = usize::from(node.starts_with('w'));
            started.borrow_mut().push(node);
            running.set(running.get() + workers);
            peak.set(peak.get().max(running.get()));
            tokio::time::sleep(Duration::from_millis(1)).await;
            running.set(running.get() - workers);
            action.clone()
        });
        assert_eq!(results.await, actions);
        (started.take(), peak.get())
    }

    #[tokio::test]
    async fn workers_take_turns_and_only_a_new_labs_control_plane_waits_for_them() {
        let mut plan = planned(|spec| spec.workers.count = 20);
        let (started, peak) = order(&plan, true).await;
        assert_eq!(peak, WORKERS_PER_CPU);
        assert!(
            started[..20].iter().all(|it| it.starts_with('w')),
            "{started:?}"
        );

        let (started, peak) = order(&plan, false).await;
        assert_eq!(peak, WORKERS_PER_CPU);
        assert_eq!(started[..4], ["m1", "m2", "m3", "w1"]);

        let (started, _) = order(&planned(|_| {}), true).await;
        assert_eq!(started, ["m1", "m2", "m3", "w1", "w2"]);

        plan.connect = Connect::Machines;
        let (started, peak) = order(&plan, true).await;
        assert_eq!((started[0].as_str(), peak), ("m1", 20));
    }

    #[tokio::test]
    async fn a_hanging_worker_does_not_hold_up_the_others() {
        let plan = planned(|spec| spec.workers.count = 3);
        let pace = Pace {
            busy_workers: 1,
            turn: Duration::from_millis(10),
            workers_first: true,
        };
        let (actions, finished) = (joins(&plan), &Cell::new(0));
        let others = actions.len() - 1;
        let all = pace.run(&plan, &actions, |action| async move {
            while action.to_string() == "join worker w1" && finished.get() < others {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            finished.set(finished.get() + 1);
        });
        let all = tokio::time::timeout(Duration::from_secs(20), all).await;
        assert_eq!(all.unwrap().len(), actions.len());
    }
}
