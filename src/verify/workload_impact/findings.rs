//! The `workloads` field of a verdict. Times are milliseconds from the fault. All text is safe to print.

use serde::{Deserialize, Serialize};

use super::budgets::WorkloadBudgetCheck;

/// What happened to the cluster's workloads. Each list holds only affected objects: the user's first, and the worst
/// of them first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadImpact {
    /// The numbers of the user's objects that were measured.
    pub watched: ObjectCounts,
    /// The end of the recording, which may be later than that of the load.
    pub end_ms: f64,
    /// The Services that lost all or some of their reachable endpoints.
    pub services: Vec<ServiceImpact>,
    /// The user's Services that had no reachable endpoint at any time.
    pub never_reachable: Vec<String>,
    /// The containers that restarted.
    pub restarts: Vec<ContainerRestarts>,
    /// The pods that left their node.
    pub moves: Vec<PodMove>,
    /// The Leases that changed hands or were unheld.
    pub leases: Vec<LeaseImpact>,
    /// The pods that waited for a volume or a lost node.
    pub volumes: Vec<StuckVolume>,
    /// The times in which a watch was broken. Changes in them are dated at their end.
    pub unobserved: Vec<Period>,
    /// Why resources could not be watched, one sentence each.
    pub unreadable: Vec<String>,
    /// The budgets that `cluster.yaml` sets for workloads, and those of a target's Services.
    pub budgets: Vec<WorkloadBudgetCheck>,
    /// The Services, target pods and Leases that had to recover and did not, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unrecovered: Vec<String>,
}

/// Numbers of objects outside the system namespaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectCounts {
    /// The Services that had a reachable endpoint at some time.
    pub services: usize,
    /// The pods.
    pub pods: usize,
    /// The Leases that were held at some time.
    pub leases: usize,
}

/// A period, in milliseconds from the fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Period {
    /// Its start.
    pub from_ms: f64,
    /// Its end, or the end of the recording.
    pub to_ms: f64,
}

/// A Service that lost endpoints.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceImpact {
    /// `namespace/name`
    pub name: String,
    /// Whether it belongs to the cluster and not to its user.
    pub system: bool,
    /// The total time without a reachable endpoint.
    pub outage_ms: f64,
    /// False if it had none when the recording ended.
    pub recovered: bool,
    /// Whether it was deleted and not created again.
    pub deleted: bool,
    /// From its first reachable endpoint until its deletion or the end of the recording.
    #[serde(default)]
    pub observed: Period,
    /// The times without a reachable endpoint.
    pub outages: Vec<Period>,
    /// The total time in which only some of its ready endpoints were on a lost node, so that some connections failed.
    pub degraded_ms: f64,
    /// Those times.
    pub degraded: Vec<Period>,
    /// The lost nodes that had endpoints.
    pub lost_nodes: Vec<String>,
}

/// The restarts of one container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ContainerRestarts {
    /// The pod's `namespace/name`.
    pub pod: String,
    /// Whether it belongs to the cluster and not to its user.
    pub system: bool,
    /// The container's name.
    pub container: String,
    /// The pod's node.
    pub node: String,
    /// The number of restarts.
    pub count: u32,
    /// How many of them the loss of that node explains.
    pub with_node: u32,
    /// When the first was reported.
    pub at_ms: f64,
    /// Why the container last ended, according to the kubelet, such as `OOMKilled`.
    pub reason: Option<String>,
    /// Its last exit code.
    pub exit_code: Option<i32>,
}

/// A pod that left its node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PodMove {
    /// `namespace/name`
    pub pod: String,
    /// Whether it belongs to the cluster and not to its user.
    pub system: bool,
    /// Its controller, such as `Deployment/shop`; empty if it has none.
    pub owner: String,
    /// Its node.
    pub from: String,
    /// The node of its replacement; None if none was scheduled.
    pub to: Option<String>,
    /// The replacement's `namespace/name`; None if none was created.
    pub replacement: Option<String>,
    /// When it was evicted or deleted.
    pub at_ms: f64,
    /// When its node was lost, or else `at_ms`.
    pub lost_at_ms: f64,
    /// From `lost_at_ms` until its replacement was Ready; None if that did not happen.
    pub replica_missing_ms: Option<f64>,
    /// The total time in which the owner had no Ready replica at all.
    pub owner_unready_ms: f64,
}

/// A Lease that changed hands or was unheld.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LeaseImpact {
    /// `namespace/name`
    pub name: String,
    /// Whether it belongs to the cluster and not to its user.
    pub system: bool,
    /// Its holders, in order.
    pub holders: Vec<String>,
    /// How often it changed hands.
    pub changes: usize,
    /// When it changed hands.
    pub changed_at_ms: Vec<f64>,
    /// The total time in which it was expired or released.
    pub unheld_ms: f64,
    /// False if it was unheld when the recording ended.
    pub held_at_end: bool,
    /// The times in which it was expired or released.
    pub unheld: Vec<Period>,
    /// The longest time without a renewal. If the holder died, there was no leader for about this long.
    pub renewal_gap_ms: f64,
}

/// A pod that could not start or end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StuckVolume {
    /// The pod's `namespace/name`.
    pub pod: String,
    /// Whether it belongs to the cluster and not to its user.
    pub system: bool,
    /// The PersistentVolumeClaim's `namespace/name`; None for a StatefulSet's pod without one.
    pub claim: Option<String>,
    /// The node that it waited for.
    pub node: String,
    /// Why it waited.
    pub cause: StuckCause,
    /// For how long.
    pub stuck_ms: f64,
    /// False if it was still stuck when the recording ended.
    pub ended: bool,
    /// From the start of the wait to its end.
    pub period: Period,
}

/// Why a pod was stuck.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StuckCause {
    /// It could not be scheduled, because its volume's node affinity allows only an unavailable node.
    NodeAffinity,
    /// It could not start, because its volume was still attached to a lost node.
    Attached,
    /// It was terminating on a lost node, and its StatefulSet creates no replacement until it is gone.
    Terminating,
}
