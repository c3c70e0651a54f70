//! Servers that all differ in their system, their setup and their SSH settings. The SSH configuration holds only their host keys.

use super::SETTLED;
use super::faults::kill_a_verification;
use crate::harness::prelude::*;
use crate::harness::process::exits_with;
use crate::harness::rack::systems::{DEBIAN, LIKE_UBUNTU, OLDER_DEBIAN};
use crate::harness::servers::{ENDPOINT, FIRST, GATE, SECOND, Servers, THIRD};

pub const OTHER_PORT: &str =
    "echo Port 2222 >/etc/ssh/sshd_config.d/port.conf; systemctl restart ssh";

/// For each of six servers: a script that causes a defect, and the text that must report it.
const DEFECTS: [[&str; 2]; 6] = [
    [
        "sysctl -w net.ipv4.ip_forward=0",
        "IP forwarding is disabled",
    ],
    ["hostname server1", "have the same host name, server1"],
    [
        "ip link set eth0 mtu 1400",
        "1500 bytes do not reach 203.0.113.23 unfragmented",
    ],
    [
        "iptables -A INPUT -p tcp --dport 2380 -j DROP",
        "cannot reach 203.0.113.24 on port 2380",
    ],
    [
        "echo Port 22 >>/etc/ssh/sshd_config; echo Port 6443 >>/etc/ssh/sshd_config; systemctl restart ssh",
        "another process listens on port 6443",
    ],
    [
        "printf 'ID=fedora\\nVERSION_ID=43\\n' >/etc/os-release",
        "does not support fedora 43",
    ],
];

/// Each also has its default route on a second interface, which reaches no other server.
pub fn six_servers_have_one_defect_each(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 6])?.set_up(|servers| {
        servers.forget_the_key()?;
        for (server, [defect, _]) in (1..).zip(DEFECTS) {
            servers.uplink(server)?;
            servers.on(server, defect)?;
        }
        servers.remember()
    })
}

/// One `doctor` run, with a key from an SSH agent, picks the right interface and reports every defect. Only `--fix` changes
/// anything.
pub fn doctor_names_every_servers_defect(servers: &Servers) -> Result {
    let hosts = Vec::from_iter((21..=26).map(|number| format!("203.0.113.{number}"))).join(" ");
    let doctor = |options: &str, code| {
        let script = format!(
            "trap 'kill $SSH_AGENT_PID' EXIT; ssh-add -q key && regent doctor --ssh {hosts} {options}"
        );
        Result::Ok(printed(&exits_with(
            servers.command_of("ssh-agent", &format!("sh -c {}", quote(&script)))?,
            code,
        )?))
    };
    let has = |text: &str, phrase: &str, count| {
        expect(
            text.matches(phrase).count() == count,
            format_args!("{count} of `{phrase}`: {text}"),
        )
    };
    let report = doctor("", 1)?;
    contains_all(&report, &DEFECTS.map(|[_, finding]| finding)).and(has(
        &report,
        "/24 on eth0",
        6,
    ))?;
    has(&doctor("--interface eth1", 1)?, "cannot reach", 30)?;
    contains(
        doctor("--interface eth2", USAGE)?,
        "no address on eth2; it has eth1",
    )?;
    servers.are_as_before()?;

    servers.on(6, "rm /usr/bin/ping")?;
    let fixed = doctor("--fix", 1)?;
    contains(&fixed, "enabled IP forwarding").and(lacks(&fixed, DEFECTS[0][1]))?;
    has(&fixed, "ping gets no answer", 1)
}

/// The second interfaces of the first two servers.
const UPLINKS: [&str; 2] = ["203.0.113.21", "203.0.113.22"];

