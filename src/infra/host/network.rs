//! Moves threads between network namespaces.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::OnceLock;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::process::ProcessId;

/// The namespace in which this process started. Unset until a thread leaves it.
static ORIGINAL: OnceLock<File> = OnceLock::new();

/// Returns the network namespace of a process. It lives at least as long as the file is open.
pub(crate) fn of(process: ProcessId) -> io::Result<File> {
    File::open(format!("/proc/{}/ns/net", process.pid))
}

/// Puts the calling thread into a network namespace.
pub(crate) fn enter(namespace: &File) -> io::Result<()> {
    if ORIGINAL.get().is_none() {
        // A thread that races with this one is also still in the original namespace.
        let _ = ORIGINAL.set(current()?);
    }
    switch_to(namespace)
}

/// Moves the calling thread back to the network namespace in which this process started.
pub(crate) fn leave_namespace() -> io::Result<()> {
    ORIGINAL.get().map_or(Ok(()), switch_to)
}

/// Runs `work`, such as a spawn, in the network namespace in which this process started, and then moves the thread
/// back.
pub fn outside<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    if ORIGINAL.get().is_none() {
        return work();
    }
    let here = current()?;
    leave_namespace()?;
    let done = work();
    switch_to(&here)?;
    done
}

/// Runs `work` on a new thread in a network namespace. A socket stays in the namespace in which it was created.
pub(crate) fn inside<T: Send>(
    namespace: &File,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let work = || enter(namespace).and_then(|()| work());
    std::thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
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
