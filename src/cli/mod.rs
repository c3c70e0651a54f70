//! The command line: one file a subcommand. The only place that prints.
//!
//! [`args`] says what can be asked, [`failure`] what can go wrong and how the process ends, [`show`] how
//! events look, [`context`] what every command shares. The commands call the library and decide nothing.

pub mod args;
pub mod context;
pub mod failure;
mod gone;
pub mod interrupt;
pub mod run;
pub mod show;

mod adopt;
mod any_cluster;
mod backup;
mod completions;
mod doctor;
mod down;
mod etcd;
mod exec;
mod init;
mod kubeconfig;
mod kubectl;
mod lab;
mod lock;
mod login;
mod logs;
mod node;
mod overrides;
mod plan;
mod preflight;
mod probe;
mod rehearse;
mod replace;
mod report;
mod restore;
mod rollback;
mod rotate;
mod schema;
mod snapshot;
mod ssh;
mod status;
mod store;
mod twin;
mod up;
mod verify;
