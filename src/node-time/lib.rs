//! Waits in the nodes' time, which passes more slowly than the host's in a lab with `hypervisor.slowdown`.
//!
//! Every duration that concerns a node is written in the nodes' time, and converted here when it is waited for. The
//! factor belongs to the thread, like the lab's network namespace, and is set together with it.
//! Use these functions instead of tokio's for anything on a node.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::time::{Sleep, Timeout};

thread_local! {
    static SLOWDOWN: Cell<u32> = const { Cell::new(1) };
}

/// Makes one of the nodes' seconds last `slowdown` of the host's, for the calling thread.
pub fn enter(slowdown: u8) {
    SLOWDOWN.set(slowdown.max(1).into());
}

/// Returns the calling thread's factor.
pub fn slowdown() -> u32 {
    SLOWDOWN.get()
}

/// Converts a span of the nodes' time to the host's.
pub fn on_host(span: Duration) -> Duration {
    span.saturating_mul(slowdown())
}

/// Returns the present, on the clock that a test can pause and advance.
pub fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Returns how much of the nodes' time has passed since `earlier`.
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier) / slowdown()
}

/// Sleeps for a span of the nodes' time.
pub fn sleep(span: Duration) -> Sleep {
    tokio::time::sleep(on_host(span))
}

/// Limits `future` to a span of the nodes' time.
pub fn timeout<F: IntoFuture>(limit: Duration, future: F) -> Timeout<F::IntoFuture> {
    tokio::time::timeout(on_host(limit), future)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_lasts_longer_in_slowed_time() {
        let waited = |limit| {
            timeout(
                Duration::from_millis(limit),
                tokio::time::sleep(Duration::from_millis(100)),
            )
        };
        enter(30);
        assert!(waited(20).await.is_ok());
        enter(1);
        assert!(
            timeout(Duration::from_millis(20), std::future::pending::<()>())
                .await
                .is_err()
        );
    }
}
