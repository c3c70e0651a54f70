//! `up --from` after the loss of every control-plane node, and with them of the cluster's record.

use regent_infra::lab::{Record, shared};
use regent_infra::server_checks;
use regent_model::fan_out::on_nodes;

use crate::shared::plan_on_servers;
use crate::{BackupSource, CommandError, NOTHING_CHANGED, Session};

/// Gives a lab without a record that of its backup, if a server in the file still has one of that cluster's nodes.
pub(super) fn take(session: &Session, backup: &BackupSource) -> Result<(), CommandError> {
    let Some(file) = plan_on_servers(session).filter(|_| !session.twin) else {
        return Ok(());
    };
    let paths = session.paths(&file.cluster);
    if Record::read(&paths)?.is_some() {
        return Ok(());
    }
    let archive = backup.decrypt(&session.age(&file)?)?;
    let record = archive
        .record()
        .map(|text| shared::parse_record(&backup.from, text));
    // A lab's backup can start a cluster on servers too.
    let Some(Ok(record)) = record else {
        return Ok(());
    };
    let servers = file.nodes.iter().filter_map(|node| node.machine.as_ref());
    let asked = servers.map(|server| server_checks::installed_node(server, &record.id));
    if session
        .wait(NOTHING_CHANGED, on_nodes(asked))?
        .iter()
        .any(Option::is_some)
    {
        shared::restore_record(&paths, record, &file, &session.store)?;
        session
            .events
            .note("took the cluster's record from the backup");
    }
    Ok(())
}
