//! Checks that regent leaves a server as it found it.

use std::collections::BTreeSet;
use std::fs;

use camino::Utf8PathBuf;

use super::Servers;
use crate::harness::check::Result;
use crate::harness::rack::Server;

/// Prints the state that regent must leave unchanged on a server: files, addresses, routes, firewall rules, network
/// sysctls, units, and processes other than a login's. It drops the `tentative` flag, which a new address has for a
/// second or two, the sizes of directories on disk, which never shrink, and the databases and empty directories that
/// the server's own containerd keeps.
const SHAPE: &str = "
find / -xdev \\( -path /tmp -o -path /var/log -o -path /var/tmp \\) -prune -o -type d ! -path /run -printf '%p %m\\n' -o -printf '%p %m %s\\n' | grep -v '^/root/\\|^/ ' | sort
find /var/lib -xdev -path '/var/lib/containerd/*' \\( -type d -o -name '*.db' -o -name uuid \\) -o -type d -printf '%p %m\\n' -o -printf '%p %m %s\\n' | grep -v ' /var/lib/systemd' | sort
ip -o address | sed 's/ tentative\\| *valid_lft.*//g'
ip route
nft --stateless list ruleset
grep -rs '' /proc/sys/net | grep -v -e conntrack_count -e /neigh/ | sort
systemctl list-units --all --no-legend --plain --type service,socket,timer | awk '{print $1, $3}' | grep -v '^user\\|^systemd-\\|^rack-'
find /sys/fs/cgroup -type d -name '*regent*'
ps -e -o comm= >/tmp/processes; grep -vE '^(sshd|systemd|\\(|dbus)|<defunct>' /tmp/processes | sort -u
";

impl Servers {
    /// Records the servers' current state as the reference for `are_as_before`.
    pub fn remember(&self) -> Result {
        self.all
            .iter()
            .try_for_each(|server| self.remember_one(server))
    }

    pub(super) fn remember_one(&self, server: &Server) -> Result {
        Ok(fs::write(
            self.shape_file(server),
            self.rack.on(server, SHAPE)?,
        )?)
    }

    fn shape_file(&self, server: &Server) -> Utf8PathBuf {
        self.rack.directory().join(&server.name).join("shape")
    }

    /// Fails if a server differs from its recorded state.
    pub fn are_as_before(&self) -> Result {
        (1..=self.all.len()).try_for_each(|server| self.is_as_before(server))
    }

    /// Fails if the server with this number differs from its recorded state.
    pub fn is_as_before(&self, server: usize) -> Result {
        let server = self.server(server);
        let before = fs::read_to_string(self.shape_file(server))?;
        let now = self.rack.on(server, SHAPE)?;
        let (gone, new) = (only_in(&before, &now), only_in(&now, &before));
        match gone.is_empty() && new.is_empty() {
            true => Ok(()),
            false => Err(format!("{}: gone {gone:#?}, new {new:#?}", server.name).into()),
        }
    }
}

/// Returns the first lines of `text` that `other` lacks.
fn only_in<'a>(text: &'a str, other: &str) -> Vec<&'a str> {
    let other: BTreeSet<_> = other.lines().collect();
    let lines = text.lines().filter(|line| !other.contains(line));
    lines.take(20).collect()
}
