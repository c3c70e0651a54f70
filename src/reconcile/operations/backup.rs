//! Backups, which are made on a control-plane node and checked on this machine.

pub mod assembled;
pub(crate) mod history;
pub mod offsite;
mod opened;

use std::time::Duration;

use camino::Utf8PathBuf;
use serde::{Deserialize, Serialize, de};

pub use opened::{Archive, BackupError, OpenedBackup};

use regent_clients::kubernetes;
use regent_infra::node::Command;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::render::backup::{prune, rejected, script};
use regent_model::plan::{BackupPlan, NodePlan, Plan};

use crate::actions::control_plane;
use crate::lookup::{node_file, planned, run_script, session};
use crate::operations::adopted::{self, LENT};
use crate::spooled::spool_error;
use crate::{ReconcileError, Spooled};

/// A snapshot of a lab's etcd takes a second; one of several gigabytes, on a slow disk, minutes.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(600);

/// Restarts the backup timer, which then makes a backup within minutes. Used when older backups become useless.
/// Adopted nodes have no timer.
pub(crate) const BACK_UP_SOON: &str = "systemctl try-restart regent-backup.timer || true\n";

/// The first line of every file that age encrypts (age-encryption.org/v1).
const AGE_HEADER: &[u8] = b"age-encryption.org/v1\n";

/// A complete backup on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Its path on the node.
    pub path: Utf8PathBuf,
    /// SHA-256 of the file.
    pub sha256: String,
    /// The etcd revision of its snapshot.
    pub revision: u64,
    /// The version of Kubernetes at which it can be restored, such as `v1.35.4`.
    #[serde(default)]
    pub kubernetes: String,
}

/// Makes a backup on a control-plane node, including the lab's record. Returns the node, the backup and its content.
///
/// # Errors
/// When no control-plane node is fully joined, the backup cannot be made or read, or a restore would refuse it.
pub async fn back_up(site: &Site) -> Result<(NodeName, Backup, Spooled), ReconcileError> {
    let (node, backup) = make(site).await?;
    let read = session(site, &node)?.command(["cat", backup.path.as_str()]);
    let file = Spooled::output_of(read.deadline(BACKUP_TIMEOUT)).await?;
    let sum = file.sha256().map_err(spool_error)?;
    if sum.to_string() != backup.sha256 || !is_encrypted(&file) {
        let what = format!("the backup from {node} was corrupted in transfer");
        return Err(ReconcileError::Mismatch(what));
    }
    Ok((node, backup, file))
}

fn is_encrypted(file: &Spooled) -> bool {
    let (start, _) = file.split_at(AGE_HEADER.len() as u64);
    start.to_vec().is_ok_and(|start| start == AGE_HEADER)
}

