//! Upgrades a node in place. Its control plane and kubelet stop and start together, as in a reboot.
//!
//! kubeadm's `upgrade node phase control-plane` replaces one static pod after another, and kubelet checks only every 10
//! s whether the old pod has stopped. That took 150 s on a single node, with etcd down for 62 s, and 275 s under load.
//! Restarting everything at once takes only as long as an API server needs to start.

pub(super) mod cluster_images;
pub(super) mod merge;
pub(super) mod programs;
mod runtime;
pub(super) mod sandbox;
pub(super) mod static_pods;
mod trial;

pub(crate) use cluster_images::prefers_registry;
pub(crate) use runtime::runtime_refusals;
pub(crate) use trial::try_new_version;

use std::time::Duration;

use regent_clients::kubernetes::Kubernetes;
use regent_infra::node::{ScriptFile, script_file};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::render::kubeadm::upgrade_arguments;
use regent_model::plan::{ImageArchive, NodePlan, NodeRole, Plan};
use regent_model::wait;
use regent_store::image::{self, NodeImage};
use tokio::sync::Mutex;

use crate::actions::control_plane::{random_secrets, restored_config};
use crate::actions::kubeadm::{self, CONFIG};
use crate::actions::{drain, images, renew, restart};
use crate::lookup::{
    left_unchanged_error, node_file, planned, planned_or_leaving, run_script, script_succeeds,
    session,
};
use crate::observe::observe_etcd;
use crate::operations::adopted::LENT;
use crate::operations::backup::BACK_UP_SOON;
use crate::operations::{adopted, upgrade};
use crate::{ReconcileError, Refusal};

/// The tools that must match the version of the node's data and cluster. Workers only use the first.
const TOOLS: &[&str] = &["kubeadm", "kubectl", "etcdctl", "etcdutl"];

/// Where the new kubelet is staged until the running one has stopped.
const NEW_KUBELET: &str = "/usr/bin/kubelet.new";

/// Upgrades the node to the image's version. It is drained before its kubelet changes, as Kubernetes' version skew
/// policy requires, and stays cordoned. An interrupted upgrade can be repeated: what is already new stays.
pub(crate) async fn upgrade(
    site: &Site,
    kubernetes: &Kubernetes,
    image: &NodeImage,
    name: &NodeName,
    files: &Mutex<()>,
) -> Result<(), ReconcileError> {
    let node = planned(site, name)?;
    let alone = site.plan.nodes_with(node.role).count() == 1;
    let copies_data = node.has_member() && alone && !has_new_static_pod(site, name).await?;
    if copies_data {
        check_space_for_copy(site, name).await?;
    }
    match node.kind().has_regent_image() {
        true => install_new_version(site, image, node, files).await?,
        false => {
            cluster_images::provide(site, kubernetes, image, node).await?;
            programs::prepare(site, image, node).await?;
        }
    }
    let new_runtime = runtime::prepare(site, image, node).await?;
    let merged = match node.role {
        NodeRole::ControlPlane if upgrade::keeps_edits(&site.plan) => {
            Some(static_pods::prepare(site, kubernetes, image, node).await?)
        }
        _ => None,
    };
    // Before the drain, which stops the control plane: a failure here leaves the node serving.
    if node.role == NodeRole::ControlPlane {
        renew::for_upgrade(site, kubernetes, name).await?;
    }
    let among_others = node.role == NodeRole::ControlPlane && !alone;
    if among_others {
        check_quorum_without(site, node).await?;
    }
    if node.has_member() && site.plan.etcd_nodes().count() == 2 {
        site.events.warn(format!(
            "etcd has two members: the API is unavailable while {name} restarts"
        ));
    }
    // An API server whose address is the control plane endpoint must serve until the restart.
    let drained = match among_others && node.address != site.plan.network.endpoint {
        true => drain::drain(site, kubernetes, name).await,
        false => drain::drain_pods(site, kubernetes, name).await.map(drop),
    };
    // A disruption budget blocks one pod, and the evicted ones may have no other node to run on.
    if matches!(drained, Err(ReconcileError::Drain { .. }))
        && let Err(error) = kubernetes.undo_drain(name.as_str()).await
    {
        site.events
            .warn(format!("{name} is still cordoned: {}", chain(&error)));
    }
    drained?;
    restart_with_new_version(site, node, copies_data, merged, new_runtime).await?;
    wait_for_new_kubelet(&site.plan, kubernetes, name).await?;
    cluster_images::release_earlier(site, node).await;
    Ok(())
}

