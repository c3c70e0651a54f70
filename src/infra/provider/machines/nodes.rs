//! The provider for nodes on existing servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use futures::FutureExt;
use futures::future::BoxFuture;
use regent_model::event::Events;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan};
use tokio::sync::broadcast;

use super::fault::strength;
use super::host::Installation;
use super::image_bundle::ImageBundle;
use super::machine::{ADOPTED, NO_OWNER, SetAside, owner};
use super::offer::{Expectation, Offers};
use super::{
    Answer, DomainChange, DomainState, Fault, Machine, NodeMedia, Provider, ProviderError, Result,
    Strength, container,
};
use crate::lab::LabLocation;
use crate::provider::blocking;

/// A running server reports its status within a few hundred milliseconds, including the login. A slower one counts as
/// off.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// A dozen nodes, a few changes each.
const CHANGES: usize = 256;

const NOT_INSTALLED: &str = "its installation is not complete; run `regent up`";

/// The servers of a lab. Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::provider) struct Machines(Arc<Inner>);

#[derive(Debug)]
pub(super) struct Inner {
    /// The lab's admin kubeconfig, whose CA identifies the cluster.
    kubeconfig: Utf8PathBuf,
    /// The certificate directory, which `kubeadm reset` must be told.
    certificates: camino::Utf8PathBuf,
    machines: BTreeMap<NodeName, Machine>,
    changes: broadcast::Sender<DomainChange>,
    /// Each thread that creates a node holds a clone, so the reference count tells how many do.
    making: Arc<()>,
    pub(super) offers: Offers,
    pub(super) events: Events,
}

impl Machines {
    /// Creates the provider without connecting.
    pub(in crate::provider) fn new(
        place: &LabLocation,
        certificates: camino::Utf8PathBuf,
        events: &Events,
    ) -> Self {
        Self(Arc::new(Inner {
            kubeconfig: place.paths.kubeconfig(),
            certificates,
            machines: servers(place),
            changes: broadcast::Sender::new(CHANGES),
            making: Arc::default(),
            offers: Offers::default(),
            events: events.clone(),
        }))
    }

    /// Runs blocking work with a node's server.
    async fn with<T: Send + 'static>(
        &self,
        node: &NodeName,
        work: impl FnOnce(&Inner, &Machine, &NodeName) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (inner, node) = (Arc::clone(&self.0), node.clone());
        let work = move || {
            let machine = inner.machines.get(&node);
            let machine = machine.ok_or_else(|| {
                ProviderError::cannot("reach", &node, "no server is recorded for it")
            })?;
            work(&inner, machine, &node)
        };
        blocking::run(work).await
    }
}

impl Inner {
    /// Broadcasts a change of a node.
    pub(super) fn broadcast_change(
        &self,
        node: &NodeName,
        change: &'static str,
        state: DomainState,
    ) {
        DomainChange::broadcast(&self.changes, node, change, state);
    }

    /// The state of this lab's node on a server. Another cluster's node is an error.
    pub(super) fn state(&self, machine: &Machine, node: &NodeName) -> Result<DomainState> {
        if machine.disowned.load(Ordering::Relaxed) {
            return Ok(DomainState::Undefined);
        }
        let status = machine.status()?;
        match status.owner == NO_OWNER || status.owner == machine.owner {
            true => Ok(status.state),
            false => Err(ProviderError::Taken { node: node.clone() }),
        }
    }

    /// Starts a node that exists, and ends its outage. Returns whether it was off.
    fn start(&self, machine: &Machine, node: &NodeName) -> Result<bool> {
        let state = self.state(machine, node)?;
        let cannot_start = |why| Err(ProviderError::cannot("start", node, why));
        match (machine.kind, state) {
            (NodeKind::Adopted, DomainState::Undefined) => cannot_start(
                "this adopted server is no longer in a cluster; remove the node from `adopted`",
            ),
            (NodeKind::Host, DomainState::Undefined) => cannot_start(NOT_INSTALLED),
            (NodeKind::Host | NodeKind::Adopted, _) => match self.end_outage(machine, node)? {
                false if state != DomainState::Running => cannot_start(NOT_INSTALLED),
                started => Ok(started),
            },
            (NodeKind::Lab | NodeKind::ServerContainer, DomainState::Undefined) => cannot_start(
                "its container is gone, and regent creates none; remove its server from cluster.yaml, and run `regent up`",
            ),
            (NodeKind::Lab | NodeKind::ServerContainer, _) => {
                // A running node may have its link down.
                machine.call(container::SCRIPT, "starting the node", "start")?;
                if state != DomainState::Running {
                    self.broadcast_change(node, "started", DomainState::Running);
                }
                Ok(state != DomainState::Running)
            }
        }
    }

    /// Counts the calling thread among those that create a node, until the result is dropped.
    pub(super) fn creation_guard(&self) -> Arc<()> {
        Arc::clone(&self.making)
    }

