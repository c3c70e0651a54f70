//! A cluster's data without its Secrets, as a twin may have it.

use crate::kubernetes::Kubernetes;
use crate::recipe::{RecipeError, defragment};
use crate::site::Site;

/// Deletes every Secret, and has etcd forget what they were.
///
/// # Errors
/// When the API or a member of etcd does not answer.
pub async fn delete_secrets(site: &Site) -> Result<(), RecipeError> {
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    let deleted = kubernetes.delete_secrets().await?;
    site.events
        .note(format!("Secrets deleted in the twin: {deleted}"));
    defragment(site).await.map(drop)
}
