//! The table.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::{Component, Impairment};
use crate::config::{Driver, Limit};
use crate::infra::provider;
use crate::name::NodeName;

/// Something that can be done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// By what runs it, from outside.
    Outside(provider::Fault),
    /// By its own system, from within.
    Within(Impairment),
}

impl Fault {
    /// Every fault, those with an amount in their usual one.
    pub const ALL: [Self; 19] = [
        Self::Outside(provider::Fault::PowerCut),
        Self::Outside(provider::Fault::Kill),
        Self::Outside(provider::Fault::Stop),
        Self::Outside(provider::Fault::Pause),
        Self::Outside(provider::Fault::LinkDown),
        Self::Outside(provider::Fault::Reset),
        Self::Outside(provider::Fault::SlowDisk),
        Self::Within(Impairment::PacketLoss(20)),
        Self::Within(Impairment::OutboundLoss(20)),
        Self::Within(Impairment::EtcdPartition),
        Self::Within(Impairment::PacketDelay(Duration::from_millis(200))),
        Self::Within(Impairment::DiskFull),
        Self::Within(Impairment::DiskReadOnly),
        Self::Within(Impairment::MemoryPressure),
        Self::Within(Impairment::ClockAhead(Duration::from_secs(300))),
        Self::Within(Impairment::ClockBehind(Duration::from_secs(300))),
        Self::Within(Impairment::ComponentKill(Component::Kubelet)),
        Self::Within(Impairment::ComponentPause(Component::Kubelet)),
        Self::Within(Impairment::ComponentStop(Component::Kubelet)),
    ];

    /// Its name: of `regent verify --fault`, in evidence, and in a lab's record.
    pub fn name(self) -> &'static str {
        match self {
            Self::Outside(provider::Fault::PowerCut) => "power-cut",
            Self::Outside(provider::Fault::Kill) => "kill",
            Self::Outside(provider::Fault::Stop) => "stop",
            Self::Outside(provider::Fault::Pause) => "pause",
            Self::Outside(provider::Fault::LinkDown) => "link-down",
            Self::Outside(provider::Fault::Reset) => "reset",
            Self::Outside(provider::Fault::SlowDisk) => "slow-disk",
            Self::Within(Impairment::PacketLoss(_)) => "packet-loss",
            Self::Within(Impairment::OutboundLoss(_)) => "outbound-loss",
            Self::Within(Impairment::EtcdPartition) => "etcd-partition",
            Self::Within(Impairment::PacketDelay(_)) => "packet-delay",
            Self::Within(Impairment::DiskFull) => "disk-full",
            Self::Within(Impairment::DiskReadOnly) => "disk-read-only",
            Self::Within(Impairment::MemoryPressure) => "memory-pressure",
            Self::Within(Impairment::ClockAhead(_)) => "clock-ahead",
            Self::Within(Impairment::ClockBehind(_)) => "clock-behind",
            Self::Within(Impairment::ComponentKill(_)) => "component-kill",
            Self::Within(Impairment::ComponentPause(_)) => "component-pause",
            Self::Within(Impairment::ComponentStop(_)) => "component-stop",
        }
    }

    /// What has become of a node, in words: `m1 has lost power`.
    pub fn of(self, node: impl std::fmt::Display) -> String {
        let what = match self {
            Self::Outside(provider::Fault::PowerCut) => "has lost power",
            Self::Outside(provider::Fault::Kill) => "was killed",
            Self::Outside(provider::Fault::Stop) => "was shut down",
            Self::Outside(provider::Fault::Pause) => "is paused",
            Self::Outside(provider::Fault::LinkDown) => "is unplugged",
            Self::Outside(provider::Fault::Reset) => "was reset",
            Self::Outside(provider::Fault::SlowDisk) => "has a slow disk",
            Self::Within(Impairment::PacketLoss(percent)) => {
                return format!("{node} loses {percent} % of the packets that it receives");
            }
            Self::Within(Impairment::OutboundLoss(percent)) => {
                return format!("{node} loses {percent} % of the packets that it sends");
            }
            Self::Within(Impairment::EtcdPartition) => {
                return format!("{node}'s member of etcd is cut off from the others");
            }
            Self::Within(Impairment::PacketDelay(delay)) => {
                return format!("{node} sends every packet {} ms late", delay.as_millis());
            }
            Self::Within(Impairment::DiskFull) => "has a full disk",
            Self::Within(Impairment::DiskReadOnly) => "has etcd's data on a read-only disk",
            Self::Within(Impairment::MemoryPressure) => "has hardly any memory left",
            Self::Within(Impairment::ClockAhead(ahead)) => {
                return format!("{node}'s clock is {} s ahead", ahead.as_secs());
            }
            Self::Within(Impairment::ClockBehind(behind)) => {
                return format!("{node}'s clock is {} s behind", behind.as_secs());
            }
            Self::Within(Impairment::ComponentKill(component)) => {
                return format!("{node}'s {component} was killed");
            }
            Self::Within(Impairment::ComponentPause(component)) => {
                return format!("{node}'s {component} is paused");
            }
            Self::Within(Impairment::ComponentStop(component)) => {
                return format!("{node}'s {component} was shut down");
            }
        };
        format!("{node} {what}")
    }

    /// Whether it is in force until it is reverted; a reset is over as soon as it is done.
    pub fn lasts(self) -> bool {
        match self {
            Self::Outside(fault) => fault != provider::Fault::Reset,
            Self::Within(impairment) => impairment.lasts(),
        }
    }

    /// Whether a start of the node reverts it.
    pub fn ends_with_a_start(self) -> bool {
        use provider::Fault::{Kill, Pause, PowerCut, Stop};
        matches!(self, Self::Outside(PowerCut | Kill | Stop | Pause))
    }

    /// Whether the cluster loses the node by it, so that its pods must move.
    pub fn takes_the_node(self) -> bool {
        self.ends_with_a_start() || self == Self::Outside(provider::Fault::LinkDown)
    }

    /// Whether who is connected to the node hears nothing of its end. A container that is killed still closes its connections.
    pub fn is_silent(self, driver: Driver) -> bool {
        use provider::Fault::{Kill, LinkDown, Pause, PowerCut, Reset};
        match self {
            Self::Outside(PowerCut | Pause | LinkDown | Reset) => true,
            Self::Outside(Kill) => driver == Driver::Qemu,
            Self::Within(Impairment::ComponentPause(component)) => component == Component::Haproxy,
            Self::Outside(_) | Self::Within(_) => false,
        }
    }

    /// The command that reverts it.
    pub fn reverted_by(self, node: &NodeName) -> String {
        match self.ends_with_a_start() {
            true => format!("regent node start {node}"),
            false => format!("regent node heal {node}"),
        }
    }

    /// The same fault in another amount, or of another component: `30%` of the packets, `500ms`, `etcd`. None where it has none, or not this
    /// one.
    fn of_amount(self, amount: &str) -> Option<Self> {
        let time = |least: Limit| amount.parse::<Limit>().ok().filter(|time| *time >= least);
        let least = Limit(Duration::from_millis(1));
        let percent = || {
            let percent = amount.strip_suffix('%')?.trim_end().parse::<u8>().ok();
            percent.filter(|percent| (1..=100).contains(percent))
        };
        let component = || amount.parse::<Component>().ok();
        Some(Self::Within(match self {
            Self::Within(Impairment::PacketLoss(_)) => Impairment::PacketLoss(percent()?),
            Self::Within(Impairment::OutboundLoss(_)) => Impairment::OutboundLoss(percent()?),
            Self::Within(Impairment::PacketDelay(_)) => Impairment::PacketDelay(time(least)?.0),
            Self::Within(Impairment::ClockAhead(_)) => {
                Impairment::ClockAhead(time(Limit::seconds(1))?.0)
            }
            Self::Within(Impairment::ClockBehind(_)) => {
                Impairment::ClockBehind(time(Limit::seconds(1))?.0)
            }
            Self::Within(Impairment::ComponentKill(_)) => Impairment::ComponentKill(component()?),
            Self::Within(Impairment::ComponentPause(_)) => Impairment::ComponentPause(component()?),
            Self::Within(Impairment::ComponentStop(_)) => Impairment::ComponentStop(component()?),
            _ => return None,
        }))
    }
}

