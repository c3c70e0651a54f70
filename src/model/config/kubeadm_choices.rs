//! The enumerated values of the `kubeadm` section.

use std::fmt;
use std::str::FromStr;

use serde_json::{Value, json};

use super::ClusterSpec;
use super::choice::{choose, words};
use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::rule::{Spelling, serde_as_text};

/// How kube-proxy implements Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KubeProxyMode {
    /// `nftables`
    #[default]
    Nftables,
    /// `iptables`
    Iptables,
    /// `ipvs`
    Ipvs,
    /// `none`: there is no kube-proxy, and the CNI plugin implements Services.
    None,
}

words!(KubeProxyMode, "a mode of kube-proxy",
    "nftables" => Self::Nftables, "iptables" => Self::Iptables, "ipvs" => Self::Ipvs, "none" => Self::None);

/// Refuses a cluster in which nothing would implement Services.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    if spec.kubeadm.kube_proxy != Some(KubeProxyMode::None)
        || spec.network.cni.is_provided_by_owner()
    {
        return None;
    }
    let error = ValueError::new("without kube-proxy, the CNI plugin must implement Services");
    let hint = "set `cni: none` under `network`, and install such a plugin through `manifests`";
    Some(error.hint(hint).at(at.of("kubeadm.kubeProxy")?))
}

/// The kind of file that a `hostPath` volume requires at its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HostPathType {
    /// `""`: anything.
    #[default]
    Unchecked,
    /// `Directory`
    Directory,
    /// `DirectoryOrCreate`
    DirectoryOrCreate,
    /// `File`
    File,
    /// `FileOrCreate`
    FileOrCreate,
    /// `Socket`
    Socket,
}

words!(HostPathType, "a path type",
    "" => Self::Unchecked, "Directory" => Self::Directory, "DirectoryOrCreate" => Self::DirectoryOrCreate,
    "File" => Self::File, "FileOrCreate" => Self::FileOrCreate, "Socket" => Self::Socket);

impl HostPathType {
    pub(crate) fn is_unchecked(&self) -> bool {
        *self == Self::Unchecked
    }
}

/// A set of nodes, by role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeGroup {
    /// `all`: control-plane nodes and workers.
    #[default]
    All,
    /// `controlPlane`
    ControlPlane,
    /// `workers`
    Workers,
}

words!(NodeGroup, "a group of nodes", "all" => Self::All, "controlPlane" => Self::ControlPlane, "workers" => Self::Workers);

impl NodeGroup {
    /// Whether the group has the workers, or else the control-plane nodes.
    pub(crate) fn has(self, workers: bool) -> bool {
        self == Self::All || (self == Self::Workers) == workers
    }
}
