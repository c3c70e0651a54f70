//! The Kubernetes API requests that a run makes apart from its probes. Except for observers, each request uses a new
//! connection, so a lost control-plane node fails at most one.

mod error;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use hyper::Method;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Namespace, Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::{List, ListableResource};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

pub use self::error::ApiError;
use regent_clients::kubernetes::VERIFICATION;
use regent_load::{Answer, Endpoint, Object, Page, first_page, get, send};
use regent_model::config::layout::API_PORT;
use regent_model::wait::Wait;

use super::clock::Clock;
use super::history::Stored;
use super::sample::Outcome;

/// The name of a `ConfigMap` that exists in the load's namespace from the start.
pub(super) const ANCHOR: &str = "anchor";

/// The label that names the command which created a load's namespace.
const OWNER: &str = "regent-load";

/// The label of the workload's pods.
const WORKLOAD: &str = "regent-verify";

/// The image of the workload's pods, which every node has.
const PAUSE: &str = "registry.k8s.io/pause:3.10.1";

/// The deadline of the final quorum read. Writes normally resume within seconds of a fault.
const FINAL_READ: Duration = Duration::from_secs(60);

/// The least timeout of a request that creates an object. By default the API server waits 10 s for an admission
/// webhook, and only then names it.
const CREATE_TIMEOUT: Duration = Duration::from_secs(12);

/// How often [`Api::await_pods`] lists the events.
const EVENT_POLL: Duration = Duration::from_secs(1);

/// Returns the namespace for a load that starts now. It has microseconds, because two loads may start in one second.
pub(super) fn namespace(clock: &Clock) -> String {
    format!("{VERIFICATION}{}", clock.wall().as_microsecond())
}

/// A client for the API at one endpoint. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Api {
    endpoint: Endpoint,
    timeout: Duration,
}

impl Api {
    /// Creates a client whose requests fail after `timeout`.
    pub(super) fn new(endpoint: Endpoint, timeout: Duration) -> Self {
        Self { endpoint, timeout }
    }

    /// Returns a client for an observer, which [reuses its connection](Endpoint::keeping).
    pub(super) fn with_connection_reuse(&self) -> Self {
        Self::new(self.endpoint.with_connection_reuse(), self.timeout)
    }

    /// Lists the nodes.
    pub(super) async fn nodes(&self) -> Result<Vec<Node>, ApiError> {
        self.list("list the nodes", "/api/v1/nodes").await
    }

    /// Returns the API servers' addresses from the `kubernetes` EndpointSlice.
    pub(super) async fn servers(&self) -> Result<Vec<SocketAddr>, ApiError> {
        let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?fieldSelector=metadata.name%3Dkubernetes";
        let slices: Vec<EndpointSlice> = self.list("list the API servers", path).await?;
        let mut servers = Vec::new();
        for slice in slices {
            let mut ports = slice.ports.iter().flatten();
            let port = ports.find_map(|port| u16::try_from(port.port?).ok());
            let addresses = slice.endpoints.iter().flat_map(|it| &it.addresses);
            let addresses = addresses.filter_map(|address| address.parse().ok());
            servers.extend(addresses.map(|ip| SocketAddr::new(ip, port.unwrap_or(API_PORT))));
        }
        Ok(servers)
    }

    /// Returns which nodes hold the leases of `kube-system`, by lease.
    pub(super) async fn leases(&self) -> Result<BTreeMap<String, String>, ApiError> {
        let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
        let leases: Vec<Lease> = self.list("list the leases", path).await?;
        let held = leases
            .into_iter()
            .filter_map(|lease| Some((lease.metadata.name?, lease.spec?.holder_identity?)));
        // The identity is `m2_8f6c…`: the node's name and a process's ID.
        let node = |holder: String| holder.split('_').next().unwrap_or_default().to_owned();
        Ok(held.map(|(lease, holder)| (lease, node(holder))).collect())
    }

