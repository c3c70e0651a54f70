//! Scenarios that adopt an existing kubeadm cluster and then change it.

use std::process::Stdio;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::aged::the_last_holder_stays;
use super::defects::examined;
use super::faults::faults_within_end_by_themselves;
use super::leaving::is_ended;
use super::life::is_backed_up;
use super::{has_nodes, is_adopted, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{APP, FAILED, LACKING, PODS, USAGE, at, judged, passes};
use crate::harness::runner::in_full;
use crate::harness::servers::Servers;
use crate::harness::verdicts::goes_well;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::Cost;
use crate::scenarios::migration::{MOVED, none_failed, up_amid_clients};

/// Adopts a single-node cluster from kubeadm's guide without changing it, then adds two control-plane nodes and a load
/// balancer in place.
pub fn adopted_cluster_becomes_highly_available(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    let seen = becomes_highly_available(&servers, under_load)?;
    // regent could not start a stopped server again.
    let refused = refuses(servers.command(&["node", "stop", "server1"])?, FAILED)?;
    expect(refused.contains("regent could not start again"), refused)?;
    faults_within_end_by_themselves(&servers, "server1")?;
    servers.end()?;
    Ok(seen)
}

/// The short form: the same adoption and migration, without load and without faults.
pub fn adopted_cluster_gets_two_more_nodes(image: &NodeImage) -> Seen {
    without_load(Servers::with_a_cluster(image)?)
}

/// A file from an earlier `adopt` has no key `install`, so its new nodes are containers.
pub fn adopted_cluster_gets_container_nodes(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    is_adopted(&servers, &servers.addresses().0[0])?;
    servers.edit("install: host\n", "")?;
    has_two_more(&servers)?;
    let took = timed(&servers)?;
    is_unchanged(&servers)?;
    has_nodes(&servers, "node/m1\nnode/m2\nnode/server1\n")?;
    reach_services(&servers, &["m1", "m2"])?;
    servers.end()?;
    Ok(format!("highly available in {took:.1?}"))
}

fn without_load(servers: Servers) -> Seen {
    let seen =
        becomes_highly_available(&servers, |servers| Ok(format!("{:.1?}", timed(servers)?)))?;
    servers.end()?;
    Ok(seen)
}

/// Removes the adopted first node, then reuses its server for a node that regent creates.
pub fn adopted_first_node_is_replaced(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    let moved = becomes_highly_available(&servers, amid_clients)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let (first, third) = (&addresses[0], &addresses[2]);
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    // regent cannot tell that all servers mount the directory of the shop's hostPath volume.
    let stays = refuses(servers.command(&["up"])?, USAGE)?;
    expect(stays.contains("default/shop (shop)"), stays)?;
    let left = regent(&["up", "--json", "--discard-data", "pv/shop"])?;
    expect(left.contains("rm -r /var/lib/etcd/member"), left)?;
    servers.clear_first()?;
    servers.edit(&format!("{third}]"), &format!("{third}, {first}]"))?;
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    has_nodes(&servers, "node/server1\nnode/server2\nnode/server3\n")?;
    is_ended(&servers)?;
    servers.end()?;
    Ok(format!(
        "{moved}; its first server is another node in {took:.1?}"
    ))
}

/// Rehearses the migration on a twin, for a cluster whose endpoint is a DNS name of its only control-plane node. The
/// real cluster is unchanged.
pub fn adopted_cluster_is_rehearsed_on(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_named_cluster(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let found = regent(&["adopt", "--ssh", &addresses[0]])?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    // Adopting through the API finds the same node, and so writes the same `cluster.yaml`.
    let kubeconfig = regent(&["kubeconfig", "--path"])?;
    let found = regent(&["adopt", "--kubeconfig", kubeconfig.trim()])?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    has_two_more(&servers)?;
    // Drop the endpoint's name, which would otherwise have to resolve to the new address.
    servers.edit("  name: ", "  # ")?;
    let begun = Instant::now();
    // The budget is wide because two API servers start at once, on processors that both clusters share.
    passes(|| servers.command(&["rehearse", "--json", "--budget", "30s"]))?;
    let took = begun.elapsed();
    let status = regent(&["status"])?;
    let stays = status.contains("server1") && !status.contains("server2");
    expect(stays, format!("the cluster is what it was: {status}"))?;
    servers.end()?;
    Ok(format!("{took:.1?}"))
}

/// Rehearses the loss of a node on the twin of an adopted three-node cluster.
pub fn adopted_loss_of_a_node_is_rehearsed(image: &NodeImage) -> Seen {
    const SERVERS: &str = "pgrep --exact 'etcd|kube-apiserver'";
    let servers = Servers::behind_the_first(image, 3)?;
    says(servers.command(&["adopt", "--ssh", &servers.addresses().0[0]])?)?;
    let nobody = refuses(
        servers.command(&["rehearse", "--target", "any-worker"])?,
        USAGE,
    )?;
    expect(nobody.contains("has no worker"), nobody)?;
    let before = servers.on(0, SERVERS)?;
    let rehearse = ["rehearse", "--json", "--target", "server1", "--hold", "20"];
    let verdict = judged(|| servers.command(&rehearse))?;
    // The endpoint is that node's own address, so the other two nodes cannot take over.
    let outage = Cost::of(&verdict)?.outage;
    let shown = verdict["verdict"] == "fail" && verdict["ledger"]["lost"] == 0;
    expect(
        shown && outage >= 20.0,
        format!(
            "an outage as long as the loss, not {outage} s: {}",
            verdict["reasons"]
        ),
    )?;
    expect(servers.on(0, SERVERS)? == before, "the node itself runs on")?;
    servers.end()?;
    Ok(format!("its twin is without its API for {outage:.1} s"))
}

/// Rehearses a migration on a twin that is created from the adopted cluster's backup. The application runs in the twin,
/// and the Secrets are removed.
pub fn adopted_data_is_rehearsed_on(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    is_adopted(&servers, &servers.addresses().0[0])?;
    servers.deploys(APP)?;
    regent(&["kubectl", "create", "secret", "generic", "sealed"])?;
    is_backed_up(&servers, image)?;
    has_two_more(&servers)?;
    let migrates = r#"left=$(@regent kubectl get secrets --output name) && [ -z "$left" ] && @regent up &&
        @regent kubectl rollout restart deployment/app && @regent kubectl rollout status deployment/app"#;
    let migrates = at(&servers.cluster_file()?, migrates);
    let rehearse =
        "rehearse --json --budget 30s --from before.age --identity key.txt --without-secrets";
    let rehearse: Vec<_> = rehearse.split(' ').chain([&*migrates]).collect();
    let cost = Cost::of(&goes_well(|| servers.command(&rehearse))?)?;
    has_nodes(&servers, "node/server1\n")?;
    regent(&["kubectl", "get", "secret", "sealed"])?;
    servers.end()?;
    Ok(format!("highly available in {cost}"))
}

/// Adds the second and third servers to `cluster.yaml` as control-plane nodes that are also load balancers.
pub(super) fn has_two_more(servers: &Servers) -> Result {
    has_more(servers, &servers.addresses().0[1..3])
}

/// Adds these servers to `cluster.yaml` as control-plane nodes that are also load balancers.
pub(super) fn has_more(servers: &Servers, addresses: &[String]) -> Result {
    let (_, free) = servers.addresses();
    let machines = format!("  machines: [{}]\n", addresses.join(", "));
    servers.edit("  endpoint: none\n", &machines)?;
    let balanced = format!("loadBalancer:\n  on: controlPlane\n  address: {free}\n");
    servers.edit("loadBalancer:\n", &balanced)
}

/// Runs `up` without load and returns how long it took.
fn timed(servers: &Servers) -> Result<Duration> {
    let begun = Instant::now();
    says(servers.command(&["up"])?)?;
    Ok(begun.elapsed())
}

/// Checks a migration's duration against its target. Only the long suite does, because two cores meet the target only
/// when they are otherwise idle.
fn in_time(took: Duration) -> Seen {
    expect(
        took < MOVED || !in_full(),
        format!("within {MOVED:?}, not {took:.1?}"),
    )?;
    Ok(format!("{took:.1?}"))
}

/// Runs `up` while clients send five requests a second. It must meet the target time and fail no request.
fn amid_clients(servers: &Servers) -> Seen {
    let (clients, took) = up_amid_clients(servers.directory()?, |args| servers.command(args))?;
    let requests = none_failed(&clients, 0)?;
    Ok(format!(
        "{}, no request failed of {requests}",
        in_time(took)?
    ))
}

/// Runs `up` under a verification's full load. In the long suite no request may fail, and `up` may take three times the
/// target, because the clients share the processors with three servers that unpack images.
fn under_load(servers: &Servers) -> Seen {
    let asked = refuses(servers.command(&["verify", "--during", "true"])?, USAGE)?;
    expect(asked.contains("--i-know-this-is kubernetes"), asked)?;
    let verdict = goes_well(|| servers.under_load("up"))?;
    let cost = Cost::of(&verdict)?;
    if !in_full() {
        return Ok(cost.to_string());
    }
    let requests = none_failed(&verdict, 0)?;
    let within = 3 * MOVED;
    expect(
        cost.took < within.as_secs_f64(),
        format!("within {within:?}, not {cost}"),
    )?;
    Ok(format!("{cost}; no request failed of {requests}"))
}

/// Checks that a node reaches a Service through the rules that only kube-proxy's iptables mode creates.
const SERVED: &str = "iptables-save -t nat | grep -q KUBE-SVC && curl -ks https://10.96.0.1/readyz";

pub(super) fn reach_services(servers: &Servers, nodes: &[&str]) -> Result {
    nodes.iter().try_for_each(|node| {
        let said = says(servers.command(&["ssh", node, SERVED])?)?;
        expect(said == "ok", format!("{node} reaches Services: {said}"))
    })
}

/// A single-member etcd works with its peer port blocked. `up` must report the blocked port before it puts anything on
/// the new servers.
fn its_firewall_is_named(servers: &Servers) -> Result {
    let rule = |verb| {
        servers.on(
            0,
            &format!("iptables {verb} INPUT -i eth0 -p tcp --dport 2380 -j DROP"),
        )
    };
    rule("--insert")?;
    let closed = refuses(servers.command(&["up"])?, LACKING)?;
    rule("--delete")?;
    expect(closed.matches("on port 2380").count() == 2, closed)?;
    servers.on(1, "test ! -e /var/lib/regent-node").map(drop)
}

/// Sets variables for every login, as an owner might: a proxy that reaches no node, and an etcdctl endpoint.
const OWN_VARIABLES: &str = "printf '%s\\n' http_proxy=http://127.0.0.1:9 https_proxy=http://127.0.0.1:9 \
    ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 >/etc/environment";

/// Sets `TAR_OPTIONS` for every login on a new server. If regent inherited it, the node's files would be unpacked without
/// the binaries.
const OWN_TAR: &str = "echo TAR_OPTIONS=--exclude=bin >/etc/environment";

fn becomes_highly_available(servers: &Servers, up: impl FnOnce(&Servers) -> Seen) -> Seen {
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let first = &addresses[0];
    servers.on(0, OWN_VARIABLES)?;
    servers.on(2, OWN_TAR)?;
    let begun = Instant::now();
    let found = regent(&["adopt", "--ssh", first])?;
    let adopted = begun.elapsed();
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    let file = std::fs::read_to_string(servers.cluster_file()?)?;
    expect(
        !file.contains("patches") && !file.contains("static pod"),
        file,
    )?;
    is_unchanged(servers)?;
    servers.deploys_the_shop()?;
    let before = regent(&PODS)?;

    has_two_more(servers)?;
    its_firewall_is_named(servers)?;
    let took = up(servers)?;
    is_unchanged(servers)?;
    reach_services(servers, &["server2", "server3"])?;
    servers.shop_answers_at(2)?;
    let now = regent(&PODS)?;
    expect(
        now == before,
        format!("the same pods, not {now}, before {before}"),
    )?;
    let shared = refuses(servers.command(&["down"])?, FAILED)?;
    expect(
        shared.contains("this would remove server2, server3 from"),
        shared,
    )?;

    let stays = refuses(servers.command(&["replace", "server1"])?, FAILED)?;
    expect(stays.contains("this is an adopted node"), stays)?;
    Ok(format!(
        "adopted in {adopted:.1?}, highly available in {took}"
    ))
}

/// Adopts two control-plane nodes behind an external load balancer with a DNS name, and replaces one with a node that
/// regent creates. The long suite also removes the other, deletes the cluster, and creates a new one behind the same
/// load balancer.
pub fn adopted_load_balancer_stays(image: &NodeImage) -> Seen {
    let (servers, balancer) = Servers::with_a_load_balancer(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let [first, second, third] = &*addresses else {
        return Err(format!("three servers, not {addresses:?}").into());
    };
    adopting_is_killed(&servers, second)?;
    is_adopted(&servers, second)?;
    is_unchanged(&servers)?;
    regent(&["kubectl", "create", "configmap", "kept"])?;

    servers.edit(&format!("    server2: \"{second}\"\n"), "")?;
    servers.edit(
        "controlPlane:\n",
        &format!("controlPlane:\n  machines: [{third}]\n"),
    )?;
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    has_nodes(&servers, "node/server1\nnode/server3\n")?;
    regent(&["kubectl", "get", "configmap", "kept"])?;
    let status = regent(&["status"])?;
    expect(
        status.contains(&format!("{balancer}:8443, on an external load balancer")),
        status,
    )?;
    if in_full() {
        the_last_holder_stays(&servers, &balancer)?;
        another_cluster_begins(&servers, first)?;
    }
    servers.end()?;
    Ok(format!("one for another in {took:.1?}"))
}

/// An adopted cluster with an external etcd gets two more control-plane nodes under load, then its first node is
/// removed. `cluster.yaml` names no etcd certificate.
pub fn adopted_etcd_is_external(image: &NodeImage) -> Seen {
    let servers = Servers::with_an_external_etcd(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let [first, second, third] = &*addresses else {
        return Err(format!("three servers, not {addresses:?}").into());
    };
    let found = regent(&["adopt", "--ssh", first])?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    is_unchanged(&servers)?;
    let told = examined(&servers)?;
    expect(told.contains("etcd"), told)?;
    regent(&["kubectl", "create", "configmap", "kept"])?;

    servers.on(1, "ip route add blackhole 10.244.99.0/24")?;
    let more = format!("controlPlane:\n  machines: [{second}, {third}]\n");
    servers.edit("controlPlane:\n", &more)?;
    let (clients, took) = up_amid_clients(servers.directory()?, |args| servers.command(args))?;
    let requests = none_failed(&clients, 0)?;
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    regent(&["up"])?;
    is_unchanged(&servers)?;
    has_nodes(&servers, "node/server2\nnode/server3\n")?;
    regent(&["kubectl", "get", "configmap", "kept"])?;
    is_ended(&servers)?;
    // The server keeps its own route in the pod range, and none that the cluster's CNI plugin added.
    let left = servers.on(1, "ip route show root 10.244.0.0/16")?;
    expect(left.trim() == "blackhole 10.244.99.0/24", left)?;
    servers.end()?;
    Ok(format!(
        "two more in {took:.1?}, no request failed of {requests}"
    ))
}

/// Adopts two control-plane nodes whose endpoint is the first node's address, a single point of failure. The cluster
/// gets a third node and a virtual IP as its endpoint.
pub fn adopted_endpoint_is_no_single_node(image: &NodeImage) -> Seen {
    let servers = Servers::behind_the_first(image, 2)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, free) = servers.addresses();
    let (first, third) = (&addresses[0], &addresses[2]);
    regent(&["adopt", "--ssh", first])?;
    is_unchanged(&servers)?;
    let its_own = format!("{first}:6443 is server1's own address");
    let told = examined(&servers)?;
    expect(told.contains(&its_own), told)?;

    servers.edit("  endpoint: none\n", &format!("  machines: [{third}]\n"))?;
    let balanced = format!("  on: controlPlane\n  address: {free}\n");
    servers.edit(&format!("  address: \"{first}\"\n"), &balanced)?;
    let took = in_time(timed(&servers)?)?;
    let told = examined(&servers)?;
    expect(!told.contains(&its_own), told)?;
    // No kubeconfig may still use the old address, except where the first node refers to itself.
    let left = "grep -rl \"server: https://$1:6443\" /etc/kubernetes | grep -v -e controller-manager -e scheduler || true";
    for server in 0..3 {
        let left = servers.on(server, &format!("set -- {first}\n{left}"))?;
        let own = server == 0 && left == "/etc/kubernetes/kubelet.conf\n";
        expect(left.is_empty() || own, format!("{server}: {left}"))?;
    }
    servers.end()?;
    Ok(took)
}

/// Removes the adopted first node and deletes the cluster. Then regent creates a new cluster from scratch.
fn another_cluster_begins(servers: &Servers, first: &str) -> Result {
    let regent = |args: &[&str]| says(servers.command(args)?);
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    regent(&["up"])?;
    has_nodes(servers, "node/server3\n")?;
    regent(&["kubectl", "get", "configmap", "kept"])?;
    is_ended(servers)?;

    // The audit policy file existed only on the first node, which is gone.
    servers.edit("audit-policy-file: /etc/kubernetes/audit.yaml", "v: \"1\"")?;
    servers.edit("cni: none", "cni: bridge")?;
    regent(&["up"])?;
    has_nodes(servers, "node/server3\n")?;
    regent(&["down"]).map(drop)
}

/// Kills `adopt` at several moments of the second that it takes. It must leave nothing that blocks the next attempt.
fn adopting_is_killed(servers: &Servers, through: &str) -> Result {
    for moment in (100..1200).step_by(250) {
        let mut adopt = servers.command(&["adopt", "--ssh", through])?;
        let mut adopt = adopt.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        std::thread::sleep(Duration::from_millis(moment));
        adopt.kill()?;
        adopt.wait()?;
    }
    Ok(())
}

/// A cluster behind a jump host is adopted and made highly available like any other. Timing is not judged.
pub fn adopted_cluster_behind_a_jump_host(image: &NodeImage) -> Seen {
    without_load(Servers::with_a_cluster(image)?.behind_a_jump_host()?)
}
