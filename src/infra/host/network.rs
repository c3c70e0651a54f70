//! The network namespaces that threads stand in.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::OnceLock;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::process::ProcessId;

/// Where this process began; none while all of it is still there.
static ORIGINAL: OnceLock<File> = OnceLock::new();

/// Returns the network namespace of a process. It lives at least as long as the file is open.
pub(crate) fn of(process: ProcessId) -> io::Result<File> {
    File::open(format!("/proc/{}/ns/net", process.pid))
}

/// Puts the calling thread into a network namespace.
pub(crate) fn enter(namespace: &File) -> io::Result<()> {
    if ORIGINAL.get().is_none() {
        // Whoever else is here for the first time stands there as well.
        let _ = ORIGINAL.set(current()?);
    }
    switch_to(namespace)
}

/// Puts the calling thread back into the network namespace in which this process began.
pub(crate) fn leave() -> io::Result<()> {
    ORIGINAL.get().map_or(Ok(()), switch_to)
}

/// Does something in the network namespace in which this process began, such as to start a program there, wherever the calling thread
/// stands.
pub(crate) fn outside<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    if ORIGINAL.get().is_none() {
        return work();
    }
    let here = current()?;
    leave()?;
    let done = work();
    switch_to(&here)?;
    done
}

fn current() -> io::Result<File> {
    File::open("/proc/thread-self/ns/net")
}

fn switch_to(namespace: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(
        namespace.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}
