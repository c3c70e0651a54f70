//! The single clock that times everything in a run.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A point on a run's time axis: microseconds since the run's epoch.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Moment(pub u64);

impl Moment {
    /// Returns the time from `earlier` to here; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// Returns the point `span` later.
    pub fn after(self, span: Duration) -> Self {
        Self(self.0.saturating_add(micros(span)))
    }

    /// Returns the point `span` earlier, or the epoch.
    pub fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(micros(span)))
    }

    /// Returns the signed distance from `origin` in milliseconds, to 0.1 ms.
    pub fn millis_from(self, origin: Self) -> f64 {
        let ahead = millis(self.since(origin));
        if ahead > 0.0 {
            ahead
        } else {
            0.0 - millis(origin.since(self))
        }
    }
}

/// The monotonic clock that times every sample and event of a run. The wall-clock time of its epoch is used only to
/// date the run and to convert external timestamps, such as the journal's. It runs in the nodes' time.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    epoch: Instant,
    wall: Timestamp,
    slowdown: u32,
}

impl Clock {
    /// Starts a clock whose epoch is now.
    pub fn start() -> Self {
        Self {
            epoch: Instant::now(),
            wall: Timestamp::now(),
            slowdown: node_time::slowdown(),
        }
    }

    /// Returns the wall-clock time of the epoch.
    pub fn wall(&self) -> Timestamp {
        self.wall
    }

    /// Returns the present moment.
    pub fn now(&self) -> Moment {
        self.at(Instant::now())
    }

    /// Converts an instant to a moment. An instant before the epoch maps to the epoch.
    pub fn at(&self, instant: Instant) -> Moment {
        Moment(micros(
            instant.saturating_duration_since(self.epoch) / self.slowdown,
        ))
    }

    /// Converts a wall-clock time to a moment. A time before the epoch maps to the epoch.
    pub fn at_wall(&self, time: Timestamp) -> Moment {
        let micros = time.as_microsecond() - self.wall.as_microsecond();
        Moment(u64::try_from(micros).unwrap_or(0) / u64::from(self.slowdown))
    }

    /// Returns the instant of a moment.
    pub fn instant(&self, moment: Moment) -> Instant {
        self.epoch + Duration::from_micros(moment.0) * self.slowdown
    }
}

/// Converts to microseconds, saturating at 64 bits (half a million years).
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// Converts to milliseconds, rounded to 0.1 ms. Anything finer is scheduler noise.
pub fn millis(span: Duration) -> f64 {
    (span.as_secs_f64() * 1e4).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_measured_in_the_nodes_time() {
        node_time::enter(20);
        let clock = Clock::start();
        node_time::enter(1);
        let (epoch, minute) = (clock.instant(Moment(0)), Duration::from_secs(60));
        let three_seconds = Moment(3_000_000);
        assert_eq!(clock.at(epoch + minute), three_seconds);
        assert_eq!(clock.at_wall(clock.wall() + minute), three_seconds);
        assert_eq!(clock.instant(three_seconds), epoch + minute);
    }
}
