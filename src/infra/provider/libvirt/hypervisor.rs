//! The libvirt provider. Each blocking call runs on its own thread, with a timeout.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use futures::FutureExt;
use futures::future::BoxFuture;
use regent_model::config::Connect;
use regent_model::event::Events;
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::render::libvirt::{self as render, Accelerator};
use regent_model::plan::{NodePlan, NodeRole, Plan};
use tokio::sync::broadcast;

use super::connection::Libvirt;
use super::domains::Inner;
use super::{
    Answer, Boot, DomainChange, DomainState, Fault, NodeMedia, Provider, ProviderError, Result,
    Strength, console,
};
use super::{driver, host};
use crate::lab::Lab;
use crate::provider::blocking;

/// A connection to the lab's libvirt, with its driver. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Hypervisor(Arc<Inner>);

/// The capacity of the event channel: a few events for each of a dozen nodes.
const CHANGES: usize = 256;

/// libvirt keeps a network's MAC addresses here, but creates the directory only for one with DHCP or DNS.
const MAC_DIRECTORY: &str = "/var/lib/libvirt/dnsmasq";

/// Connects to the libvirt that runs a lab's nodes.
pub(in crate::provider) async fn connect(
    lab: &Lab,
    plan: &Plan,
    events: &Events,
) -> Result<Arc<dyn Provider>> {
    if !lab.libvirtd_answers() {
        return Err(ProviderError::DaemonDead);
    }
    let (place, mut plan, events) = (lab.place().clone(), plan.clone(), events.clone());
    // Nodes that are leaving or half added can get link faults too.
    let record = lab.record();
    let others: Vec<_> = {
        let planned = plan.indexed();
        let others = record.nodes();
        let others = others.filter(|node| planned.node(&node.name).is_none());
        others.cloned().collect()
    };
    plan.nodes.extend(others);
    within(CONNECT_TIMEOUT, "connecting", move || {
        let libvirt = Libvirt::at(&place)?;
        let provider = Hypervisor(Arc::new(Inner {
            driver: driver::of(plan.driver, &place),
            place,
            plan,
            libvirt,
            changes: broadcast::Sender::new(CHANGES),
            events,
            starting: Mutex::default(),
        }));
        Ok(Arc::new(provider) as Arc<dyn Provider>)
    })
    .await
}

