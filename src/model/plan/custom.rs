//! The user's own volumes, files, kubelet configuration and kube-proxy mode.

use std::collections::BTreeMap;

use camino::{Utf8Path, Utf8PathBuf};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{NodePlan, NodeRole, PlannedFile};
use crate::config::{HostPathType, KubeProxyMode, KubeadmSpec, NodeGroup, VolumeSpec};
use crate::sha256::Sha256;

/// The beginning of the names of planned volumes. It tells them from those that a cluster's owner has added.
pub const VOLUME_PREFIX: &str = "regent-";

/// The patch that carries `kubeadm.kubeletConfig`.
pub const KUBELET_PATCH: &str = "kubeletconfiguration0regent+merge.json";

/// The settings of `kubeadm:` other than flags and patches.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct CustomSettings {
    /// Extra volumes by component key. Each name ends in a hash of the planned files in the volume, so that a changed
    /// file restarts the pod.
    pub volumes: BTreeMap<String, Vec<VolumeSpec>>,
    /// Extra files, each with the nodes that get it.
    pub files: Vec<(NodeGroup, PlannedFile)>,
    /// kube-proxy's mode, if `cluster.yaml` sets one.
    pub kube_proxy: Option<KubeProxyMode>,
}

impl CustomSettings {
    /// Derives the settings. `read` holds the text of each file that a `from` names.
    pub(super) fn derive(spec: &KubeadmSpec, read: &BTreeMap<Utf8PathBuf, String>) -> Self {
        let files = spec.files.iter().map(|file| {
            let content = file.from.as_ref().and_then(|from| read.get(from));
            let planned = PlannedFile {
                path: file.path.clone(),
                mode: file.mode.unwrap_or(0o644),
                content: content
                    .or(file.content.as_ref())
                    .cloned()
                    .unwrap_or_default(),
            };
            (file.nodes, planned)
        });
        let mut settings = Self {
            volumes: BTreeMap::new(),
            files: files.collect(),
            kube_proxy: spec.kube_proxy,
        };
        let flags = spec.extra_args.components();
        for ((component, given), (.., flags)) in
            spec.extra_volumes.components().into_iter().zip(flags)
        {
            let mut volumes = given.to_vec();
            for value in flags.values().map(Utf8Path::new) {
                let is_mounted = volumes.iter().any(|it| value.starts_with(&it.mount_path));
                if !is_mounted && settings.files_for(false).any(|it| it.path == value) {
                    volumes.push(volume_of_file(value, volumes.len()));
                }
            }
            for volume in &mut volumes {
                volume.name = settings.versioned_name(volume);
            }
            if !volumes.is_empty() {
                settings.volumes.insert(component.to_owned(), volumes);
            }
        }
        settings
    }

    fn versioned_name(&self, volume: &VolumeSpec) -> String {
        let files = self.files_for(false);
        let inside: Vec<_> = files
            .filter(|it| it.path.starts_with(&volume.host_path))
            .collect();
        let hash = Sha256::of(json!(inside).to_string().as_bytes());
        format!("{VOLUME_PREFIX}{}-{:.8}", volume.name, hash.to_string())
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the cluster is meant to run kube-proxy.
    pub fn has_kube_proxy(&self) -> bool {
        self.kube_proxy != Some(KubeProxyMode::None)
    }

    /// Returns the extra volumes of the component with this key.
    pub(crate) fn volumes_of(&self, component: &str) -> &[VolumeSpec] {
        self.volumes.get(component).map_or(&[], Vec::as_slice)
    }

    /// Returns the node's path for a path in the component's pod, if an extra volume contains it.
    pub fn host_path(&self, component: &str, in_pod: &Utf8Path) -> Option<Utf8PathBuf> {
        let volumes = self.volumes_of(component).iter();
        path_on_node(volumes.map(|it| (&*it.host_path, &*it.mount_path)), in_pod)
    }

    fn files_for(&self, is_worker: bool) -> impl Iterator<Item = &PlannedFile> {
        let files = self.files.iter();
        files
            .filter(move |(nodes, _)| nodes.has(is_worker))
            .map(|(_, file)| file)
    }

    /// Returns the extra files that a node gets.
    pub fn files_of(&self, node: &NodePlan) -> impl Iterator<Item = &PlannedFile> {
        let joins = node.joins();
        self.files_for(node.role == NodeRole::Worker)
            .filter(move |_| joins)
    }

    /// Adds the node's extra files to its generated ones. An extra file replaces a generated one at the same path.
    pub(super) fn add_files(&self, node: &NodePlan, files: &mut Vec<PlannedFile>) {
        for file in self.files_of(node) {
            files.retain(|generated| generated.path != file.path);
            files.push(file.clone());
        }
    }

    /// Keeps what a twin of a cluster on servers can have: volumes of planned files, and regent's own kube-proxy.
    pub(super) fn keep_for_twin(&mut self) {
        let planned: Vec<_> = self.files_for(false).map(|it| it.path.clone()).collect();
        self.volumes.retain(|_, volumes| {
            volumes.retain(|it| planned.iter().any(|file| file.starts_with(&it.host_path)));
            !volumes.is_empty()
        });
        self.kube_proxy = None;
    }
}

/// The volume for a planned file that a flag names.
fn volume_of_file(path: &Utf8Path, number: usize) -> VolumeSpec {
    VolumeSpec {
        name: format!("file{number}"),
        host_path: path.to_owned(),
        mount_path: path.to_owned(),
        read_only: true,
        path_type: HostPathType::File,
    }
}

/// Adds the patch for `kubeadm.kubeletConfig` to the user's patches, in kubeadm's order.
pub(super) fn with_kubelet_patch(
    spec: &KubeadmSpec,
    mut patches: Vec<(String, String)>,
) -> Vec<(String, String)> {
    if !spec.kubelet_config.is_empty() {
        let text = format!("{:#}\n", json!(spec.kubelet_config));
        patches.push((KUBELET_PATCH.to_owned(), text));
        patches.sort();
    }
    patches
}

/// Returns the node's path for a path in a pod. Of the `volumes`, each a host path and a mount path, the one that is
/// mounted deepest counts.
pub fn path_on_node<'a>(
    volumes: impl Iterator<Item = (&'a Utf8Path, &'a Utf8Path)>,
    in_pod: &Utf8Path,
) -> Option<Utf8PathBuf> {
    let containing =
        volumes.filter_map(|(host, mount)| Some((host, in_pod.strip_prefix(mount).ok()?)));
    let (host, below) = containing.min_by_key(|(_, below)| below.as_str().len())?;
    Some(host.iter().chain(below).collect())
}

#[cfg(test)]
mod tests;
