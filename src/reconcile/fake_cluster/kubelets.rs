//! The API's side of what kubeadm and kubelets do for a Node: the default label, and serving certificates.
//!
//! State is kept in the Node's object under keys that clients ignore, so it is deleted with the Node.

use std::sync::atomic::Ordering;

use regent_model::name::NodeName;
use regent_testing::serving;
use serde_json::{Value, json};

use super::servers::failure;
use super::truth::Truth;

/// The file in the shared directory that turns on `serverTLSBootstrap`. Its words are extra names that every kubelet requests.
pub(super) const TLS_BOOTSTRAP: &str = "server-tls-bootstrap";

/// The file in the shared directory that names the last version whose kubeadm does without the binding for the kubelet
/// client. With it, the cluster starts without that binding.
pub(super) const LAST_WITHOUT_BINDING: &str = "last-without-binding";

pub(super) const EXCLUDE_LB: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

const BINDING: &str =
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/kubeadm:apiserver-kubelet-client";

/// Adds kubeadm's label to a control-plane Node once, so that a client can remove it.
pub(super) fn mark(truth: &Truth, node: &NodeName) {
    let path = format!("/api/v1/nodes/{node}");
    if truth.is_marked(node) && truth.object(&path)["marked"].is_null() {
        let patch = json!({ "marked": true, "metadata": { "labels": { EXCLUDE_LB: "" } } });
        truth.patch(&path, patch);
    }
}

/// Whether the API server reaches a node's kubelet.
pub(super) fn serves(truth: &Truth, node: &str) -> bool {
    let status = &truth.object(&format!("/api/v1/nodes/{node}"))["csrStatus"];
    !truth.shared(TLS_BOOTSTRAP) || status["conditions"][0]["type"] == "Approved"
}

fn has_binding(truth: &Truth) -> bool {
    !truth.shared(LAST_WITHOUT_BINDING) || truth.object(BINDING)["roleRef"].is_object()
}

/// Answers a request that the API server on `server` passes on to a kubelet or a pod; none for any other.
pub(super) fn pass_on(truth: &Truth, server: &NodeName, path: &str) -> Option<(u16, Value)> {
    let unreachable = |why| {
        let message = format!("error trying to reach service: {why}");
        failure(503, "ServiceUnavailable", &message)
    };
    let has_group = || truth.kubelet(server) == truth.read_shared(LAST_WITHOUT_BINDING);
    let parts: Vec<_> = path.split('/').collect();
    Some(match parts[..] {
        [.., "nodes", node, "proxy", _] if !serves(truth, node) => {
            unreachable("remote error: tls: internal error")
        }
        [.., "nodes", _, "proxy", _] if !has_binding(truth) && !has_group() => {
            (403, json!("Forbidden (user=kube-apiserver-kubelet-client)"))
        }
        [.., "pods", _, "proxy", _] if truth.read_shared("no-pod-network") == server.as_str() => {
            truth.traffic.unreached_pods.fetch_add(1, Ordering::Relaxed);
            unreachable("connect: no route to host")
        }
        [.., "proxy", _] => (200, Value::Null),
        _ => return None,
    })
}

/// Answers requests about CSRs and the kubelet client's binding; none for any other.
pub(super) fn answer(truth: &Truth, path: &str, sent: &Value) -> Option<(u16, Value)> {
    if path == BINDING && sent.is_null() && has_binding(truth) {
        return Some((200, truth.object(path)));
    }
    let parts: Vec<_> = path.split('/').collect();
    match parts[..] {
        [.., "certificatesigningrequests"] => {
            let mut nodes = truth.nodes();
            nodes.retain(|_| truth.shared(TLS_BOOTSTRAP));
            let items: Vec<_> = nodes.iter().map(|node| request(truth, node)).collect();
            Some((200, json!({ "metadata": {}, "items": items })))
        }
        [.., "certificatesigningrequests", name, "approval"] => {
            let node = name.strip_prefix("csr-")?.parse().ok()?;
            let status = json!({ "csrStatus": sent["status"] });
            truth.patch(&format!("/api/v1/nodes/{node}"), status);
            Some((200, request(truth, &node)))
        }
        _ => None,
    }
}

fn request(truth: &Truth, node: &NodeName) -> Value {
    let address = truth.plan.node(node).unwrap().address.to_string();
    let extra = truth.read_shared(TLS_BOOTSTRAP);
    let mut names = vec![node.as_str(), &address];
    names.extend(extra.split_whitespace());
    let mut request = serving::request(node.as_str(), &names);
    request["status"] = truth.object(&format!("/api/v1/nodes/{node}"))["csrStatus"].take();
    request
}
