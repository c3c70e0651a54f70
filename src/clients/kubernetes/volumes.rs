//! PersistentVolumes that are on one node's disk.

use super::{Confidence, DataKind, Kubernetes, KubernetesError};

impl Kubernetes {
    /// The claimed volumes whose data is on this node alone, as `NAMESPACE/CLAIM (VOLUME)`.
    ///
    /// # Errors
    /// When the API does not answer.
    pub async fn volumes_on(&self, node: &str) -> Result<Vec<String>, KubernetesError> {
        let found = self.inventory().await?.local_data(node).into_iter();
        let certain = found.filter(|data| data.confidence == Confidence::Certain);
        let volumes = certain.filter_map(|data| match data.kind {
            DataKind::Volume { name, claim } => Some(format!("{} ({name})", claim?)),
            _ => None,
        });
        Ok(volumes.collect())
    }
}
