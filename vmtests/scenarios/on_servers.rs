//! Scenarios for clusters on existing servers, and what they share.

pub mod aged;
pub mod any_cluster;
pub mod balancer;
pub mod bare;
pub mod conversion;
pub mod defects;
pub mod endpoint;
pub mod existing;
pub mod faults;
pub mod hardened;
pub mod host_nodes;
pub mod joins;
pub mod layout;
pub mod lifetime;
pub mod logins;
pub mod network;
pub mod peers;
pub mod production;
pub mod stock_vm;
pub mod unlike;
pub mod upgrade;
pub mod without_root;

use crate::harness::prelude::*;
use crate::harness::rack::NETWORK;
use crate::harness::servers::{ENDPOINT, FIRST, SECOND, Servers, THIRD};
use crate::harness::verdicts::has;

/// The timeout for a node to settle. On an idle machine a node is fully joined within 20 s.
const SETTLED: Duration = Duration::from_secs(90);

/// Prints the hashes of the files that define a node.
const FILES: &str = "find /etc/kubernetes -type f -exec sha256sum {} + | sort";

/// Prints the PIDs of a node's main processes.
const PROCESSES: &str = "pgrep --exact 'kubelet|etcd|kube-apiserver'";

/// Writes a `cluster.yaml` with the journey's name, the rack's network and these keys.
pub fn describe(servers: &Servers, keys: &str) -> Result {
    let name = servers.workspace().name();
    servers.put(
        "cluster.yaml",
        format!("apiVersion: regent/v1\nname: {name}\nnetwork: {{cidr: {NETWORK}}}\n{keys}"),
    )
}

/// The keys for control-plane nodes on these servers, which also balance the load.
pub fn masters(machines: &[&str]) -> String {
    let machines = machines.join(", ");
    format!(
        "controlPlane: {{machines: [{machines}]}}\nworkers: {{count: 0}}\nloadBalancer: {{on: controlPlane, address: {ENDPOINT}}}\n"
    )
}

/// Adopts a cluster and checks that its plan is empty. Retries, because a node that has just joined does not report its
/// full state at once.
fn adopt(servers: &Servers, through: &str) -> Result {
    let adopt = format!("adopt --ssh {through}");
    eventually_within(SETTLED, || {
        contains(servers.run(&adopt)?, "cluster.yaml; nothing to do")
    })?;
    contains(servers.run("plan")?, "nothing to do")
}

/// Gives an adopted cluster without an endpoint these control-plane servers, which also balance the load.
fn add_endpoint_and(servers: &Servers, machines: &[&str]) -> Result {
    servers.edit(
        "  endpoint: none\n",
        &format!("  machines: [{}]\n", machines.join(", ")),
    )?;
    servers.edit(
        "loadBalancer:\n",
        &format!("loadBalancer:\n  on: controlPlane\n  address: {ENDPOINT}\n"),
    )
}

fn add_two_more(servers: &Servers) -> Result {
    add_endpoint_and(servers, &[SECOND, THIRD])
}

/// Gives an adopted cluster that has an endpoint these control-plane servers.
fn add_masters(servers: &Servers, machines: &[&str]) -> Result {
    servers.edit(
        "controlPlane:\n",
        &format!("controlPlane:\n  machines: [{}]\n", machines.join(", ")),
    )
}

/// Takes the last adopted control-plane node out of `cluster.yaml`.
fn remove_the_first(servers: &Servers) -> Result {
    servers.edit(&format!("  adopted:\n    server1: \"{FIRST}\"\n"), "")
}

/// The start of a `verify` line that confirms the cluster's name.
fn verify(servers: &Servers) -> Result<String> {
    servers.confirmed("verify")
}

/// The `verify` line that runs `regent LINE` under load. The budget is wide because servers that unpack images share two
/// cores with the clients: single requests then take over a second, though none fails.
pub fn under_load(servers: &Servers, line: &str) -> Result<String> {
    Ok(format!(
        "{} --budget 10s --during 'exec regent {line}'",
        verify(servers)?
    ))
}

