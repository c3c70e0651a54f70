//! What makes a node's life hard from within: done by its own system, over SSH, so that it is the same for containers,
//! virtual machines and servers as far as their kernels go.

use std::time::Duration;

use super::{Component, Reach, script};
use crate::config::Driver;
use crate::infra::node::{Node, NodeError};
use crate::infra::provider::{self, Strength};
use crate::plan::NodePlan;

/// A condition of a running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impairment {
    /// This share of the packets that it receives is lost, in percent, from 1 to 100.
    PacketLoss(u8),
    /// This share of the packets that it sends is lost, in percent, from 1 to 100.
    OutboundLoss(u8),
    /// Its member of etcd neither hears the others nor is heard by them. Clients, and the load balancer, still reach its API server.
    EtcdPartition,
    /// Every packet that it sends is this late.
    PacketDelay(Duration),
    /// Nothing more fits on the disk that etcd, containerd and the kubelet write to.
    DiskFull,
    /// What etcd keeps can be read, and nothing be written there.
    DiskReadOnly,
    /// Its memory is taken, but for a rest that kubelet calls pressure.
    MemoryPressure,
    /// Its clock is ahead by this much.
    ClockAhead(Duration),
    /// Its clock is behind by this much.
    ClockBehind(Duration),
    /// A component's processes were killed; whoever runs it starts it again.
    ComponentKill(Component),
    /// A component's processes stand still.
    ComponentPause(Component),
    /// A component that is a service was shut down, and stays so.
    ComponentStop(Component),
}

/// Filling a disk writes next to nothing, but an emulated machine is slow at everything.
const PATIENCE: Duration = Duration::from_secs(120);

impl Impairment {
    /// How far it does to a node what its name says.
    pub fn strength(self, node: &NodePlan, reach: Reach) -> Strength {
        use Driver::Lxc;
        match (self, reach) {
            (Self::DiskFull, Reach::Lab { driver: Lxc, .. }) => {
                Strength::Missing("containers share the host's disk; this needs virtual machines")
            }
            (Self::ClockAhead(_) | Self::ClockBehind(_), Reach::Lab { driver: Lxc, .. }) => {
                Strength::Missing("containers share the host's clock; this needs virtual machines")
            }
            (Self::DiskFull, Reach::Server { adopted: false, .. }) => {
                Strength::Missing("the node shares its server's disk, to which others write, too")
            }
            (Self::ClockAhead(_) | Self::ClockBehind(_), Reach::Server { adopted: false, .. }) => {
                Strength::Missing("the node shares its server's clock, by which others go, too")
            }
            (Self::MemoryPressure, Reach::Server { .. }) => {
                Strength::Missing("others on the server need its memory, too")
            }
            (
                Self::PacketLoss(_) | Self::OutboundLoss(_) | Self::PacketDelay(_),
                Reach::Server { .. },
            ) => Strength::Weaker(
                "of the server's packets only those of Kubernetes' own ports are hit",
            ),
            (
                Self::ComponentKill(component)
                | Self::ComponentPause(component)
                | Self::ComponentStop(component),
                _,
            ) if !component.runs_on(node) => Strength::Missing("the node has no such component"),
            (Self::EtcdPartition | Self::DiskReadOnly, _) if !node.has_member() => {
                Strength::Missing("no member of etcd runs there")
            }
            (Self::DiskReadOnly, _) => {
                Strength::Weaker("only what etcd keeps is read-only, not the rest of the disk")
            }
            (Self::ComponentStop(component), _) if !component.is_service() => Strength::Missing(
                "kubelet runs this component and would start it again; it can be killed or paused",
            ),
            _ => Strength::Full,
        }
    }

    /// Whether it is in force until it is lifted; who was killed is started again.
    pub fn lasts(self) -> bool {
        !matches!(self, Self::ComponentKill(_))
    }

    /// Imposes it on a node. What regent needs to get in and lift it is not hit. What was imposed before stays.
    ///
    /// # Errors
    /// When the node cannot be reached, or its kernel lacks what it takes.
    pub async fn impose(self, node: &Node, reach: Reach) -> Result<(), NodeError> {
        run(node, script::impose(self, reach, &provider::limit())).await
    }

    /// Looks whether it is in force: what was measured, and whether that shows it. Packets are lost as they come.
    ///
    /// # Errors
    /// When the node cannot be reached.
    pub async fn seen(self, node: &Node, reach: Reach) -> Result<(String, bool), NodeError> {
        let asked = jiff::Timestamp::now().as_second();
        let look = node.script(script::look(self, reach)).deadline(PATIENCE);
        let figure = look.run().await?.trim().parse::<i64>().unwrap_or(-1);
        let name = node.name();
        Ok(match self {
            Self::PacketLoss(_) | Self::OutboundLoss(_) | Self::EtcdPartition => {
                (format!("{name} has dropped packets ({figure})"), figure > 0)
            }
            Self::PacketDelay(_) if matches!(reach, Reach::Server { .. }) => (
                format!("{name} has held back packets ({figure})"),
                figure > 0,
            ),
            Self::PacketDelay(delay) => (
                format!("a round trip from {name} takes {figure} ms"),
                u128::try_from(figure).is_ok_and(|figure| figure >= delay.as_millis()),
            ),
            Self::DiskFull => (
                format!("{name} has {figure} free blocks"),
                (0..16).contains(&figure),
            ),
            Self::DiskReadOnly => (
                format!("nobody can write where etcd keeps its data on {name}"),
                figure == 0,
            ),
            Self::MemoryPressure => (
                format!("what was free of {name}'s memory is taken"),
                figure == 0,
            ),
            Self::ClockAhead(ahead) => {
                let by = figure - jiff::Timestamp::now().as_second();
                (format!("{name}'s clock is {by} s ahead"), is_off(by, ahead))
            }
            // One that could not be read is not behind.
            Self::ClockBehind(behind) => {
                let by = if figure > 0 { asked - figure } else { 0 };
                (
                    format!("{name}'s clock is {by} s behind"),
                    is_off(by, behind),
                )
            }
            Self::ComponentKill(component) => (
                format!("the processes that {component} had on {name} are gone"),
                figure == 0,
            ),
            Self::ComponentPause(component) => (
                format!("the processes of {component} on {name} stand still"),
                figure == 0,
            ),
            Self::ComponentStop(component) => {
                (format!("{component} on {name} does not run"), figure == 0)
            }
        })
    }

