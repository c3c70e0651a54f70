//! A host node in a virtual machine, for what a container cannot show: its own kernel, cgroup v2, AppArmor, mount
//! helpers and a reboot.

use crate::harness::prelude::*;
use crate::harness::rack::Kind;
use crate::harness::rack::systems::{DEBIAN, NFS_SERVER, WITH_A_KERNEL};
use crate::harness::servers::{ENDPOINT, FIRST, Servers, THIRD};

/// The control plane is the first server, in a container, because emulation is too slow for etcd.
const NAS: usize = 2;
const MACHINE: usize = 3;

const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

pub fn a_stock_debian_vm_boots(workspace: &Workspace) -> Result<Servers> {
    /// Prints what sets the machine apart from a container.
    const FEATURES: &str = "systemd-detect-virt; stat --file-system --format %T /sys/fs/cgroup; cat /sys/module/apparmor/parameters/enabled";
    let servers =
        Servers::start(workspace, &[&DEBIAN, &NFS_SERVER])?.and(Kind::Emulated, &WITH_A_KERNEL)?;
    equal(servers.on(MACHINE, FEATURES)?, "qemu\ncgroup2fs\nY\n")?;
    servers.with_registry(&[])
}

pub fn a_stock_vm_becomes_a_worker(servers: &Servers) -> Result {
    servers.run(&format!(
        "init --force --ssh {FIRST} --workers {THIRD} --endpoint {ENDPOINT}"
    ))?;
    servers.rename_the_cluster()?;
    servers.run_for_hours("up")?;
    contains(
        servers.get("node server3", ".status.nodeInfo.kernelVersion")?,
        "deb13",
    )
}

/// AppArmor confines the pod.
pub fn a_pod_writes_to_an_nfs_volume(servers: &Servers) -> Result {
    let config = quote(include_str!("../../rack/ganesha.conf"));
    servers.on(NAS, &format!("mkdir -p /var/lib/export; printf %s {config} >/etc/ganesha/ganesha.conf; systemctl restart nfs-ganesha"))?;
    servers.apply(include_str!("../../rack/nfs-pod.yaml"))?;
    let boot = servers.on(MACHINE, BOOT_ID)?;
    until_the_pod_records(servers, |recorded| recorded == boot)?;
    contains(servers.on(NAS, "cat /var/lib/export/profile")?, "(enforce)")
}

pub fn node_and_pod_come_back_after_a_reboot(servers: &Servers) -> Result {
    let before = servers.on(MACHINE, BOOT_ID)?;
    // The timer lets this login end first.
    servers.on(
        MACHINE,
        "systemd-run --on-active 2s --timer-property AccuracySec=1s systemctl reboot",
    )?;
    until_the_pod_records(servers, |recorded| recorded != before)?;
    servers.run("kubectl wait --for condition=Ready --timeout 300s node/server3")?;
    servers.run("kubectl rollout status deployment/app --timeout 300s")?;
    equal(
        servers.get("node server3", ".status.nodeInfo.bootID")?,
        servers.on(MACHINE, BOOT_ID)?.trim(),
    )?;
    servers.is_unchanged()
}

pub fn down_unmounts_the_volume_and_keeps_its_files(servers: &Servers) -> Result {
    /// Succeeds if neither Kubernetes nor one of its mounts is left.
    const IS_CLEAN: &str = "
for path in /usr/bin/kubelet /usr/local/bin/containerd /var/lib/kubelet /var/lib/regent-node; do test ! -e $path; done
! findmnt --types nfs,nfs4 | grep .";
    servers.run_confirmed("down")?;
    servers.on(MACHINE, IS_CLEAN)?;
    servers.on(NAS, "test -s /var/lib/export/boots").map(drop)
}

/// Waits until the last boot ID in the volume is a wanted one. The emulated machine may have to shut down and boot first.
fn until_the_pod_records(servers: &Servers, is_wanted: impl Fn(&str) -> bool) -> Result {
    let recorded = eventually_within(Duration::from_secs(900), || {
        let last = servers.on(NAS, "tail -n 1 /var/lib/export/boots | grep .")?;
        expect(is_wanted(&last), format_args!("another boot than {last}"))
    });
    recorded.map_err(|error| {
        format!(
            "{error}: {}",
            servers.run("kubectl describe pods").unwrap_or_default()
        )
        .into()
    })
}
