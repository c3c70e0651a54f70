//! Chooses the node on which a check's connections start, and tells a failure of that node from one of the application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use regent_infra::node::{Node, Tunnel};
use regent_model::event::chain;
use regent_model::name::NodeName;

use super::record::{Failure, UNOBSERVED};
use super::route::{Resolver, Route};
use crate::clock::Moment;
use crate::observation::{Observation, Occurrence};
use crate::observe::Recorder;

/// After a failed attempt, its node has this long to show that it is alive.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for a new SSH connection, which on a server includes a login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time after a node's return in which its kube-proxy may still lack rules.
const WARM_UP: Duration = Duration::from_secs(10);

/// The nodes from which checks can connect. All checks share one SSH connection to each node that is in use.
pub(super) struct Vantages {
    /// In order of preference.
    nodes: Vec<Vantage>,
    resolver: Resolver,
    recorder: Recorder,
    state: Mutex<State>,
}

struct Vantage {
    node: Node,
    tunnel: tokio::sync::Mutex<Option<Arc<Tunnel>>>,
}

#[derive(Default)]
struct State {
    /// The nodes that the fault hits.
    hit: BTreeSet<NodeName>,
    /// When each node last failed to serve an attempt.
    lost: BTreeMap<NodeName, Moment>,
}

/// What the run's observers know about a node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Condition {
    /// Whether it is stopped, NotReady, or being changed by regent.
    is_disturbed: bool,
    /// When it last was.
    disturbed_at: Option<Moment>,
}

impl Condition {
    fn of(name: &NodeName, events: &[Observation]) -> Self {
        let (mut causes, mut disturbed_at) = ([false; 3], None);
        for event in events {
            let (node, cause, applies) = match &event.what {
                Occurrence::Domain { node, running, .. } => (node, 0, !running),
                Occurrence::Node { node, ready } => (node, 1, ready != "True"),
                Occurrence::Work { node, under_way } => (node, 2, *under_way),
                _ => continue,
            };
            if node == name.as_str() {
                let applied = std::mem::replace(&mut causes[cause], applies);
                if applied || applies {
                    disturbed_at = disturbed_at.max(Some(event.at));
                }
            }
        }
        Self {
            is_disturbed: causes.contains(&true),
            disturbed_at,
        }
    }
}

impl Vantages {
    pub(super) fn new(nodes: Vec<Node>, resolver: Resolver, recorder: Recorder) -> Self {
        let vantage = |node| Vantage {
            node,
            tunnel: tokio::sync::Mutex::new(None),
        };
        Self {
            nodes: nodes.into_iter().map(vantage).collect(),
            resolver,
            recorder,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn condition(&self, name: &NodeName) -> Condition {
        self.recorder.read(|events| Condition::of(name, events))
    }

    /// Sets the nodes that must not be used.
    pub(super) fn exclude(&self, hit: BTreeSet<NodeName>) {
        self.state().hit = hit;
    }

    /// The best node among `allowed`: one that is not hit, and that has been without trouble for the longest time.
    fn choose(&self, allowed: &[NodeName]) -> Option<&Vantage> {
        let state = self.state();
        let usable = self.nodes.iter().filter(|vantage| {
            let name = vantage.node.name();
            allowed.contains(name) && !state.hit.contains(name)
        });
        usable.min_by_key(|vantage| {
            let name = vantage.node.name();
            let (condition, lost) = (self.condition(name), state.lost.get(name).copied());
            (condition.is_disturbed, condition.disturbed_at.max(lost))
        })
    }

    /// The name of the node that the next attempt would use.
    pub(super) fn current(&self, allowed: &[NodeName]) -> Option<&NodeName> {
        self.choose(allowed).map(|vantage| vantage.node.name())
    }

    /// Returns the route through the best of the `allowed` nodes, and connects to it if necessary.
    pub(super) async fn route(&self, allowed: &[NodeName]) -> Result<Route, Failure> {
        let vantage = self.choose(allowed).ok_or_else(|| {
            let why =
                "the fault hits every node that could run it; use `from: host`, or another target";
            Failure::new(UNOBSERVED, why)
        })?;
        let name = vantage.node.name();
        let connect = async {
            let mut slot = vantage.tunnel.lock().await;
            if let Some(tunnel) = slot.as_ref().filter(|tunnel| !tunnel.is_spent()) {
                return Ok(Arc::clone(tunnel));
            }
            match vantage.node.tunnel().await {
                Ok(tunnel) => Ok(Arc::clone(slot.insert(Arc::new(tunnel)))),
                Err(error) => Err(chain(&error)),
            }
        };
        let connected = node_time::timeout(CONNECT_TIMEOUT, connect).await;
        match connected.unwrap_or_else(|_| Err(format!("{name} does not answer on SSH"))) {
            Ok(tunnel) => Ok(Route::Node {
                name: name.clone(),
                tunnel,
                resolver: self.resolver.clone(),
            }),
            Err(why) => {
                self.mark_lost(name);
                Err(Failure::new(UNOBSERVED, why))
            }
        }
    }

    fn mark_lost(&self, name: &NodeName) {
        let now = self.recorder.clock.now();
        self.state().lost.insert(name.clone(), now);
    }

    /// Returns the failure of an attempt that began at `start`, or makes it unobserved if its node may have caused it.
    pub(super) async fn attribute(
        &self,
        route: &Route,
        start: Moment,
        failure: Failure,
    ) -> Failure {
        let Route::Node { name, tunnel, .. } = route else {
            return failure;
        };
        if !failure.is_observed() {
            self.mark_lost(name);
            return failure;
        }
        let unobserved = |why: &str| Failure::new(UNOBSERVED, format!("{name} {why}"));
        if !tunnel.answers(PING_TIMEOUT).await {
            self.mark_lost(name);
            self.discard(tunnel);
            return unobserved("stopped answering on SSH");
        }
        let condition = self.condition(name);
        let is_recent = |at: Moment| at.after(WARM_UP) > start;
        if condition.is_disturbed || condition.disturbed_at.is_some_and(is_recent) {
            return unobserved("was NotReady or being changed, and no better node was left");
        }
        if self.state().hit.contains(name) {
            return unobserved("was hit by the fault");
        }
        failure
    }

    /// Makes the next attempt on a tunnel's node connect again.
    fn discard(&self, dead: &Arc<Tunnel>) {
        for vantage in &self.nodes {
            // A locked slot is being replaced already.
            if let Ok(mut slot) = vantage.tunnel.try_lock() {
                slot.take_if(|tunnel| Arc::ptr_eq(tunnel, dead));
            }
        }
    }
}
