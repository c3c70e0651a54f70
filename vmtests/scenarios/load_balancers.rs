//! A second load balancer comes and goes, and the node or the services that hold the endpoint's virtual IP fail.

use crate::harness::prelude::*;

/// Defines `settle`, which waits until exactly one node holds the virtual IP and stores its name in `$now`. On a
/// stalling machine the address may move more than once.
const SETTLE: &str = r#"set -e
settle() {
    tries=0
    until now=$(regent status --json | jq -r '.endpoint.holders // [] | join(" ")') && case $now in '' | *' '*) false ;; esac; do
        [ $((tries += 1)) -lt 40 ] || { echo "expected one holder of the address, not '$now'" >&2; exit 1; }
        sleep 0.5
    done
}
settle"#;

/// Failures of the holder's services. An API server on its node keeps running. The last one is a split brain: a standby drops
/// VRRP packets, and so claims the virtual IP too.
pub const SERVICE_FAILURES: [&str; 4] = [
    r#"regent ssh "$now" 'systemctl kill --signal=KILL haproxy'"#,
    r#"regent ssh "$now" 'systemctl kill --signal=KILL keepalived'"#,
    r#"regent ssh "$now" 'systemctl stop haproxy'; sleep 3; regent up"#,
    r#"deaf=${now%?}1
    [ "$deaf" != "$now" ] || deaf=${now%?}2
    regent ssh "$deaf" 'nft "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; add rule ip deaf in ip protocol vrrp drop"'
    sleep 3
    regent ssh "$deaf" 'nft delete table ip deaf'"#,
];

/// Runs the script under load. Afterwards exactly one load balancer must hold the virtual IP.
pub fn passes_script(lab: &Lab, script: &str) -> Result<Value> {
    // Each client keeps six connections. If the virtual IP moves between control-plane nodes while its old holder still runs,
    // the client finds them broken one by one, which takes 1.2 s at five requests a second.
    let budget = if lab.text()?.contains("on: controlPlane") {
        "3s"
    } else {
        "2s"
    };
    lab.passes(&format!(
        "verify --budget {budget} --during {}",
        quote(&format!("{SETTLE}\n{script}\nsleep 3\nsettle"))
    ))
}

/// The hold exceeds the timeout of the load's clients.
pub fn passes_power_cut(lab: &Lab, target: &str) -> Result<Value> {
    lab.passes(&format!("verify --target {target} --hold 14"))
}

/// The smallest cluster that has in-cluster clients.
pub fn one_load_balancer_comes_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&(nodes(1, 1) + "loadBalancer: {count: 1}\n"))
}

pub fn masters_come_up_as_load_balancers(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&(nodes(3, 1) + "loadBalancer: {on: controlPlane}\n"))
}

pub fn a_second_load_balancer_comes(lab: &Lab) -> Result {
    contains(
        lab.status_with("")?,
        "the only load balancer is a single point of failure",
    )?;
    lab.edit("loadBalancer: {count: 1}", "loadBalancer: {count: 2}")?;
    lab.passes_during("regent up").map(drop)
}

pub fn the_holder_loses_power(lab: &Lab) -> Result {
    passes_power_cut(lab, "virtual-ip-holder").map(drop)
}

pub fn the_standby_loses_power(lab: &Lab) -> Result {
    passes_power_cut(lab, "virtual-ip-standby").map(drop)
}

/// Each failure gets its own verdict. At five requests a second, failed requests up to 20 s apart can count as one outage.
pub fn the_holders_services_fail(lab: &Lab) -> Result {
    SERVICE_FAILURES
        .iter()
        .try_for_each(|script| passes_script(lab, script).map(drop))
}

/// The new node must listen for its peers before it claims the address.
pub fn the_holder_is_replaced(lab: &Lab) -> Result {
    passes_script(lab, r#"regent replace "$now""#).map(drop)
}

pub fn the_second_load_balancer_goes(lab: &Lab) -> Result {
    lab.edit("loadBalancer: {count: 2}", "loadBalancer: {count: 1}")?;
    lab.passes_during("regent up")?;
    lacks(lab.status_with("")?, "lb2")
}
