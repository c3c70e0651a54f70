//! The whole life of an existing cluster, from adoption to an upgrade without regent.

use std::fs;
use std::time::Instant;

use regent::store::image::NodeImage;

use super::adopted::{has_two_more, reach_services};
use super::{has_nodes, is_adopted, is_of, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{PODS, ROLLOUT, note};
use crate::harness::servers::Servers;
use crate::scenarios::expect;
use crate::scenarios::migration::{none_failed, up_amid_clients};

/// The cluster's first release, the one that regent upgrades it to, and the one that kubeadm upgrades it to.
const RELEASES: [&str; 3] = ["1.32.3", "1.33.4", "1.34.3"];

/// The control-plane nodes after the first one has been replaced.
const LATER_NODES: [&str; 3] = ["server2", "server3", "server4"];

/// Succeeds on a node as kubeadm's guide describes it, which also has its peer's audit policy.
const IS_ORDINARY: &str = "
systemctl is-active containerd kubelet
command -v kubeadm kubectl crictl
test -s /etc/kubernetes/kubelet.conf
grep audit-policy-file /etc/kubernetes/manifests/kube-apiserver.yaml
test -s /etc/kubernetes/audit.yaml
test ! -e /etc/systemd/system/regent-node.service";

type Stage = (&'static str, fn(&Servers) -> Seen);

/// An edit of `cluster.yaml` is a stage of its own, so that a resumed run does not repeat it.
const STAGES: [Stage; 13] = [
    ("shop", |servers| quiet(servers.deploys_the_shop())),
    ("adopt", adopt),
    ("add-servers", |servers| quiet(has_two_more(servers))),
    ("migrate", migrate),
    ("lose-first", lose_first),
    ("replace-first", replace_first),
    ("next-release", |servers| {
        quiet(servers.edit(RELEASES[0], RELEASES[1]))
    }),
    ("upgrade", upgrade),
    ("upgraded", |servers| quiet(runs(servers, RELEASES[1]))),
    ("kubeadm-server2", |servers| by_hand(servers, 1, "apply")),
    ("kubeadm-server3", |servers| by_hand(servers, 2, "node")),
    ("kubeadm-server4", |servers| by_hand(servers, 3, "node")),
    ("take-back", take_back),
];

/// A one-node cluster with an application is adopted and gets two more control-plane nodes, with no failed request and
/// no restarted pod. It loses its first node, which is replaced. regent upgrades it, plain kubeadm upgrades it once
/// more, and `adopt` takes it back.
pub fn an_existing_cluster_is_migrated_and_upgraded(image: &NodeImage) -> Seen {
    let servers = Servers::for_kubeadm(image, &RELEASES, 4, 1)?.begin_by(&["init"])?;
    let mut seen = Vec::new();
    for (name, stage) in STAGES {
        seen.push(servers.stage(name, || stage(&servers))?);
    }
    servers.end()?;
    seen.retain(|summary| !summary.is_empty());
    Ok(seen.join("; "))
}

fn quiet(result: Result) -> Seen {
    result.map(|()| String::new())
}

fn adopt(servers: &Servers) -> Seen {
    is_adopted(servers, &servers.addresses().0[0])?;
    is_unchanged(servers)?;
    quiet(keep(servers, "adopted"))
}

/// Stores a ConfigMap that must outlive all later stages.
fn keep(servers: &Servers, name: &str) -> Result {
    note(name, |args| says(servers.command(args)?))
}

fn migrate(servers: &Servers) -> Seen {
    let before = says(servers.command(&PODS)?)?;
    let up = || up_amid_clients(servers.directory()?, |args| servers.command(args));
    let ((clients, took), visits) = servers.while_shopping(0, up)?;
    let requests = none_failed(&clients, 0)?;
    let now = says(servers.command(&PODS)?)?;
    expect(now == before, format!("the pods {before}, not {now}"))?;
    has_nodes(servers, "node/server1\nnode/server2\nnode/server3\n")?;
    for server in [1, 2] {
        servers.on(server, IS_ORDINARY)?;
        servers.shop_answers_at(server)?;
    }
    keep(servers, "migrated")?;
    Ok(format!(
        "highly available in {took:.1?}, and none of {requests} API requests and {visits} of the application failed"
    ))
}

fn lose_first(servers: &Servers) -> Seen {
    let (addresses, _) = servers.addresses();
    let (first, third, fourth) = (&addresses[0], &addresses[2], &addresses[3]);
    servers.lose(0)?;
    keep(servers, "lost")?;
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    quiet(servers.edit(&format!("{third}]"), &format!("{third}, {fourth}]")))
}

fn replace_first(servers: &Servers) -> Seen {
    let begun = Instant::now();
    servers.run("up --lost server1")?;
    let took = begun.elapsed();
    has_nodes(servers, "node/server2\nnode/server3\nnode/server4\n")?;
    servers.on(3, IS_ORDINARY)?;
    runs(servers, RELEASES[0])?;
    Ok(format!("the first node replaced in {took:.1?}"))
}

fn upgrade(servers: &Servers) -> Seen {
    let begun = Instant::now();
    servers.run("up")?;
    Ok(format!("{} in {:.1?}", RELEASES[1], begun.elapsed()))
}

fn by_hand(servers: &Servers, server: usize, verb: &str) -> Seen {
    quiet(servers.upgrades_by_hand(server, RELEASES[2], verb))
}

/// kubeadm has replaced CoreDNS's Deployment, so `up` may spread its pods again. It must leave the control plane alone.
fn take_back(servers: &Servers) -> Seen {
    const PROCESSES: &str = "pgrep --exact 'kubelet|etcd|kube-apiserver'";
    let processes = || -> Result<Vec<_>> { (1..4).map(|it| servers.on(it, PROCESSES)).collect() };
    let (before, through) = (processes()?, &servers.addresses().0[1]);
    let adopt = format!("adopt --ssh {through}");
    servers.run(&adopt)?;
    servers.run("up")?;
    let found = servers.run(&adopt)?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    let now = processes()?;
    expect(now == before, format!("processes {before:?}, not {now:?}"))?;
    let file = fs::read_to_string(servers.cluster_file()?)?;
    expect(file.contains(RELEASES[2]), file)?;
    runs(servers, RELEASES[2])?;
    Ok(format!("{} by kubeadm, and adopted again", RELEASES[2]))
}

/// Checks the cluster's release, its data and its application, and that regent has nothing to do.
fn runs(servers: &Servers, release: &str) -> Result {
    is_of(servers, release.parse()?)?;
    servers.run("kubectl get configmap adopted migrated lost")?;
    says(servers.command(&ROLLOUT)?)?;
    (1..4).try_for_each(|server| servers.shop_answers_at(server))?;
    reach_services(servers, &LATER_NODES)?;
    is_unchanged(servers)
}
