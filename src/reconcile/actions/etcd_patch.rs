//! Patches etcd's members to a release from which the next minor version can be reached ([`UpgradePath`]).
//!
//! Members keep their data and their nodes: only the image in the static pod changes, one member at a time. Each member reports its own version,
//! so an interrupted run resumes without a record.

use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_clients::etcd::client_address;
use regent_clients::kubernetes::retry;
use regent_infra::lab::Record;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::config::Architecture;
use regent_model::event::{Events, chain};
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_model::wait;
use regent_store::image::{
    EtcdVersion, ImageError, NodeImage, PatchImage, Request, UpgradePath, references,
};
use tokio::sync::Mutex;

use crate::actions::in_place::{cluster_images, merge, static_pods};
use crate::actions::{images, kubeadm, restart};
use crate::lookup::{connect_api, node_file};
use crate::observe::state::Etcd;
use crate::observe::{ObserveTimeouts, client, observe_etcd};
use crate::operations::defrag::caught_up;
use crate::operations::{rotate, upgrade};
use crate::{ReconcileError, Refusal};

const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

const PAUSE: Duration = Duration::from_millis(500);

/// Builds the intermediate etcd image if `up` may need it for this plan. Must run before the process enters the lab's network namespace.
///
/// # Errors
/// When an upgrade needs the image and it cannot be built.
pub fn build_etcd_patch(
    record: &Record,
    wanted: &Plan,
    image: &NodeImage,
    events: &Events,
) -> Result<(), ImageError> {
    // An image without a root has the archive among its host parts.
    let path = target(wanted).filter(|_| image.has_root());
    let path = path.and_then(UpgradePath::to);
    let Some((minimum, via)) = path.and_then(|path| Some((path.minimum, path.via?))) else {
        return Ok(());
    };
    let build = || {
        let request = Request::new(store(image), wanted, None, events)?;
        PatchImage(via).realise(&request.following(image)?)
    };
    let now = record.plan.as_ref().map(|now| now.kubernetes);
    let older = now.filter(|now| *now < wanted.kubernetes);
    if older.is_some_and(|now| UpgradePath::may_need_patch(now, minimum)) {
        return build();
    }
    // The nodes of an external etcd keep the image of an earlier Kubernetes version until they are recreated.
    let mut releases = record.earlier.iter().flat_map(releases_in);
    if wanted.nodes_with(NodeRole::Etcd).next().is_some()
        && releases.any(|etcd| etcd < minimum)
        && let Err(error) = build()
    {
        events.warn(format!(
            "cannot build etcd {via}, which may be needed to recreate an etcd node: {}",
            chain(&error)
        ));
    }
    Ok(())
}

/// Patches the members of a healthy cluster before it is upgraded to `wanted`, whose node image is `image`.
pub(crate) async fn before_upgrade(
    now: &Site,
    wanted: &Plan,
    image: &NodeImage,
) -> Result<(), ReconcileError> {
    let Some(pending) = pending_for_upgrade(now, &now.plan, wanted).await? else {
        return Ok(());
    };
    patch(now, &pending, image).await
}

