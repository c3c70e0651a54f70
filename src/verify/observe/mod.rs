//! Observers that record cluster events from several sources on the run's time axis.

mod balancer;
mod members;
mod recorder;
mod watchers;

pub(super) use recorder::Recorder;
pub(super) use watchers::{Observers, POLL_INTERVAL, Watched, ready};
