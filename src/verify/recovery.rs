//! Computes the cluster's detection and recovery times from the observations.

use std::collections::BTreeMap;

use regent_model::name::NodeName;
use serde::{Deserialize, Serialize};

use super::clock::{Moment, millis};
use super::evidence::RunRecord;
use super::observation::{Observation, Occurrence, PodState, ServerState};

/// The cluster's reaction times in milliseconds from the fault, or from the start of healing for `node_ready_ms` and
/// `node_serving_ms`. None for an event that was not observed.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Recovery {
    /// The load balancer marked the node's API server down.
    pub server_down_ms: Option<f64>,
    /// Another load balancer took over the virtual IP.
    #[serde(default)]
    pub endpoint_ms: Option<f64>,
    /// etcd elected another leader.
    pub leader_ms: Option<f64>,
    /// Every lease that the node held had moved to another node.
    pub leases_ms: Option<f64>,
    /// The node was no longer Ready.
    pub not_ready_ms: Option<f64>,
    /// Every pod of the workload on the node was being deleted.
    pub evicted_ms: Option<f64>,
    /// The workload's full number of pods was Ready on other nodes.
    pub pods_elsewhere_ms: Option<f64>,
    /// The node was Ready again after it was started.
    pub node_ready_ms: Option<f64>,
    /// The node's API server, etcd member or load balancer served again.
    #[serde(default)]
    pub node_serving_ms: Option<f64>,
}

impl Recovery {
    /// Returns the name and time of each observed event. The names are also values in a series' JSON.
    pub(super) fn observed(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let times = [
            ("load balancer took it out", self.server_down_ms),
            ("endpoint's address taken over", self.endpoint_ms),
            ("new etcd leader", self.leader_ms),
            ("leases moved", self.leases_ms),
            ("NotReady", self.not_ready_ms),
            ("pods evicted", self.evicted_ms),
            ("pods Ready elsewhere", self.pods_elsewhere_ms),
            ("node Ready again after its start", self.node_ready_ms),
            ("node serves again after its start", self.node_serving_ms),
        ];
        let observed = times.into_iter();
        observed.filter_map(|(what, ms)| Some((what, ms?)))
    }
}

/// Derives the reaction times from the observations. Events after healing starts are ignored, except for the node's
/// return.
pub fn recovery(run: &RunRecord, events: &[Observation]) -> Recovery {
    let (Some(fault), Some(node)) = (run.phases.fault, run.fault.node.as_ref()) else {
        return Recovery::default();
    };
    let node = node.as_str();
    let until = run.phases.heal.unwrap_or(run.phases.end);
    let from_fault = |at: Moment| millis(at.since(fault));
    let after: Vec<_> = events
        .iter()
        .filter(|event| fault <= event.at && event.at < until)
        .collect();
    let first = |wanted: &dyn Fn(&Occurrence) -> bool| {
        let found = after.iter().find(|event| wanted(&event.what))?;
        Some(from_fault(found.at))
    };
    // A leader that only responds late keeps its term, so require a newer term.
    let elected = events.iter().filter(|event| event.at < fault);
    let elected = elected.filter_map(|event| match event.what {
        Occurrence::Leader { term, .. } => Some(term),
        _ => None,
    });
    let elected = elected.max().unwrap_or(0);
    let replicas = run.workload.as_ref().map(|workload| workload.replicas);
    let pods = replicas.map(|replicas| Pods::new(node, replicas));
    let healed = run.phases.heal;
    let from_heal = |at: Option<Moment>| Some(millis(at?.since(healed?)));
    Recovery {
        server_down_ms: first(
            &|what| matches!(what, Occurrence::Server { server, state: ServerState::Down, .. } if server == node),
        ),
        endpoint_ms: first(
            &|what| matches!(what, Occurrence::VirtualIp { node: holder } if holder != node),
        ),
        leader_ms: first(
            &|what| matches!(what, Occurrence::Leader { node: Some(leader), term } if leader != node && *term > elected),
        ),
        leases_ms: leases_moved(events, node, fault, until).map(from_fault),
        not_ready_ms: first(
            &|what| matches!(what, Occurrence::Node { node: name, ready } if name == node && ready != "True"),
        ),
        evicted_ms: pods
            .as_ref()
            .and_then(|p| p.moment(events, fault, until, Pods::evicted))
            .map(from_fault),
        pods_elsewhere_ms: pods
            .as_ref()
            .and_then(|p| p.moment(events, fault, until, Pods::elsewhere))
            .map(from_fault),
        node_ready_ms: from_heal(run.phases.ready),
        node_serving_ms: from_heal(run.phases.serving),
    }
}

/// Returns when the last of the leases that `node` held at the fault had another holder; none if it held none or
/// one of them did not move.
fn leases_moved(
    events: &[Observation],
    node: &str,
    fault: Moment,
    until: Moment,
) -> Option<Moment> {
    let mut holders = BTreeMap::new();
    let mut moved = BTreeMap::new();
    for event in events.iter().filter(|event| event.at < until) {
        let Occurrence::Lease { lease, holder } = &event.what else {
            continue;
        };
        if event.at < fault {
            holders.insert(lease, holder);
        } else if holders.get(lease).is_some_and(|held| *held == node) && holder != node {
            moved.entry(lease).or_insert(event.at);
        }
    }
    let held = holders.values().filter(|holder| **holder == node).count();
    if held == 0 || moved.len() < held {
        return None;
    }
    moved.into_values().max()
}

/// Whether the node has a Ready pod of the workload, according to the latest observations.
pub(super) fn hosts_pods(events: &[Observation], node: &NodeName) -> bool {
    let mut now = BTreeMap::new();
    for event in events {
        if let Occurrence::Pod { pod, node, state } = &event.what {
            now.insert(pod, (node, state));
        }
    }
    let mut there = now.into_values();
    there.any(|(on, state)| on == node.as_str() && *state == PodState::Ready)
}

/// The state of the workload's pods at one moment.
struct Pods<'a> {
    lost: &'a str,
    replicas: u32,
    now: BTreeMap<&'a str, (&'a str, PodState)>,
}

impl<'a> Pods<'a> {
    fn new(lost: &'a str, replicas: u32) -> Self {
        Self {
            lost,
            replicas,
            now: BTreeMap::new(),
        }
    }

    /// Returns the first moment from the fault on at which `wanted` holds.
    fn moment(
        &self,
        events: &'a [Observation],
        fault: Moment,
        until: Moment,
        wanted: impl Fn(&Self) -> bool,
    ) -> Option<Moment> {
        let mut pods = Self::new(self.lost, self.replicas);
        for event in events.iter().filter(|event| event.at < until) {
            let Occurrence::Pod { pod, node, state } = &event.what else {
                continue;
            };
            pods.now.insert(pod, (node, *state));
            if event.at >= fault && wanted(&pods) {
                return Some(event.at);
            }
        }
        None
    }

    fn evicted(&self) -> bool {
        let on_lost = || self.now.values().filter(|(node, _)| *node == self.lost);
        let leaves = |state: &PodState| matches!(state, PodState::Leaving | PodState::Gone);
        on_lost().count() > 0 && on_lost().all(|(_, state)| leaves(state))
    }

    fn elsewhere(&self) -> bool {
        let ready = self
            .now
            .values()
            .filter(|(node, state)| *node != self.lost && *state == PodState::Ready);
        ready.count() >= self.replicas as usize
    }
}
