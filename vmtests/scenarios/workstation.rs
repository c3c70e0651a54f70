//! Labs on a host like most users': Debian 13 with systemd, cgroup v2, AppArmor, KVM, Docker and a libvirt of its own. It is
//! emulated, and reaches only the rack's switch.

use crate::harness::check::slow_down;
use crate::harness::prelude::*;
use crate::harness::rack::systems::{CI_IMAGE, WORKSTATION};
use crate::harness::rack::{Kind, SWITCH};
use crate::harness::servers::Servers;
use crate::harness::third_party::KUBECTL;

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");
const PACKAGE: &str = "http://lan.rack.example/regent.deb";
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
const ASK: &str = "kubectl exec client -- wget -q -T 3 -O - http://web/";

/// Runs a script as the workstation's user, and returns its standard output.
#[track_caller]
fn types(host: &Servers, script: &str) -> Result<String> {
    let script = quote(&format!("set -eu; export REGENT_SOURCE=build; {script}"));
    host.on(1, &format!("runuser --login ada --command {script}"))
}

/// The helper that writes a machine's profile may not read the store.
#[track_caller]
fn apparmor_denied_nothing(host: &Servers) -> Result {
    equal(
        host.on(
            1,
            "dmesg | grep 'apparmor=.DENIED' | grep -v virt-aa-helper || true",
        )?,
        "",
    )
}

pub fn a_workstation_boots(workspace: &Workspace) -> Result<Servers> {
    const FEATURES: &str = "stat --file-system --format %T /sys/fs/cgroup; cat /sys/module/apparmor/parameters/enabled
        systemctl is-active docker libvirtd.socket systemd-resolved; grep ^nameserver /etc/resolv.conf";
    slow_down(10);
    let rack = Servers::start(workspace, &[])?;
    workspace.once("files", || {
        let (rack, image) = (workspace.path(), CI_IMAGE.installed()?);
        Lab::second(workspace)?
            .shell(&format!("sh {CHECKOUT}/vmtests/scenarios/workstation/gather.sh {CHECKOUT} {rack} {KUBECTL} {image}"))
            .map(drop)
    })?;
    let host = rack.and(Kind::Workstation, &WORKSTATION)?;
    equal(
        host.on(1, FEATURES)?,
        "cgroup2fs\nY\nactive\nactive\nactive\nnameserver 127.0.0.53\n",
    )?;
    Ok(host)
}

pub fn the_installed_package_finds_kvm(host: &Servers) -> Result {
    types(
        host,
        &format!(
            "curl --silent --fail --remote-name {PACKAGE}; sudo apt-get -qq install ./regent.deb"
        ),
    )?;
    contains(types(host, "sudo regent doctor")?, "KVM works")
}

pub fn a_lab_comes_up_beside_docker(host: &Servers) -> Result {
    types(
        host,
        "regent init --force; sed -i 's/^  count: [23]$/  count: 1/' cluster.yaml; sudo regent up",
    )?;
    equal(
        types(host, "kubectl get nodes --output name")?,
        "node/m1\nnode/w1\n",
    )
}

pub fn pods_reach_each_other_and_resolve_outside_names(host: &Servers) -> Result {
    let pods = quote(include_str!("workstation/pods.yaml"));
    types(
        host,
        &format!(
            "echo {pods} | kubectl apply --filename -
        kubectl wait --for condition=Ready --timeout 60s pod/web pod/client
        kubectl exec web -- sh -c 'echo kept >/data/index.html'"
        ),
    )?;
    equal(eventually(|| types(host, ASK))?, "kept\n")?;
    contains(
        types(
            host,
            "kubectl exec client -- nslookup -type=a lan.rack.example.",
        )?,
        SWITCH,
    )?;
    apparmor_denied_nothing(host)
}

/// After 10 s, systemd names the processes that it still waits for.
pub fn a_reboot_does_not_wait_for_the_lab(host: &Servers) -> Result {
    let before = host.on(1, BOOT_ID)?;
    // The timer lets this login end first.
    host.on(
        1,
        "systemd-run --on-active 1s --timer-property AccuracySec=100ms systemctl reboot",
    )?;
    eventually(|| lacks(host.on(1, BOOT_ID)?, &before))?;
    let console = fs::read(host.workspace().path().join("server1/console"))?;
    lacks(String::from_utf8_lossy(&console), "Waiting for process")?;
    host.on(1, "systemctl is-system-running --wait || true")
        .map(drop)
}

pub fn start_brings_the_data_back_after_the_reboot(host: &Servers) -> Result {
    types(host, "sudo regent start")?;
    equal(eventually(|| types(host, ASK))?, "kept\n")?;
    types(host, "sudo regent down")?;
    equal(
        types(
            host,
            "kubectl config get-contexts --output name; find . ! -user ada",
        )?,
        "",
    )?;
    apparmor_denied_nothing(host)
}

pub fn the_ci_example_gives_pods_dns(host: &Servers) -> Result {
    let job = include_str!("workstation/job.sh");
    contains(
        host.on(1, &format!("set -- {PACKAGE}\n{job}"))?,
        "Address: 10.96.0.1\n",
    )
}

/// The machine is paused at once, because a running one crashes the emulator.
pub fn libvirt_starts_a_kvm_domain_under_apparmor(host: &Servers) -> Result {
    const PRIVATE: &str =
        "qemu:///system?socket=/var/lib/regent/labs/kvm/libvirt/run/libvirt/libvirt-sock";
    host.on(1, include_str!("../../examples/libvirt/prepare.sh"))?;
    let pause = include_str!("workstation/pause.sh");
    for (hypervisor, uri) in [
        ("driver: auto", PRIVATE),
        ("driver: qemu, connect: qemu:///system", "qemu:///system"),
    ] {
        let domain = host.on(1, &format!("set -- '{hypervisor}' '{uri}'\n{pause}"))?;
        contains_all(domain, &["paused", "<domain type='kvm'"])?;
    }
    Ok(())
}
