//! New clusters whose nodes are containers on their servers.

use super::{PROCESSES, describe, is_of, masters, survives, under_load};
use crate::harness::prelude::*;
use crate::harness::rack::SWITCH;
use crate::harness::rack::systems::{DEBIAN, LIKE_UBUNTU, OLDER_DEBIAN};
use crate::harness::servers::{ENDPOINT, FIRST, SECOND, Servers, THIRD};
use crate::harness::store;
use crate::scenarios::bare_labs::LEFT_FROZEN;
use crate::scenarios::versions::newest;

/// Debian 13, Ubuntu's replacements for its tools behind `sudo`, and a minimal Debian 12. A node brings everything that it runs.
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
    contains(servers.dies_at("up", "init m1/before")?, "sending the last")?;
    servers.run_confirmed("down")?;
    servers.are_as_before()?;

    servers.dies_at("up", "start m1/during:1500")?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

/// A second cluster cannot have the same servers. Nodes use systemd-resolved's upstream DNS servers.
pub fn servers_become_a_cluster(servers: &Servers) -> Result {
    let output = servers.run_verbosely("up")?;
    // Two images go to three servers, each in one transfer. On a busy machine, a late server gets its own transfer.
    expect(
        (2..6).contains(&output.matches(": sending ").count()),
        &output,
    )?;
    servers.is_unchanged()?;
    equal(
        servers.run("ssh m2 'hostname; cat /proc/1/comm'")?,
        "m2\nsystemd\n",
    )?;
    lacks(
        servers.ssh("m2", "grep ^nameserver /etc/resolv.conf")?,
        " 127.",
    )?;
    servers.edit_into("other.yaml", "\nname: ", "\nname: other-")?;
    let refusal = servers.refuses("-f other.yaml up", LACKING, &[])?;
    expect(
        refusal
            .matches("another process listens on port 6443")
            .count()
            == 3,
        refusal,
    )
}

/// The API stores a ConfigMap before and after the cut. The node starts again beside a container of its server's owner.
pub fn a_container_node_loses_power(servers: &Servers) -> Result {
    servers.store("before")?;
    servers.ssh("m1", LEFT_FROZEN)?;
    servers.run_confirmed("node power-cut m1")?;
    servers.store("meanwhile")?;
    servers.shell("regent status | grep '^m1 .*off'")?;
    servers.beside_a_container(|| servers.run("node start m1"))?;
    servers.run("up").map(drop)
}

pub fn faults_that_would_harm_a_server_are_refused(servers: &Servers) -> Result {
    servers.refuses(
        &servers.confirmed("node disk-full m2")?,
        FAILED,
        &["its server's disk"],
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

/// The server already has the image.
pub fn a_replacement_sends_nothing(servers: &Servers) -> Result {
    lacks(servers.run_verbosely("replace m2")?, "sending")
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
        servers.refuses(&servers.confirmed("down")?, FAILED, &["not removed: m3 on"])
    })?;
    servers.run_confirmed("down")?;
    servers.are_as_before()?;
    servers.run("up --dry-run").map(drop)
}

pub fn three_servers_are_bare(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 3])
}

/// Two servers are dedicated load balancers for a third. The cluster survives the loss of either.
pub fn servers_are_load_balancers(servers: &Servers) -> Result {
    let balancers = format!("loadBalancer: {{machines: [{SECOND}, {THIRD}], address: {ENDPOINT}}}");
    describe(
        servers,
        &format!("controlPlane: {{machines: [{FIRST}]}}\nworkers: {{count: 0}}\n{balancers}\n"),
    )?;
    servers.run("up")?;
    for balancer in ["lb1", "lb2"] {
        servers.run_confirmed(&format!("node power-cut {balancer}"))?;
        servers.store(balancer)?;
        servers.run(&format!("node start {balancer}"))?;
        servers.run("up")?;
    }
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

/// Each server's node is recreated from the new version's image.
pub fn container_nodes_are_upgraded_under_load(servers: &Servers) -> Result {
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

pub fn a_cluster_comes_up_behind_a_jump_host(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 3])?.set_up(|servers| {
        servers.hide_behind_a_jump_host()?;
        crate::harness::process::exits_with(
            servers.command_of("ssh", &format!("-oProxyJump=none {FIRST} true"))?,
            255,
        )?;
        describe(servers, &masters(&[FIRST, SECOND, THIRD]))?;
        super::enable_backups(servers)?;
        servers.run("up")?;
        servers.is_unchanged()
    })
}

pub fn a_verification_works_through_the_jump_host(servers: &Servers) -> Result {
    servers.store("before")?;
    equal(
        &survives(servers, "--fault power-cut")?["subject"]["versions"]["clients"],
        "through ssh",
    )?;
    servers.has_stored("before")
}

/// After the command, `verify` observes the cluster again from a process that is already in the cluster's network.
pub fn a_kill_and_a_replacement_are_measured_through_the_jump_host(servers: &Servers) -> Result {
    survives(servers, "--fault kill")?;
    let verdict = servers.keeps_serving(&under_load(servers, "replace m2")?)?;
    expect(verdict["verdict"] != "void", &verdict["reasons"])
}

pub fn ssh_and_backups_work_through_the_jump_host(servers: &Servers) -> Result {
    equal(servers.run("ssh m2 hostname")?, "m2\n")?;
    super::back_up(servers)?;
    describe(servers, &masters(&[FIRST, SECOND, THIRD]))?;
    servers.run("up").map(drop)
}
