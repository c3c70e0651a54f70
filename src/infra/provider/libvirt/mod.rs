//! Nodes on libvirt: domains and networks; the only user of `virt`.
//!
//! [`connect`] is the only entry point. [`driver`] holds what differs between containers and virtual machines; the rest
//! is shared.

mod closing;
mod connection;
mod console;
mod domains;
mod driver;
mod events;
mod fault;
mod host;
mod hypervisor;
mod lxc;
mod managed_save;
mod mounts;
mod network;
mod qemu;
mod remote;
mod storage;
mod throttle;
mod upload;

use super::error::Result;
use super::{
    Answer, Boot, DomainChange, DomainState, Fault, NodeMedia, Provider, ProviderError, SLOW_DISK,
    Strength, identity,
};

pub(crate) use domains::answers;
pub(super) use domains::sweep;
use hypervisor::Hypervisor;
pub(super) use hypervisor::connect;
pub(crate) use lxc::strength as strength_in_a_container;
pub use remote::examine_host;
