//! Derives the plan from `cluster.yaml`: names, addresses, identifiers and the text of every file. Uses no I/O,
//! randomness or clock.

mod files;
mod identity;
mod plan;
mod servers;
mod twin;
mod twin_addresses;

#[cfg(test)]
pub(crate) mod tests;

pub use plan::{ReferencedFiles, plan};
#[cfg(test)]
pub(crate) use servers::tests as server_tests;
pub(crate) use servers::{
    KnownServer, ServerConflict, ServerState, Servers, assign, with_containers, without_server,
};
pub use twin::{NoTwin, twin, twin_name};
pub(crate) use twin_addresses::twin_notes;
