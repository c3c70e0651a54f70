//! New nodes of an adopted cluster get what its owner has set by hand.

use super::{add_masters, adopt};
use crate::harness::prelude::*;
use crate::harness::rack::systems::{DEBIAN, WITH_BARE_APT, WITH_CONTAINERD};
use crate::harness::servers::{BALANCER, FIRST, SECOND, Servers, THIRD, VERSION};

/// The servers that join.
const MASTER: usize = 2;
const WORKER: usize = 3;

/// Runs a function of `peers.sh` on a server.
#[track_caller]
fn call(servers: &Servers, server: usize, function: &str) -> Result {
    servers
        .on(server, &format!("{}\n{function}", include_str!("peers.sh")))
        .map(drop)
}

/// Runs regent, and returns whether it succeeded and what it printed. That must not include the owner's secrets.
fn regent(servers: &Servers, line: &str) -> Result<(bool, String)> {
    let output = servers.output(line)?;
    lacks(printed(&output), "hidden-").map(|()| (output.status.success(), printed(&output)))
}

/// It comes from packages, and has edits in its static pods, kubelet and containerd.
pub fn kubeadm_creates_a_cluster_with_manual_edits(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&WITH_CONTAINERD, &DEBIAN, &WITH_BARE_APT])?.with_mirror(&[VERSION])?.set_up(|servers| {
        servers.start_balancer()?;
        servers.prepare(1)?;
    let cluster = "kind: ClusterConfiguration";
    for (anchor, line) in [
        (
            "kind: InitConfiguration",
            "patches: {directory: /root/patches}",
        ),
        ("apiServer:", "  certSANs: [old.corp.example]"),
        (
            cluster,
            "controllerManager: {extraArgs: [{name: allocate-node-cidrs, value: 'true'}]}",
        ),
        (
            cluster,
            "etcd: {local: {extraArgs: [{name: listen-metrics-urls, value: 'http://198.18.0.21:2381'}]}}",
        ),
    ] {
        servers.configure(anchor, line)?;
    }
        call(servers, 1, "before_init; use_packages")?;
        servers.tutorial(1, &[&format!("endpoint {BALANCER}:8443"), "init"])?;
        call(servers, 1, "after_init")
    })
}

/// The dry run offers the packages, and neither it nor the refused `up` changes the server.
pub fn what_a_new_server_lacks_is_named(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    contains_all(servers.text()?, &["mount.nfs", "packages: peers"])?;
    servers.edit(
        "workers:\n  count: 0",
        &format!("workers:\n  machines: [{THIRD}]"),
    )?;
    contains_all(
        regent(servers, "up --dry-run")?.1,
        &[
            "apt-get install nfs-common",
            "--skip-check peers",
            "packages: peers",
        ],
    )?;
    let (has_succeeded, output) = regent(servers, "up")?;
    expect(!has_succeeded && output.contains("mount.nfs"), output)?;
    servers.is_as_before(WORKER)
}

pub fn a_worker_gets_its_peers_packages_and_settings(servers: &Servers) -> Result {
    servers.append("packages: peers")?;
    let (has_succeeded, output) = regent(servers, "up --skip-check peers")?;
    expect(has_succeeded, output)?;
    call(servers, WORKER, "is_a_worker")
}

/// Its binaries come from the store.
pub fn a_master_gets_its_peers_static_pods(servers: &Servers) -> Result {
    const FIX: &str = "echo '198.18.0.1 keys.corp.example' >>/etc/hosts";
    servers.edit("\npackages: peers\n", "\npackages: store\n")?;
    add_masters(servers, &[SECOND])?;
    servers.workspace().once("fix", || {
        contains(regent(servers, "up --dry-run")?.1, FIX)?;
        servers
            .on(
                MASTER,
                &format!("{FIX}; install /dev/null /usr/sbin/mount.nfs"),
            )
            .map(drop)
    })?;
    let (has_succeeded, output) = regent(servers, "up")?;
    expect(has_succeeded, output)?;
    servers.has_nodes("server1 server2 server3")?;
    servers.is_unchanged()?;
    call(servers, MASTER, "is_a_control_plane_node")
}

/// That includes its packages, their repository, and the files from its peer.
pub fn a_removed_worker_loses_what_it_got(servers: &Servers) -> Result {
    servers.edit(
        &format!("workers:\n  machines: [{THIRD}]"),
        "workers:\n  count: 0",
    )?;
    servers.run("up")?;
    let left = "ls -d /usr/bin/kube* /etc/apt/*/kubernetes.* /etc/containerd /etc/systemd/system/kubelet* 2>/dev/null || true";
    equal(servers.on(WORKER, left)?, "")
}
