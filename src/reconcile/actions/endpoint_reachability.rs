//! Refuses a step that would cut part of an adopted cluster off from its API.
//!
//! The causes are in the owner's setup: a firewall, a proxy, a virtual IP, or a CNI plugin that is pinned to one API
//! server. The checks run on the nodes, because only there are the processes' effective settings known.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::config::Endpoint;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use crate::actions::control_plane;
use crate::actions::control_plane::ASK;
use crate::error::refuse;
use crate::lookup::{api_server, planned_or_leaving, script_succeeds, session};
use crate::operations::adopted;
use crate::{ReconcileError, Refusal};

/// Shell text that prints `closed` unless `$place` (`ADDRESS/PORT`) accepts a connection within ten tries.
pub(crate) const TRIES: &str = concat!("\n", include_str!("../scripts/try-tcp-port.sh"));

/// The deadline for [`TRIES`].
const TRIES_TIMEOUT: Duration = Duration::from_secs(40);

/// Refuses to point a node at a load balancer that it cannot reach. For a control-plane node, every reachable adopted
/// node is checked: that node moves first, and then every kube-proxy at once.
pub(crate) async fn check_reaches_endpoint(
    site: &Site,
    repointed: &NodePlan,
) -> Result<(), ReconcileError> {
    if site.plan.endpoint == Endpoint::None {
        return Ok(());
    }
    let nodes = site.plan.adopted();
    let nodes = nodes
        .filter(|node| node.name == repointed.name || repointed.role == NodeRole::ControlPlane);
    let output = on_nodes(nodes.map(async |node| match obstacles(site, node).await {
        Err(_) if node.name != repointed.name => Ok(Vec::new()),
        output => output,
    }));
    let refusals: Result<Vec<_>, _> = output.await.into_iter().collect();
    refuse(refusals?.concat())
}

async fn obstacles(site: &Site, node: &NodePlan) -> Result<Vec<Refusal>, ReconcileError> {
    let endpoint = site.plan.endpoint();
    let script = format!("place={}/{}{TRIES}", endpoint.ip(), endpoint.port());
    let output = session(site, &node.name)?
        .script(script)
        .deadline(TRIES_TIMEOUT);
    let closed = output.run().await?.contains("closed").then(|| Refusal::on(
        &node.name,
        format!("it cannot connect to the control plane endpoint, {endpoint}"),
        "allow that connection in the firewalls and the load balancer, then run `regent up` to resume",
    ));
    let proxied = proxied_clients(site, &site.plan, node).await?;
    Ok(closed.into_iter().chain(proxied).collect())
}

/// Returns a refusal for each of a node's API clients that would reach the endpoint of `plan` through an HTTP proxy.
pub(crate) async fn proxied_clients(
    site: &Site,
    plan: &Plan,
    node: &NodePlan,
) -> Result<Vec<Refusal>, ReconcileError> {
    let endpoint = plan.endpoint();
    let address = endpoint.ip().to_string();
    let host = plan.called_host().unwrap_or(&address);
    let programs = match node.role {
        NodeRole::Worker => "kubelet|kube-proxy",
        _ => "kube-proxy",
    };
    let script = script_file!("../scripts/list-proxied-processes.sh").with_arguments([programs]);
    let output = session(site, &node.name)?
        .script(script)
        .deadline(TRIES_TIMEOUT);
    let refusal = |line: &str| {
        let (program, exceptions) = line.split_once('=')?;
        let problem =
            format!("its {program} would send requests for the control plane endpoint to a proxy");
        let fix = format!("add {host} to its NO_PROXY, then run `regent up`");
        let is_proxied = !matches_no_proxy(host, endpoint.port(), exceptions);
        is_proxied.then(|| Refusal::on(&node.name, problem, fix))
    };
    Ok(output.run().await?.lines().filter_map(refusal).collect())
}

/// Whether `NO_PROXY` matches a host and port, by Go's rules (`golang.org/x/net/http/httpproxy`).
fn matches_no_proxy(host: &str, port: u16, exceptions: &str) -> bool {
    exceptions
        .to_lowercase()
        .split(',')
        .map(str::trim)
        .any(|one| {
            let one = one.strip_suffix(&format!(":{port}")).unwrap_or(one);
            let within = match host.parse::<IpAddr>() {
                Ok(address) => one
                    .parse()
                    .is_ok_and(|range: IpNet| range.contains(&address)),
                Err(_) => host.ends_with(&format!(".{}", one.trim_start_matches(['*', '.']))),
            };
            one == "*" || one == host || within
        })
}

