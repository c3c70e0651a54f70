//! The HA recipe: from running nodes to a cluster, by looking ([`observe`]: the [`World`]), deciding ([`next`], pure) and
//! acting, until there is nothing left to do. Every action is idempotent, and what was done is found out by looking, never
//! remembered: killing regent at any point and running it again ends in the same place.

mod act;
mod addons;
mod adopted;
mod after_failure;
mod backup;
mod change;
mod connectivity;
mod control_plane;
mod data;
mod defrag;
mod disks;
mod drain;
mod encryption;
mod endpoint;
mod error;
mod etcd_patch;
mod external_etcd;
mod failpoint;
mod fingerprint;
mod health;
mod images;
mod in_place;
mod in_turn;
mod init;
mod kubeadm;
mod labels;
mod load_balancer;
mod lookup;
mod made;
mod manifests;
mod membership;
mod node_settings;
mod observe;
mod owners_files;
pub(crate) mod preflight;
mod preview;
mod recover;
mod renew;
mod replace;
mod revive;
mod rolling;
mod rotate;
mod serving;
mod setup;
mod status;
mod stranded;
mod twin;
mod up;
mod upgrade;
mod user;
mod wait;
#[cfg(test)]
mod without_lab;
mod world;

pub use adopted::adopt;
pub use backup::{Backup, BackupError, OpenedBackup, back_up};
pub use change::{Action, Next, Refusal, next, steps};
pub use connectivity::Link;
pub use control_plane::member;
pub use defrag::{Defragmented, defragment};
pub use disks::examine_disks;
pub use error::RecipeError;
pub(crate) use etcd_patch::build_image as build_etcd_patch;
pub(crate) use health::SICK_MEMBER;
pub use health::{Check, check as health};
pub use images::give_image;
pub use load_balancer::{busiest_server, endpoint_holders, servers_up};
pub use observe::{Patience, observe};
pub use preview::{Preview, preview};
pub(crate) use replace::preview_replace;
pub use replace::replace;
pub use revive::{Restored, Survivor, preview_restore, restore};
pub(crate) use rolling::screen;
pub use rolling::{Accepted, up};
pub(crate) use rotate::rotate_service_account_key_with;
pub use rotate::{
    Authorities, Rotated, Signed, check_whole, rotate_authorities, rotate_secrets_key,
    rotate_service_account_key,
};
pub use status::{Backups, Endpoint, Expiry, NodeStatus, Status, status};
pub use twin::part_secrets;
pub use up::{Outcome, check_reachable, unreachable};
pub use user::{ADMINISTRATORS, kubeconfig};
pub use world::{Api, ApiSeen, Etcd, Guest, Inside, Kubeadm, Kubeconfig, RunSoFar, Stage, World};
