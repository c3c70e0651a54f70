//! The kinds of directory that the store provides for servers, and what each contains.

use regent_model::config::Architecture;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use crate::image::recipe::{ImageRecipe, KubernetesRecipe};

/// The start of every host part's name.
pub(super) const PREFIX: &str = "server-";

/// The images that only static pods use.
const STATIC_PODS: [&str; 4] = [
    "/etcd:",
    "/kube-apiserver:",
    "/kube-controller-manager:",
    "/kube-scheduler:",
];

/// One directory in the store, for one architecture.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostPart {
    /// kubeadm, kubelet, kubectl and crictl.
    Kubernetes,
    /// containerd, its shim, ctr and a static runc.
    Containerd,
    /// The reference CNI plugins.
    CniPlugins,
    /// The Debian programs that node scripts call. They are in `bin`, and run with their own loader and libraries.
    Tools,
    /// haproxy and keepalived, laid out like [`Tools`](Self::Tools).
    Balancer,
    /// etcd, etcdctl and etcdutl of the cluster's etcd release.
    Etcd,
    /// age, etcdctl and etcdutl. Available for every Kubernetes version.
    Backup,
    /// The archives of pause, kube-proxy and CoreDNS.
    NodeImages,
    /// The archives of the static pods' images.
    ControlPlaneImages,
    /// The archive of the etcd release through which an upgrade passes. Empty if there is none.
    EtcdPatch,
    /// The archive of the verifier's clients.
    Probe,
    /// The control plane's binaries, which regent runs on its own machine to check flags.
    FlagCheck,
}

impl HostPart {
    pub(in crate::image) const ALL: [Self; 12] = [
        Self::Kubernetes,
        Self::Containerd,
        Self::CniPlugins,
        Self::Tools,
        Self::Balancer,
        Self::Etcd,
        Self::Backup,
        Self::NodeImages,
        Self::ControlPlaneImages,
        Self::EtcdPatch,
        Self::Probe,
        Self::FlagCheck,
    ];

    /// The parts that `up` keeps ready for a node, apart from those of an upgrade.
    pub fn for_node(plan: &Plan, node: &NodePlan) -> Vec<Self> {
        let kind = node.kind();
        let installs = kind.is_host() && kind.is_installed_by_regent();
        let is_control_plane = kind.is_host() && node.role == NodeRole::ControlPlane;
        let runs_pods = installs && node.joins();
        let gets_images = runs_pods && plan.uses_store_images();
        let has_proxy = kind.is_host() && node.has_proxy();
        let parts = [
            (Self::Kubernetes, runs_pods),
            (Self::Containerd, runs_pods),
            (Self::CniPlugins, runs_pods),
            (
                Self::Tools,
                kind.is_host() && (installs || !node.files.is_empty()),
            ),
            (Self::Balancer, (installs && node.balances()) || has_proxy),
            (Self::Etcd, is_control_plane),
            (
                Self::Backup,
                installs && is_control_plane && plan.backup.is_some(),
            ),
            (Self::NodeImages, gets_images),
            (Self::ControlPlaneImages, gets_images && is_control_plane),
        ];
        let needed = parts.into_iter().filter(|(_, is_needed)| *is_needed);
        needed.map(|(part, _)| part).collect()
    }

    /// Its name among the parts of a node image, such as `server-kubernetes-amd64`.
    pub fn name(self, architecture: Architecture) -> String {
        let word = match self {
            Self::Kubernetes => "kubernetes",
            Self::Containerd => "containerd",
            Self::CniPlugins => "cni-plugins",
            Self::Tools => "tools",
            Self::Balancer => "balancer",
            Self::Etcd => "etcd",
            Self::Backup => "backup",
            Self::NodeImages => "node-images",
            Self::ControlPlaneImages => "control-plane-images",
            Self::EtcdPatch => "etcd-patch",
            Self::Probe => "probe",
            Self::FlagCheck => "flag-check",
        };
        format!("{PREFIX}{word}-{architecture}")
    }

    /// Its Go binaries, apart from the CNI plugins.
    pub(in crate::image) fn programs(self) -> &'static [&'static str] {
        match self {
            Self::Kubernetes => &["kubelet", "kubeadm", "kubectl", "crictl"],
            Self::Containerd => &["containerd", "containerd-shim-runc-v2", "ctr", "runc"],
            Self::Etcd => &["etcd", "etcdctl", "etcdutl"],
            Self::Backup => &["age", "etcdctl", "etcdutl"],
            Self::FlagCheck => &[
                "etcd",
                "kube-apiserver",
                "kube-controller-manager",
                "kube-scheduler",
            ],
            _ => &[],
        }
    }

    /// Its images among those of a Kubernetes version.
    pub(in crate::image) fn images(
        self,
        recipe: &KubernetesRecipe,
    ) -> impl Iterator<Item = &ImageRecipe> {
        recipe.images.iter().filter(move |image| {
            let name = &image.reference;
            self == match STATIC_PODS.iter().any(|pod| name.contains(pod)) {
                true => Self::ControlPlaneImages,
                false if name.starts_with("regent.internal/") => Self::Probe,
                false => Self::NodeImages,
            }
        })
    }

    /// Whether it can be had without the cluster's own release of Kubernetes.
    pub(super) fn suits_any_version(self) -> bool {
        matches!(
            self,
            Self::Tools | Self::Balancer | Self::Backup | Self::Probe
        )
    }
}
