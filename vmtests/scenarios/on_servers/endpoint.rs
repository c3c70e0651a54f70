//! An adopted control plane whose endpoint is its first node's address, a single point of failure.

use super::defects::up_with_steps;
use super::{PROCESSES, doctor_names, findings};
use crate::harness::prelude::*;
use crate::harness::servers::{ENDPOINT, FIRST, FOURTH, Servers, THIRD, VERSION};
use crate::harness::verdicts::{has, longest_outage};

pub fn kubeadm_creates_three_masters_behind_the_first(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &[VERSION], 3, 4)?.set_up(|servers| {
        servers.init(&[&format!("endpoint {FIRST}:6443"), "nftables"])?;
        servers.join(2, "invite")?;
        servers.join(3, "invite")
    })
}

/// The other two nodes cannot take over, so the twin is out for as long as the node is lost. The real node runs on.
pub fn a_rehearsal_shows_the_single_point_of_failure(servers: &Servers) -> Result {
    servers.run(&format!("adopt --ssh {FIRST}"))?;
    servers.refuses("rehearse --target any-worker", USAGE, &["has no worker"])?;
    let before = servers.on(1, PROCESSES)?;
    let verdict = servers.verdict("rehearse --target server1 --hold 20")?;
    expect(
        verdict["verdict"] == "fail" && longest_outage(&verdict) >= 20.0,
        &verdict["reasons"],
    )?;
    has(&verdict["ledger"], &json!({"lost": 0}))?;
    equal(servers.on(1, PROCESSES)?, before)?;
    servers.forget_the_cluster()
}

/// One of three Nodes was deleted, but its etcd member was not. `up` keeps the member while it runs, and removes it once its
/// server is gone.
pub fn a_member_without_a_node_is_removed_once_it_is_dead(servers: &Servers) -> Result {
    servers.on(
        3,
        "systemctl stop kubelet; pkill --exact 'kube-(apiserver|controller|scheduler)'",
    )?;
    servers.as_admin(1, "kubectl delete node server3; kubectl delete pods --all-namespaces --force --field-selector spec.nodeName=server3")?;
    servers.run(&format!("adopt --ssh {FIRST}"))?;
    servers.refuses("up", FAILED, &["its etcd member still listens"])?;
    servers.lose(3)?;
    doctor_names(
        servers,
        &[
            &format!("etcd still lists a member at {THIRD}"),
            "step `forget member`",
        ],
    )?;
    contains(up_with_steps(servers)?, "server3: forget member done")?;
    servers.is_unchanged()
}

/// The cluster gets a third node again, and a virtual IP as its endpoint.
pub fn the_endpoint_moves_off_the_first_node(servers: &Servers) -> Result {
    let finding = format!("{FIRST}:6443 is server1's own address");
    contains(findings(servers)?, &finding)?;
    servers.edit("  endpoint: none\n", &format!("  machines: [{FOURTH}]\n"))?;
    servers.edit(
        &format!("  address: \"{FIRST}\"\n"),
        &format!("  on: controlPlane\n  address: {ENDPOINT}\n"),
    )?;
    servers.run("up")?;
    lacks(findings(servers)?, &finding)?;
    // No kubeconfig may still use the old address, except where the first node refers to itself.
    let users = format!(
        "grep -rl 'server: https://{FIRST}:6443' /etc/kubernetes | grep -v -e controller-manager -e scheduler || true"
    );
    equal(
        servers
            .on(1, &users)?
            .replace("/etc/kubernetes/kubelet.conf\n", ""),
        "",
    )?;
    equal(servers.on(2, &users)? + &servers.on(4, &users)?, "")
}
