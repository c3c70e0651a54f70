//! The Kubernetes client for orchestration, and the only user of `kube`. The probes of [`regent_verify`] speak HTTP
//! themselves, because a library's pooling and retries would hide what they measure.

mod access;
mod addons;
mod admission;
mod apply;
mod backends;
mod components;
mod configuration;
mod edits;
mod endpoint;
mod error;
mod events;
mod eviction;
mod expiry;
mod foreign;
mod forwarded;
mod inventory;
mod kubeconfig;
mod labels;
mod lease;
mod load_endpoint;
mod node_metadata;
mod object;
mod pages;
mod peers;
mod pinned_clients;
mod placement;
mod pod;
mod reach;
mod removed;
mod retry;
mod schedulable;
mod secrets;
mod serving;
mod status;
mod tokens;

pub use access::Access;
pub use admission::{DeadWebhook, DryRun, Rejection};
pub use backends::Backends;
pub use components::{API_SERVER, Component, control_plane_image};
pub use configuration::KubeadmSettings;
pub use configuration::owners::{flag_list, split_flags};
pub use endpoint::is_loopback;
use endpoint::lead;
pub use endpoint::{Founded, Named, kubeconfig_with_endpoint_address, server};
pub use error::KubernetesError;
pub use error::server_message;
use error::{failed, if_found};
pub use eviction::VERIFICATION;
pub use eviction::{Fate, HostedPod, Leaving};
use expiry::Expiry;
pub use expiry::check_admin_kubeconfig;
pub use foreign::installs_cni;
pub use forwarded::forwarded_kubeconfig;
pub use inventory::{BlockedDrain, Confidence, DataKind, EvictionObstacle, Inventory, LocalData};
pub use inventory::{HOSTNAME, Risk, RiskKind, TemplateCache};
pub use inventory::{HostNeed, Needed, Workloads, volume_needs};
pub use kubeconfig::{
    authority, ca_and_expiry, check_kubeconfig, client_certificate_has_expired,
    read_complete_kubeconfig, trusted_ca,
};
pub use labels::LabelsAndTaints;
pub use lease::Lease;
pub use load_endpoint::{LoadEndpointError, load_endpoint};
pub use node_metadata::JOINING;
pub use peers::Peers;
pub use pinned_clients::PinnedClient;
pub use placement::{HeldLease, PlacedPod, PodQuery};
pub use reach::{KUBELET_CLIENT, ProbedPod};
pub use removed::RemovedApi;
pub use retry::{API_RETRY_TIMEOUT, retry, retry_within};
pub use status::{NodeStatus, PodStatus, Rollout};

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use camino::Utf8Path;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::{Api, DeleteParams, LogParams, Patch, PatchParams, Resource};
use kube::client::{Body, ClientBuilder};
use kube::config::{KubeConfigOptions, Kubeconfig};
use regent_model::event::{abridged, chain};
use regent_model::plan::Plan;
use regent_model::text::printable;
use tower::buffer::BufferLayer;
use tower::retry::RetryLayer;
use tower::util::MapResultLayer;

/// A connection to the API server that did not answer within this time is dead: the load balancer drops sessions
/// to a dead control-plane node after 1 to 2 s, and kube's own default is to wait for ever.
const ANSWER: Duration = Duration::from_secs(5);

/// How many requests of one client may be queued, as in kube's default client.
const QUEUE: usize = 1024;

/// The namespace of kubeadm's objects.
const SYSTEM: &str = "kube-system";

/// kubeadm's label of the DNS pods.
const DNS_PODS: &str = "k8s-app=kube-dns";

/// A client of the cluster's API, through the load balancer. Must be used on the lab's runtime. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Kubernetes(…)")]
pub struct Kubernetes(kube::Client);

impl Kubernetes {
    /// Makes a client from the kubeconfig at `path`; connects on first use.
    pub async fn connect(path: &Utf8Path) -> Result<Self, KubernetesError> {
        Self::connected(path, true, None, ANSWER).await
    }

    /// Makes a client of one API server, bypassing the load balancer.
    pub async fn connect_to(
        path: &Utf8Path,
        server: SocketAddrV4,
    ) -> Result<Self, KubernetesError> {
        Self::connected(path, true, Some((server, None)), ANSWER).await
    }

