//! What the kernel of this machine has, for labs and their nodes: processes, cgroups, mounts, network namespaces and interfaces.

pub(crate) mod cgroup;
pub(crate) mod links;
pub(crate) mod mounts;
pub(crate) mod network;
pub(crate) mod process;
