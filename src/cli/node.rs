//! `regent node`

use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::lab;

use crate::infra::fault::{self, Component, Fault, Impairment};
use crate::infra::provider::{self, Strength};
use crate::infra::site::Site;
use crate::name::{NameError, NodeName};
use crate::ops::LockMode;

/// Do something to a node, as a fault would
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent node cut m1               power cut: peers hear nothing
  regent node start m1             from its kept disk
  regent node pause w2             and `regent node resume w2`
  regent node unplug m1            its cable is out, and it lives
  regent node kill m2 --component etcd
  regent node lose-packets m1      a fifth of what it receives
  regent node partition m1         its etcd is alone, and clients reach its API server
  regent node heal m1              undo all of it

Not every kind of node supports every fault; see docs/reference/faults.md.")]
pub struct Node {
    #[command(subcommand)]
    verb: Verb,
}

/// What can be done to a node.
#[derive(Debug, Subcommand)]
enum Verb {
    /// Power cut: link down, then everything ends at once; peers hear nothing
    #[command(after_help = "Example:\n  regent node cut m1")]
    Cut(Target),
    /// End it by libvirt's destroy; peers of a container see connections closed
    #[command(after_help = "Example:\n  regent node kill m1")]
    Kill(Part),
    /// Shut down in an orderly way
    #[command(after_help = "Example:\n  regent node stop w1")]
    Stop(Part),
    /// Start a node that is off, from its kept disk
    #[command(after_help = "Example:\n  regent node start m1")]
    Start(Target),
    /// Stop its processors; memory stays
    #[command(after_help = "Example:\n  regent node pause m1")]
    Pause(Part),
    /// Let a paused node go on
    #[command(after_help = "Example:\n  regent node resume m1")]
    Resume(Target),
    /// Pull its cable out: it lives and hears nobody
    #[command(after_help = "Example:\n  regent node unplug m1")]
    Unplug(Target),
    /// Press its reset button (not in a lab of containers)
    #[command(after_help = "Example:\n  regent node reset m1")]
    Reset(Target),
    /// Let its disk answer ten requests a second (virtual machines)
    #[command(after_help = "Example:\n  regent node slow-disk m1")]
    SlowDisk(Target),
    /// Fill its disk to the last block (virtual machines, adopted servers)
    #[command(after_help = "Example:\n  regent node fill-disk m1")]
    FillDisk(Target),
    /// Let nothing more be written where its etcd keeps its data
    #[command(after_help = "Example:\n  regent node write-protect m1")]
    WriteProtect(Target),
    /// Take its memory, but for the last 64 MiB (not on servers)
    #[command(after_help = "Example:\n  regent node fill-memory m1")]
    FillMemory(Target),
    /// Cut its etcd off from the other members; clients still reach its API server
    #[command(after_help = "Example:\n  regent node partition m1")]
    Partition(Target),
    /// Lose some of the packets that it receives
    #[command(after_help = "Example:\n  regent node lose-packets m1 --percent 30")]
    LosePackets {
        #[command(flatten)]
        target: Target,
        /// How many of a hundred
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=100))]
        percent: u8,
        /// Of those that it sends instead
        #[arg(long)]
        outbound: bool,
    },
    /// Send every packet late (its kernel needs netem)
    #[command(after_help = "Example:\n  regent node delay-packets m1 --milliseconds 50")]
    DelayPackets {
        #[command(flatten)]
        target: Target,
        /// How late
        #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
        milliseconds: u32,
    },
    /// Put its clock ahead, or back (virtual machines, adopted servers)
    #[command(after_help = "Example:\n  regent node jump-clock m1 --seconds 3600")]
    JumpClock {
        #[command(flatten)]
        target: Target,
        /// How far
        #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
        seconds: u32,
        /// Back instead
        #[arg(long)]
        back: bool,
    },
    /// Undo whatever was done to it
    #[command(after_help = "Example:\n  regent node heal m1")]
    Heal(Target),
}

/// What is to be done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deed {
    /// A fault is injected.
    Inject(Fault),
    /// It is started or resumed.
    Start,
    /// Whatever was done is reverted.
    Heal,
}

#[derive(Debug, Args)]
struct Target {
    /// The node: `m1`, `w2`, `lb1`; `master1` means `m1`
    node: NodeArg,
}

/// A node, or only a part of it.
#[derive(Debug, Args)]
struct Part {
    #[command(flatten)]
    target: Target,
    /// Only this of it: `kube-apiserver`, `etcd`, `kubelet`, `containerd` or `haproxy`; `regent node heal` undoes it
    #[arg(long)]
    component: Option<Component>,
}

/// A node's name on the command line. `master1` and `worker1` are other words for `m1` and `w1`, unless somebody else has called a node so.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeArg(pub(super) NodeName);

impl NodeArg {
    /// The name of the node that is meant, by what the cluster `has`.
    pub(super) fn of(self, has: impl Fn(&NodeName) -> bool) -> NodeName {
        let Self(name) = self;
        let other = |word: &str, letter: &str| {
            let number = name.as_str().strip_prefix(word)?;
            let own: NodeName = format!("{letter}{number}").parse().ok()?;
            own.is_regents().then_some(own)
        };
        let other = other("master", "m").or_else(|| other("worker", "w"));
        other.filter(|_| !has(&name)).unwrap_or(name)
    }
}

