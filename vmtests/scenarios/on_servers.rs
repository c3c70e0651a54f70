//! Clusters on servers that exist.

mod adopted;
mod aged;
mod balancer;
mod defects;
mod faults;
mod hardened;
mod killed_tester;
mod leaving;
mod life;
mod other_systems;
mod speed;
mod unlike;
mod upgrade;

use std::time::{Duration, Instant};

use regent::config::KubernetesVersion;
use regent::store::image::NodeImage;

use self::faults::{
    a_fault_ends_by_itself, a_reset_is_another_boot, faults_within_end_by_themselves,
};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, killed, refuses, said, says};
use crate::harness::program::{FAILED, LACKING, USAGE, at, judged, note};
use crate::harness::runner::in_full;
use crate::harness::servers::Servers;
use crate::harness::verdicts::goes_well;
use crate::scenarios::expect;
use crate::scenarios::labs::LEFT_FROZEN;
use crate::scenarios::lifecycle::Cost;
use crate::scenarios::versions::newest;

pub use adopted::{
    adopted_cluster_becomes_highly_available, adopted_cluster_behind_a_jump_host,
    adopted_cluster_gets_two_more_nodes, adopted_cluster_is_rehearsed_on,
    adopted_data_is_rehearsed_on, adopted_endpoint_is_no_single_node, adopted_etcd_is_external,
    adopted_first_node_is_replaced, adopted_load_balancer_stays,
    adopted_loss_of_a_node_is_rehearsed,
};
pub use aged::adopted_cluster_has_aged;
pub use balancer::adopted_load_balancer_is_examined;
pub use defects::{
    adopted_certificates_have_expired, adopted_coredns_are_autoscaled,
    adopted_coredns_are_on_one_node, adopted_coredns_are_pinned, adopted_join_credentials_are_gone,
    adopted_member_has_no_node, adopted_node_has_no_admin_conf, adopted_two_nodes_get_a_third,
    doctor_names_and_repairs_bad_state,
};
pub use hardened::{
    adopted_cluster_is_only_described, adopted_cluster_is_restored_elsewhere,
    adopted_secrets_are_read_everywhere,
};
pub use killed_tester::server_recovers_from_killed_verifier;
pub use leaving::{
    adopted_last_member_is_silent, adopted_quorum_is_lost, adopted_worker_goes_to_another_cluster,
};
pub use life::{adopted_cluster_outlives_its_first_node, adopted_upgrade_is_rehearsed};
pub use other_systems::{servers_have_an_older_debian, servers_with_ubuntu_binaries};
pub use speed::five_servers_become_a_cluster;
pub use unlike::{adopted_from_inventory, mixed_servers_become_a_cluster, six_servers_are_checked};
pub use upgrade::{adopted_node_is_upgraded_next_to_new_ones, adopted_nodes_are_upgraded};

/// A node that joins is whole within 20 s on a quiet machine.
const SETTLED: Duration = Duration::from_secs(90);

