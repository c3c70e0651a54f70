//! Checks the servers of a running cluster for what would stop a migration, an upgrade or a removal half-way.

use regent_clients::kubernetes::NodeStatus;
use regent_infra::node::script_file;
use regent_infra::site::{Site, SkippableCheck};
use regent_model::config::Endpoint;
use regent_model::event::chain;
use regent_model::fan_out::on_nodes;
use regent_model::plan::{NodeKind, NodePlan, Plan};

use super::scope::Scope;
use super::{Concern, Obstacle};
use crate::actions::endpoint_reachability;
use crate::lookup::{Domains, try_script};
use crate::{ReconcileError, Refusal};

/// The space for a version's binaries and images, in MiB. It is also the reserve next to a copy of etcd's data.
const UPGRADE_MIB: u64 = 1024;

const CONCERN: Concern = Concern::Skippable(SkippableCheck::Servers);

/// `nodes` are the API's.
pub(super) async fn check(site: &Site, scope: &Scope<'_>, nodes: &[NodeStatus]) -> Vec<Obstacle> {
    let Some(recorded) = scope.recorded else {
        return Vec::new();
    };
    let moves = recorded.endpoint == Endpoint::None && scope.wanted.endpoint != Endpoint::None;
    let (recorded, wanted) = (recorded.indexed(), scope.wanted.indexed());
    let of_hosts = recorded
        .hosts()
        .filter(|it| !scope.is_lost(&it.name))
        .map(async |node| {
            let stays = wanted.node(&node.name).is_some();
            match node.kind() {
                NodeKind::Adopted if stays && moves => follows_endpoint(site, scope, node).await,
                // After a move, other nodes no longer depend on this one.
                NodeKind::Adopted if !stays && !moves => is_needed(site, scope, node).await,
                _ if scope.upgraded.contains(&node.name) => {
                    lacks_space(site, scope, node).await.into_iter().collect()
                }
                _ => Vec::new(),
            }
        });
    let refusals = on_nodes(of_hosts).await.concat();
    let mut added = scope.created();
    added.retain(|node| node.kind() == NodeKind::Host && recorded.node(&node.name).is_none());
    // A lost server's Node stays Ready for a while.
    added.retain(|node| !scope.is_lost(&node.name));
    let nodes = NodeStatus::by_name(nodes);
    let namesakes = added
        .into_iter()
        .filter_map(|node| name_in_use(node, nodes.get(node.name.as_str())?));
    let obstacle = |it: Refusal| Obstacle::new(CONCERN, it.node.as_ref(), it.problem, &it.remedy);
    let refusals = refusals.into_iter().chain(namesakes);
    refusals.map(obstacle).collect()
}

/// Refuses a plan with a container node that its server does not have, as after an interrupted conversion.
pub(super) fn missing_containers(wanted: &Plan, domains: &Domains) -> Vec<Obstacle> {
    let is_missing = |node: &&NodePlan| {
        node.kind() == NodeKind::ServerContainer && !domains.contains_key(&node.name)
    };
    let obstacle = |node: &NodePlan| {
        let problem =
            "its container is gone, and regent no longer creates container nodes on servers";
        let fix = format!(
            "if it is being converted, finish that with `regent up`; otherwise remove {} from cluster.yaml and run `regent up`, then add it again as a host node",
            node.address
        );
        Obstacle::new(CONCERN, Some(&node.name), problem.to_owned(), &fix)
    };
    wanted
        .nodes
        .iter()
        .filter(is_missing)
        .map(obstacle)
        .collect()
}

/// Every node's kubeconfigs change with the endpoint, and its kubelet and kube-proxy must then connect directly.
async fn follows_endpoint(site: &Site, scope: &Scope<'_>, node: &NodePlan) -> Vec<Refusal> {
    let proxied = endpoint_reachability::proxied_clients(site, scope.wanted, node).await;
    proxied.unwrap_or_else(|error| {
        let why = chain(&error);
        let problem = format!("it cannot be pointed at the new endpoint: {why}");
        let fix = "start its server, or remove it from cluster.yaml and pass it to `--lost`";
        vec![Refusal::on(&node.name, problem, fix)]
    })
}

