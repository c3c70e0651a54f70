//! Finds what in a cluster's network setup would fail only after new servers have joined, or at the first failover.

mod policies;
mod tunnels;

use std::collections::BTreeSet;

use regent_clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus, retry_within};
use regent_infra::site::{Site, SkippableCheck};
use regent_model::config::Endpoint;
use regent_model::event::chain;
use regent_model::fan_out::on_nodes;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use serde_json::{Value, json};

use super::scope::Scope;
use super::{API_RETRY, Concern, Obstacle, Report};
use crate::Refusal;
use crate::peers::Server;

/// What an operation adds to a cluster on servers.
struct Growth<'a> {
    recorded: &'a Plan,
    wanted: &'a Plan,
    /// The joining nodes whose addresses are new.
    added: Vec<&'a NodePlan>,
}

impl Growth<'_> {
    fn adds(&self, role: NodeRole) -> bool {
        self.added.iter().any(|node| node.role == role)
    }
}

/// `nodes` are the API's.
pub(super) async fn check(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    scope: &Scope<'_>,
    nodes: &[NodeStatus],
) -> Report {
    let mut report = Report::default();
    let (Some(kubernetes), Some(recorded)) = (kubernetes, scope.recorded) else {
        return report;
    };
    let known = BTreeSet::from_iter(recorded.nodes.iter().map(|node| node.address));
    let mut added = scope.created();
    added.retain(|node| node.joins() && node.machine.is_some() && !known.contains(&node.address));
    if added.is_empty() || site.overrides.skip.contains(&SkippableCheck::Network) {
        return report;
    }
    let growth = Growth {
        recorded,
        wanted: scope.wanted,
        added,
    };
    let of_objects = retry_within(API_RETRY, || async {
        futures::try_join!(
            policies::check(kubernetes, &growth),
            loopback_clients(kubernetes, &growth, nodes),
            flannel_address(site, kubernetes, &growth),
        )
    });
    let (of_objects, mut refusals) =
        futures::join!(of_objects, tunnels::check(site, &growth, nodes));
    match of_objects {
        Ok((policies, clients, flannel)) => refusals.extend([policies, clients, flannel].concat()),
        Err(error) => report.warnings.push(format!(
            "the preflight could not check the cluster's network setup: {}",
            chain(&error)
        )),
    }
    let obstacle = |it: Refusal| {
        let fix = format!(
            "{}; if this does no harm, pass `--skip-check network`",
            it.remedy
        );
        Obstacle::new(
            Concern::Skippable(SkippableCheck::Network),
            it.node.as_ref(),
            it.problem,
            &fix,
        )
    };
    report.obstacles = refusals.into_iter().map(obstacle).collect();
    report
}

/// Refuses nodes on whose loopback address a workload would find no API server.
async fn loopback_clients(
    kubernetes: &Kubernetes,
    growth: &Growth<'_>,
    nodes: &[NodeStatus],
) -> Result<Vec<Refusal>, KubernetesError> {
    let Growth {
        recorded, wanted, ..
    } = growth;
    let is_ready = |node: &NodePlan| {
        nodes
            .iter()
            .any(|it| it.ready && it.name == node.name.as_str())
    };
    // A Ready worker has a proxy there, which new ones copy.
    let why = if growth.adds(NodeRole::Worker) && !recorded.workers().any(is_ready) {
        "a worker has no API server"
    } else if growth.adds(NodeRole::ControlPlane)
        && wanted.control_plane_balances()
        && !recorded.control_plane_balances()
    {
        "an API server beside a load balancer listens only on its node's address"
    } else {
        return Ok(Vec::new());
    };
    let Some(first) = recorded.control_plane().next() else {
        return Ok(Vec::new());
    };
    let server = match recorded.endpoint {
        Endpoint::None => recorded.api_server(first),
        _ => recorded.endpoint(),
    };
    let loopback = BTreeSet::from(["127.0.0.1", "localhost", "::1"].map(str::to_owned));
    let clients = kubernetes.pinned_clients(&loopback).await?.into_iter();
    let refusals = clients.map(|client| {
        let problem = format!("the {client} expects the API at {}, but {why}", client.host);
        let command = client.command(&server.ip().to_string(), server.port());
        Refusal::of_cluster(
            problem,
            format!("run `{command}`, and change its manifest or chart alike"),
        )
    });
    Ok(refusals.collect())
}

/// From 0.28, Flannel prefers a permanent address of the interface to one from DHCP. So it would take the virtual IP for
/// the node's, and the node's pods would be cut off when that moves.
async fn flannel_address(
    site: &Site,
    kubernetes: &Kubernetes,
    growth: &Growth<'_>,
) -> Result<Vec<Refusal>, KubernetesError> {
    let holders = Vec::from_iter(growth.added.iter().filter(|node| node.balances()));
    if holders.is_empty() {
        return Ok(Vec::new());
    }
    let sets = kubernetes.daemon_set_objects::<Value>().await?;
    let Some(command) = sets.iter().find_map(command_to_pin_flannel) else {
        return Ok(Vec::new());
    };
    let leased = holders.into_iter().map(async |node| {
        let script = format!("ip -o address show to {} dynamic", node.address);
        let output = Server::New(node).run(site, script).await.ok()?;
        let problem = "its address is from DHCP, so Flannel 0.28 and later would take the virtual IP for the node's, and cut its pods off at a failover";
        (!output.trim().is_empty()).then(|| Refusal::on(&node.name, problem, format!("tell Flannel the node's address with `{command}`")))
    });
    Ok(on_nodes(leased).await.into_iter().flatten().collect())
}

/// The command that gives a DaemonSet's Flannel its node's address, if it has a Flannel that chooses one itself.
fn command_to_pin_flannel(set: &Value) -> Option<String> {
    let words = |container: &Value| {
        let variables = items(&container["env"]).map(|variable| &variable["name"]);
        let all = items(&container["command"])
            .chain(items(&container["args"]))
            .chain(variables);
        Vec::from_iter(all.filter_map(Value::as_str)).join(" ")
    };
    let mut containers = items(&set["spec"]["template"]["spec"]["containers"]);
    let flannel = containers.find(|container| words(container).contains("flanneld"))?;
    let settings = [
        "-iface",
        "-public-ip",
        "FLANNELD_IFACE",
        "FLANNELD_PUBLIC_IP",
    ];
    if settings
        .iter()
        .any(|setting| words(flannel).contains(setting))
    {
        return None;
    }
    let variable = json!({"name": "FLANNELD_IFACE", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}});
    let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": flannel["name"], "env": [variable]}]}}}});
    let (namespace, name) = (
        set["metadata"]["namespace"].as_str()?,
        set["metadata"]["name"].as_str()?,
    );
    Some(format!(
        "kubectl --namespace {namespace} patch daemonset {name} --patch '{patch}'"
    ))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_flannel_that_chooses_its_address_needs_to_be_told() {
        let needs = |command: &[&str], variable: &str| {
            let container = json!({"name": "net", "command": command, "env": [{"name": variable}]});
            let set = json!({"metadata": {"namespace": "a", "name": "b"}, "spec": {"template": {"spec": {"containers": [container]}}}});
            command_to_pin_flannel(&set).is_some()
        };
        assert!(needs(&["/opt/bin/flanneld", "--ip-masq"], "POD_NAME"));
        assert!(!needs(
            &["/opt/bin/flanneld", "--iface-can-reach=192.0.2.1"],
            "POD_NAME"
        ));
        assert!(!needs(&["/opt/bin/flanneld"], "FLANNELD_IFACE"));
        assert!(!needs(&["calico-node"], "POD_NAME"));
    }
}
