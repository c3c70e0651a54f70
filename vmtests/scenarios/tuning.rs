//! `tuning: fastest`: what it does to a dead API server, and that neither it nor `fast` mistakes a busy node for a dead one.

pub mod benchmark;

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use regent::config::{ClusterSpec, Driver, Tuning};
use regent::infra::fault::{self, Impairment};
use regent::infra::provider;
use regent::plan::Plan;
use regent::plan::derive::{self, ReferencedFiles};
use regent::store::image::NodeImage;
use regent::verify::{Dependency, Fault, Scenario, Target};

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::lab::Result;
use crate::harness::own_cluster;
use crate::harness::spinners::Spinners;
use crate::scenarios::expect;

/// How long the processors are kept busy.
const BUSY: Duration = Duration::from_secs(600);

const KUBECTL: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf --namespace kube-system";

/// The default cluster with this tuning.
fn plan(tuning: Tuning) -> Result<Plan> {
    let mut spec = ClusterSpec::new("tuned".parse()?);
    spec.load_balancer.tuning = tuning;
    Ok(derive::plan(&spec, Driver::Lxc, ReferencedFiles::default()))
}

/// Runs a script on every control-plane node, and returns all output.
async fn on_control_plane(cluster: &Cluster, script: &str) -> Seen {
    let mut output = String::new();
    for node in cluster.site.plan.control_plane() {
        output += &cluster
            .node(node.name.as_str())?
            .script(script)
            .run()
            .await?;
    }
    Ok(output)
}

/// Lists the addresses that any node has taken out of the `kubernetes` Service.
async fn evictions(cluster: &Cluster) -> Result<Vec<String>> {
    let journal = "journalctl --identifier regent-evict --output cat | sed -n 's/^evicting //p'";
    let removed = on_control_plane(cluster, journal).await?;
    Ok(removed.lines().map(str::to_owned).collect())
}

/// A node that loses a third of its packets evicts no peer and stays itself. One that is unplugged leaves the `kubernetes`
/// Service early, evicts no peer when it returns, and joins again.
pub fn only_a_silent_api_server_is_evicted(image: &NodeImage) -> Seen {
    own_cluster::run(&plan(Tuning::Fastest)?, image, |cluster| {
        lossy_and_unplugged(cluster).boxed_local()
    })
}

async fn lossy_and_unplugged(cluster: &Cluster) -> Seen {
    cluster.up().await?;
    let m2 = cluster.site.plan.node(&"m2".parse()?).ok_or("no m2")?;
    let on_m2 = |fault| Scenario {
        hold: Duration::from_secs(20),
        ..Scenario::new(Fault::Node {
            fault,
            target: Target::Node(m2.name.clone()),
        })
    };
    // Packet loss may exceed the budgets.
    let lossy = on_m2(fault::Fault::Within(Impairment::PacketLoss(30)));
    let lossy = cluster.verdict(&lossy).await?;
    let evicted = evictions(cluster).await?;
    let is_kept = lossy.phases.heal.is_some() && evicted.is_empty();
    expect(
        is_kept,
        format!("packet loss evicts no server: {evicted:?}"),
    )?;
    cluster.healthy(RECOVERED).await?;

    let unplugged = on_m2(fault::Fault::Outside(provider::Fault::LinkDown));
    let unplugged = cluster.passes(unplugged).await?;
    let mut evicted = evictions(cluster).await?;
    evicted.dedup();
    expect(
        evicted == [m2.address.to_string()],
        format!("only m2 is evicted: {evicted:?}"),
    )?;
    let share = unplugged.inside[&Dependency::KubernetesService].unanswered_share;
    Ok(format!(
        "{:.0} % of a pod's requests to the `kubernetes` Service failed",
        share * 100.0
    ))
}

/// An overloaded machine is slow but not dead, so the load balancer must not mark a server as down.
pub async fn no_false_alarm_under_full_load(cluster: &Cluster) -> Seen {
    let began = Instant::now();
    let spinners = Spinners::start();
    // The test is the overload itself, so there is no condition to wait for.
    tokio::time::sleep(BUSY).await;
    drop(spinners);
    let log = cluster.balancer_log(began.elapsed()).await?;
    let alarms: Vec<_> = log.lines().filter(|line| line.contains(" DOWN")).collect();
    let failures = log.matches("failed, reason").count();
    match alarms.first() {
        None => Ok(format!(
            "no server was taken out in {} s; {failures} single checks failed",
            BUSY.as_secs()
        )),
        Some(first) => Err(format!("{} false alarms, the first: {first}", alarms.len()).into()),
    }
}

/// With the shortest timers, the same overload causes no election, lost lease or eviction either.
pub fn no_false_failover_with_the_fastest_tuning(image: &NodeImage) -> Seen {
    own_cluster::run(&plan(Tuning::Fastest)?, image, |cluster| {
        overloaded(cluster).boxed_local()
    })
}

async fn overloaded(cluster: &Cluster) -> Seen {
    cluster.up().await?;
    let before = leaders(cluster).await?;
    let seen = no_false_alarm_under_full_load(cluster).await;
    let (after, evicted) = (leaders(cluster).await?, evictions(cluster).await?);
    expect(
        before == after,
        format!("the leaders stay:\n{before}but now:\n{after}{seen:?}"),
    )?;
    expect(
        evicted.is_empty(),
        format!("no API server is evicted: {evicted:?}"),
    )?;
    Ok(format!("no election, lost lease or eviction; {}", seen?))
}

/// Describes each etcd member's count of elections, and the holders of the control plane's leases. A holder's identity
/// changes with its process.
async fn leaders(cluster: &Cluster) -> Seen {
    let script = format!(
        "curl -sf http://127.0.0.1:2381/metrics | grep ^etcd_server_leader_changes_seen_total
        {KUBECTL} get lease kube-controller-manager kube-scheduler --no-headers --output custom-columns=:.spec.holderIdentity"
    );
    on_control_plane(cluster, &script).await
}
