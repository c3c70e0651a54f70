//! Servers that all differ in their setup and their SSH connection settings. The SSH configuration holds only their
//! host keys.

use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::{SETTLED, has_nodes, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, refuses, said, says};
use crate::harness::program::{FAILED, LACKING, USAGE, note};
use crate::harness::rack::systems::{DEBIAN, OLDER_DEBIAN};
use crate::harness::runner::in_full;
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// The target time for checking six servers.
const LOOKED_AT: Duration = Duration::from_secs(10);

/// The target time for adopting a cluster.
const ADOPTED: Duration = Duration::from_secs(5);

const OTHER_PORT: &str = "echo Port 2222 >/etc/ssh/sshd_config.d/port.conf; systemctl restart ssh";

/// For each of six servers: a script that causes a defect, and the text that must report it.
const SPOILT: [[&str; 2]; 6] = [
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

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn within(aim: Duration, begun: Instant) -> Result<Duration> {
    let took = begun.elapsed();
    let fast = took < aim || !in_full();
    expect(fast, format!("within {aim:?}, not {took:.1?}")).map(|()| took)
}

/// Six servers each have one defect, and a default route on an interface that reaches no other server. One `doctor`
/// run, with a key from an SSH agent, picks the other interface and reports every defect. `--fix` enables IP
/// forwarding.
pub fn six_servers_are_checked(_: &NodeImage) -> Seen {
    let mut servers = Servers::of(&[&DEBIAN; 6])?.without_a_key()?;
    let mut hosts = Vec::new();
    for (server, [spoil, _]) in SPOILT.iter().enumerate() {
        hosts.push(servers.uplink(server)?);
        servers.on(server, spoil)?;
    }
    servers.remember()?;
    let doctor = |more: &str, code| {
        let line = format!(
            "ssh-add -q key && \"$0\" doctor --ssh {} {more}",
            hosts.join(" ")
        );
        let mut agent = servers.program("ssh-agent")?;
        agent.args([
            "sh",
            "-c",
            &format!("trap 'kill $SSH_AGENT_PID' EXIT; {line}"),
        ]);
        agent.arg(env!("CARGO_BIN_EXE_regent"));
        refuses(agent, code)
    };
    let begun = Instant::now();
    let told = doctor("", 1)?;
    let took = within(LOOKED_AT, begun)?;
    let all = SPOILT.iter().all(|[_, said]| told.contains(said));
    expect(all && told.matches("/24 on eth0").count() == 6, told)?;
    let apart = doctor("--interface eth1", 1)?;
    expect(apart.matches("cannot reach").count() == 30, apart)?;
    let none = doctor("--interface eth2", USAGE)?;
    expect(none.contains("no address on eth2; it has eth1"), none)?;
    servers.are_as_before()?;
    servers.on(5, "rm /usr/bin/ping")?;
    let fixed = doctor("--fix", 1)?;
    let is_fixed = fixed.contains("enabled IP forwarding") && !fixed.contains(SPOILT[0][1]);
    expect(
        is_fixed && fixed.matches("ping gets no answer").count() == 1,
        fixed,
    )?;
    servers.end()?;
    Ok(format!("six defects named in {took:.1?}"))
}

/// One server has two interfaces, one accepts only a `sudo` user on another port, and one runs Debian 12 behind a jump
/// host. `init` writes their `cluster.yaml`, and they become a cluster that recovers from a killed verification.
pub fn mixed_servers_become_a_cluster(_: &NodeImage) -> Seen {
    let servers = Servers::of(&[&DEBIAN, &DEBIAN, &OLDER_DEBIAN])?;
    let mut servers = servers.without_a_key()?.with_an_admin()?;
    let (first, second) = (servers.uplink(0)?, servers.uplink(1)?);
    servers.on(1, OTHER_PORT)?;
    servers.remember()?;
    let (addresses, free) = servers.addresses();
    let third = &addresses[2];
    let init = format!("init --endpoint {free} --ssh {first} admin@{second}:2222 {third}");
    let closed = refuses(servers.command(&words(&init))?, LACKING)?;
    expect(closed.matches("Permission denied").count() == 3, closed)?;
    says(servers.command(&words(&format!("{init} --key key")))?)?;
    let gate = servers.jump_host()?;
    let doctor = format!("doctor --ssh {third} --key key --jump {gate}");
    let looked = said(&finish(servers.command(&words(&doctor))?)?);
    expect(looked.contains("/24 on eth0"), looked)?;
    let entry = format!("- address: \"{third}\"\n");
    let behind = format!("{entry}    jump: {gate}\n    labels: {{disk: tape}}\n");
    servers.edit(&entry, &behind)?;

    let regent = |line: &str| says(servers.command(&words(line))?);
    let begun = Instant::now();
    regent("up")?;
    let took = begun.elapsed();
    let used = regent("kubectl get nodes -o=jsonpath={.items[*].status.addresses[0].address}")?;
    expect(used == addresses.join(" "), used)?;
    let labelled = regent("kubectl get nodes -l=disk=tape -o=name")?;
    expect(labelled == "node/server3\n", labelled)?;
    the_way_changes(&servers, &first, &second)?;
    the_tester_is_killed(&servers)?;
    let directory = servers.directory()?;
    fs::rename(directory.join("the key"), directory.join("last"))?;
    servers.edit("the key", "last")?;
    regent("down")?;
    servers.are_as_before()?;
    servers.end()?;
    Ok(format!("up in {took:.1?}"))
}

/// SSH settings that lead to a different server are refused. A moved key file is not a change to the cluster, and is
/// found from any working directory.
fn the_way_changes(servers: &Servers, first: &str, second: &str) -> Result {
    let (path, directory) = (servers.cluster_file()?, servers.directory()?);
    let right = fs::read_to_string(&path)?;
    let wrong = right.replace(second, first).replace("2222", "22");
    fs::write(&path, wrong.replace("admin", "root"))?;
    let other = refuses(servers.command(&["up"])?, LACKING)?;
    expect(other.contains("this is a different server"), other)?;

    let key = directory.join("key");
    fs::rename(&key, directory.join("the key"))?;
    fs::write(&path, right.replace(key.as_str(), "the key"))?;
    is_unchanged(servers)?;
    let mut elsewhere = servers.command(&["ssh", "m3", "hostname"])?;
    elsewhere.current_dir("/");
    let who = says(elsewhere)?;
    expect(who == "server3\n", who)
}

/// Kills a verification after it has cut m2's power. The server restores the node's power and network by itself.
fn the_tester_is_killed(servers: &Servers) -> Result {
    let comes_to = |state: &str| {
        let until = format!("until {state}; do sleep 0.5; done");
        servers.on(
            1,
            &format!("timeout {} sh -c '{until}'", 2 * SETTLED.as_secs()),
        )
    };
    let verify = "verify --i-know-this-is servers --target m2 --hold 15";
    let mut verify = servers.command(&words(verify))?;
    verify.env("REGENT_FAULT_LIMIT", "30").stderr(Stdio::null());
    let mut verify = verify.spawn()?;
    let cut = comes_to("! pgrep -x etcd && nft list tables | grep regent-silence");
    verify.kill()?;
    verify.wait()?;
    cut?;
    comes_to(
        "! nft list tables | grep regent-silence && curl -skf https://$(hostname -i):6443/readyz",
    )?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    regent(&["up"])?;
    note("afterwards", regent)
}

/// Adopts two nodes from a kubeconfig and an Ansible inventory, then adds a third.
pub fn adopted_from_inventory(image: &NodeImage) -> Seen {
    let (servers, _) = Servers::with_a_load_balancer(image)?;
    let servers = servers.without_a_key()?.with_an_admin()?;
    let ((addresses, _), second) = (servers.addresses(), servers.uplink(1)?);
    let (first, third) = (&addresses[0], &addresses[2]);
    servers.on(1, OTHER_PORT)?;
    let admin =
        format!("sed 's|server: .*|server: https://{first}:6443|' /etc/kubernetes/admin.conf");
    let inventory = format!(
        "[masters]\n{first}\nserver2.example.org ansible_host={second} ansible_user=admin ansible_port=2222\n\
         [web]\nweb[1:3]\n[all:vars]\nansible_ssh_private_key_file=key\n"
    );
    for (file, text) in [("admin.conf", servers.on(0, &admin)?), ("hosts", inventory)] {
        fs::write(servers.directory()?.join(file), text)?;
    }
    let adopt = |more| servers.command(&words(&format!("adopt --kubeconfig admin.conf{more}")));
    let closed = refuses(adopt("")?, FAILED)?;
    expect(closed.contains("--inventory"), closed)?;
    let begun = Instant::now();
    says(adopt(" --inventory hosts")?)?;
    let took = within(ADOPTED, begun)?;
    let regent = |line: &str| says(servers.command(&words(line))?);
    let (plan, who) = (regent("plan")?, regent("ssh server2 hostname")?);
    expect(
        plan.contains("nothing to do") && who == "server2\n",
        plan + &who,
    )?;
    servers.edit(
        "controlPlane:\n",
        &format!("controlPlane:\n  machines: [{third}]\n"),
    )?;
    regent("up")?;
    has_nodes(&servers, "node/server1\nnode/server2\nnode/server3\n")?;
    servers.end()?;
    Ok(format!("adopted in {took:.1?}"))
}
