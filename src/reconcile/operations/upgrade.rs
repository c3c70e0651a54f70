//! Changes the Kubernetes version. Nodes are either recreated from the new image, which also renews kubelet, containerd
//! and Debian, or upgraded [in place](crate::actions::in_place).
//!
//! Until the record changes, the cluster has the old version and `cluster.yaml` may return to it. After that, new nodes
//! get the new version, and the API shows which nodes are outdated. CoreDNS and kube-proxy are upgraded last, so new
//! nodes also get their old images.

mod obstacles;

pub(crate) use obstacles::{obstacles, obstacles_now};

use std::time::Duration;

use camino::Utf8Path;
use regent_clients::kubernetes::{KubeadmSettings, KubernetesError, NodeStatus, retry_within};
use regent_infra::lab::LockFile;
use regent_infra::node::Command;
use regent_infra::provider::{Boot, Capabilities};
use regent_infra::site::Site;
use regent_model::config::{Architecture, KubernetesVersion};
use regent_model::fan_out::try_on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{ImageArchive, NodePlan, Plan};
use regent_model::wait;
use regent_store::Sha256;
use regent_store::image::NodeImage;

use crate::actions::control_plane::ASK;
use crate::actions::{addons, in_place, setup};
use crate::lookup::{connect_api, session};
use crate::{ReconcileError, Refusal};

const PAUSE: Duration = Duration::from_millis(500);

/// A working API server answers in milliseconds.
const QUICK_REQUEST: Duration = Duration::from_secs(2);

/// Records that the cluster now has the version of the site's plan.
pub(crate) fn begin(site: &Site, image: &NodeImage) -> Result<(), ReconcileError> {
    let lock_file = LockFile::of_store(image.root.parent().unwrap_or(&image.root))?;
    let version = site.plan.kubernetes;
    Ok(site.lab.record_upgrade(version, image, &lock_file)?)
}

/// True if nodes of version `now` are upgraded in place. kubeadm cannot downgrade, so a downgrade recreates nodes.
pub(crate) fn is_in_place(wanted: &Plan, now: KubernetesVersion) -> bool {
    wanted.upgrades_in_place() && now < wanted.kubernetes
}

/// True if an in-place upgrade merges the static pods with their owner's edits, instead of writing them from the plan.
pub(crate) fn keeps_edits(plan: &Plan) -> bool {
    plan.may_be_adopted() || plan.hosts().next().is_some()
}

/// Tells the user what to write if the cluster was upgraded without regent, beyond the `wanted` version.
pub(crate) async fn warn_if_cluster_is_newer(site: &Site, wanted: &Plan) {
    let record = site.lab.record();
    // During a rollback the cluster is newer too.
    if wanted.hosts().next().is_none() || record.plan.is_none() || record.is_upgraded_by(wanted) {
        return;
    }
    let read = async { connect_api(site).await?.cluster_configuration().await };
    let Ok(Ok(configuration)) = node_time::timeout(QUICK_REQUEST, read).await else {
        return;
    };
    let running = KubeadmSettings::read(&configuration).version();
    if let Some(running) = running.filter(|it| *it > wanted.kubernetes) {
        site.events.warn(format!(
            "the cluster was upgraded to Kubernetes {running} without regent, and cluster.yaml still says {}; {}",
            wanted.kubernetes,
            how_to_follow(wanted.kubernetes, running)
        ));
    }
}

/// The advice that brings `cluster.yaml` from the `planned` version to the `running` one.
pub(crate) fn how_to_follow(planned: KubernetesVersion, running: KubernetesVersion) -> String {
    match planned.leads_to(running) {
        true => format!("set `kubernetes: {running}` in cluster.yaml and run `regent up`"),
        false => format!(
            "run `regent adopt --ssh NODE` in the directory of cluster.yaml, which sets `kubernetes: {running}`"
        ),
    }
}

