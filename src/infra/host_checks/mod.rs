//! Checks that this host can run a lab. Changes nothing, except that it caches the KVM test.

mod environment;
mod examine;
mod facts;
mod guest;
mod machines;

pub use environment::set_umask;
pub use environment::{PROXIES, callers_umask, restore_umask};
pub use examine::{Finding, State, examine, for_labs, for_machines, overlay};
pub use examine::{
    doubtful, examine_for_servers, examine_prebuilt, finding, fine, for_egress, for_services,
    missing,
};
pub(crate) use guest::BOOT_MARKER;
pub use guest::{Guests, TRIAL, accelerator, emulation_doubt, guests, try_guest};
pub use machines::for_planned_machines;