/// Refuses to remove an adopted control-plane node, Ready or not, through which alone others reach the API. A server
/// that is down, or belongs to another cluster, serves no such clients.
pub(crate) async fn check_not_needed(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let node = planned_or_leaving(site, name).ok();
    let node = node.filter(|it| it.role == NodeRole::ControlPlane);
    let Some(node) = node.filter(|it| !it.kind().is_installed_by_regent()) else {
        return Ok(());
    };
    // An adopted node that the user has declared lost has no server in its plan.
    let is_given_up = node.machine.is_none();
    if is_given_up || is_dead(site, &node).await? || adopted::is_elsewhere(site, &node).await? {
        return Ok(());
    }
    let mut refusals = Vec::from_iter(holds_virtual_ip(site, &node).await?);
    refusals.extend(pinned_clients(site, &node).await?);
    refuse(refusals)
}

/// Whether the node is down. Fails if SSH does not work although its API server is ready.
async fn is_dead(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    let command = session(site, &node.name)?.script("true").deadline(ASK);
    match command.run().await {
        Err(error) if api_server(site, node).await?.ready().await => Err(error.into()),
        output => Ok(output.is_err()),
    }
}

async fn holds_virtual_ip(site: &Site, node: &NodePlan) -> Result<Option<Refusal>, ReconcileError> {
    let endpoint = site.plan.network.endpoint;
    let mut control_plane = site.plan.control_plane();
    let is_last = control_plane.all(|other| other.kind().is_installed_by_regent());
    let is_virtual_ip = site.plan.external_balancer() && endpoint != node.address;
    if !is_last || !is_virtual_ip {
        return Ok(None);
    }
    let has = session(site, &node.name)?.script(format!("ip -o -4 address show to {endpoint}"));
    let problem = format!(
        "it holds the control plane endpoint's address {endpoint}, probably through kube-vip or keepalived, which regent has not set up on any other node"
    );
    let refusal = cannot_remove(node, problem, "move that address to another machine");
    Ok((!has.run().await?.is_empty()).then_some(refusal))
}

async fn pinned_clients(site: &Site, node: &NodePlan) -> Result<Vec<Refusal>, ReconcileError> {
    let NodePlan { name, address, .. } = node;
    if !script_succeeds(site, name, "pgrep -x --ns $$ --nslist net kube-apiserver").await? {
        return Ok(Vec::new());
    }
    // A DaemonSet's pods run on any other node too.
    let other = control_plane::working_control_plane_node(site).await?;
    let list = script_file!("../scripts/list-pinned-api-clients.sh")
        .with_arguments([address.to_string(), name.to_string()]);
    let command = session(site, &other)?.script(list);
    let fix = format!(
        "point KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT in those pods at {}",
        site.plan.called_endpoint()
    );
    let refusal = |program| {
        let problem = format!("{program} on {other} uses only this node's API server");
        cannot_remove(node, problem, &fix)
    };
    Ok(command.run().await?.lines().map(refusal).collect())
}

fn cannot_remove(node: &NodePlan, problem: String, fix: &str) -> Refusal {
    let fix = format!("the node was not removed: {fix}, then run `regent up` to resume");
    Refusal::on(&node.name, problem, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_matched_as_in_go() {
        for (host, exceptions, wanted) in [
            ("192.0.2.10", "", false),
            ("192.0.2.10", "192.0.2.11,2.10,192.0.2.*", false),
            ("192.0.2.10", "192.0.2.10:443", false),
            ("192.0.2.10", "192.0.2.10:6443", true),
            ("192.0.2.10", "localhost, 192.0.2.0/24", true),
            ("192.0.2.10", "*", true),
            ("api.example.org", "ample.org,.api.example.org,", false),
            ("api.example.org", "Example.org", true),
            ("api.example.org", "*.example.org", true),
        ] {
            assert_eq!(
                matches_no_proxy(host, 6443, exceptions),
                wanted,
                "{exceptions}"
            );
        }
    }
}