/// The refusals that [`before_upgrade`] would raise for the members that answer now. Changes nothing.
pub(crate) async fn refusals(site: &Site, now: &Plan, wanted: &Plan) -> Vec<Refusal> {
    match pending_for_upgrade(site, now, wanted).await {
        Err(ReconcileError::Refused(refusals)) => refusals,
        // `up` repairs the cluster first, and checks again.
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// Tells a dry run which members [`before_upgrade`] would patch.
pub(crate) async fn announce(site: &Site, now: &Plan, wanted: &Plan) {
    if now.kubernetes < wanted.kubernetes && EtcdVersion::of(wanted.kubernetes).is_none() {
        site.events.note(format!(
            "etcd's upgrade path is not checked, because regent.lock does not pin Kubernetes {} yet; `regent store build` pins it",
            wanted.kubernetes
        ));
    }
    if let Ok(Some(pending)) = pending_for_upgrade(site, now, wanted).await {
        site.events.note(pending.to_string());
    }
}

/// Patches the members of an external etcd before one of its nodes is recreated, while a restart still costs no quorum. If a member is down
/// already, [`before_join`] does it after the removal.
pub(crate) async fn before_replacement(
    site: &Site,
    nodes: &[NodeName],
) -> Result<(), ReconcileError> {
    let mut members = site.plan.nodes_with(NodeRole::Etcd);
    let Some(node) = members.find(|node| nodes.contains(&node.name)) else {
        return Ok(());
    };
    patch_peers(site, &node.name, true).await
}

/// Patches the members of an external etcd before a node joins them with the planned version.
pub(crate) async fn before_join(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    // Several nodes may join at once, and members must restart one at a time.
    static TURN: Mutex<()> = Mutex::const_new(());
    if site.lab.record().earlier.is_empty() {
        return Ok(());
    }
    let _turn = TURN.lock().await;
    patch_peers(site, node, false).await
}

async fn patch_peers(site: &Site, node: &NodeName, may_defer: bool) -> Result<(), ReconcileError> {
    let record = site.lab.record();
    let upgraded = record.image.filter(|_| !record.earlier.is_empty());
    // The image also names its etcd when the lock file that pins it is not in the current directory.
    let of_image = upgraded.as_ref().and_then(|it| releases_in(it).next());
    let target = target(&site.plan).or(of_image.filter(|_| site.plan.existing_etcd.is_none()));
    let (Some(image), Some(target)) = (upgraded, target) else {
        return Ok(());
    };
    // A patch that an earlier run has not confirmed is about to be undone. A peer that is off shows as silent below.
    for peer in site.plan.etcd_nodes().filter(|it| it.name != *node) {
        let _ = kubeadm::wait(site, &peer.name).await;
    }
    let etcd = observe_etcd(site, &[]).await;
    let mut peers = releases(&etcd);
    peers.retain(|(name, _)| name != node);
    let Some(pending) = decide(&peers, target, |_| false).map_err(ReconcileError::Refused)? else {
        return Ok(());
    };
    if may_defer && !etcd.silent().is_empty() {
        return archive(pending.via, &image, Architecture::Amd64).map(drop);
    }
    patch(site, &pending, &image).await
}

/// The etcd release of a plan's new nodes. None for an etcd that regent does not manage.
fn target(plan: &Plan) -> Option<EtcdVersion> {
    EtcdVersion::of(plan.kubernetes).filter(|_| plan.existing_etcd.is_none())
}

fn store(image: &NodeImage) -> &Utf8Path {
    image.root.parent().unwrap_or(&image.root)
}

/// The etcd releases among an image's parts.
fn releases_in(image: &NodeImage) -> impl Iterator<Item = EtcdVersion> {
    let parts = image.parts.iter();
    parts.filter_map(|(name, _)| EtcdVersion::parse(name.strip_prefix("etcd-")?))
}

/// The releases of the members that answer.
fn releases(etcd: &Etcd) -> Vec<(NodeName, EtcdVersion)> {
    let statuses = etcd.statuses.iter();
    statuses
        .filter_map(|(name, status)| Some((name.clone(), EtcdVersion::parse(&status.version)?)))
        .collect()
}

/// Members that must be patched before `target` may run next to them.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Pending {
    nodes: Vec<NodeName>,
    minimum: EtcdVersion,
    via: EtcdVersion,
    target: EtcdVersion,
}

impl std::fmt::Display for Pending {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let nodes: Vec<_> = self.nodes.iter().map(NodeName::as_str).collect();
        write!(
            f,
            "an upgrade to etcd {} requires {} or later: etcd restarts with {} first on {}, one member at a time",
            self.target,
            self.minimum,
            self.via,
            nodes.join(", ")
        )
    }
}

async fn pending_for_upgrade(
    site: &Site,
    now: &Plan,
    wanted: &Plan,
) -> Result<Option<Pending>, ReconcileError> {
    let Some(target) = target(wanted).filter(|_| now.kubernetes < wanted.kubernetes) else {
        return Ok(None);
    };
    let members = releases(&observe_etcd(site, &[]).await);
    let in_place = upgrade::is_in_place(wanted, now.kubernetes);
    // Such an upgrade keeps an etcd image that the cluster's owner has pinned.
    let keeps_pins = in_place && upgrade::keeps_edits(wanted);
    let mut pinned = Vec::new();
    let answers = |node: &&NodePlan| members.iter().any(|(name, _)| *name == node.name);
    for node in now.control_plane().filter(|_| keeps_pins).filter(answers) {
        if has_pinned_etcd(site, node, now, wanted).await? {
            pinned.push(&node.name);
        }
    }
    let decided = decide(&members, target, |name| pinned.contains(&name));
    if (!in_place || keeps_pins) && decided != Ok(None) && joins_with_pinned_etcd(site).await? {
        return Ok(None);
    }
    decided.map_err(ReconcileError::Refused)
}

