//! Polls for a condition, with a deadline.

use std::time::{Duration, Instant};

use regent_model::name::NodeName;
use regent_model::node_time;

use crate::ReconcileError;

/// A wait that has timed out.
pub(super) struct Late {
    /// How long the wait took.
    pub(super) after: Duration,
    /// The last attempt's error.
    pub(super) last: String,
}

impl Late {
    /// Converts this into the error for an etcd member that has not caught up.
    pub(super) fn behind(self, node: &NodeName) -> ReconcileError {
        ReconcileError::Behind {
            node: node.clone(),
            after: self.after,
            last: self.last,
        }
    }
}

/// Retries until `attempt` succeeds or `limit` has passed. Tries at least once.
pub(super) async fn until<T>(
    limit: Duration,
    pause: Duration,
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Result<T, Late> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(last) if node_time::since(began) > limit => {
                let after = began.elapsed();
                return Err(Late { after, last });
            }
            Err(_) => node_time::sleep(pause).await,
        }
    }
}
