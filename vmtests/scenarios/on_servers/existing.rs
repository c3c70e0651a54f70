//! The whole life of an existing cluster, from adoption to an upgrade without regent.

use super::faults::faults_inside_end_by_themselves;
use super::{
    PROCESSES, add_two_more, adopt, findings, is_of, reach_services, remove_the_first, survives,
    under_load,
};
use crate::harness::prelude::*;
use crate::harness::regent::RECOVERED;
use crate::harness::servers::{ENDPOINT, FIRST, FOURTH, SECOND, Servers, THIRD};
use crate::harness::verdicts::{entry, is_at_worst_slow, no_request_failed};

/// The cluster's first release, the one that regent upgrades it to, and the one that kubeadm upgrades it to.
const RELEASES: [&str; 3] = ["1.32.3", "1.33.4", "1.34.3"];

/// Succeeds on a node as kubeadm's guide describes it, which also has its peer's audit policy.
const IS_ORDINARY: &str = "
systemctl is-active containerd kubelet
command -v kubeadm kubectl crictl
test -s /etc/kubernetes/kubelet.conf
grep audit-policy-file /etc/kubernetes/manifests/kube-apiserver.yaml
test -s /etc/kubernetes/audit.yaml
test ! -e /etc/systemd/system/regent-node.service";

/// Adds a flag to the scheduler's static pod by hand.
const BY_HAND: &str = "
sed -i '/- kube-scheduler$/a\\    - --profiling=false' /etc/kubernetes/manifests/kube-scheduler.yaml
export KUBECONFIG=/etc/kubernetes/admin.conf
until kubectl --namespace kube-system get pod kube-scheduler-server1 --output yaml | grep -q -e --profiling=false; do sleep 0.2; done
kubectl --namespace kube-system wait --for condition=Ready --timeout 90s pod/kube-scheduler-server1
";

/// Sets variables for every login, as an owner might: a proxy that reaches no node, and an etcdctl endpoint.
const OWN_VARIABLES: &str = "printf '%s\\n' http_proxy=http://127.0.0.1:9 https_proxy=http://127.0.0.1:9 \
    ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 >/etc/environment";

/// Sets `TAR_OPTIONS` for every login on a new server. If regent inherited it, the node's files would be unpacked without
/// the binaries.
const OWN_TAR: &str = "echo TAR_OPTIONS=--exclude=bin >/etc/environment";

/// The rule with which the switch keeps the servers from its registry.
const NO_REGISTRY: &str = "INPUT --source 198.18.0.16/28 -p tcp --dport 5000 -j DROP";

/// The line of `cluster.yaml` that `adopt` writes, and the one that it proposes.
pub const TUNINGS: [&str; 2] = ["\n  tuning: kubeadm-docs\n", "\n  tuning: fast\n"];

/// One node without an endpoint, with an application that has a volume and a disruption budget. The registry is then gone.
pub fn kubeadm_creates_a_cluster_with_a_shop(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &RELEASES, 1, 4)?.set_up(|servers| {
        servers.init(&[])?;
        servers.on(1, &format!("{BY_HAND}\n{OWN_VARIABLES}"))?;
        servers.on(3, OWN_TAR)?;
        servers.deploy_the_shop()?;
        servers
            .shell(&format!("iptables --insert {NO_REGISTRY}"))
            .map(drop)
    })
}

/// A comment in `cluster.yaml` names the manual flag, which new nodes copy from their peers.
pub fn an_existing_cluster_is_adopted(servers: &Servers) -> Result {
    let first = servers.run_verbosely(&format!("adopt --ssh {FIRST}"))?;
    contains(first, "and run `regent doctor --cluster`")?;
    adopt(servers, FIRST)?;
    contains_all(
        servers.text()?,
        &[
            "#   - kube-scheduler: the flag --profiling",
            "#   - apiServer.extraVolumes\n#\n",
        ],
    )?;
    servers.is_unchanged()?;
    servers.refuses(
        "verify --during true",
        USAGE,
        &["--i-know-this-is existing"],
    )?;
    servers.store("adopted")
}

/// A single-member etcd works with its peer port blocked. `up` must report that before it puts anything on the new servers.
pub fn a_closed_peer_port_stops_the_migration(servers: &Servers) -> Result {
    let rule = |verb| {
        servers.on(
            1,
            &format!("iptables {verb} INPUT -i eth0 -p tcp --dport 2380 -j DROP"),
        )
    };
    add_two_more(servers)?;
    rule("--insert")?;
    let refusal = servers.refuses("up", LACKING, &[]);
    rule("--delete")?;
    let refusal = refusal?;
    expect(refusal.matches("on port 2380").count() == 2, refusal)?;
    servers.on(2, "test ! -e /var/lib/regent-node").map(drop)
}

