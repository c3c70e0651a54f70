//! Neither `tuning: fast` nor `fastest` mistakes a busy node for a dead one.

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

/// An overloaded machine is slow but not dead, so no haproxy may give up on a server.
pub fn overload_causes_no_false_alarm(lab: &Lab) -> Result {
    let (begun, spinners) = (Instant::now(), Spinners::start());
    // The test is the overload itself, so there is no condition to wait for.
    std::thread::sleep(BUSY);
    drop(spinners);
    no_server_was_left(lab, begun)
}

/// Requires that no haproxy of the default cluster has marked a server as down since that time.
pub fn no_server_was_left(lab: &Lab, since: Instant) -> Result {
    let journal = format!(
        "journalctl --unit haproxy --unit regent-api-proxy --output cat --since '-{} s'",
        since.elapsed().as_secs()
    );
    ["lb1", "lb2", "m1", "m2", "m3", "w1", "w2"]
        .into_iter()
        .try_for_each(|node| lacks(lab.ssh(node, &journal)?, " DOWN"))
}

/// With the shortest timers, the same overload causes no election or lost lease either.
pub fn overload_causes_no_false_failover(lab: &Lab) -> Result {
    // Each etcd member's count of elections, and the holders of the leases. A holder's identity changes with its process.
    let leaders = "curl -sf http://127.0.0.1:2381/metrics | grep ^etcd_server_leader_changes_seen_total
        kubectl -n kube-system get lease kube-controller-manager kube-scheduler -o 'jsonpath={..holderIdentity}'";
    let before = on_control_plane(lab, leaders)?;
    overload_causes_no_false_alarm(lab)?;
    equal(on_control_plane(lab, leaders)?, before)
}
