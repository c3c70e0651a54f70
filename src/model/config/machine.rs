//! The host's resources. Validation takes them as an argument, so that it stays pure.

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
        std::fs::read_to_string("/proc/meminfo")
            .map_or_else(|_| Self::default(), |text| Self::from_meminfo(&text))
    }

    /// Reads the text of `/proc/meminfo`.
    pub fn from_meminfo(text: &str) -> Self {
        let kib = text
            .lines()
            .find_map(|line| line.strip_prefix("MemAvailable:"))
            .and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
        Self {
            available_memory: kib.map(|kib| kib << 10),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_memory_is_read() {
        let text = "MemTotal:       24683520 kB\nMemFree:        14948352 kB\nMemAvailable:   24107008 kB\n";
        assert_eq!(
            Machine::from_meminfo(text).available_memory,
            Some(24_107_008 << 10)
        );
        assert_eq!(Machine::from_meminfo("").available_memory, None);
    }
}
