//! Reboots nodes one at a time, each only while the cluster is healthy. The record has the progress.

use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use regent_clients::kubernetes::retry;
use regent_infra::lab::Rebooting;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::{Event, chain};
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_model::sha256::Sha256;
use regent_model::wait::Wait;

use crate::actions::{drain, reboot};
use crate::error::refuse;
use crate::lookup::{connect_api, planned};
use crate::observe::{ObserveTimeouts, observe};
use crate::operations::after_failure::clean_up_on_error;
use crate::operations::confirm::until_all_pass;
use crate::operations::replace;
use crate::preflight::{self, Request};
use crate::{Check, CheckKind, ReconcileError, Refusal, confirm_traffic};

/// After this time, the same command is a new patch day, and takes every node again.
const RESUMABLE: SignedDuration = SignedDuration::from_hours(24);

/// The wait for pods that are still starting, as after a drain whose command has failed.
const POD_START: Duration = Duration::from_secs(60);

/// What the user asked for.
#[derive(Debug, Clone)]
pub struct Reboot {
    /// In the plan's order.
    pub nodes: Vec<NodeName>,
    /// A shell command to run on each drained node.
    pub command: Option<String>,
}

impl Reboot {
    /// Where this run begins, after the `recorded` one. A node that was being taken down is finished in any case.
    fn progress(&self, recorded: Option<Rebooting>, now: Timestamp) -> Rebooting {
        let request = Sha256::of(
            serde_json::json!([self.nodes, self.command])
                .to_string()
                .as_bytes(),
        )
        .to_string();
        let recent = recorded.filter(|it| now.duration_since(it.at) < RESUMABLE);
        let current = recent.as_ref().and_then(|it| it.current.clone());
        let done = recent.filter(|it| it.request == request).map(|it| it.done);
        Rebooting {
            request,
            at: now,
            done: done.unwrap_or_default(),
            current,
        }
    }

    fn left(&self, progress: &Rebooting) -> Vec<NodeName> {
        let left = self.nodes.iter().filter(|it| !progress.done.contains(*it));
        left.cloned().collect()
    }
}

async fn checks(site: &Site) -> Result<Vec<Check>, ReconcileError> {
    let kubernetes = connect_api(site).await?;
    let observed = observe(site, Some(&kubernetes), ObserveTimeouts::of(&site.plan));
    Ok(Box::pin(observed).await?.checks)
}

/// Whether a check needs pods that a drain evicts.
fn needs_evicted_pods(check: &Check) -> bool {
    matches!(check.kind, CheckKind::Dns | CheckKind::Addons)
}

/// Whether an interrupted run has already cordoned the first of these nodes.
async fn is_first_drained(site: &Site, nodes: &[NodeName]) -> Result<bool, ReconcileError> {
    let kubernetes = connect_api(site).await?;
    let known = retry(|| kubernetes.nodes()).await?;
    let first = nodes.first().map(NodeName::as_str);
    let mut drained = known.iter().filter(|node| node.leaving.is_some());
    Ok(drained.any(|node| Some(node.name.as_str()) == first))
}

/// Refuses a cluster that is not healthy or is being changed, and warns of outages.
async fn refusals(site: &Site, nodes: &[NodeName]) -> Result<Vec<Refusal>, ReconcileError> {
    for node in nodes {
        if reboot::stops_the_api(site, planned(site, node)?) {
            site.events
                .warn(format!("the API is unavailable while {node} reboots"));
        }
    }
    let faults = replace::active_faults(site, nodes);
    if !faults.is_empty() {
        return Ok(faults);
    }
    let unfinished = site.lab.with_record(|it| it.settled().is_none());
    let unfinished = unfinished.then(|| "the previous `regent up` did not finish".to_owned());
    let wait = Wait::new(POD_START, Duration::from_secs(1));
    let checks = loop {
        let mut failing = checks(site).await?;
        failing.retain(|check| !check.ok());
        let may_pass = !failing.is_empty() && failing.iter().all(needs_evicted_pods);
        // Its pods may have no other node to run on. They are awaited when it is back.
        if may_pass && is_first_drained(site, nodes).await? {
            break Vec::new();
        }
        if !may_pass || !wait.pause_for_retry().await {
            break failing;
        }
    };
    let problems = unfinished
        .into_iter()
        .chain(checks.iter().filter_map(Check::failure_line));
    let remedy = "a reboot needs a healthy cluster; run `regent up` first";
    Ok(problems.map(|it| Refusal::of_cluster(it, remedy)).collect())
}

fn request<'a>(site: &'a Site, nodes: &[NodeName]) -> Request<'a> {
    Request {
        reboot: nodes.to_vec(),
        ..Request::to(&site.plan)
    }
}

/// The nodes that [`reboot`] would take, in order, and what it would refuse. Changes nothing.
pub async fn preview_reboot(
    site: &Site,
    wanted: &Reboot,
) -> Result<(Vec<NodeName>, Vec<Refusal>), ReconcileError> {
    let nodes = wanted.left(&wanted.progress(site.lab.record().rebooting, Timestamp::now()));
    let mut refusals = refusals(site, &nodes).await?;
    let report = Box::pin(preflight::check(site, &request(site, &nodes))).await?;
    refusals.extend(report.conclude(site));
    Ok((nodes, refusals))
}