/// Injects a fault under load, and checks that the run is valid, that no write is lost and that the node returns.
#[track_caller]
fn survives(servers: &Servers, fault: &str) -> Result<Value> {
    survives_for(servers, 10, fault)
}

/// Like [`survives`], for a fault of this many seconds.
#[track_caller]
pub fn survives_for(servers: &Servers, hold: u8, fault: &str) -> Result<Value> {
    let verdict = servers.verdict(&format!("{} --hold {hold} {fault}", verify(servers)?))?;
    let has_returned =
        verdict["verdict"] != "void" && verdict["recovery"]["node_serving_ms"].is_number();
    expect(has_returned, &verdict["reasons"])?;
    has(&verdict["ledger"], &json!({"read": true, "lost": 0})).map(|()| verdict)
}

/// Checks that every kubelet and control-plane component has this version, as does the kubeadm configuration for
/// joining nodes.
#[track_caller]
fn is_of(servers: &Servers, version: &str) -> Result {
    let kubelets = servers.get("nodes", ".items[*].status.nodeInfo.kubeletVersion")?;
    let images = servers.get(
        "-n kube-system pods -l=tier=control-plane,component!=etcd",
        ".items[*].spec.containers[0].image",
    )?;
    let (all, tag) = (format!("{kubelets} {images}"), format!("v{version}"));
    expect(
        all.split(' ').all(|one| one.ends_with(&tag)),
        format_args!("{tag}, not {all}"),
    )?;
    contains(
        servers.get(
            "-n kube-system configmap kubeadm-config",
            ".data.ClusterConfiguration",
        )?,
        &tag,
    )
}

/// Checks that nodes reach a Service through the rules that only kube-proxy's iptables mode creates.
fn reach_services(servers: &Servers, nodes: &[&str]) -> Result {
    let ask =
        "iptables-save -t nat | grep -q KUBE-SVC; curl -ks --noproxy '*' https://10.96.0.1/readyz";
    nodes
        .iter()
        .try_for_each(|node| equal(servers.ssh(node, ask)?, "ok"))
}

/// Returns the output of `regent doctor --cluster`, whatever its exit code.
fn findings(servers: &Servers) -> Result<String> {
    Ok(printed(&servers.output("doctor --cluster")?))
}

/// Waits until `doctor` reports all these phrases. etcd logs an unreachable member only now and then.
fn doctor_names(servers: &Servers, phrases: &[&str]) -> Result {
    eventually_within(SETTLED, || contains_all(findings(servers)?, phrases))
}

/// Checks that `down` requires the cluster's name, and then deletes the cluster.
fn down_needs_the_name(servers: &Servers) -> Result {
    let consent = format!("--i-know-this-is {}", servers.workspace().name());
    servers.refuses("down", USAGE, &[&consent])?;
    servers.refuses("down --i-know-this-is another", USAGE, &[])?;
    servers.run("kubectl get nodes")?;
    servers.run(&format!("down {consent}")).map(drop)
}

/// Adds the key `backup` to `cluster.yaml`.
fn enable_backups(servers: &Servers) -> Result {
    servers.append(&format!(
        "backup: {{recipient: {}}}",
        servers.age_recipient()?
    ))
}

/// Takes a backup, which must hold etcd's data and the keys. Returns the command's result and what the backup lists.
fn back_up(servers: &Servers) -> Result<(Value, String)> {
    let result = servers.json("backup --out backup.age")?;
    let contents = servers.shell(
        "age -d -i key.txt backup.age | tar -xf -; sha256sum -c SHA256SUMS; tar -tf kubernetes.tar",
    )?;
    contains_all(&contents, &["etcd.db: OK", "pki/ca.key"]).map(|()| (result, contents))
}
