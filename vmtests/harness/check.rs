//! Assertions that return an error with their place in the source, and bounded waits.

use std::cell::Cell;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::panic::Location;
use std::time::{Duration, Instant};

pub type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// Returns an error that describes the expectation, unless `holds` is true.
#[track_caller]
pub fn expect(holds: bool, what: impl Display) -> Result {
    match holds {
        true => Ok(()),
        false => Err(format!("{}: expected {what}", Location::caller()).into()),
    }
}

#[track_caller]
pub fn equal<A: PartialEq<B> + Debug, B: Debug>(actual: A, expected: B) -> Result {
    expect(
        actual == expected,
        format_args!("{expected:?}, not {actual:?}"),
    )
}

#[track_caller]
pub fn contains(text: impl Display, phrase: &str) -> Result {
    contains_all(text, &[phrase])
}

#[track_caller]
pub fn contains_all(text: impl Display, phrases: &[&str]) -> Result {
    let text = text.to_string();
    let missing: Vec<_> = phrases
        .iter()
        .filter(|phrase| !text.contains(*phrase))
        .collect();
    expect(missing.is_empty(), format_args!("{missing:?} in: {text}"))
}

#[track_caller]
pub fn lacks(text: impl Display, phrase: &str) -> Result {
    let text = text.to_string();
    expect(
        !text.contains(phrase),
        format_args!("no {phrase:?} in: {text}"),
    )
}

thread_local! {
    /// Each journey has a thread of its own.
    static SLOWDOWN: Cell<u32> = const { Cell::new(1) };
}

/// Multiplies every timeout of this journey, for machines in slowed time (ADR 42).
pub fn slow_down(factor: u32) {
    SLOWDOWN.set(factor);
}

pub fn slowed(limit: Duration) -> Duration {
    limit * SLOWDOWN.get()
}

/// Retries for a minute, which a busy machine may take for something that an idle one does at once.
pub fn eventually<T>(attempt: impl FnMut() -> Result<T>) -> Result<T> {
    eventually_within(Duration::from_secs(60), attempt)
}

/// Retries `attempt` until it succeeds. After `limit`, returns its last error.
pub fn eventually_within<T>(limit: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let (begun, limit) = (Instant::now(), slowed(limit));
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if begun.elapsed() > limit => {
                return Err(format!("after {limit:?}: {error}").into());
            }
            // Attempts cost CPU time, which the cluster needs: wait longer as time goes on.
            Err(_) => std::thread::sleep(
                (begun.elapsed() / 10).clamp(Duration::from_millis(50), Duration::from_secs(2)),
            ),
        }
    }
}
