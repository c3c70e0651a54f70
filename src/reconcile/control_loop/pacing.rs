//! Decides when each action of a round starts.
//!
//! Actions of the control plane, of etcd, of load balancers and of the whole cluster start at once: they are few, and
//! everything else waits for them. Workers take turns, in the plan's order.

use std::num::NonZeroUsize;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Semaphore;

use crate::fan_out::NODES_AT_ONCE;
use crate::infra::provider::Capabilities;
use crate::node_time;
use crate::plan::{NodeRole, Plan};
use crate::reconcile::Action;

/// The environment variable that sets [`Pace::busy_workers`].
const VARIABLE: &str = "REGENT_WORKERS_AT_ONCE";

/// A booting or joining worker waits for about two thirds of the time, so three of them keep one CPU busy.
const WORKERS_PER_CPU: usize = 3;

/// The assumed number of CPUs of a remote hypervisor.
const REMOTE_CPUS: usize = 4;

/// The limits on a round's actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pace {
    /// The most workers that boot, load images or join at the same time.
    busy_workers: usize,
    /// After this time, such a worker probably hangs and uses no CPU. The next one then starts next to it.
    turn: Duration,
}

impl Pace {
    pub(super) fn of(plan: &Plan) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let chosen = std::env::var(VARIABLE).ok().and_then(|it| it.parse().ok());
        Self::with(plan, cpus, chosen)
    }

    fn with(plan: &Plan, own_cpus: usize, chosen: Option<NonZeroUsize>) -> Self {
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
        let (plan, act) = (&plan.indexed(), &act);
        let paced = actions.iter().map(|action| async move {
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
            if let Ok(result) = node_time::timeout(self.turn, &mut acting).await {
                return result;
            }
            drop(turn);
            acting.await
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

    use super::*;
    use crate::config::Connect;
    use crate::plan::derive::tests::planned;

    fn joins(plan: &Plan) -> Vec<Action> {
        let workers = plan.workers().map(|it| Action::JoinWorker(it.name.clone()));
        let others = plan.control_plane();
        let others = others.map(|it| Action::JoinControlPlane(it.name.clone()));
        workers.chain(others).collect()
    }

    #[test]
    fn only_nodes_that_share_cpus_are_limited_by_them() {
        let mut plan = planned(|_| {});
        let limit = |plan: &Plan, cpus, chosen| {
            Pace::with(plan, cpus, NonZeroUsize::new(chosen)).busy_workers
        };
        assert_eq!(limit(&plan, 2, 0), 6);
        assert_eq!(limit(&plan, 128, 0), NODES_AT_ONCE);
        assert_eq!(limit(&plan, 2, 1), 1);
        plan.connect = Connect::Machines;
        assert_eq!(limit(&plan, 2, 0), NODES_AT_ONCE);
    }

    #[tokio::test]
    async fn workers_take_turns_and_the_control_plane_does_not_wait() {
        let plan = planned(|spec| spec.workers.count = 20);
        let (started, running, peak) = (&RefCell::new(Vec::new()), &Cell::new(0), &Cell::new(0));
        let actions = joins(&plan);
        let results = Pace::with(&plan, 1, None).run(&plan, &actions, |action| async move {
            started
                .borrow_mut()
                .push(action.node().unwrap().to_string());
            running.set(running.get() + 1);
            peak.set(peak.get().max(running.get()));
            tokio::time::sleep(Duration::from_millis(1)).await;
            running.set(running.get() - 1);
            action.clone()
        });
        assert_eq!(results.await, actions);
        assert_eq!(started.borrow()[..6], ["w1", "w2", "w3", "m1", "m2", "m3"]);
        assert_eq!(peak.get(), 6);
    }

    #[tokio::test]
    async fn a_hanging_worker_does_not_hold_up_the_others() {
        let plan = planned(|spec| spec.workers.count = 3);
        let pace = Pace {
            busy_workers: 1,
            turn: Duration::from_millis(10),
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
