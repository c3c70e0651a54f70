//! Where a cluster differs from kubeadm's defaults: its API port, directories and image repository.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use camino::{Utf8Path, Utf8PathBuf};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::{NetworkPlan, NodePlan, Plan, Read, is_kubeadm_credential};
use crate::config::layout::{API_PORT, CERTIFICATES_DIR, ETCD_DATA_DIR};
use crate::config::{KubeadmSpec, both_families};

/// The port and directories of every node of a cluster, and the source of its images. The default is kubeadm's.
///
/// Validation admits only directories that need no quotes in a shell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Layout {
    /// The port of the API servers, and of regent's load balancers.
    pub api_port: u16,
    /// The directory of certificates and keys. Workers have the cluster's CA certificate there.
    pub certificates_dir: Utf8PathBuf,
    /// etcd's data directory.
    pub etcd_data_dir: Utf8PathBuf,
    /// The repository of the control plane's images, if it is not `registry.k8s.io`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_repository: Option<String>,
}

impl Default for Layout {
    fn default() -> Self {
        Self::of(&KubeadmSpec::defaults())
    }
}

impl Layout {
    pub(crate) fn of(spec: &KubeadmSpec) -> Self {
        Self {
            api_port: spec.bind_port,
            certificates_dir: spec.certificates_dir.clone(),
            etcd_data_dir: spec.etcd_data_dir.clone(),
            image_repository: spec.image_repository.clone(),
        }
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The API port, unless it is kubeadm's default.
    pub(crate) fn other_api_port(&self) -> Option<u16> {
        Some(self.api_port).filter(|port| *port != API_PORT)
    }

    /// The certificate directory, unless it is kubeadm's default.
    pub(crate) fn other_certificates_dir(&self) -> Option<&str> {
        Some(self.certificates_dir.as_str()).filter(|path| *path != CERTIFICATES_DIR)
    }

    /// etcd's data directory, unless it is kubeadm's default.
    pub(crate) fn other_etcd_data_dir(&self) -> Option<&str> {
        Some(self.etcd_data_dir.as_str()).filter(|path| *path != ETCD_DATA_DIR)
    }

    /// The port and directories, each with its key in `cluster.yaml`.
    pub fn keys(&self) -> [(&'static str, String); 3] {
        [
            ("kubeadm.bindPort", self.api_port.to_string()),
            ("kubeadm.certificatesDir", self.certificates_dir.to_string()),
            ("kubeadm.etcdDataDir", self.etcd_data_dir.to_string()),
        ]
    }

    /// The repository of the control plane's images.
    pub fn repository(&self) -> &str {
        self.image_repository
            .as_deref()
            .unwrap_or("registry.k8s.io")
    }

    /// The variables that every command on a node gets, as `NAME=VALUE` separated by spaces.
    pub fn environment(&self) -> String {
        format!(
            "REGENT_PKI={} REGENT_ETCD_DATA={} REGENT_API_PORT={}",
            self.certificates_dir, self.etcd_data_dir, self.api_port
        )
    }

    /// The path of a file in the certificate directory, such as `etcd/ca.crt`.
    pub fn pki(&self, file: &str) -> String {
        format!("{}/{file}", self.certificates_dir)
    }

    /// The path of the cluster's CA certificate, which also identifies the cluster.
    pub fn ca(&self) -> String {
        self.pki("ca.crt")
    }

    /// The path of regent's encryption configuration for Secrets.
    pub fn secrets_key(&self) -> String {
        self.pki("secrets.key")
    }

    /// The CA certificate, client certificate and key with which an API server connects to etcd.
    pub fn etcd_client_files(&self) -> [String; 3] {
        [
            "etcd/ca.crt",
            "apiserver-etcd-client.crt",
            "apiserver-etcd-client.key",
        ]
        .map(|file| self.pki(file))
    }

    /// The path of a file that kubeadm by default has at `name`, relative to `/etc/kubernetes`.
    pub fn kubeadm_file(&self, name: &str) -> String {
        match name.strip_prefix("pki/") {
            Some(file) => self.pki(file),
            None => Utf8Path::new("/etc/kubernetes").join(name).into(),
        }
    }

    /// The inverse of [`kubeadm_file`](Self::kubeadm_file) for a path in the certificate directory: `pki/…`.
    pub fn pki_name(&self, path: &Utf8Path) -> Option<String> {
        let file = path.strip_prefix(&self.certificates_dir).ok()?;
        Some(format!("pki/{file}"))
    }

    /// Like [`is_kubeadm_credential`], with this certificate directory.
    pub fn is_kubeadm_credential(&self, file: &Utf8Path) -> bool {
        file.starts_with(&self.certificates_dir) || is_kubeadm_credential(file)
    }

    /// Like [`Read::by`], without this certificate directory, which kubeadm mounts itself.
    pub fn read_by(&self, flags: &BTreeMap<String, String>) -> BTreeSet<Read> {
        let mut flags = flags.clone();
        flags.retain(|_, value| !self.is_kubeadm_credential(Utf8Path::new(value)));
        Read::by(&flags)
    }

    /// Replaces kubeadm's default directories in a message for the user.
    pub fn in_message(&self, text: &str) -> String {
        let own = [
            (CERTIFICATES_DIR, self.certificates_dir.as_str()),
            (ETCD_DATA_DIR, self.etcd_data_dir.as_str()),
        ];
        let absent = own.into_iter().filter(|(_, own)| !text.contains(own));
        absent.fold(text.to_owned(), |text, (default, own)| {
            text.replace(default, own)
        })
    }
}

impl NetworkPlan {
    /// kubeadm's `podSubnet`, with both families of a dual-stack cluster.
    pub fn pod_ranges(&self) -> String {
        both_families(self.pod_subnet, self.pod_subnet_v6)
    }

    /// kubeadm's `serviceSubnet`, with both families of a dual-stack cluster.
    pub fn service_ranges(&self) -> String {
        both_families(self.service_subnet, self.service_subnet_v6)
    }

    /// Whether pods or Services also have IPv6 addresses.
    pub(crate) fn is_dual_stack(&self) -> bool {
        self.pod_subnet_v6.is_some() || self.service_subnet_v6.is_some()
    }
}

impl Plan {
    /// The address of a node's own API server, or of a load balancer node's listener.
    pub fn api_server(&self, node: &NodePlan) -> SocketAddrV4 {
        SocketAddrV4::new(node.address, self.layout.api_port)
    }

    /// The pod range, if it identifies the routes and traffic of pods. It does not if it overlaps the nodes' network,
    /// and then nothing may be routed, masqueraded or removed by it.
    pub fn removable_pod_range(&self) -> Option<Ipv4Net> {
        (!self.pod_range_overlaps_nodes()).then_some(self.network.pod_subnet)
    }

    /// Whether the pod range overlaps the nodes' network, or contains a node or the endpoint.
    pub(crate) fn pod_range_overlaps_nodes(&self) -> bool {
        let (pods, cidr) = (self.network.pod_subnet, self.network.cidr);
        let addresses = self.nodes.iter().map(|node| node.address);
        let mut addresses = addresses.chain([self.network.endpoint]);
        pods.contains(&cidr) || cidr.contains(&pods) || addresses.any(|it| pods.contains(&it))
    }

    /// The nodes' network, unless no node is in it: servers need no `network.cidr`, and the plan then has a lab's.
    pub fn node_network(&self) -> Option<Ipv4Net> {
        let mut nodes = self.nodes.iter();
        Some(self.network.cidr).filter(|cidr| nodes.any(|node| cidr.contains(&node.address)))
    }
}

#[cfg(test)]
mod tests;
