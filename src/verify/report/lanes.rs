//! Derives the timeline's lanes from the evidence.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::in_cluster_probes::Dependency;
use crate::ledger::watch_samples;
use crate::observation::{Occurrence, PodState, ServerState};
use crate::sample::{Outcome, Probe, Sample};

/// A row of the timeline.
pub(super) struct Lane {
    pub(super) label: String,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// One mark for each sample.
    Samples(Vec<Sample>),
    /// A sequence of states.
    States(Vec<State>),
}

/// A period in which an object had one state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct State {
    pub(super) from: Moment,
    pub(super) to: Moment,
    pub(super) colour: Colour,
    /// Drawn inside the bar if it fits.
    pub(super) label: String,
    /// The tooltip.
    pub(super) title: String,
}

/// The colour of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Colour {
    Good,
    Doubtful,
    Bad,
    /// Neither good nor bad: the number picks a colour.
    Plain(usize),
}

/// Returns the lanes: the user's checks and workloads, probes, load balancer, etcd, leases, nodes, domains, pods and
/// the host.
pub(super) fn lanes(evidence: &Evidence) -> Vec<Lane> {
    let mut lanes = Vec::from_iter(super::checks::lanes(evidence));
    lanes.extend(super::workloads::lanes(evidence));
    let all = evidence.all_samples();
    lanes.extend(Probe::ALL.map(|probe| samples(evidence, &all, probe)));
    let states = [
        by_key(evidence, server),
        by_key(evidence, holder),
        by_key(evidence, leader),
        changing(by_key(evidence, voters)),
        by_key(evidence, lease),
        by_key(evidence, node),
        by_key(evidence, domain),
    ];
    lanes.extend(Dependency::ALL.into_iter().map(|of| inside(evidence, of)));
    lanes.extend(super::client_go::lanes(evidence));
    lanes.extend(states.into_iter().flatten());
    lanes.extend(pods(evidence));
    lanes.extend(super::host::lane(&evidence.optional.host));
    lanes
}

fn samples(evidence: &Evidence, all: &[Sample], probe: Probe) -> Lane {
    let samples = match probe {
        Probe::Watch => watch_samples(&evidence.history, evidence.run.phases.end),
        _ => {
            let own = all.iter().filter(|sample| sample.probe == probe);
            own.copied().collect()
        }
    };
    Lane {
        label: probe.title().to_owned(),
        content: Content::Samples(samples),
    }
}

/// One lane with the requests of the probe pods on all nodes that were not hit.
fn inside(evidence: &Evidence, of: Dependency) -> Lane {
    let asked = evidence.inside.iter().filter(|asked| asked.of == of);
    let samples = asked.map(|asked| Sample {
        probe: Probe::NewConnection,
        scheduled: asked.start,
        start: asked.start,
        end: asked.end,
        outcome: match asked.outcome.as_str() {
            "good" => Outcome::Good,
            "refused" | "unreachable" => Outcome::Connect,
            other => other.parse().unwrap_or(Outcome::Body),
        },
        server: None,
    });
    Lane {
        label: format!("from pods: {of}"),
        content: Content::Samples(samples.collect()),
    }
}

/// A state change: the lane's label and the new state.
struct StateChange {
    lane: String,
    colour: Colour,
    label: String,
}

/// Builds a lane for every object whose changes `read` extracts. A state lasts until the next change.
fn by_key(
    evidence: &Evidence,
    read: impl Fn(&Evidence, &Occurrence) -> Option<StateChange>,
) -> Vec<Lane> {
    let end = evidence.run.phases.end;
    let mut lanes: BTreeMap<String, Vec<State>> = BTreeMap::new();
    for event in &evidence.events {
        let Some(change) = read(evidence, &event.what) else {
            continue;
        };
        let states = lanes.entry(change.lane).or_default();
        if let Some(last) = states.last_mut() {
            last.to = event.at;
        }
        let at = event.at.millis_from(evidence.run.phases.origin()) / 1e3;
        let blur = match event.blur_ms {
            0 => String::new(),
            ms => format!(" (at most {ms} ms earlier)"),
        };
        states.push(State {
            from: event.at,
            to: end.max(event.at),
            colour: change.colour,
            label: change.label,
            title: format!("{at:+.2} s{blur}: {}", event.what),
        });
    }
    let lane = |(label, states)| Lane {
        label,
        content: Content::States(states),
    };
    lanes.into_iter().map(lane).collect()
}