/// One message names both servers, and nothing has changed.
pub fn an_image_without_a_source_stops_the_migration(servers: &Servers) -> Result {
    const PAUSE: &str = "registry.k8s.io/pause:3.10.1";
    let rename = |from, to| {
        servers.on(
            1,
            &format!("ctr -n k8s.io images tag {from} {to}; ctr -n k8s.io images remove {from}"),
        )
    };
    rename(PAUSE, "own.example/pause:1")?;
    let cause = format!("server2, server3: cannot get {PAUSE}: ");
    let refusals = ["up --dry-run", "up"].map(|line| servers.refuses(line, FAILED, &[&cause]));
    rename("own.example/pause:1", PAUSE)?;
    let [foreseen, refusal] = refusals;
    equal(foreseen.and(refusal)?.matches(PAUSE).count(), 1)?;
    servers.on(2, "test ! -e /var/lib/regent-node").map(drop)
}

/// The endpoint has moved to the new servers, which have not joined yet.
pub fn an_unfinished_migration_is_rolled_back(servers: &Servers) -> Result {
    let pods = servers.run(PODS)?;
    servers.dies_at("up", "endpoint/after")?;
    servers.run("rollback")?;
    lacks(
        servers.run("kubectl -n kube-system get configmap kubeadm-config kube-proxy -o yaml")?,
        ENDPOINT,
    )?;
    servers.on(2, "test ! -e /var/lib/regent-node")?;
    equal(servers.run(PODS)?, pods)
}

/// No request to the API or the application fails, no controller loses its Lease, and no pod restarts.
pub fn an_existing_cluster_is_migrated_under_load(servers: &Servers) -> Result {
    contains(servers.text()?, "FREE-ADDRESS, tuning: fast}")?;
    servers
        .workspace()
        .once("tuning", || servers.edit(TUNINGS[0], TUNINGS[1]))?;
    let pods = servers.run(PODS)?;
    let verdict =
        servers.while_shopping(1, || servers.keeps_serving(&under_load(servers, "up")?))?;
    is_at_worst_slow(&verdict)?;
    no_request_failed(&verdict, 0)?;
    let without_leader = &verdict["client_go"]["elections"][0]["length_ms"];
    equal(without_leader.as_f64(), Some(0.0))?;
    equal(servers.run(PODS)?, pods)?;
    servers.store("migrated")?;
    for server in [2, 3] {
        servers.on(server, IS_ORDINARY)?;
    }
    runs(servers, RELEASES[0], [1, 2, 3])
}

/// The same without load, for a benchmark.
pub fn the_cluster_is_adopted_and_migrated(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    add_two_more(servers)?;
    servers.edit(TUNINGS[0], TUNINGS[1])?;
    servers.up_changes_it()
}

pub fn the_adopted_node_is_protected(servers: &Servers) -> Result {
    servers.refuses("down", FAILED, &["this would remove server2, server3 from"])?;
    servers.refuses("replace server1", FAILED, &["this is an adopted node"])?;
    servers
        .refuses(
            &servers.confirmed("node stop server1")?,
            FAILED,
            &["regent could not start again"],
        )
        .map(drop)
}