/// Three servers become a highly available cluster, one is lost and comes back, and all are what they were when it is gone. In full an `up` is killed
/// before, the cluster suffers more, and one server lets in no root.
pub fn servers_become_a_cluster(_: &NodeImage) -> Seen {
    let mut servers = Servers::start()?;
    if in_full() {
        servers = servers.with_an_admin()?;
    }
    let regent = |args: &[&str]| says(servers.regent("pi", args)?);
    let taken = servers
        .beside_a_container(|| refuses(servers.with_a_taken_endpoint("pi", &["up"])?, LACKING))?;
    let told = ["in use in the servers' network", "cni0 (owners)"];
    expect(told.iter().all(|told| taken.contains(told)), taken)?;
    if in_full() {
        a_begun_cluster_goes(&servers)?;
    }
    let begun = Instant::now();
    let up = finish(servers.regent("pi", &["up"])?)?;
    let took = begun.elapsed();
    // Of two images and three servers; who is late on a busy machine is sent his own.
    let (told, sent) = (said(&up), 2..if in_full() { 3 } else { 6 });
    let is_once = sent.contains(&told.matches(": sending ").count());
    expect(up.status.success() && is_once, told)?;
    let taken = refuses(servers.regent("rho", &["up"])?, LACKING)?;
    let named = taken
        .matches("another process listens on port 6443")
        .count();
    expect(named == 3, taken)?;
    servers.regent("pi", &[])?;
    is_unchanged(&servers)?;
    m1_is_cut(&servers)?;
    let refused = refuses(servers.regent("pi", &["node", "fill-disk", "m2"])?, FAILED)?;
    expect(refused.contains("its server's disk"), refused)?;
    let meant = refuses(servers.regent("pi", &["verify"])?, USAGE)?;
    expect(meant.contains("--i-know-this-is pi"), meant)?;
    let never = refuses(servers.regent("pi", &["verify", "--target=host"])?, USAGE)?;
    expect(never.contains("exists only in a lab"), never)?;
    servers.beside_a_container(|| regent(&["node", "start", "m1"]))?;
    regent(&["up"])?;
    a_fault_ends_by_itself(&servers)?;
    a_reset_is_another_boot(&servers)?;
    if in_full() {
        faults_within_end_by_themselves(&servers, "m2")?;
        // What it boots is there already.
        let replaced = finish(servers.command(&["replace", "m2"])?)?;
        let done = replaced.status.success() && !said(&replaced).contains("sending");
        expect(done, said(&replaced))?;
        survives(&servers, "pi", "power-cut")?;
    }
    let who = regent(&["ssh", "m2", "hostname; cat /proc/1/comm"])?;
    expect(who == "m2\nsystemd\n", who)?;
    let left = servers.while_one_sleeps(|| refuses(servers.command(&["down"])?, FAILED))?;
    expect(left.contains("not removed: m3 on"), left)?;
    regent(&["down"])?;
    servers.are_as_before()?;
    // The endpoint's address is free again, whoever still remembers it.
    regent(&["up", "--dry-run"])?;
    servers.end()?;
    Ok(format!("up in {took:.1?}"))
}

/// Two servers are load balancers and nothing else, before a third; either can be missed.
pub fn servers_are_load_balancers(_: &NodeImage) -> Seen {
    let servers = Servers::start()?;
    let others = servers.addresses().0[1..].join(", ");
    servers.regent("psi", &[])?;
    servers.edit(&format!(", {others}"), "")?;
    servers.edit("on: controlPlane", &format!("machines: [{others}]"))?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    regent(&["up"])?;
    for balancer in ["lb1", "lb2"] {
        regent(&["node", "cut", balancer])?;
        note(balancer, regent)?;
        regent(&["node", "start", balancer])?;
        regent(&["up"])?;
    }
    regent(&["down"])?;
    servers.are_as_before()?;
    servers.end()?;
    Ok("the API was reached without either".to_owned())
}

/// What it costs to replace a control-plane node on a server is found out in the cluster's twin, which needs nothing of the servers. They sleep meanwhile: real ones have
/// processors of their own, and six control-plane nodes on two made the twin sick.
pub fn a_replacement_on_servers_is_rehearsed(_: &NodeImage) -> Seen {
    const SERVING: &str = "pgrep --exact 'etcd|kube-apiserver'";
    let servers = Servers::start()?;
    says(servers.regent("nu", &["up"])?)?;
    let before = servers.on(1, SERVING)?;
    // Also for a program that knows nothing of twins a server's address is the twin's node: the server itself would not answer.
    let asks = format!("timeout 10 ssh-keyscan {}", servers.addresses().0[0]);
    let replace = at(
        &servers.cluster_file()?,
        &format!("{asks} | grep -q ssh- && @regent replace m2"),
    );
    let rehearse = ["rehearse", "--json", "--budget", "30s", &replace];
    let verdict = servers.while_all_sleep(|| goes_well(|| servers.command(&rehearse)))?;
    let cost = Cost::of(&verdict)?;
    expect(servers.on(1, SERVING)? == before, "m2 itself runs on")?;
    says(servers.command(&["down"])?)?;
    servers.end()?;
    Ok(cost.to_string())
}

