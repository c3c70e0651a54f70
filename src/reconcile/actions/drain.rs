//! Drains a node: cordons it, evicts its pods, and then stops its control plane gracefully.

use std::time::{Duration, Instant};

use regent_clients::kubernetes::{
    Fate, HostedPod, Kubernetes, KubernetesError, Leaving, NodeStatus, retry,
};
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::{NodeRole, Plan};
use regent_model::wait::Wait;

use crate::ReconcileError;
use crate::actions::load_balancer;
use crate::lookup::{planned_or_leaving, script_succeeds};
use crate::operations::adopted;

/// How long a drain may go without progress, beyond its pods' grace periods. A disruption budget lets the next pod go
/// only when the previous one's replacement is Ready.
pub(crate) const STALL: Duration = Duration::from_secs(180);

const PAUSE: Duration = Duration::from_millis(500);

/// A busy kubelet misses heartbeats for seconds. A node that is NotReady for longer is left as it is.
const NOT_READY_TIMEOUT: Duration = Duration::from_secs(60);

/// A terminating pod leaves its Services at once, and kube-proxy follows within a second.
const ENDPOINT_PROPAGATION: Duration = Duration::from_secs(2);

/// Evicts every pod that can move, within disruption budgets. Then stops the node's API server, scheduler and
/// controller manager.
pub(crate) async fn drain(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let began = Instant::now();
    if !evicted(site, kubernetes, node, configured_timeout(&site.plan)).await? {
        return Ok(());
    }
    // Lingering pods finish meanwhile.
    stop_control_plane(site, kubernetes, node).await?;
    wait_for_endpoint_propagation(kubernetes, node, began).await;
    Ok(retry(|| kubernetes.record_drain(node.as_str(), Leaving::Drained)).await?)
}

/// Closes the remaining watches, so that their clients move to another API server. Once the node's etcd member is
/// removed, they would get no events until the node stops (measured: 2.8 s). Requests in flight get one more second.
const KILL_API_SERVER: &str = "sleep 1; pkill -KILL -x --ns $$ --nslist net kube-apiserver || true";

/// The `drainTimeout` of cluster.yaml.
pub(crate) fn configured_timeout(plan: &Plan) -> Option<Duration> {
    plan.drain_timeout.map(|limit| limit.0)
}

/// Decides when a drain is given up.
struct Deadline {
    /// The limit for the whole drain, if the user set one.
    timeout: Option<Duration>,
    /// The longest grace period of the pods to evict.
    grace_period: Duration,
    /// The fewest pods that were left so far, and how long into the drain that was reached.
    progress: (usize, Duration),
}

impl Deadline {
    fn new(timeout: Option<Duration>, pods: &[HostedPod]) -> Self {
        let evicted = pods.iter().filter(|pod| pod.fate != Fate::Stays);
        Self {
            timeout,
            grace_period: evicted
                .map(|pod| pod.grace_period)
                .max()
                .unwrap_or_default(),
            progress: (usize::MAX, Duration::ZERO),
        }
    }

    /// Whether time is up, now that so many pods are `left`. Without a timeout, each pod that leaves restarts the clock.
    fn has_passed(&mut self, elapsed: Duration, left: usize) -> bool {
        if left < self.progress.0 {
            self.progress = (left, elapsed);
        }
        match self.timeout {
            Some(timeout) => elapsed > timeout,
            None => {
                elapsed.saturating_sub(self.progress.1) > self.grace_period.saturating_add(STALL)
            }
        }
    }
}

/// The pods that eviction would delete permanently, because no controller recreates them.
fn unmanaged_pods(pods: &[HostedPod]) -> Vec<String> {
    let lost = pods.iter().filter(|pod| pod.fate == Fate::Lost);
    lost.map(ToString::to_string).collect()
}

