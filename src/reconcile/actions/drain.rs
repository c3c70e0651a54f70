//! A node on its way out: its pods move, then what the others ask for on it ends in order.

use std::time::{Duration, Instant};

use crate::clients::kubernetes::{
    Fate, HostedPod, Kubernetes, KubernetesError, Leaving, NodeStatus, patiently,
};
use crate::event::chain;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodeRole, Plan};
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::load_balancer::{self, NOTICED};
use crate::reconcile::lookup::{holds, known};
use crate::reconcile::operations::adopted;

/// How long a drain may go without progress, beyond its pods' grace periods. A disruption budget lets the next pod go
/// only when the previous one's replacement is Ready.
pub(in crate::reconcile) const STALL: Duration = Duration::from_secs(180);

const PAUSE: Duration = Duration::from_millis(500);

/// A busy kubelet misses its turns for seconds; one that has ended comes back when its node does.
const UNREADY: Duration = Duration::from_secs(60);

/// A pod that leaves is out of its Services at once, and kube-proxy follows within a second.
const HEARD: Duration = Duration::from_secs(2);

/// Has every pod leave that another node can have, as disruption budgets allow, and then the API server, scheduler and
/// controller manager.
pub(in crate::reconcile) async fn drain(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let began = Instant::now();
    if !evicted(site, kubernetes, node, configured_timeout(&site.plan)).await? {
        return Ok(());
    }
    // Who lingers does so meanwhile.
    withdraw(site, kubernetes, node).await?;
    heard(kubernetes, node, began).await;
    Ok(patiently(NOTICED, || {
        kubernetes.leave(node.as_str(), Leaving::Drained)
    })
    .await?)
}

/// Who still watches there is sent elsewhere: once the node's etcd is no member any more, he would hear nothing until the node ends (2.8 s,
/// measured). Requests that were under way as it was told to end have another second.
const CUT: &str = "sleep 1; pkill -KILL -x --ns $$ --nslist net kube-apiserver || true";

