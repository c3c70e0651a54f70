//! Reads the text files that users name.

use std::fs::{self, File};
use std::io::{self, Read as _};

use camino::Utf8Path;

/// The maximum file size, in bytes. An API server accepts 3 MiB per request, and a file may hold many objects.
const MAX_BYTES: u64 = 64 << 20;

/// Why a file's text cannot be used.
#[derive(Debug)]
pub struct TextError {
    /// The line, from 1, or 0 for the whole file.
    pub line: usize,
    /// The problem and its fix.
    pub message: String,
}

impl TextError {
    pub(crate) fn of_file(message: String) -> Self {
        Self { line: 0, message }
    }
}

/// Reads a file as UTF-8 text.
pub fn read(path: &Utf8Path) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| TextError::of_file(format!("cannot be read: {error}")))?;
    if bytes.len() as u64 > MAX_BYTES {
        let message = format!("the file is larger than {MAX_BYTES} bytes; split it");
        return Err(TextError::of_file(message));
    }
    crate::text::decode(&bytes).map_err(|error| TextError {
        line: error.readable[..error.offset].split('\n').count(),
        message: "not UTF-8; save the file as UTF-8".to_owned(),
    })
}

/// Opens a regular file. A pipe or a device might never end.
pub fn open(path: &Utf8Path) -> io::Result<File> {
    match fs::metadata(path)?.is_file() {
        true => File::open(path),
        false => Err(io::Error::other("it is not a regular file")),
    }
}
