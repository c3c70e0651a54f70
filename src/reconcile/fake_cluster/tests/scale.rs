//! regent's work grows in proportion to the number of nodes, and its connections do not grow at all.
//!
//! The tests count commands, API requests and connections. `just bench-planning` shows how each part's time grows.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use regent_infra::node::pool::ALWAYS_CONNECTED;
use regent_model::fan_out::NODES_AT_ONCE;
use regent_model::plan::{NodeRole, difference};

use super::super::bench::Bench;
use super::super::crowd::Crowd;
use super::{assert_healthy, on_cluster, on_threads};
use crate::actions::connectivity;
use crate::lookup::connect_api;
use crate::observe::state::ObservedState;
use crate::operations::status;
use crate::preflight::{self, Request};
use crate::{Action, Next, ObserveTimeouts, next, observe, planner};

/// Long enough for any test machine.
const TIMEOUTS: ObserveTimeouts = ObserveTimeouts {
    kernel: Duration::from_secs(60),
    node: Duration::from_secs(60),
    etcd: Duration::from_secs(60),
    api: Duration::from_secs(60),
};

/// The time of each part of regent.
#[derive(Debug, Default)]
struct Parts(BTreeMap<&'static str, Duration>);

impl Parts {
    async fn measure<T>(&mut self, part: &'static str, work: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let result = work.await;
        self.0.insert(part, began.elapsed());
        result
    }
}

/// What a cluster of one size has cost.
#[derive(Debug)]
struct Cost {
    parts: Parts,
    /// Of one observation, on the copied workers.
    commands: usize,
    /// Of one observation.
    requests: usize,
    api_connections: usize,
    /// The most that were open at once.
    ssh_connections: usize,
}

async fn cost(bench: &Bench, nodes: usize) -> Cost {
    let crowd = Crowd::new(bench, nodes).await;
    let (site, plan, traffic) = (&crowd.site, &crowd.site.plan, &bench.truth.traffic);
    let mut parts = Parts::default();

    let kubernetes = connect_api(site).await.unwrap();
    traffic.requests.store(0, Ordering::Relaxed);
    traffic.connections.store(0, Ordering::Relaxed);
    let observed = Box::pin(observe(site, Some(&kubernetes), TIMEOUTS));
    let observed = parts.measure("observe", observed).await.unwrap();
    assert!(observed.healthy(), "{:?}", observed.checks);
    assert_eq!(observed.nodes.len(), nodes);
    let commands = *crowd.commands.borrow();
    let requests = traffic.requests.load(Ordering::Relaxed);
    let api_connections = traffic.connections.load(Ordering::Relaxed);

    let nothing = parts.measure("planner", async { next(plan, Some(plan), &observed) });
    assert_eq!(nothing.await, Next::default());
    let status = parts.measure("status", async { status::of(plan, &observed) });
    let ready = status.await.nodes.into_iter();
    assert_eq!(ready.filter(|it| it.ready == Some(true)).count(), nodes - 1);
    let from_nothing = async { planner::preview(plan, None, &ObservedState::default()) };
    let steps = parts.measure("preview", from_nothing).await.concat();
    let joins = steps
        .iter()
        .filter(|it| matches!(it, Action::JoinWorker(_)));
    assert_eq!(joins.count(), plan.workers().count());
    let links = parts.measure("connectivity", async { connectivity::links(plan) });
    assert!(links.await.len() > nodes);

    // A resize drains and recreates every worker.
    let mut resized = plan.clone();
    for node in &mut resized.nodes {
        node.cpus += u8::from(node.role == NodeRole::Worker);
    }
    let changes = parts.measure("difference", async { difference(plan, &resized) });
    assert_eq!(changes.await.len(), 1);
    let request = Request::to(&resized);
    let report = Box::pin(preflight::check(site, &request));
    let report = parts.measure("preflight", report).await.unwrap();
    assert_eq!(report.conclude(site), []);

    Cost {
        parts,
        commands,
        requests,
        api_connections,
        ssh_connections: crowd.sshd.most_connections(),
    }
}

#[test]
fn observing_500_nodes_takes_one_command_each_and_bounded_connections() {
    on_cluster(1, 1, async |bench| {
        let (small, large) = (cost(&bench, 125).await, cost(&bench, 500).await);
        let own = bench.truth.plan.nodes.len();
        assert_eq!((small.commands, large.commands), (125 - own, 500 - own));
        // Only the stand-in's list of controller pods, which has two for every node, needs a second page.
        assert_eq!(large.requests, small.requests + 1, "{large:?}");
        assert!(large.api_connections <= 8, "{large:?}");
        // The pool, and the connections that are being opened before they replace its oldest.
        let most = ALWAYS_CONNECTED + 2 * NODES_AT_ONCE;
        // The server notices a closed connection a little later than the client.
        assert!(large.ssh_connections <= most + NODES_AT_ONCE, "{large:?}");
    });
}

/// These workers boot next to `kubeadm init`, share one inheritance, and get their CoreDNS replicas after the last join.
#[test]
fn a_lab_with_many_workers_comes_up() {
    on_threads(async || {
        let bench = Bench::new(1, 9);
        bench.up().await.unwrap();
        assert_healthy(&bench, "up").await;
        assert_eq!(bench.truth.nodes().len(), 10);
        assert_eq!(bench.record().labels_and_taints, BTreeMap::new());
    });
}

/// Twice the nodes take twice the time. Quadratic work would take four times as long.
#[test]
#[ignore = "a benchmark: `just bench-planning`"]
fn time_of_observing_and_planning() {
    on_cluster(1, 1, async |bench| {
        let mut half = Parts::default();
        for nodes in [125, 250, 500] {
            let cost = cost(&bench, nodes).await;
            println!(
                "{nodes} nodes: {} commands, {} API requests on {} connections, at most {} SSH connections",
                cost.commands, cost.requests, cost.api_connections, cost.ssh_connections
            );
            for (part, time) in &cost.parts.0 {
                let millis = time.as_secs_f64() * 1000.0;
                let growth = half.0.get(part).map(|half| time.div_duration_f64(*half));
                let growth =
                    growth.map_or_else(String::new, |growth| format!("{growth:>6.1} times"));
                println!("  {part:<13}{millis:>8.1} ms{growth}");
            }
            half = cost.parts;
        }
    });
}

#[test]
fn removing_more_workers_lists_all_pods_and_workloads_no_more_often() {
    on_threads(async || {
        let lists = async |removed: &[&str]| {
            let bench = Bench::new(1, 3).founded().await;
            bench.up_without(removed).await.unwrap();
            ["pods", "statefulsets"].map(|it| bench.truth.pages_served(it))
        };
        let few = lists(&["w3"]).await;
        assert!(few.iter().all(|lists| *lists > 0), "{few:?}");
        assert_eq!(lists(&["w1", "w2", "w3"]).await, few);
    });
}
