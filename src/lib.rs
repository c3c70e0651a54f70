//! regent turns one `cluster.yaml` into a highly available kubeadm cluster, and proves that the cluster survives the
//! loss of a control-plane node.
//!
//! From the file to a verdict:
//!
//! 1. [`ops::cluster_file::ClusterFile`] reads `cluster.yaml` into a [`config::ClusterSpec`], or into [`config::Diagnostics`].
//! 2. [`plan::derive::plan`] derives the [`plan::Plan`]: names, addresses and every generated file. This step does no I/O.
//! 3. [`store::image::realise`] builds the [`store::image::NodeImage`] that nodes boot.
//! 4. [`ops::enter`] locks the [`infra::lab::Lab`], and [`infra::site::Site`] connects to its provider and nodes.
//! 5. [`reconcile::up`] repeats three steps until nothing is left to do: [`reconcile::observe`] reads the
//!    [`reconcile::ObservedState`], [`reconcile::next`] chooses each [`reconcile::Action`], and the actions run.
//! 6. [`verify::run`] runs a [`verify::Scenario`] under load and writes [`verify::Evidence`]. [`verify::judge`] computes
//!    the [`verify::Verdict`] from that evidence alone.
//!
//! Each module uses only those below it:
//!
//! | module | job |
//! |---|---|
//! | [`cli`] | Parses arguments, calls one function of `ops`, and prints. |
//! | [`ops`] | The use cases: locking, checks and the order of steps. |
//! | [`verify`] | Injects faults under load, measures, judges and reports. |
//! | [`adopt`] | Describes an existing cluster as a `cluster.yaml`. |
//! | [`reconcile`] | Brings a cluster to its plan: observation, planner, actions and operations. |
//! | [`infra`] | Where nodes run: labs, libvirt, servers, SSH and faults. |
//! | [`clients`] | The Kubernetes and etcd clients. |
//! | [`store`] | Artifacts by hash, and the builds of node images. |
//! | [`plan`] | The plan, its derivation, and the rendering of generated files. |
//! | [`config`] | The types and validation of `cluster.yaml`. |
//!
//! The paths of release 0.1.0, such as `regent::recipe` and `regent::spec`, remain as aliases.
//!
//! `cli` and `ops` are in this crate. The other modules re-export parts of `regent-model`, `regent-store` and so on. Those
//! crates are not an interface, and may change in any release: depend on `regent` alone.

pub mod cli;
pub mod ops;

mod compat;
mod exports;
pub use compat::*;
pub use exports::*;
