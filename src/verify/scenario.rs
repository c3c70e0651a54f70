//! A scenario: the fault or command of a run, its target, and its timing.

use std::str::FromStr;
use std::time::Duration;

use regent_infra::fault;
use regent_infra::provider;
use regent_model::config::Limit;
use regent_model::name::{NameError, NodeName};
use regent_model::redact::MASK;
use serde::{Deserialize, Serialize};

use super::object_target::ObjectTarget;
use super::operation::shorten_command;

/// The name of [`Fault::RestartLoadBalancer`] in commands, matrices and messages.
pub const RESTART: &str = "restart-load-balancer";

/// Its name in evidence, baselines and `matrix.json`. Commands and matrices accept it too.
pub(crate) const RESTART_STORED: &str = "restart";

/// Five requests of each probe, at the lowest rate.
const SHORTEST_HOLD: Duration = Duration::from_secs(1);

/// The in-cluster probes log their samples, and the kubelet keeps 50 MB of logs: about four and a half hours.
const LONGEST_HOLD: Duration = Duration::from_secs(4 * 3600);

/// Checks the time for which a fault is held.
///
/// # Errors
/// If the probes could miss the fault, or the in-cluster samples from before it would be gone at its end.
pub fn checked_hold(hold: Duration) -> Result<Duration, String> {
    if hold < SHORTEST_HOLD {
        return Err(
            "a fault must be held for at least 1 s: the probes could miss a shorter one".to_owned(),
        );
    }
    match hold <= LONGEST_HOLD {
        true => Ok(hold),
        false => Err(
            "a fault can be held for four hours at most (14400 s): nodes do not keep the in-cluster probes' logs for longer"
                .to_owned(),
        ),
    }
}

/// A fault, its duration, and the load around it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scenario {
    /// The fault or command.
    pub fault: Fault,
    /// The duration of the load before the fault. It shows that the cluster is healthy, and gives reference figures.
    pub baseline: Duration,
    /// The time until the fault is reverted. It does not apply to a lost worker: see [`Scenario::new`].
    pub hold: Duration,
    /// Whether the fault is reverted. If not, the run ends after `hold`.
    pub heal: bool,
    /// The duration of the load after the node is back.
    pub settle: Duration,
    /// Requests per second of each probe. `None` chooses the highest rate that this machine sustains.
    pub rate_hz: Option<u32>,
    /// Whether the probes take extra samples around the fault.
    pub dense: bool,
}

impl Scenario {
    /// A scenario with the default timing.
    ///
    /// A hold of 30 s outlasts the control plane's leases and the `kubernetes` Service's (15 s); the verdict names longer
    /// timers. A lost worker is held until its pods are Ready elsewhere, or well past their budget.
    pub fn new(fault: Fault) -> Self {
        let hold = match &fault {
            Fault::Node { .. } => 30,
            Fault::RestartLoadBalancer => 10,
            Fault::Command(_) => 0,
        };
        Self {
            fault,
            baseline: Duration::from_secs(5),
            hold: Duration::from_secs(hold),
            heal: true,
            settle: Duration::from_secs(5),
            rate_hz: None,
            dense: true,
        }
    }

    /// A power cut.
    pub fn power_cut(target: Target) -> Self {
        Self::new(Fault::Node {
            fault: fault::Fault::Outside(provider::Fault::PowerCut),
            target,
        })
    }

    /// A kill. Unlike in a power cut, a container's peers see their connections close.
    pub fn kill(target: Target) -> Self {
        Self::new(Fault::Node {
            fault: fault::Fault::Outside(provider::Fault::Kill),
            target,
        })
    }

    /// The fault's name as evidence stores it: a name from the catalogue, `restart` or `during`.
    pub fn kind(&self) -> &'static str {
        match &self.fault {
            Fault::RestartLoadBalancer => RESTART_STORED,
            Fault::Command(_) => "during",
            Fault::Node { fault, .. } => fault.name(),
        }
    }

    /// The target as the user writes it, or the command.
    pub fn target(&self) -> String {
        match &self.fault {
            Fault::RestartLoadBalancer => "load-balancer".to_owned(),
            Fault::Command(command) => command.clone(),
            Fault::Node { target, .. } => target.to_string(),
        }
    }

    /// The pods or the Lease whose node the fault hits, if the target names any.
    pub fn object(&self) -> Option<&ObjectTarget> {
        match self.fault.target()? {
            Target::NodeOf(object) => Some(object),
            _ => None,
        }
    }

    /// The fault with its argument and hold where they differ from the defaults, such as `packet-loss 30%` or
    /// `pause (5s)`. Baselines store this text.
    pub fn fault_description(&self) -> String {
        let what = match &self.fault {
            Fault::Node { fault, .. } => fault.to_string(),
            Fault::RestartLoadBalancer | Fault::Command(_) => self.kind().to_owned(),
        };
        what + &self.length()
    }

    /// Like [`fault_description`](Self::fault_description), with the name that users see.
    pub(super) fn fault_label(&self) -> String {
        match self.fault {
            Fault::RestartLoadBalancer => format!("{RESTART}{}", self.length()),
            Fault::Node { .. } | Fault::Command(_) => self.fault_description(),
        }
    }

    /// Like [`words`](Self::words), with the name that users see.
    pub fn label(&self) -> String {
        match self.fault {
            Fault::RestartLoadBalancer => self.fault_label(),
            Fault::Node { .. } | Fault::Command(_) => self.words(),
        }
    }

    /// The hold as a suffix, such as ` (5s)`. It is empty for the default hold and for a command.
    pub(super) fn length(&self) -> String {
        let usual = Self::new(self.fault.clone()).hold;
        match matches!(self.fault, Fault::Command(_)) || self.hold == usual {
            true => String::new(),
            false => format!(" ({})", Limit(self.hold)),
        }
    }

    /// Describes the intent: `power-cut of etcd-leader`, or the command. The evidence says what really happened.
    pub fn words(&self) -> String {
        match &self.fault {
            Fault::Command(command) => format!("`{}`", shorten_command(command)),
            Fault::Node { .. } | Fault::RestartLoadBalancer => {
                format!("{} of {}", self.fault_description(), self.target())
            }
        }
    }

    /// A name for files, such as `power-cut-etcd-leader` or `during-regent-up`.
    pub fn slug(&self) -> String {
        if let Some(object) = self.object() {
            return format!("{}-{}", self.kind(), object.slug());
        }
        let target = self.target().replace(MASK, "");
        // Keep a command's first words, a path's last part, and only characters that are safe in a file name.
        let word = |word: &str| -> String {
            let last = word.rsplit('/').next().unwrap_or_default();
            let fit = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
            last.chars().filter(fit).collect()
        };
        let words = target.split_whitespace().take(4).map(word);
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        format!("{}-{}", self.kind(), words.join("-"))
    }

    /// A restart of the load balancer's service.
    pub fn restart_load_balancer() -> Self {
        Self::new(Fault::RestartLoadBalancer)
    }
}

