//! A released regent has created container nodes. The current one runs them, converts them to host nodes, and removes them.

use super::bare::behind_two_balancers;
use super::{describe, masters, survives, under_load};
use crate::harness::prelude::*;
use crate::harness::rack::SWITCH;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{FIRST, SECOND, Servers, THIRD};
use crate::scenarios::released::{create_on_servers, delete_kept_files, up_keeps_every_node};

/// Release 0.2.0, which still creates container nodes.
const RELEASE: &str = "221c9aa5";

pub fn a_released_cluster_is_behind_a_jump_host(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 3])?.set_up(|servers| {
        servers.hide_behind_a_jump_host()?;
        crate::harness::process::exits_with(
            servers.command_of("ssh", &format!("-oProxyJump=none {FIRST} true"))?,
            255,
        )?;
        describe(servers, &masters(&[FIRST, SECOND, THIRD]))?;
        super::enable_backups(servers)?;
        create_on_servers(servers, RELEASE)?;
        up_keeps_every_node(servers)?;
        servers.has_nodes("m1 m2 m3")
    })
}

pub fn ssh_and_backups_work_through_the_jump_host(servers: &Servers) -> Result {
    equal(servers.run("ssh m2 hostname")?, "m2\n")?;
    super::back_up(servers)?;
    describe(servers, &masters(&[FIRST, SECOND, THIRD]))?;
    servers.run("up").map(drop)
}

/// A stopped container starts again, and one whose etcd data is damaged joins again with its other files.
pub fn a_container_node_is_repaired_but_never_recreated(servers: &Servers) -> Result {
    const DAMAGE: &str = "touch /root/mine; systemctl stop kubelet; pkill -KILL -x etcd; sleep 1
        head -c 65536 /dev/urandom >/var/lib/etcd/member/snap/db";
    servers.refuses("replace m2", FAILED, &["install: host"])?;
    servers.refuses(
        &servers.confirmed("node power-cut m2")?,
        FAILED,
        &["install: host"],
    )?;
    servers.ssh("m3", DAMAGE)?;
    servers.on(3, "sh /var/lib/regent-node/node/node.sh stop")?;
    contains(
        servers.run_verbosely("up --accept-data-loss m3")?,
        "m3: the node joins again",
    )?;
    servers.ssh("m3", "test -e /root/mine")?;
    servers.is_unchanged()
}

/// The switch has no route to pods, so it answers only masqueraded requests. They come from a CoreDNS pod's network.
fn pods_reach_the_lan(servers: &Servers) -> Result {
    let get = format!(
        "exec 3<>/dev/tcp/{SWITCH}/80; printf \"GET /hello HTTP/1.0\\r\\n\\r\\n\" >&3; cat <&3"
    );
    let pod = "$(grep -lx coredns /proc/[0-9]*/comm 2>/dev/null | head -n 1 | cut -d / -f 3)";
    contains(
        servers.ssh(
            "m2",
            &format!("nsenter --net --target {pod} timeout 5 bash -c '{get}'"),
        )?,
        "\nlan\n",
    )
}

/// `up` gives a released cluster's kubelets Kubernetes' defaults, and pins their images.
pub fn a_released_cluster_gets_disk_protection(servers: &Servers) -> Result {
    const KUBELET: &str = "/var/lib/kubelet/config.yaml";
    const STORED: &str = "kubectl -n kube-system get configmap kubelet-config --output=yaml";
    /// A `sed` script that adds the lab's settings to a kubelet configuration, as release 0.1.0 did on servers.
    const AS_RELEASED: &str = r"s/^\( *\)kind: KubeletConfiguration$/\1evictionHard:\n\1  memory.available: 100Mi\n\1imageGCHighThresholdPercent: 100\n&/";
    servers.ssh("m1", &format!("sed -i '{AS_RELEASED}' {KUBELET}; {STORED} | sed '{AS_RELEASED}' | kubectl replace -f -; grep -q imageGCHigh {KUBELET}"))?;
    servers.up_changes_it()?;
    let both = servers.ssh("m1", &format!("cat {KUBELET}; {STORED}"))?;
    lacks(&both, "imageGCHigh").and(lacks(&both, "evictionHard"))?;
    let images = servers.ssh(
        "m3",
        "ctr --namespace k8s.io images list | grep ^reg | grep -v @sha256",
    )?;
    expect(
        images.lines().count() > 5 && images.lines().all(|line| line.contains("pinned=pinned")),
        &images,
    )
}

