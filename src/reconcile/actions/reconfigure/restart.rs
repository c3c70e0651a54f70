//! Restarts a node with its new settings, and judges whether it has come up.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use regent_infra::node::script_file;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::render::etcd_weight;
use regent_model::plan::{NodeKind, NodePlan, NodeRole};
use regent_model::wait::{Late, Wait};

use super::{Changes, Part, refused};
use crate::ReconcileError;
use crate::actions::control_plane::ASK;
use crate::actions::restart::{ETCD, STAGING, with_staged_files};
use crate::lookup::{api_server, connect_api, session};
use crate::observe::observe_etcd;
use crate::operations::rotate;

/// A component that rejects its settings exits sooner than this.
const STABLE: Duration = Duration::from_secs(5);

/// After this many exits a component counts as failed. The first is usually that of the process that was replaced.
const MAX_EXITS: usize = 4;

const PAUSE: Duration = Duration::from_millis(500);

/// Installs the staged files, and restarts kubelet and the changed static pods.
pub(super) async fn with_new_files(
    site: &Site,
    node: &NodePlan,
    changes: &Changes,
    part: Part,
) -> Result<(), ReconcileError> {
    let (name, session) = (&node.name, session(site, &node.name)?);
    if changes.pods.contains(&ETCD) {
        let etcd = observe_etcd(site, &[]).await;
        if let Some(Err(why)) = etcd.member(node).map(|it| etcd.can_miss(it)) {
            let problem = format!("the new settings restart its etcd member, but {why}");
            return Err(refused(node, problem, "bring the other members back"));
        }
    }
    if node.kind() == NodeKind::Host {
        let planned = site.plan.custom.files_of(node).map(|it| it.path.as_str());
        let claim = ["sh", "/var/lib/regent-node/host.sh", "claim"];
        let claim = session.command(claim.into_iter().chain(planned));
        claim.run().await?;
    }
    let limit = Capabilities::of(&site.plan).timeouts.kubelet_upgrade;
    let healthy = await_health(site, node, part, limit);
    let restarted = with_staged_files(site, node, &changes.files, &changes.pods, limit, healthy);
    let Err(late) = restarted.await? else {
        raise_adopted_etcd_weight(site, node).await?;
        return match (node.role, part) {
            (NodeRole::ControlPlane, Part::All) => rotate::await_api_server(site, node, 0.0).await,
            (NodeRole::ControlPlane, Part::Etcd) => await_api_server_or_alarm(site, node).await,
            _ => Ok(()),
        };
    };
    let state = match await_health(site, node, part, limit).await {
        Ok(()) => "the node is back at its previous settings".to_owned(),
        Err(still) => format!("the node has its previous files again, but {}", still.last),
    };
    Err(ReconcileError::refused_on(
        name,
        format!(
            "it has not come up {} s after it got the new settings: {}",
            late.after.as_secs(),
            late.last
        ),
        format!(
            "{state}; correct cluster.yaml and run `regent up`, or undo the change with `regent rollback`"
        ),
    ))
}

/// Waits for the node's API server, unless etcd is or becomes full. The API server may then need a write to get ready.
async fn await_api_server_or_alarm(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let alarm = pin!(async {
        while !observe_etcd(site, &[]).await.is_full() {
            node_time::sleep(PAUSE).await;
        }
    });
    match select(alarm, pin!(rotate::await_api_server(site, node, 0.0))).await {
        Either::Left(((), _)) => Ok(()),
        Either::Right((ready, _)) => ready,
    }
}

/// An adopted node runs no service of regent's, so its etcd keeps the weight only as long as this pod.
async fn raise_adopted_etcd_weight(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    if node.kind() == NodeKind::Adopted && etcd_weight::is_needed(&site.plan, node) {
        let raise =
            session(site, &node.name)?.command(["sh", "-c", etcd_weight::SCRIPT, "sh", "once"]);
        if raise.output().await?.status != 0 {
            site.events.warn(format!(
                "{}: cannot raise etcd's CPU weight, so a busy CPU can cause elections",
                node.name
            ));
        }
    }
    Ok(())
}