impl Default for Scenario {
    /// A power cut of the etcd leader's node.
    fn default() -> Self {
        Self::power_cut(Target::EtcdLeader)
    }
}

/// The disruption of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// A fault is injected into nodes.
    Node {
        /// The fault.
        fault: fault::Fault,
        /// The nodes.
        target: Target,
    },
    /// haproxy restarts, which closes every connection and briefly refuses new ones.
    RestartLoadBalancer,
    /// A shell command runs. This is its text without secrets.
    Command(String),
}

impl Fault {
    /// The target, if the fault is injected into nodes.
    pub(super) fn target(&self) -> Option<&Target> {
        match self {
            Self::Node { target, .. } => Some(target),
            Self::RestartLoadBalancer | Self::Command(_) => None,
        }
    }
}

/// The nodes that a fault is injected into. A role is written in kebab case, such as `etcd-leader`, and is resolved just
/// before the fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The node of the etcd leader.
    #[display("etcd-leader")]
    EtcdLeader,
    /// The first node with an etcd member that is not the leader.
    #[display("etcd-follower")]
    EtcdFollower,
    /// Enough etcd members at once to lose quorum, including the leader.
    #[display("etcd-quorum")]
    EtcdQuorum,
    /// All control-plane nodes at once.
    #[display("control-plane")]
    ControlPlane,
    /// All nodes of a lab at once, as if their host failed.
    #[display("host")]
    Host,
    /// The control-plane node whose controller manager holds the lease.
    #[display("controller-manager-leader")]
    ControllerManagerLeader,
    /// The control-plane node with the most open connections from the load balancer.
    #[display("busiest-api-server")]
    BusiestApiServer,
    /// The worker that runs the most of the test's pods. The first wins a tie.
    #[display("any-worker")]
    AnyWorker,
    /// The load balancer that holds the control plane endpoint's address.
    #[display("virtual-ip-holder")]
    VirtualIpHolder,
    /// The first load balancer that does not hold it.
    #[display("virtual-ip-standby")]
    VirtualIpStandby,
    /// The node of this name.
    Node(NodeName),
    /// The node of a pod or of a Lease's holder: `pod:NAMESPACE/SELECTOR` or `lease:NAMESPACE/NAME`.
    NodeOf(ObjectTarget),
}

impl Target {
    /// Whether the target is a role that no worker can have.
    pub(super) fn spares_workers(&self) -> bool {
        match self {
            Self::EtcdLeader
            | Self::EtcdFollower
            | Self::EtcdQuorum
            | Self::ControlPlane
            | Self::ControllerManagerLeader
            | Self::BusiestApiServer
            | Self::VirtualIpHolder
            | Self::VirtualIpStandby => true,
            Self::AnyWorker | Self::Host | Self::Node(_) | Self::NodeOf(_) => false,
        }
    }
}

impl FromStr for Target {
    type Err = NameError;
    fn from_str(word: &str) -> Result<Self, NameError> {
        Ok(match word {
            "etcd-leader" => Self::EtcdLeader,
            "etcd-follower" => Self::EtcdFollower,
            "etcd-quorum" => Self::EtcdQuorum,
            "control-plane" => Self::ControlPlane,
            "host" => Self::Host,
            "controller-manager-leader" => Self::ControllerManagerLeader,
            "busiest-api-server" => Self::BusiestApiServer,
            "any-worker" => Self::AnyWorker,
            "virtual-ip-holder" => Self::VirtualIpHolder,
            "virtual-ip-standby" => Self::VirtualIpStandby,
            object if ObjectTarget::looks_like_object_target(object) => {
                Self::NodeOf(ObjectTarget::parse(object)?)
            }
            name => Self::Node(name.parse()?),
        })
    }
}

regent_model::string_conversions!(Target);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_named_after_its_fault_or_command() {
        assert_eq!(Scenario::default().slug(), "power-cut-etcd-leader");
        let during = |command: &str| Scenario::new(Fault::Command(command.to_owned())).slug();
        assert_eq!(during("regent replace m1"), "during-regent-replace-m1");
        assert_eq!(
            during("/opt/bin/regent -f ../a/x.yaml up; echo $HOME"),
            "during-regent--f-x.yaml-up"
        );
    }
}
