//! Access to this host's kernel: processes, cgroups, mounts, network namespaces and interfaces.

pub(crate) mod bridge_filter;
pub(crate) mod cgroup;
pub mod cpu_time;
pub(crate) mod cpu_weight;
pub mod directories;
pub(crate) mod links;
pub(crate) mod mounts;
pub mod network;
pub mod output;
pub mod priority;
pub(crate) mod process;
pub mod user;
