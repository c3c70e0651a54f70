//! [`Site`]: a plan together with its running lab, provider and nodes. Reconciliation and verification work on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use camino::Utf8PathBuf;
use regent_clients::kubernetes::TemplateCache;
use regent_model::event::Events;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use tokio_util::sync::CancellationToken;

use crate::lab::{Lab, Record};
use crate::node::{Node, NodeError, pool};
use crate::provider::{self, Provider, ProviderError};

/// A lab whose nodes can be reached. Cheap to clone, except for the plan.
#[derive(Debug, Clone)]
pub struct Site {
    /// The plan.
    pub plan: Plan,
    /// The lab that runs it.
    pub lab: Arc<Lab>,
    /// The provider that runs the nodes.
    pub provider: Arc<dyn Provider>,
    /// Every node of this plan, of the last applied plan, and of an unfinished operation's target.
    pub nodes: BTreeMap<NodeName, Node>,
    /// The name and store path of each derivation in the node image, for the evidence.
    pub parts: Vec<(String, Utf8PathBuf)>,
    /// Receives progress events.
    pub events: Events,
    /// Cancelled to ask the running operation to stop early and cleanly.
    pub interrupt: CancellationToken,
    /// What the user allows this operation in spite of the preflight.
    pub overrides: Overrides,
    /// The pod templates that the data check has read for this operation.
    pub templates: TemplateCache,
}

/// The user's overrides of the preflight. By default there are none.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// Data that may be deleted with its node: `NODE:/PATH`, `pv/NAME` or `pod/NAMESPACE/NAME`.
    pub discard: BTreeSet<String>,
    /// Checks whose findings are ignored.
    pub skip: BTreeSet<SkippableCheck>,
}

/// A preflight check that the user can skip. The data check is not one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkippableCheck {
    /// PodDisruptionBudgets that block a drain.
    Budgets,
    /// Admission webhooks and policies.
    Admission,
    /// Files and addresses that flags name.
    Flags,
    /// Programs that host nodes and adopted nodes need.
    Tools,
    /// Differences between a new server and its peers.
    Peers,
    /// The state of the cluster's servers: SSH, proxies, free space, and clients that depend on one of them.
    Servers,
    /// Firewalls, NetworkPolicies and settings of the CNI plugin that would fail new servers.
    Network,
    /// Whether `cluster.yaml` descends from the file that was applied last.
    History,
}

/// Why a site could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    /// The lab's libvirt did not answer.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// A node's key is unusable.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The lab was created for a plan without this node.
    #[error("regent has no host key for {0}")]
    NoHostKey(NodeName),
}

impl Site {
    /// Returns where the binaries and images of regent's own nodes came from, or `None` if there is no such node.
    pub fn source(&self) -> Option<regent_model::config::Source> {
        let mut nodes = self.plan.nodes.iter();
        let has_image =
            !self.parts.is_empty() && nodes.any(|node| node.kind().is_installed_by_regent());
        has_image.then(|| regent_store::image::source_of(&self.parts))
    }

    /// Connects to the lab's libvirt and describes every node of the plan; no node need be there yet. Runs on the
    /// lab's runtime.
    ///
    /// # Errors
    /// When libvirt does not answer, or the lab's secrets do not fit the plan.
    pub async fn open(
        plan: Plan,
        lab: Arc<Lab>,
        parts: Vec<(String, Utf8PathBuf)>,
        events: Events,
    ) -> Result<Self, SiteError> {
        let provider = provider::connect(&lab, &plan, &events).await?;
        let secrets = lab.secrets();
        let mut nodes = BTreeMap::new();
        let recorded = lab.record();
        // An `up` that was killed early has recorded nodes that have no key yet.
        let recorded = recorded
            .nodes()
            .filter(|node| secrets.hosts.contains_key(&node.name));
        for planned in recorded.chain(&plan.nodes) {
            let (name, address) = (&planned.name, planned.address);
            let host = secrets
                .hosts
                .get(name)
                .ok_or_else(|| SiteError::NoHostKey(name.clone()))?;
            let node = match &planned.machine {
                None => Node::new(name, address, &secrets.client, host)?,
                Some(machine) => {
                    let way = match planned.kind().is_host() {
                        true => provider::way_to_host(machine, host, &secrets.client),
                        false => provider::way_in(machine),
                    };
                    Node::through(way, name, address, &secrets.client, host)?
                }
            };
            nodes.insert(name.clone(), node.with_layout(&plan.layout));
        }
        pool::share_connections(plan.workers().filter_map(|node| nodes.get(&node.name)));
        Ok(Self {
            plan,
            lab,
            provider,
            nodes,
            parts,
            events,
            interrupt: CancellationToken::new(),
            overrides: Overrides::default(),
            templates: TemplateCache::default(),
        })
    }

    /// Returns the node of that name, if one of the plans has it.
    pub fn node(&self, name: &NodeName) -> Option<&Node> {
        self.nodes.get(name)
    }

    /// Returns the path of the administrator's kubeconfig, whose server is the control plane endpoint.
    pub fn kubeconfig(&self) -> Utf8PathBuf {
        self.lab.paths().kubeconfig()
    }

    /// Returns this site with some nodes removed from its plan. They stay reachable, so that they can be removed from
    /// the cluster.
    pub fn without_nodes(&self, nodes: &[NodeName]) -> Self {
        let mut site = self.clone();
        site.plan.nodes.retain(|kept| !nodes.contains(&kept.name));
        site
    }

    /// Whether the cluster was adopted, and so has its own images and settings that `cluster.yaml` lacks.
    pub fn is_adopted(&self) -> bool {
        self.plan.adopted().next().is_some() || self.lab.with_record(Record::is_adopted)
    }
}
