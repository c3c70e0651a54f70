//! The load balancers: haproxy with the cluster's CA, so that its health checks know a real API server, and keepalived, which
//! gives one of them the control plane endpoint's address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use camino::Utf8PathBuf;
use futures::future::join_all;

use crate::infra::node::NodeFile;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::render::haproxy::{ADMIN_SOCKET, CLUSTER_CA};
use crate::plan::render::keepalived::INTERFACE;
use crate::plan::{NodePlan, Plan};
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane;
use crate::reconcile::lookup::{known, session};
use crate::reconcile::observe::health;
use crate::reconcile::observe::{ObserveTimeouts, look};

/// Defines whether services run with what is on the disk now: files that are still the same are what they were started with, also
/// after a boot. `systemctl` itself is content with one that runs.
pub(in crate::reconcile) const RUNS_AS_IT_IS: &str = r#"runs() {
    active=0 sums=
    for state in $(systemctl is-active "$@"); do
        case $state in active | reloading) active=$((active + 1)) ;; esac
    done
    for service; do sums="$sums /var/lib/regent/$service.sums"; done
    [ $active -eq $# ] && sha256sum -c --status $sums 2>/dev/null
}
"#;

/// Checks the configuration before it replaces a running one, takes the port from listeners that a killed `up` has left, and
/// starts or reloads what does not run with it: who is connected stays so. At last somebody has the endpoint's address.
fn reload(plan: &Plan, node: &NodePlan) -> String {
    let (own, endpoint) = (node.address, plan.network.endpoint);
    format!(
        r#"{RUNS_AS_IT_IS}
ensure() {{
    runs "$1" && return
    systemctl enable --quiet --no-reload "$1"
    systemctl reload-or-restart "$1"
    service=$1
    shift
    sha256sum "$@" >"/var/lib/regent/$service.sums"
}}
haproxy -c -q -f /etc/haproxy/haproxy.cfg
systemctl stop 'regent-listen-*.service' 2>/dev/null || true
set -- $(ip -o -4 address show to {own})
echo "interface ${{2-}}" >{INTERFACE}
mkdir -p /var/lib/regent
ensure haproxy /etc/haproxy/haproxy.cfg {CLUSTER_CA}
ensure keepalived /etc/keepalived/keepalived.conf {INTERFACE}
tries=0
until socat -u OPEN:/dev/null TCP:{endpoint}:6443,connect-timeout=1 2>/dev/null; do
    tries=$((tries + 1))
    [ $tries -lt 30 ] || {{ echo 'no load balancer has taken the address {endpoint}' >&2; exit 1; }}
    sleep 0.1
done
"#
    )
}

/// haproxy answers on its socket in milliseconds.
const HAPROXY: Duration = Duration::from_secs(10);

/// haproxy sees a server come up within 2 s.
pub(in crate::reconcile) const NOTICED: Duration = Duration::from_secs(10);

/// A script that gives haproxy a command, which has no quotes, and shows its answer.
fn say(command: &str) -> String {
    format!("echo {command} | socat -t5 - UNIX-CONNECT:{ADMIN_SOCKET}")
}

/// Returns what the load balancer on `node` counts of its servers.
async fn statistics(site: &Site, node: &NodeName) -> Result<String, ReconcileError> {
    let asked = session(site, node)?.script(say("show stat -1 4 -1"));
    Ok(asked.deadline(HAPROXY).run().await?)
}

/// Returns the servers whose health checks hold, as the load balancer on `node` sees them.
pub async fn servers_up(
    site: &Site,
    node: &NodeName,
) -> Result<BTreeSet<NodeName>, ReconcileError> {
    Ok(health::servers(&statistics(site, node).await?))
}

/// Returns the server to which the load balancer on `node` has the most connections open.
pub async fn busiest_server(
    site: &Site,
    node: &NodeName,
) -> Result<Option<NodeName>, ReconcileError> {
    Ok(busiest(&statistics(site, node).await?))
}

