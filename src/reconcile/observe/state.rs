//! The model of the world: everything that [`crate::reconcile::planner::next`] and the health checks decide from, as one look saw it.
//! Silence is a value: a node that does not answer hides no other.

mod etcd;
pub(in crate::reconcile) mod kubeadm;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use camino::Utf8PathBuf;
use jiff::{SignedDuration, Timestamp};

use crate::clients::kubernetes::{KubeadmSettings, Lease, Named, NodeStatus, PodStatus, Rollout};
use crate::infra::provider::DomainState;
use crate::name::NodeName;
use crate::plan::{ImageArchive, NodePlan, PlannedFile};
use crate::reconcile::{Action, Check, fingerprint};
use crate::sha256::Sha256;

pub use etcd::Etcd;
pub use kubeadm::{Kubeadm, Stage};

/// Everything that one look saw.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedState {
    /// Every domain of the lab, planned or not.
    pub domains: BTreeMap<NodeName, DomainState>,
    /// Every planned node whose domain runs, from inside.
    pub nodes: BTreeMap<NodeName, Inside>,
    /// etcd.
    pub etcd: Etcd,
    /// The cluster's API through the load balancer; why it does not answer.
    pub api: Api,
    /// The administrator's kubeconfig as the lab keeps it.
    pub kubeconfig: Kubeconfig,
    /// The CA certificate that it trusts, by its fingerprint, also where it is of no other use: what recognises the cluster.
    pub trusted: Option<String>,
    /// The health checks, as far as this look allows.
    pub checks: Vec<Check>,
    /// Nodes of which the lab keeps what kubeadm made on them.
    pub saved: BTreeSet<NodeName>,
    /// What this run of `up` has learnt already.
    pub run: ReconcileProgress,
}

/// What a run of `up` knows beside what it sees.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReconcileProgress {
    /// Connectivity was proven for the nodes that are there now.
    pub connected: bool,
    /// etcd's members were given time to come back.
    pub waited: bool,
    /// Nodes on which an action failed: nothing more is done to them.
    pub given_up: BTreeSet<NodeName>,
    /// Nodes whose etcd members the user gives up for good, and with them what no other has.
    pub lost: BTreeSet<NodeName>,
    /// Those of them that were ended for certain: what has their names now is new.
    pub set_aside: BTreeSet<NodeName>,
    /// There is a backup for etcd to begin from.
    pub backup: bool,
    /// Clients may go on to use what the next version of Kubernetes does not serve.
    pub removed_apis: bool,
    /// Nodes whose certificates are new.
    pub renewed: BTreeSet<NodeName>,
    /// Everybody who answers trusts the CA that the cluster has now.
    pub rotated: bool,
}

impl ReconcileProgress {
    /// Whether what the node has is given up, and may still come back.
    pub(in crate::reconcile) fn gives_up(&self, node: &NodeName) -> bool {
        self.lost.contains(node) && !self.set_aside.contains(node)
    }

    /// What an action that was carried out means for it.
    pub(in crate::reconcile) fn after(&mut self, action: &Action) {
        match action {
            Action::Connectivity => self.connected = true,
            Action::AwaitEtcd(_) => self.waited = true,
            Action::Trust => self.rotated = true,
            Action::Renew(node) => drop(self.renewed.insert(node.clone())),
            // A new one comes in its place.
            Action::SetAside(node) => {
                self.given_up.remove(node);
                self.set_aside.insert(node.clone());
            }
            // Members come, or begin anew.
            Action::Start(_)
            | Action::Restore(_)
            | Action::Revive(_)
            | Action::Kubelet(_)
            | Action::Init(_)
            | Action::FoundEtcd(_)
            | Action::JoinEtcd(_)
            | Action::JoinControlPlane(_) => {
                self.waited = false;
            }
            _ => {}
        }
    }
}

/// A node from inside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inside {
    /// It did not answer in time; what the try met.
    Silent(String),
    /// It did.
    Answers(Box<NodeObservation>),
}

