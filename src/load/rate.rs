//! The request rate and timeout of the load.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The request rate and timeout of the probes during a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Load {
    /// Samples per second for each probe. 20 gives a resolution of 50 ms, and all probes together then use under 5 % of
    /// a core.
    pub rate_hz: u32,
    /// The client timeout in milliseconds. Many HTTP clients use 10 000.
    pub timeout_ms: u32,
}

impl Load {
    /// Returns the interval between two samples of a probe.
    pub fn period(self) -> Duration {
        Duration::from_secs(1) / self.rate_hz.max(1)
    }

    /// Returns the client timeout.
    pub fn timeout(self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }
}

impl Default for Load {
    fn default() -> Self {
        Self {
            rate_hz: 20,
            timeout_ms: 10_000,
        }
    }
}
