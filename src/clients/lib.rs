//! The clients of a cluster: one for the Kubernetes API, one for etcd.

pub mod etcd;
pub mod kubernetes;