/// A control-plane host node loses power, while a check asks the API from a pod.
pub fn the_migrated_cluster_loses_its_etcd_leader(servers: &Servers) -> Result {
    contains(findings(servers)?, "stops writes for 1 to 2 s")?;
    let before = servers.text()?;
    servers.append(r#"checks: [{name: api, http: "https://kubernetes.default.svc/readyz", every: 1s, budget: 30s}]"#)?;
    let verdict = survives(servers, "--target etcd-leader");
    servers.put("cluster.yaml", before)?;
    equal(
        &entry(&verdict?["checks"], "name", "api")?["held"],
        &json!(true),
    )?;
    servers.is_healthy()
}

/// Its keepalived hears no peer and takes the address. Clients must not learn of that while it is cut off, and must
/// learn who keeps the address afterwards.
pub fn an_unplugged_standby_draws_no_clients(servers: &Servers) -> Result {
    let holds = |server| {
        servers.on(
            server,
            &format!("ip -o address show to {ENDPOINT} | grep ."),
        )
    };
    let standby = if holds(2).is_ok() { 3 } else { 2 };
    let neighbour = || {
        servers.shell(&format!(
            "ip neighbour show {ENDPOINT} | grep -o 'lladdr [^ ]*'"
        ))
    };
    let holder = neighbour()?;
    servers.run_confirmed(&format!("node link-down server{standby}"))?;
    let followed = eventually(|| holds(standby)).and_then(|_| neighbour());
    servers.run(&format!("node heal server{standby}"))?;
    equal(followed?, holder)?;
    servers.is_healthy()
}

/// All timers change and change back. No request to the API fails, and no pod restarts.
pub fn timers_change_in_place_under_load(servers: &Servers) -> Result {
    const COUNT: &str = "cd /etc/kubernetes/manifests
        cat etcd.yaml kube-controller-manager.yaml /var/lib/kubelet/config.yaml |
            grep -c -e election-timeout=250 -e grace-period=20s -e 'nodeLeaseDurationSeconds: 20' || true";
    servers.run(ROLLOUT)?;
    let (pods, stock) = (servers.run(PODS)?, servers.text()?);
    let short = stock
        .replace(TUNINGS[1], "\n  tuning: fastest\n")
        .replace("\npodFailover: stock\n", "\npodFailover: fast\n");
    for (file, count) in [(short, "3\n"), (stock, "0\n")] {
        servers.put("cluster.yaml", file)?;
        let verdict = servers.keeps_serving(&under_load(servers, "up")?)?;
        no_request_failed(&verdict, 0)?;
        for server in 1..=3 {
            equal(servers.on(server, COUNT)?, count)?;
        }
    }
    equal(servers.run(PODS)?, pods)?;
    servers.is_unchanged()
}

pub fn host_nodes_get_a_new_token_key(servers: &Servers) -> Result {
    equal(
        &servers.json("rotate service-account-key")?["key"],
        &json!(2),
    )?;
    servers.is_healthy()?;
    servers.is_unchanged()
}

/// One node is adopted, and regent has created two. All API servers need a volume that `cluster.yaml` cannot express.
pub fn an_existing_cluster_is_upgraded_under_load(servers: &Servers) -> Result {
    let open = || {
        servers
            .shell(&format!("iptables --delete {NO_REGISTRY}"))
            .map(drop)
    };
    servers.workspace().once("open-registry", open)?;
    servers.edit(RELEASES[0], RELEASES[1])?;
    servers.passes(&under_load(servers, "up")?)?;
    contains(
        servers.run("kubectl -n kube-system exec daemonset/kube-proxy -- kube-proxy --version")?,
        RELEASES[1],
    )?;
    runs(servers, RELEASES[1], [1, 2, 3])
}

pub fn faults_on_the_adopted_node_end_by_themselves(servers: &Servers) -> Result {
    faults_inside_end_by_themselves(servers, "server1")?;
    servers.is_healthy()
}

pub fn the_lost_first_node_is_replaced(servers: &Servers) -> Result {
    servers.workspace().once("lose-first", || servers.lose(1))?;
    servers.store("lost")?;
    remove_the_first(servers)?;
    servers.edit(&format!("{THIRD}]"), &format!("{THIRD}, {FOURTH}]"))?;
    servers.run("up --lost server1")?;
    servers.on(4, IS_ORDINARY)?;
    servers.has_stored("lost")?;
    runs(servers, RELEASES[1], [2, 3, 4])
}

pub fn plain_kubeadm_upgrades_regents_nodes(servers: &Servers) -> Result {
    /// A static pod's UID is a hash of its Go struct, so this release's kubelet recreates the pods soon after it starts.
    const HAS_RECREATED_ITS_PODS: &str = "\
        pgrep --oldest --list-name --exact 'kubelet|etcd|kube-apiserver' | grep kubelet
        kubectl --kubeconfig /etc/kubernetes/scheduler.conf get --raw /readyz";
    for (server, verb) in [(2, "apply"), (3, "node"), (4, "node")] {
        servers.workspace().once(&format!("upgrade-{server}"), || {
            servers.upgrade_by_hand(server, RELEASES[2], verb)?;
            eventually_within(RECOVERED, || servers.on(server, HAS_RECREATED_ITS_PODS)).map(drop)
        })?;
    }
    Ok(())
}

/// kubeadm has replaced CoreDNS's Deployment, so `up` may spread its pods again. It must leave the control plane alone.
pub fn adopt_takes_the_upgraded_cluster_back(servers: &Servers) -> Result {
    let processes = || {
        (2..=4)
            .map(|server| servers.on(server, PROCESSES))
            .collect::<Result<Vec<_>>>()
    };
    let (before, adopt) = (processes()?, format!("adopt --ssh {SECOND}"));
    servers.run(&adopt)?;
    servers.run("up")?;
    contains(servers.run(&adopt)?, "cluster.yaml; nothing to do")?;
    equal(processes()?, before)?;
    contains(servers.text()?, RELEASES[2])?;
    runs(servers, RELEASES[2], [2, 3, 4])
}

/// Checks the cluster's release and nodes, its data and its application, and that regent has nothing to do.
fn runs(servers: &Servers, release: &str, nodes: [usize; 3]) -> Result {
    let names = nodes.map(|number| format!("server{number}"));
    servers.has_nodes(&names.join(" "))?;
    is_of(servers, release)?;
    servers.has_stored("adopted migrated")?;
    servers.run(ROLLOUT)?;
    nodes
        .into_iter()
        .try_for_each(|server| servers.shop_answers_at(server))?;
    reach_services(servers, &names.each_ref().map(String::as_str))?;
    servers.is_unchanged()
}
