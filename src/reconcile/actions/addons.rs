//! What every cluster here has beyond what kubeadm makes: DNS that survives the loss of any node, and each node's
//! range of pods in its API object.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::clients::kubernetes::{
    Kubernetes, KubernetesError, NodeStatus, PodStatus, Rollout, patiently,
};
use crate::config::Connect;
use crate::plan::{CONTROL_PLANE, Plan};
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::store::image;

/// kubeadm's names for CoreDNS's deployment, container and ConfigMap, for kube-proxy's daemon set and container, and for the service in
/// front of CoreDNS.
const COREDNS: &str = "coredns";
pub(in crate::reconcile) const PROXY: &str = "kube-proxy";
const SERVICE: &str = "kube-dns";

/// Pods ask the CoreDNS of their own node, and another one only where theirs is not ready: the loss of a node is then
/// noticed by nobody who is left. Stable since Kubernetes 1.35, on by default since 1.34.
const NEAREST: &str = "PreferSameNode";

/// Makes it so. Idempotent: what is so already is not touched, and no pod restarts.
pub(in crate::reconcile) async fn ensure(
    plan: &Plan,
    kubernetes: &Kubernetes,
) -> Result<(), KubernetesError> {
    let nodes = kubernetes.nodes().await?;
    let closed = closed(plan, &nodes).count();
    match kubernetes.dns().await? {
        // Where somebody has said which nodes it runs on, one for every node would find no room.
        Some(dns) if dns.pinned => {}
        Some(dns) if plan.may_be_somebodys() && kubernetes.is_autoscaled(COREDNS).await? => {
            let open = replicas(plan).saturating_sub(closed);
            let patch = autoscaled(plan, open, dns.wanted);
            kubernetes.patch_deployment(COREDNS, patch).await?;
            if open > 1 {
                part(kubernetes).await?;
            }
        }
        _ => {
            let patch = deployment(plan, closed);
            kubernetes.patch_deployment(COREDNS, patch).await?;
        }
    }
    let nearest = json!({ "spec": { "trafficDistribution": NEAREST } });
    kubernetes.patch_service(SERVICE, nearest).await?;
    let corefile = match plan.connect {
        // Machines that exist are in a network with names.
        Connect::Machines => None,
        _ => {
            kubernetes
                .config_value("kube-system", COREDNS, "Corefile")
                .await?
        }
    };
    if let Some(text) = corefile.and_then(|text| without_outside(&text)) {
        let patch = json!({ "data": { "Corefile": text } });
        kubernetes.patch_config(COREDNS, patch).await?;
    }
    give_ranges(plan, kubernetes, &nodes).await
}

/// Has one CoreDNS leave where several serve, all on one node: who scales down does not mind how they were spread.
async fn part(kubernetes: &Kubernetes) -> Result<(), KubernetesError> {
    let is_rolled_out = kubernetes.dns().await?.is_some_and(Rollout::complete);
    let pods = kubernetes.dns_pods().await?;
    let [one, _, ..] = &*pods else {
        return Ok(());
    };
    let serves_beside = |pod: &PodStatus| pod.ready && !pod.terminating && pod.node == one.node;
    if is_rolled_out && pods.iter().all(serves_beside) {
        kubernetes.evict("kube-system", &one.name).await?;
    }
    Ok(())
}

/// Has the API object of each of these nodes say the range of its pods.
pub(in crate::reconcile) async fn give_ranges(
    plan: &Plan,
    kubernetes: &Kubernetes,
    nodes: &[NodeStatus],
) -> Result<(), KubernetesError> {
    for (node, range) in without_range(plan, nodes) {
        let patch = json!({ "spec": { "podCIDR": range, "podCIDRs": [range] } });
        kubernetes.patch_node(&node, patch).await?;
    }
    Ok(())
}

/// Returns those of these add-ons, by their containers, whose images are of another version than the planned one, with the planned
/// images. Somebody's own images are left alone.
pub(in crate::reconcile) fn outdated(
    plan: &Plan,
    addons: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let outdated = addons.iter().filter_map(|(addon, image)| {
        let planned = planned_image(plan, image).filter(|planned| planned != image)?;
        Some((addon.clone(), planned))
    });
    outdated.collect()
}

