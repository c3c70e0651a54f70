//! One node from inside: a script that only reads, and its output.

use std::collections::BTreeSet;

use jiff::Timestamp;
use tokio::time::timeout;

use super::ObserveTimeouts;
use super::certificates::{Certificate, Certificates, certificates};
use crate::certificate;
use crate::event::chain;
use crate::infra::node::{Node, NodeError};
use crate::name::ClusterName;
use crate::plan::render::backup::ID;
use crate::plan::render::haproxy::{ADMIN_SOCKET, CLUSTER_CA};
use crate::plan::{BackupPlan, NodePlan, NodeRole, Plan, PlannedFile};
use crate::reconcile::actions::etcd_data::EXISTING;
use crate::reconcile::actions::kubeadm::CUT_SHORT;
use crate::reconcile::actions::load_balancer::RUNS_AS_IT_IS;
use crate::reconcile::observe::health::servers;
use crate::reconcile::observe::state::kubeadm::KUBELET;
use crate::reconcile::observe::state::{Backups, Kubeadm, NodeObservation};

/// Prints one `key=value` a line; every key is optional. Each program that it starts costs milliseconds, on an emulated processor a tenth of a
/// second. So does a shell that reads a few thousand characters, one at a time: what a program says it takes whole.
const BASE: &str = r#"
[ -s /var/lib/regent/configured ] && read -r mark </var/lib/regent/configured && echo "configured=$mark"
read -r text </proc/uptime && echo "uptime=$text"
read -r text </proc/1/stat && echo "init=$text"
date +now=%s.%N
"#;

/// Follows [`CUT_SHORT`]. A container counts while its first process lives: containerd may notice later that it was killed.
const KUBERNETES: &str = r#"
found() {
for file; do
case $cut in *" $file "*) echo emptied=yes; continue ;; esac
if [ -s "$file" ]; then echo "file=$file"; elif [ -f "$file" ]; then echo emptied=yes; fi
done
}
found /var/lib/kubelet/config.yaml $pem
if cd /etc/kubernetes 2>/dev/null; then
found *.conf manifests/*.yaml pki/*.key pki/*.crt pki/*.pub pki/etcd/*.key pki/etcd/*.crt
said=$(grep -Ho -e '^ *server: .*' -e client-certificate-data: -e --initial-cluster-state=existing admin.conf super-admin.conf kubelet.conf manifests/etcd.yaml 2>/dev/null)
echo "$said"
case $said in
*kubelet.conf:client-certificate-data:*) openssl x509 -noout -checkend 0 -in $pem >/dev/null 2>&1 && echo pinned=yes ;;
esac
for ca in etcd/ca ca; do
[ -s pki/next/$ca.crt ] && cmp -s pki/next/$ca.crt pki/$ca.crt && echo rotating=yes && break
done
fi
for file in /var/lib/etcd/member/wal/*.wal; do [ -e "$file" ] && echo data=yes && break; done
for task in /run/containerd/io.containerd.runtime.v2.task/k8s.io/*; do
pid=self
read -r pid 2>/dev/null <"$task/init.pid" || :
[ -d "$task" ] && [ -e "/proc/$pid" ] && echo "task=${task##*/}"
done
set -- $(systemctl is-active regent-kubeadm kubelet containerd regent-backup)
echo "units=$*"
echo '--- certificates'
cd /etc/kubernetes/pki 2>/dev/null && sed -sn -e 1F -e '/BEGIN CERT/,/END CERT/p' -e '0,/client-certificate-data/s/^ *client-certificate-data: //p' ca.crt front-proxy-ca.crt etcd/ca.crt apiserver.crt apiserver-etcd-client.crt apiserver-kubelet-client.crt front-proxy-client.crt etcd/healthcheck-client.crt etcd/peer.crt etcd/server.crt $pem ../admin.conf ../super-admin.conf ../controller-manager.conf ../scheduler.conf 2>/dev/null
"#;

/// Costs a program more. Where containerd is down `ctr` would wait for ten seconds, and all of the node count as silent.
fn images(patience: ObserveTimeouts) -> String {
    let wait = patience.node / 2;
    format!(
        r#"
for mark in /var/lib/regent/images/*; do [ -e "$mark" ] && echo "archive=${{mark##*/}}"; done
for name in $(ctr --connect-timeout {}ms --namespace k8s.io images list --quiet 2>/dev/null); do echo "image=$name"; done
"#,
        wait.as_millis()
    )
}

