//! Puts images into a node's containerd, from archives or from a registry.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::time::Duration;

use camino::Utf8Path;
use regent_infra::node::{script_file, transfer_deadline};
use regent_infra::site::Site;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{ImageArchive, NodePlan, Plan};
use regent_model::sha256::Sha256;
use regent_model::text::printable;

use crate::ReconcileError;
use crate::lookup::{planned, script_succeeds, session, silent_nodes};
use crate::observe::{ObserveTimeouts, node};
use crate::operations::adopted::LENT;
use crate::operations::upgrade;

/// Enough for Kubernetes' largest image at 1 Mbit/s, and for all images of a control plane with Cilium at 2 MB/s.
const PULL_TIMEOUT: Duration = Duration::from_secs(300);

/// The most characters of a failed pull's message that are shown.
const REASON: usize = 400;

/// The plan's archives that a node gets. An adopted node gets the user's, but not the store's builds that an upgrade
/// adds for new nodes: they have upstream's names and other bytes.
pub(crate) fn archives_for<'a>(
    plan: &'a Plan,
    node: &NodePlan,
) -> impl Iterator<Item = &'a ImageArchive> {
    let is_adopted = node.adopted;
    let archives = plan.images.iter();
    archives.filter(move |archive| !(is_adopted && archive.versioned))
}

/// Loads the archives that the node does not have.
pub(crate) async fn load(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let timeouts = ObserveTimeouts::of(&site.plan);
    let (session, node) = (session(site, name)?, planned(site, name)?);
    let guest = node::observe_node(session, node, &site.plan, timeouts).await;
    let addons = site.plan.addon_archives(node);
    let mut overwritten = BTreeSet::new();
    for archive in archives_for(&site.plan, node).chain(addons) {
        // If two archives have an image of the same name, the later one counts, as on a new node.
        let is_current = guest
            .as_ref()
            .is_ok_and(|observed| observed.loaded(archive));
        if !is_current || !archive.names.is_disjoint(&overwritten) {
            import(site, name, archive).await?;
            overwritten.extend(archive.names.iter().cloned());
        }
    }
    Ok(())
}

/// The result of [`import_everywhere`] on each node.
#[derive(Debug, Default)]
pub struct Imports {
    pub done: Vec<NodeName>,
    /// The nodes that do not answer.
    pub silent: Vec<NodeName>,
    pub failed: Vec<ReconcileError>,
}

/// Imports archives, in order, on every node that runs pods and answers.
pub async fn import_everywhere(
    site: &Site,
    archives: &[ImageArchive],
) -> Result<Imports, ReconcileError> {
    let silent = silent_nodes(site).await?;
    let nodes = site.plan.nodes.iter().filter(|node| node.joins());
    let names = nodes.map(|node| node.name.clone());
    let (silent, answering): (Vec<_>, Vec<_>) = names.partition(|name| silent.contains(name));
    let all = answering.into_iter().map(async |name| {
        for archive in archives {
            import(site, &name, archive).await?;
        }
        Ok::<_, ReconcileError>(name)
    });
    let mut imports = Imports {
        silent,
        ..Imports::default()
    };
    for result in on_nodes(all).await {
        match result {
            Ok(name) => imports.done.push(name),
            Err(error) => imports.failed.push(error),
        }
    }
    Ok(imports)
}

/// Imports one of regent's images on a host node or an adopted one, unless the node has it.
///
/// # Errors
/// When the store lacks the image, or the import fails.
pub async fn import_own_image(
    site: &Site,
    name: &NodeName,
    reference: &str,
) -> Result<(), ReconcileError> {
    if has_image(site, name, reference).await? {
        return Ok(());
    }
    let image = site.lab.record().image;
    let architecture = site.plan.architecture_of(name);
    let path = image.and_then(|image| image.archive_for(reference, architecture));
    let none = || ReconcileError::Mismatch(format!("the store has no image {reference}"));
    let archive = upgrade::archive(&path.ok_or_else(none)?, reference)?;
    import(site, name, &archive).await
}

