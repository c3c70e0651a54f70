//! Servers with the release of Debian before the one that regent's own nodes have.

use std::fs;
use std::process::Command;

use camino::Utf8Path;
use regent::image::NodeImage;
use regent::store::Mirrors;

use crate::lab::Result;
use crate::process::says;

const SUITE: &str = "bookworm";

/// What its installer puts on a server, as far as a container can use it, and an SSH server.
const PACKAGES: &str = "ca-certificates,curl,dbus,iproute2,iptables,iputils-ping,kmod,nftables,openssh-server,procps,systemd,systemd-sysv,udev";

/// Has it start in a container as a lab's node does: the units that one has there, what runs before systemd, and no identity of its own.
const BOOTS: &str = "
cd \"$1\"
rm -rf etc/systemd/system etc/hostname etc/machine-id etc/resolv.conf etc/ssh/ssh_host_* var/cache/apt var/lib/apt/lists
cd \"$2\"
cp -a --parents etc/systemd/system etc/ssh/sshd_config.d etc/.updated var/.updated usr/lib/regent \"$1\"
";

/// Installs it anew in a directory; an image of which only that tree differs from a node's.
pub fn installed(directory: &Utf8Path, image: &NodeImage) -> Result<NodeImage> {
    let root = directory.join(SUITE);
    fs::create_dir(&root)?;
    let mirrors = Mirrors::of_this_machine()?;
    let mirror = mirrors.bases().next().ok_or("no mirror")?;
    let mut install = Command::new("mmdebstrap");
    install
        .args(["--quiet", "--mode=root", "--variant=essential"])
        .args(["--format=directory", "--dpkgopt=force-unsafe-io"])
        .arg(format!("--include={PACKAGES}"))
        .args([SUITE, root.as_str(), mirror]);
    says(install)?;
    let mut boots = Command::new("sh");
    boots.args(["-euc", BOOTS, "sh", root.as_str(), image.root.as_str()]);
    says(boots)?;
    Ok(NodeImage {
        root,
        ..image.clone()
    })
}
