//! What this machine has and lacks for a lab. Changes nothing, but that it remembers whether a guest booted.

mod environment;
mod examine;
mod facts;
mod guest;

pub use environment::set_umask;
pub(crate) use environment::{PROXIES, callers_umask, restore_umask};
pub use examine::{Finding, State, examine, for_labs, for_machines, overlay};
pub(crate) use examine::{doubtful, finding, fine, missing};
pub(crate) use guest::BOOT_MARKER;
pub use guest::{Guests, TRIAL, accelerator, emulation_doubt, guests, try_guest};
