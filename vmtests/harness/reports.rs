//! Tables that the long suite writes. They go to `target/reports/`, so a run never changes the checkout.

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::lab::Result;

fn directory() -> Utf8PathBuf {
    Utf8Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("reports")
}

/// The path of a report.
pub fn path(name: &str) -> Utf8PathBuf {
    directory().join(name)
}

/// Returns the report of an earlier run, or an empty text if there is none.
pub fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap_or_default()
}

/// Creates or replaces a report.
pub fn write(name: &str, text: &str) -> Result {
    std::fs::create_dir_all(directory())?;
    Ok(std::fs::write(path(name), text)?)
}
