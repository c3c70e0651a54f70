//! Pure writers of every generated file. Each takes a plan (and where needed secrets) and returns text.

pub(crate) mod addons;
pub mod backup;
pub(crate) mod balancer;
pub mod cni;
pub(crate) mod eviction;
mod files;
pub mod haproxy;
pub mod keepalived;
pub mod kubeadm;
pub mod kubelet;
pub mod libvirt;
pub mod network;
pub(crate) mod node_clock;

pub use files::{FilesError, files};
