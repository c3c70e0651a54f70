//! Damages nodes of the default cluster by hand, and checks that one `up` repairs them without data loss.

use crate::harness::prelude::*;
use crate::scenarios::causes::{finding, paste};
use crate::scenarios::settings::node_uids;

/// Makes a node's API server certificate expire in ten days.
pub const SOON: &str = "
    cd /etc/kubernetes/pki
    openssl x509 -in apiserver.crt -CA ca.crt -CAkey ca.key -days 10 -out /run/soon.crt 2>/dev/null
    cat /run/soon.crt >apiserver.crt";

/// Defines `end CERTIFICATE AUTHORITY`, which re-signs a certificate with a validity period in the past.
pub const END: &str = "
    end() {
        openssl x509 -in \"$1\" -CA \"$2.crt\" -CAkey \"$2.key\" \
            -not_before 20250101000000Z -not_after 20250102000000Z -out /run/ended.crt 2>/dev/null
        cat /run/ended.crt >\"$1\"
    }
    cd /etc/kubernetes/pki";

/// Stores a ConfigMap, does the damage, and runs one `up`. The cluster must then be healthy and have the ConfigMap.
#[track_caller]
fn is_repaired(lab: &Lab, name: &str, damage: impl FnOnce() -> Result) -> Result {
    lab.store(name)?;
    damage()?;
    lab.up_changes_it()?;
    // `status` gives etcd 0.7 s, then 2 s, and a busy machine sometimes needs longer.
    eventually_within(Duration::from_secs(30), || {
        lacks(&lab.status()?["checks"], r#""missing":""#)
    })?;
    lab.has_stored(name)
}

/// Damages essential files and services on every node, and deletes kube-proxy's DaemonSet.
pub fn damage_on_every_node_is_repaired(lab: &Lab) -> Result {
    const DAMAGE: [(&str, &str); 6] = [
        ("lb1", "echo nonsense >/etc/haproxy/haproxy.cfg"),
        (
            "m1",
            "cd /etc/kubernetes; : >admin.conf; rm pki/etcd/peer.key pki/sa.pub",
        ),
        (
            "m2",
            "cd /etc/kubernetes; rm pki/apiserver.crt manifests/kube-scheduler.yaml; : >/etc/hosts; \
             rm /var/lib/kubelet/pki/*; systemctl restart kubelet; systemctl stop regent-api-proxy.socket",
        ),
        (
            "m3",
            "truncate -s 300 /etc/kubernetes/controller-manager.conf; systemctl disable --quiet --now kubelet; \
             systemctl stop containerd",
        ),
        ("w1", "rm -rf /etc/kubernetes; rm /etc/cni/net.d/*"),
        (
            "w2",
            "rm /var/lib/kubelet/config.yaml; systemctl restart kubelet",
        ),
    ];
    is_repaired(lab, "damage", || {
        lab.run("kubectl delete daemonset kube-proxy --namespace kube-system")?;
        DAMAGE
            .into_iter()
            .try_for_each(|(node, script)| lab.ssh(node, script).map(drop))
    })
}

/// A node loses all of regent's marker files, then its power. `up` must judge it by its etcd and kubeadm state.
pub fn lost_markers_keep_the_ca_and_the_data(lab: &Lab) -> Result {
    let identity = || {
        lab.ssh(
            "m1",
            "sha256sum /etc/kubernetes/pki/ca.crt; stat --format %i /var/lib/etcd/member",
        )
    };
    let before = identity()?;
    is_repaired(lab, "markers", || {
        lab.ssh("m1", "rm -rf /var/lib/regent/*; sync")?;
        lab.run("node power-cut m1").map(drop)
    })?;
    equal(identity()?, before)
}

/// A worker and a control-plane node are reset and deleted, and another worker only loses its Node.
pub fn reset_and_deleted_nodes_rejoin(lab: &Lab) -> Result {
    is_repaired(lab, "reset", || {
        lab.ssh("w1", "kubeadm reset --force")?;
        lab.ssh("m3", "kubeadm reset --force")?;
        lab.run("kubectl delete node w1 w2 m3").map(drop)
    })
}

pub fn a_removed_member_rejoins(lab: &Lab) -> Result {
    const MEMBER: &str = "
        cd /etc/kubernetes/pki/etcd
        ctl=\"etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key\"
        id=$($ctl member list | grep ' m2,' | cut -d, -f1)
        $ctl member remove \"$id\"";
    is_repaired(lab, "member", || lab.ssh("m1", MEMBER).map(drop))
}

/// CoreDNS is scaled to zero, and loses its Service and ConfigMap. A user's edits to kubeadm's other objects are kept.
pub fn deleted_dns_comes_back(lab: &Lab) -> Result {
    is_repaired(lab, "dns", || {
        lab.run("kubectl -n kube-system annotate configmap kube-proxy edited=yes")?;
        lab.run("kubectl -n kube-system scale deployment coredns --replicas=0")?;
        lab.run("kubectl -n kube-system delete service/kube-dns configmap/coredns")
            .map(drop)
    })?;
    equal(
        lab.get(
            "-n kube-system configmap kube-proxy",
            ".metadata.annotations.edited",
        )?,
        "yes",
    )
}

/// Certificates have expired on a control-plane node and on a worker, and expire soon on the others.
pub fn expired_certificates_are_renewed(lab: &Lab) -> Result {
    const PEM: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";
    is_repaired(lab, "expired", || {
        lab.ssh(
            "m2",
            &format!("{END}\nend apiserver.crt ca\nend front-proxy-client.crt front-proxy-ca"),
        )?;
        // A worker has no CA key, so sign its certificate on m2.
        let certificate = lab.ssh("w1", &format!("openssl x509 -in {PEM}"))?;
        let expire = format!(
            "{END}\necho '{certificate}' >/run/w1.crt\nend /run/w1.crt ca\ncat /run/w1.crt"
        );
        let expired = lab.ssh("m2", &expire)?;
        let install = format!(
            "key=$(openssl pkey -in {PEM})\necho '{expired}' >{PEM}\necho \"$key\" >>{PEM}"
        );
        lab.ssh("w1", &format!("{install}\nsystemctl restart kubelet"))?;
        lab.ssh("m1", SOON)
            .and_then(|_| lab.ssh("m3", SOON))
            .map(drop)
    })?;
    let lasts_100_days =
        "openssl x509 -noout -checkend 8640000 -in /etc/kubernetes/pki/apiserver.crt";
    ["m1", "m3"]
        .into_iter()
        .try_for_each(|node| lab.ssh(node, lasts_100_days).map(drop))
}

/// The old member is removed, and the node joins as a new one.
pub fn a_master_without_its_disk_rejoins(lab: &Lab) -> Result {
    is_repaired(lab, "disk", || lab.lose_disks(&["m2"]))
}

/// Every node loses power. `up` must not succeed until the cluster is really up.
pub fn status_from_before_a_power_cut_is_not_trusted(lab: &Lab) -> Result {
    let cut = |node| lab.run(&format!("node power-cut {node}")).map(drop);
    is_repaired(lab, "stale", || {
        ["lb1", "lb2", "m1", "m2", "m3", "w1", "w2"]
            .into_iter()
            .try_for_each(cut)
    })
}

/// A killed control-plane node restarts from its disk, and rejoins the load balancer and etcd's quorum without an `up`.
pub fn a_killed_node_comes_back(lab: &Lab) -> Result {
    lab.run("node kill m2")?;
    // The node lease is renewed every 10 s. With fast tuning, the node becomes NotReady after 20 s without a renewal.
    eventually(|| equal(lab.status_of("m2", "ready")?, false))?;
    lab.run("node start m2")?;
    lab.is_healthy()?;
    // A pod can start 10 s late if its cgroups are removed while kubelet creates them.
    let removed = "journalctl -b -u kubelet -o cat | grep 'devices/kubepods.*no such file' || true";
    equal(lab.ssh("m2", removed)?, "")
}

/// `up` stops kubelet while it restores a static pod's kubeconfig, and is killed just then.
pub fn kubelet_returns_after_a_killed_repair(lab: &Lab) -> Result {
    const AWAIT_STOP: &str =
        "timeout 60 sh -c 'while systemctl is-active -q kubelet; do sleep 0.05; done'";
    const IS_BACK: &str = "test -f /etc/kubernetes/scheduler.conf; systemctl is-active kubelet";
    lab.ssh("m1", "rm /etc/kubernetes/scheduler.conf")?;
    let up = Background::start(lab.command("up")?)?;
    lab.ssh("m1", AWAIT_STOP)?;
    up.kill()?;
    eventually(|| lab.ssh("m1", IS_BACK))?;
    lab.run("up").map(drop)
}

/// Raises the NOSPACE alarm, as etcd does when its quota is exhausted. etcd then rejects all writes.
pub const RAISE_ALARM: &str = r#"
cd /etc/kubernetes/pki/etcd
ask() { curl -sS --fail --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key "https://127.0.0.1:2379/v3/maintenance/$1" -d "$2"; }
member=$(ask status '{}' | sed 's/.*"member_id":"\([0-9]*\)".*/\1/')
ask alarm '{"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "'"$member"'"}'
"#;

/// Writes fail, `status` names the alarm, and `etcd defrag` clears it.
pub fn etcd_recovers_from_a_full_database(lab: &Lab) -> Result {
    lab.ssh("m1", RAISE_ALARM)?;
    lab.refuses(
        "kubectl create configmap full --request-timeout=5s",
        1,
        &["database space exceeded"],
    )?;
    contains_all(lab.status_with("")?, &["NOSPACE", " etcd defrag`"])?;
    contains(lab.run("etcd defrag")?, "1 alarm cleared")?;
    lab.store("full")
}

/// Live keys fill a small quota, so that defragmenting would free nothing. The runbook then says to raise the quota.
pub fn a_full_etcd_gets_a_larger_quota(lab: &Lab) -> Result {
    const PUT: &str = "cd /etc/kubernetes/pki/etcd
        etcd() { etcdctl --cacert ca.crt --cert peer.crt --key peer.key \"$@\" 2>&1; }
        put() { head -c 1000000 /dev/zero | tr '\\0' x | etcd put /filler/$1; }";
    const OVERWRITE: &str = "until [ $(etcd endpoint status -w fields | sed -n 's/^\"DBSize\" : //p') -gt 34000000 ]; do put 0; sleep 0.2; done";
    const FILL: &str = "for key in $(seq 100); do put $key || break; done";
    let before = node_uids(lab)?;
    lab.append("kubeadm: {extraArgs: {etcd: {quota-backend-bytes: \"40000000\"}}}")?;
    lab.run("up")?;
    // Old revisions of one key come close to the quota.
    lab.ssh("m1", &format!("{PUT}\n{OVERWRITE}"))?;
    paste(lab, &finding(lab, &["warning ", "% of its quota"])?)?;
    lacks(lab.run("status")?, "% of its quota")?;
    contains(
        lab.ssh("m1", &format!("{PUT}\n{FILL}"))?,
        "database space exceeded",
    )?;
    eventually(|| contains(lab.status_with("")?, "NOSPACE"))?;
    lab.edit_into("small.yaml", "40000000", "20000000")?;
    lab.refuses("-f small.yaml up", FAILED, &["does not fit"])?;
    lab.edit("40000000", "400000000")?;
    lab.up_changes_it()?;
    lab.store("after-the-alarm")?;
    for node in ["m1", "m2", "m3"] {
        lab.ssh(
            node,
            "pgrep --full '^etcd .*--quota-backend-bytes=400000000'",
        )?;
    }
    let stored = lab.run("kubectl -n kube-system get configmap kubeadm-config -o=yaml")?;
    contains(stored, "400000000")?;
    equal(node_uids(lab)?, before)?;
    lab.is_healthy()?;
    lab.is_unchanged()
}
