//! kubeadm's files on a node, and the join stage that follows from them.

use std::collections::BTreeSet;

use regent_model::plan::{NodePlan, NodeRole};

/// kubeadm's state on a node, as kubeadm itself would find it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Kubeadm {
    /// Whether kubeadm is running, started by this or an earlier regent process.
    pub busy: bool,
    /// The intact files, by path relative to `/etc/kubernetes`. `pki/` stands for the certificate directory, wherever it
    /// is. kubelet's files have absolute paths.
    pub files: BTreeSet<String>,
    /// Whether a file is empty or truncated, or kubelet runs without its configuration.
    pub emptied: bool,
    /// Whether etcd's write-ahead log exists.
    pub data: bool,
    /// Whether etcd would bootstrap a new cluster if it found no data, instead of rejoining its own.
    pub founds: bool,
}

/// How far a node has joined, according to its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Stage {
    /// kubeadm has not run.
    #[default]
    Blank,
    /// kubeadm is running, started by this or an earlier regent process.
    Busy,
    /// kubeadm did not finish, or some of its files are missing.
    Partial,
    /// The node is fully joined: all of kubeadm's files are present.
    Whole,
}

/// kubelet's configuration, as kubeadm writes it.
pub(crate) const KUBELET: &str = "/var/lib/kubelet/config.yaml";

/// kubeadm's files on a worker.
pub(crate) const WORKER: [&str; 4] = [
    "kubelet.conf",
    "pki/ca.crt",
    KUBELET,
    // `kubelet.conf` refers to this file.
    "/var/lib/kubelet/pki/kubelet-client-current.pem",
];

/// The kubeconfigs of a control-plane node, except kubelet's.
pub(crate) const KUBECONFIGS: [&str; 3] =
    ["admin.conf", "controller-manager.conf", "scheduler.conf"];

/// The static pods of a control-plane node.
pub(crate) const STATIC_PODS: [&str; 4] = [
    "manifests/etcd.yaml",
    "manifests/kube-apiserver.yaml",
    "manifests/kube-controller-manager.yaml",
    "manifests/kube-scheduler.yaml",
];

/// The key with which API servers encrypt Secrets, if enabled. regent creates it. kubeadm mounts its directory into API
/// servers, and empties that directory on reset.
pub(crate) const SECRETS_KEY: &str = "pki/secrets.key";

/// The keys from which kubeadm can regenerate all other files, and [`SECRETS_KEY`].
pub(crate) const KEYS: [&str; 8] = [
    "pki/ca.crt",
    "pki/ca.key",
    "pki/etcd/ca.crt",
    "pki/etcd/ca.key",
    "pki/front-proxy-ca.crt",
    "pki/front-proxy-ca.key",
    "pki/sa.key",
    SECRETS_KEY,
];

/// The keys and certificates that kubeadm derives from [`KEYS`], each certificate with its key.
pub(crate) const DERIVED: [&str; 15] = [
    "pki/sa.pub",
    "pki/apiserver.crt",
    "pki/apiserver.key",
    "pki/apiserver-etcd-client.crt",
    "pki/apiserver-etcd-client.key",
    "pki/apiserver-kubelet-client.crt",
    "pki/apiserver-kubelet-client.key",
    "pki/front-proxy-client.crt",
    "pki/front-proxy-client.key",
    "pki/etcd/healthcheck-client.crt",
    "pki/etcd/healthcheck-client.key",
    "pki/etcd/peer.crt",
    "pki/etcd/peer.key",
    "pki/etcd/server.crt",
    "pki/etcd/server.key",
];

/// kubeadm's files on a control-plane node, apart from etcd's data.
pub(crate) const CONTROL_PLANE: [&[&str]; 5] = [
    &KUBECONFIGS,
    &["kubelet.conf", KUBELET],
    &STATIC_PODS,
    &KEYS,
    &DERIVED,
];

/// The API servers' client certificate for an external etcd, and that etcd's CA. kubeadm reads them from these paths.
pub(crate) const ETCD_CLIENT: [&str; 3] = [
    "pki/etcd/ca.crt",
    "pki/apiserver-etcd-client.crt",
    "pki/apiserver-etcd-client.key",
];

/// Every file that kubeadm or regent creates in kubeadm's directories, on any node.
pub(crate) fn all_files() -> impl Iterator<Item = &'static str> {
    let others = ["super-admin.conf", "bootstrap-kubelet.conf"];
    let control_plane = CONTROL_PLANE.into_iter().flatten().copied();
    control_plane.chain(WORKER).chain(others)
}

/// Selects the files that belong on a node: etcd's on nodes with a member, the rest on control-plane nodes.
pub(crate) fn made_on<'f>(node: &NodePlan, files: &[&'f str]) -> Vec<&'f str> {
    let here = |file: &&str| match *file {
        SECRETS_KEY => !node.secrets.is_none(),
        file if file.contains("etcd") => node.has_member(),
        _ => node.role == NodeRole::ControlPlane,
    };
    files.iter().copied().filter(here).collect()
}

/// All files of a fully joined node, apart from etcd's data.
pub(crate) fn files_of_joined_node(node: &NodePlan) -> Vec<&'static str> {
    let mut files = match node.role {
        NodeRole::Worker => WORKER.to_vec(),
        _ => made_on(node, &CONTROL_PLANE.concat()),
    };
    if node.external_etcd {
        files.extend(ETCD_CLIENT);
    }
    files
}

impl Kubeadm {
    /// How far the node has joined.
    pub fn stage(&self, node: &NodePlan) -> Stage {
        // Before kubeadm runs, a control-plane node already has its CA, and an external etcd node kubelet's
        // configuration.
        let any = |but: &[&str]| {
            let mut files = self.files.iter();
            files.any(|file| !file.starts_with("pki/") && !but.contains(&file.as_str()))
        };
        let begun = match node.role {
            NodeRole::LoadBalancer => return Stage::Blank,
            NodeRole::Etcd => any(&[KUBELET]),
            NodeRole::ControlPlane => any(&[]),
            NodeRole::Worker => !self.files.is_empty(),
        };
        // On a node without a member, the data is that of another etcd.
        let has_data = self.data && node.has_member();
        let data = has_data && !self.founds;
        if self.busy {
            Stage::Busy
        } else if !begun && !has_data && !self.emptied {
            Stage::Blank
        } else if (data || !node.has_member()) && self.has(&files_of_joined_node(node)) {
            Stage::Whole
        } else {
            Stage::Partial
        }
    }

    /// Whether kubeadm can regenerate the node's missing files from those that remain.
    pub fn restorable(&self, node: &NodePlan) -> bool {
        (self.data || !node.has_member()) && self.has(&made_on(node, &KEYS))
    }

    pub(crate) fn has(&self, files: &[&str]) -> bool {
        files.iter().all(|&file| self.files.contains(file))
    }
}
