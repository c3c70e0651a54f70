//! Cluster events during a run, on the same time axis as the samples.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::clock::Moment;

/// The stored `change` of a node that a command recreated.
pub(super) const RECREATED: &str = "made anew";

/// An event and its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Observation {
    /// When regent observed the event, or the timestamp from its source.
    #[serde(rename = "at_us")]
    pub at: Moment,
    /// How much earlier the event may have happened, in milliseconds. This is the polling interval, or 0 for an event
    /// with an exact time.
    pub blur_ms: u32,
    /// The event.
    pub what: Occurrence,
}

/// The kinds of event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case", deny_unknown_fields)]
pub enum Occurrence {
    /// A phase of the run started.
    Phase {
        /// The phase.
        phase: Phase,
    },
    /// libvirt reported a domain change. Changes that a command makes to nodes on servers are recorded when it ends.
    Domain {
        /// The node.
        node: String,
        /// libvirt's name for the change, or `made anew` for a recreated node.
        change: String,
        /// Whether the domain runs now.
        running: bool,
    },
    /// The load balancer changed a server's state, or a health check failed.
    Server {
        /// The server's name in its configuration.
        server: String,
        /// The new state.
        state: ServerState,
        /// The load balancer's own message.
        reason: String,
    },
    /// A load balancer took over the virtual IP.
    VirtualIp {
        /// Its node.
        node: String,
    },
    /// etcd's leader or term changed. There is no leader during an election.
    Leader {
        /// The node of the leader.
        node: Option<String>,
        /// The raft term.
        term: u64,
    },
    /// An etcd member started or stopped responding.
    Member {
        /// Its node.
        node: String,
        /// Whether it responds.
        answers: bool,
    },
    /// etcd's voting members changed, according to a quorum.
    Voters {
        /// Their nodes, in order.
        nodes: Vec<String>,
    },
    /// A lease changed its holder.
    Lease {
        /// Its name in `kube-system`.
        lease: String,
        /// The node of the holder.
        holder: String,
    },
    /// A node's condition `Ready` changed.
    Node {
        /// Its name.
        node: String,
        /// `True`, `False` or `Unknown`.
        ready: String,
    },
    /// regent started or finished work on a node, according to an annotation on the Node.
    Work {
        /// The node.
        node: String,
        /// Whether the work is in progress.
        under_way: bool,
    },
    /// A test pod was created, changed or deleted.
    Pod {
        /// Its name.
        pod: String,
        /// Its node; empty until it is scheduled.
        node: String,
        /// Its new state.
        state: PodState,
    },
}

/// A phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Load without a fault.
    Baseline,
    /// The command that runs during the fault starts.
    Command,
    /// The fault.
    Fault,
    /// The fault is being reverted.
    Heal,
    /// The node is back.
    Settle,
    /// The command has ended.
    Ended,
    /// The load has ended, and the data is being checked.
    Check,
}

/// A server's state in the load balancer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// It gets connections.
    Up,
    /// It still gets connections, but a check failed.
    Failing,
    /// It gets no connections.
    Down,
}

/// A pod's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PodState {
    /// Not Ready yet, or no longer.
    Waiting,
    /// Ready.
    Ready,
    /// Being deleted.
    Leaving,
    /// Deleted.
    Gone,
}

impl Occurrence {
    /// Returns the event's subject for [`regent_model::event::Event::Observed`].
    pub fn subject(&self) -> &'static str {
        match self {
            Self::Phase { .. } => "fault",
            Self::Domain { .. } => "domain",
            Self::Server { .. } | Self::VirtualIp { .. } => "loadBalancer",
            Self::Leader { .. } | Self::Member { .. } | Self::Voters { .. } => "etcd",
            Self::Lease { .. } => "lease",
            Self::Node { .. } | Self::Work { .. } => "node",
            Self::Pod { .. } => "pod",
        }
    }
}

impl fmt::Display for Occurrence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Phase { phase } => f.write_str(match phase {
                Phase::Baseline => "load started",
                Phase::Command => "command started",
                Phase::Fault => "fault",
                Phase::Heal => "healing",
                Phase::Settle => "node is back",
                Phase::Ended => "command ended",
                Phase::Check => "load ended, checking the data",
            }),
            Self::Domain { node, change, .. } if change == RECREATED => {
                write!(f, "{node} recreated")
            }
            Self::Domain { node, change, .. } => write!(f, "{node} {change}"),
            Self::Server {
                server,
                state,
                reason,
            } => {
                let state = match state {
                    ServerState::Up => "up",
                    ServerState::Failing => "failing",
                    ServerState::Down => "down",
                };
                write!(f, "{server} {state}: {reason}")
            }
            Self::VirtualIp { node } => write!(f, "{node} holds the virtual IP"),
            Self::Leader {
                node: Some(node),
                term,
            } => write!(f, "{node} is the leader in term {term}"),
            Self::Leader { node: None, term } => write!(f, "no leader in term {term}"),
            Self::Member { node, answers } => {
                let verb = if *answers {
                    "responds"
                } else {
                    "does not respond"
                };
                write!(f, "member {node} {verb}")
            }
            Self::Voters { nodes } => write!(f, "voting members: {}", nodes.join(", ")),
            Self::Lease { lease, holder } => write!(f, "{lease} held by {holder}"),
            Self::Node { node, ready } => write!(f, "{node} Ready={ready}"),
            Self::Work { node, under_way } => match under_way {
                true => write!(f, "regent started work on {node}"),
                false => write!(f, "regent finished work on {node}"),
            },
            Self::Pod { pod, node, state } => {
                let state = match state {
                    PodState::Waiting => "waiting",
                    PodState::Ready => "Ready",
                    PodState::Leaving => "terminating",
                    PodState::Gone => "deleted",
                };
                write!(f, "{pod} on {node}: {state}")
            }
        }
    }
}
