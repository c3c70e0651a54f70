//! Another version of Kubernetes on a node that stays. Its control plane and its kubelet end and begin together, as when a node boots.
//!
//! kubeadm's own phase for a control plane (`upgrade node phase control-plane`) has kubelet replace one static pod after the other, and
//! kubelet lets each wait for the end of the one before and looks for that every 10 s: measured 150 s on a node alone, of which etcd was away
//! for 62 s, and 275 s under load. All of them at once are away for as long as an API server takes to start.

mod merge;
mod programs;
mod static_pods;

pub(in crate::reconcile) use static_pods::static_pod_image;

use std::time::Duration;

use tokio::sync::Mutex;

use crate::clients::kubernetes::Kubernetes;
use crate::config::Driver;
use crate::event::chain;
use crate::infra::node::NodeFile;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::render::kubeadm::upgrade_arguments;
use crate::plan::{ImageArchive, NodePlan, NodeRole, Plan};
use crate::reconcile::actions::control_plane::{draw, restored_config};
use crate::reconcile::actions::kubeadm::{self, CONFIG};
use crate::reconcile::actions::{drain, images, renew};
use crate::reconcile::error::refuse;
use crate::reconcile::lookup::{holds, kept, planned, session};
use crate::reconcile::observe::look_at_etcd;
use crate::reconcile::operations::adopted::LENT;
use crate::reconcile::operations::backup::BACK_UP_SOON;
use crate::reconcile::operations::{adopted, upgrade};
use crate::reconcile::{ReconcileError, Refusal, wait};
use crate::store::image::{self, NodeImage};

/// What works on a node's data or its cluster, and is of the version of both. On workers nothing runs but the first.
const TOOLS: &[&str] = &["kubeadm", "kubectl", "etcdctl", "etcdutl"];

/// Where the new kubelet waits for the end of the one that runs.
const KUBELET: &str = "/usr/bin/kubelet.new";

/// Has the node be of the image's version. Its pods leave before another kubelet comes, as Kubernetes' version skew policy wants it; nobody
/// sends it others until it is uncordoned. Killed anywhere, it is begun again: what is new already stays.
pub(in crate::reconcile) async fn upgrade(
    site: &Site,
    kubernetes: &Kubernetes,
    image: &NodeImage,
    name: &NodeName,
    files: &Mutex<()>,
) -> Result<(), ReconcileError> {
    let node = planned(site, name)?;
    let alone = site.plan.nodes_with(node.role).count() == 1;
    let copies = node.has_member() && alone && !has_begun(site, name).await?;
    if copies {
        has_room(site, name).await?;
    }
    match node.adopted {
        true => programs::prepare(site, image, node).await?,
        false => give_all(site, image, node, files).await?,
    }
    let merged = match node.role {
        NodeRole::ControlPlane if site.plan.may_be_somebodys() => {
            Some(static_pods::prepare(site, image, node).await?)
        }
        _ => None,
    };
    // Before the drain, which stops the control plane: a failure here leaves the node serving.
    if node.role == NodeRole::ControlPlane {
        renew::for_upgrade(site, kubernetes, name).await?;
    }
    let among_others = node.role == NodeRole::ControlPlane && !alone;
    if among_others {
        others_have_a_quorum(site, node).await?;
    }
    // The API server by whose address everybody knows the cluster is asked until its end.
    let drained = match among_others && node.address != site.plan.network.endpoint {
        true => drain::drain(site, kubernetes, name).await,
        false => drain::empty(site, kubernetes, name).await.map(drop),
    };
    // A disruption budget keeps one pod, and those that have left may have no other node to go to.
    if matches!(drained, Err(ReconcileError::Drain { .. }))
        && let Err(error) = kubernetes.stay(name.as_str()).await
    {
        site.events
            .warn(format!("{name} is still cordoned: {}", chain(&error)));
    }
    drained?;
    begin_anew(site, node, copies, merged).await?;
    is_new(&site.plan, kubernetes, name).await
}

/// Whether a static pod is of the next version already, as after a power cut amid this: etcd's data may be so too, and is no copy to keep.
async fn has_begun(site: &Site, name: &NodeName) -> Result<bool, ReconcileError> {
    let tag = site.plan.kubernetes.tag();
    let asked = format!("grep -qsw 'image: .*:{tag}' /etc/kubernetes/manifests/kube-*.yaml");
    holds(site, name, asked).await
}

