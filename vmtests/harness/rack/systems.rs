//! What servers have: Debian as `mmdebstrap` installs it.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::Mirrors;

use super::FILES;
use crate::harness::lab::Result;
use crate::harness::process::says;

/// What is installed on a server.
#[derive(Hash)]
pub struct System {
    /// Debian's release.
    suite: &'static str,
    /// Packages besides the usual ones.
    more: &'static str,
    /// What is done in its tree then.
    script: &'static str,
}

/// Debian 13.
pub const DEBIAN: System = System {
    suite: "trixie",
    more: "",
    script: "",
};

/// The same with what a tutorial has installed before kubeadm: Debian's own containerd, which is 1.7. For a load balancer it has haproxy.
pub const WITH_CONTAINERD: System = System {
    suite: "trixie",
    more: "conntrack containerd containernetworking-plugins haproxy openssl",
    script: "",
};

/// The same with other login shells.
pub const WITH_SHELLS: System = System {
    suite: "trixie",
    more: "conntrack containerd containernetworking-plugins fish openssl tcsh",
    script: "",
};

/// The release of Debian before the one that nodes have.
pub const OLDER_DEBIAN: System = System {
    suite: "bookworm",
    more: "",
    script: "",
};

/// Debian 13 with those programs in which Ubuntu 26.04 differs from it for regent: coreutils and `sudo` written in Rust, and systemd-resolved. They are
/// Debian's builds, which are older than Ubuntu's.
pub const UBUNTU_S_PROGRAMS: System = System {
    suite: "trixie",
    more: "rust-coreutils sudo-rs systemd-resolved",
    script: "
for program in usr/lib/cargo/bin/coreutils/*; do ln -s \"/$program\" usr/local/bin; done
ln -s /usr/bin/sudo-rs usr/local/bin/sudo
echo 'L+ /etc/resolv.conf - - - - /run/systemd/resolve/stub-resolv.conf' >etc/tmpfiles.d/a-stub.conf
echo DNS=198.18.0.1 >>etc/systemd/resolved.conf
",
};

impl System {
    /// Its tree, which is installed once and kept with what cargo builds.
    pub(super) fn installed(&self) -> Result<Utf8PathBuf> {
        // Two lanes may need the same tree.
        static INSTALLING: Mutex<()> = Mutex::new(());
        let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
        let made_of = (self, include_str!("../../rack/install"));
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(made_of);
        let kept = Utf8Path::new(env!("CARGO_TARGET_TMPDIR"));
        let root = kept.join(format!("{}-{hash:x}", self.suite));
        if !root.exists() {
            let part = tempfile::tempdir_in(kept)?;
            let tree = Utf8PathBuf::try_from(part.path().join("tree"))?;
            self.install(&tree)?;
            fs::rename(tree, &root)?;
        }
        Ok(root)
    }

    fn install(&self, tree: &Utf8Path) -> Result {
        let mirrors = Mirrors::of_this_machine()?;
        let mirror = mirrors.bases().next().ok_or("no mirror")?;
        let mut install = Command::new(format!("{FILES}/install"));
        install.args([tree.as_str(), self.suite, mirror, self.more]);
        says(install)?;
        let mut then = Command::new("sh");
        then.args(["-euc", self.script]).current_dir(tree);
        says(then).map(drop)
    }
}
