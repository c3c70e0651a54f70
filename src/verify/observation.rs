//! What was seen to happen around a fault, on the same time axis as the samples.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::clock::Moment;

/// The stored `change` of a node that a command recreated.
pub(super) const RECREATED: &str = "made anew";

/// Something that was seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Observation {
    /// When it was seen, or stamped by who saw it.
    #[serde(rename = "at_us")]
    pub at: Moment,
    /// How much earlier it may really have been, in milliseconds: the pause between two looks; 0 for what was told
    /// or stamped as it happened.
    pub blur_ms: u32,
    /// What it was.
    pub what: Occurrence,
}

/// What can be seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case", deny_unknown_fields)]
pub enum Occurrence {
    /// A part of the run began.
    Phase {
        /// Which.
        phase: Phase,
    },
    /// A domain changed, as libvirt told. What a command did to the nodes of servers is seen when it has ended.
    Domain {
        /// The node.
        node: String,
        /// libvirt's word for the change, or `made anew`.
        change: String,
        /// Whether the domain runs now.
        running: bool,
    },
    /// The load balancer thinks otherwise of a server, or failed to check it.
    Server {
        /// The server's name in its configuration.
        server: String,
        /// What it thinks now.
        state: ServerState,
        /// Why, in its own words.
        reason: String,
    },
    /// Another load balancer has taken the control plane endpoint's address.
    VirtualIp {
        /// Its node.
        node: String,
    },
    /// The etcd members agree on another leader or term; no leader while there is none.
    Leader {
        /// The node of the leader.
        node: Option<String>,
        /// The raft term.
        term: u64,
    },
    /// An etcd member began or ceased to answer.
    Member {
        /// Its node.
        node: String,
        /// Whether it answers.
        answers: bool,
    },
    /// etcd has other voting members, as a quorum of them says.
    Voters {
        /// Their nodes, in order.
        nodes: Vec<String>,
    },
    /// A lease has another holder.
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
    /// regent began to work on a node, or was done with it, as an annotation of its Node says.
    Work {
        /// The node.
        node: String,
        /// Whether it works on it now.
        under_way: bool,
    },
    /// A pod of the verification's workload came, changed or went.
    Pod {
        /// Its name.
        pod: String,
        /// The node that it is bound to; empty before.
        node: String,
        /// What it is now.
        state: PodState,
    },
}

/// A part of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Load without a fault.
    Baseline,
    /// The command begins that the fault is to strike.
    Command,
    /// The fault.
    Fault,
    /// The fault is being undone.
    Heal,
    /// The node is back.
    Settle,
    /// The command that was run has ended.
    Ended,
    /// The load has ended, the data is checked.
    Check,
}

/// What the load balancer thinks of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// It gets connections.
    Up,
    /// It still gets connections, but a check failed.
    Failing,
    /// It gets none.
    Down,
}

/// What a pod is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PodState {
    /// Not Ready yet, or no longer.
    Waiting,
    /// Ready.
    Ready,
    /// Being deleted.
    Leaving,
    /// Gone.
    Gone,
}

impl Occurrence {
    /// Returns the word for its kind that [`crate::event::Event::Observed`] carries.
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
