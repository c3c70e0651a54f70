//! The API's side of what kubeadm and kubelets do for a Node: the default label, and serving certificates.
//!
//! State is kept in the Node's object under keys that clients ignore, so it is deleted with the Node.

use regent_model::name::NodeName;
use regent_testing::serving;
use serde_json::{Value, json};

use super::servers::failure;
use super::truth::Truth;

/// The file in the shared directory that turns on `serverTLSBootstrap`. Its words are extra names that every kubelet requests.
pub(super) const TLS_BOOTSTRAP: &str = "server-tls-bootstrap";

pub(super) const EXCLUDE_LB: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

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

/// Answers requests about CSRs and requests to kubelets; none for any other.
pub(super) fn answer(truth: &Truth, path: &str, sent: &Value) -> Option<(u16, Value)> {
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
        [.., "nodes", node, "proxy", "healthz"] if serves(truth, node) => Some((200, Value::Null)),
        [.., "nodes", _, "proxy", "healthz"] => {
            let message = "error trying to reach service: remote error: tls: internal error";
            Some(failure(503, "ServiceUnavailable", message))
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
