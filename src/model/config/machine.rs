//! The host's resources. Validation takes them as an argument, so that it stays pure.

use procfs::Current as _;

/// The resources of the host that will run the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Machine {
    /// The bytes that new processes can use without swapping. `None` skips the memory check, for a remote host or for a
    /// cluster that is already running.
    pub available_memory: Option<u64>,
}

impl Machine {
    /// Reads this host's `/proc/meminfo`. Unreadable values are `None`.
    pub fn observe() -> Self {
        let memory = procfs::Meminfo::current().ok();
        Self {
            available_memory: memory.and_then(|memory| memory.mem_available),
        }
    }
}