    /// Returns when a node's kubelet last renewed its lease, as the API's text.
    pub(super) async fn heartbeat(&self, node: &str) -> Result<Option<String>, ApiError> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}");
        let lease: Lease = self.get("get a node's Lease", &path).await?;
        let renewed = lease.spec.and_then(|spec| spec.renew_time);
        Ok(renewed.map(|time| time.0.to_string()))
    }

    /// Lists the pods of a namespace.
    pub(super) async fn pods(&self, namespace: &str) -> Result<Vec<Pod>, ApiError> {
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        self.list("list the pods", &path).await
    }

    /// Lists the workload's pods, without the probe pods in the same namespace.
    pub(super) async fn workload(&self, namespace: &str) -> Result<Vec<Pod>, ApiError> {
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector=app%3D{WORKLOAD}");
        self.list("list the pods", &path).await
    }

    /// Creates the load's namespace.
    pub(super) async fn make_namespace(
        &self,
        namespace: &str,
        owner: &str,
    ) -> Result<(), ApiError> {
        // A cluster's default may be `restricted`, which would admit none of the load's pods.
        let labels = json!({OWNER: owner, "pod-security.kubernetes.io/enforce": "baseline"});
        let body = json!({
            "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels},
        });
        self.make("", body).await
    }

    /// Creates the [`ANCHOR`]; returns the resource version from which the load's watches start.
    pub(super) async fn make_anchor(&self, namespace: &str) -> Result<u64, ApiError> {
        let body = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": ANCHOR}, "data": {"content": ANCHOR},
        });
        let made: Object = self.create(namespace, body).await?;
        let version = made.version();
        version.ok_or_else(|| ApiError::new("read the anchor's resource version", Outcome::Body))
    }

    /// Deletes the load's namespace, without waiting until Kubernetes has removed its content.
    pub(super) async fn remove_namespace(&self, namespace: &str) -> Result<(), ApiError> {
        let path = format!("/api/v1/namespaces/{namespace}");
        let request = send(&self.endpoint, Method::DELETE, &path, json!({}));
        self.bounded("delete the test namespace", &[200, 202, 404], request)
            .await?;
        Ok(())
    }

    /// Deletes every namespace with this owner label.
    pub(super) async fn remove_namespaces_of(&self, owner: &str) -> Result<(), ApiError> {
        let path = format!("/api/v1/namespaces?labelSelector={OWNER}%3D{owner}");
        let left: Vec<Namespace> = self
            .list("list the namespaces of earlier runs", &path)
            .await?;
        for name in left.into_iter().filter_map(|left| left.metadata.name) {
            self.remove_namespace(&name).await?;
        }
        Ok(())
    }

    /// Creates a Service, and returns its cluster IP.
    pub(super) async fn make_service(
        &self,
        namespace: &str,
        body: Value,
    ) -> Result<Ipv4Addr, ApiError> {
        let made: Service = self.create(namespace, body).await?;
        let address = made.spec.and_then(|spec| spec.cluster_ip?.parse().ok());
        address.ok_or_else(|| ApiError::new("read the Service's cluster IP", Outcome::Body))
    }

    /// Like [`Self::create`], without the result.
    pub(super) async fn make(&self, namespace: &str, body: Value) -> Result<(), ApiError> {
        self.create::<IgnoredAny>(namespace, body).await.map(drop)
    }

    /// Runs `wait`, which waits for the pods of a controller. The API server rejects those pods to the controller and
    /// not to regent, so this watches the `FailedCreate` events. A denial ends the wait at once; any other such event
    /// explains a wait that failed.
    pub(super) async fn await_pods<E: From<ApiError>>(
        &self,
        namespace: &str,
        wait: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        // A run can go on without the client-go probe.
        let others = format!("%21%3D{}", super::client_go::NAME);
        self.await_selected(namespace, &others, wait).await
    }

    /// Like [`Self::await_pods`], for the pods of the controller with this name.
    pub(super) async fn await_pods_of<E: From<ApiError>>(
        &self,
        namespace: &str,
        name: &str,
        wait: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let own = format!("%3D{name}");
        self.await_selected(namespace, &own, wait).await
    }

    /// `owner` selects the controllers by name: the URL-encoded operator and value of a field selector.
    async fn await_selected<E: From<ApiError>>(
        &self,
        namespace: &str,
        owner: &str,
        wait: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let denied = async {
            loop {
                node_time::sleep(EVENT_POLL).await;
                let mut failures = self.pod_failures(namespace, owner).await.into_iter();
                if let Some(denial) = failures.find(ApiError::is_denial) {
                    return denial;
                }
            }
        };
        let waited = tokio::select! {
            waited = wait => waited,
            denial = denied => return Err(denial.into()),
        };
        let Err(error) = waited else { return Ok(()) };
        let failure = self.pod_failures(namespace, owner).await.pop();
        Err(failure.map_or(error, E::from))
    }

    /// Returns why controllers could not create pods in a namespace, as far as its events can be listed.
    async fn pod_failures(&self, namespace: &str, owner: &str) -> Vec<ApiError> {
        let path = format!(
            "/api/v1/namespaces/{namespace}/events?fieldSelector=reason%3DFailedCreate,involvedObject.name{owner}"
        );
        let events = self.list::<Event>("list the events", &path).await;
        let events = events.unwrap_or_default();
        events.iter().filter_map(ApiError::of_event).collect()
    }

    /// Reads back every write. Without a resource version, the list goes through etcd's quorum.
    pub(super) async fn stored(&self, namespace: &str) -> Result<Vec<Stored>, ApiError> {
        let what = "read back the writes";
        let collection = format!("/api/v1/namespaces/{namespace}/configmaps");
        let (mut stored, mut next) = (Vec::new(), Some(first_page(&collection)));
        while let Some(path) = next {
            let page: Page<Vec<Object>> = self.get(what, &path).await?;
            next = page.next(&collection);
            for object in page.items {
                let version = object
                    .version()
                    .ok_or_else(|| ApiError::new(what, Outcome::Body))?;
                stored.push(Stored {
                    name: object.metadata.name,
                    version,
                    content: object.data.content,
                });
            }
        }
        Ok(stored)
    }

    /// Retries [`Self::stored`] for up to a minute. After an interrupt, the current attempt is the last.
    pub(super) async fn stored_at_last(
        &self,
        namespace: &str,
        interrupt: &CancellationToken,
    ) -> Result<Vec<Stored>, ApiError> {
        let wait = Wait::new(FINAL_READ, Duration::from_millis(500));
        // The response is larger than any other in the run.
        let api = Self::new(self.endpoint.clone(), 5 * self.timeout);
        loop {
            let read = api.stored(namespace).await;
            if read.is_ok() || interrupt.is_cancelled() || !wait.pause_for_retry().await {
                return read;
            }
        }
    }

    /// Whether `/readyz` succeeds.
    pub(super) async fn ready(&self) -> bool {
        let request = get(&self.endpoint, "/readyz");
        self.bounded("get /readyz", &[200], request).await.is_ok()
    }

    async fn list<T>(&self, what: &str, path: &str) -> Result<Vec<T>, ApiError>
    where
        T: ListableResource + DeserializeOwned,
    {
        Ok(self.get::<List<T>>(what, path).await?.items)
    }

    async fn get<T: DeserializeOwned>(&self, what: &str, path: &str) -> Result<T, ApiError> {
        let request = get(&self.endpoint, path);
        parsed(what, &self.bounded(what, &[200], request).await?)
    }

    /// Creates an object with the user's labels, and returns it as stored. `namespace` is empty for a cluster-scoped
    /// object.
    async fn create<T: DeserializeOwned>(
        &self,
        namespace: &str,
        body: Value,
    ) -> Result<T, ApiError> {
        let [kind, name] = [&body["kind"], &body["metadata"]["name"]]
            .map(|text| text.as_str().unwrap_or_default());
        let what = match namespace {
            "" => format!("create {kind} {name}"),
            _ => format!("create {kind} {namespace}/{name}"),
        };
        let (path, body) = (collection(namespace, &body), self.endpoint.labelled(body));
        let request = send(&self.endpoint, Method::POST, &path, body);
        let api = Self::new(self.endpoint.clone(), self.timeout.max(CREATE_TIMEOUT));
        parsed(&what, &api.bounded(&what, &[201], request).await?)
    }

    async fn bounded(
        &self,
        what: &str,
        expected: &[u16],
        request: impl Future<Output = Result<Answer, Outcome>>,
    ) -> Result<Answer, ApiError> {
        match node_time::timeout(self.timeout, request).await {
            Err(_) => Err(ApiError::new(what, Outcome::Timeout)),
            Ok(Err(outcome)) => Err(ApiError::new(what, outcome)),
            Ok(Ok(answer)) if expected.contains(&answer.status.as_u16()) => Ok(answer),
            Ok(Ok(answer)) => Err(ApiError::of_response(what, &answer)),
        }
    }
}

