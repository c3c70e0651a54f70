//! The load balancers. haproxy verifies API servers with the cluster's CA in its health checks, and keepalived gives
//! one load balancer the control plane endpoint's address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::render::haproxy::BACKENDS;
use regent_model::plan::{NodePlan, Plan};

use crate::ReconcileError;
use crate::actions::{control_plane, shell};
use crate::lookup::{node_file, planned_or_leaving, session};
use crate::observe::haproxy;
use crate::observe::{ObserveTimeouts, node};

/// Shell text that defines `runs SERVICE...`, which succeeds if the services run with the files that are on disk now.
pub(crate) const RUNS_AS_IT_IS: &str = include_str!("../scripts/services-are-current.sh");

/// The script that validates haproxy's configuration, and starts or reloads the services whose files have changed.
fn reload(plan: &Plan, node: &NodePlan) -> String {
    let (own, endpoint) = (node.address.to_string(), plan.network.endpoint.to_string());
    let balancer = Balancer::of(node);
    let reload = script_file!("../scripts/reload-load-balancer.sh").with_arguments([
        own.as_str(),
        &endpoint,
        balancer.ca,
        balancer.interface,
        balancer.haproxy,
        balancer.haproxy_config,
        balancer.keepalived,
        balancer.keepalived_config,
    ]);
    shell::with_prelude(&[RUNS_AS_IT_IS], &reload)
}

/// haproxy answers on its socket in milliseconds.
const HAPROXY_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns haproxy's server statistics on `node`, as CSV.
async fn statistics(site: &Site, node: &NodeName) -> Result<String, ReconcileError> {
    let socket = Balancer::of(&planned_or_leaving(site, node)?).socket;
    let show = format!("echo show stat -1 4 -1 | socat -t5 - UNIX-CONNECT:{socket}");
    let command = session(site, node)?.script(show);
    Ok(command.deadline(HAPROXY_TIMEOUT).run().await?)
}

/// Returns the API servers that pass the health checks of the load balancer on `node`.
pub async fn servers_up(
    site: &Site,
    node: &NodeName,
) -> Result<BTreeSet<NodeName>, ReconcileError> {
    Ok(haproxy::servers(&statistics(site, node).await?))
}

/// Returns the server to which the load balancer on `node` has the most connections open.
pub async fn busiest_server(
    site: &Site,
    node: &NodeName,
) -> Result<Option<NodeName>, ReconcileError> {
    Ok(busiest(&statistics(site, node).await?))
}

/// A tie goes to the first name. The statistics list a server once per backend.
fn busiest(csv: &str) -> Option<NodeName> {
    let mut open: BTreeMap<&str, u64> = BTreeMap::new();
    let carries_clients =
        |server: &BTreeMap<_, _>| BACKENDS.iter().any(|it| server.get("pxname") == Some(it));
    for server in haproxy::statistics(csv).filter(carries_clients) {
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

/// Returns the load balancers that hold the control plane endpoint's address. A healthy cluster has exactly one.
pub async fn endpoint_holders(site: &Site) -> Vec<NodeName> {
    let timeouts = ObserveTimeouts::for_status(&site.plan);
    let looks = site.plan.load_balancers().map(|node| async move {
        let observed = node::observe_node(site.node(&node.name)?, node, &site.plan, timeouts).await;
        observed
            .is_ok_and(|observed| observed.endpoint)
            .then(|| node.name.clone())
    });
    join_all(looks).await.into_iter().flatten().collect()
}

/// Gives a load balancer the cluster's CA, and makes haproxy and keepalived run with the files on its disk.
pub(crate) async fn balance(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let ca = control_plane::read_ca(site).await?;
    let (node, session) = (planned_or_leaving(site, name)?, session(site, name)?);
    let ca = node_file(Balancer::of(&node).ca, 0o644, ca);
    session.push(&[ca]).await?;
    let script = reload(&site.plan, &node);
    session.script(script).run().await?;
    Ok(())
}

/// How long haproxy drains a server. By then its health checks have failed, and they also bring it back.
const DRAIN_SECONDS: u8 = 10;

/// Tells every load balancer to send no new connections to an API server that is about to stop. Until its health checks
/// fail, that server would refuse them or answer that it is shutting down. An unreachable load balancer falls back on
/// its health checks.
pub(crate) async fn leave_out(site: &Site, server: &NodeName) {
    let seconds = DRAIN_SECONDS.to_string();
    let drains = site.plan.load_balancers().filter_map(|node| {
        let arguments = [server.as_str(), Balancer::of(node).socket, &seconds];
        let script = script_file!("../scripts/drain-haproxy-server.sh").with_arguments(arguments);
        let drain = site.node(&node.name)?.script(script);
        Some(drain.deadline(HAPROXY_TIMEOUT).run())
    });
    join_all(drains).await;
}

/// How long [`hold_requests`] holds them. keepalived takes haproxy for hung after 4 s.
const HOLD_SECONDS: &str = "0.6";

/// The time in which a busy API server answers the requests that it has.
const IN_PROGRESS: Duration = Duration::from_millis(200);

/// Returns at the start of a moment in which no request from a load balancer is in progress. A load balancer that is
/// unreachable, or not regent's, holds nothing.
pub(crate) async fn hold_requests(site: &Site) {
    let endpoint = site.plan.network.endpoint.to_string();
    let holds = site.plan.load_balancers().filter_map(|node| {
        let arguments = [Balancer::of(node).haproxy, &endpoint, HOLD_SECONDS];
        let script = script_file!("../scripts/hold-requests.sh").with_arguments(arguments);
        let hold = site.node(&node.name)?.script(script);
        Some(hold.deadline(HAPROXY_TIMEOUT).run())
    });
    join_all(holds).await;
    node_time::sleep(IN_PROGRESS).await;
}

/// Stops the load balancer on a leaving node, so that another one takes the endpoint's address. An unreachable node has
/// lost the address already.
pub(crate) async fn hand_over(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    if let Some(node) = planned_or_leaving(site, name)
        .ok()
        .filter(NodePlan::balances)
    {
        let balancer = Balancer::of(&node);
        let units = [balancer.keepalived, balancer.haproxy];
        let stop = script_file!("../scripts/stop-load-balancer.sh").with_arguments(units);
        let command = session(site, name)?.script(stop).deadline(HAPROXY_TIMEOUT);
        let _ = command.run().await;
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
            unchecked,m3,0,0,0,0\n\
            probes,m2,0,0,3,3\n\n";
        assert_eq!(busiest(csv).unwrap().as_str(), "m1");
        assert_eq!(busiest(""), None);
    }
}
