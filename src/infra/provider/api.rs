//! The interface between regent and whatever runs its nodes. Methods that not every provider supports are marked as
//! capabilities, and default to "unsupported".

use std::fmt;
use std::time::Instant;

use camino::Utf8PathBuf;
use futures::FutureExt;
use futures::future::BoxFuture;
use regent_model::name::NodeName;
use regent_model::plan::render::libvirt::Accelerator;
use regent_model::plan::{NodePlan, NodeRole};
use regent_store::image::{MachineImage, NodeImage};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use super::{Fault, Installation, ProviderError, Strength};
use crate::node::KeyPair;

/// The future that a provider's method returns.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ProviderError>>;

/// Creates, starts and removes nodes, and injects faults into them.
pub trait Provider: fmt::Debug + Send + Sync {
    /// Creates and starts the nodes' network. Idempotent.
    fn ensure_network(&self) -> Answer<'_, ()>;

    /// Creates and starts the node, and reverts its faults as [`Self::heal`] does. Returns true if it had to be started
    /// or resumed. Idempotent.
    fn ensure_node<'a>(&'a self, node: &'a NodePlan, media: &'a NodeMedia) -> Answer<'a, bool>;

    /// Capability: host nodes. Makes the node's server a host node, before [`Self::ensure_node`]. A server that is one
    /// gets only the tools that it lacks. Returns true if anything changed. Idempotent, also after an interruption.
    fn install<'a>(&'a self, node: &'a NodePlan, installation: Installation) -> Answer<'a, bool> {
        let _ = (node, installation);
        async { Ok(false) }.boxed()
    }

    /// Capability: host nodes. Records files that are about to be written on a node, so that [`Self::remove_node`]
    /// reverts them. Other nodes need no record.
    fn record_files<'a>(&'a self, node: &'a NodeName, paths: Vec<Utf8PathBuf>) -> Answer<'a, ()> {
        let _ = (node, paths);
        async { Ok(()) }.boxed()
    }

    /// Capability: host directories. Gives the nodes that exist exactly their planned mounts. A node that starts gets
    /// them without this call. Returns true if anything changed. Idempotent.
    fn ensure_mounts<'a>(&'a self, nodes: &'a [NodePlan]) -> Answer<'a, bool> {
        let _ = nodes;
        async { Ok(false) }.boxed()
    }

    /// Capability: shared CPUs. Gives the running nodes their planned CPU weights, which depend on the number of workers.
    /// A node that starts gets its weight without this call. Idempotent.
    fn ensure_cpu_weights(&self) -> Answer<'_, ()> {
        async { Ok(()) }.boxed()
    }

    /// Removes the node and its disk. Idempotent. A server keeps the node's volumes.
    fn remove_node<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()>;

    /// Stops treating an adopted server as a node of this lab, without changing the server.
    fn disown(&self, node: &NodeName) {
        let _ = node;
    }

    /// Capability: keeping disks. Stops a node and moves its disk aside, so that the next [`Self::ensure_node`] creates
    /// a new one. Returns the disk's new path, if it had one. Idempotent.
    fn set_aside<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Utf8PathBuf>> {
        let why = "this provider cannot keep its disk; save the data on the server, then remove the server";
        let refused = ProviderError::cannot("set aside", node, why);
        async { Err(refused) }.boxed()
    }

    /// The lab's existing nodes, planned or not, with their states.
    fn nodes(&self) -> Answer<'_, Vec<(NodeName, DomainState)>>;

    /// A stream of lifecycle events from now on.
    fn changes(&self) -> Answer<'_, broadcast::Receiver<DomainChange>>;

    /// An identifier that changes with each boot of a node. `None` while the node is off.
    fn boot_identity<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<String>>;

    /// Reverts every fault: starts a stopped node from its disk, resumes a paused one, and restores its link and disk
    /// speed.
    fn heal<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()>;

    /// Capability: memory. Saves a paused node's memory and stops it, so that its next start resumes from there.
    /// Without this capability the node stays paused.
    fn save_memory<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        let _ = node;
        async { Ok(()) }.boxed()
    }

    /// Capability: faults. How fully the node supports a fault.
    fn strength(&self, node: &NodeName, fault: Fault) -> Strength {
        let _ = (node, fault);
        Strength::Missing("regent has no provider that controls this node")
    }

    /// Injects a fault and waits for it: after a cut, kill or stop, the node's process is gone. Returns the instant
    /// just before the injection.
    fn inject<'a>(&'a self, node: &'a NodeName, fault: Fault) -> Answer<'a, Instant> {
        let why = match self.strength(node, fault) {
            Strength::Missing(why) => why,
            Strength::Full | Strength::Weaker(_) => "the provider does not implement this fault",
        };
        let refused = ProviderError::unsupported(node, fault, why);
        async { Err(refused) }.boxed()
    }

    /// Capability: accelerators. The accelerator of a virtual machine; `None` for other nodes.
    fn accelerator<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Accelerator>> {
        let _ = node;
        async { Ok(None) }.boxed()
    }

    /// Capability: own disks. The image that a node's disk was created from; `None` if there is no disk or the image is
    /// unknown.
    fn boots<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Boot>> {
        let _ = node;
        async { Ok(None) }.boxed()
    }

    /// Capability: console. The last lines of a node's console; `None` if it has no console or no output.
    fn console<'a>(&'a self, node: &'a NodeName) -> BoxFuture<'a, Option<String>> {
        let _ = node;
        async { None }.boxed()
    }
}

