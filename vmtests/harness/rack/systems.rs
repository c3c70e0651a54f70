//! The operating systems of the rack's servers: Debian variants installed by `mmdebstrap`.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::Mirrors;

use super::FILES;
use crate::harness::lab::Result;
use crate::harness::process::says;

/// The definition of a server's root filesystem.
#[derive(Hash)]
pub struct System {
    /// The Debian release.
    suite: &'static str,
    /// Additional packages.
    more: &'static str,
    /// A script that runs in the root directory after the installation.
    script: &'static str,
}

/// Debian 13.
pub const DEBIAN: System = System {
    suite: "trixie",
    more: "",
    script: "",
};

/// Debian 13 with what a tutorial installs before kubeadm, including Debian's containerd 1.7. It also has haproxy, for
/// use as a load balancer.
pub const WITH_CONTAINERD: System = System {
    suite: "trixie",
    more: "conntrack containerd containernetworking-plugins haproxy openssl",
    script: "",
};

/// Debian 13 with containerd and other login shells.
pub const WITH_SHELLS: System = System {
    suite: "trixie",
    more: "conntrack containerd containernetworking-plugins fish openssl tcsh",
    script: "",
};

/// The Debian release before the one in the node image.
pub const OLDER_DEBIAN: System = System {
    suite: "bookworm",
    more: "",
    script: "",
};

/// Debian 13 with the Ubuntu 26.04 components that matter to regent: the Rust coreutils and `sudo`, and
/// systemd-resolved. These are Debian's builds, which are older than Ubuntu's.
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
    /// Returns the root filesystem. It is installed once and cached in cargo's target directory.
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