/// The `drainTimeout` of cluster.yaml.
pub(in crate::reconcile) fn configured_timeout(plan: &Plan) -> Option<Duration> {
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

/// The pods that would be gone for good.
fn lost(pods: &[HostedPod]) -> Vec<String> {
    let lost = pods.iter().filter(|pod| pod.fate == Fate::Lost);
    lost.map(ToString::to_string).collect()
}

/// Has every pod leave that another node can have, as disruption budgets allow, and no other come; whether they have. A node that does not
/// answer any more, or whose kubelet does not, is left as it is: nobody there ends a pod.
pub(in crate::reconcile) async fn empty(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<bool, ReconcileError> {
    let began = Instant::now();
    let emptied = evicted(site, kubernetes, node, configured_timeout(&site.plan)).await?;
    if emptied {
        heard(kubernetes, node, began).await;
    }
    Ok(emptied)
}

/// The same, within so long, but does not wait for who only lingers.
pub(in crate::reconcile) async fn evicted(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
    timeout: Option<Duration>,
) -> Result<bool, ReconcileError> {
    let lost = lost(&patiently(NOTICED, || kubernetes.hosted(node.as_str())).await?);
    if !lost.is_empty() {
        return Err(ReconcileError::WouldLose {
            node: node.clone(),
            pods: lost,
        });
    }
    patiently(NOTICED, || {
        kubernetes.leave(node.as_str(), Leaving::Draining)
    })
    .await?;
    let evicting = Kubernetes::connect_to_evict(&site.kubeconfig()).await?;
    let found = patiently(NOTICED, || kubernetes.hosted(node.as_str())).await?;
    let began = Instant::now();
    let mut deadline = Deadline::new(timeout, &found);
    let mut unready = None;
    loop {
        // A question that the API did not answer is asked again.
        let left = match evict(&evicting, node, &found).await {
            Ok(left) => left,
            Err(error) => vec![chain(&error)],
        };
        if left.is_empty() {
            return Ok(true);
        }
        let nodes = patiently(NOTICED, || kubernetes.nodes()).await?;
        let ready = |known: &NodeStatus| known.name == node.as_str() && known.ready;
        if nodes.iter().any(ready) {
            unready = None;
        } else {
            let since = unready.get_or_insert_with(Instant::now).elapsed();
            if since > UNREADY || !holds(site, node, "true").await.unwrap_or(false) {
                return Ok(false);
            }
        }
        if deadline.has_passed(began.elapsed(), left.len()) {
            return Err(ReconcileError::Drain {
                node: node.clone(),
                after: began.elapsed(),
                left,
            });
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits, where somebody lingers on a node, until everybody has heard that he has left: he was asked to after `since`.
async fn heard(kubernetes: &Kubernetes, node: &NodeName, since: Instant) {
    while since.elapsed() < HEARD {
        let pods = kubernetes.hosted(node.as_str()).await;
        if pods.is_ok_and(|pods| pods.iter().all(|pod| pod.fate != Fate::Lingers)) {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Asks every pod to leave that was `found` on the cordoned node and is still there; returns those, each with what is known of why.
async fn evict(
    kubernetes: &Kubernetes,
    node: &NodeName,
    found: &[HostedPod],
) -> Result<Vec<String>, KubernetesError> {
    let mut left = Vec::new();
    for pod in kubernetes.hosted(node.as_str()).await? {
        match pod.fate {
            Fate::Stays | Fate::Lingers => {}
            Fate::Leaves => left.push(format!("{pod} has not ended")),
            // It names the node, or tolerates the cordon as operators of pod networks do; so would the next.
            Fate::Replaced if found.iter().all(|first| first.uid != pod.uid) => {}
            Fate::Replaced => left.push(asked(kubernetes, &pod).await?),
            // It came after the node was looked at: whoever put it there may take it away.
            Fate::Lost => left.push(format!("{pod} has no controller that would make it again")),
        }
    }
    Ok(left)
}

async fn asked(kubernetes: &Kubernetes, pod: &HostedPod) -> Result<String, KubernetesError> {
    Ok(match kubernetes.evict(&pod.namespace, &pod.name).await? {
        None => format!("{pod} was asked to leave"),
        Some(why) => format!("{pod} may not leave: {why}"),
    })
}

/// Ends what others ask for on a control-plane node; says `ended` where the scheduler and the controller manager have. Told to end, an API server takes
/// itself out of the `kubernetes` Service, and a scheduler gives up its lease, all within a second; cut, they are missed until that runs out, 15 s
/// later. A controller manager keeps its lease: that is given up for it. An API server then waits for its watches to
/// end, up to a minute: nobody waits for that. etcd runs on: it is still a member.
///
/// The API server ends last: the scheduler needs it to give up its lease. And it closes kept connections on which it has read no request yet: the
/// less there is to do beside it, the shorter one lies there unread, and the fewer are lost so.
///
/// Others of these names are in somebody's containers, or a lab's, on a server that he has set up: they have a network of their own.
const WITHDRAW: &str = r#"
systemctl stop kubelet
own="--ns $$ --nslist net"
pkill -TERM -x $own "kube-(controller|scheduler)" || true
turns=10
while [ $turns -gt 0 ] && pgrep -x $own "kube-(controller|scheduler)" >/dev/null; do
    turns=$((turns - 1))
    sleep 0.1
done
pkill -TERM -x $own kube-apiserver || true
[ $turns -eq 0 ] || echo ended
"#;

/// An API server that cannot take itself out is taken out by the others when its lease ends, which is then waited for.
const WITHDRAWN: Duration = Duration::from_secs(20);

async fn withdraw(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    // One that came with an `up` which did not end well, and is in no plan any more, has no member of etcd left, nor an API server.
    let Ok(planned) = known(site, node) else {
        return Ok(());
    };
    let (Some(session), NodeRole::ControlPlane) = (site.node(node), planned.role) else {
        return Ok(());
    };
    if adopted::is_elsewhere(site, &planned).await? {
        return Ok(());
    }
    // Clients of its load balancer would be sent to the API server that ends.
    load_balancer::hand_over(site, node).await?;
    load_balancer::leave_out(site, node).await;
    let said = session.script(WITHDRAW).run().await?;
    if said.contains("ended") {
        // Where this fails, the others wait until the leases run out.
        let _ = patiently(NOTICED, || kubernetes.release_leases(node.as_str())).await;
    }
    let began = Instant::now();
    // The question itself may be on a connection to the API server that is ending.
    let servers = || patiently(NOTICED, || kubernetes.servers());
    let address = planned.address.to_string();
    // Whether it is out is of the cluster's clients inside; with the node it goes in any case.
    while servers().await?.contains(&address) && began.elapsed() < WITHDRAWN {
        tokio::time::sleep(PAUSE).await;
    }
    // What fails here ends with the node.
    let _ = session.script(CUT).run().await;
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
