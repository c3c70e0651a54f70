//! Observes the cluster's API, and the lab's kubeconfig for it.

use std::time::Duration;

use regent_clients::kubernetes::{self, Kubernetes, KubernetesError};
use regent_infra::site::Site;
use regent_model::event::chain;

use super::ObserveTimeouts;
use crate::actions::manifests;
use crate::observe::state::{Api, ApiObservation, Kubeconfig};

/// How often, and at which interval, the admin's permissions are checked.
const PERMISSION_CHECKS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(400);

/// kubeadm's labels of the controller managers and schedulers.
const CONTROLLERS: &str = "component in (kube-controller-manager, kube-scheduler)";

pub(super) async fn observe(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    timeouts: ObserveTimeouts,
) -> Api {
    let Some(kubernetes) = kubernetes else {
        return Api::Silent("regent has no kubeconfig".to_owned());
    };
    // This future takes dozens of kilobytes, which would be added to every enclosing future.
    let request = Box::pin(ask(site, kubernetes));
    match timeouts
        .answer_within(site.plan.network.endpoint, timeouts.api, request)
        .await
    {
        Some(Ok(api)) => Api::Answers(Box::new(api)),
        // `kubeadm init` creates the admin's role binding.
        Some(Err(error)) if error.is_forbidden() && admin_lacks_permissions(kubernetes).await => {
            Api::Answers(Box::new(ApiObservation {
                unfounded: vec!["RBAC binding for the admin user".to_owned()],
                ..ApiObservation::default()
            }))
        }
        Some(Err(error)) => Api::Silent(chain(&error)),
        None => Api::Silent(format!("no answer from {}", site.plan.endpoint())),
    }
}

/// Whether the admin really lacks permissions. An API server that has just started briefly denies every request, and
/// reports not ready. The load balancer may send the next request to another such server.
pub(crate) async fn admin_lacks_permissions(kubernetes: &Kubernetes) -> bool {
    for _ in 0..PERMISSION_CHECKS {
        let forbidden = kubernetes
            .nodes()
            .await
            .is_err_and(|error| error.is_forbidden());
        if !forbidden || !kubernetes.ready().await {
            return false;
        }
        node_time::sleep(PAUSE).await;
    }
    true
}

/// Reads the API's state in a few sequential groups. Each concurrent request needs its own connection, which costs both
/// sides more than several responses.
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
            installed_addons: super::addons::installed(&site.plan, kubernetes).await?,
            dns: kubernetes.dns().await?,
            dns_pods: kubernetes.dns_pods().await?,
            controller_pods: pods(CONTROLLERS).await?,
            proxy_pods: pods("k8s-app=kube-proxy").await?,
            lacks_kubelet_client_binding: !kubernetes.has_kubelet_client_binding().await?,
            ..ApiObservation::default()
        })
    };
    let (founded, of_nodes, of_pods, manifests) =
        futures::join!(kubernetes.init_objects(), of_nodes, of_pods, applied);
    let (founded, (ready, nodes, leases)) = (founded?, of_nodes?);
    let mut api = ApiObservation {
        ready,
        nodes,
        unfounded: founded.missing,
        endpoint: founded.endpoint,
        told: founded.told,
        addons: founded.addons,
        leases,
        manifests: manifests?,
        ..of_pods?
    };
    super::owners_addons::allow_absent(site, kubernetes, &mut api).await?;
    Ok(api)
}

/// The state of the lab's kubeconfig.
pub(super) fn kubeconfig(site: &Site) -> Kubeconfig {
    let path = site.kubeconfig();
    if !path.exists() {
        return Kubeconfig::Missing;
    }
    match kubernetes::check_kubeconfig(&path, site.plan.endpoint()) {
        Ok(ca) => Kubeconfig::Usable { ca },
        Err(why) => Kubeconfig::Unusable(why),
    }
}