    /// Gets a compressed image onto its server, from another server if that has it too.
    pub(super) fn deliver(
        &self,
        bundle: &ImageBundle<'_>,
        expectation: Option<Expectation<'_>>,
    ) -> Result<()> {
        // A count of two is the provider and this thread, so no other server needs the image.
        match Arc::strong_count(&self.making) {
            ..=2 => bundle.send(),
            _ => self.offers.take(bundle.name, bundle, expectation),
        }
    }
}

/// Returns the servers of a lab's nodes.
fn servers(place: &LabLocation) -> BTreeMap<NodeName, Machine> {
    let servers = place.machines.iter().map(|(node, address)| {
        let machine = Machine::new(address, place.kind(node), owner(&place.id, node));
        (node.clone(), machine)
    });
    servers.collect()
}

impl Provider for Machines {
    /// The servers' network already exists.
    fn ensure_network(&self) -> Answer<'_, ()> {
        async { Ok(()) }.boxed()
    }

    /// Only [`install`](Self::install) creates a node on a server.
    fn ensure_node<'a>(&'a self, node: &'a NodePlan, _: &'a NodeMedia) -> Answer<'a, bool> {
        self.with(&node.name, Inner::start).boxed()
    }

    fn install<'a>(&'a self, node: &'a NodePlan, installation: Installation) -> Answer<'a, bool> {
        let plan = node.clone();
        self.with(&node.name, move |inner, machine, _| {
            inner.install(machine, &plan, &installation)
        })
        .boxed()
    }

    fn record_files<'a>(&'a self, node: &'a NodeName, paths: Vec<Utf8PathBuf>) -> Answer<'a, ()> {
        self.with(node, move |_, machine, _| match machine.kind {
            NodeKind::Host => machine.record_files(&paths),
            NodeKind::Lab | NodeKind::ServerContainer | NodeKind::Adopted => Ok(()),
        })
        .boxed()
    }

    fn remove_node<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        self.with(node, move |inner, machine, node| {
            let state = inner.state(machine, node)?;
            let events = &inner.events;
            match machine.kind {
                NodeKind::Adopted => {
                    let (doing, pki) = ("removing the node from the cluster", &inner.certificates);
                    return machine
                        .call_long(ADOPTED, doing, &["release", pki.as_str()])
                        .map(drop);
                }
                NodeKind::Host => {
                    machine.uninstall(node, &inner.kubeconfig, SetAside::Keep, events)?;
                }
                NodeKind::Lab | NodeKind::ServerContainer => {
                    machine.remove_container(node, SetAside::Keep, events)?;
                }
            }
            if state != DomainState::Undefined {
                inner.broadcast_change(node, "undefined", DomainState::Undefined);
            }
            Ok(())
        })
        .boxed()
    }

    fn disown(&self, node: &NodeName) {
        if let Some(machine) = self.0.machines.get(node) {
            machine.disowned.store(true, Ordering::Relaxed);
        }
    }

    /// A server that does not answer in time counts as off.
    fn nodes(&self) -> Answer<'_, Vec<(NodeName, DomainState)>> {
        async move {
            let statuses = self.0.machines.keys().map(async |node| {
                let status = self.with(node, |inner, machine, node| inner.state(machine, node));
                match tokio::time::timeout(STATUS_TIMEOUT, status).await {
                    Ok(Err(error @ ProviderError::Taken { .. })) => Err(error),
                    Ok(Ok(state)) => Ok((node.clone(), state)),
                    Ok(Err(_)) | Err(_) => Ok((node.clone(), DomainState::Off)),
                }
            });
            let all: Result<Vec<_>> = on_nodes(statuses).await.into_iter().collect();
            let mut nodes = all?;
            nodes.retain(|(_, state)| *state != DomainState::Undefined);
            Ok(nodes)
        }
        .boxed()
    }

    /// Only the changes that this process makes: servers send no events.
    fn changes(&self) -> Answer<'_, broadcast::Receiver<DomainChange>> {
        async { Ok(self.0.changes.subscribe()) }.boxed()
    }

    fn boot_identity<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<String>> {
        self.with(node, |_, machine, _| Ok(machine.status()?.boot))
            .boxed()
    }

    fn console<'a>(&'a self, node: &'a NodeName) -> BoxFuture<'a, Option<String>> {
        async {
            let output = self.with(node, |_, machine, _| match machine.kind.is_host() {
                true => Ok(String::new()),
                false => machine.call(container::SCRIPT, "reading the node's console", "console"),
            });
            output.await.ok().filter(|output| !output.is_empty())
        }
        .boxed()
    }

    fn heal<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        self.with(node, |inner, machine, node| {
            inner.start(machine, node).map(drop)
        })
        .boxed()
    }

    fn strength(&self, node: &NodeName, fault: Fault) -> Strength {
        let machine = self.0.machines.get(node);
        strength(fault, machine.is_some_and(|it| it.kind.is_host()))
    }

    fn inject<'a>(&'a self, node: &'a NodeName, fault: Fault) -> Answer<'a, Instant> {
        self.with(node, move |inner, machine, node| {
            inner.inject(machine, node, fault)
        })
        .boxed()
    }
}
