//! Finds host programs, and parses Go's version.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use camino::Utf8PathBuf;

/// The directories of system programs and of Go's official archive. After `su`, Debian's `PATH` lacks half of them.
const SYSTEM_DIRECTORIES: [&str; 5] = [
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
    "/usr/local/go/bin",
];

/// Returns the directories to search, in order.
fn search_path() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let users: Vec<_> = std::env::split_paths(&path)
        .filter(|place| place.is_absolute())
        .collect();
    let also = SYSTEM_DIRECTORIES.map(PathBuf::from).into_iter();
    let also: Vec<_> = also.filter(|place| !users.contains(place)).collect();
    users.into_iter().chain(also)
}

/// Adds the system directories to `PATH` for all child processes. Call it before starting a second thread.
pub fn complete_path() {
    if let Ok(path) = std::env::join_paths(search_path()) {
        pass_on("PATH", path);
    }
}

/// Sets an environment variable for all child processes. Call it before starting a second thread.
#[expect(unsafe_code, reason = "the environment is the process's")]
pub fn pass_on(name: &str, value: impl AsRef<OsStr>) {
    // SAFETY: there is no other thread that could read or write the environment.
    unsafe { std::env::set_var(name, value) };
}

/// Returns the path of a program.
pub fn find(program: &str) -> Option<Utf8PathBuf> {
    search_path()
        .filter_map(|place| Utf8PathBuf::from_path_buf(place.join(program)).ok())
        .find(|candidate| candidate.is_file())
}

static IS_REGENT: AtomicBool = AtomicBool::new(false);

/// Declares that this executable passes its arguments to `regent_cli::run::run`, so that it can run a
/// lab's services. A test that enters a lab needs a `regent` binary next to it or in `PATH`.
pub fn declare_regent() {
    IS_REGENT.store(true, Ordering::Relaxed);
}

/// Returns the path of the `regent` binary.
pub fn regent() -> Option<PathBuf> {
    let own = std::env::current_exe().ok();
    if IS_REGENT.load(Ordering::Relaxed) && own.as_ref().is_some_and(|own| own.is_file()) {
        return own;
    }
    let directory = own.as_ref().and_then(|own| own.parent());
    // cargo puts test executables one directory below the package's binaries.
    let directory = directory.and_then(|it| match it.ends_with("deps") {
        true => it.parent(),
        false => Some(it),
    });
    let sibling = directory.map(|directory| directory.join("regent"));
    let sibling = sibling.filter(|path| path.is_file());
    sibling.or_else(|| find("regent").map(PathBuf::from))
}

/// The version in `go version go1.26.8 linux/amd64`, or in `…go1.27rc1…`: (1, 26), (1, 27).
pub fn go_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text
        .split(' ')
        .nth(2)?
        .strip_prefix("go")?
        .split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_system_programs_and_only_files() {
        assert!(find("mount").is_some_and(|path| path.is_absolute()));
        assert_eq!(find("no-such-program"), None);
        assert_eq!(find(""), None);
    }

    #[test]
    fn parses_the_go_version() {
        assert_eq!(go_version("go version go1.26.8 linux/amd64"), Some((1, 26)));
        assert_eq!(
            go_version("go version go1.27rc1 linux/amd64"),
            Some((1, 27))
        );
        assert_eq!(go_version("go version go1.19 linux/amd64"), Some((1, 19)));
        assert_eq!(go_version("command not found"), None);
        assert_eq!(go_version(""), None);
    }
}
