//! Reboots one drained node, so that no client notices.

use std::time::Duration;

use regent_infra::fault;
use regent_infra::node::script_file;
use regent_infra::provider::{self, Capabilities};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::{NodeKind, NodePlan, NodeRole};
use regent_model::wait;

use crate::ReconcileError;
use crate::actions::control_plane::ASK;
use crate::actions::{drain, load_balancer, restart};
use crate::lookup::{connect_api, left_unchanged_error, run_script, session};
use crate::observe::observe_etcd;

/// The limit for the user's command on one node.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);

/// A server's firmware can test its memory for ten minutes.
const SERVER_BOOT: Duration = Duration::from_secs(20 * 60);

const PAUSE: Duration = Duration::from_secs(1);

/// An identifier that changes with each boot of a node. A container shares its kernel's, but not the start time of its
/// first process.
pub(crate) async fn boot_id(site: &Site, node: &NodePlan) -> Result<String, ReconcileError> {
    const PRINT: &str =
        "echo $(cat /proc/sys/kernel/random/boot_id)@$(cut -d ' ' -f 22 /proc/1/stat)";
    let printed = session(site, &node.name)?.script(PRINT).deadline(ASK).run();
    Ok(printed.await?.trim().to_owned())
}

pub(crate) async fn run_command(
    site: &Site,
    node: &NodePlan,
    command: &str,
) -> Result<(), ReconcileError> {
    let seconds = COMMAND_TIMEOUT.as_secs().to_string();
    let script =
        script_file!("../scripts/run-users-command.sh").with_arguments([command, &seconds]);
    let script = session(site, &node.name)?.script(script);
    let output = script.deadline(2 * COMMAND_TIMEOUT).output().await?;
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status {
        0 => Ok(()),
        status => Err(ReconcileError::refused_on(
            &node.name,
            format!(
                "the command failed with status {status}, so the node was not rebooted: {}",
                regent_model::redact::redact(said.trim())
            ),
            "correct the command or the node, and run `regent reboot` again",
        )),
    }
}

/// Sends the node's clients elsewhere, and shuts it down. A node that is not a server is started again.
pub(crate) async fn shut_down(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let (name, etcd) = (&node.name, observe_etcd(site, &[]).await);
    if let Some(member) = etcd.member(node) {
        let why = |why| format!("the reboot stops its etcd member, but {why}");
        etcd.can_miss(member)
            .map_err(|it| left_unchanged_error(name, why(it)))?;
        restart::hand_over_leadership(site, node).await?;
    }
    match node.role {
        NodeRole::ControlPlane if stops_the_api(site, node) => {}
        NodeRole::ControlPlane => drain::drain(site, &connect_api(site).await?, name).await?,
        _ => load_balancer::hand_over(site, name).await?,
    }
    match node.kind() {
        NodeKind::Lab => drop(site.provider.inject(name, provider::Fault::Stop).await?),
        // The delay lets this command return.
        _ => drop(run_script(site, name, "systemd-run --quiet --collect --on-active=1 --timer-property=AccuracySec=100ms systemctl reboot").await?),
    }
    Ok(())
}

/// Whether the API is unavailable while this node is down.
pub(crate) fn stops_the_api(site: &Site, node: &NodePlan) -> bool {
    let plan = &site.plan;
    node.address == plan.network.endpoint
        || (node.role == NodeRole::ControlPlane && plan.control_plane().count() == 1)
        || (node.has_member() && plan.etcd_nodes().count() < 3)
        || (node.balances() && plan.load_balancers().count() == 1)
}

/// Waits until the node runs in another boot than `ended`.
pub(crate) async fn await_return(
    site: &Site,
    node: &NodePlan,
    ended: &str,
) -> Result<(), ReconcileError> {
    let (name, kind) = (&node.name, node.kind());
    let timeout = match kind.is_host() {
        true => SERVER_BOOT,
        false => Capabilities::of(&site.plan).timeouts.boot,
    };
    let returned = wait::until(timeout, PAUSE, async || {
        if !kind.is_host() && matches!(site.provider.boot_identity(name).await, Ok(None)) {
            site.provider
                .heal(name)
                .await
                .map_err(|error| chain(&error))?;
        }
        match boot_id(site, node).await.map_err(|error| chain(&error))? {
            same if same == ended => Err("it has not shut down".to_owned()),
            _ => Ok(()),
        }
    });
    returned.await.map_err(|late| {
        let remedy =
            "no further node was rebooted; look at its console, and run the same command to resume";
        ReconcileError::refused_on(
            name,
            format!("it did not return from its reboot {late}"),
            remedy,
        )
    })?;
    fault::reverted(site, name, true)?;
    Ok(())
}
