//! The paths of a virtual machine's own files, as its libvirt sees them.

use camino::{Utf8Path, Utf8PathBuf};

use super::volume;

/// The node's disk.
pub const DISK: &str = "disk.qcow2";

/// The log of the node's serial console.
pub const CONSOLE: &str = "console.log";

/// The systemd credentials (systemd.system-credentials(7)) that configure a node: its host name, authorized keys,
/// address and routes, and tmpfiles.d(5) lines for all other files.
pub const CREDENTIALS: [&str; 4] = [
    "system.hostname",
    "ssh.authorized_keys.root",
    "network.network.10-lab",
    "tmpfiles.extra",
];

/// A virtual machine's own files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineFiles {
    /// Its disk.
    pub disk: Utf8PathBuf,
    /// The log of its serial console.
    pub console: Utf8PathBuf,
    /// Its credentials, in the order of [`CREDENTIALS`].
    pub credentials: [Utf8PathBuf; CREDENTIALS.len()],
}

impl MachineFiles {
    /// In the node's directory: [`DISK`], [`CONSOLE`], and [`CREDENTIALS`] below `credentials`.
    pub fn below(directory: &Utf8Path) -> Self {
        let credentials = directory.join("credentials");
        Self {
            disk: directory.join(DISK),
            console: directory.join(CONSOLE),
            credentials: CREDENTIALS.map(|name| credentials.join(name)),
        }
    }

    /// Returns the files as volumes of the [pool](volume::pool), named after the domain.
    pub fn volumes(domain: &str) -> Self {
        let path = |name| volume::path(&volume::of_domain(domain, name));
        Self {
            disk: path(DISK),
            console: path(CONSOLE),
            credentials: CREDENTIALS.map(path),
        }
    }
}