async fn is_needed(site: &Site, scope: &Scope<'_>, node: &NodePlan) -> Vec<Refusal> {
    // The check asks the nodes that stay. In a dry run, the site has the recorded plan.
    let mut staying = site.clone();
    staying.plan = scope.wanted.clone();
    staying
        .plan
        .nodes
        .retain(|it| site.node(&it.name).is_some());
    match endpoint_reachability::check_not_needed(&staying, &node.name).await {
        Err(ReconcileError::Refused(refusals)) => refusals,
        // The drain checks again, and reports other errors.
        _ => Vec::new(),
    }
}

/// None if the node does not answer: the operation reports that itself.
async fn lacks_space(site: &Site, scope: &Scope<'_>, node: &NodePlan) -> Option<Refusal> {
    let script = script_file!("../scripts/print-upgrade-space.sh").plain();
    let output = try_script(site, &node.name, &script).await?;
    // The only member keeps a copy of its data.
    let copies_data = node.has_member() && scope.wanted.etcd_nodes().count() == 1;
    let (free, needed) = space(&output, copies_data)?;
    let problem = format!("the upgrade needs {needed} MiB below /var/lib, and {free} MiB are free");
    (free < needed).then(|| Refusal::on(&node.name, problem, "free some disk space there"))
}

/// The free and the needed MiB, from the output of `print-upgrade-space.sh`.
fn space(output: &str, copies_data: bool) -> Option<(u64, u64)> {
    let mut sizes = output
        .split_whitespace()
        .map_while(|it| it.parse::<u64>().ok());
    let free = sizes.next()?;
    let copy = sizes.next().filter(|_| copies_data).unwrap_or(0);
    Some((free, UPGRADE_MIB.saturating_add(copy)))
}

/// The join would delete a Node of the same name as a leftover.
fn name_in_use(node: &NodePlan, namesake: &NodeStatus) -> Option<Refusal> {
    let address = namesake.address.as_ref()?;
    (namesake.ready && *address != node.address.to_string()).then(|| {
        let problem = format!("the cluster already has a Ready Node of that name, at {address}");
        let fix = "give the new machine another `name` in cluster.yaml";
        Refusal::on(&node.name, problem, fix)
    })
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn a_container_that_is_gone_is_not_created_again() {
        let plan = crate::plan_tests::servers::containers(&["1"], &["2"]);
        let domains = [(
            "m1".parse().unwrap(),
            regent_infra::provider::DomainState::Off,
        )];
        let obstacles = missing_containers(&plan, &domains.into());
        let nodes = obstacles.into_iter().map(|obstacle| obstacle.refusal.node);
        assert_eq!(Vec::from_iter(nodes), [Some("w1".parse().unwrap())]);
        assert_eq!(missing_containers(&planned(|_| {}), &Domains::new()), []);
    }

    #[test]
    fn only_a_single_member_needs_space_for_its_data() {
        assert_eq!(space("  900\n300\n", true), Some((900, 1324)));
        assert_eq!(space("  900\n300\n", false), Some((900, 1024)));
        assert_eq!(space("900\n", true), Some((900, 1024)));
        assert_eq!(space("df: no such file", true), None);
    }

    #[test]
    fn a_new_server_does_not_take_the_name_of_a_working_node() {
        let node = planned(|_| {}).workers().next().unwrap().clone();
        let is_refused = |ready, address: String| {
            let other = NodeStatus {
                name: node.name.to_string(),
                ready,
                address: Some(address),
                ..NodeStatus::default()
            };
            name_in_use(&node, &other).is_some()
        };
        assert!(is_refused(true, "192.0.2.99".to_owned()));
        assert!(!is_refused(false, "192.0.2.99".to_owned()));
        assert!(!is_refused(true, node.address.to_string()));
    }
}
