//! Finds the nodes that a user names, and reads their journals.

use std::collections::BTreeSet;

use regent_infra::node::Node;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::NodeImage;

use super::{CommandError, LockMode, NOTHING_CHANGED, Session};

/// Returns the name of the node that a user means. `master1` and `worker1` stand for `m1` and `w1`, and those for the
/// host nodes with these numbers. A node's own name comes first.
pub fn resolve_node<'a>(name: NodeName, nodes: impl IntoIterator<Item = &'a NodePlan>) -> NodeName {
    let nodes: Vec<_> = nodes.into_iter().collect();
    let find = |name: &NodeName| {
        let own = nodes.iter().find(|node| node.name == *name);
        let short = || nodes.iter().find(|it| it.alias().as_ref() == Some(name));
        own.or_else(short).map(|node| node.name.clone())
    };
    let shorten = |word: &str, letter: &str| {
        let number = name.as_str().strip_prefix(word)?;
        let short: NodeName = format!("{letter}{number}").parse().ok()?;
        short.is_generated().then_some(short)
    };
    let short = shorten("master", "m").or_else(|| shorten("worker", "w"));
    let found = find(&name).or_else(|| find(short.as_ref()?));
    found.or(short).unwrap_or(name)
}

/// Resolves a name among the nodes of a site, including those that an unfinished `up` was adding.
pub(crate) fn resolve_on_site(site: &Site, name: NodeName) -> NodeName {
    let record = site.lab.record();
    resolve_node(name, site.plan.nodes.iter().chain(record.nodes()))
}

/// Resolves a name, and fails unless the plan has that node.
pub(super) fn known_node(plan: &Plan, name: NodeName) -> Result<NodeName, CommandError> {
    let name = resolve_node(name, &plan.nodes);
    match plan.node(&name) {
        Some(_) => Ok(name),
        None => Err(CommandError::no_such_node(plan, &name)),
    }
}

/// Resolves names, and fails unless the plan has all those nodes.
pub(crate) fn known_nodes(
    plan: &Plan,
    names: Vec<NodeName>,
) -> Result<BTreeSet<NodeName>, CommandError> {
    names
        .into_iter()
        .map(|name| known_node(plan, name))
        .collect()
}

/// The node of that name, including one that an unfinished `up` was adding.
pub(crate) fn site_node<'a>(site: &'a Site, name: &NodeName) -> Result<&'a Node, CommandError> {
    site.node(name)
        .ok_or_else(|| CommandError::no_such_node(&site.plan, name))
}

/// The image that the nodes of a running lab boot.
pub(crate) fn boot_image(site: &Site) -> Result<NodeImage, CommandError> {
    site.lab.record().image.ok_or(CommandError::NoImage)
}

/// `regent logs`: the last `lines` of a node's journal, limited to `units` if any are given.
pub fn journal(
    session: &Session,
    node: NodeName,
    units: &[String],
    lines: u32,
) -> Result<String, CommandError> {
    let mut command = vec![
        "journalctl".to_owned(),
        "--no-pager".to_owned(),
        format!("--lines={lines}"),
    ];
    if session.json {
        command.push("--output=json".to_owned());
    }
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |site| {
        let name = resolve_on_site(&site, node);
        let node = site.plan.node(&name);
        let balancer = node.filter(|node| node.balances()).map(Balancer::of);
        // A host node's load balancer has other unit names.
        let units = units.iter().map(|unit| match (unit.as_str(), balancer) {
            ("haproxy", Some(balancer)) => balancer.haproxy,
            ("keepalived", Some(balancer)) => balancer.keepalived,
            (unit, _) => unit,
        });
        command.extend(units.map(|unit| format!("--unit={unit}")));
        let journal = site_node(&site, &name)?.command(&command).run().await;
        journal.map_err(|error| CommandError::Journal(Box::new(error)))
    })
}

#[cfg(test)]
mod tests {
    use regent_model::config::{Driver, Machine, load};
    use regent_model::plan::derive::{self, ReferencedFiles, Servers, assign};

    use super::*;

    #[test]
    fn a_host_node_answers_to_its_short_name() {
        let file = "apiVersion: regent/v1
name: demo
controlPlane: {machines: [{address: 192.0.2.1, name: s1}, {address: 192.0.2.2, name: Db.Example.ORG}, {address: 192.0.2.3, name: s3}]}
workers: {machines: [{address: 192.0.2.4, name: s4}]}
loadBalancer: {on: controlPlane, address: 192.0.2.250}
network: {cidr: 192.0.2.0/24}";
        let spec = load(file, "", &Machine::default()).unwrap().spec;
        let mut plan = derive::plan(&spec, Driver::Lxc, ReferencedFiles::default());
        assign(&mut plan, &Servers::default()).unwrap();
        for (typed, meant) in [("m2", "db.example.org"), ("worker1", "s4"), ("s3", "s3")] {
            let name = resolve_node(typed.parse().unwrap(), &plan.nodes);
            assert_eq!(name.as_str(), meant);
        }
    }
}
