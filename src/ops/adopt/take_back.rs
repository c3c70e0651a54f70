//! `regent adopt` on a cluster that already has its `cluster.yaml`, after plain kubeadm has changed it.

use regent_adopt::Cluster;
use regent_clients::kubernetes;
use regent_infra::host::output;
use regent_infra::lab::{AppliedFile, LabPaths, Record};
use regent_model::config::{Destination, KubernetesVersion, MachineAddress};
use regent_model::file;
use regent_model::name::ClusterName;
use regent_reconcile::{self as reconcile, ReconcileProgress};

use super::{Adopted, INTERRUPTED, conclude};
use crate::{CommandError, LockMode, Session};

/// Whether the lab at `paths` belongs to this cluster, and has no container nodes. Those run only regent's images, so
/// kubeadm cannot have changed their version.
pub(super) fn is_known(paths: &LabPaths, record: &Record, cluster: &Cluster) -> bool {
    let mut nodes = record.nodes().filter(|node| node.joins());
    let trusted = kubernetes::trusted_ca(&paths.kubeconfig());
    cluster.has_authority(trusted.as_deref()) && nodes.all(|node| node.kind().is_host())
}

/// Fetches the record that the cluster holds. If regent has installed some of its nodes, a missing `cluster.yaml` is the
/// one that was applied last, so those nodes and their load balancers stay regent's.
pub(super) fn fetch_record(
    session: &Session,
    cluster: &Cluster,
    through: &Destination,
) -> Result<(), CommandError> {
    let Some(address) = cluster.own_address() else {
        return Ok(());
    };
    let server = MachineAddress {
        address,
        login: through.clone(),
    };
    let Some(record) = crate::shared::fetch_from(session, server)? else {
        return Ok(());
    };
    let (file, paths) = (&session.file, session.paths(&record.cluster));
    let has_own_nodes = record
        .nodes()
        .any(|node| node.kind().is_installed_by_regent());
    let is_lost = has_own_nodes && !file.exists() && is_known(&paths, &record, cluster);
    if let Some(AppliedFile { text, by, at, .. }) = record.applied.filter(|_| is_lost) {
        let written = file::writable(file).and_then(|path| output::write_atomically(&path, &text));
        written.map_err(CommandError::cannot_write(file))?;
        session.note_applied_file(&paths)?;
        session.events.note(format!(
            "{file} is the file that {by} applied on {}; regent does not have the manifests, patches or other files that it names",
            at.strftime("%F")
        ));
    }
    Ok(())
}

/// Records the cluster's version, writes it into the file, and keeps everything else. Returns `None` unless the file
/// describes this cluster.
pub(super) fn run(
    session: &Session,
    cluster: &Cluster,
    name: Option<&ClusterName>,
) -> Result<Option<Adopted>, CommandError> {
    let (Ok(head), Some(version)) = (session.head(), cluster.version()) else {
        return Ok(None);
    };
    let paths = session.paths(&head.name);
    let record = Record::read(&paths)?.filter(|record| record.plan.is_some());
    let is_known = record.is_some_and(|record| is_known(&paths, &record, cluster));
    if !is_known || name.is_some_and(|name| *name != head.name) {
        return Ok(None);
    }
    let (file, events) = (&session.file, &session.events);
    let _attached = crate::shared::attach(session, crate::shared::Need::Change, None)?;
    let written = session.plan()?.kubernetes;
    let opened = crate::open(&paths, LockMode::Change)?;
    // The file comes first: with an older version than the record, it would ask for a downgrade.
    if written < version {
        let write = || {
            let text = with_version(&std::fs::read_to_string(file)?, version);
            let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(file)?);
            file::write_whole(&file::writable(file)?, text.as_bytes(), mode & 0o777)
        };
        write().map_err(CommandError::cannot_write(file))?;
        events.note(format!("{file} now has `kubernetes: {version}`"));
    }
    opened.lab.found_at(version)?;
    let wanted = session.plan()?;
    events.note(format!(
        "regent already manages this cluster, and keeps {file}"
    ));
    let known = opened.observable_part(&wanted);
    session.on_lab(opened.lab, known, Vec::new(), async |site| {
        let preview = async {
            let preview = reconcile::preview(&site, &wanted, ReconcileProgress::default());
            conclude(&site, cluster, Box::pin(preview).await?).await
        };
        session.or_interrupt(INTERRUPTED, preview).await?.map(Some)
    })
}

/// Sets the top-level key `kubernetes`, and keeps every other line and the comment after the value.
fn with_version(text: &str, version: KubernetesVersion) -> String {
    let mut lines: Vec<_> = text.split_inclusive('\n').map(str::to_owned).collect();
    let is_key = |line: &&mut String| {
        let rest = line.strip_prefix("kubernetes");
        rest.is_some_and(|rest| rest.trim_start().starts_with(':'))
    };
    match lines.iter_mut().find(is_key) {
        Some(line) => {
            let value = line.split(" #").next().unwrap_or_default().trim_end();
            *line = format!(
                "kubernetes: {version}{}",
                line.get(value.len()..).unwrap_or_default()
            );
        }
        None if text.ends_with('\n') => lines.push(format!("kubernetes: {version}\n")),
        None => lines.push(format!("\nkubernetes: {version}\n")),
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_version_changes() {
        for (before, after) in [
            (
                "a: 1\nkubernetes: \"1.33\"\nb: 2\n",
                "a: 1\nkubernetes: 1.34.3\nb: 2\n",
            ),
            (
                "kubernetes : v1.33.4  # mine\r\n",
                "kubernetes: 1.34.3  # mine\r\n",
            ),
            (
                "# kubernetes: 1\nname: a",
                "# kubernetes: 1\nname: a\nkubernetes: 1.34.3\n",
            ),
            (
                "a:\n  kubernetes: b\n",
                "a:\n  kubernetes: b\nkubernetes: 1.34.3\n",
            ),
        ] {
            assert_eq!(with_version(before, "1.34.3".parse().unwrap()), after);
        }
    }
}
