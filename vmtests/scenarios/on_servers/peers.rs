//! New nodes of an adopted cluster get what its owner has set by hand.

use std::fs;

use regent::store::image::NodeImage;

use super::{has_nodes, is_adopted, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, said};
use crate::harness::rack::systems::{DEBIAN, System};
use crate::harness::servers::{Servers, VERSION};
use crate::scenarios::expect;

/// Debian 13 with apt, and without a repository.
const WITH_APT: System = System {
    suite: "trixie",
    more: "apt",
    script: "rm -f etc/apt/sources.list etc/apt/sources.list.d/*; mkdir -p var/cache/apt var/lib/apt/lists",
};

const CONTROL_PLANE: usize = 1;
const WORKER: usize = 2;

/// Runs a function of `peers.sh` on a server.
fn run(servers: &Servers, server: usize, function: &str) -> Result<String> {
    servers.on(server, &format!("{}\n{function}", include_str!("peers.sh")))
}

fn create(servers: &Servers, balancer: &str) -> Result<String> {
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
    run(servers, 0, "before_init; use_packages")?;
    servers.tutorial(0, &[&format!("endpoint {balancer}:8443"), "init"])?;
    run(servers, 0, "after_init")
}

/// Runs regent, and returns whether it succeeded and what it printed. That must not include the owner's secrets.
fn regent(servers: &Servers, arguments: &[&str]) -> Result<(bool, String)> {
    let output = finish(servers.command(arguments)?)?;
    let text = said(&output);
    expect(!text.contains("hidden-"), format!("no secret in {text}"))?;
    Ok((output.status.success(), text))
}

fn edit_once(servers: &Servers, from: &str, to: &str) -> Result {
    match fs::read_to_string(servers.cluster_file()?)?.contains(to) {
        true => Ok(()),
        false => servers.edit(from, to),
    }
}

/// The dry run names what the servers lack, offers the packages, and changes nothing.
fn preview(servers: &Servers) -> Result<String> {
    let (addresses, _) = servers.addresses();
    let workers = format!("workers:\n  machines: [{}]", addresses[WORKER]);
    edit_once(servers, "workers:\n  count: 0", &workers)?;
    let (_, text) = regent(servers, &["up", "--dry-run"])?;
    for wanted in [
        "apt-get install nfs-common",
        "--skip-check peers",
        "packages: peers",
    ] {
        expect(text.contains(wanted), format!("{wanted} in {text}"))?;
    }
    let (succeeded, text) = regent(servers, &["up"])?;
    expect(!succeeded && text.contains("mount.nfs"), text)?;
    servers.is_as_before(WORKER)?;
    Ok(String::new())
}

fn add_worker(servers: &Servers) -> Result<String> {
    edit_once(
        servers,
        "\ninstall: host\n",
        "\ninstall: host\npackages: peers\n",
    )?;
    let (succeeded, text) = regent(servers, &["up", "--skip-check", "peers"])?;
    expect(succeeded, text)?;
    run(servers, WORKER, "is_a_worker")
}

fn add_control_plane_node(servers: &Servers) -> Result<String> {
    edit_once(servers, "\npackages: peers\n", "\npackages: store\n")?;
    let machines = format!(
        "\ncontrolPlane:\n  machines: [{}]\n",
        servers.addresses().0[CONTROL_PLANE]
    );
    edit_once(servers, "\ncontrolPlane:\n", &machines)?;
    let fix = "echo '198.18.0.1 keys.corp.example' >>/etc/hosts";
    if servers.on(CONTROL_PLANE, "grep corp /etc/hosts").is_err() {
        let (_, text) = regent(servers, &["up", "--dry-run"])?;
        expect(text.contains(fix), text)?;
        servers.on(
            CONTROL_PLANE,
            &format!("{fix}; install /dev/null /usr/sbin/mount.nfs"),
        )?;
    }
    let (succeeded, text) = regent(servers, &["up"])?;
    expect(succeeded, text)?;
    has_nodes(servers, "node/server1\nnode/server2\nnode/server3\n")?;
    is_unchanged(servers)?;
    run(servers, CONTROL_PLANE, "is_a_control_plane_node")
}

/// Removing the worker also removes its packages, their repository, and the files from its peer.
fn remove_worker(servers: &Servers) -> Result<String> {
    let workers = format!("workers:\n  machines: [{}]", servers.addresses().0[WORKER]);
    edit_once(servers, &workers, "workers:\n  count: 0")?;
    servers.run("up")?;
    let left = "ls -d /usr/bin/kube* /etc/apt/*/kubernetes.* /etc/containerd /etc/systemd/system/kubelet* 2>/dev/null || true";
    let left = servers.on(WORKER, left)?;
    expect(
        left.trim().is_empty(),
        format!("nothing is left, not {left}"),
    )?;
    Ok(String::new())
}

/// A cluster from packages, with edits in its static pods, kubelet and containerd, gets a worker from the same packages
/// and a control-plane node from the store.
pub fn new_nodes_copy_their_peers(image: &NodeImage) -> Seen {
    let mut servers = Servers::for_kubeadm(image, &[VERSION], 1, 1)?;
    servers.add(&DEBIAN)?;
    servers.add(&WITH_APT)?;
    let balancer = servers.balance()?.address();
    servers.stage("init", || create(&servers, &balancer))?;
    servers.stage("adopt", || {
        is_adopted(&servers, &servers.addresses().0[0])?;
        let file = fs::read_to_string(servers.cluster_file()?)?;
        let mentions = file.contains("mount.nfs") && file.contains("packages: peers");
        expect(mentions, file).map(|()| String::new())
    })?;
    servers.stage("preview", || preview(&servers))?;
    servers.stage("worker", || add_worker(&servers))?;
    servers.stage("control-plane", || add_control_plane_node(&servers))?;
    servers.stage("removal", || remove_worker(&servers))?;
    servers.end()?;
    Ok(String::new())
}
