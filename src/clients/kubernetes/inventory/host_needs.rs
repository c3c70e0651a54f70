//! What a cluster's volumes and DaemonSets need on a node's server, and cannot bring in an image.

use std::collections::{BTreeMap, BTreeSet};

use camino::Utf8Path;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{HostPathVolumeSource, Node, PersistentVolume, PodSpec};
use regent_model::event::abridged;
use serde_json::{Value, json};

use super::host_paths::{is_node_state, is_system, normalized};
use super::{Inventory, new_node, qualified, selectors};
use crate::kubernetes::labels::taint_of;
use crate::kubernetes::pod::volumes;
use crate::kubernetes::{Kubernetes, KubernetesError, LabelsAndTaints};

/// Something on a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostNeed {
    /// A program, with its package in each operating system family.
    Program {
        name: &'static str,
        debian: &'static str,
        rhel: &'static str,
    },
    /// A kernel module.
    Module(&'static str),
    /// A `hostPath` volume's path and type.
    Path { path: String, kind: String },
}

const fn program(name: &'static str, debian: &'static str, rhel: &'static str) -> HostNeed {
    HostNeed::Program { name, debian, rhel }
}

const NFS: HostNeed = program("mount.nfs", "nfs-common", "nfs-utils");
const CIFS: HostNeed = program("mount.cifs", "cifs-utils", "cifs-utils");
const ISCSI: HostNeed = program("iscsiadm", "open-iscsi", "iscsi-initiator-utils");
const RBD: HostNeed = program("rbd", "ceph-common", "ceph-common");
const CEPH: HostNeed = program("mount.ceph", "ceph-common", "ceph-common");
const LVM: HostNeed = program("lvm", "lvm2", "lvm2");
const ZFS: HostNeed = program("zfs", "zfsutils-linux", "zfs");

/// The volume sources that kubelet mounts itself, with the server's helpers.
const IN_TREE: [(&str, HostNeed); 4] = [
    ("cephfs", CEPH),
    ("iscsi", ISCSI),
    ("nfs", NFS),
    ("rbd", RBD),
];

/// Parts of the names of CSI and FlexVolume drivers, with what each uses on the server.
const DRIVERS: [(&str, HostNeed); 20] = [
    ("cephfs", HostNeed::Module("ceph")),
    ("cifs", CIFS),
    ("cstor", ISCSI),
    ("efs.csi", HostNeed::Module("nfs")),
    ("iscsi", ISCSI),
    ("jiva", ISCSI),
    ("local.csi.openebs", LVM),
    ("longhorn", HostNeed::Module("iscsi_tcp")),
    ("longhorn", ISCSI),
    ("longhorn", NFS),
    ("mayastor", HostNeed::Module("nvme_tcp")),
    ("nfs", HostNeed::Module("nfs")),
    ("rbd", HostNeed::Module("rbd")),
    ("smb", HostNeed::Module("cifs")),
    ("synology", ISCSI),
    ("topolvm", LVM),
    ("trident", ISCSI),
    ("trident", NFS),
    ("csi.hpe.com", ISCSI),
    ("zfs.csi", ZFS),
];

/// Trees that the installation of a node, kubeadm or kubelet create.
const INSTALLED: [&str; 12] = [
    "/etc/cni",
    "/etc/containerd",
    "/etc/kubernetes",
    "/opt/cni",
    "/run/containerd",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/etcd",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
    "/var/run/containerd",
];

/// A need, and the objects that have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needed {
    pub need: HostNeed,
    by: BTreeSet<String>,
    /// Whether pods would be scheduled on the node and fail to start.
    pub blocks_pods: bool,
    /// False if the need depends on how a driver is configured, or if something else may create the path.
    pub is_certain: bool,
}

impl Needed {
    /// The first objects that have the need.
    pub fn users(&self) -> String {
        abridged(&Vec::from_iter(self.by.iter().cloned()), 3)
    }
}

