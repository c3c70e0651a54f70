//! What kubeadm leaves on a node, and how far a node is by that.

use std::collections::BTreeSet;

use crate::plan::{NodePlan, NodeRole};

/// What of kubeadm's a node has: what kubeadm itself would find.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Kubeadm {
    /// Whether kubeadm is at work, begun by this regent or one that died.
    pub busy: bool,
    /// Its files that are whole, by their paths below `/etc/kubernetes`; kubelet's by their whole paths.
    pub files: BTreeSet<String>,
    /// Whether one of its files is there and not whole, or kubelet runs without its configuration.
    pub emptied: bool,
    /// Whether there is an etcd log.
    pub data: bool,
    /// Whether etcd would found a cluster there if it found no data, in the place of the one that it is of.
    pub founds: bool,
}

/// How far a node is on its way into the cluster, by what is on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Stage {
    /// kubeadm has not begun.
    #[default]
    Blank,
    /// kubeadm is at work, begun by this regent or one that died.
    Busy,
    /// kubeadm began and did not finish, or something of it is gone.
    Partial,
    /// All that kubeadm leaves is there.
    Whole,
}

/// kubelet's configuration, as kubeadm writes it.
pub(in crate::reconcile) const KUBELET: &str = "/var/lib/kubelet/config.yaml";

/// What kubeadm leaves on a worker.
pub(in crate::reconcile) const WORKER: [&str; 4] = [
    "kubelet.conf",
    "pki/ca.crt",
    KUBELET,
    // What `kubelet.conf` refers to.
    "/var/lib/kubelet/pki/kubelet-client-current.pem",
];

/// The kubeconfigs of a control-plane node, but for kubelet's.
pub(in crate::reconcile) const KUBECONFIGS: [&str; 3] =
    ["admin.conf", "controller-manager.conf", "scheduler.conf"];

/// The static pods of a control-plane node.
pub(in crate::reconcile) const STATIC_PODS: [&str; 4] = [
    "manifests/etcd.yaml",
    "manifests/kube-apiserver.yaml",
    "manifests/kube-controller-manager.yaml",
    "manifests/kube-scheduler.yaml",
];

/// The key that API servers encrypt Secrets with, where they do. It is regent's; kubeadm gives API servers the directory, and
/// removes what is in it at a reset.
pub(in crate::reconcile) const SECRETS_KEY: &str = "pki/secrets.key";

/// What kubeadm can make everything else of, and [`SECRETS_KEY`].
pub(in crate::reconcile) const KEYS: [&str; 8] = [
    "pki/ca.crt",
    "pki/ca.key",
    "pki/etcd/ca.crt",
    "pki/etcd/ca.key",
    "pki/front-proxy-ca.crt",
    "pki/front-proxy-ca.key",
    "pki/sa.key",
    SECRETS_KEY,
];

/// The keys and certificates that it makes of [`KEYS`], each certificate with its key.
pub(in crate::reconcile) const DERIVED: [&str; 15] = [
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

/// What kubeadm leaves on a control-plane node, beside etcd's data.
pub(in crate::reconcile) const CONTROL_PLANE: [&[&str]; 5] = [
    &KUBECONFIGS,
    &["kubelet.conf", KUBELET],
    &STATIC_PODS,
    &KEYS,
    &DERIVED,
];

/// What API servers show an external etcd, with the certificate of its CA: kubeadm takes it from there.
pub(in crate::reconcile) const ETCD_CLIENT: [&str; 3] = [
    "pki/etcd/ca.crt",
    "pki/apiserver-etcd-client.crt",
    "pki/apiserver-etcd-client.key",
];

/// Those of these files that a node has: what names etcd is where a member is, the rest on control-plane nodes.
pub(in crate::reconcile) fn made_on<'f>(node: &NodePlan, files: &[&'f str]) -> Vec<&'f str> {
    let here = |file: &&str| match *file {
        SECRETS_KEY => !node.secrets.is_none(),
        file if file.contains("etcd") => node.has_member(),
        _ => node.role == NodeRole::ControlPlane,
    };
    files.iter().copied().filter(here).collect()
}

/// All that is there on a node which has joined, beside etcd's data.
pub(in crate::reconcile) fn whole(node: &NodePlan) -> Vec<&'static str> {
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
    /// How far a node is on its way into the cluster.
    pub fn stage(&self, node: &NodePlan) -> Stage {
        // A control-plane node has its CA before kubeadm begins, and a node of an external etcd kubelet's configuration.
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
        let data = self.data && !self.founds;
        if self.busy {
            Stage::Busy
        } else if !begun && !self.data && !self.emptied {
            Stage::Blank
        } else if (data || !node.has_member()) && self.has(&whole(node)) {
            Stage::Whole
        } else {
            Stage::Partial
        }
    }

    /// Whether kubeadm can make what is missing on a node of what is there.
    pub fn restorable(&self, node: &NodePlan) -> bool {
        (self.data || !node.has_member()) && self.has(&made_on(node, &KEYS))
    }

    fn has(&self, files: &[&str]) -> bool {
        files.iter().all(|&file| self.files.contains(file))
    }
}
