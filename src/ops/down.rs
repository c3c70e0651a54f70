//! `regent down`: removes a lab, whatever state it is in.

use regent_infra::lab::{Lab, Record};
use regent_infra::provider::Capabilities;
use regent_model::event::abridged;
use regent_model::name::{ClusterName, NodeName};

use super::consent::ConsentError;
use super::session::other_labs;
use super::{CommandError, Session, resolve_node, servers};

/// The options of `regent down`.
#[derive(Debug)]
pub struct Options {
    /// The cluster to remove. The default is the file's `name`.
    pub name: Option<ClusterName>,
    /// Nodes whose servers are permanently lost, and are not contacted.
    pub lost: Vec<NodeName>,
    /// The cluster's name, as consent to delete a cluster on servers.
    pub confirmed: Option<ClusterName>,
}

/// Removes the lab, and returns its name.
pub fn run(session: &Session, options: Options) -> Result<ClusterName, CommandError> {
    let by_file = options.name.is_none() && session.file.is_file();
    let name = match options.name {
        Some(name) => session.named_cluster(name)?,
        None => {
            let head = session.head();
            let head = head.map_err(|error| CommandError::NoClusterToRemove(Box::new(error)))?;
            session.require_consent(head.changes)?;
            session.require_own_cluster(&head.name)?;
            session.selected_name(head.name)
        }
    };
    let confirmed = options.confirmed.as_ref();
    if confirmed.is_some_and(|confirmed| *confirmed != name) {
        return Err(ConsentError::OtherName(name).into());
    }
    session.require_own_lab(&name)?;
    let (paths, events) = (session.paths(&name), session.events.clone());
    if let Some(others) = other_labs(&paths) {
        events.warn(others);
    }
    let erased = Lab::nodes_erased_from_servers(&paths);
    if !erased.is_empty() {
        let nodes: Vec<_> = erased.iter().map(NodeName::to_string).collect();
        let impact = format!(
            "this deletes the cluster from {}, with etcd's data and the CA",
            abridged(&nodes, 6)
        );
        session.confirm(&name, confirmed, &impact)?;
    }
    let is_confirmed = !erased.is_empty();
    // A broken file or record must not block the removal, which then uses the recorded SSH settings.
    if let Some(Ok(file)) = by_file.then(|| session.read_file_alone())
        && Capabilities::of(&file.plan).existing_servers
        && let Err(error) = servers::record_ssh_settings(session, &paths, &file.plan)
    {
        if error.is_interrupted() {
            return Err(error);
        }
        events.warn(error.summary());
    }
    let record = session.readable_record(&name);
    let resolve = |name| resolve_node(name, record.iter().flat_map(Record::nodes));
    let lost: Vec<_> = options.lost.into_iter().map(resolve).collect();
    session.blocking("run `regent down` again to finish", move || {
        Lab::down_without(&paths, &lost, is_confirmed, &events)
    })??;
    Ok(name)
}