fn server(_: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::Server { server, state, .. } = what else {
        return None;
    };
    let (colour, label) = match state {
        ServerState::Up => (Colour::Good, "up"),
        ServerState::Failing => (Colour::Doubtful, "failing"),
        ServerState::Down => (Colour::Bad, "down"),
    };
    Some(StateChange {
        lane: format!("LB server {server}"),
        colour,
        label: label.to_owned(),
    })
}

fn holder(evidence: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::VirtualIp { node } = what else {
        return None;
    };
    Some(StateChange {
        lane: "virtual IP".to_owned(),
        colour: node_colour(evidence, node),
        label: node.clone(),
    })
}

fn leader(evidence: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::Leader { node, term } = what else {
        return None;
    };
    Some(StateChange {
        lane: "etcd leader".to_owned(),
        colour: node
            .as_ref()
            .map_or(Colour::Bad, |node| node_colour(evidence, node)),
        label: format!("{} · term {term}", node.as_deref().unwrap_or("none")),
    })
}

fn voters(_: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::Voters { nodes } = what else {
        return None;
    };
    // With two members, losing either loses the quorum.
    let colour = match nodes.len() {
        2 => Colour::Doubtful,
        _ => Colour::Good,
    };
    Some(StateChange {
        lane: "etcd members".to_owned(),
        colour,
        label: nodes.join(" "),
    })
}

/// Keeps only the lanes with more than one state.
fn changing(mut lanes: Vec<Lane>) -> Vec<Lane> {
    lanes.retain(|lane| matches!(&lane.content, Content::States(states) if states.len() > 1));
    lanes
}

fn lease(evidence: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::Lease { lease, holder } = what else {
        return None;
    };
    Some(StateChange {
        lane: format!("lease {}", lease.trim_start_matches("kube-")),
        colour: node_colour(evidence, holder),
        label: holder.clone(),
    })
}

fn node(_: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::Node { node, ready } = what else {
        return None;
    };
    let (colour, label) = if ready == "True" {
        (Colour::Good, "Ready")
    } else {
        (Colour::Bad, "NotReady")
    };
    Some(StateChange {
        lane: format!("node {node}"),
        colour,
        label: label.to_owned(),
    })
}

fn domain(_: &Evidence, what: &Occurrence) -> Option<StateChange> {
    let Occurrence::Domain {
        node,
        change,
        running,
    } = what
    else {
        return None;
    };
    Some(StateChange {
        lane: format!("domain {node}"),
        colour: if *running { Colour::Good } else { Colour::Bad },
        label: change.clone(),
    })
}

/// Gives each node its own colour, the same in every lane.
fn node_colour(evidence: &Evidence, node: &str) -> Colour {
    let mut nodes = BTreeSet::new();
    for event in &evidence.events {
        match &event.what {
            Occurrence::Leader {
                node: Some(name), ..
            }
            | Occurrence::Lease { holder: name, .. }
            | Occurrence::VirtualIp { node: name } => {
                nodes.insert(name.as_str());
            }
            _ => {}
        }
    }
    Colour::Plain(nodes.iter().position(|name| *name == node).unwrap_or(0))
}

/// One lane with the number of Ready pods of the workload.
fn pods(evidence: &Evidence) -> Option<Lane> {
    let wanted = evidence.run.workload.as_ref()?.replicas as usize;
    let mut now: BTreeMap<&str, PodState> = BTreeMap::new();
    let mut states: Vec<State> = Vec::new();
    for event in &evidence.events {
        let Occurrence::Pod { pod, state, .. } = &event.what else {
            continue;
        };
        now.insert(pod, *state);
        let ready = now
            .values()
            .filter(|state| **state == PodState::Ready)
            .count();
        if let Some(last) = states.last_mut() {
            last.to = event.at;
        }
        states.push(State {
            from: event.at,
            to: evidence.run.phases.end.max(event.at),
            colour: if ready >= wanted {
                Colour::Good
            } else {
                Colour::Doubtful
            },
            label: format!("{ready} of {wanted}"),
            title: event.what.to_string(),
        });
    }
    states.retain(|state| state.from < state.to);
    Some(Lane {
        label: "test pods Ready".to_owned(),
        content: Content::States(states),
    })
}