/// The newest backup. Costs a few programs. Where backups go to another machine that is gone, none is seen, and the node is no more silent for
/// it.
fn backups(plan: &BackupPlan, cluster: &ClusterName) -> String {
    format!(
        r#"
{ID}backup=$(timeout -s KILL 1 sh -c 'for backup in {}/{cluster}-$1-????????T??????Z.age; do :; done; echo "$backup"' - $id)
echo "backup=${{backup##*/}}"
"#,
        plan.to
    )
}

/// What its API server shows an etcd that existed before.
const ETCD_CLIENT: &str = r#"
client=/etc/kubernetes/pki/apiserver-etcd-client.crt
[ -s $client ] && echo "client=$(sha256sum $client)"
"#;

/// What runs on a load balancer, and whether it has the endpoint's address.
fn balancer(plan: &Plan) -> String {
    let endpoint = plan.network.endpoint;
    format!(
        r#"
{RUNS_AS_IT_IS}
[ -n "$(ip -o -4 address show to {endpoint})" ] && echo endpoint=yes
runs haproxy keepalived && echo "balancing=$(tr '\n' , <{CLUSTER_CA})"
said=$(socat -t2 - UNIX-CONNECT:{ADMIN_SOCKET} 2>/dev/null <<END
show stat -1 4 -1
END
)
IFS='
'
for line in $said; do echo "servers=$line"; done
unset IFS
"#
    )
}

/// Looks at a node; why it is taken for silent otherwise.
pub(in crate::reconcile) async fn at(
    session: &Node,
    node: &NodePlan,
    plan: &Plan,
    patience: ObserveTimeouts,
) -> Result<NodeObservation, String> {
    let paths: Vec<_> = node.files.iter().map(|file| file.path.as_str()).collect();
    // Paths that can be written to a node need no quotes.
    let files = format!("sha256sum {} 2>/dev/null\n", paths.join(" "));
    let mut script = format!("set +e\n{BASE}{files}");
    if node.joins() && !plan.images.is_empty() {
        script.push_str(&images(patience));
    }
    if let (Some(backup), NodeRole::ControlPlane) = (&plan.backup, node.role) {
        script.push_str(&backups(backup, &plan.cluster));
    }
    if node.balances() {
        script.push_str(&balancer(plan));
    }
    if let Some(host) = plan.called_host().filter(|_| node.adopted) {
        script.push_str(&format!(
            "echo \"place=$(timeout 2 getent ahostsv4 {host} | sed -n '1s/ .*//p')\"\n"
        ));
    }
    if node.role != NodeRole::LoadBalancer {
        script.push_str(CUT_SHORT);
    }
    match node.role {
        NodeRole::LoadBalancer => {}
        // What that etcd's clients show nobody here renews, nor its CA.
        NodeRole::ControlPlane if plan.existing_etcd.is_some() => {
            script.push_str(ETCD_CLIENT);
            let own = KUBERNETES.replace(" apiserver-etcd-client.crt", "");
            script.push_str(&own.replace(" etcd/ca.crt", ""));
        }
        NodeRole::Etcd | NodeRole::ControlPlane | NodeRole::Worker => script.push_str(KUBERNETES),
    }
    script.push_str("exit 0\n");
    let look = session.script(script).deadline(patience.node).run();
    let heard = match node.machine {
        None => patience.heard(node.address, patience.node, look).await,
        // What lives there does not show in its kernel's answers, which a firewall may hold back.
        Some(_) => timeout(patience.node, look).await.ok(),
    };
    match heard {
        Some(Ok(text)) => Ok(read(&text, node, Timestamp::now())),
        // The script, and what it had printed, say nothing to a user.
        Some(Err(NodeError::Command(error))) => Err(format!("a look at it {}", error.failure)),
        Some(Err(error)) => Err(chain(&error)),
        None => Err("no answer".to_owned()),
    }
}

/// etcd's static pod.
const POD: &str = "manifests/etcd.yaml";

