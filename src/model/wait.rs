//! Polls with a deadline. The asynchronous waits are in [the nodes' time](node_time), and the blocking ones in the host's.

use std::time::{Duration, Instant};

/// A wait that has timed out.
#[derive(Debug, thiserror::Error)]
#[error("within {} s: {last}", after.as_secs())]
pub struct Late<E = String> {
    /// How long the wait took on the host.
    pub after: Duration,
    /// What the last attempt saw.
    pub last: E,
}

/// Paces a loop that has more ways out than [`until`] offers: `while is_busy()? && wait.again().await {}`.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    /// On the clock that a test can pause.
    began: Instant,
    began_in_real_time: Instant,
    limit: Duration,
    pause: Duration,
}

impl Wait {
    /// Starts the clock.
    pub fn new(limit: Duration, pause: Duration) -> Self {
        Self {
            began: node_time::now(),
            began_in_real_time: Instant::now(),
            limit,
            pause,
        }
    }

    /// Pauses before another attempt. Returns false at once if the limit has passed.
    pub async fn pause_for_retry(&self) -> bool {
        let has_time = node_time::since(self.began) < self.limit;
        if has_time {
            node_time::sleep(self.pause).await;
        }
        has_time
    }

    /// Like [`pause_for_retry`](Self::pause_for_retry), for a wait that concerns this host.
    pub fn pause_for_retry_blocking(&self) -> bool {
        let has_time = self.began_in_real_time.elapsed() < self.limit;
        if has_time {
            std::thread::sleep(self.pause);
        }
        has_time
    }

    /// The time since the start, on the host.
    pub fn elapsed(&self) -> Duration {
        node_time::now().saturating_duration_since(self.began)
    }

    /// The error for a wait whose last attempt saw this.
    pub fn late<E>(&self, last: E) -> Late<E> {
        let after = self.elapsed();
        Late { after, last }
    }
}

/// Retries until `attempt` succeeds or `limit` has passed. Tries at least once.
///
/// # Errors
/// With the last attempt's error.
pub async fn until<T, E>(
    limit: Duration,
    pause: Duration,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, Late<E>> {
    let wait = Wait::new(limit, pause);
    loop {
        let last = match attempt().await {
            Ok(done) => return Ok(done),
            Err(last) => last,
        };
        if !wait.pause_for_retry().await {
            return Err(wait.late(last));
        }
    }
}

/// Blocks until `holds` returns true. Returns false if `limit` has passed first. Tries at least once.
pub fn blocking(limit: Duration, pause: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let wait = Wait::new(limit, pause);
    while !holds() {
        if !wait.pause_for_retry_blocking() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_timeout_is_in_the_nodes_time_and_has_the_last_error() {
        node_time::enter(10);
        let tries = Cell::new(1);
        let attempt = async || Err::<(), _>(tries.replace(tries.get() + 1));
        let late = until(3 * SECOND, SECOND, attempt).await.unwrap_err();
        assert_eq!(late.to_string(), "within 30 s: 4");
    }

    #[test]
    fn a_wait_without_time_tries_once() {
        assert!(blocking(Duration::ZERO, SECOND, || true));
        assert!(!blocking(Duration::ZERO, SECOND, || false));
    }
}
