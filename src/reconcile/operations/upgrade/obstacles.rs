//! The checks before a version change. They run before the first step, because a half-done upgrade may be irreversible.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_clients::kubernetes::{Kubernetes, NodeStatus, RemovedApi};
use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;
use regent_model::config::KubernetesVersion;
use regent_model::event::abridged;
use regent_model::fan_out::{on_nodes, try_on_nodes};
use regent_model::plan::{NodePlan, Plan};
use regent_model::wait;
use regent_store::image;

use crate::actions::control_plane::ASK;
use crate::actions::{addons, etcd_patch, in_place};
use crate::lookup::{api_server, session};
use crate::observe::observe_etcd;
use crate::{ReconcileError, Refusal};

/// The refusals of an upgrade to the wanted version. With `removed_apis`, clients of APIs that it removes are accepted.
pub(crate) async fn obstacles(
    now: &Site,
    wanted: &Plan,
    removed_apis: bool,
) -> Result<Vec<Refusal>, ReconcileError> {
    let servers = now.plan.control_plane().map(|node| api_server(now, node));
    let servers = try_on_nodes(servers).await?;
    if let Some(kubernetes) = servers.first() {
        for image in addons::foreign(wanted, &kubernetes.init_objects().await?.addons) {
            now.events.warn(format!(
                "{image} is a custom image and is not upgraded; check that it works with Kubernetes {}",
                wanted.kubernetes
            ));
        }
    }
    let of_api = api_obstacles(&servers, wanted, removed_apis).await?;
    Ok([of_api, static_pod_copies(now, wanted).await?].concat())
}

/// The refusals of an upgrade or a downgrade, from the nodes that answer now. The others are repaired before the
/// version changes, and then [`obstacles`] checks all of them.
pub(crate) async fn obstacles_now(
    site: &Site,
    now: &Plan,
    wanted: &Plan,
    removed_apis: bool,
) -> Vec<Refusal> {
    if wanted.kubernetes == now.kubernetes {
        return Vec::new();
    }
    let back = wanted.kubernetes < now.kubernetes;
    let later = wanted
        .nodes
        .iter()
        .filter(|node| node.joins() && !node.kind().is_recreatable())
        .filter(|node| now.node(&node.name).is_some())
        .map(|node| downgrade_refusal(site, node, wanted, back));
    let later: Vec<_> = on_nodes(later).await.into_iter().flatten().collect();
    if !later.is_empty() {
        return later;
    }
    if back {
        return Vec::from_iter(etcd_downgrade_refusal(site, wanted).await);
    }
    let servers = now.control_plane().map(async |node| {
        let server = api_server(site, node).await.ok()?;
        server.ready().await.then_some(server)
    });
    let servers: Vec<_> = on_nodes(servers).await.into_iter().flatten().collect();
    let of_api = api_obstacles(&servers, wanted, removed_apis).await;
    let etcd = etcd_patch::refusals(site, now, wanted).await;
    let runtimes = in_place::runtime_refusals(site, now, wanted).await;
    let copies = static_pod_copies(site, wanted).await;
    let [of_api, copies] = [of_api, copies].map(Result::unwrap_or_default);
    [of_api, copies, etcd, runtimes].concat()
}

const COPIES: ScriptFile = script_file!("../../scripts/list-static-pod-copies.sh");

/// Refuses copies of static pods on control-plane host nodes, which could keep an old version or old flags running.
async fn static_pod_copies(site: &Site, wanted: &Plan) -> Result<Vec<Refusal>, ReconcileError> {
    let mut refusals = Vec::new();
    for node in wanted.control_plane().filter(|node| node.kind().is_host()) {
        let found = session(site, &node.name)?
            .script(COPIES.plain())
            .deadline(ASK);
        refusals.extend(found.run().await?.lines().map(|file| Refusal::on(
            &node.name,
            format!("{file} is a copy of a static pod, which kubelet may run instead of the upgraded one"),
            "move it out of that directory; the pod restarts if it was running from the copy",
        )));
    }
    Ok(refusals)
}