fn read(text: &str, node: &NodePlan, clock: Timestamp) -> NodeObservation {
    let (values, pem) = text.split_once("--- certificates\n").unwrap_or((text, ""));
    let value = |key: &str| {
        values
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
    };
    let word = |key: &str| Some(value(key)?.split_whitespace().next()?.to_owned());
    // `HASH  PATH`, as `sha256sum` prints it.
    let hash = |file: &PlannedFile| {
        let of_it = |line: &str| {
            Some(
                line.strip_suffix(file.path.as_str())?
                    .strip_suffix("  ")?
                    .to_owned(),
            )
        };
        (
            file.path.clone(),
            values.lines().find_map(of_it).unwrap_or_default(),
        )
    };
    let mut units = value("units").unwrap_or_default().split_whitespace();
    let mut active = || matches!(units.next(), Some("active" | "activating"));
    let [busy, kubelet, runtime] = [active(), active(), active()];
    let backup_failed = units.next() == Some("failed");
    let now = value("now").and_then(seconds);
    let all = |key: &'static str| {
        let lines = values.lines();
        lines.filter_map(move |line| Some(line.strip_prefix(key)?.strip_prefix('=')?.to_owned()))
    };
    // `FILE:    server: URL`, as `grep` prints it; the first of a file counts.
    let server = |line: &str| {
        let (file, named) = line.split_once(':')?;
        let server = named.trim_start().strip_prefix("server: ")?;
        // A control-plane node's kubelet has its own API server, and what else a worker has is somebody's copy.
        let counts = (node.role == NodeRole::ControlPlane) != (file == "kubelet.conf");
        counts.then(|| (file.to_owned(), server.trim().to_owned()))
    };
    // `FILE:--initial-cluster-state=existing`.
    let existing = values
        .lines()
        .any(|line| line.starts_with(POD) && line.ends_with(EXISTING));
    // Its name is the pattern where there is none.
    let backup = value("backup");
    let files: BTreeSet<_> = all("file").collect();
    // regent's starts only with its configuration: somebody has removed that since, and maybe all else.
    let robbed = kubelet && node.joins() && !node.adopted && !files.contains(KUBELET);
    let Certificates {
        authorities,
        others,
    } = certificates(pem, node.role);
    let ends = |all: Vec<Certificate>| {
        let all = all.into_iter();
        all.map(|one| (one.subject, one.end)).collect()
    };
    NodeObservation {
        configured: word("configured"),
        files: node.files.iter().map(hash).collect(),
        ca: certificate::fingerprint(of_file(pem, "ca.crt").as_bytes()),
        rotating: value("rotating").is_some(),
        pinned: value("pinned").is_some(),
        etcd_client: word("client"),
        kubeadm: Kubeadm {
            busy,
            data: value("data").is_some(),
            // Of somebody else's the static pod stays as kubeadm has made it.
            founds: files.contains(POD) && !existing && !node.adopted,
            files,
            emptied: value("emptied").is_some() || robbed,
        },
        // Without its runtime it can do nothing.
        kubelet: kubelet && runtime,
        containers: all("task").collect(),
        archives: all("archive").collect(),
        images: all("image").collect(),
        // The CA's lines, by commas.
        balancing: value("balancing")
            .and_then(|pem| certificate::fingerprint(pem.replace(',', "\n").as_bytes())),
        endpoint: value("endpoint").is_some(),
        servers: servers(&all("servers").collect::<Vec<_>>().join("\n")),
        booted: now.and_then(|now| booted(now, value("uptime")?, value("init")?)),
        now,
        past: now.map(|now| now.min(clock)),
        backups: Backups {
            newest: backup
                .filter(|name| !name.is_empty() && !name.contains('?'))
                .map(str::to_owned),
            failed: backup.is_some() && backup_failed,
        },
        kubeconfigs: values.lines().rev().filter_map(server).collect(),
        place: value("place").and_then(|place| place.parse().ok()),
        sans: others.iter().find_map(|one| one.sans.clone()),
        certificates: ends(others),
        authorities: ends(authorities),
    }
}

/// What was read of the certificates' file with this name, which stands before it. The name has a dot, and what is read has none.
fn of_file(text: &str, name: &str) -> String {
    let lines = text.lines().skip_while(|line| *line != name).skip(1);
    let lines: Vec<_> = lines.take_while(|line| !line.contains('.')).collect();
    lines.join("\n")
}

fn seconds(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let nanoseconds = fraction.get(..9).unwrap_or(fraction).parse().ok()?;
    Timestamp::new(whole.parse().ok()?, nanoseconds).ok()
}

/// When the first process began. Of a container that is not when its kernel did, and `/proc/uptime` is its kernel's; the
/// 22nd value of a process's `stat` counts from the same moment, in hundredths.
fn booted(now: Timestamp, uptime: &str, init: &str) -> Option<Timestamp> {
    let uptime: f64 = uptime.split_whitespace().next()?.parse().ok()?;
    // The second value is a name in parentheses, which may have spaces.
    let (_, values) = init.rsplit_once(')')?;
    let started: f64 = values.split_whitespace().nth(19)?.parse().ok()?;
    let age = (uptime - started / 100.0).max(0.0);
    now.checked_sub(jiff::SignedDuration::try_from_secs_f64(age).ok()?)
        .ok()
}

#[cfg(test)]
mod tests;
