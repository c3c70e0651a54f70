//! A host node in a virtual machine, for what a container cannot show: its own kernel, cgroup v2, AppArmor, mount
//! helpers and a reboot.

use std::fs;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::is_unchanged;
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::rack::systems::{DEBIAN, NFS_SERVER, WITH_A_KERNEL};
use crate::harness::rack::{FILES, Kind};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// The indexes of the servers. The control plane is the first, in a container, because emulation is too slow for etcd.
const NAS: usize = 1;
const MACHINE: usize = 2;

/// The timeout for the emulated machine to shut down, boot and start a pod.
const SLOW: Duration = Duration::from_secs(900);

/// Prints what sets the machine apart from a container.
const FEATURES: &str = "systemd-detect-virt; stat --file-system --format %T /sys/fs/cgroup; cat /sys/module/apparmor/parameters/enabled";

const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

/// Succeeds if neither Kubernetes nor one of its mounts is left.
const IS_CLEAN: &str = "
for path in /usr/bin/kubelet /usr/local/bin/containerd /var/lib/kubelet /var/lib/regent-node; do test ! -e $path; done
! findmnt --types nfs,nfs4 | grep .";

/// `init --ssh` and `up` make a stock Debian machine a worker. A pod mounts an NFS volume there (the case NFS-VOLUME).
/// Node and pod come back by themselves after a reboot, and `down` keeps the volume's files.
pub fn a_host_node_on_a_stock_debian_vm(image: &NodeImage) -> Seen {
    let mut servers = Servers::of(&[&DEBIAN, &NFS_SERVER])?;
    servers.add_as(Kind::Emulated, &WITH_A_KERNEL)?;
    let servers = servers.with_a_registry(image)?;
    servers.stage("describe", || describe(&servers))?;
    let seen = [
        servers.stage("up", || up(&servers))?,
        servers.stage("case_nfs_volume", || case_nfs_volume(&servers))?,
        servers.stage("reboot", || reboot(&servers))?,
    ];
    servers.run("down")?;
    servers.on(MACHINE, IS_CLEAN)?;
    servers.on(NAS, "test -s /var/lib/export/boots")?;
    servers.end()?;
    Ok(seen.join("; "))
}

fn describe(servers: &Servers) -> Seen {
    let features = servers.on(MACHINE, FEATURES)?;
    expect(features == "qemu\ncgroup2fs\nY\n", features)?;
    let (addresses, free) = servers.addresses();
    let (first, machine) = (&addresses[0], &addresses[MACHINE]);
    servers.run(&format!(
        "init --force --ssh {first} --workers {machine} --endpoint {free}"
    ))?;
    let file = fs::read_to_string(servers.cluster_file()?)?;
    expect(file.contains("\ninstall: host\n"), file)?;
    Ok(String::new())
}

fn up(servers: &Servers) -> Seen {
    let begun = Instant::now();
    servers.run("up")?;
    let took = begun.elapsed();
    let kernel = node(servers, ".status.nodeInfo.kernelVersion")?;
    expect(kernel.contains("deb13"), &kernel)?;
    Ok(format!("up in {took:.0?} with Linux {kernel}"))
}

fn case_nfs_volume(servers: &Servers) -> Seen {
    let export = "mkdir -p /var/lib/export; printf %s \"$config\" >/etc/ganesha/ganesha.conf; systemctl restart nfs-ganesha";
    let config = include_str!("../../rack/ganesha.conf");
    servers.on(NAS, &format!("config='{config}'\n{export}"))?;
    let manifest = format!("{FILES}/nfs-pod.yaml");
    says(servers.command(&["kubectl", "apply", "--filename", &manifest])?)?;
    let boot = servers.on(MACHINE, BOOT_ID)?;
    until_the_pod_records(servers, |recorded| recorded == boot.trim())?;
    let profile = servers.on(NAS, "cat /var/lib/export/profile")?;
    expect(profile.contains("(enforce)"), &profile)?;
    Ok(format!("a pod writes over NFS as {}", profile.trim()))
}

fn reboot(servers: &Servers) -> Seen {
    let (before, begun) = (servers.on(MACHINE, BOOT_ID)?, Instant::now());
    // The timer lets this login end first.
    servers.on(
        MACHINE,
        "systemd-run --on-active 2s --timer-property AccuracySec=1s systemctl reboot",
    )?;
    until_the_pod_records(servers, |recorded| recorded != before.trim())?;
    let took = begun.elapsed();
    servers.run("kubectl wait --for condition=Ready --timeout 300s node/server3")?;
    servers.run("kubectl rollout status deployment/app --timeout 300s")?;
    let (reported, now) = (
        node(servers, ".status.nodeInfo.bootID")?,
        servers.on(MACHINE, BOOT_ID)?,
    );
    expect(
        reported == now.trim(),
        format!("the boot {now}, not {reported}"),
    )?;
    is_unchanged(servers)?;
    Ok(format!("the pod is back {took:.0?} after a reboot"))
}

/// Returns a field of the machine's Node.
fn node(servers: &Servers, field: &str) -> Result<String> {
    servers.run(&format!(
        "kubectl get node server3 --output jsonpath={{{field}}}"
    ))
}

/// Waits until the last boot ID in the volume is a wanted one.
fn until_the_pod_records(servers: &Servers, is_wanted: impl Fn(&str) -> bool) -> Result {
    let begun = Instant::now();
    loop {
        let boots = servers.on(NAS, "cat /var/lib/export/boots || true")?;
        if boots.lines().last().is_some_and(&is_wanted) {
            return Ok(());
        }
        if begun.elapsed() > SLOW {
            let pods = servers.run("kubectl describe pods")?;
            return Err(format!("the pod has recorded only {boots:?}: {pods}").into());
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}
