//! The catalogue of faults. Commands, help texts, matrices, scripts and proofs all come from it.
//!
//! A new fault is one file in `catalogue/` and one entry below. See `docs/contributing/extending.md`.

mod clock;
mod component;
mod disk_full;
mod disk_read_only;
mod etcd_partition;
mod memory_pressure;
mod outside;
mod packet_delay;
mod packet_loss;

use std::time::Duration;

use regent_model::config::Driver;
use regent_model::name::NodeName;

use super::definition::{About, Effect, InNodeFault};
use super::{Arguments, Component};
use crate::provider;

/// Defines [`Impairment`] and [`Fault::ALL`]. An entry names a variant, the field of [`Arguments`] that it carries, and
/// the module or enum in which a struct or variant of the same name and shape implements [`InNodeFault`].
macro_rules! catalogue {
    (
        outside: $($outside:ident),+;
        $($(#[$doc:meta])+ $variant:ident $(($field:ident: $type:ty))? in $($scope:ident)::+,)+
    ) => {
        /// A fault that commands on a running node cause.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Impairment {
            $($(#[$doc])+ $variant $(($type))?,)+
        }

        impl Impairment {
            pub(super) fn definition(self) -> Box<dyn InNodeFault> {
                match self {
                    $(Self::$variant $(($field))? => Box::new($($scope::)+$variant $(($field))?),)+
                }
            }
        }

        impl Fault {
            /// Every fault, with its default argument.
            pub const ALL: [Self; [$(stringify!($outside),)+ $(stringify!($variant),)+].len()] = [
                $(Self::Outside(provider::Fault::$outside),)+
                $(Self::Within(Impairment::$variant $((Arguments::DEFAULT.$field))?),)+
            ];

            /// The same fault with its argument taken from `arguments`.
            pub fn with_arguments(self, arguments: Arguments) -> Self {
                match self {
                    Self::Outside(_) => self,
                    $(Self::Within(Impairment::$variant { .. }) => {
                        Self::Within(Impairment::$variant $((arguments.$field))?)
                    })+
                }
            }

            /// The fault's own argument, and the defaults of the others.
            pub(super) fn arguments(self) -> Arguments {
                let mut arguments = Arguments::DEFAULT;
                match self {
                    Self::Outside(_) => {}
                    $(Self::Within(Impairment::$variant $(($field))?) => { $(arguments.$field = $field;)? })+
                }
                arguments
            }
        }
    };
}

catalogue! {
    outside: PowerCut, Kill, Stop, Pause, LinkDown, Reset, SlowDisk;

    /// The node drops this percentage of incoming packets, from 1 to 100.
    PacketLoss(percent: u8) in packet_loss::Loss,
    /// The node drops this percentage of outgoing packets, from 1 to 100.
    OutboundLoss(percent: u8) in packet_loss::Loss,
    /// The node's etcd member is isolated from its peers. Clients and the load balancer still reach its API server.
    EtcdPartition in etcd_partition,
    /// Outgoing packets are delayed by this much.
    PacketDelay(delay: Duration) in packet_delay,
    /// The disk that etcd, containerd and the kubelet write to is full.
    DiskFull in disk_full,
    /// etcd's data directory is read-only.
    DiskReadOnly in disk_read_only,
    /// So little memory is left that the kubelet reports memory pressure.
    MemoryPressure in memory_pressure,
    /// The node's clock is ahead by this much.
    ClockAhead(offset: Duration) in clock::Jump,
    /// The node's clock is behind by this much.
    ClockBehind(offset: Duration) in clock::Jump,
    /// A component gets SIGKILL. The kubelet or systemd restarts it.
    ComponentKill(component: Component) in component,
    /// A component gets SIGSTOP.
    ComponentPause(component: Component) in component,
    /// A component's systemd service is stopped, and stays stopped.
    ComponentStop(component: Component) in component,
}

/// A failure that regent can inject into a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The provider injects it from outside the node.
    Outside(provider::Fault),
    /// Commands on the node cause it.
    Within(Impairment),
}

impl Fault {
    pub fn about(self) -> About {
        match self {
            Self::Outside(fault) => outside::definition(fault).about,
            Self::Within(impairment) => impairment.definition().about(),
        }
    }

    /// The fault with this name, and its default argument.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.name() == name)
    }

    /// The fault's name in commands, matrices, evidence and the lab's record.
    pub fn name(self) -> &'static str {
        self.about().name
    }

    /// Describes a node after the injection, such as `m1 has lost power`.
    pub fn of(self, node: impl std::fmt::Display) -> String {
        match self {
            Self::Outside(fault) => format!("{node} {}", outside::definition(fault).result),
            Self::Within(impairment) => impairment.definition().describe(&node.to_string()),
        }
    }

    /// Whether the fault stays active until it is reverted. A reset does not.
    pub fn lasts(self) -> bool {
        self.about().effect != Effect::Momentary
    }

    /// Whether starting the node reverts the fault.
    pub fn ends_with_a_start(self) -> bool {
        matches!(self.about().effect, Effect::Off | Effect::Paused)
    }

    /// Whether the cluster loses the node, so that its pods must be rescheduled.
    pub fn takes_the_node(self) -> bool {
        self.ends_with_a_start() || self.about().effect == Effect::Unreachable
    }

    /// Whether the node's clients get no FIN or RST. A killed container still closes its connections.
    pub fn is_silent(self, driver: Driver) -> bool {
        match self {
            Self::Outside(fault) => outside::definition(fault).silent_on.contains(&driver),
            Self::Within(impairment) => impairment.definition().is_silent(),
        }
    }

    /// The command that reverts the fault.
    pub fn reverted_by(self, node: &NodeName) -> String {
        match self.ends_with_a_start() {
            true => format!("regent node start {node}"),
            false => format!("regent node heal {node}"),
        }
    }
}
