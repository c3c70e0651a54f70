//! Brings a cluster to its plan. The control loop observes the cluster ([`observe`], giving an [`ObservedState`]), asks
//! the pure planner for the next actions ([`next`]), runs them, and repeats until nothing is left to do.
//!
//! Every action is idempotent, and progress is observed, never remembered. If regent is killed at any point, the next
//! run reaches the same result.

mod actions;
mod control_loop;
mod diagnosis;
mod error;
mod failpoint;
#[cfg(test)]
mod fake_cluster;
mod fingerprint;
#[cfg(test)]
mod fixture;
pub mod image_cache;
mod lab_services;
mod lookup;
mod observe;
mod operations;
mod peers;
#[cfg(test)]
mod plan_tests;
mod planner;
pub mod preflight;
mod spooled;
mod startup_error;

pub use actions::connectivity::Link;
pub use actions::control_plane::working_control_plane_node;
pub use actions::etcd_patch::build_etcd_patch;
pub use actions::force_new_cluster::{Restored, Survivor, preview_restore, restore};
pub use actions::images::import_own_image;
pub use actions::images::{import_everywhere, import_own_archive};
pub use actions::load_balancer::{busiest_server, endpoint_holders, servers_up};
pub use actions::twin::separate_twin_secrets;
pub use control_loop::{Outcome, check_reachable, unreachable};
pub use diagnosis::{Diagnosis, Lead, Severity, diagnose, differences, edits, leads};
pub use error::ReconcileError;
pub use observe::disks::examine_disks;
pub use observe::health::CheckKind;
pub use observe::health::{Check, add_end_to_end_checks, check as health, check_through_endpoint};
pub use observe::state::{
    Api, ApiObservation, Etcd, Inside, InstalledAddon, Kubeadm, Kubeconfig, NodeObservation,
    ObservedState, ReconcileProgress, Stage,
};
pub use observe::{ObserveTimeouts, observe};
pub use operations::adopted::adopt;
pub use operations::backup::{Archive, Backup, BackupError, OpenedBackup, back_up};
pub use operations::backup::{assembled, offsite};
pub use operations::confirm::{confirm, confirm_traffic};
pub use operations::defrag::{Defragmented, defragment};
pub use operations::preview::{Preview, preview};
pub use operations::reboot::{Reboot, preview_reboot, reboot};
pub use operations::replace::preview_replace;
pub use operations::replace::replace;
pub use operations::rolling::check_before_build;
pub use operations::rolling::{UpOptions, up};
pub use operations::rotate::{
    Authorities, Rotated, SigningKeyRotation, require_complete_record, rotate_authorities,
    rotate_secrets_key, rotate_service_account_key,
};
pub use operations::status::{
    Backups, Endpoint, EtcdSummary, Expiry, NodeStatus, Status, has_quorum, status,
};
pub use operations::user_kubeconfig::{ADMINISTRATORS, kubeconfig};
pub use planner::{Action, Next, Refusal, next, steps};
pub use spooled::Spooled;
pub use startup_error::startup_error;
