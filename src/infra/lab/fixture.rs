//! Lab records and directories for the tests of this crate and those above it.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use camino::Utf8Path;
use regent_model::config::Driver;
use regent_model::plan::Plan;

use super::record::{Connection, operation};
use super::{LabPaths, Record};
use crate::host::process::ProcessId;

/// The record of a private lab that this process holds, with an applied plan and a target plan.
pub fn recorded(plan: Option<&Plan>, target: Option<&Plan>) -> Record {
    let cluster = plan.or(target).unwrap().cluster.clone();
    let connection = Connection {
        holder: ProcessId::of(std::process::id()),
        ..Connection::new(Driver::Lxc)
    };
    let mut record = Record::new(&LabPaths::new("/state".into(), &cluster), connection).unwrap();
    record.plan = plan.cloned();
    record.operation = target.and_then(|target| operation(target, None));
    record
}

/// The record of an adopted cluster whose adopted nodes have all left.
pub fn once_adopted(plan: &Plan) -> Record {
    let mut record = recorded(Some(plan), None);
    record.connection.inherited = true;
    record
}

/// Records that this process starts to apply a plan.
pub fn begun(paths: &LabPaths, plan: &Plan) {
    let mut record = Record::read(paths).unwrap().unwrap();
    record.begin_operation(plan);
    record.write(paths).unwrap();
}

/// An empty lab in a temporary directory. Dropping the first value removes both.
pub fn scratch() -> (tempfile::TempDir, LabPaths) {
    let directory = tempfile::tempdir().unwrap();
    let state = Utf8Path::from_path(directory.path()).unwrap();
    let paths = LabPaths::new(state, &"demo".parse().unwrap());
    super::instance::private_directory(paths.root()).unwrap();
    (directory, paths)
}

/// Creates the files of a lab in an external libvirt, with no applied plan.
pub fn kept(paths: &LabPaths, plan: &Plan) {
    super::instance::private_directory(paths.root()).unwrap();
    let connection = Connection {
        // Never contacted: a lab is found by its record.
        uri: Some("lxc:///system".to_owned()),
        ..Connection::new(plan.driver)
    };
    let record = Record::new(paths, connection).unwrap();
    record.write(paths).unwrap();
    super::Secrets::ensure(paths, plan.nodes.iter().map(|node| &node.name)).unwrap();
}