impl Provider for Hypervisor {
    fn ensure_network(&self) -> Answer<'_, ()> {
        self.blocking(|inner| {
            let network = &inner.plan.network;
            let lab = &inner.place.id;
            let document = render::network(Some(lab), network)
                .map_err(ProviderError::xml("writing", &network.name))?;
            if matches!(inner.plan.connect, Connect::Uri(_)) {
                std::fs::create_dir_all(MAC_DIRECTORY).map_err(ProviderError::io(
                    &network.name,
                    "creating",
                    MAC_DIRECTORY,
                ))?;
            }
            inner.libvirt.ensure_network(lab, &network.name, &document)
        })
        .boxed()
    }

    fn ensure_node<'a>(&'a self, node: &'a NodePlan, media: &'a NodeMedia) -> Answer<'a, bool> {
        async move {
            self.await_domain_off(&node.name).await?;
            let (node, media) = (node.clone(), media.clone());
            self.bounded(CREATE_TIMEOUT, "creating a node", move |inner| {
                inner.ensure(&node, &media)
            })
            .await
        }
        .boxed()
    }

    fn ensure_mounts<'a>(&'a self, nodes: &'a [NodePlan]) -> Answer<'a, bool> {
        let nodes = nodes.to_vec();
        self.bounded(CREATE_TIMEOUT, "mounting directories", move |inner| {
            let mut changed = false;
            for node in &nodes {
                changed |= inner.ensure_mounts(node)?;
            }
            Ok(changed)
        })
        .boxed()
    }

    fn ensure_cpu_weights(&self) -> Answer<'_, ()> {
        self.blocking(|inner| {
            let nodes = inner.plan.nodes.iter();
            for node in nodes.filter(|node| node.role != NodeRole::Worker) {
                inner.set_cpu_weight(node);
            }
            Ok(())
        })
        .boxed()
    }

    fn remove_node<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        self.on_node(node, Inner::remove)
    }

    fn set_aside<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Utf8PathBuf>> {
        self.on_node(node, Inner::set_aside)
    }

    fn nodes(&self) -> Answer<'_, Vec<(NodeName, DomainState)>> {
        self.bounded(LIST_TIMEOUT, "listing domains", |inner| {
            let found = inner.libvirt.of_lab(&inner.place.id)?;
            Ok(found
                .into_iter()
                .map(|(node, domain, state)| (node, inner.effective_state(&domain, state)))
                .collect())
        })
        .boxed()
    }

    fn changes(&self) -> Answer<'_, broadcast::Receiver<DomainChange>> {
        async {
            let receiver = self.0.changes.subscribe();
            self.bounded(CONNECT_TIMEOUT, "listening to domains", |inner| {
                let (sender, cluster) = (inner.changes.clone(), inner.plan.cluster.clone());
                inner.libvirt.listen(Box::new(move |domain, change, state| {
                    if let Some(node) = node_of(&cluster, domain) {
                        DomainChange::broadcast(&sender, &node, change, state);
                    }
                }))
            })
            .await?;
            Ok(receiver)
        }
        .boxed()
    }

    /// The node's process on its host (PID 1 of a container, QEMU of a virtual machine) and when it started. A guest that
    /// reboots by itself keeps its QEMU.
    fn boot_identity<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<String>> {
        self.on_node(node, |inner, node| {
            let process = inner.driver.find(&inner.place, &inner.domain(node))?;
            Ok(process.map(|process| format!("{}@{}", process.pid, process.started)))
        })
    }

    fn heal<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        async move {
            if self.0.place.holder.is_none() {
                // A reboot of the host has stopped the network.
                self.ensure_network().await?;
            }
            self.await_domain_off(node).await?;
            self.on_node(node, Inner::heal).await
        }
        .boxed()
    }

    fn save_memory<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        let node = node.clone();
        self.bounded(CREATE_TIMEOUT, "saving a node's memory", move |inner| {
            inner.save_memory(&node)
        })
        .boxed()
    }

    fn strength(&self, _: &NodeName, fault: Fault) -> Strength {
        self.0.driver.strength(fault)
    }

    fn inject<'a>(&'a self, node: &'a NodeName, fault: Fault) -> Answer<'a, Instant> {
        self.impose(node, fault).boxed()
    }

    fn accelerator<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Accelerator>> {
        self.on_node(node, |inner, node| {
            inner.libvirt.accelerator(&inner.domain(node))
        })
    }

    fn boots<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Boot>> {
        let directory = self.0.place.paths.node(node);
        async move { Ok(host::boots(&directory)?) }.boxed()
    }

    fn console<'a>(&'a self, node: &'a NodeName) -> BoxFuture<'a, Option<String>> {
        let text = self.on_node(node, |inner, node| {
            let domain = inner.domain(node);
            let output = inner.driver.console(&inner.guest(node, &domain));
            Ok(output.map(|output| console::plain_tail(&output)))
        });
        async { text.await.ok()?.filter(|text| !text.is_empty()) }.boxed()
    }
}

impl Hypervisor {
    /// Runs blocking work on one node.
    pub(super) fn on_node<T: Send + 'static>(
        &self,
        node: &NodeName,
        work: impl FnOnce(&Inner, &NodeName) -> Result<T> + Send + 'static,
    ) -> Answer<'_, T> {
        let node = node.clone();
        self.blocking(move |inner| work(inner, &node)).boxed()
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.bounded(CALL_TIMEOUT, "operating on a node", work)
            .await
    }

    /// Runs `work` with a timeout, and attributes its error to a lost connection where that is the cause.
    async fn bounded<T: Send + 'static>(
        &self,
        limit: Duration,
        doing: &'static str,
        work: impl FnOnce(&Inner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let inner = Arc::clone(&self.0);
        let work = move || work(&inner).map_err(|error| inner.libvirt.explained(error));
        within(limit, doing, work).await
    }
}

/// Returns the node that a domain of the cluster stands for.
fn node_of(cluster: &ClusterName, domain: &str) -> Option<NodeName> {
    domain
        .strip_prefix(cluster.as_str())?
        .strip_prefix('-')?
        .parse()
        .ok()
}

/// Connecting takes milliseconds, so a libvirt that exceeds this is stuck.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for listing domains.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for creating a node or saving its memory. The disk may be slow, or may have to be uploaded first.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The timeout for other calls. They take seconds, but starting nodes wait for each other.
const CALL_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// Runs blocking work with a timeout, after which its thread is abandoned.
async fn within<T: Send + 'static>(
    limit: Duration,
    doing: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tokio::time::timeout(limit, blocking::run(work)).await {
        Ok(done) => done,
        Err(_) => Err(ProviderError::Silent {
            doing,
            waited: limit,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_that_hangs_is_left_behind() {
        let hanging = || {
            std::thread::sleep(Duration::from_secs(2));
            Ok(())
        };
        let error = within(Duration::from_millis(10), "listing domains", hanging);
        let message = error.await.unwrap_err().to_string();
        assert!(message.contains("listing domains"), "{message}");
    }
}