/// One server looks like Rocky Linux and has two interfaces. One has Ubuntu's programs, and accepts only a `sudo` user on another
/// port. One runs Debian 12.
pub fn three_servers_are_all_unlike(workspace: &Workspace) -> Result<Servers> {
    /// Makes Debian look like Rocky Linux without zstd, with a stand-in for `rpm` that knows no package.
    const LOOKS_LIKE_ROCKY: &str = r#"
cd /
rm -f etc/os-release usr/bin/dpkg* usr/bin/zstd
printf 'ID="rocky"\nID_LIKE="rhel centos fedora"\nVERSION_ID="9.4"\n' >etc/os-release
ln -sf false usr/bin/rpm
"#;
    Servers::start(workspace, &[&DEBIAN, &LIKE_UBUNTU, &OLDER_DEBIAN])?.set_up(|servers| {
        servers.forget_the_key()?;
        servers.on(1, LOOKS_LIKE_ROCKY)?;
        servers.add_admin(2)?;
        servers.on(2, OTHER_PORT)?;
        servers.uplink(1)?;
        servers.uplink(2)?;
        servers.remember()
    })
}

/// Afterwards the third server is only reachable through a jump host.
pub fn init_describes_unlike_servers(servers: &Servers) -> Result {
    let init = format!(
        "init --endpoint {ENDPOINT} --ssh {} admin@{}:2222 {THIRD}",
        UPLINKS[0], UPLINKS[1]
    );
    let refusal = servers.refuses(&init, LACKING, &[])?;
    expect(refusal.matches("Permission denied").count() == 3, refusal)?;
    servers.run(&format!("{init} --key key"))?;
    servers.rename_the_cluster()?;
    servers.start_jump_host()?;
    contains(
        printed(&servers.output(&format!("doctor --ssh {THIRD} --key key --jump {GATE}"))?),
        "/24 on eth0",
    )?;
    let entry = format!("- address: \"{THIRD}\"\n");
    servers.edit(
        &entry,
        &format!("{entry}    jump: {GATE}\n    labels: {{disk: tape}}\n"),
    )
}

/// Host nodes use their servers' programs and conventions.
pub fn unlike_servers_become_a_cluster(servers: &Servers) -> Result {
    contains(
        servers.run_verbosely("up")?,
        "rocky 9.4 follows its documentation",
    )?;
    equal(
        servers.get("nodes", ".items[*].status.addresses[0].address")?,
        [FIRST, SECOND, THIRD].join(" "),
    )?;
    equal(
        servers.get("nodes -l=disk=tape", ".items[*].metadata.name")?,
        "server3",
    )?;
    contains(
        servers.run("kubectl get --raw /api/v1/nodes/server2/proxy/configz")?,
        "/run/systemd/resolve/resolv.conf",
    )?;
    servers
        .on(1, "systemctl cat kubelet | grep /etc/sysconfig/kubelet")
        .map(drop)
}

/// SSH settings that lead to a different server are refused. A moved key file is not a change to the cluster, and is
/// found from any working directory.
pub fn ssh_settings_may_change_but_not_the_server(servers: &Servers) -> Result {
    servers.put(
        "wrong.yaml",
        servers
            .text()?
            .replace(UPLINKS[1], UPLINKS[0])
            .replace("2222", "22")
            .replace("admin", "root"),
    )?;
    servers.refuses("-f wrong.yaml up", LACKING, &["this is a different server"])?;

    servers.shell("mv key 'the key'")?;
    servers.edit(servers.directory().join("key").as_str(), "the key")?;
    servers.is_unchanged()?;
    equal(
        servers.shell(&format!(
            "cd /; regent -f {} ssh m3 hostname",
            servers.file()
        ))?,
        "server3\n",
    )
}

/// The verification is killed after it has cut m2's power. The server restores the node's power and network by itself.
pub fn a_host_node_outlives_a_killed_verification(servers: &Servers) -> Result {
    kill_a_verification(
        servers,
        "",
        2,
        "! pgrep -x etcd && nft list tables | grep regent-silence",
    )?;
    let is_back =
        "! nft list tables | grep regent-silence && curl -skf https://$(hostname -i):6443/readyz";
    eventually_within(2 * SETTLED, || servers.on(2, is_back))?;
    servers.run("up")?;
    servers.store("afterwards")
}

pub fn down_uses_the_files_current_key(servers: &Servers) -> Result {
    servers.shell("mv 'the key' last")?;
    servers.edit("the key", "last")?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}
