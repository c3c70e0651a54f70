//! Clusters that somebody else has made, on his servers.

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

/// A cluster of one control-plane node, which somebody has made by kubeadm's guide, is described without a change, then gets two further ones
/// and a load balancer in place.
pub fn adopted_cluster_becomes_highly_available(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    let seen = becomes_highly_available(&servers, under_load)?;
    // Its first node is a server, to which nobody would give its power back.
    let refused = refuses(servers.command(&["node", "cut", "server1"])?, FAILED)?;
    expect(
        refused.contains("could not start an adopted server again"),
        refused,
    )?;
    faults_within_end_by_themselves(&servers, "server1")?;
    servers.end()?;
    Ok(seen)
}

/// The short form: the same adoption and migration, without load and without faults.
pub fn adopted_cluster_gets_two_more_nodes(image: &NodeImage) -> Seen {
    without_load(Servers::with_a_cluster(image)?)
}

fn without_load(servers: Servers) -> Seen {
    let seen =
        becomes_highly_available(&servers, |servers| Ok(format!("{:.1?}", timed(servers)?)))?;
    servers.end()?;
    Ok(seen)
}

/// The first node of such a cluster leaves, and its server becomes one of regent's own.
pub fn adopted_first_node_is_replaced(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_cluster(image)?;
    let moved = becomes_highly_available(&servers, amid_clients)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let (first, third) = (&addresses[0], &addresses[2]);
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    let left = regent(&["up", "--json"])?;
    expect(left.contains("rm -r /var/lib/etcd/member"), left)?;
    servers.clear_first()?;
    servers.edit(&format!("{third}]"), &format!("{third}, {first}]"))?;
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    has_nodes(&servers, "node/m1\nnode/m2\nnode/m3\n")?;
    is_ended(&servers)?;
    servers.end()?;
    Ok(format!(
        "{moved}; its first server is another node in {took:.1?}"
    ))
}

/// What that would cost is found out in a twin, of a cluster whose only control-plane node has the endpoint's name; it itself stays as it is.
pub fn adopted_cluster_is_rehearsed_on(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_named_cluster(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let found = regent(&["adopt", "--ssh", &addresses[0]])?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    // Its API leads to the same node, and so to the same file.
    let kubeconfig = regent(&["kubeconfig", "--path"])?;
    let found = regent(&["adopt", "--kubeconfig", kubeconfig.trim()])?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    has_two_more(&servers)?;
    // That name would have to lead somewhere else.
    servers.edit("  name: ", "  # ")?;
    let begun = Instant::now();
    // Two API servers begin at once, on the processors that both clusters share.
    passes(|| servers.command(&["rehearse", "--json", "--budget", "30s"]))?;
    let took = begun.elapsed();
    let status = regent(&["status"])?;
    let stays = status.contains("server1") && !status.contains("m1 ");
    expect(stays, format!("the cluster is what it was: {status}"))?;
    servers.end()?;
    Ok(format!("{took:.1?}"))
}

/// What the loss of a node would cost a cluster of three is found out in its twin.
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
    // Everybody knows this cluster by that node's address, so its other two are of no use.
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

/// A migration is rehearsed in a twin that has the data of a tutorial's cluster, from a backup: its application runs there, and its Secrets are gone.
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

/// Has the file say that the second and the third server are control-plane nodes too, and load balancers.
pub(super) fn has_two_more(servers: &Servers) -> Result {
    has_more(servers, &servers.addresses().0[1..3])
}

/// The same of any servers.
pub(super) fn has_more(servers: &Servers, addresses: &[String]) -> Result {
    let (_, free) = servers.addresses();
    let machines = format!("  machines: [{}]\n", addresses.join(", "));
    servers.edit("  endpoint: none\n", &machines)?;
    let balanced = format!("loadBalancer:\n  on: controlPlane\n  address: {free}\n");
    servers.edit("loadBalancer:\n", &balanced)
}

/// `up` while nobody uses the cluster; how long it took.
fn timed(servers: &Servers) -> Result<Duration> {
    let begun = Instant::now();
    says(servers.command(&["up"])?)?;
    Ok(begun.elapsed())
}

/// That has an aim, which two cores keep only when they have nothing else to do.
fn in_time(took: Duration) -> Seen {
    expect(
        took < MOVED || !in_full(),
        format!("within {MOVED:?}, not {took:.1?}"),
    )?;
    Ok(format!("{took:.1?}"))
}

/// `up` within that aim while clients ask five times a second, none of them in vain.
fn amid_clients(servers: &Servers) -> Seen {
    let (clients, took) = up_amid_clients(servers.directory()?, |args| servers.command(args))?;
    let requests = none_failed(&clients, 0)?;
    Ok(format!(
        "{}, no request failed of {requests}",
        in_time(took)?
    ))
}

/// The same under all the load of a verification, of whose requests in full none fails. Its clients and three servers that unpack images have the same processors, so it may
/// take three times as long.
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

/// Services answer a node that has joined, by rules that only a kube-proxy with iptables makes.
const SERVED: &str = "iptables-save -t nat | grep -q KUBE-SVC && curl -ks https://10.96.0.1/readyz";

pub(super) fn reach_services(servers: &Servers, nodes: &[&str]) -> Result {
    nodes.iter().try_for_each(|node| {
        let said = says(servers.command(&["ssh", node, SERVED])?)?;
        expect(said == "ok", format!("{node} reaches Services: {said}"))
    })
}

/// A single member of etcd needs no port for others. That is said before anything is put on the new servers.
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

/// What its owner has set for every login: a proxy, which leads to no node, and the member that he asks.
const OWN_VARIABLES: &str = "printf '%s\\n' http_proxy=http://127.0.0.1:9 https_proxy=http://127.0.0.1:9 \
    ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 >/etc/environment";

/// The same on a server that is to get a node, whose image would be unpacked without its programs.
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
    servers.deploys(APP)?;
    let before = regent(&PODS)?;

    has_two_more(servers)?;
    its_firewall_is_named(servers)?;
    let took = up(servers)?;
    is_unchanged(servers)?;
    reach_services(servers, &["m1", "m2"])?;
    let now = regent(&PODS)?;
    expect(
        now == before,
        format!("the same pods, not {now}, before {before}"),
    )?;
    let shared = refuses(servers.command(&["down"])?, FAILED)?;
    expect(shared.contains("this would remove m1, m2 from"), shared)?;

    let stays = refuses(servers.command(&["replace", "server1"])?, FAILED)?;
    expect(stays.contains("this is an adopted node"), stays)?;
    Ok(format!(
        "adopted in {adopted:.1?}, highly available in {took}"
    ))
}

