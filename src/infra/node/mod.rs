//! Commands and files on a node, over SSH. The only user of `russh`.

mod command;
mod error;
mod keys;
mod link;
pub(crate) mod log;
pub mod pool;
mod push;
pub(crate) mod script;
mod script_file;
mod session;
mod transport;
mod tunnel;

#[cfg(test)]
mod tests;

pub use command::{CLEAN_ENV, Command, KUBE_ENV, Output, quoted};
pub use error::{CommandError, CommandFailure, NodeError};
pub use keys::KeyPair;
pub use push::{NodeFile, transfer_deadline};
pub use script_file::ScriptFile;

pub use crate::script_file;
pub use session::Node;
pub(crate) use transport::Transport;
pub use tunnel::{Tunnel, TunnelError};
