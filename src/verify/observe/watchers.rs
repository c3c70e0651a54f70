//! The observer tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node as ApiNode;
use regent_clients::kubernetes::Leaving;
use regent_infra::node::Node;
use regent_infra::provider::{DomainChange, DomainState};
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::task::JoinSet;

use super::balancer::Journal;
use super::members;
use super::recorder::{Known, Recorder};
use crate::api::Api;
use crate::etcd::Etcd;
use crate::observation::{Occurrence, PodState};
use crate::workload;

/// The polling interval for etcd, nodes, leases and pods. It costs the cluster little. etcd's members are polled more
/// often around the fault.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The leader election leases.
const LEASES: [&str; 2] = ["kube-scheduler", "kube-controller-manager"];

/// The observer tasks, which run until they are dropped.
pub(crate) struct Observers {
    _tasks: JoinSet<()>,
}

/// The sources to observe.
pub(crate) struct Watched {
    pub(crate) domains: Receiver<DomainChange>,
    pub(crate) balancers: Vec<Node>,
    pub(crate) etcd: Etcd,
    pub(crate) api: Api,
    /// The namespace whose workload is watched, if it has one.
    pub(crate) pods: Option<String>,
}

impl Observers {
    /// Starts the observers. Each reuses its connections: reconnecting for every poll would cost 16 handshakes per
    /// second, three times those of the lowest load.
    pub(crate) async fn start(watched: Watched, recorder: &Recorder) -> Self {
        let mut tasks = JoinSet::new();
        tasks.spawn(domains(watched.domains, recorder.clone()));
        for node in watched.balancers {
            let journal = Journal::open(node, recorder.clone()).await;
            tasks.spawn(journal.run());
        }
        let api = watched.api;
        tasks.spawn(voters(
            watched.etcd.with_connection_reuse(),
            recorder.clone(),
        ));
        tasks.spawn(etcd(watched.etcd.with_connection_reuse(), recorder.clone()));
        tasks.spawn(nodes(api.with_connection_reuse(), recorder.clone()));
        tasks.spawn(leases(api.with_connection_reuse(), recorder.clone()));
        if let Some(namespace) = watched.pods {
            tasks.spawn(pods(
                api.with_connection_reuse(),
                namespace,
                recorder.clone(),
            ));
        }
        Self { _tasks: tasks }
    }
}

