//! Temporary directories, and files in them.

use std::fs;
use std::ops::Deref;
use std::path::Path;

use camino::Utf8Path;

/// A directory with a UTF-8 path. It is removed on drop.
pub struct TempDir(tempfile::TempDir);

impl TempDir {
    /// Creates an empty directory.
    #[expect(clippy::new_without_default, reason = "it writes to the disk")]
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Creates a directory with these files, each as its path and text.
    pub fn with(files: &[(&str, &str)]) -> Self {
        let directory = Self::new();
        for (path, text) in files {
            write_file(directory.join(path), text);
        }
        directory
    }
}

impl Deref for TempDir {
    type Target = Utf8Path;

    fn deref(&self) -> &Utf8Path {
        Utf8Path::from_path(self.0.path()).unwrap()
    }
}

/// Writes a file, and creates the directories above it.
pub fn write_file(path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}
