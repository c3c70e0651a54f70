//! Restarts components of a running node (ADR 59). Every change [stops](stop) them in the same way. One that can be undone
//! goes through [`with_staged_files`], so that the node recovers by itself if regent dies or loses its connection.

use std::pin::pin;
use std::time::Duration;

use camino::Utf8Path;
use futures::future::{Either, select};
use regent_clients::etcd::client_address;
use regent_infra::node::{NodeFile, script_file};
use regent_infra::site::Site;
use regent_model::config::layout::CONTROL_PLANE_PROGRAMS;
use regent_model::event::chain;
use regent_model::plan::{NodePlan, NodeRole};
use regent_model::wait::Late;

use crate::ReconcileError;
use crate::actions::{kubeadm, load_balancer, shell};
use crate::lookup::{left_unchanged_error, run_script, session};
use crate::observe::{ObserveTimeouts, client, observe_etcd};

pub(crate) const ETCD: &str = "etcd";
pub(crate) const API_SERVER: &str = "kube-apiserver";

/// The directory on a node for everything that a change needs until it has ended.
pub(super) const STAGING: &str = "/var/lib/regent/settings";

/// Where a node keeps the files that the last change replaced.
const SAVED: &str = "/var/lib/regent/settings-before";

/// How much longer than regent the node waits for its components.
const MARGIN: Duration = Duration::from_secs(60);

/// The static pods that a node runs.
pub(super) fn components(node: &NodePlan) -> Vec<&'static str> {
    let mut all = Vec::from_iter(node.has_member().then_some(ETCD));
    if node.role == NodeRole::ControlPlane {
        all.extend(CONTROL_PLANE_PROGRAMS);
    }
    all
}

/// The script that stops these static pods' processes, each before what it depends on.
pub(crate) fn stop(components: &[&str]) -> String {
    script_file!("../scripts/stop-components.sh").with_arguments(components)
}

/// Gives a script [`stop`] as the function `stop_components`.
pub(super) fn stopping(components: &[&str], script: &str) -> String {
    let function = shell::function("stop_components", &stop(components));
    shell::with_prelude(&[&function], script)
}

/// Where a file waits until it replaces the one at `path`.
pub(super) fn staged(path: &Utf8Path) -> String {
    format!("{STAGING}/new{path}")
}

/// Copies files to the node, without putting them in place.
pub(super) async fn stage(
    site: &Site,
    node: &NodePlan,
    files: &[NodeFile],
) -> Result<(), ReconcileError> {
    let files = files.iter().map(|file| NodeFile {
        path: staged(&file.path).into(),
        ..file.clone()
    });
    let files: Vec<_> = files.collect();
    Ok(session(site, &node.name)?.push(&files).await?)
}

/// Removes [`STAGING`], unless a change still uses it.
pub(super) async fn clear_staging(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let remove = format!("systemctl is-active -q regent-kubeadm || rm -rf {STAGING}");
    run_script(site, &node.name, remove).await?;
    Ok(())
}

/// Moves the node's clients elsewhere, installs the staged `files`, and restarts kubelet and the static `pods`. The caller
/// has checked that etcd can miss the node.
///
/// Unless `comes_up` succeeds within `limit`, the node restarts with its old files. Returns the result of `comes_up`.
pub(super) async fn with_staged_files(
    site: &Site,
    node: &NodePlan,
    files: &[NodeFile],
    pods: &[&str],
    limit: Duration,
    comes_up: impl Future<Output = Result<(), Late>>,
) -> Result<Result<(), Late>, ReconcileError> {
    let (name, mut stopped) = (&node.name, pods.to_vec());
    if stopped.contains(&ETCD) {
        hand_over_leadership(site, node).await?;
        // Its clients move to another API server instead of waiting for this member. Among them is kubelet, which does
        // not start the new etcd while its requests hang.
        stopped.extend((node.role == NodeRole::ControlPlane).then_some(API_SERVER));
    }
    if stopped.contains(&API_SERVER) {
        match site.plan.control_plane().count() {
            1 => site.events.note(format!(
                "the API is unavailable while its only server restarts on {name}"
            )),
            _ => load_balancer::leave_out(site, name).await,
        }
    }
    let seconds = (limit + MARGIN).as_secs().to_string();
    let mut arguments = vec![STAGING, SAVED, &seconds];
    arguments.extend(files.iter().map(|file| file.path.as_str()));
    let script = stopping(
        &stopped,
        &script_file!("../scripts/apply-settings.sh").with_arguments(arguments),
    );
    let unit = pin!(kubeadm::run_detached(
        site,
        name,
        "the restart with new files",
        &script
    ));
    let (result, unit) = match select(pin!(comes_up), unit).await {
        Either::Left(waited) => waited,
        // The script ends first only after it has put the old files back.
        Either::Right((ended, _)) => {
            ended?;
            return Err(left_unchanged_error(
                name,
                "an earlier run's change was still being undone; run the command again",
            ));
        }
    };
    let word = match result {
        Ok(()) => "confirmed",
        Err(_) => "rejected",
    };
    let mark = session(site, name)?.command(["touch", &format!("{STAGING}/{word}")]);
    let (marked, ended) = futures::join!(mark.run(), unit);
    marked?;
    ended.map(|()| result)
}

/// Makes another member etcd's leader, if the node's is. etcd would do that by itself when it stops, but it fails the reads
/// that are in progress at that moment, and may drop writes.
pub(super) async fn hand_over_leadership(
    site: &Site,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let etcd = observe_etcd(site, &[]).await;
    // Nodes change in the plan's order, so the first is the least likely to hand over again.
    let mut others = site.plan.etcd_nodes().filter(|it| it.name != node.name);
    let successor = others.find(|it| etcd.takes_changes(&it.name));
    if etcd.is_led_by(node)
        && let Some(successor) = successor.and_then(|it| etcd.member(it))
    {
        let client = client(site, ObserveTimeouts::of(&site.plan).api).await?;
        load_balancer::hold_requests(site).await;
        if let Err(error) = client
            .move_leader(client_address(node.address), successor.id)
            .await
        {
            tracing::debug!("{} hands over when it stops: {}", node.name, chain(&error));
        }
    }
    Ok(())
}