/// Whether a static pod already has the new version, as after a power cut during the upgrade. etcd's data may then be
/// upgraded too, and must not replace the earlier copy.
async fn has_new_static_pod(site: &Site, name: &NodeName) -> Result<bool, ReconcileError> {
    let tag = site.plan.kubernetes.tag();
    let grep = format!("grep -qsw 'image: .*:{tag}' /etc/kubernetes/manifests/kube-*.yaml");
    script_succeeds(site, name, grep).await
}

/// Copies the new version's images and binaries to a node. Lab nodes share one host's CPUs, so they take turns.
async fn install_new_version(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
    turn: &Mutex<()>,
) -> Result<(), ReconcileError> {
    let _turn = match node.kind().is_on_server() {
        false => Some(turn.lock().await),
        true => None,
    };
    let name = &node.name;
    load_new_images(site, image, node).await?;
    let tools = match node.role {
        NodeRole::Worker => &TOOLS[..1],
        _ => TOOLS,
    };
    for tool in tools {
        copy_binary_to_node(site, image, name, tool, &format!("/usr/bin/{tool}")).await?;
    }
    copy_binary_to_node(site, image, name, "kubelet", NEW_KUBELET).await
}

/// Gives a node that boots regent's image the new version's container images.
async fn load_new_images(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let mut with_images = site.clone();
    with_images.plan.images = needed_images(&site.plan, image, node)?;
    images::load(&with_images, &node.name).await?;
    adopted::spare_proxy(site, &node.name).await
}

/// Copies a binary from the node image to `path` on a node.
pub(crate) async fn copy_binary_to_node(
    site: &Site,
    image: &NodeImage,
    name: &NodeName,
    program: &str,
    path: &str,
) -> Result<(), ReconcileError> {
    let source = image.program(program, planned_or_leaving(site, name)?.architecture)?;
    let read = tokio::fs::read(&source).await;
    let content = read.map_err(|error| ReconcileError::File {
        path: source,
        source: error,
    })?;
    let file = node_file(path, 0o755, content);
    Ok(session(site, name)?.push(&[file]).await?)
}

/// The refusal of an upgrade whose binary has said `why` it rejects `what` the owner has configured.
fn refusal_of_setting(site: &Site, node: &NodePlan, what: &str, why: &str) -> Refusal {
    let version = site.plan.kubernetes;
    let problem = format!("Kubernetes {version} would not start with {what}: {why}");
    let fix = "the node still runs its old version: correct that setting, in cluster.yaml if it comes from there, then \
               run `regent up` to resume";
    Refusal::on(&node.name, problem, fix)
}

/// Checks again before a member restarts. It still counts as a voter meanwhile, so the others must be a majority of all
/// members.
async fn check_quorum_without(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let etcd = observe_etcd(site, &[]).await;
    let Some(member) = etcd.member(node) else {
        return Ok(());
    };
    let may_stop = etcd.can_lose(member).and_then(|()| etcd.can_miss(member));
    may_stop.map_err(|why| {
        let why = format!("the upgrade restarts its etcd member, but {why}");
        left_unchanged_error(&node.name, why)
    })
}

/// Runs before the drain, and again after the images are imported: a full disk would stop etcd permanently.
const CHECK_SPACE: ScriptFile = script_file!("../scripts/check-space-for-etcd-copy.sh");

/// Refuses the upgrade if there is no space for a copy of etcd's data, while the node still has its pods.
async fn check_space_for_copy(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let room = session(site, name)?
        .script(CHECK_SPACE.plain())
        .output()
        .await?;
    if room.status == 0 {
        return Ok(());
    }
    Err(ReconcileError::refused_on(
        name,
        String::from_utf8_lossy(&room.stderr).trim().to_owned(),
        "free some disk space on the node, then run `regent up` to resume",
    ))
}