/// Refuses a version change that would recreate the only control-plane node, or take down one of two etcd members.
pub(crate) fn refusal(now: &Plan, wanted: &Plan) -> Option<Refusal> {
    if now.kubernetes == wanted.kubernetes {
        return None;
    }
    let stays = is_in_place(wanted, now.kubernetes);
    let (why, fix) = match (stays, wanted.control_plane().count()) {
        // Host nodes are checked for a downgrade separately, in `obstacles`.
        (false, 1)
            if wanted
                .control_plane()
                .all(|node| node.kind().is_recreatable()) =>
        {
            (
                "every node is recreated, but the control-plane node has the only copy of the cluster's data or keys",
                "for an upgrade, set `upgrade: {strategy: in-place}` to keep the node",
            )
        }
        // Host nodes have no other way, so they are upgraded with an outage, like a single node.
        (true, 2)
            if wanted
                .control_plane()
                .all(|it| it.has_member() && !it.upgrades_in_place()) =>
        {
            (
                "nodes are upgraded in place, but etcd has two members and loses its quorum while either is upgraded",
                "remove `upgrade: {strategy: in-place}`, because recreating the nodes causes no outage",
            )
        }
        _ => return None,
    };
    let problem = format!(
        "cannot change Kubernetes {} to {}: {why}",
        now.kubernetes, wanted.kubernetes
    );
    let fix = format!(
        "{fix}; or keep the version, scale to three control-plane nodes with `regent up`, then change the \
         version"
    );
    Some(Refusal::of_cluster(problem, fix))
}

/// The planned nodes whose Node has another version, in the plan's order: control-plane nodes first. A host node
/// with a later version is left out.
pub(crate) fn outdated(wanted: &Plan, nodes: &[NodeStatus]) -> Vec<NodeName> {
    let version = wanted.kubernetes.tag();
    let nodes = NodeStatus::by_name(nodes);
    let is_outdated = |node: &&NodePlan| {
        let known = nodes.get(node.name.as_str());
        known.is_some_and(|known| {
            let ahead = KubernetesVersion::any(&known.kubelet) > Some(wanted.kubernetes);
            known.kubelet != version && (node.kind().is_recreatable() || !ahead)
        })
    };
    let outdated = wanted.nodes.iter().filter(is_outdated);
    outdated.map(|node| node.name.clone()).collect()
}

/// Whether any Node has a later version than the plan, as in a rollback.
pub(crate) fn has_later_node(wanted: &Plan, nodes: &[NodeStatus]) -> bool {
    let mut kubelets = nodes
        .iter()
        .filter_map(|node| KubernetesVersion::any(&node.kubelet));
    kubelets.any(|kubelet| kubelet > wanted.kubernetes)
}

/// The nodes that a version change has yet to recreate.
#[derive(Debug, Default)]
pub(crate) struct Left {
    /// In the cluster, with another version.
    pub(crate) outdated: Vec<NodeName>,
    /// Nodes that cannot come up with their disks: a newer node in a rollback, and one that has not joined and has
    /// another version's image, or flags that have been corrected since its join failed.
    pub(crate) unusable: Vec<NodeName>,
    /// Nodes that were upgraded in place, and have not come up.
    pub(crate) half_upgraded: Vec<NodeName>,
    /// Whether any Node has a later version than the plan.
    pub(crate) back: bool,
}

/// Finds the nodes that are left, waiting up to `timeout` for the API. A node that is off and has no Node is started:
/// with the wanted version on its disk, it registers again.
pub(crate) async fn left(site: &Site, timeout: Duration) -> Result<Left, ReconcileError> {
    let record = site.lab.record();
    let Some(image) = record.image.as_ref().filter(|_| !record.earlier.is_empty()) else {
        return Ok(Left::default());
    };
    let kubernetes = connect_api(site).await?;
    let nodes = retry_within(timeout, || kubernetes.nodes()).await?;
    let wanted = site.plan.kubernetes;
    let is_upgrading = record.before().is_some_and(|it| it.kubernetes != wanted);
    let has_other_flags = |node: &NodePlan| {
        let now = record.plan.as_ref();
        let now = now.filter(|now| now.node(&node.name).is_some());
        now.is_some_and(|now| now.settings(node) != site.plan.settings(node))
    };
    // Nodes are checked concurrently, because one that is off takes the whole connection timeout.
    let joins = site.plan.nodes.iter().filter(|node| node.joins());
    let checks = joins.map(async |node| {
        let known = nodes.iter().find(|known| known.name == node.name.as_str());
        let stuck = match known {
            Some(known) if known.ready => None,
            Some(known) => {
                let kubelet = session(site, &node.name)?.script("kubelet --version");
                let own = version(kubelet.deadline(ASK)).await;
                own.and_then(|own| how_stuck(known, own, wanted))
            }
            None if is_upgrading && has_other_flags(node) => Some(Stuck::Unusable),
            None => (has_other_version(site, image, node).await?).then_some(Stuck::Unusable),
        };
        Ok::<_, ReconcileError>((node, stuck))
    });
    let checked = try_on_nodes(checks).await?;
    let names = |how: Stuck| {
        let stuck = checked.iter().filter(|(_, stuck)| *stuck == Some(how));
        stuck.map(|(node, _)| node.name.clone()).collect()
    };
    Ok(Left {
        outdated: outdated(&site.plan, &nodes),
        unusable: names(Stuck::Unusable),
        half_upgraded: names(Stuck::HalfUpgraded),
        back: has_later_node(&site.plan, &nodes),
    })
}

