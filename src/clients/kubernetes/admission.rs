//! Asks admission control about an operation's writes in advance, with server-side dry runs.
//!
//! A dry run passes through every webhook, policy and quota, and stores nothing.

mod dead_webhook;

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8Path;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::Method;
use kube::api::ObjectMeta;
use serde::Deserialize;
use serde_json::{Value, json};

pub use self::dead_webhook::DeadWebhook;
use super::{HostedPod, Kubernetes, KubernetesError, failed};

/// An API server waits for up to 30 s for a webhook, and only then says which one failed.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(35);

/// Dry runs in flight.
const CONCURRENCY: usize = 16;

/// A certificate request like a kubelet's. Its key was discarded: the API server only checks that it is well formed.
const KUBELET_CSR: &str = include_str!("admission.csr");

/// The API server's words when a fail-closed webhook cannot be called.
const UNREACHABLE: &str = "failed calling webhook";

/// Its words when a webhook, a policy or a quota denies a request.
const DENIED: [&str; 3] = ["denied the request", "denied request", "exceeded quota"];

/// A write that an operation is going to make.
#[derive(Debug, Clone, PartialEq)]
pub struct DryRun {
    /// What the write does, to follow "cannot".
    purpose: String,
    method: Method,
    path: String,
    body: Value,
    /// The user and group that really send it, if that is not the administrator.
    sender: Option<(String, &'static str)>,
    /// Whether the body is close enough to the real one for a denial to count. An unreachable webhook always counts.
    exact: bool,
}

/// A write that admission control would not let through.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// What the write does, to follow "cannot".
    pub purpose: String,
    /// The API server's message, which names the webhook or policy.
    pub message: String,
    /// Whether a webhook could not be called, as opposed to a denial.
    pub unreachable: bool,
}

impl DryRun {
    fn new(purpose: impl Into<String>, method: Method, path: String, body: Value) -> Self {
        Self {
            purpose: purpose.into(),
            method,
            path,
            body,
            sender: None,
            exact: true,
        }
    }

    fn create(purpose: impl Into<String>, collection: &str, object: Value) -> Self {
        Self::new(purpose, Method::POST, collection.to_owned(), object)
    }

    /// An update of an existing object. Admission control sees it even though the patch is empty.
    pub fn update(purpose: impl Into<String>, path: &str) -> Self {
        Self::new(purpose, Method::PATCH, path.to_owned(), json!({}))
    }

    fn sent_by(self, user: String, group: &'static str) -> Self {
        Self {
            sender: Some((user, group)),
            ..self
        }
    }

    fn approximate(self) -> Self {
        Self {
            exact: false,
            ..self
        }
    }

    pub fn cordon(node: &str) -> Self {
        Self {
            body: json!({ "spec": { "unschedulable": true } }),
            ..Self::update(format!("cordon {node}"), &format!("/api/v1/nodes/{node}"))
        }
    }

    pub fn delete_node(node: &str) -> Self {
        // The API server ignores the query of a DELETE that has a body.
        let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions", "dryRun": ["All"] });
        let path = format!("/api/v1/nodes/{node}");
        Self::new(format!("delete Node {node}"), Method::DELETE, path, options)
    }

    pub fn evict(pod: &HostedPod) -> Self {
        let HostedPod {
            namespace, name, ..
        } = pod;
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": { "namespace": namespace, "name": name }, "deleteOptions": { "dryRun": ["All"] },
        });
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
        Self::create(format!("evict pod {pod}"), &path, eviction)
    }

    /// A pod with these labels, standing for one that a controller or a kubelet is going to create.
    pub fn create_pod(namespace: &str, labels: &BTreeMap<String, String>) -> Self {
        let security = json!({
            "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
            "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" },
        });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "generateName": "regent-preflight-", "labels": labels },
            "spec": { "containers": [{ "name": "pause", "image": "pause", "securityContext": security }] },
        });
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        Self::create(format!("create pods in {namespace}"), &path, pod).approximate()
    }

    /// The writes of `kubeadm token create` and of a kubelet's first start, which every join needs.
    pub fn bootstrap() -> Vec<Self> {
        let token = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
            "metadata": { "name": "bootstrap-token-regent" },
        });
        let request = json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": { "generateName": "csr-" },
            "spec": {
                "request": STANDARD.encode(KUBELET_CSR), "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
                "usages": ["digital signature", "client auth"],
            },
        });
        let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
        let bootstrappers = "system:bootstrappers:kubeadm:default-node-token";
        vec![
            Self::create("create a bootstrap token", SECRETS, token),
            Self::create("request a kubelet's certificate", requests, request)
                .sent_by("system:bootstrap:regent".to_owned(), bootstrappers)
                .approximate(),
            Self::create_pod("kube-system", &BTreeMap::new()),
        ]
    }

    /// The writes of `kubeadm init phase upload-certs`.
    pub fn upload_certificates() -> Vec<Self> {
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "kubeadm-certs" } });
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": { "name": "kubeadm:kubeadm-certs" },
            "rules": [{ "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["kubeadm-certs"], "verbs": ["get"] }],
        });
        let roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/roles";
        let purpose = "upload the control plane's certificates";
        vec![
            Self::create(purpose, SECRETS, secret),
            Self::create(purpose, roles, role),
        ]
    }

    /// The writes with which a kubelet registers its Node and reports that it is alive.
    pub fn register(node: &str, planned: &BTreeMap<String, String>) -> Vec<Self> {
        // NodeRestriction stops a kubelet from setting most labels of Kubernetes' own domains.
        let mut labels = planned.clone();
        labels.retain(|key, _| !key.contains("kubernetes.io/") && !key.contains("k8s.io/"));
        for (key, value) in [("hostname", node), ("os", "linux"), ("arch", "amd64")] {
            labels.insert(format!("kubernetes.io/{key}"), value.to_owned());
        }
        let object = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": node, "labels": labels } });
        let lease = json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": node } });
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        [
            Self::create(format!("register Node {node}"), "/api/v1/nodes", object),
            Self::create(format!("create the Lease of {node}"), leases, lease),
        ]
        .map(|write| write.sent_by(format!("system:node:{node}"), "system:nodes"))
        .into()
    }

    fn request(&self) -> Result<hyper::Request<Vec<u8>>, hyper::http::Error> {
        let content_type = match self.method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let mut request = hyper::Request::builder()
            .method(self.method.clone())
            .uri(format!("{}?dryRun=All", self.path))
            .header("Content-Type", content_type);
        if let Some((user, group)) = &self.sender {
            request = request.header("Impersonate-User", user);
            request = request.header("Impersonate-Group", *group);
        }
        request.body(self.body.to_string().into_bytes())
    }

    /// Judges the API server's error. Other errors, such as "already exists", come after admission or are no concern of it.
    fn rejection(&self, code: u16, message: &str) -> Option<Rejection> {
        let unreachable = message.contains(UNREACHABLE);
        // An operator that moves a pod itself denies its eviction with one of these codes until it is done, and a drain retries.
        let is_retried = self.path.ends_with("/eviction") && matches!(code, 429 | 500);
        let denied = DENIED.iter().any(|words| message.contains(words));
        (unreachable || (denied && self.exact && !is_retried)).then(|| Rejection {
            purpose: self.purpose.clone(),
            message: message.to_owned(),
            unreachable,
        })
    }
}

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";

