//! The command line, with one file per subcommand. Only this layer prints.
//!
//! A command parses its arguments, calls one use case in [`regent_ops`], and prints the result. [`args`] defines the
//! options, [`context`] holds what commands share, [`show`] displays events, and [`failure`] maps errors to exit codes
//! and hints.

pub mod args;
pub mod context;
pub mod failure;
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
mod help;
mod init;
mod kubeconfig;
mod kubectl;
mod lab_service;
mod list;
mod load;
mod lock;
mod login;
mod logs;
mod man;
mod node;
mod overrides;
mod plan;
mod power;
mod probe;
mod prompt;
mod reboot;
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
mod up;
mod verify;
