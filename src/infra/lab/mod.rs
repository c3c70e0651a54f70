//! A lab is one cluster's presence on this host: its state directory, its secrets and, in private mode, its namespaces
//! and libvirt daemon.

pub mod access;
mod adopted;
mod daemons;
mod down;
pub mod egress;
mod error;
pub(crate) mod holder;
mod host;
mod instance;
mod lock;
mod lock_file;
mod own;
mod paths;
mod place;
mod record;
mod remote;
pub mod residue;
mod secrets;
mod servers;
pub mod services;
mod settings;
pub mod shared;
mod snapshot;

pub mod fixture;

pub use access::{AccessError, AccessStatus, ContextStatus, PortStatus};
pub use error::LabError;
pub use host::root_registration;
pub use instance::stop::{Presence, all};
pub use instance::{Lab, Lent};
pub use paths::LabPaths;
pub(crate) use place::LabLocation;
pub use record::{ActiveFault, AppliedFile, LockFile, Operation, Rebooting, Record};
pub use remote::RemoteError;
#[cfg(test)]
pub(crate) use remote::test_server;
pub(crate) use remote::{Login, RemoteHost, Session, Shell, Ssh, SshOptions, heard, jump_host};
pub use secrets::{NodeKeys, Secrets};
pub use servers::Conversion;
pub use snapshot::Snapshot;
