//! `tuning: fastest`: what it does to a dead API server, and that neither it nor `fast` mistakes a busy node for a dead one.

use crate::harness::prelude::*;
use crate::harness::spinners::Spinners;

/// How long the processors are kept busy.
const BUSY: Duration = Duration::from_secs(600);

pub fn the_fastest_tuning_comes_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up("loadBalancer: {tuning: fastest}\n")
}

/// Runs a script on every control-plane node, and returns all output.
pub fn on_control_plane(lab: &Lab, script: &str) -> Result<String> {
    ["m1", "m2", "m3"]
        .into_iter()
        .map(|node| lab.ssh(node, script))
        .collect()
}

/// Lists the addresses that any node has taken out of the `kubernetes` Service.
fn evictions(lab: &Lab) -> Result<Vec<String>> {
    let journal = "journalctl --identifier regent-evict --output cat | sed -n 's/^evicting //p'";
    let mut evicted: Vec<_> = on_control_plane(lab, journal)?
        .lines()
        .map(str::to_owned)
        .collect();
    evicted.dedup();
    Ok(evicted)
}

/// Packet loss may exceed the budgets, but the node evicts no peer and is not evicted.
pub fn packet_loss_evicts_no_api_server(lab: &Lab) -> Result {
    let before = evictions(lab)?;
    let verdict = lab.verdict("verify --fault packet-loss --percent 30 --target m2 --hold 20")?;
    expect(
        verdict["phases"]["heal_us"].is_number(),
        &verdict["reasons"],
    )?;
    equal(evictions(lab)?, before)?;
    lab.is_healthy()
}

/// It leaves the `kubernetes` Service early, evicts no peer when it returns, and joins again.
pub fn an_unplugged_api_server_is_evicted(lab: &Lab) -> Result {
    lab.passes("verify --fault link-down --target m2 --hold 20")?;
    equal(evictions(lab)?, ["198.18.0.22"])
}

/// An overloaded machine is slow but not dead, so the load balancer must not mark a server as down.
pub fn overload_causes_no_false_alarm(lab: &Lab) -> Result {
    let (begun, spinners) = (Instant::now(), Spinners::start());
    // The test is the overload itself, so there is no condition to wait for.
    std::thread::sleep(BUSY);
    drop(spinners);
    let journal = format!(
        "journalctl --unit haproxy --output cat --since '-{} s'",
        begun.elapsed().as_secs()
    );
    lacks(lab.ssh("lb1", &journal)?, " DOWN")
}

/// With the shortest timers, the same overload causes no election, lost lease or eviction either.
pub fn overload_causes_no_false_failover(lab: &Lab) -> Result {
    // Each etcd member's count of elections, and the holders of the leases. A holder's identity changes with its process.
    let leaders = "curl -sf http://127.0.0.1:2381/metrics | grep ^etcd_server_leader_changes_seen_total
        kubectl -n kube-system get lease kube-controller-manager kube-scheduler -o 'jsonpath={..holderIdentity}'";
    let before = (on_control_plane(lab, leaders)?, evictions(lab)?);
    overload_causes_no_false_alarm(lab)?;
    equal((on_control_plane(lab, leaders)?, evictions(lab)?), before)
}
