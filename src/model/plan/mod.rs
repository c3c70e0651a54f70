//! The plan: the names, addresses, identifiers and files that follow from `cluster.yaml`, and the differences between
//! plans. Uses no I/O, randomness or clock.

mod access;
mod addons;
mod architecture;
pub mod custom;
pub mod derive;
mod difference;
mod identifiers;
pub mod image_cache;
mod index;
mod kind;
pub(crate) mod layout;
mod mounts;
mod ports;
mod read_by_flags;
pub mod render;
mod settings;
mod summary;
mod timers;
mod types;
mod weights;

pub use access::AccessPlan;
pub use addons::Addon;
pub use addons::AddonsPlan;
pub use custom::CustomSettings;
pub use difference::{Change, ChangeKind, KUBERNETES, Reach, difference};
pub use identifiers::{MacAddress, Uuid};
pub use image_cache::ImageCachePlan;
pub use index::IndexedPlan;
pub use kind::NodeKind;
pub use layout::Layout;
pub use mounts::Mount;
pub use read_by_flags::{Read, has_only_normal_components, is_kubeadm_credential, is_output_flag};
pub use settings::ComponentSettings;
pub(crate) use summary::steps;
pub use summary::summary;
pub use timers::{ElectionTimeout, Timers};
pub use types::{
    BackupPlan, CONTROL_PLANE, EtcdClient, ExistingEtcd, ImageArchive, NetworkPlan, NodePlan,
    NodeRole, PATCHES, Plan, PlannedFile,
};
