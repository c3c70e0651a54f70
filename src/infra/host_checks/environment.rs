//! Keeps the caller's umask and proxy settings out of labs.

use std::sync::OnceLock;

use rustix::fs::Mode;
use rustix::process::umask;

/// The umask for the files of labs and the store. Secrets are created with their own, stricter mode.
const UMASK: Mode = Mode::from_raw_mode(0o022);

/// The caller's umask.
static CALLER: OnceLock<Mode> = OnceLock::new();

/// The environment variables that configure a proxy. Proxies apply to downloads, never to a lab.
pub const PROXIES: [&str; 8] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "no_proxy",
];

/// Sets a umask that works for nodes, for this process and its children. Under 077, a node's services could not read
/// their files.
pub fn set_umask() {
    CALLER.get_or_init(|| umask(UMASK));
}

/// Restores the caller's umask, before this process is replaced by a program of the user's.
pub fn restore_umask() {
    if let Some(callers) = CALLER.get() {
        umask(*callers);
    }
}

/// A shell line that restores the caller's umask in a child process. Empty if the umask was never changed.
pub fn callers_umask() -> String {
    let line = |callers: &Mode| format!("umask {:03o}\n", callers.as_raw_mode());
    CALLER.get().map_or_else(String::new, line)
}

/// Returns `mode` without the permissions that the caller's umask withholds.
pub(crate) fn within_callers_umask(mode: u32) -> u32 {
    mode & !CALLER.get().unwrap_or(&UMASK).as_raw_mode()
}
