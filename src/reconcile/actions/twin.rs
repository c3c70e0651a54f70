//! Adapts a cluster's restored data to its twin: removes what depends on the real servers, and replaces the encryption
//! key for Secrets.

use regent_clients::kubernetes::retry;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::derive::twin_name;

use crate::lookup::connect_api;
use crate::operations::rotate::reencrypt;
use crate::{ReconcileError, defragment};

/// Removes the restored objects that would keep a lab unhealthy: the cluster's CNI plugin, which would replace the
/// lab's; kube-proxy and kubeadm's configuration, which need binaries and files of the real servers; and Nodes that
/// have other names in the twin. Labels and taints are kept.
pub(crate) async fn forget_servers(site: &Site) -> Result<(), ReconcileError> {
    let kubernetes = connect_api(site).await?;
    retry(|| kubernetes.delete_objects_of_original_nodes()).await?;
    for node in retry(|| kubernetes.nodes()).await? {
        let name = node.name.clone();
        let own = twin_name(&name).ok().and_then(|own| site.plan.node(&own));
        if let Some(own) = own {
            // kubeadm would also taint a control-plane node again.
            site.lab.record_settings(&own.name, node.into())?;
        }
        if own.is_none_or(|own| own.name.as_str() != name) {
            retry(|| kubernetes.delete_node(&name)).await?;
        }
    }
    Ok(())
}

/// Separates a twin's Secrets from the cluster's. They are optionally `deleted`, the twin gets its own encryption key,
/// and etcd's history of them is discarded.
///
/// # Errors
/// When the API, a control-plane node or an etcd member does not answer.
pub async fn separate_twin_secrets(site: &Site, deleted: bool) -> Result<(), ReconcileError> {
    let (events, encrypted) = (&site.events, !site.plan.secrets().is_none());
    if deleted {
        let kubernetes = connect_api(site).await?;
        let count = kubernetes.delete_secrets().await?;
        events.note(format!("Secrets deleted in the twin: {count}"));
    }
    if encrypted {
        events.note(
            "giving the twin its own encryption key for Secrets; API servers reload keys once a minute",
        );
        match reencrypt(site).await {
            Ok(count) => events.note(format!("Secrets re-encrypted in the twin: {count}")),
            // The image of an admission webhook for Secrets is seldom available in a twin.
            Err(error) if chain(&error).contains("webhook") => {
                let why = chain(&error);
                events.warn(format!(
                    "cannot re-encrypt the Secrets, so the twin also keeps the cluster's key: {why}"
                ));
            }
            Err(error) => return Err(error),
        }
    } else if !deleted {
        events.warn("the cluster does not encrypt its Secrets, so the twin has them unencrypted; use `--without-secrets` to delete them");
        return Ok(());
    }
    defragment(site).await.map(drop)
}