/// Whether a node's manifest has an etcd image that the upgrade from `now` to `wanted` keeps.
async fn has_pinned_etcd(
    site: &Site,
    node: &NodePlan,
    now: &Plan,
    wanted: &Plan,
) -> Result<bool, ReconcileError> {
    let (_, pod) = static_pods::read(site, node, MANIFEST).await?;
    let [before, after] = [now, wanted].map(|plan| {
        let images = references(plan.kubernetes).unwrap_or_default();
        images.into_iter().find(|name| name.contains("/etcd:"))
    });
    let (own, after) = (merge::image(&pod), after.unwrap_or_default());
    Ok(merge::is_pinned_etcd(own, before.as_deref(), &after))
}

/// Whether kubeadm's configuration pins etcd's image, so that neither a new node nor a merged manifest upgrades etcd.
async fn joins_with_pinned_etcd(site: &Site) -> Result<bool, ReconcileError> {
    let api = connect_api(site).await?;
    let configuration = retry(|| api.cluster_configuration()).await?;
    Ok(cluster_images::pinned_etcd(&configuration).is_some())
}

/// Selects the members to patch, or refuses those that regent cannot patch.
fn decide(
    members: &[(NodeName, EtcdVersion)],
    target: EtcdVersion,
    is_pinned: impl Fn(&NodeName) -> bool,
) -> Result<Option<Pending>, Vec<Refusal>> {
    let Some(UpgradePath { minimum, via }) = UpgradePath::to(target) else {
        return Ok(None);
    };
    // No member changes its version then.
    if members.iter().all(|(name, _)| is_pinned(name)) {
        return Ok(None);
    }
    let (mut nodes, mut refusals) = (Vec::new(), Vec::new());
    for (name, own) in members.iter().filter(|(_, own)| *own < minimum) {
        if via.is_some() && own.minor == minimum.minor && !is_pinned(name) {
            nodes.push(name.clone());
            continue;
        }
        let problem = format!(
            "it runs etcd {own}, and an upgrade to etcd {target} requires {minimum} or later on every member"
        );
        let fix = format!(
            "set the image in {MANIFEST} to etcd {minimum} or a later patch release, one member at a time and without skipping a minor \
             version; then run the command again"
        );
        refusals.push(Refusal::on(name, problem, fix));
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    Ok(via.filter(|_| !nodes.is_empty()).map(|via| Pending {
        nodes,
        minimum,
        via,
        target,
    }))
}

fn archive(
    via: EtcdVersion,
    image: &NodeImage,
    architecture: Architecture,
) -> Result<Utf8PathBuf, ReconcileError> {
    let path = match image.archive_for(&PatchImage(via).reference(), architecture) {
        None if architecture.is_amd64() => Some(PatchImage(via).archive(store(image))?),
        found => found,
    };
    path.filter(|path| path.exists()).ok_or_else(|| {
        ReconcileError::refused(
            format!(
                "etcd's members must be patched to {via} first, and the store does not have that image"
            ),
            "run `regent up`, which builds it; then run this command again",
        )
    })
}

/// Restarts the pending members with the patch release, the leader last.
async fn patch(site: &Site, pending: &Pending, image: &NodeImage) -> Result<(), ReconcileError> {
    site.events.note(pending.to_string());
    let nodes = site.plan.etcd_nodes();
    let mut nodes: Vec<_> = nodes
        .filter(|node| pending.nodes.contains(&node.name))
        .collect();
    // A full disk must show before any member restarts.
    for node in &nodes {
        let path = archive(pending.via, image, node.architecture)?;
        let reference = PatchImage(pending.via).reference();
        images::import_own_archive(site, &node.name, &reference, &path).await?;
    }
    let etcd = observe_etcd(site, &[]).await;
    if etcd.voters().count() < 3 {
        site.events.warn(
            "etcd has fewer than three members: the API is unavailable while each one restarts",
        );
    }
    nodes.sort_by_key(|node| etcd.is_led_by(node));
    for node in nodes {
        patch_member(site, node, pending.via).await?;
    }
    Ok(())
}

async fn patch_member(
    site: &Site,
    node: &NodePlan,
    via: EtcdVersion,
) -> Result<(), ReconcileError> {
    let name = &node.name;
    let (text, pod) = static_pods::read(site, node, MANIFEST).await?;
    // Everything but the image stays as it is, comments too.
    let patched = text.replace(merge::image(&pod), &PatchImage(via).reference());
    let files = [node_file(MANIFEST, 0o600, patched.into())];
    restart::clear_staging(site, node).await?;
    restart::stage(site, node, &files).await?;
    let before = observe_etcd(site, &[]).await;
    let may_restart = match before.member(node).filter(|_| before.quorum) {
        Some(member) => before.can_miss(member),
        None => Err("etcd has no quorum, or does not list the member".to_owned()),
    };
    may_restart.map_err(|why| {
        ReconcileError::refused_on(
            name,
            format!("cannot restart its etcd member with {via}: {why}"),
            "run `regent up`, which repairs the other members and resumes",
        )
    })?;
    let client = client(site, ObserveTimeouts::of(&site.plan).etcd).await?;
    let timeout = Capabilities::of(&site.plan).timeouts.api_start;
    let started = wait::until(timeout, PAUSE, async || {
        match client.status(client_address(node.address)).await {
            Ok(status) if EtcdVersion::parse(&status.version) == Some(via) => Ok(()),
            Ok(status) => Err(format!("it still runs {}", status.version)),
            Err(error) => Err(chain(&error)),
        }
    });
    let restarted =
        restart::with_staged_files(site, node, &files, &[restart::ETCD], timeout, started);
    restarted.await?.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "{name}: etcd {via} did not start {late}. {MANIFEST} was restored, and Kubernetes was not changed; check \
             `regent logs {name}`, then run the command again"
        ))
    })?;
    // Leftovers are harmless, and the next change removes them.
    let _ = restart::clear_staging(site, node).await;
    caught_up(&client, node, &before).await?;
    if node.role == NodeRole::ControlPlane {
        rotate::await_api_server(site, node, 0.0).await?;
    }
    site.events.note(format!("{name}: etcd is {via}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members are `m1`, `m2` and so on; a release that ends in `!` is pinned.
    fn decided(releases: &str, target: &str) -> String {
        let version = |text: &str| EtcdVersion::parse(text.trim_end_matches('!')).unwrap();
        let members = (1..).zip(releases.split(' '));
        let members: Vec<_> = members
            .map(|(number, text)| (format!("m{number}").parse().unwrap(), version(text)))
            .collect();
        let is_pinned = |name: &NodeName| {
            let mut all = members.iter().zip(releases.split(' '));
            all.any(|((member, _), text)| member == name && text.ends_with('!'))
        };
        let names =
            |nodes: Vec<NodeName>| Vec::from_iter(nodes.iter().map(NodeName::as_str)).join(" ");
        match decide(&members, version(target), is_pinned) {
            Ok(None) => "nothing".to_owned(),
            Ok(Some(pending)) => format!("patch {}", names(pending.nodes)),
            Err(refusals) => {
                let nodes = refusals.into_iter().filter_map(|refusal| refusal.node);
                format!("refuse {}", names(nodes.collect()))
            }
        }
    }

    #[test]
    fn only_members_below_the_minimum_are_patched() {
        for (releases, target, expected) in [
            ("3.6.8 3.6.5 3.6.10", "3.7.0", "patch m1 m2 m3"),
            ("3.6.11 3.6.8 3.7.0", "3.7.0", "patch m2"),
            ("3.6.11 3.6.18 3.7.0", "3.7.0", "nothing"),
            ("3.6.5 3.6.5 3.6.5", "3.6.8", "nothing"),
            ("3.5.21 3.5.33 3.6.5", "3.6.6", "patch m1"),
            ("3.4.35 3.5.33 3.5.33", "3.6.6", "refuse m1"),
            ("3.5.15 3.5.15 3.5.15", "3.5.21", "nothing"),
            ("3.5.33 3.6.8 3.6.8", "3.7.0", "refuse m1"),
            ("3.6.5! 3.6.5! 3.6.5!", "3.7.0", "nothing"),
            ("3.6.5! 3.6.8 3.6.8", "3.7.0", "refuse m1"),
            ("3.6.12! 3.6.8 3.6.8", "3.7.0", "patch m2 m3"),
        ] {
            assert_eq!(decided(releases, target), expected, "{releases}");
        }
    }
}
