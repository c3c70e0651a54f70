//! The data check: refuses to delete a node's disk while user data is on it, unless the user names that data.
//!
//! The API shows where data can be ([`Inventory::local_data`]), and the node shows where files really are. The
//! preflight runs the check for every node of an operation, and [`guard_disk`] repeats it right before each deletion.

use std::collections::BTreeSet;

use camino::Utf8PathBuf;
use regent_clients::kubernetes::{Confidence, DataKind, Inventory, Kubernetes, LocalData, retry};
use regent_infra::node::quoted;
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::event::abridged;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{IndexedPlan, Plan};
use tokio::sync::OnceCell;

use super::scope::{Disk, Scope};
use super::{Concern, Obstacle};
use crate::ReconcileError;
use crate::actions::control_plane::ASK;
use crate::lookup::{Domains, domains};
use crate::observe::ObserveTimeouts;

const HAS_FILES: &str = include_str!("../scripts/has-files.sh");

/// How many pods and workloads one obstacle or warning names.
pub(super) const NAMED: usize = 5;

/// What the checks of several nodes share.
struct Check<'a> {
    site: &'a Site,
    recorded: Option<IndexedPlan<'a>>,
    /// Listed when first needed, because that contacts every server. Empty if the provider does not answer.
    domains: OnceCell<Domains>,
}

impl Check<'_> {
    async fn is_running(&self, node: &NodeName) -> bool {
        let list = || async { domains(self.site).await.unwrap_or_default() };
        self.domains.get_or_init(list).await.get(node) == Some(&DomainState::Running)
    }
}

pub(super) async fn check(site: &Site, inventory: &Inventory, scope: &Scope<'_>) -> Vec<Obstacle> {
    let (nodes, wanted) = (scope.leaving.iter(), scope.wanted.indexed());
    let check = Check {
        site,
        recorded: scope.recorded.map(Plan::indexed),
        domains: OnceCell::new(),
    };
    // The volumes of a host node that is not Ready are stranded already. One that is replaced comes back to them.
    let is_stranded = |node| scope.drained.contains(node) && wanted.node(node).is_none();
    let nodes = nodes.filter(|(node, disk)| **disk != Disk::Kept || is_stranded(*node));
    let found =
        nodes.map(|(node, disk)| on_node(&check, node, *disk, inventory.local_data(node.as_str())));
    let mut obstacles: Vec<_> = on_nodes(found).await.into_iter().flatten().collect();
    if scope.changes_version() {
        for obstacle in &mut obstacles {
            obstacle.refusal.remedy +=
                "; `upgrade: {strategy: in-place}` in cluster.yaml upgrades without deleting disks";
        }
    }
    obstacles
}

/// Refuses to give up a node while it holds user data. A host node keeps its disk, but its volumes would be stranded.
///
/// # Errors
/// Also when the API does not answer, since then nothing is known.
pub(crate) async fn guard_disk(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let record = site.lab.record();
    let next = record.target().or(record.plan.as_ref());
    let comes_back = next.is_some_and(|plan| plan.node(node).is_some());
    let disk = match record.node(node) {
        Some(node) if !node.joins() || (node.kind().is_host() && comes_back) => return Ok(()),
        Some(node) => Disk::of(node.kind()),
        None => Disk::of(site.lab.place().kind(node)),
    };
    let places = retry(|| kubernetes.local_data(node, &site.templates)).await?;
    let check = Check {
        site,
        recorded: record.plan.as_ref().map(Plan::indexed),
        domains: OnceCell::new(),
    };
    let obstacles = on_node(&check, node, disk, places).await;
    // A node whose disk is already gone has nothing left to lose.
    if obstacles.is_empty() || state(site, node).await? == DomainState::Undefined {
        return Ok(());
    }
    let refusals = obstacles.into_iter().map(|it| it.refusal);
    Err(ReconcileError::DataAtRisk(refusals.collect()))
}

async fn state(site: &Site, node: &NodeName) -> Result<DomainState, ReconcileError> {
    let mut nodes = site.provider.nodes().await?.into_iter();
    let found = nodes.find(|(name, _)| name == node);
    Ok(found.map_or(DomainState::Undefined, |(_, state)| state))
}

