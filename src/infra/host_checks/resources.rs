//! Checks the host's memory and disks.

use std::process::Command;
use std::{fs, io};

use camino::Utf8Path;
use regent_model::config::{Machine, Memory};

use super::{Finding, doubtful, finding, fine, missing};

/// Memory for the default cluster of 3 + 2 nodes and a load balancer (2.0 GiB measured), plus headroom.
const MEMORY: u64 = 3 << 30;

/// Checks that the state directory can hold a container's overlay, by mounting one in a temporary mount namespace. An
/// overlay cannot be the upper directory of another.
pub fn overlay(state: &Utf8Path) -> Finding {
    let subject = "overlay on the state";
    if !rustix::process::geteuid().is_root() {
        return finding(
            subject,
            doubtful("this check needs root", "sudo regent doctor"),
        );
    }
    let existing = state.ancestors().find(|directory| directory.is_dir());
    let existing = existing.unwrap_or(Utf8Path::new("/"));
    let state = match try_overlay(existing) {
        Ok(()) => fine(format!("overlayfs works in {existing}")),
        Err(why) => missing(
            format!("cannot mount an overlay for node disks in {existing}: {why}"),
            "set REGENT_STATE to a directory on an ordinary disk (ext4, xfs, btrfs)",
        ),
    };
    finding(subject, state)
}

fn try_overlay(directory: &Utf8Path) -> io::Result<()> {
    let scratch = tempfile::Builder::new()
        .prefix(".regent-overlay-")
        .tempdir_in(directory)?;
    for name in ["lower", "upper", "work", "root"] {
        fs::create_dir(scratch.path().join(name))?;
    }
    // Use relative paths: a colon or comma in the directory's name would split the option. Labs avoid that name too.
    let options = "lowerdir=lower,upperdir=upper,workdir=work";
    let output = Command::new("unshare")
        .args(["--mount", "--propagation", "private", "mount", "-t"])
        .args(["overlay", "-o", options, "overlay", "root"])
        .current_dir(scratch.path())
        .output()
        .map_err(|error| io::Error::new(error.kind(), format!("unshare: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let cause = stderr.lines().map(str::trim).find(|line| !line.is_empty());
    Err(io::Error::other(cause.unwrap_or("mount printed no error")))
}

pub(super) fn memory() -> Finding {
    let state = match Machine::observe().available_memory {
        Some(bytes) if bytes >= MEMORY => fine(format!("{} available", gib(bytes))),
        Some(bytes) => doubtful(
            format!(
                "{} available; the default cluster needs {}",
                gib(bytes),
                gib(MEMORY)
            ),
            "free some memory, or use fewer nodes",
        ),
        None => doubtful(
            "cannot read the available memory from /proc/meminfo",
            "check it with `free`",
        ),
    };
    finding("memory", state)
}

pub(super) fn disk(subject: &str, dir: &Utf8Path, (needed, purpose): (u64, &str)) -> Finding {
    // The directory may not exist yet, so measure its nearest existing ancestor.
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir);
    let state = match rustix::fs::statvfs(existing.as_std_path()) {
        Ok(stat) => {
            let free = stat.f_bavail.saturating_mul(stat.f_frsize);
            let what = format!("{} free at {existing}", gib(free));
            if free >= needed {
                fine(what)
            } else {
                doubtful(
                    format!("{what}; {purpose} needs {}", gib(needed)),
                    "free some disk space, or set REGENT_STATE and REGENT_STORE to a larger disk",
                )
            }
        }
        Err(error) => missing(
            format!("cannot read the free space of {existing}: {error}"),
            "set REGENT_STATE and REGENT_STORE to usable directories",
        ),
    };
    finding(subject, state)
}

fn gib(bytes: u64) -> String {
    Memory(bytes).rounded()
}

#[cfg(test)]
mod tests;
