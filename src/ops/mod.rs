//! The use cases: which lab, held how strongly, and what is done with it. The command line and `vmtests` call the same.
//!
//! Every command but `up` works on what is recorded of a lab, and needs of `cluster.yaml` nothing but the name. What
//! changes a cluster holds its lab from start to end, and nobody else does meanwhile; looking is free.

pub mod cluster_file;
mod error;
mod flags;
mod open;
pub mod referenced_files;
mod snapshot;
mod status;
mod up;

pub use error::OpsError;
pub use open::{LockMode, Opened, open};
pub use snapshot::{put_back, resume, save};
pub use status::{Report, report};
pub use up::{check, enter, kept_image, retain};

// A name of release 0.1.0.
pub use LockMode as Hold;