async fn on_node(
    check: &Check<'_>,
    node: &NodeName,
    disk: Disk,
    mut places: Vec<LocalData>,
) -> Vec<Obstacle> {
    let site = check.site;
    places.retain(|data| !site.overrides.discard.contains(&name(node, data)));
    // Files below a mount are on the host, and stay there.
    let recorded = check.recorded.as_ref().and_then(|plan| plan.node(node));
    let mounts = recorded.iter().flat_map(|node| &node.mounts);
    let mounts: Vec<_> = mounts.map(|mount| mount.node_path.as_str()).collect();
    let is_mounted = |path: &Utf8PathBuf| mounts.iter().any(|mount| path.starts_with(mount));
    places.retain(|data| !data.path.as_ref().is_some_and(is_mounted));
    if disk == Disk::Kept {
        let is_volume = |data: &LocalData| matches!(data.kind, DataKind::Volume { .. });
        places.retain(|data| is_volume(data) && data.confidence == Confidence::Certain);
    }
    let uncertain = places
        .iter()
        .filter(|it| it.confidence < Confidence::Certain);
    let paths: BTreeSet<_> = uncertain.filter_map(|it| it.path.as_deref()).collect();
    let paths = paths.into_iter().map(|it| it.as_str());
    let with_files = paths_with_files(check, node, paths, &mounts).await;
    let obstacles = places.iter().filter_map(|data| {
        let path = data.path.as_ref().map_or("", |path| path.as_str());
        let verified = match (data.confidence, &with_files) {
            (Confidence::Certain, _) => true,
            // The script reads lines, so it cannot be asked about such a path.
            _ if path.contains('\n') => false,
            (_, Some(with_files)) => with_files.contains(path).then_some(true)?,
            (Confidence::Likely, None) => false,
            (Confidence::Possible, None) => return None,
        };
        Some(obstacle(node, data, disk, verified))
    });
    obstacles.collect()
}

/// Those of the paths that hold files on the node, outside its `mounts`. None if the node cannot be asked.
async fn paths_with_files(
    check: &Check<'_>,
    node: &NodeName,
    paths: impl Iterator<Item = &str>,
    mounts: &[&str],
) -> Option<BTreeSet<String>> {
    let input: String = paths.flat_map(|path| [path, "\n"]).collect();
    if input.is_empty() {
        return Some(BTreeSet::new());
    }
    if !check.is_running(node).await {
        return None;
    }
    let site = check.site;
    let command = site
        .node(node)?
        .command([&["sh", "-c", HAS_FILES, "sh"], mounts].concat());
    let deadline = ASK.max(ObserveTimeouts::of(&site.plan).node);
    let output = command.stdin(input).deadline(deadline).run().await.ok()?;
    Some(output.lines().map(str::to_owned).collect())
}

/// The name by which `--discard-data` gives the data up.
fn name(node: &NodeName, data: &LocalData) -> String {
    match &data.kind {
        DataKind::HostPath(_) => {
            let path = data.path.as_ref().map_or("", |path| path.as_str());
            format!("{node}:{path}")
        }
        DataKind::Volume { name, .. } => format!("pv/{name}"),
        DataKind::StaticPod(pod) => format!("pod/{pod}"),
    }
}

fn obstacle(node: &NodeName, data: &LocalData, disk: Disk, verified: bool) -> Obstacle {
    let path = data.path.as_ref().map(|path| quoted([path.as_str()]));
    let discard = format!("`--discard-data {}`", quoted([name(node, data)]));
    let (what, fix) = match &data.kind {
        DataKind::HostPath(users) => (
            format!(
                "{}, a hostPath volume of {}",
                path.unwrap_or_default(),
                abridged(users, NAMED)
            ),
            format!("move the files off the node, or give them up with {discard}"),
        ),
        DataKind::Volume { name, claim } => {
            let volume = match claim {
                Some(claim) => format!("the volume of claim {claim} ({name})"),
                None => format!("the unclaimed volume {name}"),
            };
            let at = path.map(|path| format!(" in {path}")).unwrap_or_default();
            let annotate = format!("`regent kubectl annotate pv {name} regent/given-up=yes`");
            (
                format!("{volume}{at}"),
                format!(
                    "move the data and delete the volume, or give it up with {discard} or {annotate}"
                ),
            )
        }
        DataKind::StaticPod(pod) => (
            format!("the manifest of static pod {pod}"),
            format!("save the manifest from /etc/kubernetes/manifests, then pass {discard}"),
        ),
    };
    let problem = match (disk, verified) {
        (Disk::Kept, _) => format!("the node would leave the cluster with {what}"),
        (Disk::Moved, _) => format!(
            "pods would lose {what}: the container's files stay on its server, but no other node gets them"
        ),
        (Disk::Deleted, true) => format!("deleting its disk would destroy {what}"),
        (Disk::Deleted, false) => {
            format!("its disk cannot be inspected, and deleting it may destroy {what}")
        }
    };
    Obstacle::new(Concern::Loss, Some(node), problem, &fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::assert_contains;

    /// The CLI adds the lab's flags only to a quoted command that starts with `regent`.
    #[test]
    fn the_fix_can_be_pasted() {
        let data = |kind| LocalData {
            kind,
            path: Some("/srv/my db".into()),
            confidence: Confidence::Certain,
        };
        let fix = |kind| {
            obstacle(&"w1".parse().unwrap(), &data(kind), Disk::Deleted, true)
                .refusal
                .remedy
        };
        let (name, claim) = ("data".to_owned(), None);
        let of_volume = fix(DataKind::Volume { name, claim });
        assert_contains(
            &of_volume,
            "`regent kubectl annotate pv data regent/given-up=yes`",
        );
        let of_path = fix(DataKind::HostPath(Vec::new()));
        assert_contains(&of_path, "`--discard-data 'w1:/srv/my db'`");
    }
}
