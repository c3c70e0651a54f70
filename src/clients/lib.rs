//! The clients of a cluster: one for the Kubernetes API, one for etcd.
//!
//! This crate is internal to `regent`, and has no stable interface.

pub mod etcd;
pub mod kubernetes;