/// True if a node's disk has another version than the plan's `image`, so that it could not join.
pub(crate) async fn has_other_version(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<bool, ReconcileError> {
    if site.lab.with_record(|record| record.earlier.is_empty()) {
        return Ok(false);
    }
    let boots = site.provider.boots(&node.name).await?;
    let another = boots.is_some_and(|boots| boots != Boot::of(image, node));
    // The node may have been upgraded in place. One that does not start is not assumed to differ.
    let is_up = another && setup::start(site, image, &node.name).await.is_ok();
    let kubeadm = session(site, &node.name)?.script("kubeadm version --output short");
    let wanted = site.plan.kubernetes;
    Ok(is_up && version(kubeadm).await.is_some_and(|own| own != wanted))
}

/// See the fields of [`Left`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stuck {
    Unusable,
    HalfUpgraded,
}

/// Why a NotReady node may not recover by itself, judged by its `own` kubelet version. The kubelet of a control-plane
/// node talks only to its own API server. If that does not start, the Node keeps showing the old version.
fn how_stuck(
    known: &NodeStatus,
    own: KubernetesVersion,
    wanted: KubernetesVersion,
) -> Option<Stuck> {
    let is_half_upgraded = own == wanted && known.kubelet != wanted.tag();
    match own > wanted {
        true => Some(Stuck::Unusable),
        false => is_half_upgraded.then_some(Stuck::HalfUpgraded),
    }
}

/// The version at the end of a command's output, as in `Kubernetes v1.36.3`; none if the command fails.
async fn version(program: Command) -> Option<KubernetesVersion> {
    let output = program.run().await.ok()?;
    KubernetesVersion::any(output.split_whitespace().last()?)
}

/// The images of the add-ons that still have an earlier version; empty if the API does not answer within `timeout`. All
/// requests are retried together, because any of them can fail while API servers restart.
pub(crate) async fn images_of_addons(
    site: &Site,
    timeout: Duration,
) -> Result<Vec<ImageArchive>, ReconcileError> {
    let earlier = site.lab.record().earlier;
    // The host nodes of such a cluster pull them, and must not get regent's builds under the same names.
    let pulls_them = in_place::prefers_registry(site)
        && site
            .plan
            .hosts()
            .any(|it| it.kind().is_installed_by_regent());
    if earlier.is_empty() || pulls_them {
        return Ok(Vec::new());
    }
    let ask = async || {
        let kubernetes = connect_api(site).await?;
        let by_nftables = kubernetes.proxies_by_nftables().await?;
        Ok::<_, KubernetesError>((kubernetes.init_objects().await?, by_nftables))
    };
    let Ok((founded, by_nftables)) = wait::until(timeout, PAUSE, ask).await else {
        return Ok(Vec::new());
    };
    let outdated = addons::outdated(&site.plan, &founded.addons);
    // In other modes, nodes pull kube-proxy from the registry (`adopted::spare_proxy`).
    let brought = |addon: &&String| by_nftables || *addon != addons::PROXY;
    // Servers pull the images that are missing from the store.
    let pulls = Capabilities::of(&site.plan).outside_network;
    let all_amd64 = site.plan.hosts().all(|node| node.architecture.is_amd64());
    let images = outdated.keys().filter(brought).filter_map(|addon| {
        let reference = founded.addons.get(addon)?;
        let earlier = earlier.iter().rev();
        let mut archives = earlier.filter_map(|it| it.archive_for(reference, Architecture::Amd64));
        let path = archives.find(|path| !pulls || (path.exists() && all_amd64))?;
        Some(archive(&path, reference))
    });
    images.collect()
}

