//! Restarts the components that read their keys only at startup.

use std::time::Duration;

use regent_clients::etcd;
use regent_clients::kubernetes::API_RETRY_TIMEOUT;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::NodePlan;
use regent_model::wait;

use super::written;
use crate::ReconcileError;
use crate::actions::load_balancer::servers_up;
use crate::actions::restart::{API_SERVER, ETCD, stop};
use crate::lookup::{api_server, run_script, session};
use crate::observe::{ObserveTimeouts, client, observe_etcd};
use crate::operations::defrag::caught_up;

/// kubelet restarts a dead container at once, and then after 10 s, 20 s and 40 s.
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// The error of a process's start time: the kernel knows the boot time only to the second.
const ROUNDED: f64 = 1.0;

/// Restarts a node's API server and the `other_components`, unless the API server started after
/// `file` was written. Waits until the load balancers use it again. Returns whether it was restarted.
pub(super) async fn restart_if_stale(
    site: &Site,
    node: &NodePlan,
    file: &str,
    other_components: &[&str],
) -> Result<bool, ReconcileError> {
    let written = written(site, node, file).await? - ROUNDED;
    let api = api_server(site, node).await?;
    if api.started().await.is_ok_and(|started| started >= written) {
        return Ok(false);
    }
    let restart = stop(&[&[API_SERVER], other_components].concat());
    run_script(site, &node.name, restart).await?;
    await_api_server(site, node, written).await?;
    Ok(true)
}

/// Waits until a node's API server is ready and the load balancers use it. One that started before `written`, a Unix
/// time, does not count.
pub(crate) async fn await_api_server(
    site: &Site,
    node: &NodePlan,
    written: f64,
) -> Result<(), ReconcileError> {
    let api = api_server(site, node).await?;
    let limit = RESTART_TIMEOUT.max(Capabilities::of(&site.plan).timeouts.api_start);
    let started = wait::until(limit, PAUSE, async || match api.started().await {
        Ok(started) if started < written => Err("the old process is still running".to_owned()),
        Ok(_) if !api.ready().await => Err("it is not ready".to_owned()),
        Ok(_) => Ok(()),
        Err(error) => Err(chain(&error)),
    });
    let late = |late: wait::Late| {
        ReconcileError::Mismatch(format!(
            "{}: the API server did not restart {late}",
            node.name
        ))
    };
    started.await.map_err(late)?;
    for balancer in site.plan.load_balancers() {
        let noticed = wait::until(API_RETRY_TIMEOUT, PAUSE, async || {
            match servers_up(site, &balancer.name).await {
                Ok(up) if up.contains(&node.name) => Ok(()),
                Ok(_) => Err(format!(
                    "load balancer {} reports it as down",
                    balancer.name
                )),
                Err(error) => Err(chain(&error)),
            }
        });
        noticed.await.map_err(late)?;
    }
    Ok(())
}

/// Prints when the node's etcd started: Unix time by the node's clock, in seconds.
fn member_started() -> String {
    etcd::ask_on_node("/metrics") + " | sed -n 's/^process_start_time_seconds //p'"
}

/// Restarts an external etcd member unless it started after `file` was written, and waits until it has caught up.
/// Refuses if the others have no quorum without it. On SIGTERM, etcd first transfers its leadership.
pub(super) async fn restart_member_if_stale(
    site: &Site,
    node: &NodePlan,
    file: &str,
) -> Result<(), ReconcileError> {
    let written = written(site, node, file).await? - ROUNDED;
    let session = session(site, &node.name)?;
    let started = async || {
        let stdout = session.script(member_started()).run().await;
        let stdout = stdout.map_err(|error| chain(&error))?;
        match stdout.trim().parse::<f64>() {
            Ok(started) if started >= written => Ok(()),
            Ok(_) => Err("the old process is still running".to_owned()),
            Err(_) => Err("it does not answer".to_owned()),
        }
    };
    if started().await.is_ok() {
        return Ok(());
    }
    let before = observe_etcd(site, &[]).await;
    let may_end = match before.member(node) {
        Some(member) => before.can_miss(member),
        None => Err("the node is not an etcd member".to_owned()),
    };
    may_end.map_err(|why| {
        ReconcileError::refused(
            format!("{}: cannot restart its etcd member: {why}", node.name),
            "run `regent up` to repair the other members and resume",
        )
    })?;
    session.script(stop(&[ETCD])).run().await?;
    let again = wait::until(RESTART_TIMEOUT, PAUSE, started).await;
    again.map_err(|late| ReconcileError::not_caught_up(&node.name, late))?;
    let client = client(site, ObserveTimeouts::of(&site.plan).etcd).await?;
    caught_up(&client, node, &before).await?;
    Ok(())
}