const VERSIONS: ScriptFile = script_file!("../../scripts/print-node-kubernetes-versions.sh");

/// Refuses to downgrade a node on a server, because a downgrade recreates nodes. In a rollback (`back`), a node whose
/// version cannot be read is refused too.
async fn downgrade_refusal(
    site: &Site,
    node: &NodePlan,
    wanted: &Plan,
    back: bool,
) -> Option<Refusal> {
    let name = &node.name;
    let command = site.node(name)?.script(VERSIONS.plain());
    let output = command.deadline(ASK).run().await;
    let output = output.unwrap_or_default();
    let versions = output.split_whitespace().filter_map(KubernetesVersion::any);
    let (has, fix) = match versions.max() {
        Some(own) if own > wanted.kubernetes => (
            format!("it already runs Kubernetes {own}"),
            format!("set {own} or a later version in cluster.yaml"),
        ),
        None if back => (
            "its Kubernetes version cannot be read".to_owned(),
            "try again when it is reachable and no upgrade is running on it".to_owned(),
        ),
        _ => return None,
    };
    let problem =
        format!("{has}; kubeadm cannot downgrade a node, and regent does not recreate a server");
    let fix = format!(
        "nothing was changed; {fix}; or remove `{name}` from cluster.yaml to take it out of the cluster"
    );
    Some(Refusal::on(name, problem, fix))
}

/// The refusals that these API servers reveal: removed APIs in use, and kubelets that are too old.
async fn api_obstacles(
    servers: &[Kubernetes],
    wanted: &Plan,
    removed_apis: bool,
) -> Result<Vec<Refusal>, ReconcileError> {
    let Some(kubernetes) = servers.first() else {
        return Ok(Vec::new());
    };
    let mut refusals = Vec::new();
    if !removed_apis {
        // Each API server knows only its own requests, and only since it started.
        let minor = wanted.kubernetes.minor;
        let removed = servers.iter().map(|server| server.removed_apis(minor));
        let removed = try_on_nodes(removed).await?;
        for api in removed.into_iter().flatten().collect::<BTreeSet<_>>() {
            let written = kubernetes.objects_written_through(&api).await?;
            refusals.push(in_use(&api, &written));
        }
    }
    refusals.extend(too_old(&kubernetes.nodes().await?, wanted));
    Ok(refusals)
}

/// How many minor versions a kubelet may be behind its API server
/// (<https://kubernetes.io/releases/version-skew-policy/>).
const MAX_KUBELET_SKEW: u16 = 3;

/// Refuses kubelets that are too old for the plan's version.
fn too_old(nodes: &[NodeStatus], plan: &Plan) -> Vec<Refusal> {
    let wanted = plan.kubernetes;
    let is_planned = |name: &str| plan.hosts().any(|node| node.name.as_str() == name);
    let oldest = wanted.minor.saturating_sub(MAX_KUBELET_SKEW);
    let refused = nodes.iter().filter(|node| {
        let kubelet = KubernetesVersion::any(&node.kubelet);
        kubelet.is_some_and(|kubelet| kubelet.minor < oldest)
    });
    let refused = refused.map(|NodeStatus { name, kubelet, .. }| Refusal::of_cluster(
        format!(
            "the kubelet of {name} is {kubelet}, but Kubernetes {wanted} needs 1.{oldest} or later"
        ),
        match is_planned(name) {
            true => "first run `regent up` with the cluster's current version and `upgrade: {strategy: in-place}`, which \
                     upgrades the kubelets that lag behind"
                .to_owned(),
            false => format!(
                "upgrade that node, which is not in cluster.yaml; or run `regent kubectl delete node {name}` if it is \
                 gone"
            ),
        },
    ));
    refused.collect()
}

/// How many objects a refusal names.
const MAX_NAMED: usize = 5;

