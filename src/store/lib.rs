//! The store: downloads and build outputs, each named by the hash of its inputs.
//!
//! A [`Derivation`] describes one path: a [`Builder`] (pure data) and its input derivations. The hash of its canonical
//! [`Encoding`] names the output, so the path is known before anything is built. [`Store::realise`] creates the path
//! atomically.
//!
//! ```text
//! STORE/<hash>-<name>              an output: a file or a tree, never changed again
//! STORE/.registry/<hash>-<name>    what was registered about it: tree hash, fingerprint, references
//! STORE/.locks/ .tmp/ .logs/ .cache/ .roots/
//! STORE/.resolved/<hash>.lock      package versions that replace those of a built-in lock file
//! ```

mod binary_cache;
mod build_caches;
mod builder;
mod bundle;
mod collect;
mod derivation;
mod download;
mod encoding;
mod error;
mod fetch;
#[cfg(test)]
mod fixture;
pub mod image;
pub mod image_cache;
mod layout;
mod mirror;
pub mod oci;
mod owner;
mod path;
mod realise;
mod registry;
mod sandbox;
mod schedule;
mod sent;
mod snapshot;
mod substitute;
mod tree;
mod verify;

pub use binary_cache::Cache;
pub use builder::{Build, Builder, Tool};
pub use bundle::{Bundle, BundleError, Extras};
pub use collect::Collected;
pub use derivation::Derivation;
pub use download::DownloadError;
pub use encoding::Encoding;
pub use error::{BuildError, FetchError, FileError, StoreError, at};
pub use fetch::{Download, is_offered};
pub use image_cache::ImageCacheError;
pub use layout::{RESOLVED, Store, remove};
pub use mirror::Mirrors;
pub use path::{StorePath, StorePathError};
pub use regent_model::sha256::{Sha256, Sha256Error, Sha256Writer};
pub use registry::{Registration, write_atomically};
pub use sandbox::Sandboxed;
pub use schedule::Lane;
pub use sent::{gzipped, packed};
pub use substitute::{Caches, OnMiss};
pub use tree::{Tree, normalise};
pub use verify::{Checked, Finding};
