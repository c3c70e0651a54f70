//! New clusters on bare servers, from a short hand-written file.

use super::{PROCESSES, describe, is_of, masters, under_load};
use crate::harness::prelude::*;
use crate::harness::rack::SWITCH;
use crate::harness::rack::systems::{DEBIAN, LIKE_UBUNTU, OLDER_DEBIAN};
use crate::harness::servers::{ENDPOINT, FIRST, SECOND, Servers, THIRD, VERSION};
use crate::harness::store;
use crate::scenarios::versions::newest;

/// Debian 13, Ubuntu's replacements for its tools behind `sudo`, and a minimal Debian 12.
pub fn three_systems_are_bare(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN, &LIKE_UBUNTU, &OLDER_DEBIAN])?.set_up(|servers| {
        let programs = servers.on(
            2,
            "sudo --version 2>&1; readlink -f $(command -v dd); cat /etc/resolv.conf",
        )?;
        contains_all(programs, &["sudo-rs", "coreutils", "nameserver 127.0.0.53"])?;
        servers.on(3, "grep ^12 /etc/debian_version")?;
        servers.add_admin(2)?;
        servers.remember()?;
        describe(
            servers,
            &masters(&[FIRST, &format!("admin@{SECOND}"), THIRD]),
        )
    })
}

pub fn a_taken_address_and_a_used_bridge_are_refused(servers: &Servers) -> Result {
    servers.edit_into(
        "taken.yaml",
        &format!("address: {ENDPOINT}"),
        &format!("address: {SWITCH}"),
    )?;
    servers
        .beside_a_container(|| {
            servers.refuses(
                "-f taken.yaml up",
                LACKING,
                &["in use in the servers' network", "cni0 (owners)"],
            )
        })
        .map(drop)
}

/// Every server receives only the first 20 MB of an image, and the next `up` sends the rest. `up` is also killed while it
/// sends images and before any node exists. After each, `down` must leave nothing behind.
pub fn an_interrupted_transfer_resumes_or_leaves_nothing(servers: &Servers) -> Result {
    servers.on_all(
        r#"cd /usr/local/bin; [ ! -e dd ] || mv dd dd.own
        printf '#!/bin/sh\nhead -c 20000000 | /bin/dd "$@"\n' >dd; chmod +x dd"#,
    )?;
    let refusal = servers.refuses("up", FAILED, &["the image was cut off"]);
    servers.on_all("cd /usr/local/bin; rm dd; [ ! -e dd.own ] || mv dd.own dd")?;
    refusal?;
    contains(
        servers.dies_at("up", "init server1/before")?,
        "sending the last",
    )?;
    servers.run_confirmed("down")?;
    servers.are_as_before()?;

    servers.dies_at("up", "start server1/during:1500")?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

/// A second cluster cannot have the same servers.
pub fn servers_become_a_cluster(servers: &Servers) -> Result {
    contains(servers.run_verbosely("up")?, ": fetching ")?;
    servers.is_unchanged()?;
    servers.has_nodes("server1 server2 server3")?;
    servers.edit_into("other.yaml", "\nname: ", "\nname: other-")?;
    let refusal = servers.refuses("-f other.yaml up", LACKING, &[])?;
    let taken = refusal.matches("is a Kubernetes node already").count();
    expect(taken == 3, refusal)
}

/// The API stores a ConfigMap before and after the cut. The node starts again beside a container of its server's owner.
pub fn a_master_loses_power(servers: &Servers) -> Result {
    servers.store("before")?;
    servers.run_confirmed("node power-cut m1")?;
    servers.store("meanwhile")?;
    servers.beside_a_container(|| servers.run("node start m1"))?;
    servers.run("up").map(drop)
}

pub fn faults_that_would_harm_a_server_are_refused(servers: &Servers) -> Result {
    servers.refuses(
        &servers.confirmed("node stop m2")?,
        FAILED,
        &["could not start again"],
    )?;
    servers.refuses(
        "verify",
        USAGE,
        &[&format!("--i-know-this-is {}", servers.workspace().name())],
    )?;
    servers
        .refuses("verify --target=host", USAGE, &["exists only in a lab"])
        .map(drop)
}

/// The twin does not need the servers, which are frozen meanwhile: real ones have their own processors, and six control-plane
/// nodes on two processors make the twin unhealthy. A server's address must lead to the twin's node even for a tool that
/// knows nothing of twins.
pub fn a_replacement_on_servers_is_rehearsed(servers: &Servers) -> Result {
    let before = servers.on(2, PROCESSES)?;
    let rehearse = format!(
        "rehearse --budget 30s 'timeout 10 ssh-keyscan {FIRST} | grep -q ssh- && regent replace m2'"
    );
    servers.while_frozen(&[1, 2, 3], || servers.keeps_serving(&rehearse))?;
    equal(servers.on(2, PROCESSES)?, before)?;
    servers.run("up").map(drop)
}

/// `down` names a server that does not answer, and finishes later. The endpoint's address then counts as free again, even if
/// a neighbour still has it cached.
pub fn down_restores_every_server(servers: &Servers) -> Result {
    servers.while_frozen(&[3], || {
        servers.refuses(
            &servers.confirmed("down")?,
            FAILED,
            &["not removed: server3 on"],
        )
    })?;
    servers.run_confirmed("down")?;
    servers.are_as_before()?;
    servers.run("up --dry-run").map(drop)
}

pub fn three_servers_are_bare(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 3])
}

