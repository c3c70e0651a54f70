//! Backups in S3-compatible storage: gives the nodes their key, and reads and writes the bucket from this machine.
//! Both ends run the same script.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use camino::Utf8Path;
use regent_infra::node::{quoted, transfer_deadline};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::fan_out::on_nodes;
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::render::backup::{FILES, S3_KEY_FILE, s3_function};
use regent_model::plan::{BackupPlan, Plan};
use regent_model::redact;

use crate::actions::host;
use crate::lookup::{changed_if, node_file, run_script, session, try_script};
use crate::{Backup, Outcome, ReconcileError};

/// The variables with the key. They are not AWS's, so that an operator's own key never reaches a node by accident.
pub const VARIABLES: [&str; 2] = ["REGENT_S3_ACCESS_KEY_ID", "REGENT_S3_SECRET_ACCESS_KEY"];

/// The largest object that one request can upload.
const MAX_OBJECT: u64 = 5 << 30;

/// Why the bucket cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OffsiteError {
    #[error("cluster.yaml has no `backup.s3`")]
    NoBucket,
    #[error("`backup.s3` needs a key, but {0} is not set")]
    NoKey(&'static str),
    #[error("{0} has a space, a quote or another character that no S3 key has")]
    InvalidKey(&'static str),
    #[error("the bucket has no such backup of this cluster")]
    NoBackup { newest: Vec<String> },
    #[error("cannot use the bucket")]
    Request(#[from] io::Error),
}

/// The key in this process's environment, as the content of [`S3_KEY_FILE`].
pub fn key_file() -> Result<String, OffsiteError> {
    let line = |name| {
        let value = std::env::var(name).unwrap_or_default();
        let is_plain = |letter: char| letter.is_ascii_graphic() && !r#"'"\"#.contains(letter);
        match value.trim() {
            "" => Err(OffsiteError::NoKey(name)),
            value if value.chars().all(is_plain) => {
                redact::remember(value);
                Ok(format!("{name}='{value}'\n"))
            }
            _ => Err(OffsiteError::InvalidKey(name)),
        }
    };
    VARIABLES.into_iter().map(line).collect()
}

/// Runs a command of the script on this machine, and returns its output.
fn run_here(plan: Option<&BackupPlan>, words: &[&str]) -> Result<String, OffsiteError> {
    let function = plan.and_then(s3_function).ok_or(OffsiteError::NoBucket)?;
    let script = format!(
        "{{\n{}{function}s3 {}\n}} </dev/null\n",
        key_file()?,
        quoted(words)
    );
    let mut shell = Command::new("sh");
    shell.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut shell = shell.stderr(Stdio::piped()).spawn()?;
    if let Some(mut input) = shell.stdin.take() {
        input.write_all(script.as_bytes())?;
    }
    let output = shell.wait_with_output()?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(io::Error::other(text(&output.stderr)).into()),
    }
}

/// The names of a cluster's backups in the script's list, newest first. Another cluster's name may begin alike.
fn newest_first<'a>(listed: &'a str, cluster: &ClusterName) -> Vec<&'a str> {
    let dated = listed.lines().filter_map(|name| {
        let rest = name.strip_prefix(cluster.as_str())?.strip_prefix('-')?;
        let (_, time) = rest.split_once('-')?;
        (!time.contains('-')).then_some((time, name))
    });
    let mut dated = Vec::from_iter(dated);
    dated.sort_unstable();
    dated.into_iter().rev().map(|(_, name)| name).collect()
}

/// Downloads the backup of that name, or else the newest, into a directory. Returns its name.
pub fn download(
    plan: &Plan,
    name: Option<&str>,
    directory: &Utf8Path,
) -> Result<String, OffsiteError> {
    let backup = plan.backup.as_ref();
    let listed = run_here(backup, &["list", &format!("{}-", plan.cluster)])?;
    let names = newest_first(&listed, &plan.cluster);
    let Some(name) = names.iter().find(|it| name.is_none_or(|name| name == **it)) else {
        let newest = names.iter().take(20).map(|&it| it.to_owned()).collect();
        return Err(OffsiteError::NoBackup { newest });
    };
    run_here(backup, &["get", name, directory.join(name).as_str()])?;
    Ok((*name).to_owned())
}