/// Of a cluster behind a load balancer with a name, which somebody has made of two control-plane nodes, one leaves and one of regent's own comes. In
/// full the other one leaves too, and when the cluster is gone another one begins behind the same load balancer.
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
    has_nodes(&servers, "node/m1\nnode/server1\n")?;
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

/// A cluster whose etcd is elsewhere gets two more control-plane nodes amid clients, and the first one leaves. The file names no certificate.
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
    has_nodes(&servers, "node/m1\nnode/m2\n")?;
    regent(&["kubectl", "get", "configmap", "kept"])?;
    is_ended(&servers)?;
    // Of the routes to pods a server keeps what it had before, and none that his network has made.
    let left = servers.on(1, "ip route show root 10.244.0.0/16")?;
    expect(left.trim() == "blackhole 10.244.99.0/24", left)?;
    servers.end()?;
    Ok(format!(
        "two more in {took:.1?}, no request failed of {requests}"
    ))
}

/// Two control-plane nodes, and everybody knows the first by its address: without it nobody would find the other. They get a third, and an address that
/// is none of theirs.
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
    // Nobody looks there any more.
    let left = "grep -rl \"server: https://$1:6443\" /etc/kubernetes | grep -v -e controller-manager -e scheduler || true";
    for server in 0..3 {
        let left = servers.on(server, &format!("set -- {first}\n{left}"))?;
        let own = server == 0 && left == "/etc/kubernetes/kubelet.conf\n";
        expect(left.is_empty() || own, format!("{server}: {left}"))?;
    }
    servers.end()?;
    Ok(took)
}

/// The first node leaves, which somebody has made, and then the cluster goes; the next one is regent's from the beginning.
fn another_cluster_begins(servers: &Servers, first: &str) -> Result {
    let regent = |args: &[&str]| says(servers.command(args)?);
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    regent(&["up"])?;
    has_nodes(servers, "node/m1\n")?;
    regent(&["kubectl", "get", "configmap", "kept"])?;
    is_ended(servers)?;

    // That file was on the first node, which is gone.
    servers.edit("audit-policy-file: /etc/kubernetes/audit.yaml", "v: \"1\"")?;
    servers.edit("cni: none", "cni: bridge")?;
    regent(&["up"])?;
    has_nodes(servers, "node/m1\n")?;
    regent(&["down"]).map(drop)
}

/// Whoever is killed as he describes a cluster leaves nothing that keeps the next one from it, which takes a second.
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

/// Somebody's cluster behind a jump host is described, and becomes highly available, as any other, however long it takes that way.
pub fn adopted_cluster_behind_a_jump_host(image: &NodeImage) -> Seen {
    without_load(Servers::with_a_cluster(image)?.behind_a_jump_host()?)
}