impl FromStr for NodeArg {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        text.parse().map(Self)
    }
}

impl Node {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let (target, deed) = self.verb.deed();
        let name = context.on_site(
            "`regent status` shows what became of the node",
            LockMode::Change,
            async |site| {
                let name = target.node.of(|name| site.node(name).is_some());
                lab::node(&site, &name)?;
                deed.carry_out(&site, &name).await?;
                Ok(name)
            },
        )?;
        let done = deed.done(&name);
        context.done(&format!("{done}\n"), &json!({ "node": name, "done": done }))
    }
}

impl Verb {
    /// What is meant, and to whom.
    fn deed(self) -> (Target, Deed) {
        use provider::Fault::{Kill, LinkDown, Pause, PowerCut, Reset, SlowDisk, Stop};
        let outside = |target, fault| (target, Deed::Inject(Fault::Outside(fault)));
        let within = |target, impairment| (target, Deed::Inject(Fault::Within(impairment)));
        let part = |part: Part, whole, of_component: fn(Component) -> Impairment| match part {
            Part {
                target,
                component: Some(component),
            } => within(target, of_component(component)),
            Part { target, .. } => outside(target, whole),
        };
        match self {
            Self::Cut(target) => outside(target, PowerCut),
            Self::Kill(node) => part(node, Kill, Impairment::ComponentKill),
            Self::Stop(node) => part(node, Stop, Impairment::ComponentStop),
            Self::Pause(node) => part(node, Pause, Impairment::ComponentPause),
            Self::Unplug(target) => outside(target, LinkDown),
            Self::Reset(target) => outside(target, Reset),
            Self::SlowDisk(target) => outside(target, SlowDisk),
            Self::FillDisk(target) => within(target, Impairment::DiskFull),
            Self::WriteProtect(target) => within(target, Impairment::DiskReadOnly),
            Self::FillMemory(target) => within(target, Impairment::MemoryPressure),
            Self::Partition(target) => within(target, Impairment::EtcdPartition),
            Self::LosePackets {
                target,
                percent,
                outbound,
            } => {
                let loss = match outbound {
                    true => Impairment::OutboundLoss(percent),
                    false => Impairment::PacketLoss(percent),
                };
                within(target, loss)
            }
            Self::DelayPackets {
                target,
                milliseconds,
            } => {
                let delay = Duration::from_millis(milliseconds.into());
                within(target, Impairment::PacketDelay(delay))
            }
            Self::JumpClock {
                target,
                seconds,
                back,
            } => {
                let off = Duration::from_secs(seconds.into());
                let jump = match back {
                    true => Impairment::ClockBehind(off),
                    false => Impairment::ClockAhead(off),
                };
                within(target, jump)
            }
            Self::Start(target) | Self::Resume(target) => (target, Deed::Start),
            Self::Heal(target) => (target, Deed::Heal),
        }
    }
}

impl Deed {
    async fn carry_out(self, site: &Site, name: &NodeName) -> Result<(), Failure> {
        match self {
            Self::Inject(fault) => {
                fault::inject(site, name, fault).await?;
                if let Strength::Weaker(how) = fault::strength(site, name, fault)? {
                    site.events.note(how);
                }
            }
            Self::Start => {
                let was_off = site.provider.boot_identity(name).await?.is_none();
                site.provider.heal(name).await?;
                fault::reverted(site, name, was_off)?;
                let faults = site.lab.record().faults;
                for left in faults.iter().filter(|left| left.node == *name) {
                    let (fault, revert) = (&left.fault, &left.revert);
                    let told = format!("{fault} is in force still; `{revert}` reverts it");
                    site.events.warn(format!("{name}: {told}"));
                }
            }
            Self::Heal => fault::revert(site, name).await?,
        }
        Ok(())
    }

    /// What may be said afterwards.
    fn done(self, name: &NodeName) -> String {
        match self {
            Self::Inject(fault) => fault.of(name),
            Self::Start => format!("{name} runs"),
            Self::Heal => format!("{name} is healed: nothing of what was done to it is left"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_is_another_word() {
        let meant = |text: &str, nodes: &[&str]| {
            let arg: NodeArg = text.parse().unwrap();
            arg.of(|name| nodes.contains(&name.as_str())).to_string()
        };
        for (text, name) in [
            ("master2", "m2"),
            ("worker1", "w1"),
            ("m3", "m3"),
            ("master", "master"),
            ("master-1", "master-1"),
            ("masterb1", "masterb1"),
        ] {
            assert_eq!(meant(text, &["m1", "m2", "m3", "w1"]), name);
        }
        // Somebody else's node, beside one of regent's own.
        let adopted = ["worker1", "w1"];
        assert_eq!(meant("worker1", &adopted), "worker1");
        assert_eq!(meant("w1", &adopted), "w1");
        "m 1".parse::<NodeArg>().unwrap_err();
    }
}
