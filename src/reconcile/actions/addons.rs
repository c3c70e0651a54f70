//! Cluster settings beyond kubeadm's: a CoreDNS that survives the loss of any node, each Node's pod CIDR, and the
//! images of the add-ons.

mod proxy_tables;
mod replicas;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regent_clients::kubernetes::{
    Kubernetes, KubernetesError, NodeStatus, PodStatus, Rollout, retry,
};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::config::KubernetesVersion;
use regent_model::plan::{CONTROL_PLANE, Plan};
use regent_model::wait::Wait;
use regent_store::image::{self, NodeImage};
use serde_json::{Value, json};

use crate::ReconcileError;

pub(crate) use replicas::replicas;
use replicas::replicas_now;
pub(super) use replicas::{await_dns_pods, may_hold_replicas_back};

/// kubeadm's names for the objects and containers of CoreDNS and kube-proxy, and for the DNS Service.
pub(super) const COREDNS: &str = "coredns";
pub(crate) const PROXY: &str = "kube-proxy";
const SERVICE: &str = "kube-dns";

/// Pods use their own node's CoreDNS while it is ready, so the loss of a node does not affect DNS on the others. Stable
/// since Kubernetes 1.35, and on by default since 1.34.
const TRAFFIC_DISTRIBUTION: &str = "PreferSameNode";

/// Applies the CoreDNS settings and the pod CIDRs. If they are in place already, no pod restarts.
pub(crate) async fn ensure(plan: &Plan, kubernetes: &Kubernetes) -> Result<(), KubernetesError> {
    let nodes = kubernetes.nodes().await?;
    let closed = closed(plan, &nodes).count();
    let dns = kubernetes.dns().await?;
    let is_on_every_node = closed == 0 && !dns.is_some_and(|dns| dns.pinned);
    match dns {
        // The owner has pinned CoreDNS to some nodes, so one replica per node could not be scheduled.
        Some(dns) if dns.pinned => {}
        Some(dns) if plan.may_be_adopted() && kubernetes.is_autoscaled(COREDNS).await? => {
            let open = replicas(plan).saturating_sub(closed);
            let patch = autoscaled_patch(plan, open, dns.wanted);
            kubernetes.patch_deployment(COREDNS, patch).await?;
            if open > 1 {
                spread_over_nodes(kubernetes).await?;
            }
        }
        _ => {
            let mut patch = per_node_patch(plan, closed);
            let current = dns.map_or(0, |dns| dns.wanted);
            patch["spec"]["replicas"] = json!(replicas_now(replicas(plan), nodes.len(), current));
            kubernetes.patch_deployment(COREDNS, patch).await?;
        }
    }
    prefer_own_node(plan, kubernetes, &nodes, is_on_every_node).await?;
    if !Capabilities::of(plan).outside_network && !plan.network.egress {
        patch_corefile(plan, kubernetes).await?;
    }
    assign_pod_cidrs(plan, kubernetes, &nodes).await
}

/// Makes the DNS Service use the CoreDNS of a pod's own node, as far as the oldest API server allows.
async fn prefer_own_node(
    plan: &Plan,
    kubernetes: &Kubernetes,
    nodes: &[NodeStatus],
    is_on_every_node: bool,
) -> Result<(), KubernetesError> {
    let servers: BTreeSet<_> = plan.control_plane().map(|it| it.name.as_str()).collect();
    let serves_api = |node: &&NodeStatus| servers.contains(node.name.as_str());
    let running = nodes
        .iter()
        .filter(serves_api)
        .filter_map(|node| KubernetesVersion::any(&node.kubelet));
    let oldest = running.fold(plan.kubernetes, Ord::min);
    let is_own_lab = !Capabilities::of(plan).existing_servers && !plan.network.stands_in;
    let spec = routing(oldest, is_own_lab.then_some(is_on_every_node));
    // An adopted cluster's DNS Service may have another name, and is then left alone.
    if !spec.is_empty() && (!plan.may_be_adopted() || kubernetes.has_service(SERVICE).await?) {
        kubernetes
            .patch_service(SERVICE, json!({ "spec": spec }))
            .await?;
    }
    Ok(())
}

