//! Classifies changes. [`Change`] is released with its four fields, so its kind follows from its key, and only here.

use super::{
    Change, EGRESS, ENCRYPTION, ENDPOINT, IMAGE_CACHE, IMAGE_PINS, KUBECONFIG, KUBERNETES, MOUNTS,
    POD_FAILOVER, PORTS, TUNING,
};

/// What a [`Change`] concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum ChangeKind {
    Version,
    Endpoint,
    Encryption,
    CertificateNames,
    Timers,
    /// Anything below `kubeadm`.
    ComponentSettings,
    NodeCount,
    NodeSize,
    /// The server of a node.
    Server,
    /// What a lab's host provides, such as egress and ports.
    HostService,
    Backups,
    Other,
}

impl Change {
    #[doc(hidden)]
    pub fn kind(&self) -> ChangeKind {
        const HOST_SERVICES: [&str; 6] =
            [EGRESS, IMAGE_CACHE, IMAGE_PINS, KUBECONFIG, MOUNTS, PORTS];
        match self.key.as_str() {
            KUBERNETES => ChangeKind::Version,
            ENDPOINT => ChangeKind::Endpoint,
            ENCRYPTION => ChangeKind::Encryption,
            TUNING | POD_FAILOVER => ChangeKind::Timers,
            "network.extraSans" => ChangeKind::CertificateNames,
            "backup" => ChangeKind::Backups,
            key if key.starts_with("kubeadm.") => ChangeKind::ComponentSettings,
            key if HOST_SERVICES.iter().any(|it| key.starts_with(it)) => ChangeKind::HostService,
            // Such as `workers.memory`, or `w1's memory`.
            key => match key.rsplit(['.', ' ']).next() {
                Some("count") => ChangeKind::NodeCount,
                Some("memory" | "cpus") => ChangeKind::NodeSize,
                Some("machines") => ChangeKind::Server,
                _ => ChangeKind::Other,
            },
        }
    }

    /// Whether `up` applies the change without an action of the planner, so that a dry run must list it separately.
    #[doc(hidden)]
    pub fn is_applied_without_action(&self) -> bool {
        self.kind() == ChangeKind::HostService
    }
}