/// Cordons the node and evicts every pod that can move, within disruption budgets. Returns false if the node or its
/// kubelet is down, because nothing there can stop a pod.
pub(crate) async fn drain_pods(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<bool, ReconcileError> {
    let began = Instant::now();
    let emptied = evicted(site, kubernetes, node, configured_timeout(&site.plan)).await?;
    if emptied {
        wait_for_endpoint_propagation(kubernetes, node, began).await;
    }
    Ok(emptied)
}

/// Like [`drain_pods`], with the given timeout, and without waiting for lingering pods.
pub(crate) async fn evicted(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
    timeout: Option<Duration>,
) -> Result<bool, ReconcileError> {
    let lost = unmanaged_pods(&retry(|| kubernetes.hosted(node.as_str())).await?);
    if !lost.is_empty() {
        return Err(ReconcileError::WouldLose {
            node: node.clone(),
            pods: lost,
        });
    }
    retry(|| kubernetes.record_drain(node.as_str(), Leaving::Draining)).await?;
    let evicting = Kubernetes::connect_to_evict(&site.kubeconfig()).await?;
    let found = retry(|| kubernetes.hosted(node.as_str())).await?;
    let began = Instant::now();
    let mut deadline = Deadline::new(timeout, &found);
    let mut unready = None;
    loop {
        // A failed request is retried.
        let left = match evict_pods(&evicting, node, &found).await {
            Ok(left) => left,
            Err(error) => vec![chain(&error)],
        };
        if left.is_empty() {
            return Ok(true);
        }
        let nodes = retry(|| kubernetes.nodes()).await?;
        let ready = |known: &NodeStatus| known.name == node.as_str() && known.ready;
        if nodes.iter().any(ready) {
            unready = None;
        } else {
            let since = node_time::since(*unready.get_or_insert_with(Instant::now));
            if since > NOT_READY_TIMEOUT
                || !script_succeeds(site, node, "true").await.unwrap_or(false)
            {
                return Ok(false);
            }
        }
        if deadline.has_passed(node_time::since(began), left.len()) {
            return Err(ReconcileError::Drain {
                node: node.clone(),
                after: began.elapsed(),
                left,
            });
        }
        node_time::sleep(PAUSE).await;
    }
}

/// If pods linger on the node, waits until kube-proxy has removed them from their Services. Their eviction started
/// after `since`.
async fn wait_for_endpoint_propagation(kubernetes: &Kubernetes, node: &NodeName, since: Instant) {
    while node_time::since(since) < ENDPOINT_PROPAGATION {
        let pods = kubernetes.hosted(node.as_str()).await;
        if pods.is_ok_and(|pods| pods.iter().all(|pod| pod.fate != Fate::Lingers)) {
            return;
        }
        node_time::sleep(PAUSE).await;
    }
}

/// Evicts the pods that were `found` on the cordoned node and are still there. Returns the state of each remaining pod.
async fn evict_pods(
    kubernetes: &Kubernetes,
    node: &NodeName,
    found: &[HostedPod],
) -> Result<Vec<String>, KubernetesError> {
    let mut left = Vec::new();
    for pod in kubernetes.hosted(node.as_str()).await? {
        match pod.fate {
            Fate::Stays | Fate::Lingers => {}
            Fate::Leaves => left.push(format!("{pod} is still terminating")),
            // This is a replacement that names the node or tolerates the cordon, as CNI operators do. So would the next
            // one.
            Fate::Replaced if found.iter().all(|first| first.uid != pod.uid) => {}
            Fate::Replaced => left.push(evict_pod(kubernetes, &pod).await?),
            // The pod was created after the check above. Its creator must remove it.
            Fate::Lost => left.push(format!("{pod} has no controller to recreate it")),
        }
    }
    Ok(left)
}

async fn evict_pod(kubernetes: &Kubernetes, pod: &HostedPod) -> Result<String, KubernetesError> {
    Ok(match kubernetes.evict(&pod.namespace, &pod.name).await? {
        None => format!("{pod} is being evicted"),
        Some(why) => format!("{pod} cannot be evicted: {why}"),
    })
}

/// If an API server cannot leave the `kubernetes` Service itself, the others remove it when its lease expires.
const LEAVE_SERVICE_TIMEOUT: Duration = Duration::from_secs(20);

/// Stops the load balancer, API server, scheduler and controller manager of a control-plane node. etcd keeps running.
async fn stop_control_plane(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    // A node that a failed `up` created, and that is in no plan, has no etcd member or API server left.
    let Ok(planned) = planned_or_leaving(site, node) else {
        return Ok(());
    };
    let (Some(session), NodeRole::ControlPlane) = (site.node(node), planned.role) else {
        return Ok(());
    };
    if adopted::is_elsewhere(site, &planned).await? {
        return Ok(());
    }
    // Otherwise the node's own load balancer would send clients to the API server that is stopping.
    load_balancer::hand_over(site, node).await?;
    load_balancer::leave_out(site, node).await;
    let stop = script_file!("../scripts/stop-drained-control-plane.sh").plain();
    let output = session.script(stop).run().await?;
    if output.contains("ended") {
        // If this fails, the other nodes wait until the leases expire.
        let _ = retry(|| kubernetes.release_leases(node.as_str())).await;
    }
    let wait = Wait::new(LEAVE_SERVICE_TIMEOUT, PAUSE);
    // This request may itself use a connection to the API server that is stopping.
    let servers = || retry(|| kubernetes.servers());
    let address = planned.address.to_string();
    // Only in-cluster clients depend on this, so a timeout is no error.
    while servers().await?.contains(&address) && wait.pause_for_retry().await {}
    // If this fails, the API server stops with its node.
    let _ = session.script(KILL_API_SERVER).run().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_gets_its_grace_period_unless_the_user_sets_a_limit() {
        let seconds = Duration::from_secs;
        let pod = |fate, grace| HostedPod {
            namespace: "shop".into(),
            name: "db".into(),
            uid: "1".into(),
            fate,
            grace_period: seconds(grace),
        };
        let pods = [
            pod(Fate::Replaced, 300),
            pod(Fate::Replaced, 300),
            pod(Fate::Stays, 9000),
        ];
        let mut deadline = Deadline::new(None, &pods);
        for (elapsed, left, passed) in [
            (0, 2, false),
            (470, 2, false),
            (475, 1, false),
            (950, 1, false),
            (960, 1, true),
        ] {
            assert_eq!(
                deadline.has_passed(seconds(elapsed), left),
                passed,
                "at {elapsed} s"
            );
        }
        let mut deadline = Deadline::new(Some(seconds(60)), &pods);
        assert!(!deadline.has_passed(seconds(59), 2));
        assert!(deadline.has_passed(seconds(61), 1));
    }
}