/// The conversion is interrupted between the old node's end and the new one's start. The new node keeps the old one's labels,
/// and the server the old one's files.
pub fn one_node_is_converted_by_its_entry(servers: &Servers) -> Result {
    pods_reach_the_lan(servers)?;
    servers.ssh("m2", "mkdir -p /srv/app; echo precious >/srv/app/file")?;
    servers.run("kubectl label node m2 example.org/rack=b")?;
    servers.edit(SECOND, &format!("{{address: {SECOND}, install: host}}"))?;
    let steps = servers.run("up --dry-run")?;
    let (leaves, joins) = (
        steps.find("m2: remove"),
        steps.find("server2: kubeadm join"),
    );
    expect(leaves.is_some() && leaves < joins, &steps)?;
    servers.dies_at("up", "remove m2/after")?;
    let kept = servers.on(2, "cat /var/lib/regent-kept-*/root/srv/app/file")?;
    equal(kept, "precious\n")?;
    servers.refuses("rollback", FAILED, &["its container is gone"])?;

    servers.run("up")?;
    servers.has_nodes("m1 m3 server2")?;
    equal(
        servers.get("nodes -l example.org/rack=b", ".items[*].metadata.name")?,
        "server2",
    )?;
    contains(servers.status_with("")?, "server2 (m2)")?;
    servers.run("logs master2 --unit kubelet --lines 1")?;
    servers.on(2, "systemctl is-active kubelet")?;
    pods_reach_the_lan(servers)?;
    servers.is_unchanged()
}

pub fn a_verification_works_through_the_jump_host(servers: &Servers) -> Result {
    servers.store("before")?;
    let verdict = survives(servers, "--fault power-cut --target m2")?;
    equal(&verdict["subject"]["versions"]["clients"], "through ssh")?;
    servers.has_stored("before")
}

/// After the command, `verify` observes the cluster again from a process that is already in the cluster's network.
pub fn a_kill_and_a_replacement_are_measured_through_the_jump_host(servers: &Servers) -> Result {
    survives(servers, "--fault kill --target m2")?;
    let verdict = servers.keeps_serving(&under_load(servers, "replace m2")?)?;
    expect(verdict["verdict"] != "void", &verdict["reasons"])
}

/// There is no way back.
pub fn the_other_nodes_are_converted_by_the_top_level_key(servers: &Servers) -> Result {
    servers.edit(&format!("{{address: {SECOND}, install: host}}"), SECOND)?;
    servers.is_unchanged()?;
    servers.append("install: container")?;
    servers.refuses("up", USAGE, &["no longer creates container nodes"])?;
    servers.edit("install: container", "install: host")?;
    servers.run("up")?;
    servers.has_nodes("server1 server2 server3")?;
    contains(
        servers.run("kubectl -n kube-system get configmap kube-proxy --output=yaml")?,
        "0.0.0.0/0",
    )
}

pub fn a_server_leaves_from_the_middle_of_the_list(servers: &Servers) -> Result {
    servers.edit(&format!("{SECOND}, "), "")?;
    servers.run("up")?;
    servers.has_nodes("server1 server3")?;
    contains(servers.status_with("")?, "server3 (m3)")?;
    delete_kept_files(servers)?;
    servers.is_as_before(2)?;
    servers.is_unchanged()?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

/// The file has `install: host` already, which never applied to load balancers. One is converted, and `down` removes the other.
pub fn a_released_load_balancer_is_converted(servers: &Servers) -> Result {
    describe(
        servers,
        &format!("install: host\n{}", behind_two_balancers()),
    )?;
    create_on_servers(servers, RELEASE)?;
    up_keeps_every_node(servers)?;
    servers.on(2, "systemctl is-active regent-node")?;
    servers.edit(SECOND, &format!("{{address: {SECOND}, install: host}}"))?;
    servers.run("up")?;
    contains(servers.status_with("")?, "server2 (lb1)")?;
    servers.is_unchanged()?;
    servers.run_confirmed("down")?;
    delete_kept_files(servers)?;
    servers.are_as_before()
}