/// Describes an archive in the store as an image for a node.
pub(crate) fn archive(path: &Utf8Path, reference: &str) -> Result<ImageArchive, ReconcileError> {
    let read = std::fs::File::open(path).and_then(Sha256::of_all);
    let sha256 = read.map_err(|source| ReconcileError::Archive {
        path: path.to_owned(),
        source,
    })?;
    Ok(ImageArchive {
        file: path.file_name().unwrap_or_default().into(),
        source: path.to_owned(),
        sha256: sha256.to_string(),
        names: [reference.to_owned()].into(),
        versioned: true,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use regent_model::config::{UpgradeStrategy, Versions};
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::{node_at, strings};

    /// The plan of a cluster with this Kubernetes version.
    pub(crate) fn of(kubernetes: &str) -> Plan {
        planned(|spec| spec.kubernetes = kubernetes.parse().unwrap())
    }

    fn adopted(mut plan: Plan) -> Plan {
        plan.nodes.iter_mut().for_each(|node| node.adopted = true);
        plan
    }

    #[test]
    fn outdated_nodes_are_listed_control_plane_first() {
        let newest = Versions::known().built.keys().last().unwrap();
        let wanted = of(&newest.to_string());
        let new = newest.tag();
        let nodes = [
            node_at("w1", "v1.2.3"),
            node_at("stranger", "v1.2.3"),
            node_at("m2", "v1.2.3"),
            node_at("m1", &new),
        ];
        assert_eq!(strings(outdated(&wanted, &nodes)), ["m2", "w1"]);
        let ahead = [node_at("m1", "v1.99.0")];
        let counts = [wanted.clone(), adopted(wanted)].map(|plan| outdated(&plan, &ahead).len());
        assert_eq!(counts, [1, 0]);
    }

    /// The API shows the last reported version, which may differ from the installed one.
    #[test]
    fn a_node_that_did_not_come_up_is_stuck() {
        let versions: Vec<_> = Versions::known().built.keys().copied().collect();
        let (old, new) = (versions[0], versions[1]);
        for (shown, own, wanted, stuck) in [
            // Rollback.
            (old, new, old, Some(Stuck::Unusable)),
            (new, new, old, Some(Stuck::Unusable)),
            (old, old, old, None),
            // Upgrade.
            (old, new, new, Some(Stuck::HalfUpgraded)),
            (new, new, new, None),
            (old, old, new, None),
        ] {
            let known = NodeStatus {
                kubelet: shown.tag(),
                ..NodeStatus::default()
            };
            assert_eq!(
                how_stuck(&known, own, wanted),
                stuck,
                "{shown}, {own}, {wanted}"
            );
        }
    }

    #[test]
    fn single_control_plane_node_cannot_be_recreated() {
        let plan = |count, version| {
            planned(|spec| (spec.control_plane.count, spec.kubernetes) = (count, version))
        };
        let versions: Vec<_> = Versions::known().built.keys().copied().collect();
        let (old, new) = (versions[0], versions[1]);
        let refused = |now, wanted| refusal(&now, &wanted).map(|refusal| refusal.to_string());
        let message = refused(plan(1, old), plan(1, new)).unwrap();
        assert!(message.contains("three control-plane nodes"), "{message}");
        assert_eq!(refused(plan(3, old), plan(3, new)), None);
        assert_eq!(refused(plan(1, old), plan(1, old)), None);
        let in_place = |count, version| Plan {
            upgrade: UpgradeStrategy::InPlace,
            ..plan(count, version)
        };
        assert_eq!(refused(plan(1, old), in_place(1, new)), None);
        assert!(refused(plan(1, new), in_place(1, old)).is_some());
        assert_eq!(refused(plan(1, new), adopted(in_place(1, old))), None);
        // With two members, etcd loses its quorum when either is down.
        let message = refused(plan(2, old), in_place(2, new)).unwrap();
        assert!(message.contains("etcd has two members"), "{message}");
        assert_eq!(refused(plan(2, old), plan(2, new)), None);
        assert_eq!(refused(plan(2, new), in_place(2, old)), None);
        assert_eq!(refused(plan(2, new), in_place(2, new)), None);
        assert_eq!(refused(plan(2, old), in_place(3, new)), None);
        let hosts = adopted(plan(2, new));
        assert!(is_in_place(&hosts, old));
        assert_eq!(refused(plan(2, old), hosts), None);
        let mut apart = in_place(2, new);
        for node in &mut apart.nodes {
            node.external_etcd = true;
        }
        assert_eq!(refused(plan(2, old), apart), None);
    }
}