/// What a node that answers has.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeObservation {
    /// The fingerprint of the planned files it was configured with.
    pub configured: Option<String>,
    /// SHA-256 of each planned file, by its path, as it is now; empty where it is gone.
    pub files: BTreeMap<Utf8PathBuf, String>,
    /// What of kubeadm's is there.
    pub kubeadm: Kubeadm,
    /// The server that each kubeconfig names, by its path, but for those of a control-plane node that are for its own API
    /// server.
    pub kubeconfigs: BTreeMap<String, String>,
    /// The address that the control plane endpoint's name has there. Looked for only where the cluster calls it by one.
    pub place: Option<Ipv4Addr>,
    /// Names and addresses in the API server's certificate; none where there is none to read.
    pub sans: Option<BTreeSet<String>>,
    /// Whether kubelet runs, and containerd below it.
    pub kubelet: bool,
    /// The fingerprint of the cluster's CA certificate, where the node has it.
    pub ca: Option<String>,
    /// Whether it trusts a CA, the cluster's or etcd's, that came in the place of another one, which some node may still trust.
    pub rotating: bool,
    /// Whether kubelet's kubeconfig has a certificate of its own, beside the one that kubelet renews.
    pub pinned: bool,
    /// SHA-256 of the certificate that its API server shows etcd. Looked for only where that existed before.
    pub etcd_client: Option<String>,
    /// The containers that its runtime runs, by their identifiers.
    pub containers: BTreeSet<String>,
    /// The archives of images that were loaded, by their SHA-256, and what images there are. Looked for only where the plan
    /// has any.
    pub archives: BTreeSet<String>,
    /// Every image, by its whole name; as above.
    pub images: BTreeSet<String>,
    /// The backups that it keeps. Looked for only where the plan has any.
    pub backups: Backups,
    /// On a load balancer whose haproxy and keepalived run with what is on its disk: SHA-256 of the CA certificate by which haproxy knows
    /// API servers.
    pub balancing: Option<String>,
    /// On a load balancer: whether it has the control plane endpoint's address.
    pub endpoint: bool,
    /// On a load balancer: the servers whose health check has held since haproxy started.
    pub servers: BTreeSet<NodeName>,
    /// When it booted, by its own clock.
    pub booted: Option<Timestamp>,
    /// Its clock.
    pub now: Option<Timestamp>,
    /// What ends before this has ended by its clock and by regent's: one of them may be wrong.
    pub past: Option<Timestamp>,
    /// The control plane's certificates, those in its kubeconfigs and kubelet's: subject and end.
    pub certificates: Vec<(String, Timestamp)>,
    /// Those of the authorities that the node has, likewise.
    pub authorities: Vec<(String, Timestamp)>,
}

/// The backups that a node keeps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Backups {
    /// The name of the newest.
    pub newest: Option<String>,
    /// Whether the last try to make one failed.
    pub failed: bool,
}

impl NodeObservation {
    /// The certificates whose time is over.
    pub(in crate::reconcile) fn ended(&self) -> impl Iterator<Item = &(String, Timestamp)> {
        let all = self.certificates.iter();
        all.filter(|(_, end)| self.past.is_some_and(|past| *end <= past))
    }

    /// The certificates of kubeadm's that have not ended and will within the month. Kubelets renew their own.
    pub(in crate::reconcile) fn ending(&self) -> impl Iterator<Item = &(String, Timestamp)> {
        let all = self.certificates.iter();
        all.filter(|(subject, end)| {
            let own = subject.contains("system:node:");
            !own && self.past.is_some_and(|past| *end > past) && self.is_soon(*end)
        })
    }

    /// Whether it has the files that are planned for a node, as `up` has written them.
    pub(in crate::reconcile) fn has_files_of(&self, node: &NodePlan) -> bool {
        let as_planned = |file: &PlannedFile| {
            let now = self.files.get(&file.path);
            now.is_none_or(|now| *now == Sha256::of(file.content.as_bytes()).to_string())
        };
        self.configured.as_deref() == Some(&*fingerprint::of_node(node))
            && node.files.iter().all(as_planned)
    }

    /// Has it have the files that are planned for a node.
    pub(in crate::reconcile) fn configure(&mut self, node: Option<&NodePlan>) {
        self.configured = node.map(fingerprint::of_node);
        self.files.clear();
    }

    /// Whether a moment is over, or comes within the month.
    pub(in crate::reconcile) fn is_soon(&self, moment: Timestamp) -> bool {
        let month = self.past.and_then(|past| past.checked_add(MONTH).ok());
        month.is_some_and(|month| moment <= month)
    }

    /// Whether an archive was loaded and all of it is still there.
    pub(in crate::reconcile) fn loaded(&self, archive: &ImageArchive) -> bool {
        let loaded = archive.versioned || self.archives.contains(&archive.sha256);
        loaded && archive.names.is_subset(&self.images)
    }
}

/// How long before their end kubeadm's certificates are renewed; they are good for a year.
const MONTH: SignedDuration = SignedDuration::from_hours(30 * 24);

