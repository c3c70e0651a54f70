//! The files below `images/`, compiled in so that regent works from any directory.

/// A file below `images/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Embedded {
    /// Its path below `images/`.
    pub path: &'static str,
    /// Its content.
    pub content: &'static str,
}

impl Embedded {
    /// Its permission bits on a node: scripts are executable.
    pub(super) fn mode(&self) -> u32 {
        if self.content.starts_with("#!") {
            0o755
        } else {
            0o644
        }
    }
}

/// Every file below `images/`, in the order of their paths; `images/embed.rs` lists them.
const FILES: &[Embedded] = include!(concat!(env!("OUT_DIR"), "/images.rs"));

/// `regent.lock` as it was when regent was compiled.
pub(super) const LOCK: &str = include_str!("../regent.lock");

/// The files in a directory below `images/`; their paths are below that directory.
pub(super) fn directory(name: &str) -> Vec<Embedded> {
    let below = |file: &Embedded| {
        let path = file.path.strip_prefix(name)?.strip_prefix('/')?;
        Some(Embedded {
            path,
            content: file.content,
        })
    };
    FILES.iter().filter_map(below).collect()
}

/// The content of one file below `images/`.
pub(super) fn file(path: &str) -> Option<&'static str> {
    FILES
        .iter()
        .find(|file| file.path == path)
        .map(|file| file.content)
}
