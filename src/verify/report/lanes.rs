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

impl Lane {
    pub(super) fn of_states(label: String, states: Vec<State>) -> Self {
        let content = Content::States(states);
        Self { label, content }
    }

    pub(super) fn samples(&self) -> Option<&[Sample]> {
        match &self.content {
            Content::Samples(samples) => Some(samples),
            Content::States(_) => None,
        }
    }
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

impl State {
    /// Adds this state to a lane, where it ends the one before it.
    pub(super) fn append_to(self, states: &mut Vec<Self>) {
        if let Some(last) = states.last_mut() {
            last.to = self.from;
        }
        states.push(self);
    }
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
    let mut lanes = super::checks::lanes(evidence);
    lanes.extend(super::workloads::lanes(evidence));
    let all = evidence.all_samples();
    lanes.extend(Probe::ALL.map(|probe| samples(evidence, &all, probe)));
    lanes.extend(Dependency::ALL.into_iter().map(|of| inside(evidence, of)));
    lanes.extend(super::client_go::lanes(evidence));
    lanes.extend(observed(evidence));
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
    let requests = evidence.inside.iter().filter(|request| request.of == of);
    let samples = requests.map(|request| Sample {
        probe: Probe::NewConnection,
        scheduled: request.start,
        start: request.start,
        end: request.end,
        outcome: match request.outcome.as_str() {
            "good" => Outcome::Good,
            "refused" | "unreachable" => Outcome::Connect,
            other => other.parse().unwrap_or(Outcome::Body),
        },
        server: None,
        resent: false,
    });
    Lane {
        label: format!("from pods: {of}"),
        content: Content::Samples(samples.collect()),
    }
}

/// What a lane of observed states is about, in the order of the timeline.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Topic<'a> {
    Server(&'a str),
    VirtualIp,
    Leader,
    Voters,
    Lease(&'a str),
    Node(&'a str),
    Domain(&'a str),
}

impl Topic<'_> {
    fn label(&self) -> String {
        match self {
            Self::Server(server) => format!("LB server {server}"),
            Self::VirtualIp => "virtual IP".to_owned(),
            Self::Leader => "etcd leader".to_owned(),
            Self::Voters => "etcd members".to_owned(),
            Self::Lease(lease) => format!("lease {lease}"),
            Self::Node(node) => format!("node {node}"),
            Self::Domain(node) => format!("domain {node}"),
        }
    }
}

/// Builds a lane for every observed object. A state lasts until the next change.
fn observed(evidence: &Evidence) -> Vec<Lane> {
    let end = evidence.run.phases.end;
    let mut lanes: BTreeMap<Topic<'_>, Vec<State>> = BTreeMap::new();
    for event in &evidence.events {
        let Some((topic, colour, label)) = change(evidence, &event.what) else {
            continue;
        };
        let at = evidence.run.phases.ms(event.at) / 1e3;
        let blur = match event.blur_ms {
            0 => String::new(),
            ms => format!(" (at most {ms} ms earlier)"),
        };
        let state = State {
            from: event.at,
            to: end.max(event.at),
            colour,
            label,
            title: format!("{at:+.2} s{blur}: {}", event.what),
        };
        state.append_to(lanes.entry(topic).or_default());
    }
    // etcd's members are shown only if they changed.
    lanes.retain(|topic, states| *topic != Topic::Voters || states.len() > 1);
    let lane = |(topic, states): (Topic<'_>, _)| Lane::of_states(topic.label(), states);
    lanes.into_iter().map(lane).collect()
}

/// The lane that an event changes, with the new state's colour and label.
fn change<'a>(evidence: &Evidence, what: &'a Occurrence) -> Option<(Topic<'a>, Colour, String)> {
    let colour_of = |node: &String| node_colour(evidence, node);
    Some(match what {
        Occurrence::Server { server, state, .. } => {
            let (colour, label) = match state {
                ServerState::Up => (Colour::Good, "up"),
                ServerState::Failing => (Colour::Doubtful, "failing"),
                ServerState::Down => (Colour::Bad, "down"),
            };
            (Topic::Server(server), colour, label.to_owned())
        }
        Occurrence::VirtualIp { node } => (Topic::VirtualIp, colour_of(node), node.clone()),
        Occurrence::Leader { node, term } => (
            Topic::Leader,
            node.as_ref().map_or(Colour::Bad, colour_of),
            format!("{} · term {term}", node.as_deref().unwrap_or("none")),
        ),
        Occurrence::Voters { nodes } => match nodes.len() {
            // With two members, losing either loses the quorum.
            2 => (Topic::Voters, Colour::Doubtful, nodes.join(" ")),
            _ => (Topic::Voters, Colour::Good, nodes.join(" ")),
        },
        Occurrence::Lease { lease, holder } => {
            let lease = lease.trim_start_matches("kube-");
            (Topic::Lease(lease), colour_of(holder), holder.clone())
        }
        Occurrence::Node { node, ready } => match ready.as_str() {
            "True" => (Topic::Node(node), Colour::Good, "Ready".to_owned()),
            _ => (Topic::Node(node), Colour::Bad, "NotReady".to_owned()),
        },
        Occurrence::Domain {
            node,
            change,
            running,
        } => {
            let colour = if *running { Colour::Good } else { Colour::Bad };
            (Topic::Domain(node), colour, change.clone())
        }
        _ => return None,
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
        let state = State {
            from: event.at,
            to: evidence.run.phases.end.max(event.at),
            colour: if ready >= wanted {
                Colour::Good
            } else {
                Colour::Doubtful
            },
            label: format!("{ready} of {wanted}"),
            title: event.what.to_string(),
        };
        state.append_to(&mut states);
    }
    states.retain(|state| state.from < state.to);
    Some(Lane::of_states("test pods Ready".to_owned(), states))
}
