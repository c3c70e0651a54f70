//! Files that runs write. They go to `target/reports/`, so a run never changes the checkout.

use camino::{Utf8Path, Utf8PathBuf};

pub fn path(name: &str) -> Utf8PathBuf {
    Utf8Path::new(env!("CARGO_TARGET_TMPDIR"))
        .with_file_name("reports")
        .join(name)
}
