//! The enumerated values of `cluster.yaml`.

mod hypervisor;

use std::fmt;
use std::str::FromStr;

use serde_json::{Value, json};

use super::diagnostic::ValueError;
use super::rule::{Spelling, serde_as_text};
use super::suggest::{closest, list};

pub use hypervisor::{Connect, Driver, DriverChoice, DriverDecision};

/// Defines the words of an enum: `Display`, `FromStr`, serde's traits and the schema from one table.
macro_rules! words {
    ($type:ident, $what:literal, $($word:literal => $value:expr),+ $(,)?) => {
        impl $type {
            const WORDS: &'static [(&'static str, Self)] = &[$(($word, $value)),+];
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let word = Self::WORDS.iter().find(|(_, value)| value == self);
                f.pad(word.map_or("", |(word, _)| word))
            }
        }

        impl FromStr for $type {
            type Err = ValueError;
            fn from_str(text: &str) -> Result<Self, ValueError> {
                choose(text, $what, Self::WORDS)
            }
        }

        impl Spelling for $type {
            fn schema() -> Value {
                json!({"type": "string", "enum": [$($word),+]})
            }
        }

        serde_as_text!($type, $what);
    };
}
pub(super) use words;

pub(super) fn choose<T: Copy>(
    text: &str,
    what: &str,
    words: &[(&'static str, T)],
) -> Result<T, ValueError> {
    if let Some((_, value)) = words.iter().find(|(word, _)| *word == text) {
        return Ok(*value);
    }
    let all = words.iter().map(|(word, _)| *word);
    let hint = match closest(text, all.clone()) {
        Some(word) => format!("did you mean `{word}`?"),
        None => format!("write {}", list(all, "or")),
    };
    Err(ValueError::new(format!("`{text}` is not {what}")).hint(hint))
}

/// The version of the file's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiVersion {
    /// `regent/v1`
    V1,
}

words!(ApiVersion, "a version of this file's format", "regent/v1" => Self::V1);

/// The timers that decide how soon the API serves again after a control-plane node is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Tuning {
    /// `fast`: regent's settings, measured; see `docs/failure-model.md`.
    Fast,
    /// `kubeadm-docs`: the sample of kubeadm's high availability guide, and stock Kubernetes timers.
    KubeadmDocs,
    /// `fastest`: like `fast`, with short etcd and leader election timers; see `docs/reference/tuning.md`.
    #[default]
    Fastest,
}

words!(Tuning, "a tuning", "fast" => Self::Fast, "fastest" => Self::Fastest, "kubeadm-docs" => Self::KubeadmDocs);

/// The timers that decide how soon pods leave a lost node, and how soon a crashed container restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PodFailover {
    /// `fast`: pods move after about 30 s.
    Fast,
    /// `stock`: Kubernetes' defaults. Pods move after about six minutes.
    Stock,
}

words!(PodFailover, "a pod failover", "fast" => Self::Fast, "stock" => Self::Stock);

/// How connections to a registry are secured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistryTls {
    /// `verify`: HTTPS with a trusted certificate.
    Verify,
    /// `skip-verify`: HTTPS with any certificate.
    SkipVerify,
    /// `none`: plain HTTP.
    None,
}

words!(RegistryTls, "a TLS mode", "verify" => Self::Verify, "skip-verify" => Self::SkipVerify, "none" => Self::None);

/// The kind of control plane endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Endpoint {
    /// `loadBalancer`: a load balancer's virtual IP, which stays the same as nodes come and go.
    #[default]
    LoadBalancer,
    /// `none`: the address of one control-plane node, as with `kubeadm init` without `controlPlaneEndpoint`.
    None,
}

words!(Endpoint, "an endpoint", "loadBalancer" => Self::LoadBalancer, "none" => Self::None);

/// The origin of Kubernetes' binaries and images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Source {
    /// `auto`: what the cluster, the lock file or the store has; else upstream; else a build.
    #[default]
    Auto,
    /// `upstream`: the official releases.
    Upstream,
    /// `build`: compiled from Go modules.
    Build,
}

words!(Source, "a source", "auto" => Self::Auto, "upstream" => Self::Upstream, "build" => Self::Build);

impl Source {
    /// Whether regent chooses the source.
    pub fn is_auto(&self) -> bool {
        *self == Self::Auto
    }
}

/// Where a new host node of an adopted cluster gets kubeadm, kubelet and kubectl.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum PackageSource {
    /// `store`: binaries from regent's store.
    #[default]
    Store,
    /// `peers`: the packages that the cluster's nodes have, from the same repository.
    Peers,
}

words!(PackageSource, "a source of packages", "store" => Self::Store, "peers" => Self::Peers);

