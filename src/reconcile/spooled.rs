//! Data that may not fit in memory, such as an etcd snapshot. It waits in a file without a name.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use camino::Utf8Path;
use regent_infra::node::{Command, Node, transfer_deadline};
use regent_model::file;
use regent_model::sha256::Sha256;

use crate::ReconcileError;

/// A range of such a file. Cheap to clone. As a reader, it shrinks from its start.
#[derive(Debug, Clone)]
pub struct Spooled {
    file: Arc<File>,
    start: u64,
    size: u64,
}

/// The error for a spooled file that cannot be written or read.
pub(crate) fn spool_error(source: io::Error) -> ReconcileError {
    let path = file::spool_directory();
    ReconcileError::File { path, source }
}

impl Spooled {
    /// What `write` puts into a new file.
    pub(crate) fn written_by(write: impl FnOnce(&File) -> io::Result<()>) -> io::Result<Self> {
        let file = file::spool()?;
        write(&file)?;
        Self::whole(file)
    }

    #[cfg(test)]
    pub(crate) fn of(content: &[u8]) -> Self {
        Self::written_by(|file| file.write_all_at(content, 0)).unwrap()
    }

    pub(crate) fn whole(file: File) -> io::Result<Self> {
        Ok(Self {
            size: file.metadata()?.len(),
            file: Arc::new(file),
            start: 0,
        })
    }

    /// Runs a command, and returns its standard output. No error contains that.
    pub(crate) async fn output_of(command: Command) -> Result<Self, ReconcileError> {
        let file = file::spool().map_err(spool_error)?;
        command.run_into(&file).await?;
        Self::whole(file).map_err(spool_error)
    }

    /// Its size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The parts before and after a position, which is cut to the size.
    pub(crate) fn split_at(&self, position: u64) -> (Self, Self) {
        let position = position.min(self.size);
        let (mut before, mut after) = (self.clone(), self.clone());
        before.size = position;
        (after.start, after.size) = (self.start + position, self.size - position);
        (before, after)
    }

    /// Reads it from its start.
    pub fn reader(&self) -> io::BufReader<Self> {
        io::BufReader::with_capacity(1 << 18, self.clone())
    }

    /// The whole of a small range.
    pub(crate) fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.clone().read_to_end(&mut bytes).map(|_| bytes)
    }

    pub(crate) fn sha256(&self) -> io::Result<Sha256> {
        Sha256::of_all(self.reader())
    }

    /// The file from this range's start to the file's end, as a program's input. All such handles share their position.
    pub fn as_input(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.seek(SeekFrom::Start(self.start)).map(|_| file)
    }

    /// Writes it to a node, where only root can read it. It gets its name once it has arrived intact.
    pub(crate) async fn send(&self, node: &Node, path: &Utf8Path) -> Result<(), ReconcileError> {
        let script = include_str!("scripts/receive-large-file.sh");
        let sum = self.sha256().map_err(spool_error)?.to_string();
        let size = self.size.to_string();
        let receive = node.command(["sh", "-c", script, "sh", path.as_str(), &size, &sum]);
        let receive = receive.stdin_file(self.as_input().map_err(spool_error)?.into());
        receive.deadline(transfer_deadline(self.size)).run().await?;
        Ok(())
    }
}

impl Read for Spooled {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.size).map_or(buffer.len(), |it| it.min(buffer.len()));
        let count = self.file.read_at(&mut buffer[..most], self.start)?;
        (self.start, self.size) = (self.start + count as u64, self.size - count as u64);
        Ok(count)
    }
}
