//! What a change concerns.

/// What a [`Change`](super::Change) concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

/// What is compared: its kind for the program, and its key path for the user.
pub(super) struct Setting {
    pub(super) kind: ChangeKind,
    pub(super) key: String,
}

impl ChangeKind {
    /// The setting of this kind that `cluster.yaml` has at `key`.
    pub(super) fn at(self, key: impl Into<String>) -> Setting {
        let key = key.into();
        Setting { kind: self, key }
    }
}

impl<Key: Into<String>> From<Key> for Setting {
    fn from(key: Key) -> Self {
        ChangeKind::Other.at(key)
    }
}