fn in_use(api: &RemovedApi, written: &[String]) -> Refusal {
    let mut problem = format!(
        "clients use {api}, which Kubernetes 1.{} does not serve",
        api.removed
    );
    if !written.is_empty() {
        problem += &format!("; written through it: {}", abridged(written, MAX_NAMED));
    }
    let fix = "move the clients to a later version of that API, then run `regent up --accept-removed-apis` (API servers \
     report the old requests until they restart)";
    Refusal::of_cluster(problem, fix)
}

/// Members that have just started answer within this.
const ETCD_TIMEOUT: Duration = Duration::from_secs(20);

/// Refuses a rollback once every etcd member has a later minor version. The cluster version has then risen, and an
/// older member cannot join (`isCompatibleWithCluster` in etcd's `server/etcdserver/cluster_util.go`).
async fn etcd_downgrade_refusal(site: &Site, wanted: &Plan) -> Option<Refusal> {
    let images = image::references(wanted.kubernetes).unwrap_or_default();
    let etcd = images.iter().find(|image| image.contains("/etcd:"))?;
    if wanted.existing_etcd.is_some() {
        return None;
    }
    let answered = wait::until(ETCD_TIMEOUT, Duration::from_secs(1), async || {
        let state = observe_etcd(site, &[]).await;
        (!state.statuses.is_empty()).then_some(state).ok_or(())
    });
    // If no member answers, as when a single one failed to start, the cluster version has not risen.
    let state = answered.await.ok()?;
    // The cluster version rises only after every member has reported its own.
    if !state.silent().is_empty() {
        return None;
    }
    let members = state.statuses.values().map(|status| &*status.version);
    let earliest = members.filter_map(minor).min();
    let (major, minor) = earliest.filter(|members| Some(members) > minor(etcd).as_ref())?;
    let problem = format!(
        "every etcd member already runs {major}.{minor}, so the older etcd of Kubernetes {} cannot join them",
        wanted.kubernetes
    );
    let fix = "nothing was changed; the upgrade can only go forward: fix what stops it, then run `regent up`";
    Some(Refusal::of_cluster(problem, fix))
}

/// etcd's major and minor version, from its status (`3.6.8`) or its image (`registry.k8s.io/etcd:3.6.8-0`).
fn minor(version: &str) -> Option<(u16, u16)> {
    let mut numbers = version.rsplit(':').next()?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::node_at;

    #[test]
    fn clients_of_a_removed_api_are_named() {
        let api = RemovedApi {
            group: "networking.k8s.io".into(),
            version: "v1beta1".into(),
            resource: "servicecidrs".into(),
            removed: 37,
        };
        let written = |count: usize| -> Vec<_> { (0..count).map(|i| format!("c{i}")).collect() };
        let problem = |count| in_use(&api, &written(count)).problem;
        let used = "clients use servicecidrs of networking.k8s.io/v1beta1, which Kubernetes 1.37 does not serve";
        assert_eq!(problem(0), used);
        assert_eq!(problem(2), format!("{used}; written through it: c0, c1"));
        assert!(problem(5).ends_with("c3, c4"));
        assert!(problem(7).ends_with("c4 and 2 more"));
    }

    #[test]
    fn a_kubelet_may_be_three_minor_versions_behind() {
        let nodes = [
            node_at("m1", "v1.36.3"),
            node_at("older", "v1.34.0"),
            node_at("oldest", "v1.33.9"),
            node_at("new", ""),
        ];
        let wanted = crate::operations::upgrade::tests::of;
        assert_eq!(too_old(&nodes, &wanted("1.36.3")), []);
        let refusals = too_old(&nodes, &wanted("1.37.2"));
        let refusals: Vec<_> = refusals.iter().map(ToString::to_string).collect();
        assert_eq!(
            refusals,
            [
                "the kubelet of oldest is v1.33.9, but Kubernetes 1.37.2 needs 1.34 or later; upgrade that node, \
                 which is not in cluster.yaml; or run `regent kubectl delete node oldest` if it is gone"
            ]
        );
    }
}
