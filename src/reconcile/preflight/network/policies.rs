//! Finds NetworkPolicies that name today's API servers by their addresses, and would not admit new ones.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use regent_clients::kubernetes::{Kubernetes, KubernetesError};
use regent_model::plan::NodeRole;
use serde_json::Value;

use super::{Growth, items};
use crate::Refusal;

pub(super) async fn check(
    kubernetes: &Kubernetes,
    growth: &Growth<'_>,
) -> Result<Vec<Refusal>, KubernetesError> {
    if !growth.adds(NodeRole::ControlPlane) {
        return Ok(Vec::new());
    }
    let old = Vec::from_iter(growth.recorded.control_plane().map(|node| node.address));
    let new = growth
        .added
        .iter()
        .filter(|node| node.role == NodeRole::ControlPlane);
    let new = Vec::from_iter(new.map(|node| node.address));
    let policies = kubernetes.network_policies().await?;
    let port = growth.wanted.layout.api_port;
    Ok(policies
        .iter()
        .flat_map(|policy| refusals(policy, port, &old, &new))
        .collect())
}

fn refusals(policy: &Value, port: u16, old: &[Ipv4Addr], new: &[Ipv4Addr]) -> Vec<Refusal> {
    let (spec, metadata) = (&policy["spec"], &policy["metadata"]);
    let to_api = items(&spec["egress"]).filter(|rule| has_port(rule, port));
    let directions = [
        (
            Vec::from_iter(to_api.map(|rule| &rule["to"])),
            "connections to",
        ),
        // API servers call webhooks and aggregated APIs, at any port.
        (
            Vec::from_iter(items(&spec["ingress"]).map(|rule| &rule["from"])),
            "connections from",
        ),
    ];
    let refusal = |(rules, what): (Vec<&Value>, &str)| {
        let is_admitted = |address: &Ipv4Addr| rules.iter().any(|peers| admits(peers, *address));
        let missing = Vec::from_iter(
            new.iter()
                .filter(|it| !is_admitted(it))
                .map(|it| format!("{it}/32")),
        );
        let (namespace, name) = (metadata["namespace"].as_str()?, metadata["name"].as_str()?);
        let problem = format!(
            "the NetworkPolicy {namespace}/{name} allows {what} today's API servers by address, and none {} the new ones",
            what.rsplit(' ').next()?
        );
        (old.iter().all(is_admitted) && !missing.is_empty()).then(|| {
            Refusal::of_cluster(
                problem,
                format!("add an `ipBlock` for {}", missing.join(" and ")),
            )
        })
    };
    directions.into_iter().filter_map(refusal).collect()
}

/// Whether a rule applies to a TCP port. One without ports applies to all.
fn has_port(rule: &Value, port: u16) -> bool {
    let covers = |it: &Value| {
        let is_tcp = it["protocol"]
            .as_str()
            .is_none_or(|protocol| protocol == "TCP");
        let range = it["port"]
            .as_u64()
            .map(|first| first..=it["endPort"].as_u64().unwrap_or(first));
        is_tcp && (it["port"].is_null() || range.is_some_and(|range| range.contains(&port.into())))
    };
    items(&rule["ports"]).next().is_none() || items(&rule["ports"]).any(covers)
}

/// Whether a rule's peers include an address. No peers mean everybody.
fn admits(peers: &Value, address: Ipv4Addr) -> bool {
    let contains = |cidr: &Value| {
        let range = cidr.as_str().and_then(|cidr| cidr.parse::<IpNet>().ok());
        range.is_some_and(|range| range.contains(&IpAddr::V4(address)))
    };
    let mut blocks = items(peers).map(|peer| &peer["ipBlock"]);
    items(peers).next().is_none()
        || blocks.any(|block| contains(&block["cidr"]) && !items(&block["except"]).any(contains))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_is_named_if_it_admits_only_the_old_api_servers() {
        let own = json!([{"ipBlock": {"cidr": "192.0.2.1/32"}}]);
        let subnet =
            |except: &[&str]| json!([{"ipBlock": {"cidr": "192.0.2.0/24", "except": except}}]);
        for (spec, is_named) in [
            (json!({"egress": [{"to": own}]}), true),
            (
                json!({"ingress": [{"from": own, "ports": [{"port": 9443}]}]}),
                true,
            ),
            (
                json!({"egress": [{"to": own, "ports": [{"port": 6000, "endPort": 7000}]}]}),
                true,
            ),
            (json!({"egress": [{"to": subnet(&["192.0.2.2/31"])}]}), true),
            (json!({"egress": [{"to": subnet(&[])}]}), false),
            (
                json!({"egress": [{"to": own, "ports": [{"port": 5432}, {"protocol": "UDP"}]}]}),
                false,
            ),
            (
                json!({"egress": [{"to": own}, {"ports": [{"port": 6443}]}]}),
                false,
            ),
            (json!({"egress": [{"to": [{"podSelector": {}}]}]}), false),
            (json!({}), false),
        ] {
            let policy = json!({"metadata": {"namespace": "a", "name": "b"}, "spec": spec});
            let found = refusals(
                &policy,
                6443,
                &[[192, 0, 2, 1].into()],
                &[[192, 0, 2, 2].into()],
            );
            assert_eq!(found.len(), usize::from(is_named), "{spec}");
        }
    }
}
