//! Bundles: store paths in one file, for air gaps and as the blobs of binary caches.
//!
//! A bundle is one zstd stream of [`MAGIC`], the length of the catalogue as 8 bytes (little endian), the catalogue
//! in JSON, and each distinct file content once. A path's tree hash follows from the catalogue alone, so it is checked
//! before anything is written. Each content is then hashed once, while it is written.

mod catalogue;
mod pack;
#[cfg(test)]
mod tests;
mod unpack;
mod zstd;

use std::io;

use camino::Utf8PathBuf;

pub use pack::Extras;
pub use unpack::Bundle;

use super::{Sha256, StorePath};

/// The first bytes of a bundle. A change of the format changes the number.
const MAGIC: &[u8; 16] = b"regent-bundle/1\n";

/// The size limit of the catalogue. That of a node image has 2.4 MB.
const MAX_CATALOGUE: u64 = 64 << 20;

/// The limit of the bytes in a bundle's files, holes and copies included. A node image with a VM disk has 8 GiB.
const MAX_BYTES: u64 = 128 << 30;

/// An error in writing or reading a bundle, or in using a binary cache.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// `zstd` cannot be started.
    #[error("cannot start `zstd`")]
    Zstd(#[source] io::Error),
    /// The bundle is truncated, damaged or malformed, or exceeds a limit.
    #[error("{origin} {reason}")]
    Invalid {
        /// The file, or the cache.
        origin: String,
        /// What is wrong, as a predicate.
        reason: String,
    },
    /// A path differs from the hash in the lock file.
    #[error("{path} in {origin} has the hash {found}, but regent.lock expects {expected}")]
    Mismatch {
        /// The file, or the cache.
        origin: String,
        /// The path.
        path: StorePath,
        /// The hash in the lock file.
        expected: Sha256,
        /// The hash of the path in the bundle.
        found: Sha256,
    },
    /// Neither the command nor the file names a cache.
    #[error("no binary cache is named: pass one, or add `caches` to cluster.yaml")]
    NoCache,
    /// No cache can supply a path. It holds the reason and the paths.
    #[error("{0}; `regent store push` fills a cache and records the hashes")]
    NotCached(String),
    /// A path of this store differs from its registration.
    #[error("{0} in the store is damaged; run `regent store verify` to remove it")]
    Damaged(StorePath),
    /// The disk cannot hold the content.
    #[error("{origin} needs {}, but the disk of {path} has only {} free", regent_model::event::mebibytes(*.needed), regent_model::event::mebibytes(*.free))]
    NoRoom {
        /// The file, or the cache.
        origin: String,
        /// The store.
        path: Utf8PathBuf,
        /// The bytes that are needed.
        needed: u64,
        /// The bytes that are free.
        free: u64,
    },
}

impl BundleError {
    pub fn invalid(origin: &str, reason: impl AsRef<str>) -> Self {
        Self::Invalid {
            origin: origin.to_owned(),
            // It may quote the bundle.
            reason: regent_model::event::plain(&String::from_iter(
                reason.as_ref().chars().take(500),
            )),
        }
    }
}
