//! The static pods of a cluster that somebody else has made, which have more than the file says: each is [merged](super::merge), and its next
//! program is asked whether it takes the flags.

use serde_json::Value;

use super::merge::{self, Versions};
use super::{give, starts};
use crate::config::yaml;
use crate::infra::node::NodeFile;
use crate::infra::site::Site;
use crate::plan::NodePlan;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{draw, restored_config};
use crate::reconcile::actions::kubeadm;
use crate::reconcile::lookup::session;
use crate::reconcile::observe::state::kubeadm::{STATIC_PODS, made_on};
use crate::reconcile::operations::adopted::LENT;
use crate::store::image::NodeImage;

/// Has kubeadm write the static pods of its own version into the directory in which it lies, where kubelet does not look.
const WRITE_ASIDE: &str = r#"
for when in before after; do
    cd LENT/$when
    mkdir -p manifests
    sed "s/^kubernetesVersion:.*/kubernetesVersion: $(./kubeadm version --output short)/" ../kubeadm.yaml >kubeadm.yaml
    unshare --mount sh -ec "mount --bind manifests /etc/kubernetes/manifests; PHASES"
done
"#;

const CONTROL_PLANE: &str = "./kubeadm init phase control-plane all --config kubeadm.yaml";
const ETCD: &str = "./kubeadm init phase etcd local --config kubeadm.yaml";

/// Where a node keeps the files of its static pods as they were, with their comments.
const KEPT: &str = "/var/lib/regent/manifests-before-upgrade";

/// Makes a node's next static pods ready, and changes nothing that runs; the script that puts them in their place.
pub(super) async fn prepare(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<String, ReconcileError> {
    write_aside(site, image, node).await?;
    let (mut files, mut script) = (Vec::new(), String::new());
    // etcd's comes last: by the others a node is known to have begun.
    for file in made_on(node, &STATIC_PODS).into_iter().rev() {
        let (_, before) = &read(site, node, &format!("{LENT}/before/{file}")).await?;
        let (_, after) = &read(site, node, &format!("{LENT}/after/{file}")).await?;
        let (text, own) = read(site, node, &format!("/etc/kubernetes/{file}")).await?;
        let own = &own;
        let versions = Versions { before, own, after };
        // It may be a later one, whose data no earlier one reads.
        if file.ends_with("/etcd.yaml") && versions.is_pinned() {
            let (name, own) = (&node.name, merge::image(own));
            let stays = format!("{name}: etcd stays {own}, which somebody has chosen there");
            site.events.warn(stays);
            continue;
        }
        let merged = versions.merged();
        if merged == *own {
            continue;
        }
        takes_flags(site, node, file, &merged).await?;
        let name = file.trim_start_matches("manifests/");
        files.extend([
            private(format!("{KEPT}/{name}"), text),
            private(format!("{LENT}/{name}"), yaml::to_string(&merged)?),
        ]);
        // kubelet passes over a name that begins with a dot.
        let new = format!("/etc/kubernetes/manifests/.{name}");
        script +=
            &format!("cp {LENT}/{name} {new}\nsync {new}\nmv -f {new} /etc/kubernetes/{file}\n");
    }
    session(site, &node.name)?.push(&files).await?;
    Ok(script)
}

fn private(path: String, text: String) -> NodeFile {
    NodeFile {
        path: path.into(),
        mode: 0o600,
        content: text.into(),
    }
}

/// Both kubeadms are told the same, so it does not matter what that lacks.
async fn write_aside(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let (name, earlier) = (&node.name, site.lab.record().earlier);
    let before = earlier.last().unwrap_or(image);
    for (when, image) in [("before", before), ("after", image)] {
        let path = format!("{LENT}/{when}/kubeadm");
        give(site, image, name, "kubeadm", &path).await?;
    }
    let config = restored_config(site, name, &draw()?)?;
    let config = private(format!("{LENT}/kubeadm.yaml"), config);
    session(site, name)?.push(&[config]).await?;
    let phases = match node.has_member() {
        true => format!("{CONTROL_PLANE}; {ETCD}"),
        false => CONTROL_PLANE.to_owned(),
    };
    let script = WRITE_ASIDE.replace("PHASES", &phases).replace("LENT", LENT);
    kubeadm::outlive(site, name, "kubeadm init phase", &script).await
}

/// Returns the text of a static pod's manifest, and the image of its first container.
pub(in crate::reconcile) async fn static_pod_image(
    site: &Site,
    node: &NodePlan,
    path: &str,
) -> Result<(String, String), ReconcileError> {
    let (text, pod) = read(site, node, path).await?;
    Ok((text, merge::image(&pod).to_owned()))
}

/// A static pod's file, and what it says.
async fn read(site: &Site, node: &NodePlan, path: &str) -> Result<(String, Value), ReconcileError> {
    let text = session(site, &node.name)?.read(path).await?;
    let text = String::from_utf8_lossy(&text).into_owned();
    let no_pod = |why: &str| ReconcileError::Mismatch(format!("{}: {path}: {why}", node.name));
    let documents = yaml::documents(&text);
    let documents =
        documents.map_err(|not| no_pod(&format!("line {}: {}", not.line, not.message)))?;
    let pod = documents.into_iter().next().map(|document| document.value);
    let pod = pod.filter(|pod| !merge::image(pod).is_empty());
    Ok((text, pod.ok_or_else(|| no_pod("it is no pod"))?))
}

/// How Kubernetes' programs and etcd say that they do not take a flag.
const NOT_TAKEN: [&str; 3] = [
    "unknown flag",
    "flag provided but not defined",
    "unrecognized feature gate",
];

/// Refuses a pod whose program would end at once. It is asked in a container that sees nothing of the node; who cannot be asked so takes all.
async fn takes_flags(
    site: &Site,
    node: &NodePlan,
    file: &str,
    pod: &Value,
) -> Result<(), ReconcileError> {
    let id = format!("regent-{}", jiff::Timestamp::now().as_microsecond());
    let run = ["ctr", "--namespace", "k8s.io", "run", "--rm"].into_iter();
    let run = run.chain([merge::image(pod), &id]);
    let run = run.chain(merge::command(pod)).chain(["--version"]);
    let said = session(site, &node.name)?.command(run).output().await?;
    let said = String::from_utf8_lossy(&said.stderr);
    let why = said.lines().find_map(|line| {
        let at = NOT_TAKEN.iter().find_map(|words| line.find(words))?;
        Some(line[at..].trim_end_matches('"'))
    });
    starts(site, node, &format!("/etc/kubernetes/{file}"), why)
}