/// Returns the routing fields of the DNS Service. `is_on_every_node` is `None` outside a lab.
///
/// Before 1.34 only `internalTrafficPolicy: Local` keeps queries away from a dead node. It has no fallback when the
/// node's own CoreDNS is down, so real clusters do not get it.
fn routing(
    oldest: KubernetesVersion,
    is_on_every_node: Option<bool>,
) -> BTreeMap<&'static str, &'static str> {
    let can_prefer = oldest.minor >= 34;
    let policy = is_on_every_node.map(|everywhere| match everywhere && !can_prefer {
        true => ("internalTrafficPolicy", "Local"),
        false => ("internalTrafficPolicy", "Cluster"),
    });
    let preference = can_prefer.then_some(("trafficDistribution", TRAFFIC_DISTRIBUTION));
    policy.into_iter().chain(preference).collect()
}

/// Makes a lab's CoreDNS forward outside names exactly if the lab has egress. Returns whether that changed the Corefile.
pub(super) async fn patch_corefile(
    plan: &Plan,
    kubernetes: &Kubernetes,
) -> Result<bool, KubernetesError> {
    let corefile = kubernetes.config_value("kube-system", COREDNS, "Corefile");
    let change = match plan.network.egress {
        true => with_forwarding,
        false => without_forwarding,
    };
    let Some(text) = corefile.await?.and_then(|text| change(&text)) else {
        return Ok(false);
    };
    let patch = json!({ "data": { "Corefile": text } });
    kubernetes.patch_config(COREDNS, patch).await?;
    Ok(true)
}

/// Whether every CoreDNS pod that a node accepts is up to date and available.
pub(super) async fn is_dns_rolled_out(
    plan: &Plan,
    kubernetes: &Kubernetes,
) -> Result<bool, KubernetesError> {
    let closed = closed(plan, &kubernetes.nodes().await?).count();
    // If the owner has pinned CoreDNS, not every replica may be schedulable.
    let is_rolled_out = |dns: Rollout| match dns.pinned {
        true => dns.observed && dns.available > 0,
        false => dns.is_complete_except(closed),
    };
    Ok(kubernetes.dns().await?.is_some_and(is_rolled_out))
}

/// Evicts one CoreDNS pod if all of several are on the same node. A scale-down ignores spread constraints.
async fn spread_over_nodes(kubernetes: &Kubernetes) -> Result<(), KubernetesError> {
    let is_rolled_out = kubernetes.dns().await?.is_some_and(Rollout::complete);
    let pods = kubernetes.dns_pods().await?;
    let [one, _, ..] = &*pods else {
        return Ok(());
    };
    let is_on_same_node = |pod: &PodStatus| pod.ready && !pod.terminating && pod.node == one.node;
    if is_rolled_out && pods.iter().all(is_on_same_node) {
        kubernetes.evict("kube-system", &one.name).await?;
    }
    Ok(())
}

/// Sets the planned pod CIDR on each of these Nodes that has none.
pub(crate) async fn assign_pod_cidrs(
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

/// Returns the planned image, by container name, of each add-on that runs another version. Custom images are skipped.
pub(crate) fn outdated(plan: &Plan, addons: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let outdated = addons.iter().filter_map(|(addon, image)| {
        let planned = planned_image(plan, plan.kubernetes, image)?;
        // On host nodes, a later release is the owner's choice.
        let is_ahead = plan.hosts().next().is_some() && release(image) > release(&planned);
        (planned != *image && !is_ahead).then(|| (addon.clone(), planned))
    });
    outdated.collect()
}

/// Returns the add-ons' custom images, such as those from another registry than the cluster's repository.
pub(crate) fn foreign<'a>(plan: &Plan, addons: &'a BTreeMap<String, String>) -> Vec<&'a String> {
    // Only the tags depend on the version, and the planned version may not be pinned yet.
    let versions = [plan.kubernetes, KubernetesVersion::default()];
    let is_foreign = |image: &&String| {
        versions
            .iter()
            .all(|it| planned_image(plan, *it, image).is_none())
    };
    addons.values().filter(is_foreign).collect()
}

/// The release in an image's tag, such as `v1.12.4`.
fn release(image: &str) -> Option<KubernetesVersion> {
    KubernetesVersion::any(image.rsplit_once(':')?.1)
}

