//! Reports tests that cannot run on this host. The message bypasses the harness, which hides the output of passing
//! tests. In CI the test fails instead, because nobody reads that message.

use std::io::Write as _;

/// Whether `CI=true` is set, so that a test which cannot run must fail.
pub fn is_failure() -> bool {
    std::env::var("CI").is_ok_and(|ci| ci == "true")
}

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
    assert!(!is_failure(), "with CI=true no test may be skipped: {why}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    /// Set for the child process, in which the test skips itself.
    const CHILD: &str = "REGENT_TEST_SKIPS";

    #[test]
    fn a_skipped_test_fails_only_in_ci() {
        if std::env::var_os(CHILD).is_some() {
            return super::because("needs a unicorn");
        }
        for (ci, passes) in [("true", false), ("", true)] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.args(["a_skipped_test_fails_only_in_ci", "--nocapture"]);
            let output = child.env(CHILD, "1").env("CI", ci).output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), passes, "CI={ci}: {stderr}");
            assert!(stderr.contains("needs a unicorn"), "{stderr}");
        }
    }
}