/// A cluster on servers goes to the next version of Kubernetes while clients use it: each server's node is made anew, with what it is sent.
pub fn servers_are_upgraded(_: &NodeImage) -> Seen {
    let servers = Servers::start()?;
    let [old, new] = newest()?;
    servers.regent("phi", &[])?;
    servers.edit("name: phi\n", &format!("name: phi\nkubernetes: {old}\n"))?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    regent(&["store", "build"])?;
    regent(&["up"])?;
    let cost = is_upgraded(&servers, old, new)?;
    regent(&["down"])?;
    servers.are_as_before()?;
    servers.end()?;
    Ok(format!("{new} in {cost}"))
}

/// The file names another version, and every node comes to it while clients use the cluster.
fn is_upgraded(servers: &Servers, old: KubernetesVersion, new: KubernetesVersion) -> Result<Cost> {
    servers.edit(&old.to_string(), &new.to_string())?;
    let cost = Cost::of(&goes_well(|| servers.under_load("up"))?)?;
    is_of(servers, new)?;
    Ok(cost)
}

/// Every kubelet and every program of the control plane is of this version, and so is whoever joins.
fn is_of(servers: &Servers, version: KubernetesVersion) -> Result {
    const ASKED: [&str; 3] = [
        "nodes -o=jsonpath={.items[*].status.nodeInfo.kubeletVersion}",
        "pods -l=tier=control-plane,component!=etcd -o=jsonpath={.items[*].spec.containers[0].image}",
        "configmap kubeadm-config -o=jsonpath={.data.ClusterConfiguration}",
    ];
    let [kubelets, images, told] = ASKED.map(|what| {
        let get = format!("kubectl get --namespace=kube-system {what}");
        says(servers.command(&get.split(' ').collect::<Vec<_>>())?)
    });
    let (all, told, tag) = (format!("{} {}", kubelets?, images?), told?, version.tag());
    let is_so = all.split(' ').all(|one| one.ends_with(&tag)) && told.contains(&tag);
    expect(is_so, format!("{tag}, not {all}\n{told}"))
}

/// Somebody's cluster is described, with nothing left to do. A node that has just joined is not heard of as all that it is at once.
fn is_adopted(servers: &Servers, through: &str) -> Result {
    let begun = Instant::now();
    loop {
        let found = says(servers.command(&["adopt", "--ssh", through])?)?;
        if found.contains("cluster.yaml; nothing to do") {
            let plan = says(servers.command(&["plan"])?)?;
            return expect(plan.contains("nothing to do"), plan);
        }
        expect(begun.elapsed() < SETTLED, found)?;
    }
}