/// A version's image that differs from this one at most in its tag: upstream's, or that in the cluster's repository.
fn planned_image(plan: &Plan, version: KubernetesVersion, image: &str) -> Option<String> {
    let without_tag = |image: &str| image.rsplit_once(':').map(|(name, _)| name.to_owned());
    let references = image::references(version).ok()?;
    let mirrored = references.iter().filter_map(|reference| {
        let name = reference.rsplit('/').next()?;
        Some(format!("{}/{name}", plan.layout.image_repository.as_ref()?))
    });
    let mut references = mirrored.chain(references.iter().cloned());
    references.find(|planned| without_tag(planned) == without_tag(image))
}

/// A kube-proxy pod is replaced within seconds, and its rules stay in the kernel meanwhile.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(180);

/// Rolls the add-ons out with the planned version's images, and waits for kube-proxy. The health checks cover CoreDNS.
pub(crate) async fn upgrade(
    site: &Site,
    image: &NodeImage,
    kubernetes: &Kubernetes,
) -> Result<(), ReconcileError> {
    let plan = &site.plan;
    let founded = retry(|| kubernetes.init_objects()).await?;
    if plan.kubernetes.minor == 34 {
        // The cluster may come from a version without this setting.
        let nodes = retry(|| kubernetes.nodes()).await?;
        retry(|| prefer_own_node(plan, kubernetes, &nodes, false)).await?;
    }
    let outdated = outdated(plan, &founded.addons);
    let patch = |addon: &str| {
        let image = outdated.get(addon)?;
        let containers = [json!({ "name": addon, "image": image })];
        Some(json!({ "spec": { "template": { "spec": { "containers": containers } } } }))
    };
    if let Some(patch) = patch(COREDNS) {
        retry(|| kubernetes.patch_deployment(COREDNS, patch.clone())).await?;
    }
    let Some(patch) = patch(PROXY) else {
        return Ok(());
    };
    proxy_tables::delete_during_rollout(site, image).await?;
    let wait = Wait::new(ROLLOUT_TIMEOUT, Duration::from_millis(500));
    loop {
        // Repeating the patch changes nothing, and returns the rollout's status.
        let apply = || kubernetes.patch_daemons(PROXY, patch.clone());
        let rollout = retry(apply).await?;
        if rollout.complete() {
            return Ok(());
        }
        if !wait.pause_for_retry().await {
            let (available, wanted) = (rollout.available, rollout.wanted);
            return Err(ReconcileError::Unhealthy {
                after: wait.elapsed(),
                checks: vec![format!(
                    "kube-proxy: rollout incomplete, {available} of {wanted} pods are available"
                )],
                failed_members: Vec::new(),
            });
        }
    }
}

/// Returns the Nodes that accept no new CoreDNS pod: those that a user has cordoned, or that have a taint which is not
/// in `cluster.yaml`.
pub(crate) fn closed<'n>(
    plan: &'n Plan,
    nodes: &'n [NodeStatus],
) -> impl Iterator<Item = &'n NodeStatus> {
    let taints = plan.nodes.iter().flat_map(|node| &node.taints);
    let tolerated: BTreeSet<_> = taints.map(|taint| taint.key.as_str()).collect();
    let keeps_out = move |taint: &String| {
        let (key, rest) = taint.split_once('=').unwrap_or((taint, ""));
        // Kubernetes sets and removes its own taints as node conditions change.
        let own = key.starts_with("node.") || TOLERATED.contains(&key);
        !own && !rest.ends_with(":PreferNoSchedule") && !tolerated.contains(key)
    };
    let plan = plan.indexed();
    let planned = nodes
        .iter()
        .filter(move |node| plan.named(&node.name).is_some());
    planned.filter(move |node| {
        let cordoned = node.unschedulable && node.leaving.is_none();
        cordoned || node.taints.iter().any(&keeps_out)
    })
}

/// The taints that kubeadm's CoreDNS tolerates.
const TOLERATED: [&str; 2] = ["CriticalAddonsOnly", CONTROL_PLANE];

