//! An in-memory provider for tests. Nodes are only states, and a listener hears when one starts or stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use camino::Utf8PathBuf;
use futures::FutureExt;
use regent_infra::provider::{
    Answer, Boot, DomainChange, DomainState, Fault, NodeMedia, Provider, ProviderError, Strength,
};
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use tokio::sync::broadcast;

/// A change of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The node was powered on.
    Started,
    /// The node was powered off.
    Ended,
    /// The node's disk was removed.
    Removed,
}

/// Receives the changes of nodes.
type Listener = Box<dyn Fn(&NodeName, Fate) + Send + Sync>;

/// The image of each node's disk.
pub(crate) type Boots = Arc<Mutex<BTreeMap<NodeName, Boot>>>;

/// Nodes that can only be created, started, cut and removed.
#[derive(derive_more::Debug)]
#[debug("Memory({:?})", nodes.lock().unwrap())]
pub(crate) struct Memory {
    nodes: Mutex<BTreeMap<NodeName, (DomainState, u64)>>,
    /// The nodes that can never start again.
    broken: Mutex<BTreeSet<NodeName>>,
    boots: Boots,
    listener: Listener,
    changes: broadcast::Sender<DomainChange>,
}

impl Memory {
    pub(crate) fn new(
        boots: Boots,
        listener: impl Fn(&NodeName, Fate) + Send + Sync + 'static,
    ) -> Self {
        Self {
            nodes: Mutex::default(),
            broken: Mutex::default(),
            boots,
            listener: Box::new(listener),
            changes: broadcast::Sender::new(64),
        }
    }

    fn state(&self, node: &NodeName) -> DomainState {
        let nodes = self.nodes.lock().unwrap();
        nodes
            .get(node)
            .map_or(DomainState::Undefined, |(state, _)| *state)
    }

    /// Stops a node permanently.
    pub(crate) fn break_down(&self, node: &NodeName) {
        self.broken.lock().unwrap().insert(node.clone());
        self.set_state(node, DomainState::Off);
    }

    /// Sets a node's state, and returns whether it changed.
    pub(crate) fn set_state(&self, node: &NodeName, state: DomainState) -> bool {
        let mut nodes = self.nodes.lock().unwrap();
        let entry = nodes
            .entry(node.clone())
            .or_insert((DomainState::Undefined, 0));
        if entry.0 == state {
            return false;
        }
        let runs = state == DomainState::Running;
        *entry = (state, entry.1 + u64::from(runs));
        drop(nodes);
        (self.listener)(node, if runs { Fate::Started } else { Fate::Ended });
        let change = if runs { "started" } else { "stopped" };
        DomainChange::broadcast(&self.changes, node, change, state);
        true
    }
}

impl Provider for Memory {
    fn ensure_network(&self) -> Answer<'_, ()> {
        async { Ok(()) }.boxed()
    }

    fn ensure_node<'a>(&'a self, node: &'a NodePlan, media: &'a NodeMedia) -> Answer<'a, bool> {
        async {
            if self.broken.lock().unwrap().contains(&node.name) {
                return Err(ProviderError::Missing {
                    node: node.name.clone(),
                    action: "start",
                    why: "it has burnt",
                });
            }
            let new = || media.boot.clone();
            let mut boots = self.boots.lock().unwrap();
            boots.entry(node.name.clone()).or_insert_with(new);
            drop(boots);
            Ok(self.set_state(&node.name, DomainState::Running))
        }
        .boxed()
    }

    fn remove_node<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        async {
            self.set_state(node, DomainState::Off);
            self.nodes.lock().unwrap().remove(node);
            self.boots.lock().unwrap().remove(node);
            (self.listener)(node, Fate::Removed);
            Ok(())
        }
        .boxed()
    }

    fn set_aside<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Utf8PathBuf>> {
        async {
            self.remove_node(node).await?;
            Ok(None)
        }
        .boxed()
    }

    fn nodes(&self) -> Answer<'_, Vec<(NodeName, DomainState)>> {
        async {
            let nodes = self.nodes.lock().unwrap();
            let states = nodes
                .iter()
                .map(|(node, (state, _))| (node.clone(), *state));
            Ok(states.collect())
        }
        .boxed()
    }

    fn changes(&self) -> Answer<'_, broadcast::Receiver<DomainChange>> {
        async { Ok(self.changes.subscribe()) }.boxed()
    }

    fn boot_identity<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<String>> {
        async {
            let nodes = self.nodes.lock().unwrap();
            let booted = nodes.get(node);
            let lives = booted.filter(|(state, _)| *state == DomainState::Running);
            Ok(lives.map(|(_, boots)| boots.to_string()))
        }
        .boxed()
    }

    fn boots<'a>(&'a self, node: &'a NodeName) -> Answer<'a, Option<Boot>> {
        async { Ok(self.boots.lock().unwrap().get(node).cloned()) }.boxed()
    }

    fn heal<'a>(&'a self, node: &'a NodeName) -> Answer<'a, ()> {
        async {
            if self.state(node) == DomainState::Off {
                self.set_state(node, DomainState::Running);
            }
            Ok(())
        }
        .boxed()
    }

    fn strength(&self, _: &NodeName, fault: Fault) -> Strength {
        match fault {
            Fault::PowerCut => Strength::Full,
            _ => Strength::Missing("a node in memory can only lose its power"),
        }
    }

    fn inject<'a>(&'a self, node: &'a NodeName, fault: Fault) -> Answer<'a, Instant> {
        async move {
            if let Strength::Missing(why) = self.strength(node, fault) {
                return Err(ProviderError::unsupported(node, fault, why));
            }
            let state = self.state(node);
            if state != DomainState::Running {
                return Err(ProviderError::State {
                    node: node.clone(),
                    state,
                    action: fault.verb(),
                });
            }
            let before = Instant::now();
            self.set_state(node, DomainState::Off);
            Ok(before)
        }
        .boxed()
    }
}
