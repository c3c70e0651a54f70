//! The observed state: the input of the [planner](crate::planner::next) and of the health checks. A missing
//! answer is a value, so one unreachable node does not hide the others.

pub(crate) mod etcd;
pub(crate) mod kubeadm;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;

use camino::Utf8PathBuf;
use jiff::{SignedDuration, Timestamp};
use regent_clients::kubernetes::{KubeadmSettings, Lease, Named, NodeStatus, PodStatus, Rollout};
use regent_infra::provider::DomainState;
use regent_model::config::KubernetesVersion;
use regent_model::name::NodeName;
use regent_model::plan::{ImageArchive, NodePlan, Plan, PlannedFile};
use regent_model::sha256::Sha256;

use crate::{Action, Check, CheckKind, fingerprint};

pub use etcd::Etcd;
pub use kubeadm::{Kubeadm, Stage};

/// Kubelet retries its lease at least every 7 s.
const FIRST_LEASE_SECONDS: i32 = 10;

/// The result of one observation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedState {
    /// Every domain of the lab, planned or not.
    pub domains: BTreeMap<NodeName, DomainState>,
    /// The inside of every planned node whose domain is running.
    pub nodes: BTreeMap<NodeName, Inside>,
    /// etcd's members and quorum.
    pub etcd: Etcd,
    /// The API's state as seen through the load balancer, or why it does not answer.
    pub api: Api,
    /// The state of the lab's admin kubeconfig.
    pub kubeconfig: Kubeconfig,
    /// The fingerprint of the CA that the kubeconfig trusts, even if it is otherwise unusable. It identifies the
    /// cluster.
    pub trusted: Option<String>,
    /// The results of the health checks.
    pub checks: Vec<Check>,
    /// Nodes whose kubeadm files are saved in the lab.
    pub saved: BTreeSet<NodeName>,
    /// Whether older kubelets and add-ons are left as they are, because their versions are the cluster owner's choice.
    pub keeps_versions: bool,
    /// The progress of the current `up`.
    pub run: ReconcileProgress,
}

/// What a run of `up` knows in addition to its observations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReconcileProgress {
    /// The connectivity check has passed for the current nodes.
    pub connected: bool,
    /// regent has waited for etcd's members to come back.
    pub waited: bool,
    /// Nodes on which an action failed. They are skipped for the rest of the run.
    pub given_up: BTreeSet<NodeName>,
    /// Nodes whose etcd members the user has declared permanently lost, with any data that only they have.
    pub lost: BTreeSet<NodeName>,
    /// Lost nodes that were set aside. A node that now has such a name is a replacement.
    pub set_aside: BTreeSet<NodeName>,
    /// etcd is to start from a backup.
    pub backup: bool,
    /// The user accepts that clients still use APIs that the next Kubernetes version removes.
    pub removed_apis: bool,
    /// Nodes whose certificates were renewed in this run.
    pub renewed: BTreeSet<NodeName>,
    /// Nodes that were upgraded in this run.
    pub upgraded: BTreeSet<NodeName>,
    /// Every reachable node trusts the cluster's current CA.
    pub rotated: bool,
}

impl ReconcileProgress {
    /// Whether the node is declared lost, but could still come back with its data.
    pub(crate) fn is_declared_lost(&self, node: &NodeName) -> bool {
        self.lost.contains(node) && !self.set_aside.contains(node)
    }

    /// Records a successful action.
    pub(crate) fn record_success(&mut self, action: &Action) {
        match action {
            Action::Connectivity => self.connected = true,
            Action::AwaitEtcd(_) => self.waited = true,
            Action::Trust => self.rotated = true,
            Action::Renew(node) => drop(self.renewed.insert(node.clone())),
            Action::Upgrade(node) => drop(self.upgraded.insert(node.clone())),
            // A new node replaces it.
            Action::SetAside(node) => {
                self.given_up.remove(node);
                self.set_aside.insert(node.clone());
            }
            // Its disk is empty, so it has no member to wait for.
            Action::Start(node) if self.set_aside.contains(node) => {}
            // These start or restart members, which need time again.
            Action::Start(_)
            | Action::Restore(_)
            | Action::Revive(_)
            | Action::Kubelet(_)
            | Action::Init(_)
            | Action::InitTogether(_)
            | Action::FoundEtcd(_)
            | Action::JoinEtcd(_)
            | Action::JoinControlPlane(_) => {
                self.waited = false;
            }
            _ => {}
        }
    }
}