#[derive(Default)]
struct Needs(BTreeMap<HostNeed, Needed>);

impl Needs {
    fn add(&mut self, need: HostNeed, by: &str, blocks_pods: bool, is_certain: bool) {
        let needed = self.0.entry(need.clone()).or_insert(Needed {
            need,
            by: BTreeSet::new(),
            blocks_pods,
            is_certain,
        });
        needed.by.insert(by.to_owned());
        needed.blocks_pods |= blocks_pods;
        needed.is_certain |= is_certain;
    }

    /// Adds the needs of a pod's volume, or of a PersistentVolume's spec.
    fn add_volume(&mut self, volume: &Value, by: &str, blocks_pods: bool) {
        for (source, need) in IN_TREE {
            if volume[source].is_object() {
                self.add(need, by, blocks_pods, true);
            }
        }
        let driver = volume["csi"]["driver"].as_str();
        let driver = driver.or(volume["flexVolume"]["driver"].as_str());
        for (part, need) in DRIVERS {
            if driver.is_some_and(|driver| driver.contains(part)) {
                self.add(need, by, blocks_pods, false);
            }
        }
    }

    fn add_pod(&mut self, pod: &PodSpec, by: &str, node: &Node) {
        if pod.node_name.is_none() && runs_on(pod, node) {
            for volume in pod.volumes.iter().flatten() {
                self.add_volume(&json!(volume), by, true);
            }
        }
    }
}

fn runs_on(pod: &PodSpec, node: &Node) -> bool {
    selectors::selects(pod, node) && selectors::tolerates(pod.tolerations.as_deref(), node)
}

fn host_paths(pod: &PodSpec) -> impl Iterator<Item = (&HostPathVolumeSource, &str)> {
    let sources = pod
        .volumes
        .iter()
        .flatten()
        .filter_map(|it| it.host_path.as_ref());
    sources.map(|source| (source, source.type_.as_deref().unwrap_or_default()))
}

/// The objects whose pods may come to a new node.
#[derive(Debug, Default)]
pub struct Workloads {
    inventory: Inventory,
    daemon_sets: Vec<DaemonSet>,
    /// The installed CSI drivers, which may have no volume yet.
    drivers: Vec<Value>,
}

impl Workloads {
    /// A cluster that has only these objects.
    pub fn of(volumes: Vec<PersistentVolume>, daemon_sets: Vec<DaemonSet>) -> Self {
        let inventory = Inventory {
            volumes,
            ..Inventory::default()
        };
        Self {
            inventory,
            daemon_sets,
            drivers: Vec::new(),
        }
    }

    /// The needs on a node with this name, labels and taints.
    pub fn needs(&self, name: &str, settings: &LabelsAndTaints) -> Vec<Needed> {
        let mut node = new_node(name, settings.labels.clone());
        let taints = settings.taints.iter().filter_map(|it| taint_of(it));
        node.spec.get_or_insert_default().taints = Some(taints.collect());
        let mut needs = Needs::default();
        self.add_volumes(&mut needs, &node);
        self.add_daemon_sets(&mut needs, &node);
        needs.0.into_values().collect()
    }

    fn add_volumes(&self, needs: &mut Needs, node: &Node) {
        let takes_pods = selectors::tolerates(None, node);
        for volume in &self.inventory.volumes {
            let spec = volume.spec.as_ref();
            let required = spec.and_then(|it| it.node_affinity.as_ref()?.required.as_ref());
            if required.is_none_or(|it| selectors::matches_node(it, node)) {
                let name = volume.metadata.name.as_deref().unwrap_or_default();
                let by = format!("PersistentVolume {name}");
                needs.add_volume(&json!(volume.spec), &by, takes_pods);
            }
        }
        for driver in &self.drivers {
            let name = driver["metadata"]["name"].as_str().unwrap_or_default();
            let volume = json!({ "csi": { "driver": name } });
            needs.add_volume(&volume, &format!("CSIDriver {name}"), false);
        }
        for template in self.inventory.templates.iter() {
            if let Some(pod) = &template.pod.spec {
                needs.add_pod(pod, &template.owner, node);
            }
        }
        // A pod without a known template does not move, but shows what the cluster's users mount.
        for pod in self.inventory.pods.values().flatten() {
            if pod.metadata.owner_references.is_none() {
                for volume in volumes(pod) {
                    let by = format!("Pod {}", qualified(&pod.metadata));
                    needs.add_volume(&json!(volume), &by, false);
                }
            }
        }
    }

