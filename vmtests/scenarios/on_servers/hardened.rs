//! Adoption of customised clusters: one that depends on its owner's files (a Secrets key, an audit policy), and one
//! whose file refuses changes.

use std::time::Instant;

use regent::store::image::NodeImage;

use super::adopted::{has_two_more, reach_services};
use super::life::is_backed_up;
use super::{has_nodes, is_adopted, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{APP, ROLLOUT, USAGE, at};
use crate::harness::servers::Servers;
use crate::harness::verdicts::goes_well;
use crate::scenarios::backup::age_key;
use crate::scenarios::expect;

const BACKUP: [&str; 4] = ["--from", "before.age", "--identity", "key.txt"];

/// Succeeds if the test Secret can be read and holds `plain`.
const READS: &str = "kubectl get secret sealed --output=jsonpath={.data.word} | grep -qx cGxhaW4=";

/// Succeeds on a node whose etcd has Secrets encrypted with regent's key, and that has no trace of the owner's key.
const OTHER_KEY: &str = "grep -q k8s:enc:aescbc:v1:key1: /var/lib/etcd/member/snap/db && ! grep -rq secretbox /var/lib/etcd/member/snap/db /etc/kubernetes";

/// Succeeds on a node that has the owner's patches.
const PATCHED: &str = "cd /etc/kubernetes/manifests && grep -q failureThreshold:.20 etcd.yaml && grep -q memory:.5Gi kube-apiserver.yaml \
    && grep -q quota-backend-bytes=3221225472 etcd.yaml && grep -q maxPods:.77 /var/lib/kubelet/config.yaml \
    && grep -q GOGC kube-apiserver.yaml";

/// Succeeds on a node with a value that may be secret. Only nodes that copy a peer have it.
const HAS_TOKEN: &str = "grep -q OWN_TOKEN /etc/kubernetes/manifests/kube-apiserver.yaml";

/// Removes a node's API server manifest and waits until the process has exited.
const LOSES_ITS_SERVER: &str = "rm /etc/kubernetes/manifests/kube-apiserver.yaml
timeout 60 sh -c 'while pgrep -x kube-apiserver; do sleep 0.2; done'";

/// Starts three servers with a hardened cluster on the first, adopts it, and creates a Secret and a backup.
fn adopted(image: &NodeImage) -> Result<Servers> {
    let servers = Servers::with_a_hardened_cluster(image)?;
    is_adopted(&servers, &servers.addresses().0[0])?;
    let secret = "kubectl create secret generic sealed --from-literal=word=plain";
    says(servers.command(&secret.split(' ').collect::<Vec<_>>())?)?;
    servers.deploys(APP)?;
    is_backed_up(&servers, image)?;
    Ok(servers)
}

/// Checks that each of these nodes' API servers can decrypt the Secret and has the first node's patches.
fn read_it(servers: &Servers, nodes: &[usize], copied: bool) -> Result {
    let (addresses, _) = servers.addresses();
    let not = if copied { "" } else { "!" };
    nodes.iter().try_for_each(|number| {
        let own = format!(
            "kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://{}:6443",
            addresses[*number]
        );
        let reads = format!(
            "{} && {PATCHED} && {not} {HAS_TOKEN}",
            READS.replace("kubectl", &own)
        );
        says(servers.command(&["ssh", &format!("server{}", number + 1), &reads])?).map(drop)
    })
}

/// A twin of the hardened cluster has its patches and can read its Secret, under another key. Joining nodes have the
/// patches and can read the Secret too, even after losing the API server's manifest. Removing the encryption setting is
/// refused.
pub fn adopted_secrets_are_read_everywhere(image: &NodeImage) -> Seen {
    let servers = adopted(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let reads = at(
        &servers.cluster_file()?,
        &format!(
            "@regent {READS} && @regent ssh server1 '{OTHER_KEY} && {PATCHED} && ! {HAS_TOKEN}'"
        ),
    );
    let rehearse = [
        &["rehearse", "--json", "--budget", "30s"],
        &BACKUP[..],
        &[&reads],
    ]
    .concat();
    goes_well(|| servers.command(&rehearse))?;

    has_two_more(&servers)?;
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    regent(&["ssh", "server3", LOSES_ITS_SERVER])?;
    regent(&["up"])?;
    read_it(&servers, &[1, 2], true)?;
    is_unchanged(&servers)?;
    servers.edit(
        "encryption-provider-config:",
        "# encryption-provider-config:",
    )?;
    let refused = refuses(servers.command(&["up"])?, USAGE)?;
    expect(refused.contains("kubeadm.extraArgs"), refused)?;
    servers.end()?;
    Ok(format!("highly available in {took:.1?}"))
}

/// The only node is lost after a backup. The cluster is restored on two other servers behind an endpoint, with its
/// Secret, Services and application.
pub fn adopted_cluster_is_restored_elsewhere(image: &NodeImage) -> Seen {
    let servers = adopted(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    regent(&["down"])?;
    servers.lose(0)?;
    let (addresses, _) = servers.addresses();
    has_two_more(&servers)?;
    servers.edit(
        &format!("  adopted:\n    server1: \"{}\"\n", addresses[0]),
        "",
    )?;
    let begun = Instant::now();
    regent(&[&["up"], &BACKUP[..]].concat())?;
    let took = begun.elapsed();
    read_it(&servers, &[1, 2], false)?;
    reach_services(&servers, &["server2", "server3"])?;
    regent(&["kubectl", "rollout", "restart", "deployment/app"])?;
    regent(&ROLLOUT)?;
    let taints = regent(&["kubectl", "get", "nodes", "--output=jsonpath={..taints}"])?;
    expect(
        taints.is_empty(),
        format!("all take pods, as it did: {taints}"),
    )?;
    is_unchanged(&servers)?;
    has_nodes(&servers, "node/server2\nnode/server3\n")?;
    regent(&["down"])?;
    servers.end()?;
    Ok(format!("in {took:.1?}"))
}

/// A file with `changes: refused`, as an earlier `adopt` wrote it, still refuses every change. Backups work, and leave
/// nothing on the node.
pub fn adopted_cluster_is_only_described(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    let files = "find /etc/kubernetes /var/backups -type f -exec sha256sum {} + | sort";
    let before = servers.on(0, files)?;
    is_adopted(&servers, &servers.addresses().0[0])?;
    let (_, recipient) = age_key(servers.directory()?, "key.txt")?;
    let keys = format!("\nchanges: refused\nbackup: {{recipient: {recipient}}}\nname:");
    servers.edit("\nname:", &keys)?;
    servers.run("kubectl get nodes")?;
    let backup = servers.run("backup --json --out before.age")?;
    expect(backup.contains(r#""onNode":null"#), backup)?;
    has_two_more(&servers)?;
    for command in [&["up"][..], &["rotate", "ca"], &["replace", "server1"]] {
        let refused = refuses(servers.command(command)?, USAGE)?;
        expect(refused.contains("`changes: refused`"), refused)?;
    }
    let now = servers.on(0, files)?;
    expect(now == before, format!("{before} before, then {now}"))?;
    servers.edit("changes: refused\n", "")?;
    servers.end()?;
    Ok(String::new())
}
