//! `regent adopt` on a cluster that already has its `cluster.yaml`, after plain kubeadm has changed it.

use regent_adopt::Cluster;
use regent_clients::kubernetes;
use regent_infra::lab::{LabPaths, Record};
use regent_model::config::KubernetesVersion;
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
        "regent already manages this cluster, and keeps {file}; to describe the cluster afresh, move that file away"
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
