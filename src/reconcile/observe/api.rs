//! What the cluster's API shows, and what the lab keeps to ask it with.

use std::time::Duration;

use super::ObserveTimeouts;
use crate::clients::kubernetes::{self, Kubernetes, KubernetesError};
use crate::event::chain;
use crate::infra::site::Site;
use crate::reconcile::actions::manifests;
use crate::reconcile::observe::state::{Api, ApiObservation, Kubeconfig};

/// How often, and how long apart, rights are looked for.
const LOOKS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(400);

/// kubeadm's labels of the controller managers and schedulers.
const CONTROLLERS: &str = "component in (kube-controller-manager, kube-scheduler)";

pub(super) async fn seen(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    patience: ObserveTimeouts,
) -> Api {
    let Some(kubernetes) = kubernetes else {
        return Api::Silent("there is no kubeconfig to ask it with".to_owned());
    };
    // Dozens of kilobytes, which would be part of every future around it.
    let question = Box::pin(ask(site, kubernetes));
    match patience
        .heard(site.plan.network.endpoint, patience.api, question)
        .await
    {
        Some(Ok(seen)) => Api::Answers(Box::new(seen)),
        // The administrator's rights are a part of `kubeadm init`'s work.
        Some(Err(error)) if error.is_forbidden() && is_without_rights(kubernetes).await => {
            Api::Answers(Box::new(ApiObservation {
                unfounded: vec!["the administrator's rights".to_owned()],
                ..ApiObservation::default()
            }))
        }
        Some(Err(error)) => Api::Silent(chain(&error)),
        None => Api::Silent(format!("no answer from {}", site.plan.endpoint())),
    }
}

/// Whether the administrator really has no rights. An API server that has just started knows nobody's for a moment, and
/// says itself that it is not ready; so does the next one that the load balancer may hand the question to.
pub(in crate::reconcile) async fn is_without_rights(kubernetes: &Kubernetes) -> bool {
    for _ in 0..LOOKS {
        let forbidden = kubernetes
            .nodes()
            .await
            .is_err_and(|error| error.is_forbidden());
        if !forbidden || !kubernetes.ready().await {
            return false;
        }
        tokio::time::sleep(PAUSE).await;
    }
    true
}

/// Questions that are asked at the same time have a connection each, which costs both sides more than several answers.
async fn ask(site: &Site, kubernetes: &Kubernetes) -> Result<ApiObservation, KubernetesError> {
    let applied = async {
        if site.plan.manifests.is_empty() {
            return Ok(None);
        }
        manifests::applied(kubernetes, &site.plan.manifests).await
    };
    let of_nodes = async {
        let ready = kubernetes.ready().await;
        let (nodes, leases) = (kubernetes.nodes().await?, kubernetes.leases().await?);
        Ok::<_, KubernetesError>((ready, nodes, leases))
    };
    let of_pods = async {
        let pods = |labels| kubernetes.pods("kube-system", labels);
        Ok::<_, KubernetesError>(ApiObservation {
            dns: kubernetes.dns().await?,
            dns_pods: kubernetes.dns_pods().await?,
            controller_pods: pods(CONTROLLERS).await?,
            proxy_pods: pods("k8s-app=kube-proxy").await?,
            ..ApiObservation::default()
        })
    };
    let (founded, of_nodes, of_pods, manifests) =
        futures::join!(kubernetes.founded(), of_nodes, of_pods, applied);
    let (founded, (ready, nodes, leases)) = (founded?, of_nodes?);
    Ok(ApiObservation {
        ready,
        nodes,
        unfounded: founded.missing,
        endpoint: founded.endpoint,
        told: founded.told,
        addons: founded.addons,
        leases,
        manifests: manifests?,
        ..of_pods?
    })
}

/// What the lab keeps.
pub(super) fn kubeconfig(site: &Site) -> Kubeconfig {
    let path = site.kubeconfig();
    if !path.exists() {
        return Kubeconfig::Missing;
    }
    match kubernetes::examine(&path, site.plan.endpoint()) {
        Ok(ca) => Kubeconfig::Usable { ca },
        Err(why) => Kubeconfig::Unusable(why),
    }
}
