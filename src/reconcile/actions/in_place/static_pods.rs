//! Upgrades the static pods of host nodes and adopted clusters, which may have edits that `cluster.yaml` does not describe. Each pod
//! is [merged](super::merge), and [tried](super::sandbox) with the new binary.

use regent_clients::kubernetes::{Kubernetes, retry};
use regent_infra::node::{NodeFile, script_file};
use regent_infra::site::Site;
use regent_model::config::yaml;
use regent_model::plan::NodePlan;
use regent_store::image::NodeImage;
use serde_json::Value;

use super::merge::{self, Versions};
use super::sandbox::{self, Container};
use super::{cluster_images, copy_binary_to_node, etcd_topology, refusal_of_setting};
use crate::ReconcileError;
use crate::actions::control_plane::{random_secrets, restored_config};
use crate::actions::kubeadm;
use crate::error::refuse;
use crate::lookup::{node_file, read_text, session};
use crate::observe::state::kubeadm::{STATIC_PODS, made_on};
use crate::operations::adopted::LENT;

/// Where a node keeps its original manifests, with their comments.
const ORIGINALS: &str = "/var/lib/regent/manifests-before-upgrade";

/// The result of merging a node's static pods.
#[derive(Default)]
pub(super) struct Merged {
    /// The file name, the present text and the new text of each manifest that changes.
    changed: Vec<(&'static str, String, String)>,
    /// Why etcd keeps its version.
    pins: Vec<String>,
}

/// Prepares a node's new manifests without changing anything that runs. Returns the script that installs them.
pub(super) async fn prepare(
    site: &Site,
    kubernetes: &Kubernetes,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<String, ReconcileError> {
    let earlier = site.lab.record().earlier;
    let images = (earlier.last().unwrap_or(image), image);
    let merged = merge_and_try(site, kubernetes, images, node).await?;
    for pin in merged.pins {
        site.events
            .warn(format!("{}: etcd stays at {pin}", node.name));
    }
    let (mut files, mut arguments) = (Vec::new(), vec![LENT]);
    for (name, present, new) in merged.changed {
        files.extend([
            private(format!("{ORIGINALS}/{name}"), present),
            private(format!("{LENT}/{name}"), new),
        ]);
        arguments.push(name);
    }
    session(site, &node.name)?.push(&files).await?;
    Ok(script_file!("../../scripts/install-static-pods.sh").with_arguments(arguments))
}

/// Merges a node's manifests for the upgrade from one of the `images` to the other, and refuses settings that the new
/// binaries reject. Writes only below [`LENT`].
pub(super) async fn merge_and_try(
    site: &Site,
    kubernetes: &Kubernetes,
    images: (&NodeImage, &NodeImage),
    node: &NodePlan,
) -> Result<Merged, ReconcileError> {
    let stored = retry(|| kubernetes.cluster_configuration()).await?;
    render_defaults(site, images, node, &stored).await?;
    let (mut result, mut refusals) = (Merged::default(), Vec::new());
    if let (Some(tag), true) = (cluster_images::pinned_etcd(&stored), node.has_member()) {
        let pin = format!("{tag}, because the ConfigMap kubeadm-config pins that tag");
        result.pins.push(pin);
    }
    // etcd comes last, because the other manifests show that an upgrade has started.
    for file in made_on(node, &STATIC_PODS).into_iter().rev() {
        let (_, before) = &read(site, node, &format!("{LENT}/before/{file}")).await?;
        let (_, after) = &read(site, node, &format!("{LENT}/after/{file}")).await?;
        let (text, own) = read(site, node, &format!("/etc/kubernetes/{file}")).await?;
        let own = &own;
        let versions = Versions { before, own, after };
        // The pinned etcd may be newer, and an older one cannot read its data.
        if file.ends_with("/etcd.yaml") && versions.is_pinned() {
            let own = merge::image(own);
            let pin = format!("{own}, because its manifest names a custom image or a newer one");
            result.pins.push(pin);
            continue;
        }
        let merged = versions.merged();
        if merged == *own {
            continue;
        }
        let running = Container::of(own);
        // kubelet has yet to create the path of a new volume.
        let mounts = running.mounts.clone();
        let next = Container {
            mounts,
            ..Container::of(&merged)
        };
        if let Some(why) = sandbox::rejection(site, node, &running, &next).await? {
            let what = format!("/etc/kubernetes/{file}");
            refusals.push(refusal_of_setting(site, node, &what, &why));
        }
        let name = file.trim_start_matches("manifests/");
        result.changed.push((name, text, yaml::to_string(&merged)?));
    }
    refuse(refusals).map(|()| result)
}

fn private(path: String, text: String) -> NodeFile {
    node_file(path, 0o600, text.into())
}

/// Lets the old and the new kubeadm render their static pods. Both get the same configuration, so its gaps do not
/// matter. The images are those of the cluster's `stored` configuration.
async fn render_defaults(
    site: &Site,
    (before, after): (&NodeImage, &NodeImage),
    node: &NodePlan,
    stored: &Value,
) -> Result<(), ReconcileError> {
    let name = &node.name;
    for (when, image) in [("before", before), ("after", after)] {
        let path = format!("{LENT}/{when}/kubeadm");
        copy_binary_to_node(site, image, name, "kubeadm", &path).await?;
    }
    let config = restored_config(site, name, &random_secrets()?)?;
    let config = kubeadm::edit_config(&config, |document| {
        if document["kind"] == "ClusterConfiguration" {
            cluster_images::copy_settings(stored, document, node);
        }
    })?;
    let config = private(format!("{LENT}/kubeadm.yaml"), config);
    session(site, name)?.push(&[config]).await?;
    let script = script_file!("../../scripts/render-default-static-pods.sh")
        .with_arguments([LENT, etcd_topology(node)]);
    kubeadm::run_detached(site, name, "kubeadm init phase", &script).await
}

/// Reads a static pod's manifest, as text and parsed.
pub(in crate::actions) async fn read(
    site: &Site,
    node: &NodePlan,
    path: &str,
) -> Result<(String, Value), ReconcileError> {
    let text = read_text(site, &node.name, path).await?;
    let no_pod = |why: &str| ReconcileError::Mismatch(format!("{}: {path}: {why}", node.name));
    let documents = yaml::documents(&text);
    let documents =
        documents.map_err(|not| no_pod(&format!("line {}: {}", not.line, not.message)))?;
    let pod = documents.into_iter().next().map(|document| document.value);
    let pod = pod.filter(|pod| !merge::image(pod).is_empty());
    Ok((
        text,
        pod.ok_or_else(|| no_pod("not a Pod with a container image"))?,
    ))
}