/// The first among equals. Each server stands there once for each backend that has it.
fn busiest(csv: &str) -> Option<NodeName> {
    let mut open: BTreeMap<&str, u64> = BTreeMap::new();
    for server in health::statistics(csv) {
        let count = server
            .get("scur")
            .and_then(|count| count.parse::<u64>().ok());
        if let (Some(&name), Some(count)) = (server.get("svname"), count) {
            *open.entry(name).or_default() += count;
        }
    }
    let (name, _) = open.into_iter().rev().max_by_key(|(_, count)| *count)?;
    name.parse().ok()
}

/// Returns the load balancers that have the control plane endpoint's address now; one, if all is well.
pub async fn endpoint_holders(site: &Site) -> Vec<NodeName> {
    let patience = ObserveTimeouts::to_tell(site.plan.driver);
    let looks = site.plan.load_balancers().map(|node| async move {
        let guest = look::at(site.node(&node.name)?, node, &site.plan, patience).await;
        guest
            .is_ok_and(|guest| guest.endpoint)
            .then(|| node.name.clone())
    });
    join_all(looks).await.into_iter().flatten().collect()
}

/// Gives the load balancer the cluster's CA, and has haproxy and keepalived run with what is on its disk.
pub(in crate::reconcile) async fn balance(
    site: &Site,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    let ca = control_plane::authority(site).await?;
    let session = session(site, name)?;
    session
        .push(&[NodeFile {
            path: Utf8PathBuf::from(CLUSTER_CA),
            mode: 0o644,
            content: ca,
        }])
        .await?;
    let script = reload(&site.plan, &known(site, name)?);
    session.script(script).run().await?;
    Ok(())
}

/// For how many seconds a server is left out: its health checks have failed by then, and nobody need tell haproxy when it is back.
const LEFT_OUT: u8 = 10;

/// Has every load balancer send no new connection to the API server of a node, which is about to end: until its health checks have
/// failed, it would refuse them, or answer that it shuts down. Whoever does not answer finds out by them. Nor does it get
/// those that go to unchecked servers while none is up; haproxy with stock settings has no such backend, and says so.
pub(in crate::reconcile) async fn leave_out(site: &Site, server: &NodeName) {
    let set = |state| {
        say(&format!(
            r"set server control-plane/{server} state {state}\; set server unchecked/{server} state {state}"
        ))
    };
    let (drain, ready) = (set("drain"), set("ready"));
    let script = format!(
        "systemd-run --quiet --collect --unit=regent-ready-{server} sh -c 'sleep {LEFT_OUT}; {ready}'\n{drain}"
    );
    let nodes = site.plan.load_balancers();
    let nodes = nodes.filter_map(|node| site.node(&node.name));
    join_all(nodes.map(|node| node.script(&script).deadline(HAPROXY).run())).await;
}

/// The address first: haproxy then tells its clients that their connections have ended, and they find the other one.
const HAND_OVER: &str = "systemctl stop keepalived\nsystemctl stop haproxy\n";

/// A load balancer that is to go gives the endpoint's address to another one. Who does not answer has lost it.
pub(in crate::reconcile) async fn hand_over(
    site: &Site,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    if known(site, name).as_ref().is_ok_and(NodePlan::balances) {
        let asked = session(site, name)?.script(HAND_OVER).deadline(HAPROXY);
        let _ = asked.run().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_server_has_the_most_connections_of_all_backends() {
        let csv = "# pxname,svname,qcur,qmax,scur,smax\n\
            control-plane,m1,0,0,4,9\n\
            control-plane,m2,0,0,3,30\n\
            control-plane,m3,0,0,5,7\n\
            unchecked,m1,0,0,1,1\n\
            unchecked,m2,0,0,0,0\n\
            unchecked,m3,0,0,0,0\n\n";
        assert_eq!(busiest(csv).unwrap().as_str(), "m1");
        assert_eq!(busiest(""), None);
    }
}
