//! `regent adopt`: writes the `cluster.yaml` of an existing cluster and records it, without changing the cluster.

mod take_back;

use std::collections::BTreeSet;
use std::sync::Arc;

use camino::{Utf8DirEntry, Utf8Path, Utf8PathBuf};
use regent_adopt::limits::Limit;
use regent_adopt::{self as adopt, Cluster, Description, Inventory};
use regent_clients::kubernetes::Access;
use regent_infra::host::output;
use regent_infra::lab::{Lab, Record};
use regent_infra::site::Site;
use regent_model::config::{Destination, Machine, SshSpec};
use regent_model::event::abridged;
use regent_model::file;
use regent_model::name::ClusterName;
use regent_model::plan::Plan;
use regent_reconcile::{self as reconcile, Preview};
use serde::Serialize;

use super::{CommandError, Session, limits, pinned_clients, servers};

const INTERRUPTED: &str = "the cluster was not changed; run `regent adopt` again to resume";

/// The options of `regent adopt`.
#[derive(Debug)]
pub struct Options<'a> {
    /// A control-plane node. Without one, the API that `access` leads to lists them.
    pub host: Option<Destination>,
    pub access: Access<'a>,
    /// An Ansible inventory.
    pub inventory: Option<Utf8PathBuf>,
    /// SSH settings that take precedence over the inventory.
    pub ssh: SshSpec,
    /// The name to use instead of the cluster's `clusterName`.
    pub name: Option<ClusterName>,
}

/// The result of `regent adopt`.
#[derive(Debug, Serialize)]
pub struct Adopted {
    /// What `up` would do.
    #[serde(flatten)]
    pub preview: Preview,
    /// The operations that regent would refuse in this cluster.
    pub(crate) limits: Vec<Limit>,
}

#[derive(Debug, thiserror::Error)]
pub enum AdoptRefusal {
    #[error("a twin cannot be adopted")]
    Twin,
    #[error("{0} already exists")]
    FileExists(Utf8PathBuf),
    #[error("regent already manages another cluster named `{0}`")]
    NameTaken(ClusterName),
}

pub fn run(session: &Session, options: Options) -> Result<Adopted, CommandError> {
    if session.twin {
        return Err(AdoptRefusal::Twin.into());
    }
    let (file, events) = (&session.file, &session.events);
    let name = options.name.clone();
    let (through, cluster, inventory) = session.wait(INTERRUPTED, inspect(options))??;
    let directory = format!("{}-patches", file.file_stem().unwrap_or_default());
    let description = cluster.describe(&through, &inventory, name.as_ref(), &directory)?;
    take_back::fetch_record(session, &cluster, &through)?;
    let is_edited = file.is_file() && !has_content(file, &description.text);
    if is_edited && let Some(adopted) = take_back::run(session, &cluster, name.as_ref())? {
        return Ok(adopted);
    }
    let name = name.or_else(|| cluster.name());
    if let Some(name) = &name {
        claim_name(session, name.clone(), &cluster, &through)?;
    }
    let directory = file.with_file_name(directory);
    write_files(file, &directory, &description)?;
    if let Some(name) = &name {
        // An existing lab of that name is of this cluster, even if the new file reaches it in another way.
        session.note_applied_file(&session.paths(name))?;
    }
    events.note(format!("{file} describes the cluster"));
    if !description.patches.is_empty() {
        events.note(format!(
            "{directory} holds the customisations of its static pods, as kubeadm patches"
        ));
    }
    let written = session.read_file(&Machine::default()).inspect_err(|_| {
        events.warn(format!(
            "{file} is kept, but regent cannot use it as it is; correct it, then run `regent up --dry-run`"
        ));
    })?;
    session.frontend.file_warnings(&written.warnings);
    let (paths, plan) = (session.paths(&written.plan.cluster), written.plan);
    let machines = plan.nodes.iter().filter_map(|node| node.machine.as_ref());
    for failure in servers::login_failures(session, machines)? {
        events.warn(format!(
            "{failure}; its node counts as off until {file} has working SSH settings for it"
        ));
    }
    let lab = {
        let (paths, plan, events) = (paths.clone(), plan.clone(), events.clone());
        session.blocking(INTERRUPTED, move || Lab::enter(&paths, &plan, &events))??
    };
    session.note_applied_file(&paths)?;
    lab.found_at(plan.kubernetes)?;
    let adopted = session.on_lab(Arc::new(lab), plan, Vec::new(), async |site| {
        let adopt = async { conclude(&site, &cluster, reconcile::adopt(&site).await?).await };
        session.or_interrupt(INTERRUPTED, adopt).await?
    })?;
    events.note(format!(
        "next: read the comment at the top of {file}, and run `regent doctor --cluster`"
    ));
    Ok(adopted)
}

