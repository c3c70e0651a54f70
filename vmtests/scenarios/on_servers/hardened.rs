//! An adopted cluster that depends on its owner's files: a key for Secrets, an audit policy and patches.

use super::{
    add_endpoint_and, add_two_more, adopt, back_up, enable_backups, reach_services,
    remove_the_first,
};
use crate::harness::prelude::*;
use crate::harness::regent::ssh_line;
use crate::harness::servers::{FIRST, FOURTH, Servers, VERSION};
use crate::scenarios::backup::FROM_BACKUP;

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

/// It also has another cluster domain and shorter node timeouts.
pub fn kubeadm_creates_a_hardened_cluster(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &[VERSION], 1, 5)?
        .set_up(|servers| servers.init(&["harden", "patch"]))
}

/// None of regent's binaries may stay on the node.
pub fn a_hardened_cluster_is_backed_up(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    servers.run("kubectl create secret generic sealed --from-literal=word=plain")?;
    servers.deploy(APP)?;
    enable_backups(servers)?;
    servers.run("up")?;
    back_up(servers)?;
    servers.put("one-node.yaml", servers.text()?)?;
    servers.on(1, "test ! -e /var/lib/regent/lent").map(drop)
}

/// The twin starts from the backup. It has the patches, reads the Secret under another key, and runs the application after
/// the migration. The real cluster is unchanged.
pub fn a_migration_is_rehearsed_with_the_clusters_data(servers: &Servers) -> Result {
    add_two_more(servers)?;
    let look = ssh_line(
        "server1",
        &format!("{OTHER_KEY} && {PATCHED} && ! {HAS_TOKEN}"),
    );
    let script = format!(
        "regent {READS} && regent {look} && regent up && regent kubectl rollout restart deployment/app && regent {ROLLOUT}"
    );
    servers.keeps_serving(&format!(
        "rehearse --budget 30s {FROM_BACKUP} {}",
        quote(&script)
    ))?;
    servers.put("cluster.yaml", servers.shell("cat one-node.yaml")?)?;
    servers.has_nodes("server1")
}

/// Checks that each of these servers' own API server can decrypt the Secret, and has the first node's patches.
fn read_the_secret(servers: &Servers, numbers: [usize; 2], has_token: bool) -> Result {
    let reads = READS.replace("kubectl", "kubectl --server https://$(hostname -i):6443");
    let script = format!(
        "{reads} && {PATCHED} && {} {HAS_TOKEN}",
        if has_token { "" } else { "!" }
    );
    numbers
        .into_iter()
        .try_for_each(|server| servers.as_admin(server, &script).map(drop))
}

/// They can also after losing the API server's manifest. Removing the encryption setting is refused.
pub fn new_nodes_can_read_the_secrets(servers: &Servers) -> Result {
    add_two_more(servers)?;
    servers.run("up")?;
    servers.on(3, LOSES_ITS_SERVER)?;
    servers.run("up")?;
    read_the_secret(servers, [2, 3], true)?;
    servers.is_unchanged()?;
    servers.edit_into(
        "plain.yaml",
        "encryption-provider-config:",
        "# encryption-provider-config:",
    )?;
    servers
        .refuses("-f plain.yaml up", USAGE, &["kubeadm.extraArgs"])
        .map(drop)
}

/// Every server is lost, and regent's record too. The backup of the single node restores the cluster on two other servers
/// behind an endpoint, with its Secret, Services and application.
pub fn a_cluster_is_restored_on_other_servers(servers: &Servers) -> Result {
    servers.workspace().once("lose-all", || {
        (1..=3).try_for_each(|server| servers.lose(server))
    })?;
    servers.shell("rm -rf \"$REGENT_STATE\"/*; cp one-node.yaml cluster.yaml")?;
    add_endpoint_and(servers, &[FOURTH, "198.18.0.25"])?;
    remove_the_first(servers)?;
    servers.run(&format!("up {FROM_BACKUP}"))?;
    read_the_secret(servers, [4, 5], false)?;
    reach_services(servers, &["server4", "server5"])?;
    servers.run("kubectl rollout restart deployment/app")?;
    servers.run(ROLLOUT)?;
    // All nodes take pods, as the lost one did.
    equal(servers.get("nodes", "..taints")?, "")?;
    servers.is_unchanged()?;
    servers.has_nodes("server4 server5")?;
    servers.run_confirmed("down").map(drop)
}
