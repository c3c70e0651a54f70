//! The `kubeadm` section of `cluster.yaml`.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;

use super::flags::{ExtraArgs, extra_args};
use super::kubeadm_choices::KubeProxyMode;
use super::kubeadm_layout::{self, bind_port, image_repository, node_directory};
use super::kubelet::kubelet_config;
use super::layout::{API_PORT, CERTIFICATES_DIR, ETCD_DATA_DIR};
use super::node_files::{NodeFileSpec, node_files};
use super::rule::{directory, nested, optional_word};
use super::section::section;
use super::volumes::ExtraVolumes;

section! {
    /// Extra kubeadm settings.
    KubeadmSpec::defaults() {
        /// The API port: that of every API server and of regent's load balancers, 6443 by default. Cannot be changed
        /// after the cluster is created.
        bind_port "bindPort": u16 = API_PORT, bind_port(), omit "kubeadm_layout::is_default_port";
        /// The directory of certificates and keys on every node, `/etc/kubernetes/pki` by default. Resetting a node
        /// empties it. Cannot be changed after the cluster is created.
        certificates_dir "certificatesDir": Utf8PathBuf = CERTIFICATES_DIR.into(), node_directory("/etc/kubernetes/ssl"),
            omit "kubeadm_layout::is_default_certificates_dir";
        /// etcd's data directory, `/var/lib/etcd` by default. Cannot be changed after the cluster is created.
        etcd_data_dir "etcdDataDir": Utf8PathBuf = ETCD_DATA_DIR.into(), node_directory("/data/etcd"),
            omit "kubeadm_layout::is_default_etcd_data_dir";
        /// The repository from which servers pull the control plane's images, `registry.k8s.io` by default. Cannot be
        /// changed after the cluster is created.
        image_repository "imageRepository": Option<String> = None, image_repository(), omit "Option::is_none",
            absent "`registry.k8s.io`";
        /// Extra flags for `apiServer`, `controllerManager`, `scheduler`, `etcd` and `kubelet`, without the leading
        /// `--`. Each is a map, or kubeadm's list of `name` and `value`. regent refuses flags that it depends on, and
        /// flags that the component does not know.
        extra_args "extraArgs": ExtraArgs = ExtraArgs::default(), extra_args(), omit "ExtraArgs::is_empty";
        /// Extra `hostPath` volumes of the control plane's static pods.
        extra_volumes "extraVolumes": ExtraVolumes = ExtraVolumes::defaults(), nested(), omit "ExtraVolumes::is_empty";
        /// Text files to write on the nodes, each a map with the keys of a file. A static pod mounts the files that its
        /// flags name, and restarts when one changes. Not for secrets. A removed entry leaves its file on the nodes.
        files "files": Vec<NodeFileSpec> = Vec::new(), node_files(), omit "Vec::is_empty";
        /// Fields of every kubelet's `KubeletConfiguration`. They are merged over regent's and the cluster's settings.
        kubelet_config "kubeletConfig": BTreeMap<String, serde_json::Value> = BTreeMap::new(), kubelet_config(), omit "BTreeMap::is_empty";
        /// kube-proxy's mode in a cluster that regent creates, `nftables` by default. `iptables` and `ipvs` need
        /// upstream's images. `none` installs no kube-proxy. Cannot be changed after the cluster is created.
        kube_proxy "kubeProxy": Option<KubeProxyMode> = None, optional_word(), omit "Option::is_none",
            absent format!("`{}`", KubeProxyMode::default());
        /// A directory of kubeadm patches, relative to this file. Files are named `TARGET[SUFFIX][+TYPE].yaml` or
        /// `.json`, as for `kubeadm init --patches`. The patches apply on every node.
        patches "patches": Option<Utf8PathBuf> = None, directory("patches"), omit "Option::is_none";
    }
}
