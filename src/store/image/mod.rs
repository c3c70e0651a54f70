//! Node images: turns the recipes under `images/` into derivations, and builds them.
//!
//! ```text
//! Debian packages ─▶ debian-root ─────────────────────────────────────────────▶ node-root ─┐
//!                 └▶ nft-base ──────────▶ image of kube-proxy ─┐                   ▲       │
//! Go toolchain ─▶ Go modules ─▶ binaries ─▶ images ────────────┴▶ containerd-images │ ─────┤
//!                                     └─────────────────────────────────────────────┘      │
//! Debian packages ─▶ boot-packages ─▶ kernel, initrd                                       ▼
//!                                └──▶ modules ─────────────────────────────────────▶ machine-disk
//! ```

mod addons;
mod boot;
pub mod build_pins;
mod cache_program;
mod carried_lock;
mod cgo;
mod client_go_probe;
mod components;
mod containerd;
mod cpio;
mod debian;
mod embedded;
mod etcd_path;
mod golang;
mod link;
mod lock;
mod lock_document;
mod machine;
mod new_version;
mod node_image;
mod node_root;
mod oci;
mod parts;
mod pins;
mod preloaded;
mod recipe;
mod resolve;
mod selection;
mod server;
mod source;
mod upstream;

pub use addons::{all_addon_images, realise_addons};
pub use cache_program::cache_program;
pub use carried_lock::CarriedLock;
pub use client_go_probe::{ClientGoProbe, realise_client_go_probe};
pub use components::Components;
pub use containerd::DATABASES;
pub use etcd_path::{EtcdVersion, PatchImage, UpgradePath};
pub use link::link_tree;
pub use lock::{Lock, LockError, LockedGo, LockedPackage, Problem, Purpose};
pub use machine::MachineParts;
pub use new_version::{NewVersionError, add_version};
pub use node_image::{
    ImageError, MachineImage, NodeImage, names, realise, realise_kernel, references, retain,
};
pub use parts::{Parts, archive_name, parts};
pub use pins::Pins;
pub use preloaded::realise_preloaded;
pub use resolve::{ResolveError, refresh_foreign, resolve};
pub use selection::{LOCKED_VARIABLE, Selector, is_on};
pub use server::{HostPart, Needs, check_architectures, is_host_part};
pub use source::{Request, Resolved, chosen_source, pinned_paths, source_of};
pub use upstream::Upstream;