/// The patch for one CoreDNS pod on every node except the `closed` ones. CoreDNS stays a Deployment, because kubeadm's
/// upgrades expect one.
///
/// A second pod on a node adds nothing, so the anti-affinity is required. A new pod then fits only after an old one is
/// gone (`maxSurge: 0`), and pods that cannot be scheduled must not block the rollout.
fn per_node_patch(plan: &Plan, closed: usize) -> Value {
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

/// The patch for a CoreDNS that an autoscaler sizes: spread evenly over the `open` nodes. With the one-per-node rules,
/// extra replicas could never be scheduled, and a rollout could stop all of a few replicas at once.
///
/// * `minDomains` makes the second pod wait for a second node, which may still be joining.
/// * One pod may be unavailable, as in kubeadm's Deployment: the owner's own rules may leave no room for a surge.
/// * A HorizontalPodAutoscaler does nothing while `wanted` is zero.
fn autoscaled_patch(plan: &Plan, open: usize, wanted: i32) -> Value {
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

/// The pod settings that both patches share.
///
/// * The pod tolerates the planned taints in addition to kubeadm's. Without planned taints, its tolerations stay.
/// * kubeadm probes readiness every 10 s, which often delays a new pod by that long.
fn pod(plan: &Plan) -> Value {
    let taints = plan.nodes.iter().flat_map(|node| &node.taints);
    let planned: BTreeSet<_> = taints.map(|taint| (&taint.key, &taint.effect)).collect();
    let mut tolerations = vec![
        json!({ "key": TOLERATED[0], "operator": "Exists" }),
        json!({ "key": TOLERATED[1], "effect": "NoSchedule" }),
    ];
    let any = !planned.is_empty();
    let planned = planned.into_iter();
    tolerations.extend(
        planned.map(|(key, effect)| json!({ "key": key, "operator": "Exists", "effect": effect })),
    );
    let container = json!({ "name": COREDNS, "readinessProbe": { "periodSeconds": 2 } });
    let mut pod = json!({ "containers": [container] });
    if any {
        pod["tolerations"] = json!(tolerations);
    }
    pod
}

/// The parts of kubeadm's Corefile that concern outside names.
const FORWARD: &str = "    forward . /etc/resolv.conf {\n       max_concurrent 1000\n    }\n";
const ZONES: &str = " in-addr.arpa ip6.arpa {\n";
const FALLTHROUGH: &str = "       fallthrough in-addr.arpa ip6.arpa\n";

/// The zones of a CoreDNS that is the authority for every name.
const ALL_ZONES: &str = " in-addr.arpa ip6.arpa . {\n";

/// Returns kubeadm's Corefile without forwarding to outside resolvers. None if the Corefile was customised.
///
/// A lab has no outside resolver, so CoreDNS would try for 2 s and fail. As the authority for every zone it answers
/// NXDOMAIN at once, and clients do not retry. The same holds for reverse lookups, which have no plugin to fall through
/// to.
fn without_forwarding(corefile: &str) -> Option<String> {
    if !corefile.contains(FORWARD) || !corefile.contains(ZONES) {
        return None;
    }
    let own = corefile.replace(FORWARD, "").replace(FALLTHROUGH, "");
    Some(own.replace(ZONES, ALL_ZONES))
}

/// Undoes [`without_forwarding`]. None if the Corefile is not its result.
fn with_forwarding(corefile: &str) -> Option<String> {
    let mut text = corefile.replace(ALL_ZONES, ZONES);
    for (line, next) in [
        ("       pods insecure\n", FALLTHROUGH),
        ("    prometheus :9153\n", FORWARD),
    ] {
        text = text.replacen(line, &format!("{line}{next}"), 1);
    }
    (without_forwarding(&text)? == corefile).then_some(text)
}

/// Returns the planned nodes whose Node has no pod CIDR, each with its planned one. Kubernetes' own allocator would
/// assign CIDRs in the order in which nodes join.
pub(crate) fn without_range(plan: &Plan, nodes: &[NodeStatus]) -> Vec<(String, String)> {
    let lacking = nodes.iter().filter(|node| node.pod_cidr.is_none());
    let plan = plan.indexed();
    lacking
        .filter_map(|node| {
            let planned = plan.named(&node.name)?;
            Some((node.name.clone(), planned.pod_subnet?.to_string()))
        })
        .collect()
}

#[cfg(test)]
mod tests;
