//! Scenarios for clusters on existing servers, and the checks that they share.

mod adopted;
mod aged;
mod any_cluster;
mod balancer;
mod conversion;
mod defects;
mod existing;
mod faults;
mod hardened;
mod host_nodes;
mod killed_tester;
mod layout;
mod leaving;
mod life;
mod lifetime;
mod other_systems;
mod peers;
mod speed;
mod stock_vm;
mod unlike;
mod upgrade;
mod without_root;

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
    adopted_cluster_gets_container_nodes, adopted_cluster_gets_two_more_nodes,
    adopted_cluster_is_rehearsed_on, adopted_data_is_rehearsed_on,
    adopted_endpoint_is_no_single_node, adopted_etcd_is_external, adopted_first_node_is_replaced,
    adopted_load_balancer_stays, adopted_loss_of_a_node_is_rehearsed,
};
pub use aged::adopted_cluster_has_aged;
pub use any_cluster::any_cluster_is_adopted_and_backed_up;
pub use balancer::adopted_load_balancer_is_examined;
pub use conversion::container_nodes_become_host_nodes;
pub use defects::{
    adopted_certificates_have_expired, adopted_coredns_are_autoscaled,
    adopted_coredns_are_on_one_node, adopted_coredns_are_pinned, adopted_join_credentials_are_gone,
    adopted_member_has_no_node, adopted_node_has_no_admin_conf, adopted_two_nodes_get_a_third,
    doctor_names_and_repairs_bad_state,
};
pub use existing::an_existing_cluster_is_migrated_and_upgraded;
pub use hardened::{
    adopted_cluster_is_only_described, adopted_cluster_is_restored_elsewhere,
    adopted_secrets_are_read_everywhere,
};
pub use host_nodes::{host_nodes_become_a_cluster, killed_at_every_step_of_an_installation};
pub use killed_tester::server_recovers_from_killed_verifier;
pub use layout::adopted_layout_is_unusual;
pub use leaving::{
    adopted_last_member_is_silent, adopted_quorum_is_lost, adopted_worker_goes_to_another_cluster,
};
pub use life::{adopted_cluster_outlives_its_first_node, adopted_upgrade_is_rehearsed};
pub use lifetime::host_nodes_live_without_regent;
pub use other_systems::{
    host_nodes_run_on_other_systems, servers_have_an_older_debian, servers_with_ubuntu_binaries,
};
pub use peers::new_nodes_copy_their_peers;
pub use speed::{five_host_nodes_are_timed_beside_containers, five_servers_become_a_cluster};
pub use stock_vm::a_host_node_on_a_stock_debian_vm;
pub use unlike::{adopted_from_inventory, mixed_servers_become_a_cluster, six_servers_are_checked};
pub use upgrade::{adopted_node_is_upgraded_next_to_new_ones, adopted_nodes_are_upgraded};
pub use without_root::an_ordinary_user_manages_a_server;

/// The timeout for a node to settle. On an idle machine a node is fully joined within 20 s.
const SETTLED: Duration = Duration::from_secs(90);

/// Three servers become a highly available cluster and survive the loss of one. `down` restores their original state.
/// The long suite also kills an `up` first, injects more faults, and uses `sudo` instead of root on one server.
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
    // Two images go to three servers, each in one transfer. On a busy machine, a late server gets its own transfer.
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
        // The server already has the image, so nothing may be sent.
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
    // The endpoint's address must count as free again, even if a neighbour still has it cached.
    regent(&["up", "--dry-run"])?;
    servers.end()?;
    Ok(format!("up in {took:.1?}"))
}

/// Two servers are dedicated load balancers for a third. The cluster survives the loss of either.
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

/// Rehearses the replacement of a control-plane node on a twin, which does not need the servers. The servers are frozen
/// meanwhile: real ones have their own processors, and six control-plane nodes on two processors make the twin
/// unhealthy.
pub fn a_replacement_on_servers_is_rehearsed(_: &NodeImage) -> Seen {
    const SERVING: &str = "pgrep --exact 'etcd|kube-apiserver'";
    let servers = Servers::start()?;
    says(servers.regent("nu", &["up"])?)?;
    let before = servers.on(1, SERVING)?;
    // A server's address must lead to the twin's node even for a tool that knows nothing of twins. The frozen server
    // itself could not respond.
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

/// Upgrades a cluster on servers to the next Kubernetes version under load. Each server's node is recreated from a new
/// image.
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

/// Changes the version in `cluster.yaml`, runs `up` under load, and checks that every node is upgraded.
fn is_upgraded(servers: &Servers, old: KubernetesVersion, new: KubernetesVersion) -> Result<Cost> {
    servers.edit(&old.to_string(), &new.to_string())?;
    let cost = Cost::of(&goes_well(|| servers.under_load("up"))?)?;
    is_of(servers, new)?;
    Ok(cost)
}

/// Checks that every kubelet and control-plane component has this version, as does the kubeadm configuration for
/// joining nodes.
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

/// Adopts a cluster and checks that its plan is empty. Retries, because a node that has just joined does not report its
/// full state at once.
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

/// Checks that `up` has nothing to do.
fn is_unchanged(servers: &Servers) -> Result {
    let up = says(servers.command(&["up", "--json"])?)?;
    expect(up.contains(r#""up":"unchanged""#), up)
}

fn has_nodes(servers: &Servers, wanted: &str) -> Result {
    let there = says(servers.command(&["kubectl", "get", "nodes", "--output=name"])?)?;
    expect(there == wanted, there)
}

/// Kills `up` while it sends images and before any node exists. `down` must leave nothing behind.
fn a_begun_cluster_goes(servers: &Servers) -> Result {
    let mut up = servers.regent("pi", &["up"])?;
    up.env("REGENT_FAILPOINT", "start m1/during:1500");
    let up = finish(up)?;
    expect(killed(&up), said(&up))?;
    says(servers.regent("pi", &["down"])?)?;
    servers.are_as_before()
}

/// Cuts the power of m1, and checks that the API stores a ConfigMap before and after.
fn m1_is_cut(servers: &Servers) -> Result {
    let regent = |args: &[&str]| says(servers.command(args)?);
    note("before", regent)?;
    regent(&["ssh", "m1", LEFT_FROZEN])?;
    regent(&["node", "cut", "m1"])?;
    note("meanwhile", regent)
}

/// Injects a fault on the etcd leader's node under load, and checks that no data is lost, including earlier data.
/// Returns the verdict.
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
    // Three servers share two cores here, so timing is not judged.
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

/// An age recipient for backups.
const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// Every command works on servers that can be reached only through an SSH jump host.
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
    // After the command, `verify` observes the cluster again from a process that is already in the cluster's network.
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

/// One of two control-plane servers is permanently lost, and etcd's quorum with it. After `cluster.yaml` names another
/// server, `up --lost` recovers the cluster from the survivor's data.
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
