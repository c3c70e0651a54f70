//! Operations of several steps, such as an upgrade, a replacement or a key rotation.

pub(super) mod adopted;
pub(super) mod after_failure;
pub(super) mod backup;
pub(super) mod confirm;
pub(super) mod defrag;
pub(super) mod etcd_quota;
mod forecast;
mod intermediate_plan;
mod phases;
pub(super) mod preview;
pub(super) mod reboot;
pub(super) mod reconfiguration;
pub(super) mod recreation;
pub(super) mod replace;
mod roll_out;
pub(super) mod rolling;
pub(super) mod rotate;
pub(super) mod status;
pub(super) mod upgrade;
pub(super) mod user_kubeconfig;