fn parsed<T: DeserializeOwned>(what: &str, answer: &Answer) -> Result<T, ApiError> {
    serde_json::from_slice(&answer.body).map_err(|_| ApiError::new(what, Outcome::Body))
}

/// The path at which an object is created. Its kind must form the plural with a plain `s`.
pub(super) fn collection(namespace: &str, object: &Value) -> String {
    let version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
    let root = if version == "v1" { "api" } else { "apis" };
    match namespace {
        "" => format!("/{root}/{version}/{kind}s"),
        _ => format!("/{root}/{version}/namespaces/{namespace}/{kind}s"),
    }
}

/// The workload: idle pods spread over the workers.
pub(super) fn deployment(replicas: u32) -> Value {
    let labels = json!({"app": WORKLOAD});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": WORKLOAD},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "automountServiceAccountToken": false,
                    "terminationGracePeriodSeconds": 0,
                    "topologySpreadConstraints": [{
                        "maxSkew": 1,
                        "topologyKey": "kubernetes.io/hostname",
                        "whenUnsatisfiable": "ScheduleAnyway",
                        "labelSelector": {"matchLabels": labels},
                    }],
                    "containers": [{"name": "pause", "image": PAUSE, "imagePullPolicy": "IfNotPresent"}],
                },
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A script may start two loads at the same time.
    #[test]
    fn loads_of_one_second_have_namespaces_of_their_own() {
        let begin = || {
            std::thread::sleep(Duration::from_micros(10));
            namespace(&Clock::start())
        };
        assert_ne!(begin(), begin());
    }
}