/// Puts images and programs of the new version on a node. Nodes of a lab share their machine's processors with all others: each has its `turn`.
async fn give_all(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
    turn: &Mutex<()>,
) -> Result<(), ReconcileError> {
    let _turn = match node.machine {
        None => Some(turn.lock().await),
        Some(_) => None,
    };
    let name = &node.name;
    let mut with_images = site.clone();
    with_images.plan.images = needed(&site.plan, image, node)?;
    images::load(&with_images, name).await?;
    adopted::spare_proxy(site, name).await?;
    let tools = match node.role {
        NodeRole::Worker => &TOOLS[..1],
        _ => TOOLS,
    };
    for tool in tools {
        give(site, image, name, tool, &format!("/usr/bin/{tool}")).await?;
    }
    give(site, image, name, "kubelet", KUBELET).await
}

/// Puts a program of the image on a node.
pub(in crate::reconcile) async fn give(
    site: &Site,
    image: &NodeImage,
    name: &NodeName,
    program: &str,
    path: &str,
) -> Result<(), ReconcileError> {
    let source = image.root.join("usr/bin").join(program);
    let read = tokio::fs::read(&source).await;
    let content = read.map_err(|error| ReconcileError::File {
        path: source,
        source: error,
    })?;
    let file = NodeFile {
        path: path.into(),
        mode: 0o755,
        content,
    };
    Ok(session(site, name)?.push(&[file]).await?)
}

/// Refuses a node on which a program of the next version has said `why` it would not start with `what` somebody has set there.
fn starts(
    site: &Site,
    node: &NodePlan,
    what: &str,
    why: Option<&str>,
) -> Result<(), ReconcileError> {
    let refused = why.map(|why| Refusal {
        node: Some(node.name.clone()),
        seen: format!(
            "Kubernetes {} would not start with {what}: {why}",
            site.plan.kubernetes
        ),
        mend: "the node runs as it did; mend that there, then `regent up` goes on".to_owned(),
    });
    refuse(refused.into_iter().collect())
}

/// Looks again before a member ends for a moment: it still counts then, so the others have to be a quorum of all.
async fn others_have_a_quorum(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let etcd = look_at_etcd(site, &[]).await;
    let Some(member) = etcd.member(node) else {
        return Ok(());
    };
    let may_end = etcd.can_lose(member).and_then(|()| etcd.can_miss(member));
    may_end.map_err(|why| {
        let why = format!("its etcd member would end for a moment, and {why}");
        kept(&node.name, why)
    })
}

/// In this order a kubelet never speaks to an API server that is older than itself.
const BEGIN_ANEW: &str = "
ROOM
FIRST
systemctl stop kubelet
CONTROL_PLANE
PROGRAMS
systemctl start kubelet
rm -rf LENT
BACK_UP_SOON
";

/// etcd ends in peace and gives up its lead; an API server that does would keep its port for up to a minute.
const CONTROL_PLANE: &str = r#"
pkill -TERM -x $own etcd || true
pkill -KILL -x $own "kube-(apiserver|controller|scheduler)" || true
turns=50
while pgrep -x $own etcd && [ $turns -gt 0 ]; do
    turns=$((turns - 1))
    sleep 0.2
done
pkill -KILL -x $own etcd || true
COPY
STATIC_PODS
"#;

/// kubeadm writes the static pods anew, as for a node that has its data.
const STATIC_PODS: &str = "
kubeadm init phase control-plane all --config CONFIG
ETCD
rm -f CONFIG
";

const ETCD: &str = "kubeadm init phase etcd local --config CONFIG";

/// Of the only member no other has the data: it is kept as it was. Its directory may be a link to another disk.
const COPY: &str = "
cp -a /var/lib/etcd/. /var/lib/regent/etcd-before-upgrade
sync -f /var/lib/regent
";

