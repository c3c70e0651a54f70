//! Servers with another system than regent's own nodes have.

use std::fs;
use std::process::Command;

use camino::Utf8Path;
use regent::image::NodeImage;
use regent::store::Mirrors;

use crate::lab::Result;
use crate::process::says;

/// What is installed on a server.
pub struct System {
    /// Debian's release.
    suite: &'static str,
    /// Packages besides the usual ones, a comma before each.
    more: &'static str,
    /// What is done to its tree then.
    script: &'static str,
}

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
    more: ",rust-coreutils,sudo-rs,systemd-resolved",
    script: "
cd \"$1\"
for program in usr/lib/cargo/bin/coreutils/*; do ln -s \"/$program\" usr/local/bin; done
ln -s /usr/bin/sudo-rs usr/local/bin/sudo
ln -s /usr/lib/systemd/system/systemd-resolved.service etc/systemd/system/multi-user.target.wants
echo 'L+ /etc/resolv.conf - - - - /run/systemd/resolve/stub-resolv.conf' >etc/tmpfiles.d/a-stub.conf
echo DNS=198.18.0.1 >>etc/systemd/resolved.conf
",
};

/// What its installer puts on a server, as far as a container can use it, and an SSH server.
const PACKAGES: &str = "ca-certificates,curl,dbus,iproute2,iptables,iputils-ping,kmod,nftables,openssh-server,procps,systemd,systemd-sysv,udev";

/// Has it start in a container as a lab's node does: the units that one has there, what runs before systemd, and no identity of its own.
const BOOTS: &str = "
cd \"$1\"
rm -rf etc/systemd/system etc/hostname etc/machine-id etc/resolv.conf etc/ssh/ssh_host_* var/cache/apt var/lib/apt/lists
cd \"$2\"
cp -a --parents etc/systemd/system etc/ssh/sshd_config.d etc/.updated var/.updated usr/lib/regent \"$1\"
";

/// Installs one anew in a directory; an image of which only that tree differs from a node's.
pub fn installed(directory: &Utf8Path, system: &System, image: &NodeImage) -> Result<NodeImage> {
    let root = directory.join(system.suite);
    fs::create_dir(&root)?;
    let mirrors = Mirrors::of_this_machine()?;
    let mirror = mirrors.bases().next().ok_or("no mirror")?;
    let mut install = Command::new("mmdebstrap");
    install
        .args(["--quiet", "--mode=root", "--variant=essential"])
        .args(["--format=directory", "--dpkgopt=force-unsafe-io"])
        .arg(format!("--include={PACKAGES}{}", system.more))
        .args([system.suite, root.as_str(), mirror]);
    says(install)?;
    let mut boots = Command::new("sh");
    let script = [BOOTS, system.script].concat();
    boots.args(["-euc", &script, "sh", root.as_str(), image.root.as_str()]);
    says(boots)?;
    Ok(NodeImage {
        root,
        ..image.clone()
    })
}
