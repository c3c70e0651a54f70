//! Reads and patches the objects that kubeadm created.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::autoscaling::v1::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Service};
use kube::api::{Api, ListParams, Patch, PatchParams, Resource};
use serde_json::Value;

use super::{Kubernetes, KubernetesError, Rollout, SYSTEM, configuration, failed};

impl Kubernetes {
    /// True if kube-proxy uses nftables, as in regent's clusters, or has no configuration.
    pub async fn proxies_by_nftables(&self) -> Result<bool, KubernetesError> {
        let config = self.config_value(SYSTEM, "kube-proxy", "config.conf");
        Ok(config.await?.as_deref().is_none_or(by_nftables))
    }

    /// True if a horizontal or a cluster-proportional autoscaler scales this Deployment in `kube-system`.
    pub async fn is_autoscaled(&self, name: &str) -> Result<bool, KubernetesError> {
        let horizontal = self.api::<HorizontalPodAutoscaler>(SYSTEM);
        let deployments = self.api::<Deployment>(SYSTEM);
        let all = ListParams::default();
        let (horizontal, deployments) =
            futures::try_join!(horizontal.list(&all), deployments.list(&all))
                .map_err(failed("list autoscalers"))?;
        let mut horizontal = horizontal.into_iter().filter_map(|one| one.spec);
        Ok(horizontal.any(|spec| spec.scale_target_ref.name == name)
            || deployments.into_iter().any(|one| scales(one, name)))
    }

    /// Applies a strategic merge patch to a Deployment in `kube-system`.
    pub async fn patch_deployment(&self, name: &str, patch: Value) -> Result<(), KubernetesError> {
        patched::<Deployment>(self.api(SYSTEM), name, patch, "update a Deployment").await?;
        Ok(())
    }

    /// Patches a DaemonSet in `kube-system`, and returns its rollout.
    pub async fn patch_daemons(
        &self,
        name: &str,
        patch: Value,
    ) -> Result<Rollout, KubernetesError> {
        let daemons: DaemonSet =
            patched(self.api(SYSTEM), name, patch, "update a DaemonSet").await?;
        Ok(Rollout::of_daemons(daemons))
    }

    /// Whether `kube-system` has this Service.
    pub async fn has_service(&self, name: &str) -> Result<bool, KubernetesError> {
        let found = self.api::<Service>(SYSTEM).get_opt(name).await;
        Ok(found.map_err(failed("return a Service"))?.is_some())
    }

    /// Patches a Service in `kube-system`.
    pub async fn patch_service(&self, name: &str, patch: Value) -> Result<(), KubernetesError> {
        patched::<Service>(self.api(SYSTEM), name, patch, "update a Service").await?;
        Ok(())
    }

    /// Patches a ConfigMap in `kube-system`.
    pub async fn patch_config(&self, name: &str, patch: Value) -> Result<(), KubernetesError> {
        patched::<ConfigMap>(self.api(SYSTEM), name, patch, "update a ConfigMap").await?;
        Ok(())
    }

    /// Patches a Node.
    pub async fn patch_node(&self, name: &str, patch: Value) -> Result<(), KubernetesError> {
        let api: Api<Node> = Api::all(self.0.clone());
        patched(api, name, patch, "update a Node").await.map(drop)
    }
}

/// True if a Deployment is a cluster-proportional autoscaler of the Deployment `name`. Zero replicas disable it
/// ("Autoscale the DNS Service in a Cluster" in the Kubernetes documentation).
fn scales(autoscaler: Deployment, name: &str) -> bool {
    let running = autoscaler.spec.filter(|spec| spec.replicas != Some(0));
    let pod = running.and_then(|spec| spec.template.spec);
    let containers = pod.into_iter().flat_map(|pod| pod.containers);
    let lines = containers.flat_map(|one| [one.command, one.args]);
    let target = format!("deployment/{name}");
    let mut words = lines.flatten().flatten();
    words.any(|word| {
        word.trim_start_matches("--target=")
            .eq_ignore_ascii_case(&target)
    })
}

/// Without a mode, kube-proxy uses iptables.
fn by_nftables(config: &str) -> bool {
    configuration::parsed(config).is_some_and(|config| config["mode"] == "nftables")
}

pub(super) async fn patched<K>(
    api: Api<K>,
    name: &str,
    patch: Value,
    what: &'static str,
) -> Result<K, KubernetesError>
where
    K: Resource + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let patch = Patch::Strategic(patch);
    let patched = api.patch(name, &PatchParams::default(), &patch).await;
    patched.map_err(failed(what))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{by_nftables, scales};

    #[test]
    fn kube_proxy_works_by_iptables_unless_it_is_told_otherwise() {
        let kind = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n";
        for (mode, nftables) in [
            ("mode: nftables\n", true),
            ("mode: \"\"\n", false),
            ("mode: ipvs\n", false),
            ("", false),
        ] {
            assert_eq!(by_nftables(&format!("{kind}{mode}")), nftables, "{mode}");
        }
    }

    #[test]
    fn a_proportional_autoscaler_is_known_by_its_target() {
        for (replicas, field, words, wanted) in [
            (1, "command", "/cpa --target=Deployment/coredns", true),
            (1, "args", "--target deployment/coredns", true),
            (1, "args", "--target=deployment/coredns-secondary", false),
            (0, "args", "--target=deployment/coredns", false),
        ] {
            let pod = json!({ "containers": [{ field: Vec::from_iter(words.split(' ')) }] });
            let one = json!({ "spec": { "replicas": replicas, "template": { "spec": pod } } });
            let one = serde_json::from_value(one).unwrap();
            assert_eq!(scales(one, "coredns"), wanted, "{words}");
        }
    }
}