async fn domains(mut changes: Receiver<DomainChange>, recorder: Recorder) {
    loop {
        match changes.recv().await {
            Ok(change) => recorder.note(
                recorder.clock.at(change.at),
                Duration::ZERO,
                Occurrence::Domain {
                    node: change.node.to_string(),
                    change: change.change.to_owned(),
                    running: change.state == DomainState::Running,
                },
            ),
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

async fn etcd(etcd: Etcd, recorder: Recorder) {
    let etcd = &etcd;
    let ask = |node| async move { etcd.status(&node).await };
    members::watch(etcd.view().await, POLL_INTERVAL, ask, recorder).await;
}

/// Polls twice a second. A change happened at some time since the last successful poll.
/// `poll` returns the changes since its last call, or None if it failed.
async fn watch(mut poll: impl AsyncFnMut() -> Option<Vec<Occurrence>>, recorder: Recorder) {
    let mut ticks = tokio::time::interval(node_time::on_host(POLL_INTERVAL));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last = recorder.clock.now();
    loop {
        ticks.tick().await;
        let polled_at = recorder.clock.now();
        if let Some(news) = poll().await {
            let at = recorder.clock.now();
            for what in news {
                recorder.note(at, at.since(last), what);
            }
            last = polled_at;
        }
    }
}

async fn voters(etcd: Etcd, recorder: Recorder) {
    let (mut member, mut known) = (None, Known::new());
    let poll = async move || {
        let nodes = etcd.voters(&mut member).await?;
        let news = known.update("", &nodes);
        Some(Vec::from_iter(news.then_some(Occurrence::Voters { nodes })))
    };
    watch(poll, recorder).await;
}

async fn nodes(api: Api, recorder: Recorder) {
    let mut known = KnownNodes::default();
    let poll = async move || {
        let nodes = api.nodes().await.ok()?;
        Some(nodes.iter().flat_map(|node| known.changes(node)).collect())
    };
    watch(poll, recorder).await;
}

/// The last observed state of the Nodes: their Ready condition, and whether regent is working on them.
#[derive(Default)]
struct KnownNodes {
    ready: Known<String>,
    worked_on: BTreeSet<String>,
}

impl KnownNodes {
    /// Returns a Node's changes. The start of work is ordered before NotReady, and its end after Ready.
    fn changes(&mut self, node: &ApiNode) -> Vec<Occurrence> {
        let name = node.metadata.name.clone().unwrap_or_default();
        let (ready, under_way) = (ready(node).to_owned(), Leaving::of(node).is_some());
        let is_other = match under_way {
            true => self.worked_on.insert(name.clone()),
            false => self.worked_on.remove(&name),
        };
        let work = is_other.then(|| Occurrence::Work {
            node: name.clone(),
            under_way,
        });
        let is_other = self.ready.update(&name, &ready);
        let ready = is_other.then_some(Occurrence::Node { node: name, ready });
        let news = match under_way {
            true => [work, ready],
            false => [ready, work],
        };
        news.into_iter().flatten().collect()
    }
}

/// Returns the status of a node's condition `Ready`.
pub(crate) fn ready(node: &ApiNode) -> &str {
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    let ready = conditions.find(|condition| condition.type_ == "Ready");
    ready.map_or("Unknown", |condition| &condition.status)
}

async fn leases(api: Api, recorder: Recorder) {
    let mut known = Known::new();
    let poll = async move || {
        let mut held = api.leases().await.ok()?;
        let mut news = Vec::new();
        for lease in LEASES {
            let Some(holder) = held.remove(lease) else {
                continue;
            };
            if known.update(lease, &holder) {
                let lease = lease.to_owned();
                news.push(Occurrence::Lease { lease, holder });
            }
        }
        Some(news)
    };
    watch(poll, recorder).await;
}

async fn pods(api: Api, namespace: String, recorder: Recorder) {
    let mut known = Known::new();
    let poll = async move || {
        let pods = api.workload(&namespace).await.ok()?;
        let mut news = Vec::new();
        let mut present = Vec::new();
        for pod in &pods {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let (node, state) = (workload::node(pod).to_owned(), workload::state(pod));
            present.push(name);
            if known.update(name, &(node.clone(), state)) {
                let pod = name.to_owned();
                news.push(Occurrence::Pod { pod, node, state });
            }
        }
        let gone = known.remove_absent(&present).into_iter();
        news.extend(gone.map(|(pod, (node, _))| Occurrence::Pod {
            pod,
            node,
            state: PodState::Gone,
        }));
        Some(news)
    };
    watch(poll, recorder).await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_is_worked_on_from_before_it_is_lost_until_it_is_back() {
        let mut known = KnownNodes::default();
        let mut changes = |mark: Option<&str>, ready: &str| -> Vec<String> {
            let node = json!({
                "metadata": { "name": "m1", "annotations": mark.map(|mark| json!({ "regent/leaving": mark })) },
                "spec": { "unschedulable": mark.is_some() },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            });
            let news = known.changes(&serde_json::from_value(node).unwrap());
            news.iter().map(ToString::to_string).collect()
        };
        assert_eq!(changes(None, "True"), ["m1 Ready=True"]);
        let lost = ["regent started work on m1", "m1 Ready=Unknown"];
        assert_eq!(changes(Some("draining"), "Unknown"), lost);
        assert_eq!(changes(Some("drained"), "Unknown"), [""; 0]);
        let back = ["m1 Ready=True", "regent finished work on m1"];
        assert_eq!(changes(None, "True"), back);
    }
}
