//! `regent adopt`: writes the `cluster.yaml` of an existing cluster and records it, without changing the cluster.

use std::sync::Arc;

use camino::{Utf8DirEntry, Utf8Path, Utf8PathBuf};

use super::{CommandError, Session, servers};
use crate::adopt::{self, Description, Inventory};
use crate::clients::kubernetes::Access;
use crate::config::{Destination, Machine, SshSpec};
use crate::file;
use crate::infra::lab::{Lab, LabPaths, Record};
use crate::name::ClusterName;
use crate::plan::Plan;
use crate::reconcile::{self, Preview};

const INTERRUPTED: &str = "the cluster was not changed; run `regent adopt` again to resume";

/// The options of `regent adopt`.
#[derive(Debug)]
pub(crate) struct Options<'a> {
    /// A control-plane node. Without one, the API that `access` leads to lists them.
    pub(crate) host: Option<Destination>,
    pub(crate) access: Access<'a>,
    /// An Ansible inventory.
    pub(crate) inventory: Option<Utf8PathBuf>,
    /// SSH settings that take precedence over the inventory.
    pub(crate) ssh: SshSpec,
    /// The name to use instead of the cluster's `clusterName`.
    pub(crate) name: Option<ClusterName>,
}

/// The result of `regent adopt`.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// regent manages the cluster now. The preview shows what `up` would do.
    Adopted(Preview),
    /// The cluster has these unsupported properties, so the file has `changes: refused`.
    DescribedOnly(Vec<String>),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AdoptRefusal {
    #[error("a twin cannot be adopted")]
    Twin,
    #[error("{0} already exists")]
    FileExists(Utf8PathBuf),
    #[error("regent already manages another cluster named `{0}`")]
    NameTaken(ClusterName),
}

pub(crate) fn run(session: &Session, options: Options) -> Result<Outcome, CommandError> {
    if session.twin {
        return Err(AdoptRefusal::Twin.into());
    }
    let (file, events) = (&session.file, &session.events);
    let directory = format!("{}-patches", file.file_stem().unwrap_or_default());
    let description = session.wait(INTERRUPTED, describe(options, &directory))??;
    let directory = file.with_file_name(directory);
    let created = write_files(file, &directory, &description)?;
    // After a failure the new files are invalid or describe another cluster, and would block the next attempt.
    let remove_created = |_: &CommandError| {
        for path in &created {
            drop(std::fs::remove_file(path));
        }
        drop(std::fs::remove_dir(&directory));
    };
    let plan = session
        .read_file(&Machine::default())
        .inspect_err(remove_created)?
        .plan;
    let paths = session.paths(&plan.cluster);
    let is_own = session.require_own_lab(&plan.cluster);
    is_own.inspect_err(remove_created)?;
    require_free_name(&paths, &plan).inspect_err(remove_created)?;
    events.note(format!("{file} describes the cluster"));
    if !description.patches.is_empty() {
        events.note(format!(
            "{directory} holds the customisations of its static pods, as kubeadm patches"
        ));
    }
    if !description.beyond.is_empty() {
        for unsupported in &description.beyond {
            events.warn(unsupported.clone());
        }
        return Ok(Outcome::DescribedOnly(description.beyond));
    }
    for lacking in &description.lacking {
        events.warn(format!(
            "{file} lets no node join, because a new node would lack {lacking}"
        ));
    }
    let machines = plan.nodes.iter().filter_map(|node| node.machine.as_ref());
    for failure in servers::login_failures(session, machines)? {
        events.warn(format!(
            "{failure}; its node counts as off until {file} has working SSH settings for it"
        ));
    }
    let lab = {
        let (plan, events) = (plan.clone(), events.clone());
        session.blocking(INTERRUPTED, move || Lab::enter(&paths, &plan, &events))??
    };
    session.on_lab(Arc::new(lab), plan, Vec::new(), async |site| {
        let preview = session
            .or_interrupt(INTERRUPTED, reconcile::adopt(&site))
            .await??;
        Ok(Outcome::Adopted(preview))
    })
}

async fn describe(options: Options<'_>, patches: &str) -> Result<Description, CommandError> {
    let inventory = Inventory::read(options.inventory.as_deref(), options.ssh).await?;
    let named = options.host.as_ref().map(|host| inventory.way_to(host));
    let (through, cluster) = match named.transpose()? {
        Some(machine) => (machine.clone(), adopt::look(&machine).await?),
        None => adopt::find(&options.access.connect().await?, &inventory).await?,
    };
    Ok(cluster.describe(&through, &inventory, options.name.as_ref(), patches)?)
}

/// Writes the file and its patches, and returns the paths that are new.
///
/// Refuses if one of them exists with other content, or the patch directory holds other files.
fn write_files(
    file: &Utf8Path,
    directory: &Utf8Path,
    description: &Description,
) -> Result<Vec<Utf8PathBuf>, CommandError> {
    let patches = description.patches.iter();
    let mut files: Vec<_> = patches
        .map(|(name, text)| (directory.join(name), text))
        .collect();
    // kubeadm would apply every file in the directory.
    let mut others = Vec::new();
    if let (Ok(entries), false) = (directory.read_dir_utf8(), files.is_empty()) {
        let entries = entries.flatten();
        let entries = entries.filter(|entry| !entry.file_name().starts_with('.'));
        others.extend(entries.map(Utf8DirEntry::into_path));
        others.retain(|other| files.iter().all(|(path, _)| path != other));
    }
    files.insert(0, (file.to_owned(), &description.text));
    files.retain(|(path, text)| !std::fs::read(path).is_ok_and(|old| old == text.as_bytes()));
    let mut conflicts = files.iter().map(|(path, _)| path).chain(&others);
    if let Some(path) = conflicts.find(|path| std::fs::read(path).is_ok()) {
        return Err(AdoptRefusal::FileExists(path.clone()).into());
    }
    for (path, text) in &files {
        let parent = match path.starts_with(directory) {
            true => std::fs::create_dir_all(directory),
            false => Ok(()),
        };
        // The write is atomic: a partial file left by a kill would block the next attempt.
        parent
            .and_then(|()| file::writable(path))
            .and_then(|path| file::write_whole(&path, text.as_bytes(), 0o644))
            .map_err(CommandError::cannot_write(path))?;
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

/// Fails if a lab of the same name records another cluster.
fn require_free_name(paths: &LabPaths, plan: &Plan) -> Result<(), CommandError> {
    let record = Record::read(paths)?;
    match record.as_ref().and_then(Record::running) {
        Some(running) if running != plan => {
            Err(AdoptRefusal::NameTaken(plan.cluster.clone()).into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_files_are_not_overwritten_or_mixed_with_patches() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
        let (file, directory) = (scratch.join("a.yaml"), scratch.join("a-patches"));
        let new = |patch: &str, text: &str| {
            let description = Description {
                text: "name: a".to_owned(),
                patches: vec![(patch.to_owned(), text.to_owned())],
                lacking: Vec::new(),
                beyond: Vec::new(),
            };
            write_files(&file, &directory, &description).ok()
        };
        let patch = directory.join("etcd.yaml");
        assert_eq!(
            new("etcd.yaml", "a"),
            Some(vec![file.clone(), patch.clone()])
        );
        assert_eq!(new("etcd.yaml", "a"), Some(vec![]));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(new("etcd.yaml", "b"), None);
        assert_eq!(new("kube-scheduler.yaml", "a"), None);
        assert!(!file.exists());
        assert_eq!(std::fs::read(patch).unwrap(), b"a");
    }
}
