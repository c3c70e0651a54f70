//! `regent up --lost`: removes permanently lost servers from the record.

use std::collections::BTreeSet;

use regent_infra::lab::{Lab, LabPaths, Record};
use regent_infra::provider::Capabilities;
use regent_infra::server_checks;
use regent_model::config::MachineAddress;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};

use super::Moved;
use crate::{CommandError, NOTHING_CHANGED, Session, resolve_node};

/// Why `--lost` is refused.
#[derive(Debug, thiserror::Error)]
pub enum LostServerError {
    #[error("`--lost` applies only to clusters on existing servers")]
    NotOnServers,
    #[error("`--lost` needs an existing cluster, and there is none")]
    NoCluster,
    #[error("`{0}` is not a node on a server")]
    UnknownNode(NodeName),
    #[error("cluster.yaml still names the lost server {server}")]
    StillListed { node: NodeName, server: String },
    #[error("{0} is not lost: it answers")]
    Answers(String),
    #[error("cluster.yaml replaces the server of {node}, {server}, which does not answer")]
    Silent { node: NodeName, server: String },
    #[error("{0} has a new address, and etcd has no quorum without it")]
    MovedWithoutQuorum(NodeName),
}

/// Forgets the servers of the `lost` nodes, and returns those nodes that had an etcd member, with the new nodes
/// that take their numbers.
pub(super) fn forget(
    session: &Session,
    paths: &LabPaths,
    wanted: &Plan,
    lost: Vec<NodeName>,
    moved: &[Moved],
) -> Result<BTreeSet<NodeName>, CommandError> {
    if lost.is_empty() {
        return Ok(BTreeSet::new());
    }
    if !Capabilities::of(wanted).existing_servers {
        return Err(LostServerError::NotOnServers.into());
    }
    let lab = Lab::hold(paths)?.ok_or(LostServerError::NoCluster)?;
    let record = lab.record();
    let resolve = |name| resolve_node(name, record.nodes().chain(&wanted.nodes));
    let lost: BTreeSet<_> = lost.into_iter().map(resolve).collect();
    let running = record.running();
    let recorded = |name: &NodeName| running.and_then(|plan| plan.node(name));
    let mut servers = Vec::new();
    for name in &lost {
        match recorded(name).and_then(|node| node.machine.as_ref()) {
            Some(server) => {
                require_lost(session, name, server, wanted)?;
                let is_gone = moved.iter().all(|it| it.node != *name);
                servers.extend(is_gone.then(|| server.to_string()));
            }
            // An unfinished `up` has already forgotten the server.
            None if recorded(name).or(wanted.node(name)).is_some() => {}
            None => return Err(LostServerError::UnknownNode(name.clone()).into()),
        }
        // An unfinished `up` may have created the node on another server.
        let server_in = |plan: &Plan| plan.node(name).and_then(|node| node.machine.clone());
        let begun = record.target().and_then(server_in);
        if let Some(begun) = begun.filter(|_| recorded(name).is_none())
            && server_in(wanted).is_none_or(|wanted| wanted.address != begun.address)
        {
            require_lost(session, name, &begun, wanted)?;
            servers.push(begun.to_string());
        }
    }
    // An unfinished `up` may have planned another replacement server.
    let address = |node: &NodePlan| node.machine.as_ref().map(|server| server.address);
    let has_moved = |name: &NodeName| {
        let mut known = record.nodes().filter(|node| node.name == *name);
        let wanted = wanted.node(name);
        wanted.is_some_and(|wanted| known.any(|known| address(known) != address(wanted)))
    };
    if !servers.is_empty() || lost.iter().any(has_moved) {
        lab.forget_servers(&lost, wanted)?;
    }
    if !servers.is_empty() {
        session.events.warn(format!(
            "regent no longer contacts {}; a lost server must never come back with its node of this cluster",
            servers.join(", ")
        ));
    }
    let had_member = |name: &&NodeName| {
        let node = recorded(name).or(wanted.node(name));
        node.is_some_and(NodePlan::has_member)
    };
    let members: Vec<_> = lost.iter().filter(had_member).collect();
    let takes_over = |node: &&NodePlan| {
        let mut old = members.iter().filter_map(|name| recorded(name));
        node.number > 0 && old.any(|old| (old.role, old.number) == (node.role, node.number))
    };
    let successors = wanted
        .nodes
        .iter()
        .filter(takes_over)
        .map(|node| &node.name);
    Ok(members.iter().copied().chain(successors).cloned().collect())
}

/// Refuses to exchange a server that does not answer. Its node could not leave, and would block the new one's.
pub(super) fn require_replaced_to_answer(
    session: &Session,
    paths: &LabPaths,
    wanted: &Plan,
) -> Result<(), CommandError> {
    let Some(now) = Record::read(paths)?.and_then(|record| record.plan) else {
        return Ok(());
    };
    let is_in =
        |plan: &Plan, node: &NodePlan| plan.nodes.iter().any(|it| it.address == node.address);
    for node in &now.nodes {
        let is_replaced = node.kind().is_installed_by_regent()
            && !is_in(wanted, node)
            && wanted.nodes_with(node.role).any(|new| !is_in(&now, new));
        if let Some(server) = node.machine.as_ref().filter(|_| is_replaced)
            && !session.wait(NOTHING_CHANGED, server_checks::answers(server))?
        {
            let (node, server) = (node.name.clone(), server.to_string());
            return Err(LostServerError::Silent { node, server }.into());
        }
    }
    Ok(())
}

/// Fails if the file still lists the server, or the server answers.
fn require_lost(
    session: &Session,
    node: &NodeName,
    server: &MachineAddress,
    wanted: &Plan,
) -> Result<(), CommandError> {
    let mut listed = wanted.nodes.iter().filter_map(|node| node.machine.as_ref());
    if listed.any(|listed| listed.address == server.address) {
        let (node, server) = (node.clone(), server.to_string());
        return Err(LostServerError::StillListed { node, server }.into());
    }
    match session.wait(NOTHING_CHANGED, server_checks::answers(server))? {
        true => Err(LostServerError::Answers(server.to_string()).into()),
        false => Ok(()),
    }
}