/// As a matrix has it: its name, and its amount where that is not the usual one, such as `packet-loss 30%`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self {
            // There is no usual component.
            Self::Within(
                Impairment::ComponentKill(component)
                | Impairment::ComponentPause(component)
                | Impairment::ComponentStop(component),
            ) => write!(f, " {component}"),
            _ if Self::ALL.contains(self) => Ok(()),
            Self::Within(Impairment::PacketLoss(percent) | Impairment::OutboundLoss(percent)) => {
                write!(f, " {percent}%")
            }
            Self::Within(
                Impairment::PacketDelay(time)
                | Impairment::ClockAhead(time)
                | Impairment::ClockBehind(time),
            ) => {
                write!(f, " {}", Limit(*time))
            }
            _ => Ok(()),
        }
    }
}

impl FromStr for Fault {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, amount) = match text.split_once(' ') {
            Some((name, amount)) => (name, Some(amount.trim())),
            None => (text, None),
        };
        let usual = Self::ALL.into_iter().find(|fault| fault.name() == name);
        let usual = usual.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("`{name}` is no fault: {names}")
        })?;
        match amount {
            None => Ok(usual),
            Some(amount) => usual.of_amount(amount).ok_or_else(|| {
                format!(
                    "`{text}`: amounts are `packet-loss 30%`, `packet-delay 500ms`, `clock-ahead 60s`, `component-kill etcd`"
                )
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_fault_is_written_with_its_amount() {
        for text in [
            "kill",
            "packet-loss",
            "packet-loss 30%",
            "packet-delay 500ms",
            "clock-ahead 1m",
            "clock-behind 1m",
            "outbound-loss 100%",
            "component-kill kubelet",
            "component-pause kube-apiserver",
        ] {
            assert_eq!(text.parse::<Fault>().unwrap().to_string(), text);
        }
        let usual: Fault = "packet-loss 20%".parse().unwrap();
        assert_eq!(usual.to_string(), "packet-loss");
        for bad in [
            "fire",
            "kill 5%",
            "packet-loss 0%",
            "packet-loss 30",
            "packet-delay 0s",
            "clock-ahead 1ms",
            "disk-read-only 5%",
            "component-stop nginx",
        ] {
            assert!(bad.parse::<Fault>().is_err(), "{bad}");
        }
    }

    #[test]
    fn every_fault_has_a_row_of_its_own() {
        let names: BTreeSet<_> = Fault::ALL.iter().map(|fault| fault.name()).collect();
        assert_eq!(names.len(), Fault::ALL.len());
        let words: BTreeSet<_> = Fault::ALL.iter().map(|fault| fault.of("m1")).collect();
        assert_eq!(words.len(), Fault::ALL.len());
        let outside = Fault::ALL
            .iter()
            .filter(|fault| matches!(fault, Fault::Outside(_)));
        assert_eq!(outside.count(), provider::Fault::ALL.len());
        let page = include_str!("../../../docs/reference/faults.md");
        for name in names {
            assert!(
                page.contains(&format!("`{name}`")),
                "docs/reference/faults.md does not list {name}"
            );
        }
    }
}
