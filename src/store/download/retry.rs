//! Decides whether and when a failed request is repeated.

use std::thread;
use std::time::Duration;

use super::{DownloadError, without_login};
use crate::FileError;

/// The timeouts and retries of a client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retries {
    /// The timeout for name resolution, and for connecting.
    pub(crate) connect_timeout: Duration,
    /// The timeout for the response's head, and for each read.
    pub(crate) timeout: Duration,
    /// The attempts in a row that may fail without adding a byte.
    pub(crate) attempts: u32,
    /// The same for a server that answers 429. Rate limits usually count by the minute.
    pub(crate) attempts_if_limited: u32,
    /// Whether a server that does not answer gets another attempt.
    pub(crate) reconnect: bool,
    /// The first pause. Each later one is twice as long.
    pub(crate) pause: Duration,
    /// The longest `Retry-After` that is waited for.
    pub(crate) longest_pause: Duration,
}

impl Retries {
    /// Outlasts a restart of the server: the pauses add up to 7.5 s, and to a minute for a rate limit.
    pub(crate) const PATIENT: Self = Self {
        connect_timeout: Duration::from_secs(20),
        timeout: Duration::from_secs(20),
        attempts: 5,
        attempts_if_limited: 8,
        reconnect: true,
        pause: Duration::from_millis(500),
        longest_pause: Duration::from_secs(60),
    };

    /// Finds out within seconds whether a server can be reached. One that has accepted the connection may be slow.
    pub(crate) const QUICK: Self = Self {
        connect_timeout: Duration::from_secs(4),
        timeout: Self::PATIENT.timeout,
        attempts: 3,
        attempts_if_limited: 3,
        reconnect: false,
        pause: Duration::from_millis(500),
        longest_pause: Duration::from_secs(3),
    };

    /// Repeats `once` while another attempt may succeed. An attempt that raises `length` starts the count again.
    pub(super) fn run<T>(
        &self,
        url: &str,
        length: impl Fn() -> u64,
        once: impl Fn() -> Result<T, Failure>,
    ) -> Result<T, DownloadError> {
        let url = without_login(url);
        let (mut failures, mut longest) = (0, length());
        loop {
            let failure = match once() {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            failures = if length() > longest { 1 } else { failures + 1 };
            longest = longest.max(length());
            let backoff = self.pause * (1 << (failures - 1));
            let pause = match &failure {
                Failure::Final(_) => None,
                Failure::NoAnswer(_) if !self.reconnect => None,
                Failure::Busy(_, Some(wait)) if *wait > self.longest_pause => None,
                Failure::Busy(_, Some(wait)) => Some(backoff.max(*wait)),
                _ => Some(backoff),
            };
            let attempts = match failure {
                Failure::Busy(429, _) => self.attempts_if_limited,
                _ => self.attempts,
            };
            if let Some(pause) = pause.filter(|_| failures < attempts) {
                thread::sleep(pause);
                continue;
            }
            let reason = match failure {
                Failure::Final(error) => return Err(error),
                Failure::Cut(reason) => return Err(DownloadError::Truncated { url, reason }),
                Failure::NoAnswer(reason) => reason,
                Failure::Busy(status, None) => format!("HTTP status {status}"),
                Failure::Busy(status, Some(wait)) => {
                    format!("HTTP status {status}, retry after {} s", wait.as_secs())
                }
            };
            return Err(DownloadError::Unreachable { url, reason });
        }
    }
}

/// The reason why one attempt failed.
#[derive(derive_more::From)]
pub(super) enum Failure {
    /// No response arrived.
    NoAnswer(String),
    /// The server is busy or failing, and may have said when to come back.
    Busy(u16, Option<Duration>),
    /// The body ended early.
    Cut(String),
    /// Another attempt would fail in the same way.
    #[from(DownloadError, FileError)]
    Final(DownloadError),
}