impl Kubernetes {
    /// Sends the dry runs to the cluster of a kubeconfig, and returns those that admission control rejects, in order.
    pub async fn rejections(
        kubeconfig: &Utf8Path,
        writes: &[DryRun],
    ) -> Result<Vec<Rejection>, KubernetesError> {
        // No retries: 429 is an answer here.
        let client = Self::connected(kubeconfig, false, None, WEBHOOK_TIMEOUT).await?;
        let answers: Vec<_> = writes.iter().map(|write| client.dry_run(write)).collect();
        let answers = stream::iter(answers).buffered(CONCURRENCY);
        let answers: Vec<_> = answers.try_collect().await?;
        Ok(answers.into_iter().flatten().collect())
    }

    async fn dry_run(&self, write: &DryRun) -> Result<Option<Rejection>, KubernetesError> {
        let failed = failed("answer a dry run");
        let request = write.request().map_err(kube::Error::HttpError);
        match self.0.request_text(request.map_err(failed)?).await {
            Ok(_) => Ok(None),
            Err(kube::Error::Api(status)) => Ok(write.rejection(status.code, &status.message)),
            Err(error) => Err(failed(error)),
        }
    }

    /// The writes that encrypt Secrets with a new key, for one Secret of each namespace.
    pub async fn secret_rewrites(&self) -> Result<Vec<DryRun>, KubernetesError> {
        #[derive(Deserialize)]
        struct Named {
            metadata: ObjectMeta,
        }
        let secrets = self.list_all::<Named>("/api/v1/secrets", "list Secrets");
        let secrets = secrets.await?.into_iter();
        let one_each: BTreeMap<_, _> = secrets
            .filter_map(|Named { metadata }| metadata.namespace.zip(metadata.name))
            .collect();
        let writes = one_each.into_iter().map(|(namespace, name)| {
            let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
            DryRun::update(format!("rewrite Secret {namespace}/{name}"), &path)
        });
        Ok(writes.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::Fate;

    fn eviction() -> DryRun {
        DryRun::evict(&HostedPod {
            namespace: "shop".into(),
            name: "db-0".into(),
            uid: "1".into(),
            fate: Fate::Replaced,
            grace_period: Duration::ZERO,
        })
    }

    #[test]
    fn no_write_is_real() {
        let (delete, evict) = (DryRun::delete_node("w1"), eviction());
        assert_eq!(delete.body["dryRun"], json!(["All"]));
        assert_eq!(evict.body["deleteOptions"]["dryRun"], json!(["All"]));
        let mut all = vec![delete, evict, DryRun::cordon("w1")];
        all.extend(DryRun::bootstrap());
        all.extend(DryRun::upload_certificates());
        all.extend(DryRun::register("w1", &BTreeMap::new()));
        for write in all {
            assert_eq!(write.request().unwrap().uri().query(), Some("dryRun=All"));
        }
    }

    #[test]
    fn only_admission_control_rejects() {
        let down = r#"Internal error occurred: failed calling webhook "vault.example.com": service "vault" not found"#;
        let denied = r#"admission webhook "guard.example.com" denied the request: no"#;
        let policy = "ValidatingAdmissionPolicy 'owner' with binding 'owner' denied request: no";
        let side_effects = r#"admission webhook "old.example.com" does not support dry run"#;
        let (cordon, evict) = (DryRun::cordon("w1"), eviction());
        let pod = DryRun::create_pod("shop", &BTreeMap::new());
        for (write, code, message, unreachable) in [
            (&cordon, 500, down, Some(true)),
            (&cordon, 400, denied, Some(false)),
            (&cordon, 422, policy, Some(false)),
            (&cordon, 400, side_effects, None),
            (&cordon, 409, "already exists", None),
            (&evict, 429, denied, None),
            (&evict, 403, denied, Some(false)),
            (&evict, 500, down, Some(true)),
            (&pod, 422, policy, None),
            (&pod, 500, down, Some(true)),
        ] {
            let judged = write.rejection(code, message).map(|it| it.unreachable);
            assert_eq!(judged, unreachable, "{}: {message}", write.purpose);
        }
    }
}
