//! Adoption of one cluster that its owner changes step by step, into the setups that people run.

use super::{FILES, add_two_more, adopt, back_up, doctor_names, enable_backups, findings};
use crate::harness::prelude::*;
use crate::harness::servers::{BUSYBOX, ENDPOINT, FIRST, SECOND, Servers};

/// A file with `changes: refused`, as an earlier `adopt` wrote it, still refuses every change. Backups work, and leave
/// nothing on the node.
pub fn a_file_can_refuse_every_change(servers: &Servers) -> Result {
    let files = || servers.on(1, &format!("{FILES}; find /var/backups -type f"));
    let before = files()?;
    adopt(servers, FIRST)?;
    servers.append("changes: refused")?;
    enable_backups(servers)?;
    servers.run("kubectl get nodes")?;
    equal(back_up(servers)?.0.get("onNode"), Some(&Value::Null))?;
    add_two_more(servers)?;
    for line in ["up", "rotate ca", "replace server1"] {
        servers.refuses(line, USAGE, &["`changes: refused`"])?;
    }
    equal(files()?, before)
}

/// After a year without maintenance all certificates have expired. `adopt` changes nothing, and `up` makes the cluster
/// work again.
pub fn a_cluster_with_expired_certificates_is_revived(servers: &Servers) -> Result {
    /// Expires every certificate that kubeadm issued, and restarts the controller manager and scheduler with theirs. The
    /// API server keeps running.
    const A_YEAR_LATER: &str = "
/root/tutorial configure 'kind: ClusterConfiguration' 'certificateValidityPeriod: 1s'
kubeadm certs renew all --config /root/kubeadm.yaml
pkill --exact 'kube-(controller|scheduler)'
turns=100
while kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes; do [ $((turns -= 1)) -gt 0 ]; sleep 0.1; done";
    servers.forget_the_cluster()?;
    servers.on(1, A_YEAR_LATER)?;
    let before = servers.on(1, FILES)?;
    contains(
        servers.run(&format!("adopt --ssh {FIRST}"))?,
        "kubeadm certs renew",
    )?;
    contains(servers.text()?, "certificate expires on").and(lacks(servers.text()?, "patched"))?;
    doctor_names(
        servers,
        &[
            "certificates on server1 have expired",
            "step `renew certificates`",
        ],
    )?;
    equal(servers.on(1, FILES)?, before)?;
    servers.run("up")?;
    servers.as_admin(1, "kubectl get nodes")?;
    servers.is_unchanged()
}

/// Makes one of the changes in `any_cluster.sh`, and adopts the cluster again. `up` must change nothing, `status`, `doctor`,
/// `probe` and `backup` must work, and then `check` must hold. None of that may change a file on the node.
fn after(
    servers: &Servers,
    change: &str,
    is_restorable: bool,
    check: impl FnOnce() -> Result,
) -> Result {
    servers.workspace().once(change, || {
        servers
            .on(
                1,
                &format!(
                    "{}\n{change} {FIRST} {BUSYBOX}",
                    include_str!("any_cluster.sh")
                ),
            )
            .map(drop)
    })?;
    let before = servers.on(1, FILES)?;
    if change != "note_a_newer_patch" {
        servers.shell("rm -rf cluster.yaml cluster-patches")?;
    }
    adopt(servers, FIRST)?;
    servers.is_unchanged()?;
    contains(servers.status_with("")?, "server1")?;
    let findings = findings(servers)?;
    contains(&findings, "etcd").and(lacks(&findings, "error:"))?;
    servers.shell("regent probe --for 1s --kubeconfig $(regent kubeconfig --path)")?;

    // Without an `up`, the backup uses this machine's age.
    if !servers.text()?.contains("\nbackup: {") {
        enable_backups(servers)?;
    }
    let (result, contents) = back_up(servers)?;
    equal(&result["restorable"], &json!(is_restorable))?;
    expect(
        is_restorable || contents.contains("outside.tar: OK"),
        contents,
    )?;
    check()?;
    equal(servers.on(1, FILES)?, before)
}

fn nothing_is_ruled_out(servers: &Servers) -> Result {
    lacks(servers.text()?, "regent cannot").and(lacks(servers.text()?, "refused"))
}

pub fn restated_flags_rule_nothing_out(servers: &Servers) -> Result {
    after(servers, "restate_flags", true, || {
        nothing_is_ruled_out(servers)
    })
}

pub fn a_cluster_needs_no_kube_proxy(servers: &Servers) -> Result {
    after(servers, "delete_kube_proxy", true, || {
        nothing_is_ruled_out(servers)
    })
}

/// Writes `moved.yaml`, in which the cluster has an external load balancer and these lines in place of `endpoint: none`.
fn write_moved(servers: &Servers, lines: &str) -> Result {
    let balancer = format!("loadBalancer:\n  external: {ENDPOINT}\n");
    servers.put(
        "moved.yaml",
        servers
            .text()?
            .replace("  endpoint: none\n", lines)
            .replace("loadBalancer:\n", &balancer),
    )
}

/// `adopt` and the dry run of a migration name the DaemonSet, and the dry run's command points it at the endpoint.
pub fn a_client_that_is_pinned_to_one_server_is_named(servers: &Servers) -> Result {
    after(servers, "pin_a_daemon_set", true, || {
        let warning = format!("kube-system/cilium uses only the API server at {FIRST}");
        contains(
            printed(&servers.output(&format!("adopt --ssh {FIRST}"))?),
            &warning,
        )?;
        write_moved(servers, "")?;
        let preview = printed(&servers.output("-f moved.yaml up --dry-run")?);
        let line = preview.lines().find(|line| line.contains(&warning));
        let fix = line.and_then(|line| line.split('`').find(|part| part.starts_with("kubectl")));
        servers.as_admin(1, fix.ok_or(&*preview)?)?;
        contains(
            servers.get("-n kube-system daemonset cilium", "..env")?,
            ENDPOINT,
        )
    })
}

pub fn adopt_updates_the_version_in_an_existing_file(servers: &Servers) -> Result {
    after(servers, "note_a_newer_patch", true, || {
        contains(servers.text()?, "\nkubernetes: 1.34.99\n")
    })
}

pub fn an_etcd_outside_kubeadm_only_rules_out_new_members(servers: &Servers) -> Result {
    after(servers, "keep_etcd_outside", false, || {
        contains(servers.status_with("--json")?, ":2379\":\"leader\"")?;
        write_moved(
            servers,
            &format!("  machines: [{{address: {SECOND}, name: server2}}]\n"),
        )?;
        let cause = "cannot add control-plane nodes: etcd runs on server1 outside kubeadm";
        servers
            .refuses("-f moved.yaml up", FAILED, &[cause])
            .map(drop)
    })
}

pub fn an_old_kubernetes_rules_out_changes(servers: &Servers) -> Result {
    after(servers, "age_the_configuration", false, || {
        let is_refused = |line| {
            servers
                .refuses(
                    line,
                    FAILED,
                    &["it runs Kubernetes 1.28.15", "kubeadm upgrade"],
                )
                .map(drop)
        };
        [
            "rotate ca",
            "restore",
            &format!("{} --target=server1", super::verify(servers)?),
        ]
        .into_iter()
        .try_for_each(is_refused)
    })
}
