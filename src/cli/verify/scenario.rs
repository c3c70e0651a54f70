//! What `--fault` can say, and the scenario that it makes.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::target;
use crate::cli::args::spelt;
use crate::cli::failure::Failure;
use crate::config::Limit;
use crate::infra::fault::{self, Component, Impairment};
use crate::infra::provider;
use crate::plan::Plan;
use crate::plan::derive::twin_name;
use crate::verify::{self, Fault, Scenario, Target};

/// A fault, and whom it hits.
#[derive(Debug, Args)]
#[group(id = "faults")]
pub(in crate::cli) struct FaultArgs {
    /// What happens
    #[arg(long, value_enum, default_value_t = FaultArg::PowerCut)]
    fault: FaultArg,
    /// To whom: `etcd-leader`, `etcd-follower`, `etcd-quorum` (at once as many members as etcd cannot do without), `control-plane` (all of it
    /// at once), `host` (every node of a lab at once), `controller-manager-leader` (whose controller manager acts), `busiest-api-server` (to which
    /// the load balancer has the most connections), `any-worker`, `virtual-ip-holder` (the load balancer that has the endpoint's address),
    /// `virtual-ip-standby` (one that has not), or a name
    #[arg(long, value_name = "NODE", default_value = "etcd-leader")]
    pub(super) target: Target,
    /// Of `packet-loss` and `outbound-loss`: how many of a hundred
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: u8,
    /// Of `packet-delay`: how late
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    milliseconds: u32,
    /// Of `clock-ahead` and `clock-behind`: how far
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Of `component-kill`, `component-pause` and `component-stop`: `kube-apiserver`, `etcd`, `kubelet`, `containerd` or `haproxy`; the
    /// first two are no services, and cannot be stopped
    #[arg(long, default_value_t = Component::Kubelet)]
    component: Component,
    /// Time from the fault to its reversal, in seconds or as a duration such as `1m30s`; without, long enough for the fault's effects. A lost
    /// worker is held until its pods run elsewhere, whatever is asked for
    #[arg(long, value_name = "DURATION", value_parser = held)]
    hold: Option<Duration>,
}

/// Reads how long a fault is held: whole seconds, or a Go duration.
fn held(text: &str) -> Result<Duration, String> {
    verify::checked_hold(match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => spelt::<Limit>(text)?.0,
    })
}

/// What can happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FaultArg {
    /// The node ends at once, and its peers hear nothing
    PowerCut,
    /// The node's processes are killed one by one, and its peers see connections closed
    Kill,
    /// The node shuts down in an orderly way
    Stop,
    /// The node's processors stop
    Pause,
    /// The node's cable is out: it lives and hears nobody
    LinkDown,
    /// Its reset button is pressed (not in a lab of containers)
    Reset,
    /// Its disk answers ten requests a second (virtual machines)
    SlowDisk,
    /// It loses some of the packets that it receives: `--percent`
    PacketLoss,
    /// It loses some of the packets that it sends: `--percent`
    OutboundLoss,
    /// Its etcd hears no other member; clients reach its API server
    EtcdPartition,
    /// It sends every packet late: `--milliseconds`
    PacketDelay,
    /// Its disk is filled to the last block (virtual machines, adopted servers)
    DiskFull,
    /// Its etcd can read its data, and write nothing
    DiskReadOnly,
    /// Its memory is taken, but for the last 64 MiB (not on servers)
    MemoryPressure,
    /// Its clock is put ahead: `--seconds` (virtual machines, adopted servers)
    ClockAhead,
    /// Its clock is put back: `--seconds` (virtual machines, adopted servers)
    ClockBehind,
    /// One of its components is killed, and started again by whoever runs it: `--component`
    ComponentKill,
    /// One of its components stands still: `--component`
    ComponentPause,
    /// One of its services is shut down: `--component`
    ComponentStop,
    /// The load balancer's service restarts; `--target` has no meaning
    RestartLoadBalancer,
}

impl FaultArgs {
    /// The scenario for a twin, whose nodes may be named as the cluster has them; refused where it has nobody to hit, or cannot suffer it.
    pub(in crate::cli) fn in_twin(mut self, twin: &Plan) -> Result<Scenario, Failure> {
        if let Target::Node(name) = &self.target
            && let Ok(name) = twin_name(name.as_str())
        {
            self.target = target::named(Target::Node(name), twin);
        }
        let scenario = self.scenario();
        if let Some(why) = target::missing_in_a_lab(twin, &scenario) {
            let what = format!(
                "{} cannot be done to this cluster's twin: {why}",
                scenario.kind()
            );
            return Err(Failure::operation(what));
        }
        target::nobody(twin, &scenario).map_or(Ok(scenario), Err)
    }

    /// The scenario that was asked for.
    pub(super) fn scenario(&self) -> Scenario {
        use provider::Fault::{Kill, LinkDown, Pause, PowerCut, Reset, SlowDisk, Stop};
        let node = |fault| Fault::Node {
            fault,
            target: self.target.clone(),
        };
        let outside = |fault| node(fault::Fault::Outside(fault));
        let within = |impairment| node(fault::Fault::Within(impairment));
        let delay = Duration::from_millis(self.milliseconds.into());
        let off = Duration::from_secs(self.seconds.into());
        let mut scenario = Scenario::new(match self.fault {
            FaultArg::PowerCut => outside(PowerCut),
            FaultArg::Kill => outside(Kill),
            FaultArg::Stop => outside(Stop),
            FaultArg::Pause => outside(Pause),
            FaultArg::LinkDown => outside(LinkDown),
            FaultArg::Reset => outside(Reset),
            FaultArg::SlowDisk => outside(SlowDisk),
            FaultArg::PacketLoss => within(Impairment::PacketLoss(self.percent)),
            FaultArg::OutboundLoss => within(Impairment::OutboundLoss(self.percent)),
            FaultArg::EtcdPartition => within(Impairment::EtcdPartition),
            FaultArg::PacketDelay => within(Impairment::PacketDelay(delay)),
            FaultArg::DiskFull => within(Impairment::DiskFull),
            FaultArg::DiskReadOnly => within(Impairment::DiskReadOnly),
            FaultArg::MemoryPressure => within(Impairment::MemoryPressure),
            FaultArg::ClockAhead => within(Impairment::ClockAhead(off)),
            FaultArg::ClockBehind => within(Impairment::ClockBehind(off)),
            FaultArg::ComponentKill => within(Impairment::ComponentKill(self.component)),
            FaultArg::ComponentPause => within(Impairment::ComponentPause(self.component)),
            FaultArg::ComponentStop => within(Impairment::ComponentStop(self.component)),
            FaultArg::RestartLoadBalancer => Fault::RestartLoadBalancer,
        });
        if let Some(hold) = self.hold {
            scenario.hold = hold;
        }
        scenario
    }
}
