//! What scenarios run on and check with: labs, servers, their surroundings, and the binary under test.

pub mod bare_lab;
pub mod check;
pub mod gate;
pub mod images;
pub mod lab;
pub mod mirror;
pub mod other_host;
pub mod outside;
pub mod process;
pub mod rack;
pub mod regent;
pub mod reports;
pub mod retry;
pub mod seed;
pub mod servers;
pub mod spinners;
pub mod state;
pub mod store;
pub mod third_party;
pub mod verdicts;
pub mod web;
pub mod workspace;

/// What nearly every scenario uses.
pub mod prelude {
    pub use std::fs;
    pub use std::time::{Duration, Instant};

    pub use serde_json::{Value, json};

    pub use super::check::{
        Result, contains, contains_all, equal, eventually, eventually_within, expect, lacks,
    };
    pub use super::lab::{Lab, ONE_BALANCER, nodes};
    pub use super::process::{Background, printed, quote, succeeds};
    pub use super::regent::{APP, FAILED, LACKING, PODS, REGENT, ROLLOUT, Regent, USAGE};
    pub use super::verdicts::Verify;
    pub use super::workspace::Workspace;
}
