//! The faults that a provider injects from outside a node. `infra::fault` has their names and descriptions.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A fault that a provider injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fault {
    /// The node stops at once, and its peers get no FIN or RST.
    PowerCut,
    /// A container's processes are killed, and its peers get FIN or RST. A virtual machine's QEMU is asked to exit, and
    /// then killed.
    Kill,
    /// A clean shutdown.
    Stop,
    /// The node freezes, and keeps its memory.
    Pause,
    /// The node keeps running without a network.
    LinkDown,
    /// The node reboots without a shutdown.
    Reset,
    /// The disk serves [`SLOW_DISK`] requests per second.
    SlowDisk,
}

/// The requests per second of a slowed disk. etcd's tuning guide asks for at least 50 sequential ones.
pub const SLOW_DISK: u64 = 10;

impl Fault {
    /// Every fault.
    pub const ALL: [Self; 7] = [
        Self::PowerCut,
        Self::Kill,
        Self::Stop,
        Self::Pause,
        Self::LinkDown,
        Self::Reset,
        Self::SlowDisk,
    ];

    /// A verb for error messages, such as `cut`, `kill` or `stop`.
    pub fn verb(self) -> &'static str {
        match self {
            Self::PowerCut => "cut",
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::LinkDown => "unplug",
            Self::Reset => "reset",
            Self::SlowDisk => "slow down",
        }
    }
}

/// The time after which a fault on an existing server ends by itself, in case regent never reverts it.
pub const LIMIT: Duration = Duration::from_secs(30 * 60);

/// Overrides [`LIMIT`], in seconds, for tests that wait for it.
const LIMIT_VARIABLE: &str = "REGENT_FAULT_LIMIT";

/// The effective limit, in systemd's notation.
pub fn limit() -> String {
    let set = std::env::var(LIMIT_VARIABLE).ok();
    let seconds = set
        .and_then(|text| text.parse().ok())
        .unwrap_or(LIMIT.as_secs());
    format!("{seconds}s")
}

/// How fully a node supports a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Strength {
    /// The fault does what its name says.
    Full,
    /// The fault is weaker than its name, in this way. The evidence records it.
    Weaker(&'static str),
    /// The fault is unsupported, for this reason.
    Missing(&'static str),
}
