//! The types in which the catalogue defines a fault.

use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};

use super::{Parameter, Reach};
use crate::provider::Strength;

/// The facts about a fault that do not depend on its argument or on the node.
#[derive(Debug, Clone, Copy)]
pub struct About {
    /// Its name in commands and matrices. Records and evidence store it, so it cannot change.
    pub name: &'static str,
    /// One line for `--help`.
    pub help: &'static str,
    pub parameter: Option<Parameter>,
    pub effect: Effect,
    pub on_server: ServerImpact,
}

/// The state that a node is expected to be in while a fault is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The node is off, and its init process is gone.
    Off,
    /// The node is frozen, and keeps its memory.
    Paused,
    /// The node runs, but has no network.
    Unreachable,
    /// The node runs and is reachable, but impaired.
    Degraded,
    /// The fault is over as soon as it is injected, and the node recovers by itself.
    Momentary,
}

/// What a fault does to the other workloads of an existing server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerImpact {
    /// It affects only Kubernetes.
    NodeOnly,
    /// The server's firewall drops all traffic but regent's SSH connection.
    Unreachable,
    /// It affects everything on a host node's server. It is refused if the server is itself a container.
    WholeServer,
}

/// A fault that commands on the node cause. regent runs the scripts as root over SSH.
pub(super) trait InNodeFault: Send + Sync {
    fn about(&self) -> About;

    /// Describes the node after the injection. Evidence stores this text, and `regent report compare` compares it.
    fn describe(&self, node: &str) -> String;

    /// Whether the fault is unsupported on this node, or weaker than its name.
    fn strength(&self, node: &NodePlan, reach: Reach) -> Strength;

    /// The script that injects the fault. It must not block regent's SSH connection, or undo an earlier fault.
    fn inject(&self, reach: Reach) -> String;

    /// The fault's part of the script that reverts all faults. It cannot depend on the argument.
    fn revert(&self) -> Revert;

    /// A script that prints one integer, for [`proof`](Self::proof).
    fn measure(&self, reach: Reach) -> String;

    /// States what a measurement should show, and returns whether it does.
    fn proof(&self, measured: &Measurement<'_>) -> (String, bool);

    /// Why the rest of the cluster rules the fault out on this node.
    fn unsupported_in(&self, _plan: &Plan, _node: &NodePlan) -> Option<&'static str> {
        None
    }

    /// A check for a requirement that the plan cannot show, such as a kernel module.
    fn trial(&self, _reach: Reach) -> Option<Trial> {
        None
    }

    /// Whether the measurement needs packets to and from the node.
    fn needs_traffic(&self) -> bool {
        false
    }

    /// Whether clients of the load balancer are left with open connections that get no answer.
    fn is_silent(&self) -> bool {
        false
    }

    /// Whether nodes must get the fault one at a time, because each injection changes the next node's trial.
    fn is_serial(&self) -> bool {
        false
    }
}

/// The result of [`InNodeFault::measure`].
pub(super) struct Measurement<'a> {
    pub(super) node: &'a NodeName,
    pub(super) reach: Reach,
    /// The integer that the script printed, or -1.
    pub(super) value: i64,
    /// This machine's Unix time before the script ran.
    pub(super) started: i64,
}

/// A script that changes nothing, and shows whether a node can take a fault.
pub(super) struct Trial {
    pub(super) script: String,
    /// The text in the script's output that means it cannot.
    pub(super) fails_with: &'static str,
    pub(super) reason: &'static str,
}

/// How to undo a fault. Every part must be harmless if the fault is not active.
#[derive(Default)]
pub(super) struct Revert {
    pub(super) stage: Stage,
    /// systemd units to stop.
    pub(super) units: &'static [&'static str],
    /// nftables tables to delete. Their names start with `regent-`, by which the removal of a node on a server finds them.
    pub(super) tables: &'static [&'static str],
    /// Shell lines, which run after the units and tables of all faults are gone.
    pub(super) commands: String,
}

/// The order in which faults are reverted. Services start last, when they have a network, a disk and memory again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    #[default]
    Packets,
    Partitions,
    Processes,
    Clock,
    Disk,
    Memory,
    Services,
}