impl PackageSource {
    /// Whether this is the default.
    pub fn is_store(&self) -> bool {
        *self == Self::Store
    }
}

/// How regent installs a node on a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Install {
    /// `container`: a system container that boots regent's node image. Only earlier releases create one on a server. A
    /// stored plan omits this value.
    #[default]
    Container,
    /// `host`: containerd and kubelet are services of the server, as in kubeadm's guide.
    Host,
}

words!(Install, "a way to install nodes", "container" => Self::Container, "host" => Self::Host);

impl Install {
    pub fn is_container(&self) -> bool {
        *self == Self::Container
    }
}

/// A server's CPU architecture, as Go and Debian name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Architecture {
    /// `amd64`: x86-64.
    #[default]
    Amd64,
    /// `arm64`: AArch64.
    Arm64,
}

words!(Architecture, "a supported architecture", "amd64" => Self::Amd64, "arm64" => Self::Arm64);

impl Architecture {
    /// Whether this is the default.
    pub fn is_amd64(&self) -> bool {
        *self == Self::Amd64
    }

    /// Parses the output of `uname -m`.
    pub fn from_uname(machine: &str) -> Option<Self> {
        match machine.trim() {
            "x86_64" => Some(Self::Amd64),
            "aarch64" | "arm64" => Some(Self::Arm64),
            _ => None,
        }
    }
}

/// The nodes on which haproxy and keepalived run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum BalancerNodes {
    /// `ownNodes`: on dedicated nodes.
    #[default]
    Own,
    /// `controlPlane`: on every control-plane node.
    ControlPlane,
}

words!(BalancerNodes, "a place for load balancers", "ownNodes" => Self::Own, "controlPlane" => Self::ControlPlane);

/// Whether a lab's nodes pull images through the store's cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ImageCacheMode {
    /// `auto`: if the lab has egress, or the lock file pins images.
    #[default]
    Auto,
    /// `enabled`
    Enabled,
    /// `disabled`
    Disabled,
}

words!(ImageCacheMode, "a setting of the image cache", "auto" => Self::Auto, "enabled" => Self::Enabled, "disabled" => Self::Disabled);

impl ImageCacheMode {
    pub(super) fn is_auto(&self) -> bool {
        *self == Self::Auto
    }
}

/// The CNI plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum PodNetwork {
    /// `bridge`: regent sets up a bridge on every node and routes between the nodes.
    #[default]
    Bridge,
    /// `none`: the cluster runs its own plugin.
    None,
    /// `flannel`: regent installs Flannel with VXLAN.
    Flannel,
}

words!(PodNetwork, "a supported CNI setting", "bridge" => Self::Bridge, "flannel" => Self::Flannel, "none" => Self::None);

impl PodNetwork {
    /// Whether the cluster's owner provides the CNI plugin.
    pub fn is_provided_by_owner(self) -> bool {
        self == Self::None
    }

    /// Whether regent plans each node's pod subnet and routes.
    pub fn is_bridge(&self) -> bool {
        *self == Self::Bridge
    }
}

/// Whether regent may perform a kind of change on an adopted cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consent {
    /// `allowed`
    #[default]
    Allowed,
    /// `refused`
    Refused,
}

words!(Consent, "a valid setting", "allowed" => Self::Allowed, "refused" => Self::Refused);

impl Consent {
    /// Whether the change is allowed.
    pub fn is_allowed(&self) -> bool {
        *self == Self::Allowed
    }
}

/// How joining control-plane nodes get the cluster's certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateMode {
    /// `kubeadm init --upload-certs`, and a key minted for each join.
    Upload,
    /// The eight shared files streamed from node to node.
    Copy,
}

words!(CertificateMode, "a certificate distribution mode", "upload" => Self::Upload, "copy" => Self::Copy);

/// The provider that encrypts Secrets in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum SecretsCipher {
    /// `none`: Secrets are readable in etcd's data and in any copy of it.
    #[default]
    None,
    /// `secretbox`: XSalsa20 and Poly1305.
    Secretbox,
    /// `aescbc`: AES-CBC, which does not detect tampering.
    Aescbc,
}

words!(
    SecretsCipher, "an encryption provider",
    "none" => Self::None,
    "secretbox" => Self::Secretbox,
    "aescbc" => Self::Aescbc,
);

impl SecretsCipher {
    /// Whether Secrets are unencrypted.
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// How a running cluster is upgraded to another Kubernetes version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum UpgradeStrategy {
    /// `replace`: every node is recreated.
    #[default]
    Replace,
    /// `in-place`: kubeadm upgrades the existing nodes.
    InPlace,
}

words!(UpgradeStrategy, "an upgrade strategy", "replace" => Self::Replace, "in-place" => Self::InPlace);