/// The cluster's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Api {
    /// It does not answer; why.
    Silent(String),
    /// It does.
    Answers(Box<ApiObservation>),
}

impl Default for Api {
    fn default() -> Self {
        Self::Silent("nobody has asked".to_owned())
    }
}

impl Api {
    /// What the API shows, where it answers.
    pub fn seen(&self) -> Option<&ApiObservation> {
        match self {
            Self::Silent(_) => None,
            Self::Answers(seen) => Some(seen),
        }
    }
}

/// What the API shows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ApiObservation {
    /// Whether the API server that answered says that it is ready.
    pub ready: bool,
    /// Every Node.
    pub nodes: Vec<NodeStatus>,
    /// What of `kubeadm init`'s work in the API is missing.
    pub unfounded: Vec<String>,
    /// Where the API servers are, as that work names it.
    pub endpoint: Named,
    /// What kubeadm's configuration has for who joins.
    pub told: Option<KubeadmSettings>,
    /// The images of CoreDNS and kube-proxy, by their containers.
    pub addons: BTreeMap<String, String>,
    /// The leases that kubelets renew.
    pub leases: BTreeMap<String, Lease>,
    /// CoreDNS; none where there is no such deployment.
    pub dns: Option<Rollout>,
    /// Its pods.
    pub dns_pods: Vec<PodStatus>,
    /// The pods of the controller managers and schedulers.
    pub controller_pods: Vec<PodStatus>,
    /// The pods of kube-proxy, one on every node.
    pub proxy_pods: Vec<PodStatus>,
    /// The fingerprint of the planned manifests, where they were applied and everything that they bring is still there.
    pub manifests: Option<String>,
}

impl ApiObservation {
    /// A Node by name.
    pub fn node(&self, name: &NodeName) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.name == name.as_str())
    }

    /// Whether no Node is seen because whoever asks may see none: what was founded has at least one.
    pub fn hides_nodes(&self) -> bool {
        self.nodes.is_empty() && !self.unfounded.is_empty()
    }
}

/// The administrator's kubeconfig as the lab keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Kubeconfig {
    /// There is none.
    #[default]
    Missing,
    /// It is of no use; why.
    Unusable(String),
    /// It can be used.
    Usable {
        /// The fingerprint of the CA certificate that it trusts.
        ca: String,
    },
}

impl ObservedState {
    /// Whether every health check held.
    pub fn healthy(&self) -> bool {
        !self.checks.is_empty() && self.checks.iter().all(Check::ok)
    }

    /// Whether the whole control plane serves, whatever is wrong with workers and what runs on them.
    pub fn serves(&self) -> bool {
        let named =
            |check: &&Check| ["load balancer", "etcd", "API", "controllers"].contains(&check.name);
        let mut needed = self.checks.iter().filter(named).peekable();
        self.healthy() || (needed.peek().is_some() && needed.all(Check::ok))
    }

    /// A node's domain.
    pub fn domain(&self, node: &NodeName) -> DomainState {
        let state = self.domains.get(node).copied();
        state.unwrap_or(DomainState::Undefined)
    }

    /// A node from inside, where it runs and answers.
    pub fn guest(&self, node: &NodeName) -> Option<&NodeObservation> {
        match self.nodes.get(node)? {
            Inside::Answers(guest) if self.domain(node) == DomainState::Running => Some(guest),
            _ => None,
        }
    }

    /// The nodes that have the control plane endpoint's address; one, if all is well.
    pub fn endpoint_holders(&self) -> impl Iterator<Item = &NodeName> {
        let holds = |name: &&NodeName| self.guest(name).is_some_and(|guest| guest.endpoint);
        self.nodes.keys().filter(holds)
    }

    /// How far a node is, where it answers.
    pub fn stage(&self, node: &NodePlan) -> Option<Stage> {
        Some(self.guest(&node.name)?.kubeadm.stage(node))
    }

    /// Whether a node's kubelet has renewed its lease since the node booted, and lately: else what the API says of it may
    /// be of before. Both times are by the node's clock.
    pub fn reported(&self, api: &ApiObservation, node: &NodeName) -> bool {
        let (Some(guest), Some(lease)) = (self.guest(node), api.leases.get(node.as_str())) else {
            return false;
        };
        let (Some(booted), Some(now), Some(renewed)) = (guest.booted, guest.now, lease.renewed)
        else {
            return false;
        };
        let age = now.duration_since(renewed).as_secs();
        renewed >= booted && age <= i64::from(lease.seconds)
    }
}
