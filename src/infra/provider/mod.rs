//! Providers run nodes: in libvirt or on existing servers.

mod api;
mod blocking;
mod capabilities;
mod error;
mod fault;
mod identity;
mod libvirt;
mod machines;
mod open;

pub use api::{Answer, Boot, DomainChange, DomainState, NodeMedia, Provider};
pub use capabilities::Capabilities;
pub use error::ProviderError;
pub use fault::{Fault, LIMIT, SLOW_DISK, Strength, limit};
pub use libvirt::examine_host;
pub(crate) use libvirt::{answers, strength_in_a_container};
pub(crate) use machines::Machine;
pub use machines::{
    HostSettings, Installation, OUTAGE_DIR, SERVER_PROXY, UNINSTALL, inspection, uninstall, way_in,
    way_to_host,
};
pub use open::connect;
pub(crate) use open::sweep;
