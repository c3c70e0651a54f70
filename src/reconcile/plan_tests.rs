//! Tests of plans that also need the planner's steps or a lab's record.

pub(crate) mod servers;
mod snapshots;
mod twin;
