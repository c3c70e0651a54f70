//! Waiting for what comes by itself, with an end.

use std::time::{Duration, Instant};

use crate::name::NodeName;
use crate::reconcile::ReconcileError;

/// It did not come in its time.
pub(super) struct Late {
    /// How long it was waited for.
    pub(super) after: Duration,
    /// What was missing at the last try.
    pub(super) last: String,
}

impl Late {
    /// As an error of a node's etcd member.
    pub(super) fn behind(self, node: &NodeName) -> ReconcileError {
        ReconcileError::Behind {
            node: node.clone(),
            after: self.after,
            last: self.last,
        }
    }
}

/// Tries until it succeeds, or its time is over; at least once.
pub(super) async fn until<T>(
    limit: Duration,
    pause: Duration,
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Result<T, Late> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(last) if began.elapsed() > limit => {
                let after = began.elapsed();
                return Err(Late { after, last });
            }
            Err(_) => tokio::time::sleep(pause).await,
        }
    }
}
