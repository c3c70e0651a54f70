//! Every journey, as a table of its fixture and its steps.
//!
//! Steps judge behaviour. Only `Bench` steps report times, and they set no limit on them.

pub mod capabilities;
mod labs;
mod servers;
mod slow;

use crate::runner::journey::Journey;

pub fn all() -> Vec<Journey> {
    [
        slow::release_checks(),
        slow::benchmarks(),
        labs::with_verdicts(),
        servers::existing_clusters(),
        labs::first_steps(),
        labs::recovery(),
        labs::features(),
        servers::new_clusters(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