/// Makes and keeps a backup on a control-plane node. If one node fails, for example because its disk is full
/// or its etcd is unhealthy, the next one is tried.
async fn make(site: &Site) -> Result<(NodeName, Backup), ReconcileError> {
    let path = site.lab.paths().record();
    let record = std::fs::read(&path).map_err(|source| ReconcileError::File { path, source })?;
    let mut backup_nodes = backup_nodes(&site.plan)?.into_iter();
    let mut failed = None;
    loop {
        let node = match control_plane::member_of(site, backup_nodes.by_ref()).await {
            Ok(node) => node,
            Err(error) => return Err(failed.unwrap_or(error)),
        };
        match make_on(site, &node, &record).await {
            Ok(backup) => return Ok((node, backup)),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
}

/// Makes a backup on one node and runs the restore's checks on it. Older backups are deleted only after it has passed.
async fn make_on(site: &Site, node: &NodeName, record: &[u8]) -> Result<Backup, ReconcileError> {
    let Some(plan) = &site.plan.backup else {
        return Err(ReconcileError::Mismatch(
            "cluster.yaml has no `backup` section".to_owned(),
        ));
    };
    let cluster = &site.plan.cluster;
    let made = command(site, node, plan).await?.stdin(record);
    let output = Spooled::output_of(made.deadline(BACKUP_TIMEOUT)).await?;
    let (_, end) = output.split_at(output.size().saturating_sub(4096));
    let end = end.to_vec().map_err(spool_error)?;
    let last_line = last_line(&end);
    let mut backup = parse_result(&String::from_utf8_lossy(last_line), cluster).map_err(|why| {
        ReconcileError::Mismatch(format!(
            "cannot read the result of the backup script on {node}: {why}"
        ))
    })?;
    let name = backup.path.file_name().unwrap_or_default();
    let session = session(site, node)?;
    match check(site, name, &output) {
        Ok(kubernetes) => {
            run_script(site, node, prune(&site.plan.layout, cluster, plan, name)).await?;
            backup.kubernetes = kubernetes;
            Ok(backup)
        }
        Err(error) => {
            let (made, kept) = (plan.to.join(name), plan.to.join(rejected(cluster)));
            let set_aside = session.command(["mv", made.as_str(), kept.as_str()]);
            let path = set_aside.run().await.map_or(made, |_| kept);
            Err(ReconcileError::Mismatch(format!(
                "the backup that {node} made cannot be restored, and is kept there as {path}: {}",
                chain(&error)
            )))
        }
    }
}

/// Copies the script to a node, and returns the command that runs and then removes it. The node also gets the
/// binaries that it lacks.
///
/// The timer's copy is not used: an older regent may have installed it.
async fn command(
    site: &Site,
    node: &NodeName,
    plan: &BackupPlan,
) -> Result<Command, ReconcileError> {
    let lacking: &[&str] = match planned(site, node)?.kind().has_regent_image() {
        true => &["age"],
        false => &["age", "etcdctl", "etcdutl"],
    };
    adopted::lend_binaries(site, node, lacking).await?;
    let script = script(&site.plan.layout, &site.plan.cluster, plan);
    let script = node_file(format!("{LENT}/backup"), 0o700, script.into());
    let session = session(site, node)?;
    session.push(&[script]).await?;
    let run = format!("trap 'rm -rf {LENT}' EXIT; PATH={LENT}:$PATH {LENT}/backup now check");
    Ok(session.command(["sh", "-c", &run]))
}

/// What the script has printed after the archive. A tar archive ends with zero bytes.
fn last_line(output: &[u8]) -> &[u8] {
    output.rsplit(|byte| *byte == 0).next().unwrap_or_default()
}

/// Runs the restore's checks on an unencrypted backup, and returns its Kubernetes version.
///
/// During an `up` the node may still match the earlier plan or already the new one. A backup that fits either can be
/// restored.
fn check(site: &Site, name: &str, tar: &Spooled) -> Result<String, BackupError> {
    let archive = Archive::read(name.into(), tar)?;
    let trusted = kubernetes::authority(&site.kubeconfig());
    let read = |plan: &Plan| {
        let opened = OpenedBackup::open(name.into(), &archive, plan, trusted.as_deref());
        opened.map(|opened| opened.about.kubernetes)
    };
    read(&site.plan).or_else(|error| {
        let record = site.lab.record();
        let mut others = record.before().into_iter().chain(record.target());
        others.find_map(|plan| read(plan).ok()).ok_or(error)
    })
}

/// Parses the script's last line. The backup keeps its name on this machine, so only the script's own names are
/// accepted: a compromised node could otherwise overwrite another file.
fn parse_result(output: &str, cluster: &ClusterName) -> serde_json::Result<Backup> {
    let last = output.lines().last().unwrap_or_default();
    let backup: Backup = serde_json::from_str(last)?;
    let name = backup.path.file_name().unwrap_or_default();
    let own = name.strip_prefix(cluster.as_str());
    let own = own.and_then(|rest| rest.strip_prefix('-')?.strip_suffix(".age"));
    let plain = |rest: &str| {
        let mut bytes = rest.bytes();
        bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    match own.is_some_and(plain) {
        true => Ok(backup),
        false => Err(de::Error::custom(format!("unexpected file name {name:?}"))),
    }
}

/// The nodes that can make a backup, with adopted nodes last.
fn backup_nodes(plan: &Plan) -> Result<Vec<&NodePlan>, ReconcileError> {
    let mut backup_nodes: Vec<_> = plan
        .control_plane()
        .filter(|node| node.kind().has_regent_image() || node.has_member())
        .collect();
    backup_nodes.sort_by_key(|node| !node.kind().is_installed_by_regent());
    match backup_nodes.is_empty() {
        false => Ok(backup_nodes),
        true => Err(ReconcileError::refused(
            "no control-plane node can make a backup",
            "add a server for a control-plane node to cluster.yaml, then run `regent up`",
        )),
    }
}

#[cfg(test)]
mod tests;
