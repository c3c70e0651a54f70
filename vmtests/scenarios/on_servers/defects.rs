//! Common defects of existing clusters, which regent must report and repair, and the loss of an adopted quorum.

use super::balancer::SPREAD_IS_LOST;
use super::{add_masters, adopt, doctor_names, findings};
use crate::harness::prelude::*;
use crate::harness::servers::{FIRST, SECOND, Servers, THIRD};
use crate::scenarios::recovery::END;

/// For the first control-plane node. It deletes the Secret from `--upload-certs`, adds the etcd member that a failed join of
/// the third server would leave, and deletes two kubeconfigs. The scheduler then restarts, and containerd creates a directory
/// in the place of its kubeconfig.
const ON_FIRST: &str = "
kubectl --namespace kube-system delete secret kubeadm-certs
cd /etc/kubernetes/pki/etcd
kubectl --namespace kube-system exec etcd-server1 -- etcdctl --cacert $PWD/ca.crt --cert $PWD/server.crt --key $PWD/server.key \\
    member add server3 --peer-urls https://198.18.0.23:2380
rm /etc/kubernetes/scheduler.conf /etc/kubernetes/kubelet.conf
pkill --exact kube-scheduler || true
timeout 120 sh -c 'until [ -d /etc/kubernetes/scheduler.conf ]; do sleep 1; done'";

/// For the second: expires the API server's certificate and deletes `admin.conf`.
const ON_SECOND: &str = "end apiserver.crt ca; rm /etc/kubernetes/admin.conf";

/// What `regent doctor --cluster` then reports.
const DEFECTS: [&str; 7] = [
    "2 control-plane nodes tolerate no more failures than 1",
    "every CoreDNS pod is on server1",
    "reached an API server whose certificate has expired",
    "etcd still lists a member at 198.18.0.23",
    "server2 lacks admin.conf",
    "server1 lacks scheduler.conf, kubelet.conf",
    "kubeadm-certs does not exist",
];

/// The steps of `up` that repair it.
const REPAIRS: [&str; 4] = ["restore", "forget member", "join control plane", "settle"];

/// Runs `up`, listing each step. The debug log is off, because it also names steps that are skipped.
pub fn up_with_steps(servers: &Servers) -> Result<String> {
    servers.shell("REGENT_LOG=off regent up --verbose 2>&1")
}

pub fn doctor_names_seven_defects(servers: &Servers) -> Result {
    servers.workspace().once("defects", || {
        servers.as_admin(1, &format!("{SPREAD_IS_LOST}\n{ON_FIRST}"))?;
        servers.on(2, &format!("{END}\n{ON_SECOND}")).map(drop)
    })?;
    servers.forget_the_cluster()?;
    servers.refuses(
        &format!("adopt --ssh {SECOND}"),
        FAILED,
        &["no /etc/kubernetes/admin.conf"],
    )?;
    servers.run(&format!("adopt --ssh {FIRST}"))?;
    let repairs = REPAIRS.map(|step| format!("step `{step}`"));
    doctor_names(
        servers,
        &[&DEFECTS[..], &repairs.each_ref().map(String::as_str)].concat(),
    )
}

/// The first node's etcd bootstrapped the cluster, and would restart if regent rewrote its static pod.
pub fn a_third_node_repairs_every_defect(servers: &Servers) -> Result {
    let untouched = || -> Result<_> {
        Ok([
            servers.on(1, "sha256sum /etc/kubernetes/manifests/etcd.yaml")?,
            servers.on(2, "sha256sum /var/lib/kubelet/config.yaml")?,
        ])
    };
    let before = untouched()?;
    add_masters(servers, &[THIRD])?;
    contains_all(up_with_steps(servers)?, &REPAIRS)?;
    let findings = findings(servers)?;
    contains(&findings, "DNS")?;
    DEFECTS
        .into_iter()
        .chain(["missing"])
        .try_for_each(|defect| lacks(&findings, defect))?;
    servers.on(
        1,
        "grep -q server: /etc/kubernetes/scheduler.conf; test -s /etc/kubernetes/kubelet.conf",
    )?;
    servers.on(2, "test -s /etc/kubernetes/admin.conf")?;
    equal(untouched()?, before)
}

/// The third node leaves again. One of the two adopted servers is then permanently lost, and etcd's quorum with it. The cluster
/// recovers with its data, although the survivor has no etcd tools.
pub fn an_adopted_quorum_is_restored(servers: &Servers) -> Result {
    servers.edit(&format!("  machines: [{THIRD}]\n"), "")?;
    servers.run("up")?;
    go_on_alone(servers, || Ok(()))
}

/// The surviving member has restarted, and so answers no client. regent gives up no member until the survivor itself confirms
/// that it has no quorum.
pub fn a_silent_last_member_is_asked_first(servers: &Servers) -> Result {
    /// Restarts etcd with its metrics on the server's address, as for Prometheus. Then removes `curl` from the server.
    const CANNOT_BE_ASKED: &str = r#"
pod=/etc/kubernetes/manifests/etcd.yaml
sed -i -e '/--listen-metrics-urls=/s/127.0.0.1/ADDRESS/' -e 's/host: 127.0.0.1/host: ADDRESS/' $pod
curl -sSf -o /dev/null --max-time 2 --retry 120 --retry-delay 1 --retry-all-errors http://ADDRESS:2381/metrics
mv /usr/bin/curl /usr/bin/curl.away"#;
    adopt(servers, FIRST)?;
    go_on_alone(servers, || {
        servers.on(1, &CANNOT_BE_ASKED.replace("ADDRESS", FIRST))?;
        servers.refuses(
            "up --lost server2",
            FAILED,
            &["etcd on server1 may have a quorum"],
        )?;
        servers
            .on(1, "mv /usr/bin/curl.away /usr/bin/curl")
            .map(drop)
    })
}

fn go_on_alone(servers: &Servers, after_the_loss: impl FnOnce() -> Result) -> Result {
    /// Simulates the `mv` of Debian 12 and Ubuntu 24.04, which lacks `--exchange`.
    const OLDER_MV: &str = r#"
printf '%s\n' '#!/bin/sh' '[ "$1" != --exchange ] && exec /usr/bin/mv "$@"' >/usr/local/bin/mv
chmod +x /usr/local/bin/mv"#;
    servers.store("kept")?;
    servers.refuses("restore", FAILED, &["etcd has a quorum"])?;
    servers.on(1, OLDER_MV)?;
    servers.lose(2)?;
    servers.edit(&format!("    server2: \"{SECOND}\"\n"), "")?;
    after_the_loss()?;
    servers.run("up --lost server2")?;
    servers.has_nodes("server1")?;
    servers.run("kubectl delete configmap kept")?;
    servers
        .on(
            1,
            "cd /var/lib/regent; test ! -e lent; test -s before-restore-*/member/snap/db",
        )
        .map(drop)
}