/// Imports the archive of one of regent's images on any node, unless the node has that image.
pub async fn import_own_archive(
    site: &Site,
    name: &NodeName,
    reference: &str,
    path: &Utf8Path,
) -> Result<(), ReconcileError> {
    if has_image(site, name, reference).await? {
        return Ok(());
    }
    import(site, name, &upgrade::archive(path, reference)?).await
}

async fn has_image(site: &Site, name: &NodeName, reference: &str) -> Result<bool, ReconcileError> {
    let there = format!("ctr --namespace k8s.io images list --quiet | grep -Fqx {reference}");
    script_succeeds(site, name, there).await
}

/// Fails if an archive is missing or has changed, because a new node could then not get its images.
pub(crate) fn check<'a>(
    archives: impl IntoIterator<Item = &'a ImageArchive>,
) -> Result<(), ReconcileError> {
    for archive in archives {
        let found = File::open(&archive.source).and_then(Sha256::of_all);
        let found = found.map_err(|error| unreadable(archive, error))?;
        if found.to_string() != archive.sha256 {
            let other = io::Error::other("the archive has changed since the nodes imported it");
            return Err(unreadable(archive, other));
        }
    }
    Ok(())
}

fn unreadable(archive: &ImageArchive, source: io::Error) -> ReconcileError {
    let (path, source) = match archive.source.as_str() {
        // The file may well exist.
        "" => (
            &archive.file,
            io::Error::other(
                "an earlier version of regent did not record its location; run `regent up` to record it",
            ),
        ),
        _ => (&archive.source, source),
    };
    ReconcileError::Archive {
        path: path.clone(),
        source,
    }
}

/// Where regent puts crictl on a node that has none.
pub(super) fn own_crictl_path() -> String {
    format!("{LENT}/crictl")
}

/// Pulls an image on a node, and returns why that failed.
pub(super) async fn pull(
    site: &Site,
    node: &NodeName,
    image: &str,
) -> Result<Option<String>, ReconcileError> {
    let arguments = [
        &PULL_TIMEOUT.as_secs().to_string(),
        &own_crictl_path(),
        image,
    ];
    let script = script_file!("../scripts/pull-cluster-image.sh").with_arguments(arguments);
    let pull = session(site, node)?.script(script);
    let output = pull.deadline(PULL_TIMEOUT * 2).output().await?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let reason = stdout.lines().next_back().unwrap_or("the pull timed out");
    Ok((output.status != 0).then(|| printable(reason, REASON)))
}

pub(super) async fn import(
    site: &Site,
    name: &NodeName,
    archive: &ImageArchive,
) -> Result<(), ReconcileError> {
    let unreadable = |error| unreadable(archive, error);
    let file = tokio::fs::File::open(&archive.source).await;
    let file = file.map_err(unreadable)?;
    let length = file.metadata().await.map_err(unreadable)?.len();
    // Standard input carries the archive, so the script is an argument. Its first line names it in errors.
    let script = script_file!("../scripts/import-image-archive.sh").text;
    let script = format!(": import-image-archive.sh\n{script}");
    let words = ["sh", "-eu", "-c", &script, "import", &archive.sha256];
    let words = words
        .into_iter()
        .chain(archive.names.iter().map(String::as_str));
    let import = session(site, name)?.command(words);
    import
        .stdin_file(file)
        .deadline(transfer_deadline(length))
        .run()
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use regent_model::event::chain;

    use super::*;

    /// The archive may be next to `cluster.yaml`, so the error must not claim that it is missing.
    #[test]
    fn an_archive_without_a_recorded_path_is_explained() {
        let archive = ImageArchive {
            file: "app.tar".into(),
            source: Default::default(),
            sha256: String::new(),
            names: Default::default(),
            versioned: false,
        };
        let message = chain(&check(&[archive]).unwrap_err());
        let is_complete = message.contains("app.tar") && message.contains("`regent up`");
        assert!(is_complete, "{message}");
    }
}
