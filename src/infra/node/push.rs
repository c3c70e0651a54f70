//! Installs several files on a node in one command, each atomically.

use std::time::Duration;

use camino::Utf8PathBuf;
use regent_model::sha256::Sha256;

use super::command::quote;
use super::{Command, Node, NodeError};

/// A file to put on a node. Owner and group root.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// Not the content: it may be a secret.
#[debug("NodeFile({path}, {mode:o}, {} bytes)", content.len())]
pub struct NodeFile {
    /// The absolute path. Missing directories are created.
    pub path: Utf8PathBuf,
    /// Permission bits.
    pub mode: u32,
    /// Content.
    pub content: Vec<u8>,
}

/// Receives, verifies and installs the files.
///
/// First every file arrives under a temporary name in its own directory, never readable by more than at the end, and all
/// hashes are compared; only then are those that differ synced, renamed and their directories synced.
/// So nothing changes unless everything arrived, and a file is never seen half written.
pub(super) const RECEIVE: &str = include_str!("../scripts/receive-files.sh");

/// The deadline for sending this many bytes to a node, assuming 4 MB/s and a slow disk.
pub fn transfer_deadline(bytes: u64) -> Duration {
    Duration::from_secs(60 + bytes / 4_000_000)
}

impl Node {
    /// Puts files on the node in one go, each atomically (temporary name, fsync, rename) with its mode from the
    /// start, after comparing their SHA-256 there. Files that already have that content, mode and owner are left
    /// alone. Paths are absolute and made of letters, digits and `-_./:=@%+,`.
    pub async fn push(&self, files: &[NodeFile]) -> Result<(), NodeError> {
        let [first, others @ ..] = files else {
            return Ok(());
        };
        let mut line = format!("sh -eu -c {} push", quote(RECEIVE));
        let mut content = Vec::new();
        for file in files {
            let path = file.path.as_str();
            // A path that needs no quoting cannot be split by the script either.
            if !path.starts_with('/') || path.ends_with('/') || quote(path) != path {
                return Err(NodeError::Path {
                    node: self.name().clone(),
                    path: file.path.clone(),
                });
            }
            let (mode, size, sum) = (file.mode, file.content.len(), Sha256::of(&file.content));
            line.push_str(&format!(" {path} {mode:o} {size} {sum}"));
            content.extend_from_slice(&file.content);
        }
        let title = match others.len() {
            0 => format!("push {}", first.path),
            more => format!("push {} and {more} more", first.path),
        };
        let deadline = transfer_deadline(content.len() as u64);
        Command::new(self.clone(), &title, line, content)
            .deadline(deadline)
            .run()
            .await?;
        Ok(())
    }
}
