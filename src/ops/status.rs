//! `regent status`: the observed state of a cluster, and the recorded facts that explain it.

use regent_clients::kubernetes::Kubernetes;
use regent_infra::lab::{AccessStatus, ActiveFault, Record};
use regent_infra::site::Site;
use regent_model::config::Source;
use regent_model::event::chain;
use regent_model::name::ClusterName;
use regent_reconcile::{self as reconcile, Status};
use serde::Serialize;

use super::{CommandError, LockMode, NOTHING_CHANGED, Session, shared};

/// The status of a cluster.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub cluster: ClusterName,
    /// Whether every check passes.
    pub healthy: bool,
    /// The observed state.
    #[serde(flatten)]
    pub status: Status,
    /// The faults that were injected and not reverted, each with the command that reverts it.
    pub faults: Vec<ActiveFault>,
    /// The operation that is running, or that did not finish.
    pub operation: Option<String>,
    /// How `cluster.yaml` differs from the running cluster.
    pub differs: Option<String>,
    /// The kubeconfig context and the host ports.
    #[serde(skip_serializing_if = "AccessStatus::is_empty")]
    pub access: AccessStatus,
    /// Where the nodes' binaries and images came from. `None` if every node is adopted.
    pub source: Option<Source>,
}

/// The status of the session's cluster.
pub fn run(session: &Session) -> Result<Report, CommandError> {
    let holder = shared::attach(session, shared::Need::Read, None)?.holder;
    let (opened, differs) = session.open_quietly(LockMode::Look)?;
    let record = opened.record.clone();
    let mut report = session.on_opened(opened, async |site| {
        session
            .or_interrupt(NOTHING_CHANGED, report(&site, &record, differs))
            .await
    })?;
    let running = holder.map(|holder| format!("the cluster is locked by {holder}"));
    report.operation = running.or(report.operation);
    Ok(report)
}

/// Observes the cluster, omitting the parts that do not answer in time. Must run on the lab's runtime.
pub async fn report(site: &Site, record: &Record, differs: Option<String>) -> Report {
    let kubernetes = match site.kubeconfig().exists() {
        true => Kubernetes::connect(&site.kubeconfig()).await.map(Some),
        false => Ok(None),
    };
    let refused = kubernetes.as_ref().err().map(|error| chain(error));
    let kubernetes = kubernetes.ok().flatten();
    let mut status = reconcile::status(site, kubernetes.as_ref()).await;
    if let Some(refused) = refused {
        // Without a client the check blames a missing kubeconfig. Report why the existing one failed.
        for check in &mut status.checks {
            if check.kind == regent_reconcile::CheckKind::Api && check.problem.is_some() {
                check.problem = Some(refused.clone());
            }
        }
    }
    Report {
        cluster: site.plan.cluster.clone(),
        healthy: status.is_healthy(),
        status,
        faults: record.faults.clone(),
        operation: operation(record),
        access: AccessStatus::of(&site.lab, &site.plan),
        source: site.source(),
        differs,
    }
}

/// Describes the recorded operation, quoting its command line as it was typed.
fn operation(record: &Record) -> Option<String> {
    let Some(operation) = &record.operation else {
        let (node, _) = record.rebooting.as_ref()?.current.as_ref()?;
        return Some(format!(
            "the reboot of {node} has not finished; if it was interrupted, run `regent reboot` with the same arguments"
        ));
    };
    let since = operation.since.strftime("%F %T UTC");
    Some(match operation.is_running() {
        true => format!("{} has been running since {since}", operation.what),
        false => format!(
            "{}, started {since}, did not finish; run `regent up` to resume",
            operation.what
        ),
    })
}