/// The result of observing a running node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inside {
    /// The node did not answer in time, with the error.
    Silent(String),
    /// The node answered.
    Answers(Box<NodeObservation>),
}

/// The state of a reachable node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeObservation {
    /// The fingerprint of the planned files it was configured with.
    pub configured: Option<String>,
    /// The current SHA-256 of each planned file, by path. It is empty for a missing file.
    pub files: BTreeMap<Utf8PathBuf, String>,
    /// kubeadm's state.
    pub kubeadm: Kubeadm,
    /// The server of each kubeconfig, by path. Excludes those that point at a control-plane node's own API server.
    pub kubeconfigs: BTreeMap<String, String>,
    /// The address to which the node resolves the endpoint's name. Observed only if the endpoint has a name.
    pub place: Option<Ipv4Addr>,
    /// The names and addresses in the API server's certificate, if it is readable.
    pub sans: Option<BTreeSet<String>>,
    /// Whether both kubelet and containerd are running.
    pub kubelet: bool,
    /// The fingerprint of the node's cluster CA certificate, if it has one.
    pub ca: Option<String>,
    /// Whether the node trusts a new cluster or etcd CA, while other nodes may still trust the old one.
    pub rotating: bool,
    /// Whether kubelet's kubeconfig embeds a certificate instead of using the one that kubelet renews.
    pub pinned: bool,
    /// The SHA-256 of the API server's client certificate for etcd. Observed only with an existing etcd.
    pub etcd_client: Option<String>,
    /// The oldest Kubernetes version in its static pods' manifests.
    pub control_plane: Option<KubernetesVersion>,
    /// The IDs of the running containers.
    pub containers: BTreeSet<String>,
    /// The SHA-256 of each loaded image archive. Observed only if the plan has archives.
    pub archives: BTreeSet<String>,
    /// The full name of every image. Observed only if the plan has archives.
    pub images: BTreeSet<String>,
    /// The node's backups. Observed only if the plan has backups.
    pub backups: Backups,
    /// Whether regent has given the node a proxy although it is adopted.
    pub has_removable_services: bool,
    /// The units of the node's API proxy that should run, and do not.
    pub stopped_units: Vec<String>,
    /// On a load balancer whose haproxy and keepalived run with their current files: the SHA-256 of the CA certificate
    /// against which haproxy verifies API servers.
    pub balancing: Option<String>,
    /// On a load balancer: whether it holds the control plane endpoint's address.
    pub endpoint: bool,
    /// On a load balancer: the servers that are up after a completed health check.
    pub servers: BTreeSet<NodeName>,
    /// On a load balancer: whether haproxy runs, but has been told to accept no connection.
    pub is_closed: bool,
    /// The boot time, by the node's clock.
    pub booted: Option<Timestamp>,
    /// The current time, by the node's clock.
    pub now: Option<Timestamp>,
    /// The earlier of the node's clock and regent's. Either may be wrong, so expiry is judged by this time.
    pub earlier_clock: Option<Timestamp>,
    /// The subject and expiry of the control plane's, the kubeconfigs' and kubelet's certificates.
    pub certificates: Vec<(String, Timestamp)>,
    /// The subject and expiry of the node's CA certificates.
    pub authorities: Vec<(String, Timestamp)>,
}

/// The backups that a node keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Backups {
    /// The name of the newest backup.
    pub newest: Option<String>,
    /// Whether the last backup attempt failed.
    pub failed: bool,
    /// Whether the planned timer does not run.
    pub is_stopped: bool,
}

impl NodeObservation {
    /// The expired certificates.
    pub(crate) fn expired_certificates(&self) -> impl Iterator<Item = &(String, Timestamp)> {
        let all = self.certificates.iter();
        all.filter(|(_, end)| self.earlier_clock.is_some_and(|now| *end <= now))
    }