    fn add_daemon_sets(&self, needs: &mut Needs, node: &Node) {
        let pods = self.daemon_sets.iter().filter_map(|set| {
            let pod = set.spec.as_ref()?.template.spec.as_ref()?;
            runs_on(pod, node).then(|| (format!("DaemonSet {}", qualified(&set.metadata)), pod))
        });
        let pods: Vec<_> = pods.collect();
        // A DaemonSet that creates a directory may also create a socket in it for another one.
        let all = pods.iter().flat_map(|(_, pod)| host_paths(pod));
        let created = all.filter(|(_, kind)| kind.ends_with("OrCreate"));
        let created: Vec<_> = created
            .map(|(source, _)| normalized(&source.path))
            .collect();
        let is_provided = |path: &Utf8Path| {
            INSTALLED.iter().any(|it| path.starts_with(it))
                || created.iter().any(|it| path.starts_with(it))
        };
        for (by, pod) in &pods {
            needs.add_pod(pod, by, node);
            for (source, kind) in host_paths(pod) {
                let path = normalized(&source.path);
                // Without a type, a missing path becomes an empty directory. That matters for data and devices.
                let is_harmless =
                    !path.starts_with("/dev") && (is_system(&path) || is_node_state(&path));
                let may_be_missing = is_provided(&path) || (kind.is_empty() && is_harmless);
                if !may_be_missing {
                    let need = HostNeed::Path {
                        path: path.into(),
                        kind: kind.to_owned(),
                    };
                    needs.add(need, by, !kind.is_empty(), false);
                }
            }
        }
    }
}

/// Says what these PersistentVolumes need on every server that mounts them, one line for each need.
pub fn volume_needs(volumes: &[Value]) -> Vec<String> {
    let mut needs = Needs::default();
    for volume in volumes {
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        needs.add_volume(&volume["spec"], &format!("PersistentVolume {name}"), true);
    }
    let lines = needs.0.values().map(|needed| {
        let what = match &needed.need {
            HostNeed::Program { name, debian, .. } => format!("{name} (Debian's package {debian})"),
            HostNeed::Module(name) => format!("the kernel module {name}"),
            HostNeed::Path { path, .. } => path.clone(),
        };
        format!("{what}, for {}", needed.users())
    });
    lines.collect()
}

impl Kubernetes {
    /// Reads the objects whose pods may come to a new node.
    pub async fn workloads(&self) -> Result<Workloads, KubernetesError> {
        let (inventory, daemon_sets, drivers) = futures::try_join!(
            self.inventory(),
            self.daemon_set_objects(),
            self.list_all("/apis/storage.k8s.io/v1/csidrivers", "list CSI drivers"),
        )?;
        Ok(Workloads {
            inventory,
            daemon_sets,
            drivers,
        })
    }

    /// Lists all DaemonSets.
    pub async fn daemon_set_objects<T: serde::de::DeserializeOwned>(
        &self,
    ) -> Result<Vec<T>, KubernetesError> {
        self.list_all("/apis/apps/v1/daemonsets", "list DaemonSets")
            .await
    }

    /// Lists the Nodes with all their fields.
    pub async fn node_objects(&self) -> Result<Vec<Value>, KubernetesError> {
        self.list_all("/api/v1/nodes", "list the nodes").await
    }
}
