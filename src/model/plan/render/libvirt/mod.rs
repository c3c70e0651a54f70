//! Writes libvirt's XML for networks, domains, storage pools and volumes, and reads regent's tags from it.

mod element;
mod files;
mod lxc;
mod network;
mod qemu;
mod read;
pub mod share;
pub mod volume;

pub use element::TAG;
pub use files::{CONSOLE, CREDENTIALS, DISK, MachineFiles};
pub use lxc::{DATA_DIRECTORIES, lxc_domain};
pub use network::network;
pub use qemu::{Accelerator, DISK_TARGET, Link, Machine, qemu_domain, qemu_link, trial_domain};
pub use read::{Owner, accelerator, interfaces, network_tag, qemu_owner, tag};