/// Returns those images of theirs that are somebody's own, such as from his mirror.
pub(in crate::reconcile) fn foreign<'a>(
    plan: &Plan,
    addons: &'a BTreeMap<String, String>,
) -> Vec<&'a String> {
    let is_foreign = |image: &&String| planned_image(plan, image).is_none();
    addons.values().filter(is_foreign).collect()
}

/// The image of the planned version that is called as this one, but for its tag.
fn planned_image(plan: &Plan, image: &str) -> Option<String> {
    let without_tag = |image: &str| image.rsplit_once(':').map(|(name, _)| name.to_owned());
    let mut references = image::references(plan.kubernetes).ok()?.into_iter();
    references.find(|planned| without_tag(planned) == without_tag(image))
}

/// A pod of kube-proxy ends and another one begins within seconds; rules in the kernel stay meanwhile.
const FOLLOWED: Duration = Duration::from_secs(180);

/// Has the add-ons have the images of the planned version, pod by pod, and waits until kube-proxy's pods are new. CoreDNS is looked at by
/// the health checks.
pub(in crate::reconcile) async fn upgrade(
    plan: &Plan,
    kubernetes: &Kubernetes,
) -> Result<(), ReconcileError> {
    let founded = patiently(NOTICED, || kubernetes.founded()).await?;
    let outdated = outdated(plan, &founded.addons);
    let patch = |addon: &str| {
        let image = outdated.get(addon)?;
        let containers = [json!({ "name": addon, "image": image })];
        Some(json!({ "spec": { "template": { "spec": { "containers": containers } } } }))
    };
    if let Some(patch) = patch(COREDNS) {
        patiently(NOTICED, || {
            kubernetes.patch_deployment(COREDNS, patch.clone())
        })
        .await?;
    }
    let Some(patch) = patch(PROXY) else {
        return Ok(());
    };
    let began = Instant::now();
    loop {
        // What is so already changes nothing.
        let follow = || kubernetes.patch_daemons(PROXY, patch.clone());
        let rollout = patiently(NOTICED, follow).await?;
        if rollout.complete() {
            return Ok(());
        }
        if began.elapsed() > FOLLOWED {
            let Rollout {
                available, wanted, ..
            } = rollout;
            return Err(ReconcileError::Unhealthy {
                after: began.elapsed(),
                checks: vec![format!("kube-proxy: {available} of {wanted} are new")],
            });
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the nodes that take no new CoreDNS: somebody has cordoned them, or given them a taint that the file does not have.
pub(in crate::reconcile) fn closed<'n>(
    plan: &'n Plan,
    nodes: &'n [NodeStatus],
) -> impl Iterator<Item = &'n NodeStatus> {
    let keeps_out = |taint: &String| {
        let (key, rest) = taint.split_once('=').unwrap_or((taint, ""));
        let mut planned = plan.nodes.iter().flat_map(|node| &node.taints);
        // Kubernetes' own come and go with a node's condition.
        let own = key.starts_with("node.") || TOLERATED.contains(&key);
        !own && !rest.ends_with(":PreferNoSchedule") && !planned.any(|taint| taint.key == key)
    };
    let planned = nodes
        .iter()
        .filter(|node| plan.nodes.iter().any(|one| one.name.as_str() == node.name));
    planned.filter(move |node| {
        let cordoned = node.unschedulable && node.leaving.is_none();
        cordoned || node.taints.iter().any(keeps_out)
    })
}

/// The taints that kubeadm has CoreDNS tolerate.
const TOLERATED: [&str; 2] = ["CriticalAddonsOnly", CONTROL_PLANE];

/// How many CoreDNS there are to be. Each node's pods ask the one beside them.
pub(in crate::reconcile) fn replicas(plan: &Plan) -> usize {
    plan.nodes.iter().filter(|node| node.joins()).count()
}

/// One CoreDNS on every node, but for the closed ones that have none. kubeadm's deployment stays what it is, a deployment: its own upgrades expect that.
///
/// A second pod on a node is worth nothing there, so the rule is a hard one; a new pod then finds room only after an
/// old one has gone (`maxSurge` 0), and those that find none do not hold up the others.
fn deployment(plan: &Plan, closed: usize) -> Value {
    let mut pod = pod(plan);
    pod["affinity"]["podAntiAffinity"] = json!({ "requiredDuringSchedulingIgnoredDuringExecution": [{
        "labelSelector": { "matchLabels": { "k8s-app": SERVICE } },
        "topologyKey": "kubernetes.io/hostname",
    }] });
    json!({ "spec": {
        "replicas": replicas(plan),
        "strategy": { "rollingUpdate": { "maxSurge": 0, "maxUnavailable": 1 + closed } },
        "template": { "spec": pod },
    } })
}

/// As many CoreDNS as somebody's autoscaler says, evenly on the `open` nodes. With the rules for one on each, more would never find room, and of fewer
/// a rollout could end all at once.
///
/// * By `minDomains` the second pod waits for a second node, which may only just be joining.
/// * One may lack, as kubeadm has it: by rules of his own a new one may find no room beside the old ones.
/// * A horizontal autoscaler rests while none is `wanted`.
fn autoscaled(plan: &Plan, open: usize, wanted: i32) -> Value {
    let mut pod = pod(plan);
    pod["topologySpreadConstraints"] = json!([{
        "labelSelector": { "matchLabels": { "k8s-app": SERVICE } },
        "matchLabelKeys": ["pod-template-hash"],
        "topologyKey": "kubernetes.io/hostname",
        "maxSkew": 1,
        "minDomains": open.clamp(1, 2),
        "nodeTaintsPolicy": "Honor",
        "whenUnsatisfiable": "DoNotSchedule",
    }]);
    let strategy = json!({ "rollingUpdate": { "maxUnavailable": 1 } });
    let mut patch = json!({ "spec": { "strategy": strategy, "template": { "spec": pod } } });
    if wanted == 0 {
        patch["spec"]["replicas"] = json!(1);
    }
    patch
}

/// A CoreDNS, however many there are.
///
/// * It tolerates the taints that the plan gives nodes, beside those that kubeadm has it tolerate; without any its tolerations stay.
/// * kubeadm looks every 10 s whether one is ready: after a start that is often 10 s too late.
fn pod(plan: &Plan) -> Value {
    let taints = plan.nodes.iter().flat_map(|node| &node.taints);
    let wished: BTreeSet<_> = taints.map(|taint| (&taint.key, &taint.effect)).collect();
    let mut tolerations = vec![
        json!({ "key": TOLERATED[0], "operator": "Exists" }),
        json!({ "key": TOLERATED[1], "effect": "NoSchedule" }),
    ];
    let any = !wished.is_empty();
    let wished = wished.into_iter();
    tolerations.extend(
        wished.map(|(key, effect)| json!({ "key": key, "operator": "Exists", "effect": effect })),
    );
    let container = json!({ "name": COREDNS, "readinessProbe": { "periodSeconds": 2 } });
    let mut pod = json!({ "containers": [container] });
    if any {
        pod["tolerations"] = json!(tolerations);
    }
    pod
}

/// Returns kubeadm's Corefile without its way outside; none if it has another one, which is then somebody's wish.
///
/// There are no names outside a lab. Where nobody answers there, CoreDNS tries for 2 s and fails; as the authority for
/// everything it says at once that there is no such name, and nobody asks twice. So it does of an address without a name: there is
/// nobody left to hand that on to.
fn without_outside(corefile: &str) -> Option<String> {
    const FORWARD: &str = "    forward . /etc/resolv.conf {\n       max_concurrent 1000\n    }\n";
    const ZONES: &str = " in-addr.arpa ip6.arpa {\n";
    const HANDED_ON: &str = "       fallthrough in-addr.arpa ip6.arpa\n";
    if !corefile.contains(FORWARD) || !corefile.contains(ZONES) {
        return None;
    }
    let zones = ZONES.replace("ip6.arpa {", "ip6.arpa . {");
    let own = corefile.replace(FORWARD, "").replace(HANDED_ON, "");
    Some(own.replace(ZONES, &zones))
}

/// Returns the planned nodes whose API object does not say the range of their pods, with the range. kubeadm's own
/// controller would number the ranges in the order in which nodes come.
pub(in crate::reconcile) fn without_range(
    plan: &Plan,
    nodes: &[NodeStatus],
) -> Vec<(String, String)> {
    let lacking = nodes.iter().filter(|node| node.pod_cidr.is_none());
    lacking
        .filter_map(|node| {
            let planned = plan
                .nodes
                .iter()
                .find(|planned| planned.name.as_str() == node.name)?;
            Some((node.name.clone(), planned.pod_subnet?.to_string()))
        })
        .collect()
}

#[cfg(test)]
mod tests;