    /// Why a node's kernel cannot do it; none where it can, or nobody says.
    pub async fn lacking(self, node: &Node, reach: Reach) -> Option<&'static str> {
        // In a network of its own, which ends with it.
        let queue = |kind| format!("unshare --net tc qdisc add dev lo root {kind} 2>&1 || true\n");
        let netem = "the kernel of its nodes has no netem";
        let (trial, sign, why) = match (self, reach) {
            (Self::PacketDelay(_), _) => (
                queue("netem delay 1ms") + &queue("prio"),
                "kind is unknown",
                netem,
            ),
            (
                Self::MemoryPressure,
                Reach::Lab {
                    driver: Driver::Lxc,
                    ..
                },
            ) => (
                script::machine_memory(),
                "scarce",
                "the machine has less than twice the memory left that this would take",
            ),
            (Self::DiskFull | Self::ClockAhead(_) | Self::ClockBehind(_), Reach::Server { .. }) => {
                (
                    format!("{} || echo hosted", script::ALONE),
                    "hosted",
                    "the server is a container, whose disk and clock are its host's",
                )
            }
            _ => return None,
        };
        let said = node.script(trial).deadline(PATIENCE).run().await.ok()?;
        said.contains(sign).then_some(why)
    }

    /// Lifts whatever was imposed on a node; the clock of a virtual machine is set to this machine's, to the second.
    ///
    /// # Errors
    /// When the node cannot be reached.
    pub async fn lift(node: &Node, reach: Reach) -> Result<(), NodeError> {
        run(node, script::lift()).await?;
        match reach {
            Reach::Lab { driver, .. } => set_clock(node, driver).await,
            Reach::Server { .. } => Ok(()),
        }
    }
}

/// Whether a clock that is so many seconds ahead, or behind, was put there by `wanted`: an answer takes up to five seconds, and a clock that is right
/// shows nothing.
fn is_off(by: i64, wanted: Duration) -> bool {
    let wanted = i64::try_from(wanted.as_secs()).unwrap_or(i64::MAX);
    by > 0 && by + 5 > wanted
}

/// Sets a node's clock to this machine's, to the second, where it is not the same: a virtual machine's stands still with it.
///
/// # Errors
/// When the node cannot be reached.
pub async fn set_clock(node: &Node, driver: Driver) -> Result<(), NodeError> {
    if driver == Driver::Lxc {
        return Ok(());
    }
    let now = jiff::Timestamp::now().as_second();
    run(node, format!("date --set=@{now} >/dev/null\n")).await
}

async fn run(node: &Node, script: String) -> Result<(), NodeError> {
    node.script(script).deadline(PATIENCE).run().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::infra::fault::Fault;
    use crate::plan::derive::tests::planned;

    /// What belongs to others, too, is left alone, and a node without a member of etcd has none that could suffer.
    #[test]
    fn what_is_not_the_nodes_own_is_missing() {
        let plan = planned(|_| {});
        let [m1, w1] = ["m1", "w1"].map(|name| plan.node(&name.parse().unwrap()).unwrap());
        let missing = |node: &NodePlan, reach: Reach| -> Vec<&'static str> {
            let is_missing = |fault: &Fault| match fault {
                Fault::Within(what) => matches!(what.strength(node, reach), Strength::Missing(_)),
                Fault::Outside(_) => false,
            };
            let missing = Fault::ALL.into_iter().filter(is_missing);
            missing.map(Fault::name).collect()
        };
        let server = |adopted| Reach::Server {
            address: m1.address,
            endpoint: 6443,
            adopted,
        };
        let lab = Reach::of(&plan, m1);
        assert_eq!(
            missing(m1, lab),
            ["disk-full", "clock-ahead", "clock-behind"]
        );
        let without = [
            "etcd-partition",
            "disk-full",
            "disk-read-only",
            "clock-ahead",
            "clock-behind",
        ];
        assert_eq!(missing(w1, lab), without);
        let shared = [
            "disk-full",
            "memory-pressure",
            "clock-ahead",
            "clock-behind",
        ];
        assert_eq!(missing(m1, server(false)), shared);
        assert_eq!(missing(m1, server(true)), ["memory-pressure"]);
    }

    #[test]
    fn a_clock_that_is_right_is_not_off() {
        for (by, wanted, off) in [
            (0, 1, false),
            (0, 4, false),
            (-1, 3, false),
            (1, 1, true),
            (3, 4, true),
            (0, 300, false),
            (295, 300, false),
            (296, 300, true),
        ] {
            let seen = is_off(by, Duration::from_secs(wanted));
            assert_eq!(seen, off, "{by} s of {wanted} s");
        }
    }
}
