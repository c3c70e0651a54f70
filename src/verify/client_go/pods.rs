//! Starts the probe's pods, and reads the log of one that the fault did not hit.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use regent_infra::node::NodeError;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_reconcile::{self as reconcile, ReconcileError};
use regent_store::image::{ClientGoProbe, ImageError, NodeImage};

use super::Record;
use super::log::{Log, LogError};
use super::objects::{NAME, objects};
use crate::api::{Api, ApiError};
use crate::evidence::Phases;
use crate::history::Write;
use crate::in_cluster_probes::whole_log;
use crate::scenario::{Fault, Target};

/// The pods start together with the other probe pods, and are usually ready when those are.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two reads of a log. The probe prints every 250 ms.
const POLL: Duration = Duration::from_millis(300);

/// How often a log is read before its pod counts as stopped.
const MAX_READS: usize = 10;

/// Why the client-go probe measured nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientGoError {
    #[error("the store does not have its image; `regent store build` adds it")]
    NoImage,
    #[error(transparent)]
    Store(#[from] Box<ImageError>),
    #[error("cannot import its image")]
    Import(#[from] Box<ReconcileError>),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("its pod on {node} was not ready within {} s: {last}", START_TIMEOUT.as_secs())]
    NotReady { node: NodeName, last: String },
    #[error("every node with one of its pods was hit")]
    AllHit,
    #[error("cannot read the log of its pod on {node}")]
    Unread {
        node: NodeName,
        source: Box<NodeError>,
    },
    #[error("its pod on {node} is unusable")]
    Log { node: NodeName, source: LogError },
}

/// Chooses the nodes that get a pod, workers first. A pod on a node that is hit shows nothing about client-go, so there
/// is a spare one unless the first node is certainly spared. `with_command` is true if a command runs as well.
pub(crate) fn placement(plan: &Plan, fault: &Fault, with_command: bool) -> Vec<NodeName> {
    let target = fault.target();
    let is_named = |node: &NodePlan| matches!(target, Some(Target::Node(it)) if *it == node.name);
    let mut nodes: Vec<_> = plan.nodes.iter().filter(|node| node.joins()).collect();
    nodes.sort_by_key(|node| (is_named(node), node.role != NodeRole::Worker));
    let on_worker = nodes.first().is_some_and(|it| it.role == NodeRole::Worker);
    let count = match target {
        _ if with_command || matches!(fault, Fault::Command(_)) => 2,
        None | Some(Target::Node(_)) => 1,
        Some(Target::EtcdQuorum) if !on_worker => nodes.len(),
        Some(target) if on_worker && target.spares_workers() => 1,
        Some(_) => 2,
    };
    // One DaemonSet has one image.
    let architecture = nodes.first().map(|node| node.architecture);
    nodes.retain(|node| Some(node.architecture) == architecture);
    let chosen = nodes.into_iter().take(count);
    chosen.map(|node| node.name.clone()).collect()
}

/// The probe's pods in one run.
pub(crate) struct Pods<'a> {
    pub(crate) site: &'a Site,
    pub(crate) namespace: &'a str,
    /// The result of [`placement`].
    pub(crate) nodes: Vec<NodeName>,
}