/// A node's image and identity. The driver decides how the node gets them (lxc: files in the overlay; qemu: systemd
/// credentials).
#[derive(Debug, Clone)]
pub struct NodeMedia {
    /// The image.
    pub boot: Boot,
    /// The node's host key.
    pub host: KeyPair,
    /// The public key that may log in as root.
    pub authorized: String,
}

/// A node's image in the store: read-only, and shared by all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Boot {
    /// A system container.
    Container {
        /// The unpacked root file system.
        root: Utf8PathBuf,
        /// The pre-imported `/var/lib/containerd`, copied by hard links. None for a load balancer.
        containerd: Option<Utf8PathBuf>,
    },
    /// A virtual machine.
    Machine(MachineImage),
}

impl Boot {
    /// The image of a planned node.
    pub fn of(image: &NodeImage, node: &NodePlan) -> Self {
        match &image.machine {
            Some(machine) => Self::Machine(machine.clone()),
            None => Self::Container {
                root: image.root.clone(),
                containerd: (node.role != NodeRole::LoadBalancer).then(|| image.containerd.clone()),
            },
        }
    }
}

/// A domain's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
#[serde(rename_all = "camelCase")]
pub enum DomainState {
    /// No such domain.
    #[display("undefined")]
    Undefined,
    /// Defined, not running.
    #[display("off")]
    Off,
    /// Running.
    #[display("running")]
    Running,
    /// Running, suspended.
    #[display("paused")]
    Paused,
}

impl DomainState {
    /// Whether the domain has processes, running or suspended.
    pub(super) fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }

    /// Whether a fault can be injected in this state. Only a power cut works on a paused node.
    pub(super) fn allows(self, fault: Fault) -> bool {
        self == Self::Running || (self == Self::Paused && fault == Fault::PowerCut)
    }
}

/// A lifecycle event, as it came from libvirt.
#[derive(Debug, Clone, PartialEq)]
pub struct DomainChange {
    /// The time of arrival.
    pub at: Instant,
    /// The node.
    pub node: NodeName,
    /// libvirt's word: `defined`, `started`, `suspended`, `resumed`, `stopped`, `shutdown`, `crashed`, `undefined`.
    /// A domain is `destroyed` instead of `stopped` if libvirt was asked to end it, or if its emulator was killed.
    pub change: &'static str,
    /// The domain's state that follows from it.
    pub state: DomainState,
}

impl DomainChange {
    /// Broadcasts a change of a node.
    pub fn broadcast(
        listeners: &broadcast::Sender<Self>,
        node: &NodeName,
        change: &'static str,
        state: DomainState,
    ) {
        // There may be no listener.
        let _ = listeners.send(Self {
            at: Instant::now(),
            node: node.clone(),
            change,
            state,
        });
    }
}