/// The script's command that uploads a file under the backup's name.
fn store(plan: &BackupPlan, file: &Utf8Path, backup: &Utf8Path) -> [String; 5] {
    let name = backup.file_name().unwrap_or_default();
    ["store", file.as_str(), name, &plan.keep.to_string(), "0"].map(str::to_owned)
}

/// Uploads a backup from a file on this machine.
pub fn upload(plan: &BackupPlan, file: &Utf8Path, backup: &Backup) -> Result<(), OffsiteError> {
    let words = store(plan, file, &backup.path);
    run_here(Some(plan), &words.each_ref().map(String::as_str)).map(drop)
}

/// Uploads a backup from the node that has it, if the plan has a bucket.
pub async fn upload_from(
    site: &Site,
    node: &NodeName,
    path: &Utf8Path,
) -> Result<(), ReconcileError> {
    let plan = site.plan.backup.as_ref();
    if let Some((plan, function)) = plan.zip(plan.and_then(s3_function)) {
        let store = quoted(store(plan, path, path));
        let upload =
            session(site, node)?.script(format!(": upload the backup\n{function}s3 {store}"));
        upload.deadline(transfer_deadline(MAX_OBJECT)).run().await?;
    }
    Ok(())
}

/// Gives every node that makes backups the key: this process's, or else another node's. A key or bucket that is new
/// is tried first. Removes the key once the plan has no bucket.
pub(crate) async fn share_key(
    site: &Site,
    recorded: Option<&Plan>,
) -> Result<Outcome, ReconcileError> {
    let function_of = |plan: &Plan| s3_function(plan.backup.as_ref()?);
    let (function, before) = (function_of(&site.plan), recorded.and_then(function_of));
    let Some(function) = function else {
        for node in site.plan.control_plane().filter(|_| before.is_some()) {
            run_script(site, &node.name, format!("rm -f {S3_KEY_FILE}")).await?;
        }
        return Ok(Outcome::Unchanged);
    };
    let nodes = site
        .plan
        .control_plane()
        .filter(|node| node.has_file(FILES[0]));
    let nodes = Vec::from_iter(nodes.map(|node| &node.name));
    let Some(first) = nodes.first() else {
        return Ok(Outcome::Unchanged);
    };
    let read = format!("cat {S3_KEY_FILE}");
    let present = on_nodes(nodes.iter().map(|node| try_script(site, node, &read))).await;
    let known = present.iter().flatten().next();
    let remedy = format!("set {}, and run `regent up`", VARIABLES.join(" and "));
    let key = match (key_file(), known) {
        (Ok(key), _) => key,
        (Err(OffsiteError::NoKey(_)), Some(key)) => key.clone(),
        (Err(error), _) => return Err(ReconcileError::refused(error.to_string(), remedy)),
    };
    if known != Some(&key) || before.as_ref() != Some(&function) {
        let list = format!(
            ": list the bucket\n{key}{function}s3 list {}-",
            site.plan.cluster
        );
        let listed = session(site, first)?.script(list).run_bytes().await;
        let remedy = format!("correct `backup.s3`, or {remedy}");
        listed.map_err(|error| ReconcileError::refused(chain(&error), remedy))?;
    }
    let outdated = nodes
        .iter()
        .zip(&present)
        .filter(|(_, own)| own.as_ref() != Some(&key));
    let outdated = Vec::from_iter(outdated);
    for (node, _) in &outdated {
        host::push(
            site,
            node,
            &[node_file(S3_KEY_FILE, 0o600, key.clone().into())],
        )
        .await?;
        // The timer may have fired without the key.
        run_script(site, node, super::BACK_UP_SOON).await?;
    }
    Ok(changed_if(!outdated.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backup_of_any_ca_and_of_no_other_cluster_comes_first() {
        let names = [
            "shop-0a0a0a0a-20270102T000000Z.age",
            "shop-ffffffff-20270101T000000Z.age",
            "shop-eu-0a0a0a0a-20270103T000000Z.age",
        ];
        assert_eq!(
            newest_first(&names.join("\n"), &"shop".parse().unwrap()),
            names[..2]
        );
    }
}
