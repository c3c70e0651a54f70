//! The operating systems of the rack's servers: Debian variants installed by `mmdebstrap`.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_store::{Mirrors, Sha256};

use super::FILES;
use crate::harness::check::Result;
use crate::harness::process::succeeds;
use crate::harness::third_party::CACHE;

/// The definition of a server's root filesystem.
pub struct System {
    /// The Debian release.
    pub suite: &'static str,
    /// Additional packages.
    pub more: &'static str,
    /// A script that runs in the root directory after the installation.
    pub script: &'static str,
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

/// Debian 13 with containerd and apt, for scenarios in which Kubernetes is a package.
pub const WITH_APT: System = System {
    suite: "trixie",
    more: "apt conntrack containerd containernetworking-plugins openssl",
    script: "",
};

/// Debian 13 with containerd and other login shells.
pub const WITH_SHELLS: System = System {
    suite: "trixie",
    more: "conntrack containerd containernetworking-plugins fish openssl tcsh",
    script: "",
};

/// Debian 13 for a virtual machine, with the kernel and AppArmor of Debian's cloud images, and an NFS client.
pub const WITH_A_KERNEL: System = System {
    suite: "trixie",
    more: "apparmor initramfs-tools libpam-systemd linux-image-cloud-amd64 nfs-common zstd",
    script: "chroot . systemctl enable systemd-networkd",
};

/// Debian 13 as on a developer's laptop, with the dependencies of regent's package and the user `ada`.
pub const WORKSTATION: System = System {
    suite: "trixie",
    more: "apparmor apt dnsmasq-base docker-cli docker.io initramfs-tools libpam-systemd libvirt-clients libvirt-daemon-driver-lxc \
        libvirt-daemon-system linux-image-amd64 mmdebstrap qemu-system-x86 qemu-utils slirp4netns systemd-resolved zstd",
    script: r#"
chroot . systemctl enable systemd-networkd
chroot . useradd --create-home ada
printf '%s\n' 'Defaults env_keep += "REGENT_SOURCE"' 'ada ALL = NOPASSWD: ALL' >etc/sudoers.d/ada
echo 'L+ /etc/resolv.conf - - - - /run/systemd/resolve/stub-resolv.conf' >etc/tmpfiles.d/a-stub.conf
echo DNS=198.18.0.1 >>etc/systemd/resolved.conf
rm -f etc/apt/sources.list etc/apt/sources.list.d/*; mkdir -p var/cache/apt var/lib/apt/lists
"#,
};

/// The image of a CI job. A rack reaches no Debian mirror, so it has what `examples/ci/failover.sh` would download.
pub const CI_IMAGE: System = System {
    suite: "trixie",
    more: "apt dnsmasq-base golang-go libvirt-daemon libvirt-daemon-driver-lxc mmdebstrap slirp4netns zstd",
    script: WITH_BARE_APT.script,
};

/// Debian 13 with an NFS server that needs no kernel module.
pub const NFS_SERVER: System = System {
    suite: "trixie",
    more: "nfs-ganesha nfs-ganesha-vfs",
    script: "",
};

/// Debian 13 with apt, and without a repository.
pub const WITH_BARE_APT: System = System {
    suite: "trixie",
    more: "apt",
    script: "rm -f etc/apt/sources.list etc/apt/sources.list.d/*; mkdir -p var/cache/apt var/lib/apt/lists",
};

/// The Debian release before the one in the node image.
pub const OLDER_DEBIAN: System = System {
    suite: "bookworm",
    more: "",
    script: "",
};

/// Debian 13 with the Ubuntu 26.04 components that matter to regent: the Rust coreutils and `sudo`, and
/// systemd-resolved. These are Debian's builds, which are older than Ubuntu's.
pub const LIKE_UBUNTU: System = System {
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
    /// Returns the root filesystem. It is installed once, and kept between runs.
    pub fn installed(&self) -> Result<Utf8PathBuf> {
        let (suite, install) = (self.suite, include_str!("../../rack/install"));
        let made_of = [suite, self.more, self.script, install].join("\n");
        let kept = Utf8Path::new(CACHE).join("systems");
        // The trees have setuid binaries that get no security updates.
        let mut private = fs::DirBuilder::new();
        fs::create_dir_all(CACHE)?;
        private.mode(0o700).recursive(true).create(&kept)?;
        let root = kept.join(format!("{suite}-{}", Sha256::of(made_of.as_bytes())));
        // Two lanes may need the same tree.
        let lock = fs::File::create(root.with_extension("lock"))?;
        lock.lock()?;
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
        succeeds(install)?;
        let mut then = Command::new("sh");
        then.args(["-euc", self.script]).current_dir(tree);
        succeeds(then).map(drop)
    }
}