/// Before anything ends, and again once the images are there: a full disk would end etcd for good.
const ROOM: &str = r#"
rm -rf /var/lib/regent/etcd-before-upgrade
mkdir -p /var/lib/regent
needed=$(du -sk /var/lib/etcd/. | cut -f 1)
free=$(df -k --output=avail /var/lib/regent | tail -n 1)
if [ $((needed + 1048576)) -gt $free ]; then
    echo "there is no room for a copy of the data of etcd: it has $((needed / 1024)) MiB, and $((free / 1024)) MiB are free" >&2
    exit 1
fi
"#;

/// Refuses what would fail for want of room, while its pods are still there.
async fn has_room(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let room = session(site, name)?.script(ROOM).output().await?;
    if room.status == 0 {
        return Ok(());
    }
    Err(ReconcileError::Refused(vec![Refusal {
        node: Some(name.clone()),
        seen: String::from_utf8_lossy(&room.stderr).trim().to_owned(),
        mend: "make room there, then `regent up` goes on".to_owned(),
    }]))
}

/// Has what is of the new version be put in its place, and all of it begin. `merged` does that with static pods that are ready.
async fn begin_anew(
    site: &Site,
    node: &NodePlan,
    copies: bool,
    merged: Option<String>,
) -> Result<(), ReconcileError> {
    let mut control_plane = String::new();
    if node.role == NodeRole::ControlPlane {
        let static_pods = match merged {
            Some(merged) => merged,
            None => written_anew(site, node).await?,
        };
        control_plane = CONTROL_PLANE
            .replace("COPY", if copies { COPY } else { "" })
            .replace("STATIC_PODS", &static_pods);
    }
    let [first, programs] = match node.adopted {
        true => [programs::STAGE, programs::REPLACE].map(str::to_owned),
        false => [
            format!(
                "kubeadm upgrade node {}",
                upgrade_arguments(&site.plan, node)
            ),
            format!("mv -f {KUBELET} /usr/bin/kubelet"),
        ],
    };
    let script = BEGIN_ANEW
        .replace("ROOM", if copies { ROOM } else { "" })
        .replace("FIRST", &first)
        .replace("CONTROL_PLANE", &control_plane)
        .replace("PROGRAMS", &programs)
        .replace("BACK_UP_SOON", BACK_UP_SOON)
        .replace("LENT", LENT);
    kubeadm::outlive(site, &node.name, "kubeadm upgrade node", &script).await
}

/// Gives kubeadm on a node its configuration; the script that has it write the static pods by that.
async fn written_anew(site: &Site, node: &NodePlan) -> Result<String, ReconcileError> {
    let config = kubeadm::write(CONFIG, &restored_config(site, &node.name, &draw()?)?);
    session(site, &node.name)?.script(config).run().await?;
    let etcd = if node.has_member() { ETCD } else { "" };
    Ok(STATIC_PODS.replace("ETCD", etcd).replace("CONFIG", CONFIG))
}

/// A kubelet starts within seconds and its API server within half a minute, and then says so in its Node; on an emulated processor within
/// minutes.
fn patience(driver: Driver) -> Duration {
    match driver {
        Driver::Lxc => Duration::from_secs(120),
        Driver::Qemu => Duration::from_secs(600),
    }
}

const PAUSE: Duration = Duration::from_millis(500);

/// Waits until the API knows the node's new kubelet, and that it is ready.
async fn is_new(
    plan: &Plan,
    kubernetes: &Kubernetes,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    let version = plan.kubernetes.tag();
    let is_new = wait::until(patience(plan.driver), PAUSE, async || {
        let nodes = kubernetes.nodes().await.map_err(|error| chain(&error))?;
        let node = nodes.iter().find(|node| node.name == name.as_str());
        match node {
            Some(node) if node.kubelet != version => Err(format!("it is {}", node.kubelet)),
            Some(node) if node.ready => Ok(()),
            Some(_) => Err("it is not ready".to_owned()),
            None => Err("the API does not know it".to_owned()),
        }
    });
    is_new.await.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "{name}: its kubelet is not {version} after {} s: {}",
            late.after.as_secs(),
            late.last
        ))
    })
}

/// The images of the planned version that a node needs: workers have no static pods.
fn needed(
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
    let found = found.filter_map(|name| Some(upgrade::archive(image.archive(name)?, name)));
    found.collect()
}