    /// Like [`Self::connect_to`], but sends each request once. An API server answers 503 for a node that it cannot reach.
    pub async fn connect_once(
        path: &Utf8Path,
        server: SocketAddrV4,
    ) -> Result<Self, KubernetesError> {
        Self::connected(path, false, Some((server, None)), ANSWER).await
    }

    /// Makes a client that uses a plan's endpoint instead of the kubeconfig's server.
    pub async fn connect_through(path: &Utf8Path, plan: &Plan) -> Result<Self, KubernetesError> {
        let server = (plan.endpoint(), plan.called_host());
        Self::connected(path, true, Some(server), ANSWER).await
    }

    /// Makes a client that does not retry, so that the caller sees a 429 for a blocked eviction.
    pub async fn connect_to_evict(path: &Utf8Path) -> Result<Self, KubernetesError> {
        Self::connected(path, false, None, ANSWER).await
    }

    /// The API server's metrics, in the Prometheus text format.
    async fn metrics(&self) -> Result<String, KubernetesError> {
        let text = self.text("/metrics").await;
        text.map_err(failed("return its metrics"))
    }

    async fn text(&self, path: &str) -> kube::Result<String> {
        self.0.request_text(http_get(path)?).await
    }

    fn api<K>(&self, namespace: &str) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.0.clone(), namespace)
    }

    async fn node(&self, name: &str) -> Result<Option<Node>, KubernetesError> {
        let node = Api::all(self.client()).get_opt(name).await;
        node.map_err(failed("return a Node"))
    }

    fn client(&self) -> kube::Client {
        self.0.clone()
    }

    /// Makes a client that waits for up to `answer` for each response.
    async fn connected(
        path: &Utf8Path,
        again: bool,
        server: Option<(SocketAddrV4, Option<&str>)>,
        answer: Duration,
    ) -> Result<Self, KubernetesError> {
        let error = |source| KubernetesError::Kubeconfig {
            path: path.to_owned(),
            source: Box::new(kubeconfig::without_lines(source)),
        };
        let mut file = Kubeconfig::read_from(path).map_err(error)?;
        if let Some((server, name)) = server {
            lead(&mut file, server, name);
        }
        let config = access::loaded(file, &KubeConfigOptions::default()).await;
        let mut config = config.map_err(error)?;
        config.default_retry = again;
        Self::of(config, true, answer)
    }

    /// `admin`: whether the configuration is a lab's admin kubeconfig.
    fn of(
        mut config: kube::Config,
        admin: bool,
        answer: Duration,
    ) -> Result<Self, KubernetesError> {
        forwarded::redirect(&mut config);
        let expiry = Expiry::of(&config.auth_info, admin);
        let explain_expiry = MapResultLayer::new(move |answer| expiry.explain(answer));
        config.connect_timeout = Some(node_time::on_host(ANSWER));
        config.read_timeout = Some(node_time::on_host(answer));
        config.write_timeout = Some(node_time::on_host(ANSWER));
        config.reset_reader_on_write = true;
        let asks_again = std::mem::take(&mut config.default_retry);
        let client = ClientBuilder::try_from(config).or_else(|error| {
            expiry.check()?;
            Err(failed("get a request, because the kubeconfig is unusable")(
                error,
            ))
        })?;
        Ok(Self(match asks_again {
            false => client.with_layer(&explain_expiry).build(),
            true => client
                .with_layer(&BufferLayer::<hyper::Request<Body>>::new(QUEUE))
                .with_layer(&RetryLayer::new(retry::retry_policy()))
                .with_layer(&explain_expiry)
                .build(),
        }))
    }

    /// Lists the nodes.
    pub async fn nodes(&self) -> Result<Vec<NodeStatus>, KubernetesError> {
        let api: Api<Node> = Api::all(self.client());
        let list = self.list(api, "", "list the nodes").await?;
        Ok(list.into_iter().map(NodeStatus::of).collect())
    }

    /// Returns the rollout of the CoreDNS Deployment, or none if it does not exist.
    pub async fn dns(&self) -> Result<Option<Rollout>, KubernetesError> {
        let found = self.api::<Deployment>(SYSTEM).get_opt("coredns").await;
        let found = found.map_err(failed("return a Deployment"))?;
        Ok(found.map(Rollout::of))
    }

    /// Lists CoreDNS's pods.
    pub async fn dns_pods(&self) -> Result<Vec<PodStatus>, KubernetesError> {
        self.pods(SYSTEM, DNS_PODS).await
    }

    /// Lists the pods of a namespace that match a label selector.
    pub async fn pods(
        &self,
        namespace: &str,
        labels: &str,
    ) -> Result<Vec<PodStatus>, KubernetesError> {
        let pods = self.list(self.api(namespace), labels, "list pods").await?;
        Ok(pods.into_iter().map(PodStatus::of).collect())
    }

    /// Returns a pod's log for the last `seconds`.
    pub async fn recent_log(
        &self,
        namespace: &str,
        pod: &str,
        seconds: i64,
    ) -> Result<String, KubernetesError> {
        let recent = LogParams {
            since_seconds: Some(seconds),
            ..LogParams::default()
        };
        let log = self.api::<Pod>(namespace).logs(pod, &recent).await;
        log.map_err(failed("return a pod's log"))
    }

    /// Returns the flags of a component that runs as a static pod, by node; none where there is no such pod.
    pub async fn flags(
        &self,
        component: &str,
    ) -> Result<BTreeMap<String, Vec<String>>, KubernetesError> {
        let api: Api<Pod> = self.api(SYSTEM);
        let labels = format!("component={component}");
        let pods = self.list(api, &labels, "list pods").await?;
        let flags = pods.into_iter().filter_map(|pod| {
            let spec = pod.spec?;
            let container = spec.containers.into_iter().next()?;
            let words = [container.command, container.args].into_iter().flatten();
            Some((spec.node_name?, words.flatten().collect()))
        });
        Ok(flags.collect())
    }

    /// Deletes a Node. Does nothing where there is none.
    pub async fn delete_node(&self, name: &str) -> Result<(), KubernetesError> {
        let api: Api<Node> = Api::all(self.0.clone());
        let deleted = if_found(api.delete(name, &DeleteParams::default()).await);
        deleted.map(drop).map_err(failed("delete a Node"))
    }

    /// Returns the finalizers that keep a deleted Node from disappearing.
    pub async fn holds_node(&self, name: &str) -> Result<Vec<String>, KubernetesError> {
        let metadata = self.node(name).await?.map(|node| node.metadata);
        let deleted = metadata.filter(|it| it.deletion_timestamp.is_some());
        Ok(deleted.and_then(|it| it.finalizers).unwrap_or_default())
    }

    /// Returns one value of a ConfigMap; none if either does not exist.
    pub async fn config_value(
        &self,
        namespace: &str,
        name: &str,
        key: &str,
    ) -> Result<Option<String>, KubernetesError> {
        let map = self.api::<ConfigMap>(namespace).get_opt(name).await;
        let map = map.map_err(failed("return a ConfigMap"))?;
        Ok(map.and_then(|map| map.data?.remove(key)))
    }

    /// Sets one value of a ConfigMap, making it where it does not exist.
    pub async fn set_config_value(
        &self,
        namespace: &str,
        name: &str,
        key: &str,
        value: &str,
    ) -> Result<(), KubernetesError> {
        let api: Api<ConfigMap> = self.api(namespace);
        let map = serde_json::json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": { key: value },
        });
        let forced = PatchParams::apply("regent").force();
        let patched = api.patch(name, &forced, &Patch::Apply(map)).await;
        patched.map(drop).map_err(failed("update a ConfigMap"))
    }

    /// Whether the API server that answers says it is ready (`/readyz`).
    pub async fn ready(&self) -> bool {
        self.why_unready().await.is_none()
    }

    /// The checks of `/readyz` that fail, or why it cannot be read.
    pub async fn why_unready(&self) -> Option<String> {
        let answer = match self.text("/readyz").await {
            Ok(text) if text == "ok" => return None,
            Ok(text) => text,
            Err(kube::Error::Api(status)) if status.message.contains("[-]") => status.message,
            Err(error) => return Some(chain(&failed("answer")(error))),
        };
        let checks = answer.split("[-]").skip(1);
        let names =
            Vec::from_iter(checks.filter_map(|it| Some(printable(it.split_once(' ')?.0, 80))));
        Some(format!("/readyz fails: {}", abridged(&names, 3)))
    }
}

fn http_get(path: &str) -> kube::Result<hyper::Request<Vec<u8>>> {
    let request = hyper::Request::get(path).body(Vec::new());
    request.map_err(kube::Error::HttpError)
}