    /// kubeadm's certificates that are valid but expire within a month. Kubelets renew their own.
    pub(crate) fn expiring_certificates(&self) -> impl Iterator<Item = &(String, Timestamp)> {
        let all = self.certificates.iter();
        all.filter(|(subject, end)| {
            let own = subject.contains("system:node:");
            !own && self.earlier_clock.is_some_and(|now| *end > now) && self.is_within_a_month(*end)
        })
    }

    /// Whether the node has its planned files, unchanged since `up` wrote them.
    pub(crate) fn has_files_of(&self, node: &NodePlan) -> bool {
        self.was_configured_as(node) && self.changed_files(node).next().is_none()
    }

    /// Whether `up` has written the files of this plan.
    pub(crate) fn was_configured_as(&self, node: &NodePlan) -> bool {
        self.configured.as_deref() == Some(&*fingerprint::of_node(node))
    }

    /// The planned files that have other content, or are missing.
    pub(crate) fn changed_files<'a>(
        &self,
        node: &'a NodePlan,
    ) -> impl Iterator<Item = &'a PlannedFile> {
        node.files.iter().filter(|file| {
            let now = self.files.get(&file.path);
            now.is_some_and(|now| *now != Sha256::of(file.content.as_bytes()).to_string())
        })
    }

    /// Marks the node as having its planned files.
    pub(crate) fn configure(&mut self, node: Option<&NodePlan>) {
        self.configured = node.map(fingerprint::of_node);
        self.files.clear();
        self.stopped_units.clear();
        self.backups.is_stopped = false;
    }

    /// Whether a time is in the past or within the next month.
    pub(crate) fn is_within_a_month(&self, moment: Timestamp) -> bool {
        let month = self
            .earlier_clock
            .and_then(|now| now.checked_add(MONTH).ok());
        month.is_some_and(|month| moment <= month)
    }

    /// Whether an archive was loaded and all its images are still present.
    pub(crate) fn loaded(&self, archive: &ImageArchive) -> bool {
        let loaded = archive.versioned || self.archives.contains(&archive.sha256);
        loaded && archive.names.is_subset(&self.images)
    }
}

/// How long before their expiry kubeadm's certificates are renewed. They are valid for a year.
const MONTH: SignedDuration = SignedDuration::from_hours(30 * 24);

/// The cluster's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Api {
    /// The API does not answer, with the reason.
    Silent(String),
    /// The API answers.
    Answers(Box<ApiObservation>),
}

impl Default for Api {
    fn default() -> Self {
        Self::Silent("not queried".to_owned())
    }
}

impl Api {
    /// The API's state, if it answers.
    pub fn observation(&self) -> Option<&ApiObservation> {
        match self {
            Self::Silent(_) => None,
            Self::Answers(api) => Some(api),
        }
    }
}

/// The cluster's state according to its API.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ApiObservation {
    /// Whether the API server that answered reports ready.
    pub ready: bool,
    /// Every Node.
    pub nodes: Vec<NodeStatus>,
    /// The objects of `kubeadm init` that are missing.
    pub unfounded: Vec<String>,
    /// Whether the binding for the API servers' kubelet client is missing. An older kubeadm does not create it.
    pub lacks_kubelet_client_binding: bool,
    /// The endpoint that those objects name.
    pub endpoint: Named,
    /// kubeadm's stored configuration, which joining nodes use.
    pub told: Option<KubeadmSettings>,
    /// The images of CoreDNS and kube-proxy, by container name.
    pub addons: BTreeMap<String, String>,
    /// The leases that kubelets renew.
    pub leases: BTreeMap<String, Lease>,
    /// The CoreDNS Deployment, if it exists.
    pub dns: Option<Rollout>,
    /// The pods of CoreDNS.
    pub dns_pods: Vec<PodStatus>,
    /// The pods of the controller managers and schedulers.
    pub controller_pods: Vec<PodStatus>,
    /// The pods of kube-proxy, one on every node.
    pub proxy_pods: Vec<PodStatus>,
    /// Whether the cluster runs without kube-proxy on purpose.
    pub without_proxy: bool,
    /// Whether the cluster runs without CoreDNS on purpose.
    pub without_coredns: bool,
    /// The fingerprint of the planned manifests, if they were applied and all their objects still exist.
    pub manifests: Option<String>,
    /// The add-ons of `cluster.yaml` that regent has installed, by name.
    pub installed_addons: BTreeMap<String, InstalledAddon>,
}

