//! The use cases: one function per command, with its locking, its checks and the order of its steps.
//!
//! A use case takes a `Session` and its options, reports progress as events, and returns a typed result or a
//! `CommandError`. It never prints.
//!
//! Most commands work on the lab's record and need only the name from `cluster.yaml`. A command that changes a cluster
//! holds the lab's lock from start to end; a command that only reads takes no lock.

mod addons;
pub(crate) mod adopt;
pub(crate) mod backup;
mod client_go_probe;
pub mod cluster_file;
mod command_error;
pub(crate) mod consent;
pub(crate) mod doctor;
pub(crate) mod down;
mod enter;
mod error;
pub(crate) mod etcd;
#[cfg(test)]
mod fixture;
mod flags;
pub(crate) mod identity;
pub(crate) mod image_cache;
pub(crate) mod init;
pub(crate) mod kubeconfig;
pub(crate) mod lab_service;
mod limits;
pub(crate) mod list;
pub(crate) mod load;
pub(crate) mod lock_file;
pub(crate) mod newest_patch;
pub(crate) mod node;
mod nodes;
mod open;
pub(crate) mod ownership;
pub(crate) mod patch_release;
mod pinned_clients;
pub(crate) mod plan;
pub(crate) mod power;
pub(crate) mod probe;
pub(crate) mod programs;
pub mod referenced_files;
pub(crate) mod rehearse;
pub(crate) mod replace;
pub(crate) mod restore;
pub(crate) mod rollback;
pub(crate) mod rotate;
mod servers;
mod session;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod store_transfer;
pub(crate) mod support;
pub(crate) mod twin;
pub(crate) mod up;
pub(crate) mod verify;

pub(crate) use command_error::{CommandError, NOTHING_CHANGED};
pub use enter::{check, enter, kept_image, retain};
pub use error::OpsError;
pub(crate) use kubeconfig::admin_kubeconfig;
pub(crate) use nodes::{
    boot_image, journal, known_nodes, resolve_node, resolve_on_site, site_node,
};
pub use open::{LockMode, Opened, open};
pub(crate) use restore::BackupSource;
pub(crate) use session::{FILE_VARIABLE, Frontend, Naming, STEPS_VARIABLE, Session, on_own_thread};
pub use snapshot::{put_back, resume, save};
pub use status::{Report, report};

// The name in release 0.1.0.
pub use LockMode as Hold;