/// `up` has nothing to do.
fn is_unchanged(servers: &Servers) -> Result {
    let up = says(servers.command(&["up", "--json"])?)?;
    expect(up.contains(r#""up":"unchanged""#), up)
}

fn has_nodes(servers: &Servers, wanted: &str) -> Result {
    let there = says(servers.command(&["kubectl", "get", "nodes", "--output=name"])?)?;
    expect(there == wanted, there)
}

/// An `up` is killed when images have begun to come, and there is no node yet; `down` leaves nothing of that.
fn a_begun_cluster_goes(servers: &Servers) -> Result {
    let mut up = servers.regent("pi", &["up"])?;
    up.env("REGENT_FAILPOINT", "start m1/during:1500");
    let up = finish(up)?;
    expect(killed(&up), said(&up))?;
    says(servers.regent("pi", &["down"])?)?;
    servers.are_as_before()
}

/// The power of m1 is cut, and the API goes on: it stores a ConfigMap before, and one after.
fn m1_is_cut(servers: &Servers) -> Result {
    let regent = |args: &[&str]| says(servers.command(args)?);
    note("before", regent)?;
    regent(&["ssh", "m1", LEFT_FROZEN])?;
    regent(&["node", "cut", "m1"])?;
    note("meanwhile", regent)
}

/// The cluster loses the node of etcd's leader under load, and has all data afterwards, also what it had before; the verdict.
fn survives(servers: &Servers, cluster: &str, fault: &str) -> Result<serde_json::Value> {
    let verify = [
        "verify",
        "--json",
        "--i-know-this-is",
        cluster,
        "--fault",
        fault,
        "--hold",
        "10",
    ];
    let verdict = judged(|| servers.command(&verify))?;
    // Three servers share two cores here: what their clients went through is not judged by the clock.
    let (ledger, back) = (&verdict["ledger"], &verdict["recovery"]["node_serving_ms"]);
    let survived = verdict["verdict"] != "void" && ledger["read"] == true && ledger["lost"] == 0;
    expect(survived && !back.is_null(), verdict["reasons"].to_string())?;
    let there = ["kubectl", "get", "configmaps", "--output", "name"];
    let there = says(servers.command(&there)?)?;
    expect(
        there.contains("before") && there.contains("meanwhile"),
        there,
    )?;
    Ok(verdict)
}

/// Somebody to whom backups are encrypted.
const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// The same servers, which `ssh` reaches by a jump host and nobody by anything else: every command works on them as on others.
pub fn servers_behind_a_jump_host(_: &NodeImage) -> Seen {
    let servers = Servers::start()?.behind_a_jump_host()?;
    let (addresses, _) = servers.addresses();
    let mut straight = servers.program("ssh")?;
    straight.args(["-oProxyJump=none", &addresses[0], "true"]);
    refuses(straight, 255)?;

    servers.regent("chi", &[])?;
    let backup = format!("backup: {{recipient: {RECIPIENT}}}\nworkers:");
    servers.edit("workers:", &backup)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    is_unchanged(&servers)?;
    m1_is_cut(&servers)?;
    let status = regent(&["status"])?;
    let off = status
        .lines()
        .any(|line| line.starts_with("m1 ") && line.contains("off"));
    expect(off, status)?;
    regent(&["node", "start", "m1"])?;
    regent(&["up"])?;
    let verdict = survives(&servers, "chi", "power-cut")?;
    let told = &verdict["subject"]["versions"]["clients"];
    expect(told == "through ssh", format!("clients came {told}"))?;
    survives(&servers, "chi", "kill")?;
    // The cluster is looked at anew after a command, by a process that is in its network already.
    let verdict = judged(|| servers.under_load("replace m2"))?;
    let (operation, ledger) = (&verdict["operation"], &verdict["ledger"]);
    let done = operation["status"] == 0 && ledger["read"] == true && ledger["lost"] == 0;
    let shows = verdict["verdict"] != "void";
    expect(done && shows, verdict["reasons"].to_string())?;
    let who = regent(&["ssh", "m2", "hostname"])?;
    expect(who == "m2\n", who)?;
    regent(&["backup", "--out", "chi.age"])?;
    regent(&["down"])?;
    servers.are_as_before()?;
    servers.end()?;
    Ok(format!("up in {took:.1?}"))
}

/// Of two control-plane nodes one's server is gone for good, and with it etcd's quorum: the file names another server, and what the first had
/// goes on there.
pub fn server_permanently_lost(_: &NodeImage) -> Seen {
    let servers = Servers::start()?;
    let (addresses, _) = servers.addresses();
    let [first, second, third] = &*addresses else {
        return Err(format!("three servers, not {addresses:?}").into());
    };
    servers.regent("tau", &[])?;
    let named = |second: &str| format!("[{first}, {second}]");
    servers.edit(&format!("[{first}, {second}, {third}]"), &named(second))?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    regent(&["up"])?;
    let early = refuses(servers.command(&["up", "--lost", "m2"])?, USAGE)?;
    expect(early.contains("still names the lost server"), early)?;
    regent(&["kubectl", "create", "configmap", "before"])?;
    servers.lose(1)?;
    servers.edit(&named(second), &named(third))?;
    let told = refuses(servers.command(&["up"])?, USAGE)?;
    expect(told.contains("--lost"), told)?;
    let begun = Instant::now();
    regent(&["up", "--lost", "m2"])?;
    let took = begun.elapsed();
    regent(&["kubectl", "get", "configmap", "before"])?;
    let nodes = regent(&["kubectl", "get", "nodes", "--output=wide", "--no-headers"])?;
    expect(nodes.contains(third) && !nodes.contains(second), nodes)?;
    regent(&["down"])?;
    servers.end()?;
    Ok(format!("another one has its place after {took:.1?}"))
}
