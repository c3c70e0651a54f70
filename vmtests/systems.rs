//! What servers have: Debian as `mmdebstrap` installs it, and nothing of a node's but what has it boot in a container.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::process::Command;

use camino::Utf8Path;
use regent::image::NodeImage;
use regent::store::Mirrors;

use crate::lab::Result;
use crate::process::says;

/// What is installed on a server.
#[derive(Hash)]
pub struct System {
    /// Debian's release.
    suite: &'static str,
    /// Packages besides the usual ones, a comma before each.
    more: &'static str,
    /// What is done to its tree then.
    script: &'static str,
}

/// Debian 13.
pub const DEBIAN: System = System {
    suite: "trixie",
    more: "",
    script: "",
};

/// The same as a tutorial has it made ready for kubeadm: Debian's own containerd, which is 1.7, and Kubernetes' programs. For a load balancer it has haproxy,
/// and etcd for one of its own.
pub const READY_FOR_KUBEADM: System = System {
    suite: "trixie",
    more: ",conntrack,containerd,containernetworking-plugins,haproxy,openssl",
    script: r#"
cp -a --parents usr/bin/kubeadm usr/bin/kubectl usr/bin/kubelet usr/bin/etcd etc/sysctl.d/60-kubernetes.conf "$1"
mkdir -p "$1/etc/cni/net.d"
cat >"$1/etc/containerd/config.toml" <<'end'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.k8s.io/pause:3.10.1"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "/etc/containerd/certs.d"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = true
end
"#,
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

/// An image of which only the tree differs from a node's: it has a system, which is installed once and kept with what cargo builds.
pub fn installed(system: &System, image: &NodeImage) -> Result<NodeImage> {
    let made_of = (system, PACKAGES, BOOTS, &image.root);
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(made_of);
    let name = format!("{}-{hash:x}", system.suite);
    let root = Utf8Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if !root.exists() {
        let part = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let tree = Utf8Path::from_path(part.path())
            .ok_or("no name")?
            .join("tree");
        install(system, &tree, image)?;
        fs::rename(tree, &root)?;
    }
    Ok(NodeImage {
        root,
        ..image.clone()
    })
}

fn install(system: &System, root: &Utf8Path, image: &NodeImage) -> Result {
    fs::create_dir(root)?;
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
    says(boots).map(drop)
}
