//! Backups: made on a control-plane node, read again on this machine.

mod opened;

use std::time::Duration;

use camino::Utf8PathBuf;
use serde::{Deserialize, Serialize};

pub use opened::{BackupError, OpenedBackup};

use crate::event::chain;
use crate::name::{ClusterName, NodeName};
use crate::node::Command;
use crate::plan::{NodePlan, Plan};
use crate::recipe::adopted::{self, LENT};
use crate::recipe::control_plane;
use crate::recipe::lookup::{planned, session};
use crate::recipe::{RecipeError, Refusal};
use crate::render::backup::{FILES, script};
use crate::sha256::Sha256;
use crate::site::Site;

/// A snapshot of a lab's etcd takes a second; one of several gigabytes, on a slow disk, minutes.
const MADE: Duration = Duration::from_secs(600);

/// Has the timer begin anew, and so make a backup within a minute or two: none from before is of use any more. Somebody else's nodes have none.
pub(super) const BACK_UP_SOON: &str = "systemctl try-restart regent-backup.timer || true\n";

/// How every file that age wrote begins (age-encryption.org/v1).
const AGE: &[u8] = b"age-encryption.org/v1\n";

/// A backup that was made, and is whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Where it is on the node.
    pub path: Utf8PathBuf,
    /// SHA-256 of the file.
    pub sha256: String,
    /// The revision of etcd's that it has.
    pub revision: u64,
}

/// Has a control-plane node make a backup now; which node, what it made, and the file. The lab's record is in it.
///
/// # Errors
/// When no control-plane node is whole, or it cannot be made or read.
pub async fn back_up(site: &Site) -> Result<(NodeName, Backup, Vec<u8>), RecipeError> {
    let (node, backup) = make(site, None).await?;
    let read = session(site, &node)?.command(["cat", backup.path.as_str()]);
    let read = read.deadline(MADE).at_most(usize::MAX);
    let file = read.run_bytes().await?;
    if Sha256::of(&file).to_string() != backup.sha256 || !file.starts_with(AGE) {
        let what = format!("the backup that {node} made did not arrive as it was made");
        return Err(RecipeError::Mismatch(what));
    }
    Ok((node, backup, file))
}

/// Has a control-plane node make one and keep it, but not the node `but`. Where the first cannot, whose disk may be full or its etcd sick, the next
/// does.
async fn make(site: &Site, but: Option<&NodeName>) -> Result<(NodeName, Backup), RecipeError> {
    let path = site.lab.paths().record();
    let record = std::fs::read(&path).map_err(|source| RecipeError::File { path, source })?;
    let mut makers = makers(&site.plan, but)?.into_iter();
    let mut failed = None;
    loop {
        let node = match control_plane::member_of(site, makers.by_ref()).await {
            Ok(node) => node,
            Err(error) => return Err(failed.unwrap_or(error)),
        };
        match make_on(site, &node, &record).await {
            Ok(backup) => return Ok((node, backup)),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
}

async fn make_on(site: &Site, node: &NodeName, record: &[u8]) -> Result<Backup, RecipeError> {
    let made = match planned(site, node)?.adopted {
        true => lent(site, node).await?,
        false => session(site, node)?.command([FILES[0], "now"]),
    };
    let said = made.stdin(record).deadline(MADE).run().await?;
    described(&said, &site.plan.cluster).map_err(|why| {
        RecipeError::Mismatch(format!(
            "the backup that {node} made is not described: {why}"
        ))
    })
}

/// Gives a node that somebody else has set up the script and its programs; the command that makes a backup with them, and
/// takes them away.
async fn lent(site: &Site, node: &NodeName) -> Result<Command, RecipeError> {
    let Some(plan) = &site.plan.backup else {
        return Err(RecipeError::Mismatch("no backup is planned".to_owned()));
    };
    adopted::lend(site, node, &["age", "etcdctl", "etcdutl"]).await?;
    let script = adopted::lent("backup", script(&site.plan.cluster, &[], plan).into());
    let session = session(site, node)?;
    session.push(&[script]).await?;
    let run = format!("trap 'rm -rf {LENT}' EXIT; PATH={LENT}:$PATH {LENT}/backup now");
    Ok(session.command(["sh", "-c", &run]))
}

/// Reads the last line of the script. The backup has its name on this machine too, so it must be one that the script gives: whoever has taken the
/// node over would have another file replaced.
fn described(said: &str, cluster: &ClusterName) -> Result<Backup, String> {
    let last = said.lines().last().unwrap_or_default();
    let backup: Backup = serde_json::from_str(last).map_err(|error| error.to_string())?;
    let name = backup.path.file_name().unwrap_or_default();
    let own = name.strip_prefix(cluster.as_str());
    let own = own.and_then(|rest| rest.strip_prefix('-')?.strip_suffix(".age"));
    let plain = |rest: &str| {
        let mut bytes = rest.bytes();
        bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    match own.is_some_and(plain) {
        true => Ok(backup),
        false => Err(format!("its name is {name:?}")),
    }
}

/// The nodes that can make one: first those that have the script, then somebody else's.
fn makers<'a>(plan: &'a Plan, but: Option<&NodeName>) -> Result<Vec<&'a NodePlan>, RecipeError> {
    let others = plan.control_plane().filter(|node| Some(&node.name) != but);
    let mut makers: Vec<_> = others
        .filter(|node| !node.adopted || node.has_member())
        .collect();
    makers.sort_by_key(|node| node.adopted);
    match makers.is_empty() {
        false => Ok(makers),
        true => Err(RecipeError::Refused(vec![Refusal {
            node: None,
            seen: "a control-plane node makes backups, and there is none to do it".to_owned(),
            mend: "name a server for one in the file, then `regent up`".to_owned(),
        }])),
    }
}

/// Before a control-plane node goes, and with it the backups that it has made, another one makes one. Where none can, the node goes all the same.
pub(super) async fn keep_one_elsewhere(site: &Site, node: &NodeName) {
    if site.plan.backup.is_none() {
        return;
    }
    let said = match make(site, Some(node)).await {
        Ok((other, _)) => format!("{other} has made a backup: those on {node} go with it"),
        Err(error) => {
            let why = chain(&error);
            let said = format!("the backups on {node} go with it, and nobody makes another: {why}");
            return site.events.warn(said);
        }
    };
    site.events.note(said);
}

#[cfg(test)]
mod tests;
