//! Checks that this host can run a lab. Changes nothing, except that it caches the KVM test.

mod environment;
mod examine;
mod facts;
mod findings;
mod guest;
mod kernel;
mod machines;
mod programs;
mod resources;

pub(crate) use environment::within_callers_umask;
pub use environment::{PROXIES, callers_umask, restore_umask, set_umask};
pub use examine::{examine, examine_for_servers, examine_prebuilt, for_labs, for_machines};
pub use findings::{Finding, State, doubtful, finding, fine, missing};
pub(crate) use guest::BOOT_MARKER;
pub use guest::{Guests, TRIAL, accelerator, emulation_doubt, guests, try_guest};
pub use kernel::for_services;
pub use machines::for_planned_machines;
pub use programs::for_egress;
pub use resources::overlay;
