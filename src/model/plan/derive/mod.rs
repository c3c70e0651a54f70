//! Derives the plan from `cluster.yaml`: names, addresses, identifiers and the text of every file. Uses no I/O,
//! randomness or clock.

mod files;
mod identity;
mod plan;
mod servers;
mod twin;
mod twin_addresses;

#[cfg(test)]
mod tests;

pub use plan::{ReferencedFiles, plan};
pub use servers::{
    KnownServer, ServerConflict, ServerState, Servers, assign, with_containers, without_server,
};
pub use twin::{NoTwin, bypass_proxies, twin, twin_name};
pub use twin_addresses::twin_notes;
