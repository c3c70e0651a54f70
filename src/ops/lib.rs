//! The use cases: one function per command, with its locking, its checks and the order of its steps.
//!
//! A use case takes a `Session` and its options, reports progress as events, and returns a typed result or a
//! `CommandError`. It never prints.
//!
//! Most commands work on the lab's record and need only the name from `cluster.yaml`. A command that changes a cluster
//! holds the lab's lock from start to end; a command that only reads takes no lock. On servers, the caller first
//! [attaches](shared::attach) to the record and the lock that the cluster holds.

mod addons;
pub mod adopt;
pub mod backup;
mod client_go_probe;
pub mod cluster_file;
mod command_error;
pub mod consent;
pub mod doctor;
pub mod down;
mod enter;
mod error;
pub mod etcd;
#[cfg(test)]
mod fixture;
mod flags;
pub mod identity;
pub mod image_cache;
pub mod init;
pub mod kubeconfig;
pub mod lab_service;
mod limits;
pub mod list;
pub mod load;
pub mod lock_file;
pub(crate) mod newest_patch;
pub mod node;
mod nodes;
mod open;
pub mod ownership;
pub mod patch_release;
mod pinned_clients;
pub mod plan;
pub mod power;
pub mod probe;
pub mod programs;
pub mod reboot;
pub mod referenced_files;
pub mod rehearse;
pub mod replace;
pub mod restore;
pub mod rollback;
pub mod rotate;
mod servers;
mod session;
pub mod shared;
pub mod snapshot;
pub mod status;
pub mod store;
pub mod store_transfer;
pub mod support_archive;
pub mod twin;
pub mod up;
pub mod verify;

pub use command_error::{CommandError, NOTHING_CHANGED};
pub use enter::{check, enter, image_in_use, retain};
pub use error::OpsError;
pub use kubeconfig::admin_kubeconfig;
pub(crate) use nodes::{boot_image, known_nodes, resolve_on_site, site_node};
pub use nodes::{journal, resolve_node};
pub use open::{LockMode, Opened, open};
pub use restore::BackupSource;
pub(crate) use session::on_own_thread;
pub use session::{FILE_VARIABLE, Frontend, Naming, STEPS_VARIABLE, Session};
pub use snapshot::{restore_files, resume, save};
pub use status::{Report, report};