/// Reboots the nodes, or resumes an interrupted run of the same request. Runs on the lab's runtime.
///
/// # Errors
/// When the cluster is not healthy, a drain or the command fails, or a node does not return.
pub async fn reboot(site: &Site, wanted: &Reboot) -> Result<(), ReconcileError> {
    let recorded = site.lab.record().rebooting;
    let mut progress = wanted.progress(recorded.clone(), Timestamp::now());
    if let Some((name, boot)) = progress.current.take()
        && let Some(node) = site.plan.node(&name)
    {
        site.events
            .note(format!("{name}: finishing its interrupted reboot"));
        if reboot::boot_id(site, node)
            .await
            .is_ok_and(|now| now == boot)
        {
            reboot::shut_down(site, node).await?;
        }
        bring_back(site, node, &boot).await?;
        let is_same = recorded.is_some_and(|it| it.request == progress.request);
        progress.done.extend(is_same.then_some(name));
        site.lab.record_reboot(Some(progress.clone()))?;
    }
    let nodes = wanted.left(&progress);
    if nodes.len() < wanted.nodes.len() {
        let (done, all) = (progress.done.len(), wanted.nodes.len());
        site.events.note(format!(
            "resuming: {done} of {all} nodes have been rebooted"
        ));
    }
    refuse(refusals(site, &nodes).await?)?;
    Box::pin(preflight::require(site, &request(site, &nodes))).await?;
    for name in nodes {
        let (step, node, began) = ("reboot".to_owned(), Some(name.clone()), Instant::now());
        site.events.emit(Event::StepStarted {
            step: step.clone(),
            node: node.clone(),
        });
        Box::pin(reboot_one(
            site,
            planned(site, &name)?,
            wanted,
            &mut progress,
        ))
        .await?;
        site.events.emit(Event::StepFinished {
            step,
            node,
            elapsed: began.elapsed(),
        });
    }
    Ok(site.lab.record_reboot(None)?)
}

async fn reboot_one(
    site: &Site,
    node: &NodePlan,
    wanted: &Reboot,
    progress: &mut Rebooting,
) -> Result<(), ReconcileError> {
    let prepared = async {
        if node.joins() {
            drain::drain_pods(site, &connect_api(site).await?, &node.name).await?;
        }
        if let Some(command) = &wanted.command {
            reboot::run_command(site, node, command).await?;
            site.events
                .note(format!("{}: the command succeeded", node.name));
        }
        reboot::boot_id(site, node).await
    };
    let boot = clean_up_on_error(site, Box::pin(prepared).await).await?;
    (progress.at, progress.current) = (Timestamp::now(), Some((node.name.clone(), boot.clone())));
    site.lab.record_reboot(Some(progress.clone()))?;
    reboot::shut_down(site, node).await?;
    bring_back(site, node, &boot).await?;
    progress.done.insert(node.name.clone());
    (progress.at, progress.current) = (Timestamp::now(), None);
    Ok(site.lab.record_reboot(Some(progress.clone()))?)
}

/// Waits until the node has booted and is healthy, uncordons it, and waits for the pods that needed it.
async fn bring_back(site: &Site, node: &NodePlan, ended: &str) -> Result<(), ReconcileError> {
    reboot::await_return(site, node, ended).await?;
    let timeout = Capabilities::of(&site.plan).timeouts.settle;
    let until_healthy = async |counts: fn(&Check) -> bool| {
        let current = async || {
            let failed = |error| vec![CheckKind::Domains.result(Some(chain(&error)))];
            let mut checks = checks(site).await.unwrap_or_else(failed);
            checks.retain(counts);
            Ok(checks)
        };
        until_all_pass(site, timeout, current).await
    };
    if node.joins() {
        // Their pods may have no other node to run on.
        until_healthy(|it| !needs_evicted_pods(it)).await?;
        let kubernetes = connect_api(site).await?;
        retry(|| kubernetes.undo_drain(node.name.as_str())).await?;
    }
    until_healthy(|_| true).await?;
    Box::pin(confirm_traffic(site)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_request_resumes_and_only_within_a_day() {
        let nodes = ["m1", "m2", "m3"].map(|name| name.parse::<NodeName>().unwrap());
        let with = |command: &str| Reboot {
            nodes: nodes.to_vec(),
            command: Some(command.to_owned()),
        };
        let then = Timestamp::UNIX_EPOCH;
        let mut recorded = with("upgrade").progress(None, then);
        recorded.done.insert(nodes[0].clone());
        recorded.current = Some((nodes[1].clone(), "boot".to_owned()));
        for (command, hours, left, finishes) in [
            ("upgrade", 23, 2, true),
            ("other", 1, 3, true),
            ("upgrade", 25, 3, false),
        ] {
            let now = then + SignedDuration::from_hours(hours);
            let progress = with(command).progress(Some(recorded.clone()), now);
            assert_eq!(
                (
                    with(command).left(&progress).len(),
                    progress.current.is_some()
                ),
                (left, finishes)
            );
        }
    }
}