/// Why a node is not healthy.
struct Unhealthy {
    why: String,
    /// Names the component that has exited, and tells this run of it from the others.
    exited: Option<String>,
}

impl From<String> for Unhealthy {
    fn from(why: String) -> Self {
        Self { why, exited: None }
    }
}

/// Waits until the node is healthy. Gives up early on a component that keeps exiting.
async fn await_health(
    site: &Site,
    node: &NodePlan,
    part: Part,
    limit: Duration,
) -> Result<(), Late> {
    let (wait, mut exits) = (Wait::new(limit, PAUSE), BTreeSet::new());
    loop {
        let Err(Unhealthy { why, exited }) = is_stable(site, node, part).await else {
            return Ok(());
        };
        exits.extend(exited.clone());
        let component = |exit: &str| exit.split(' ').next().map(str::to_owned);
        let same = exits
            .iter()
            .filter(|it| component(it) == exited.as_deref().and_then(component));
        let keeps_exiting = same.count() >= MAX_EXITS;
        if keeps_exiting || !wait.pause_for_retry().await {
            return Err(wait.late(why));
        }
    }
}

/// Checks that the node is healthy twice in a row, with the same processes.
async fn is_stable(site: &Site, node: &NodePlan, part: Part) -> Result<(), Unhealthy> {
    let first = processes_if_healthy(site, node, part).await?;
    node_time::sleep(STABLE).await;
    let second = processes_if_healthy(site, node, part).await?;
    let restarted = first.lines().zip(second.lines()).find(|(a, b)| a != b);
    match restarted.and_then(|(line, _)| line.split(' ').next()) {
        Some(component) => Err(format!("{component} keeps restarting").into()),
        None => Ok(()),
    }
}

/// Returns a line with the name and process ID of each component.
async fn processes_if_healthy(
    site: &Site,
    node: &NodePlan,
    part: Part,
) -> Result<String, Unhealthy> {
    let failed = |error: ReconcileError| chain(&error);
    let arguments = [STAGING, "kubelet"]
        .into_iter()
        .chain(part.components(node));
    let script =
        script_file!("../../scripts/print-component-processes.sh").with_arguments(arguments);
    let command = session(site, &node.name).map_err(failed)?.script(script);
    let output = command.deadline(ASK).output().await;
    let output = output.map_err(|error| chain(&error))?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    let missing = (output.status != 0).then(|| Unhealthy {
        why: stderr.trim().to_owned(),
        exited: stdout.lines().next_back().map(str::to_owned),
    });
    // These two exit while their API server is not ready, whatever their own settings are.
    let needs_api = stderr.starts_with("kube-controller") || stderr.starts_with("kube-scheduler");
    if !needs_api && let Some(missing) = missing {
        return Err(missing);
    }
    // No API server on this node shows whether its member serves.
    if part == Part::Etcd || node.role == NodeRole::Etcd {
        return match observe_etcd(site, &[]).await.is_healthy_on(node) {
            true => Ok(stdout.into_owned()),
            false => Err("its etcd member does not answer, or has no leader"
                .to_owned()
                .into()),
        };
    }
    let kubernetes = match node.role {
        NodeRole::ControlPlane => api_server(site, node).await,
        _ => connect_api(site).await.map_err(Into::into),
    };
    let kubernetes = kubernetes.map_err(failed)?;
    if !kubernetes.ready().await {
        return Err("the API server is not ready".to_owned().into());
    }
    if let Some(missing) = missing {
        return Err(missing);
    }
    let nodes = kubernetes.nodes().await.map_err(|error| chain(&error))?;
    let mut nodes = nodes.iter();
    match nodes.any(|known| known.name == node.name.as_str() && known.ready) {
        true => Ok(stdout.into_owned()),
        false => Err("its Node is not Ready".to_owned().into()),
    }
}
