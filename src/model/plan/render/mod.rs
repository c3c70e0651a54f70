//! Pure writers of every generated file. Each takes a plan (and where needed secrets) and returns text.

pub mod addons;
pub mod backup;
pub mod balancer;
pub mod cni;
pub mod etcd_weight;
pub mod eviction;
mod files;
pub mod haproxy;
pub mod keepalived;
pub mod kubeadm;
pub mod kubelet;
pub mod libvirt;
pub mod network;
pub mod node_clock;

pub use files::{FilesError, files};