/// Stops the node's components, puts the new version in place and starts them. In this order, kubelet never talks to an
/// API server that is older than itself.
///
/// `copies_data` keeps a copy of the only etcd member's data. `merged` is the script that installs prepared static pods;
/// without it, kubeadm writes them. `new_runtime` is the script that replaces containerd.
async fn restart_with_new_version(
    site: &Site,
    node: &NodePlan,
    copies_data: bool,
    merged: Option<String>,
    new_runtime: Option<String>,
) -> Result<(), ReconcileError> {
    let (prepare, replace_binaries) = match node.kind().has_regent_image() {
        true => (
            format!(
                "kubeadm upgrade node {}",
                upgrade_arguments(&site.plan, node)
            ),
            format!("mv -f {NEW_KUBELET} /usr/bin/kubelet"),
        ),
        false => (programs::stage(node), programs::ACTIVATE.plain()),
    };
    let mut steps = Vec::from_iter(copies_data.then(|| CHECK_SPACE.plain()));
    steps.extend([prepare, "systemctl stop kubelet".to_owned()]);
    if node.role == NodeRole::ControlPlane {
        steps.push(restart::stop(&restart::components(node)));
        steps.extend(copies_data.then(|| script_file!("../scripts/copy-etcd-data.sh").plain()));
        steps.push(match merged {
            Some(merged) => merged,
            None => regenerate_static_pods(site, node).await?,
        });
    }
    steps.extend(new_runtime);
    steps.extend([
        replace_binaries,
        "systemctl start kubelet".to_owned(),
        format!("rm -rf {LENT}"),
        BACK_UP_SOON.to_owned(),
    ]);
    kubeadm::run_detached(site, &node.name, "kubeadm upgrade node", &steps.join("\n")).await
}

/// Writes kubeadm's configuration to the node, and returns the script that generates the static pods from it.
async fn regenerate_static_pods(site: &Site, node: &NodePlan) -> Result<String, ReconcileError> {
    let config = restored_config(site, &node.name, &random_secrets()?)?;
    run_script(site, &node.name, kubeadm::write(CONFIG, &config)).await?;
    Ok(script_file!("../scripts/regenerate-static-pods.sh")
        .with_arguments([CONFIG, etcd_topology(node)]))
}

/// The argument that tells a script whether the node runs an etcd member.
fn etcd_topology(node: &NodePlan) -> &'static str {
    match node.has_member() {
        true => "stacked",
        false => "external",
    }
}

const PAUSE: Duration = Duration::from_millis(500);

/// Waits until the Node reports the new kubelet version and is Ready.
async fn wait_for_new_kubelet(
    plan: &Plan,
    kubernetes: &Kubernetes,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    let version = plan.kubernetes.tag();
    let timeout = Capabilities::of(plan).timeouts.kubelet_upgrade;
    let upgraded = wait::until(timeout, PAUSE, async || {
        let nodes = kubernetes.nodes().await.map_err(|error| chain(&error))?;
        let node = nodes.iter().find(|node| node.name == name.as_str());
        match node {
            Some(node) if node.kubelet != version => {
                Err(format!("it still reports {}", node.kubelet))
            }
            Some(node) if node.ready => Ok(()),
            Some(_) => Err("its Node is not Ready".to_owned()),
            None => Err("its Node does not exist".to_owned()),
        }
    });
    upgraded.await.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "{name}: kubelet {version} did not become Ready {late}"
        ))
    })
}

/// The planned version's images that a node needs. Workers run no static pods.
fn needed_images(
    plan: &Plan,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<Vec<ImageArchive>, ReconcileError> {
    const STATIC: [&str; 4] = [
        "/etcd:",
        "/kube-apiserver:",
        "/kube-controller-manager:",
        "/kube-scheduler:",
    ];
    let mut references = image::references(plan.kubernetes)?;
    if node.role != NodeRole::ControlPlane {
        references.retain(|reference| !STATIC.iter().any(|name| reference.contains(name)));
    }
    let found = references.iter();
    let found = found.filter_map(|name| {
        let path = image.archive_for(name, node.architecture)?;
        Some(upgrade::archive(&path, name))
    });
    found.collect()
}
