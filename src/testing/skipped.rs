//! Reports tests that cannot run on this host. The message bypasses the harness, which hides the output of passing
//! tests.

use std::io::Write as _;

/// Reports a skip and returns true unless the test runs as root, which namespaces and mounts require.
pub fn without_root() -> bool {
    let skipped = !rustix::process::geteuid().is_root();
    if skipped {
        because("needs root");
    }
    skipped
}

/// Reports that the current test is skipped.
pub fn because(why: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
}
