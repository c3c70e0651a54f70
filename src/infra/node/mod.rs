//! Commands and files on a node, over SSH. The only user of `russh`.

mod command;
mod error;
mod keys;
mod link;
pub(crate) mod log;
pub(crate) mod pool;
mod push;
pub(crate) mod script;
mod script_file;
mod session;
mod transport;
mod tunnel;

#[cfg(test)]
pub(crate) mod sshd;
#[cfg(test)]
mod tests;

pub(crate) use command::{CLEAN_ENV, KUBE_ENV, quoted};
pub use command::{Command, Output};
pub use error::{CommandError, CommandFailure, NodeError};
pub use keys::KeyPair;
pub use push::{NodeFile, sending};
pub(crate) use script_file::{ScriptFile, script_file};
pub use session::Node;
pub(crate) use transport::Transport;
pub(crate) use tunnel::{Tunnel, TunnelError};