impl Pods<'_> {
    /// Imports the image and creates the objects, without waiting for the pods.
    pub(crate) async fn create(&self, api: &Api) -> Result<(), ClientGoError> {
        let (site, image) = (self.site, self.site.lab.record().image);
        let store = image.as_ref().and_then(NodeImage::store);
        let (store, first) = store
            .zip(self.nodes.first())
            .ok_or(ClientGoError::NoImage)?;
        let stored = ClientGoProbe::stored(store, site.plan.architecture_of(first));
        let (reference, archive) = stored.map_err(Box::new)?.ok_or(ClientGoError::NoImage)?;
        let nodes = self.nodes.iter();
        let imports =
            nodes.map(|node| reconcile::import_own_archive(site, node, &reference, &archive));
        try_join_all(imports).await.map_err(Box::new)?;
        for body in objects(&site.plan, self.namespace, &self.nodes, &reference) {
            api.make(self.namespace, body).await?;
        }
        Ok(())
    }

    /// Waits until every controller of every pod has a synced informer, a leader and a standby.
    pub(crate) async fn await_ready(&self, api: &Api) -> Result<(), ClientGoError> {
        let all_ready = async {
            let each = self.nodes.iter().map(|node| self.await_pod(node));
            try_join_all(each).await.map(drop)
        };
        api.await_pods_of(self.namespace, NAME, all_ready).await
    }

    async fn await_pod(&self, node: &NodeName) -> Result<(), ClientGoError> {
        let mut last = None;
        let ready = async {
            loop {
                match self.log(node).await {
                    Ok(log) if log.is_ready => return,
                    Ok(log) => last = log.last_error,
                    Err(error) => last = Some(error.to_string()),
                }
                node_time::sleep(POLL).await;
            }
        };
        let waited = node_time::timeout(START_TIMEOUT, ready).await;
        waited.map_err(|_| ClientGoError::NotReady {
            node: node.clone(),
            last: last.unwrap_or_else(|| "it logged no error, and may not have started".to_owned()),
        })
    }

    /// Returns the records of the first usable pod on a node that was not `hit`.
    pub(crate) async fn read(
        &self,
        hit: &BTreeSet<NodeName>,
        writes: &[Write],
        phases: Phases,
    ) -> Result<Vec<Record>, ClientGoError> {
        let mut failure = ClientGoError::AllHit;
        for node in self.nodes.iter().filter(|node| !hit.contains(*node)) {
            match self.records(node, writes, phases).await {
                Ok(records) => return Ok(records),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Reads one pod's log, again if its last lines have not been written yet.
    async fn records(
        &self,
        node: &NodeName,
        writes: &[Write],
        phases: Phases,
    ) -> Result<Vec<Record>, ClientGoError> {
        let mut reads = 1;
        loop {
            let log = self.log(node).await?;
            match log.records(node, &self.servers(), writes, phases) {
                Err(LogError::Incomplete) if reads < MAX_READS => reads += 1,
                records => {
                    let node = node.clone();
                    return records.map_err(|source| ClientGoError::Log { node, source });
                }
            }
            node_time::sleep(POLL).await;
        }
    }

    async fn log(&self, node: &NodeName) -> Result<Log, ClientGoError> {
        let text = whole_log(self.site, node, self.namespace, NAME).await;
        let text = text.map_err(|source| ClientGoError::Unread {
            node: node.clone(),
            source: Box::new(source),
        })?;
        Ok(Log::parse(&text, &self.servers()))
    }

    /// The API servers in the order of the pods' arguments.
    fn servers(&self) -> Vec<NodeName> {
        let servers = self.site.plan.control_plane();
        servers.map(|node| node.name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::Scenario;

    #[test]
    fn a_pod_runs_where_the_fault_does_not_hit() {
        let placed = |workers, target: &str, with_command| {
            let plan = planned(|spec| spec.workers.count = workers);
            let fault = Scenario::power_cut(target.parse().unwrap()).fault;
            let nodes = placement(&plan, &fault, with_command);
            Vec::from_iter(nodes.iter().map(NodeName::as_str)).join(" ")
        };
        let any_worker = Target::AnyWorker.to_string();
        for (workers, target, with_command, nodes) in [
            (2, "etcd-leader", false, "w1"),
            (2, "etcd-leader", true, "w1 w2"),
            (2, "w1", false, "w2"),
            (1, "w1", false, "m1"),
            (2, any_worker.as_str(), false, "w1 w2"),
            (1, any_worker.as_str(), false, "w1 m1"),
            (0, "etcd-leader", false, "m1 m2"),
            (0, "etcd-quorum", false, "m1 m2 m3"),
        ] {
            assert_eq!(placed(workers, target, with_command), nodes, "{target}");
        }
    }
}