/// An add-on in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstalledAddon {
    /// The fingerprint of its objects as they were applied. Empty if some are missing.
    pub fingerprint: String,
    /// Its objects that are not ready.
    pub unready: Vec<String>,
}

impl InstalledAddon {
    pub(crate) fn ready(fingerprint: String) -> Self {
        let unready = Vec::new();
        Self {
            fingerprint,
            unready,
        }
    }
}

impl ApiObservation {
    /// A Node by name.
    pub fn node(&self, name: &NodeName) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.name == name.as_str())
    }

    /// Whether the Node list is empty only for lack of permission. An initialised cluster has at least one Node.
    pub fn hides_nodes(&self) -> bool {
        self.nodes.is_empty() && !self.unfounded.is_empty()
    }
}

/// The state of the lab's admin kubeconfig.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Kubeconfig {
    /// There is none.
    #[default]
    Missing,
    /// It cannot be used, with the reason.
    Unusable(String),
    /// It can be used.
    Usable {
        /// The fingerprint of the CA certificate that it trusts.
        ca: String,
    },
}

impl ObservedState {
    /// Whether every health check passed.
    pub fn healthy(&self) -> bool {
        !self.checks.is_empty() && self.checks.iter().all(Check::ok)
    }

    /// Whether the whole control plane is healthy, regardless of workers and their pods.
    pub fn serves(&self) -> bool {
        let named = |check: &&Check| CheckKind::CONTROL_PLANE.contains(&check.kind);
        let mut needed = self.checks.iter().filter(named).peekable();
        self.healthy() || (needed.peek().is_some() && needed.all(Check::ok))
    }

    /// Whether an adopted cluster's external etcd works although regent cannot query it, for example behind a firewall or
    /// with certificates for host names only. An API server is ready only while it can read from etcd.
    pub(crate) fn etcd_answers_only_api_servers(&self, plan: &Plan) -> bool {
        let is_owners = plan.existing_etcd.is_some() && plan.adopted().next().is_some();
        is_owners
            && self.etcd.members.is_none()
            && self.api.observation().is_some_and(|api| api.ready)
    }

    /// The Nodes by name; none if the API does not answer.
    pub(crate) fn api_nodes(&self) -> HashMap<&str, &NodeStatus> {
        let nodes = self.api.observation().map(|api| &*api.nodes);
        NodeStatus::by_name(nodes.unwrap_or_default())
    }

    /// The state of a node's domain.
    pub fn domain(&self, node: &NodeName) -> DomainState {
        let state = self.domains.get(node).copied();
        state.unwrap_or(DomainState::Undefined)
    }

    /// A node's state, if it is running and answers.
    pub fn guest(&self, node: &NodeName) -> Option<&NodeObservation> {
        match self.nodes.get(node)? {
            Inside::Answers(guest) if self.domain(node) == DomainState::Running => Some(guest),
            _ => None,
        }
    }

    /// The nodes that hold the control plane endpoint's address. A healthy cluster has exactly one.
    pub fn endpoint_holders(&self) -> impl Iterator<Item = &NodeName> {
        let holds = |name: &&NodeName| self.guest(name).is_some_and(|guest| guest.endpoint);
        self.nodes.keys().filter(holds)
    }

    /// A node's join stage, if it answers.
    pub fn stage(&self, node: &NodePlan) -> Option<Stage> {
        Some(self.guest(&node.name)?.kubeadm.stage(node))
    }

    /// Whether a node's kubelet has renewed its lease recently and since the node booted. Otherwise the Node's status
    /// may be stale. Both times are by the node's clock.
    pub fn reported(&self, api: &ApiObservation, node: &NodeName) -> bool {
        let (reported, seconds) = match api.leases.get(node.as_str()) {
            Some(lease) => (lease.renewed, lease.seconds),
            // A new kubelet backs off from creating its lease until seconds after it has registered.
            None => (api.node(node).and_then(|it| it.posted), FIRST_LEASE_SECONDS),
        };
        let times = self
            .guest(node)
            .and_then(|guest| guest.booted.zip(guest.now));
        times
            .zip(reported)
            .is_some_and(|((booted, now), reported)| {
                reported >= booted && now.duration_since(reported).as_secs() <= i64::from(seconds)
            })
    }
}
