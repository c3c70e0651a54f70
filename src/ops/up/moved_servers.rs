//! Moves a host node whose server has a new address. It leaves the cluster like a lost one, and is installed again with
//! its name. Its volumes stay on the server.

use regent_infra::lab::{Lab, LabPaths};
use regent_infra::{provider, server_checks};
use regent_model::config::MachineAddress;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_reconcile::{self as reconcile, Preview};

use super::{INTERRUPTED, LostServerError};
use crate::{CommandError, LockMode, NOTHING_CHANGED, Session, on_own_thread};

/// A node, and its server at the new address.
pub(super) struct Moved {
    pub(super) node: NodeName,
    server: MachineAddress,
}

/// The nodes that the cluster has installed on the file's servers, at addresses that the record does not have.
pub(super) fn find(session: &Session) -> Result<Vec<Moved>, CommandError> {
    let Some(file) = crate::shared::plan_on_servers(session).filter(|_| !session.twin) else {
        return Ok(Vec::new());
    };
    let is_own = session.require_own_cluster(&file.cluster).is_ok();
    let Some(record) = session.readable_record(&file.cluster).filter(|_| is_own) else {
        return Ok(Vec::new());
    };
    let known = record.servers();
    let is_new = |node: &&NodePlan| known.iter().all(|it| it.address != node.address);
    let servers = file
        .nodes
        .iter()
        .filter(is_new)
        .filter_map(|it| it.machine.clone());
    let asked = servers.map(async |server| {
        let node = server_checks::installed_node(&server, &record.id).await?;
        Some(Moved { node, server })
    });
    let found = session.wait(NOTHING_CHANGED, on_nodes(asked))?;
    Ok(found.into_iter().flatten().collect())
}

/// Refuses unless etcd has a quorum without the moved nodes, whose members lose their data.
pub(super) fn require_quorum(session: &Session, moved: &[Moved]) -> Result<(), CommandError> {
    if moved.is_empty() {
        return Ok(());
    }
    let (opened, _) = session.open_quietly(LockMode::Look)?;
    let is_member = |it: &&Moved| opened.node(&it.node).is_some_and(NodePlan::has_member);
    let Some(member) = moved.iter().find(is_member) else {
        return Ok(());
    };
    let has_quorum = async |site| Ok::<_, CommandError>(reconcile::has_quorum(&site).await);
    match on_own_thread(|| session.on_opened(opened.clone(), has_quorum))? {
        true => Ok(()),
        false => Err(LostServerError::MovedWithoutQuorum(member.node.clone()).into()),
    }
}

pub(super) fn preview(moved: &[Moved]) -> Preview {
    let describe = |Moved { node, server }: &Moved| {
        format!(
            "the new address of {node}, {}: it leaves the cluster and joins again, and its volumes stay",
            server.address
        )
    };
    Preview {
        rounds: Vec::new(),
        refusals: Vec::new(),
        settings: moved.iter().map(describe).collect(),
    }
}

/// Removes the nodes from their servers. The record has forgotten their old addresses.
pub(super) fn uninstall(
    session: &Session,
    paths: &LabPaths,
    moved: Vec<Moved>,
) -> Result<(), CommandError> {
    for Moved { node, server } in moved {
        let address = server.address;
        session.events.note(format!(
            "{node} has moved to {address}: it joins again, and its volumes stay"
        ));
        let lab = Lab::hold(paths)?.ok_or(LostServerError::NoCluster)?;
        let events = session.events.clone();
        session.blocking(INTERRUPTED, move || {
            provider::uninstall(&lab, &node, &server, &events)
        })??;
    }
    Ok(())
}
