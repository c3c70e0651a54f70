//! `about.json`, the description inside a backup.

use regent_model::file::format::{Format, VersionField};
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::Layout;
use serde::{Deserialize, Deserializer, Serialize};

/// The format of `about.json`. Its version is that of the whole backup.
pub(super) const FORMAT: Format = Format {
    field: VersionField::Number,
    oldest: 1,
    migrations: &[],
};

/// The description inside a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The version of this description.
    pub version: u32,
    /// The cluster.
    pub cluster: ClusterName,
    /// The node that made it, or `unknown` if its host name is not a valid Node name.
    #[serde(deserialize_with = "node_name")]
    pub node: NodeName,
    /// The time of the backup, in the form `20261127T120000Z`.
    pub at: String,
    /// The version of the cluster's control plane, such as `v1.35.4`.
    pub kubernetes: String,
    /// The etcd revision of the snapshot. Later writes are not in the backup.
    pub revision: u64,
    /// SHA-256 of the cluster's CA certificate.
    pub ca: String,
    /// The cluster's port and directories, which its objects in the snapshot also name.
    #[serde(default, skip_serializing_if = "Layout::is_default")]
    pub layout: Layout,
}

/// Version 0.1.0 wrote the raw host name here. The name is only shown to the user, so it must never prevent a restore.
fn node_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeName, D::Error> {
    let host = String::deserialize(deserializer)?;
    let name = host.trim().to_ascii_lowercase().parse();
    name.or_else(|_| "unknown".parse())
        .map_err(serde::de::Error::custom)
}