/// Returns the control-plane node that was inspected, its cluster, and the SSH settings for the other nodes.
async fn inspect(options: Options<'_>) -> Result<(Destination, Cluster, Inventory), CommandError> {
    let inventory = Inventory::read(options.inventory.as_deref(), options.ssh).await?;
    let named = options
        .host
        .as_ref()
        .map(|host| inventory.destination_for(host));
    let (through, cluster) = match named.transpose()? {
        Some(machine) => (machine.clone(), adopt::inspect_over_ssh(&machine).await?),
        None => adopt::find_through_api(&options.access.connect().await?, &inventory).await?,
    };
    Ok((through, cluster, inventory))
}

/// Records and shows the cluster's limits, and adds their refusals to the preview of `up`.
async fn conclude(
    site: &Site,
    cluster: &Cluster,
    mut preview: Preview,
) -> Result<Adopted, CommandError> {
    let limits = match site.lab.record().is_adopted() {
        true => cluster.limits(),
        false => Vec::new(),
    };
    limits::remember(site.lab.paths(), &limits)?;
    for limit in &limits {
        let Limit { cause, way_out, .. } = limit;
        let operations = limit.ruled_out();
        site.events
            .warn(format!("regent cannot {operations}: {cause}; {way_out}"));
    }
    pinned_clients::warn(site, &site.plan, &site.plan).await;
    let refusals = limits::refusals_of(&preview, &limits);
    preview.refusals = [refusals, preview.refusals].concat();
    Ok(Adopted { preview, limits })
}

fn has_content(path: &Utf8Path, text: &str) -> bool {
    regent_model::file::read_document(path).is_ok_and(|old| old == text.as_bytes())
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
    files.retain(|(path, text)| !has_content(path, text));
    let mut conflicts = files.iter().map(|(path, _)| path).chain(&others);
    if let Some(path) = conflicts.find(|path| path.is_file()) {
        return Err(AdoptRefusal::FileExists(path.clone()).into());
    }
    for (path, text) in &files {
        let parent = match path.starts_with(directory) {
            true => output::create_directory(directory),
            false => Ok(()),
        };
        // The write is atomic: a partial file left by a kill would block the next attempt.
        parent
            .and_then(|()| file::writable(path))
            .and_then(|path| output::write_atomically(&path, text))
            .map_err(CommandError::cannot_write(path))?;
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

/// Fails if a lab of the same name records another cluster. The record of this cluster will be replaced.
fn claim_name(
    session: &Session,
    name: ClusterName,
    cluster: &Cluster,
    through: &Destination,
) -> Result<(), CommandError> {
    session.require_own_lab(&name)?;
    let paths = session.paths(&name);
    let record = Record::read(&paths)?;
    let Some((record, running)) = record.as_ref().and_then(|it| Some((it, it.running()?))) else {
        return Ok(());
    };
    if !take_back::is_known(&paths, record, cluster) && !was_adopted_through(running, through) {
        return Err(AdoptRefusal::NameTaken(name).into());
    }
    let installed = record
        .nodes()
        .filter(|node| node.kind().is_installed_by_regent());
    let installed: BTreeSet<_> = installed.map(|node| node.name.to_string()).collect();
    if !installed.is_empty() {
        session.events.warn(format!(
            "what regent installed on {} now counts as yours: regent no longer configures a load balancer there, nor the API proxies unless you set `loadBalancer.tuning: fast`, and \
             `regent down` leaves it in place",
            abridged(&Vec::from_iter(installed), 6)
        ));
    }
    Ok(())
}

/// Whether regent only adopted the plan's nodes, and reaches one of them in this way. Then an earlier `adopt` was
/// interrupted, or the cluster's CA has changed since.
fn was_adopted_through(plan: &Plan, through: &Destination) -> bool {
    let mut servers = plan
        .control_plane()
        .filter_map(|node| node.machine.as_ref());
    plan.nodes.iter().all(|node| node.adopted)
        && servers.any(|it| it.login.host == through.host && it.login.ssh.jump == through.ssh.jump)
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn existing_files_are_not_overwritten_or_mixed_with_patches() {
        let scratch = &*TempDir::new();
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
