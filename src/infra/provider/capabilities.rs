//! What the provider of a plan offers, and how long its nodes may take.
//!
//! Code above `infra` asks these values, and never which provider or driver runs the nodes. They depend on the plan
//! alone, so the planner can use them and stay pure.

use std::time::Duration;

use regent_model::config::{Connect, Driver};
use regent_model::plan::Plan;

/// The properties of a provider that callers depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    /// Nodes are on existing servers that other people use and change, not in a throw-away lab.
    pub existing_servers: bool,
    /// Nodes can resolve outside names and pull images.
    pub outside_network: bool,
    /// Lifecycle events reach every process, not only the one that caused them.
    pub broadcasts_events: bool,
    /// Nodes have their own kernel, so a power cut loses writes that were not synced.
    pub own_kernel: bool,
    /// Nodes are containers on this host: they share its clock, and their disks are overlays in the state directory.
    pub local_containers: bool,
    pub timeouts: Timeouts,
}

/// Deadlines and polling intervals that depend on how fast nodes are. They are in [the nodes' time](node_time).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// From the start of a node until it answers on SSH.
    pub boot: Duration,
    /// From the start of their nodes until etcd's members answer, including an election.
    pub etcd_start: Duration,
    /// From etcd's quorum until the API answers through the load balancer.
    pub api_start: Duration,
    /// From the start of an upgraded kubelet until its Node is Ready.
    pub kubelet_upgrade: Duration,
    /// From the last join until every health check passes.
    pub settle: Duration,
    /// The pause between two observations while the cluster settles.
    pub settle_interval: Duration,
    /// The pause between two requests of a script that polls on a node. Each request takes CPU time from kubeadm.
    pub poll_interval: Duration,
    /// How long such a script waits for one answer of etcd.
    pub etcd_request: Duration,
}

impl Timeouts {
    /// A container answers 2 to 6 s after its start. The rest is room for a busy host.
    const CONTAINER: Self = Self {
        boot: Duration::from_secs(90),
        etcd_start: Duration::from_secs(75),
        api_start: Duration::from_secs(90),
        kubelet_upgrade: Duration::from_secs(120),
        settle: Duration::from_secs(180),
        settle_interval: Duration::from_millis(300),
        poll_interval: Duration::from_millis(300),
        etcd_request: Duration::from_secs(1),
    };

    /// A virtual machine may be emulated. On two cores one has taken 115 s to answer, and CoreDNS 190 s to become Ready.
    const VIRTUAL_MACHINE: Self = Self {
        boot: Duration::from_secs(240),
        etcd_start: Duration::from_secs(300),
        api_start: Duration::from_secs(400),
        kubelet_upgrade: Duration::from_secs(600),
        settle: Duration::from_secs(600),
        settle_interval: Duration::from_secs(3),
        poll_interval: Duration::from_secs(2),
        etcd_request: Duration::from_secs(3),
    };

    /// In its own time, a slowed machine is about as fast as a container on a busy host.
    const SLOWED_MACHINE: Self = Self {
        etcd_request: Self::VIRTUAL_MACHINE.etcd_request,
        settle_interval: Duration::from_secs(1),
        ..Self::CONTAINER
    };
}

impl Capabilities {
    /// The capabilities of the provider that runs this plan's nodes.
    pub fn of(plan: &Plan) -> Self {
        let servers = plan.connect == Connect::Machines;
        let (own_kernel, timeouts) = match plan.driver {
            Driver::Lxc => (false, Timeouts::CONTAINER),
            Driver::Qemu if plan.is_slowed() => (true, Timeouts::SLOWED_MACHINE),
            Driver::Qemu => (true, Timeouts::VIRTUAL_MACHINE),
        };
        Self {
            existing_servers: servers,
            outside_network: servers,
            broadcasts_events: !servers,
            own_kernel,
            local_containers: !own_kernel && !servers,
            timeouts,
        }
    }
}
