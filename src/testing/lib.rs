//! Stand-ins and helpers for the tests of every crate. They use no type of regent's, so the lowest crate can use them too.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod assertions;
pub mod authority;
mod files;
pub mod http;
pub mod registry;
mod scripts;
pub mod serving;
mod settings;
pub mod skipped;
pub mod sshd;

pub use assertions::{assert_contains, assert_fails, assert_lacks};
pub use files::{TempDir, write_file};
pub use scripts::write_scripts;
pub use settings::{seeded, snapshots_in};

/// The root of the repository.
pub const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