/// A mirrored release needs no build. CI has none of the default version for host nodes.
pub fn three_servers_have_a_mirror(workspace: &Workspace) -> Result<Servers> {
    three_servers_are_bare(workspace)?.with_mirror(&[VERSION])
}

fn describe_the_pair(servers: &Servers) -> Result {
    let keys = behind_two_balancers();
    describe(servers, &format!("kubernetes: {VERSION}\n{keys}"))
}

/// The keys for one control-plane node behind two dedicated load balancers.
pub(super) fn behind_two_balancers() -> String {
    format!(
        "controlPlane: {{machines: [{FIRST}]}}\nworkers: {{count: 0}}\nloadBalancer: {{machines: [{SECOND}, {THIRD}], address: {ENDPOINT}}}\n"
    )
}

/// The switch passes the virtual IP to no server, as in a cloud, and then to one. With that one as the only load balancer, the
/// cluster comes up, and its node outlives it.
pub fn an_address_that_cannot_move_is_refused(servers: &Servers) -> Result {
    const SWITCH_DROPS: &str =
        "ebtables --append FORWARD --protocol IPv4 --jump DROP --ip-destination";
    describe_the_pair(servers)?;
    servers.shell(&format!("{SWITCH_DROPS} {ENDPOINT}"))?;
    let nowhere = format!("the virtual IP {ENDPOINT} to {SECOND} or {THIRD},");
    servers.refuses("up", LACKING, &[&nowhere, "external: ADDRESS"])?;
    let second = servers.on(2, "cat /sys/class/net/eth0/address")?;
    servers.shell(&format!(
        "ebtables --insert FORWARD --jump ACCEPT --destination {second}"
    ))?;
    let (lost, way) = (format!(" to {THIRD},"), format!("keep only {SECOND} in"));
    servers.refuses("up", LACKING, &[&lost, &way])?;
    servers.are_as_before()?;

    servers.edit(&format!(", {THIRD}]"), "]")?;
    servers.run("up")?;
    servers.run_confirmed("node power-cut lb1")?;
    let ask = format!("curl -fsSk --noproxy '*' --max-time 5 https://{ENDPOINT}:6443/readyz");
    equal(servers.on(1, &ask)?, "ok")?;
    servers.run("node start lb1")?;
    servers.run_confirmed("down")?;
    servers.shell("ebtables --flush FORWARD")?;
    servers.are_as_before()
}

/// Two servers are dedicated load balancers for a third, and get no Kubernetes. The cluster survives the loss of either.
pub fn servers_are_load_balancers(servers: &Servers) -> Result {
    describe_the_pair(servers)?;
    servers.run("up")?;
    servers.on(2, "systemctl is-active regent-haproxy; test ! -e /usr/bin/kubelet; test ! -e /usr/local/bin/containerd")?;
    for balancer in ["lb1", "lb2"] {
        servers.run_confirmed(&format!("node power-cut {balancer}"))?;
        servers.store(balancer)?;
        servers.run(&format!("node start {balancer}"))?;
        servers.run("up")?;
    }
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

pub fn three_masters_are_upgraded_under_load(servers: &Servers) -> Result {
    let [old, new] = newest()?.map(|version| version.to_string());
    for version in [&new, &old] {
        describe(
            servers,
            &format!(
                "{}kubernetes: {version}\n",
                masters(&[FIRST, SECOND, THIRD])
            ),
        )?;
        store::fill_for(servers, servers.workspace())?;
    }
    servers.run("up")?;
    servers.edit(&old, &new)?;
    servers.passes(&under_load(servers, "up")?)?;
    is_of(servers, &new)?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

/// One of two control-plane servers is permanently lost, and etcd's quorum with it. After `cluster.yaml` names another
/// server, `up --lost` recovers the cluster from the survivor's data.
pub fn another_server_replaces_a_lost_one(servers: &Servers) -> Result {
    describe(servers, &masters(&[FIRST, SECOND]))?;
    servers.run("up")?;
    servers.refuses("up --lost m2", USAGE, &["still names the lost server"])?;
    servers.store("before")?;
    servers.lose(2)?;
    servers.edit(SECOND, THIRD)?;
    servers.refuses("up", USAGE, &["--lost"])?;
    servers.run("up --lost m2")?;
    servers.has_stored("before")?;
    let nodes = servers.run("kubectl get nodes --output=wide")?;
    contains(&nodes, THIRD).and(lacks(&nodes, SECOND))?;
    servers.run_confirmed("down").map(drop)
}
