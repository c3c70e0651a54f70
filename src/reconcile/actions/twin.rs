//! A cluster's data as its twin has it: without what is of somebody's servers, and without its key for Secrets.

use crate::clients::kubernetes::{Kubernetes, patiently};
use crate::event::chain;
use crate::infra::site::Site;
use crate::plan::derive::twin_name;
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::reconcile::operations::rotate::reencrypt;
use crate::reconcile::{ReconcileError, defragment};

/// Takes out of a backup's data what would keep a lab from being well: somebody's network for pods, which would take the place of the lab's; kube-proxy
/// and kubeadm's configuration, which need programs and files of his servers; and the Nodes that have other names here. Labels and taints stay.
pub(in crate::reconcile) async fn forget_servers(site: &Site) -> Result<(), ReconcileError> {
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    patiently(NOTICED, || kubernetes.forget_servers()).await?;
    for node in patiently(NOTICED, || kubernetes.nodes()).await? {
        let name = node.name.clone();
        let own = twin_name(&name).ok().and_then(|own| site.plan.node(&own));
        if let Some(own) = own {
            // kubeadm taints a control-plane node again, too.
            site.lab.will_bear(&own.name, node.into())?;
        }
        if own.is_none_or(|own| own.name.as_str() != name) {
            patiently(NOTICED, || kubernetes.delete_node(&name)).await?;
        }
    }
    Ok(())
}

/// Parts a twin's Secrets from the cluster's: they may be `deleted`, and a key of its own takes the place of the cluster's. etcd forgets what they were.
///
/// # Errors
/// When the API, a control-plane node or a member of etcd does not answer.
pub async fn part_secrets(site: &Site, deleted: bool) -> Result<(), ReconcileError> {
    let (events, encrypted) = (&site.events, !site.plan.secrets().is_none());
    if deleted {
        let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
        let count = kubernetes.delete_secrets().await?;
        events.note(format!("Secrets deleted in the twin: {count}"));
    }
    if encrypted {
        events.note(
            "the twin gets its own key for Secrets, for which API servers look once a minute",
        );
        match reencrypt(site).await {
            Ok(count) => events.note(format!("Secrets encrypted anew in the twin: {count}")),
            // One that guards Secrets seldom has its image in a twin.
            Err(error) if chain(&error).contains("webhook") => {
                let why = chain(&error);
                events.warn(format!("the twin keeps the cluster's key, too: {why}"));
            }
            Err(error) => return Err(error),
        }
    } else if !deleted {
        events.warn("the cluster does not encrypt its Secrets, and its twin has them as they are: `--without-secrets` deletes them");
        return Ok(());
    }
    defragment(site).await.map(drop)
}
