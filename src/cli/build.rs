//! Finds the commit for `regent --version`.

use std::path::Path;
use std::process::Command;

/// Naming the directory keeps git from using an enclosing repository, and lets root read another user's checkout.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("--git-dir=../../.git")
        .args(arguments)
        .output()
        .ok()?;
    let stdout = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| stdout.trim().to_owned())
}

fn main() {
    let commit = git(&["rev-parse", "--short=8", "HEAD"]);
    let commit = commit.as_deref().unwrap_or("unknown commit");
    println!("cargo::rustc-env=REGENT_COMMIT={commit}");
    println!("cargo::rerun-if-changed=build.rs");
    // Cargo would rebuild every time for a file that does not exist.
    let paths = ["HEAD", "logs/HEAD"].map(|file| git(&["rev-parse", "--git-path", file]));
    for path in paths.iter().flatten().filter(|it| Path::new(it).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
}
