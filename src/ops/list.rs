//! `regent list`: the labs and clusters that regent manages, from their records. Contacts no node.

use camino::Utf8PathBuf;
use regent_infra::lab::{self, LabPaths, Presence, Record};
use regent_model::config::{Driver, KubernetesVersion};
use regent_model::event::chain;
use regent_model::name::{ClusterName, NodeName};
use serde::Serialize;

use super::{CommandError, Session, ownership};

/// One lab or cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub name: ClusterName,
    /// `running`, `stopping`, `stopped`, `remote` or `damaged`.
    pub state: &'static str,
    /// Whether an `up` has yet to finish.
    pub unfinished: bool,
    pub kubernetes: Option<KubernetesVersion>,
    pub driver: Option<Driver>,
    /// `private`, a libvirt URI, or the word for servers.
    pub connect: Option<String>,
    pub nodes: Vec<NodeName>,
    pub directory: Utf8PathBuf,
    /// Why the record cannot be read.
    pub error: Option<String>,
}

/// Lists the labs of the session's state directory, and the running labs of other state directories.
pub fn run(session: &Session) -> Result<Vec<Entry>, CommandError> {
    if let Some(hidden) = ownership::root_has_labs() {
        session.advise(hidden);
    }
    Ok(lab::all(&session.state)?.iter().filter_map(entry).collect())
}

/// Describes a lab. An empty directory is none, and a damaged one does not hide the others.
fn entry(paths: &LabPaths) -> Option<Entry> {
    let read = Record::read(paths).transpose()?;
    let record = read.as_ref().ok();
    let plan = record.and_then(Record::running);
    let nodes = plan.into_iter().flat_map(|plan| &plan.nodes);
    Some(Entry {
        name: paths.cluster().clone(),
        state: match record.map(|record| Presence::of(paths, record)) {
            Some(Presence::Running) => "running",
            Some(Presence::Stopping) => "stopping",
            Some(Presence::Stopped) => "stopped",
            Some(Presence::Remote) => "remote",
            None => "damaged",
        },
        unfinished: record.is_some_and(|record| record.settled().is_none()),
        kubernetes: plan.map(|plan| plan.kubernetes),
        driver: plan.map(|plan| plan.driver),
        connect: plan.map(|plan| plan.connect.to_string()),
        nodes: nodes.map(|node| node.name.clone()).collect(),
        directory: paths.root().to_owned(),
        error: read.as_ref().err().map(|error| chain(error)),
    })
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::{recorded, scratch};
    use regent_model::fixture::planned;

    use super::*;
    use crate::{LockMode, OpsError};

    /// The record's holder is this process, as after a reboot that gave its PID to another program.
    #[test]
    fn a_lab_without_its_holder_is_stopped() {
        let (_directory, paths) = scratch();
        assert!(entry(&paths).is_none());
        let plan = planned(|_| {});
        regent_model::file::write_json(&paths.record(), &recorded(Some(&plan), None)).unwrap();
        let listed = entry(&paths).unwrap();
        assert_eq!((listed.state, listed.unfinished), ("stopped", false));
        assert_eq!(listed.kubernetes, Some(plan.kubernetes));
        assert_eq!(listed.nodes.len(), plan.nodes.len());
        let opened = crate::open(&paths, LockMode::Look);
        assert!(matches!(opened, Err(OpsError::Stopped(_))), "{opened:?}");

        std::fs::write(paths.record(), "{").unwrap();
        let listed = entry(&paths).unwrap();
        assert_eq!(listed.state, "damaged");
        assert!(listed.error.unwrap().contains("lab.json"));
    }
}
