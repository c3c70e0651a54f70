//! Requests that an API server passes on to a kubelet or a pod, as it does for `kubectl logs` and for webhooks.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};

use super::pod::is_ready;
use super::{DNS_PODS, Kubernetes, KubernetesError, SYSTEM, failed, if_found};

/// The common name in the certificate with which API servers authenticate to kubelets.
pub const KUBELET_CLIENT: &str = "kube-apiserver-kubelet-client";

/// A Ready pod in `kube-system`, and the HTTP request of its readiness probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbedPod {
    /// The node that runs it.
    pub node: String,
    /// The probe's URL path at an API server.
    proxy_path: String,
}

impl ProbedPod {
    fn of(pod: Pod) -> Option<Self> {
        if !is_ready(&pod) || pod.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let (name, spec) = (pod.metadata.name?, pod.spec?);
        let container = spec.containers.into_iter().next()?;
        let probe = container.readiness_probe?.http_get?;
        let port = match probe.port {
            IntOrString::Int(number) => number,
            IntOrString::String(name) => {
                let mut ports = container.ports?.into_iter();
                let port = ports.find(|port| port.name.as_ref() == Some(&name))?;
                port.container_port
            }
        };
        let scheme = probe.scheme.as_deref().unwrap_or("http").to_lowercase();
        let path = probe.path.unwrap_or_default();
        let path = path.trim_start_matches('/');
        Some(Self {
            node: spec.node_name?,
            proxy_path: format!(
                "/api/v1/namespaces/{SYSTEM}/pods/{scheme}:{name}:{port}/proxy/{path}"
            ),
        })
    }
}

/// kubeadm's binding that lets API servers use the kubelets' API.
fn kubelet_client_binding() -> Value {
    const GROUP: &str = "rbac.authorization.k8s.io";
    json!({
        "apiVersion": format!("{GROUP}/v1"),
        "kind": "ClusterRoleBinding",
        "metadata": { "name": "kubeadm:apiserver-kubelet-client" },
        "roleRef": { "apiGroup": GROUP, "kind": "ClusterRole", "name": "system:kubelet-api-admin" },
        "subjects": [{ "apiGroup": GROUP, "kind": "User", "name": KUBELET_CLIENT }],
    })
}

impl Kubernetes {
    /// Sends a request through the API server to a node's kubelet.
    pub async fn reach_kubelet(&self, node: &str) -> Result<(), KubernetesError> {
        let path = format!("/api/v1/nodes/{node}/proxy/healthz");
        let health = self.text(&path).await;
        health.map(drop).map_err(failed("get the kubelet's health"))
    }

    /// Sends a pod's readiness probe through the API server. A pod that has been deleted meanwhile is no error.
    pub async fn reach_pod(&self, pod: &ProbedPod) -> Result<(), KubernetesError> {
        let answer = if_found(self.text(&pod.proxy_path).await);
        answer.map(drop).map_err(failed("get the pod's health"))
    }

    /// Lists the Ready DNS pods that have an HTTP readiness probe.
    pub async fn probed_dns_pods(&self) -> Result<Vec<ProbedPod>, KubernetesError> {
        let pods = self.list(self.api(SYSTEM), DNS_PODS, "list pods").await?;
        Ok(pods.into_iter().filter_map(ProbedPod::of).collect())
    }

    /// Whether `kube-system` has a NetworkPolicy, which may keep nodes from reaching the DNS pods on purpose.
    pub async fn has_system_network_policy(&self) -> Result<bool, KubernetesError> {
        let api = self.api::<NetworkPolicy>(SYSTEM);
        let policies = self.list(api, "", "list NetworkPolicies").await?;
        Ok(!policies.is_empty())
    }

    /// Lists the NetworkPolicies of all namespaces.
    pub async fn network_policies(&self) -> Result<Vec<Value>, KubernetesError> {
        self.list_all(
            "/apis/networking.k8s.io/v1/networkpolicies",
            "list NetworkPolicies",
        )
        .await
    }

    /// Whether the binding for the API servers' kubelet client exists.
    pub async fn has_kubelet_client_binding(&self) -> Result<bool, KubernetesError> {
        Ok(self.stored(&kubelet_client_binding()).await?.is_some())
    }

    /// Creates that binding, as `kubeadm init` and `kubeadm upgrade apply` do.
    pub async fn bind_kubelet_client(&self) -> Result<(), KubernetesError> {
        self.apply(&kubelet_client_binding()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy_path(ready: &str, probe: Value) -> Option<String> {
        let ports = json!([{ "name": "readiness-probe", "containerPort": 8181 }]);
        let container = json!({ "name": "coredns", "ports": ports, "readinessProbe": probe });
        let pod = json!({
            "metadata": { "name": "coredns-a" },
            "spec": { "nodeName": "w1", "containers": [container] },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] },
        });
        ProbedPod::of(serde_json::from_value(pod).unwrap()).map(|pod| pod.proxy_path)
    }

    /// kubeadm names the port from 1.34 on, and an API server's proxy takes only numbers.
    #[test]
    fn a_ready_pod_is_reached_at_its_readiness_probe() {
        let path = "/api/v1/namespaces/kube-system/pods/http:coredns-a:8181/proxy/ready";
        for port in [json!(8181), json!("readiness-probe")] {
            let probe = json!({ "httpGet": { "port": port, "path": "/ready", "scheme": "HTTP" } });
            assert_eq!(proxy_path("True", probe.clone()).as_deref(), Some(path));
            assert_eq!(proxy_path("False", probe), None);
        }
        let tcp = json!({ "tcpSocket": { "port": 53 } });
        assert_eq!(proxy_path("True", tcp), None);
    }
}
