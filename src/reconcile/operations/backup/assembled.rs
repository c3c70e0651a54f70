//! Backups that are assembled and encrypted on this machine. The node only streams its files and a snapshot, so it
//! needs none of regent's binaries, and may have any version, architecture, runtime and etcd topology.

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8Path;
use jiff::Timestamp;
use regent_clients::kubernetes;
use regent_infra::node::{CommandFailure, Node, NodeError, script_file};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::render::backup::{
    ABOUT, FILES_OF_KUBEADM, RECORD, SNAPSHOT, SUMS, id_for, pack_for, prune,
};
use regent_model::plan::{BackupPlan, Plan};
use regent_model::sha256::Sha256;
use serde_json::{Value, json};

use super::opened::{has_valid_checksum, version_in};
use super::{BACKUP_TIMEOUT, Backup, check, is_encrypted};
use crate::actions::control_plane::{ASK, is_foreign};
use crate::lookup::session;
use crate::observe::node::API_FLAG;
use crate::spooled::spool_error;
use crate::{ReconcileError, Spooled};

/// The API server's keys that are outside `/etc/kubernetes`, within the archive. A restore does not read them.
const OUTSIDE: &str = "outside.tar";

/// The status of the snapshot script on a node that has no client for etcd.
const NO_CLIENT: u32 = 127;

/// An encrypted backup on this machine.
#[derive(Debug)]
pub struct Assembled {
    /// The node that supplied its contents.
    pub node: NodeName,
    /// Its description. The path is where the node keeps a copy, if it does.
    pub backup: Backup,
    pub content: Spooled,
    /// Why regent could not restore it. Its snapshot is intact in any case.
    pub obstacle: Option<String>,
}

/// Whether a cluster's backups are made this way: no node of regent's has a stacked etcd member.
pub fn is_assembled(plan: &Plan) -> bool {
    let mut nodes = plan.control_plane();
    nodes.all(|node| {
        !node.kind().is_installed_by_regent() || (node.external_etcd && node.kind().is_on_server())
    })
}

/// Makes a backup through the first control-plane node whose backup passes the restore's checks, or else through any
/// that can make one. Returns `None` if no node has a client for etcd.
pub async fn assemble(
    site: &Site,
    plan: &BackupPlan,
    age: &Utf8Path,
) -> Result<Option<Assembled>, ReconcileError> {
    let (mut incomplete, mut failure) = (None, None);
    for node in site.plan.control_plane() {
        match assemble_from(site, session(site, &node.name)?, plan, age).await {
            Ok(Some(made)) if made.obstacle.is_none() => return Ok(Some(made)),
            Ok(made) => incomplete = incomplete.or(made),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    match (incomplete, failure) {
        (None, Some(error)) => Err(error),
        (made, _) => Ok(made),
    }
}

/// Stores a copy on the backup's node, and deletes the oldest ones there.
pub async fn keep_copy(
    site: &Site,
    plan: &BackupPlan,
    made: &Assembled,
) -> Result<(), ReconcileError> {
    let (node, path) = (session(site, &made.node)?, &made.backup.path);
    // etcd may share that disk, and exits when it is full.
    let needed = (made.content.size() >> 20) + 256;
    let has_room = script_file!("../../scripts/require-free-space.sh");
    let has_room = has_room.with_arguments([plan.to.to_string(), needed.to_string()]);
    node.script(has_room).run().await?;
    made.content.send(node, path).await?;
    let name = path.file_name().unwrap_or_default();
    let prune = prune(&site.plan.layout, &site.plan.cluster, plan, name);
    node.script(prune).run().await?;
    Ok(())
}

async fn assemble_from(
    site: &Site,
    node: &Node,
    plan: &BackupPlan,
    age: &Utf8Path,
) -> Result<Option<Assembled>, ReconcileError> {
    let (cluster, layout) = (&site.plan.cluster, &site.plan.layout);
    let mismatch = |what: &str| ReconcileError::Mismatch(format!("{}: {what}", node.name()));
    let ca = node.read_ca().await?;
    if is_foreign(kubernetes::trusted_ca(&site.kubeconfig()).as_deref(), &ca) {
        return Err(mismatch("it belongs to another cluster"));
    }
    let id = node.script(id_for(layout) + "echo $id").deadline(ASK);
    let id = id
        .run()
        .await?
        .replace(|it: char| !it.is_ascii_hexdigit(), "");
    // The keys come first: once a rotation has rewritten every Secret, it deletes the old key.
    let files = node.script(pack_for(layout)).run_bytes().await?;
    let outside = script_file!("../../scripts/pack-outside-keys.sh").plain();
    let outside = node
        .script([API_FLAG, &outside].concat())
        .run_bytes()
        .await?;
    let Some(stream) = stream_snapshot(node).await? else {
        return Ok(None);
    };
    let (revision, snapshot) = read_snapshot(&stream).map_err(|why| mismatch(&why.to_string()))?;
    drop(stream);

    let at = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let kubernetes = version_in(&files).unwrap_or(site.plan.kubernetes).tag();
    let mut about = json!({
        "version": 1, "cluster": cluster, "node": node.name(), "at": at,
        "kubernetes": kubernetes, "revision": revision, "ca": Sha256::of(&ca).to_string(),
    });
    if !layout.is_default() {
        about["layout"] = json!(layout);
    }
    let path = site.lab.paths().record();
    let failed = |source| ReconcileError::File {
        path: path.clone(),
        source,
    };
    let members = vec![
        (ABOUT, format!("{about}\n").into_bytes()),
        (FILES_OF_KUBEADM, files),
        (OUTSIDE, outside),
        (RECORD, std::fs::read(&path).map_err(failed)?),
    ];
    let archive = archive(members, snapshot).map_err(spool_error)?;
    let name = format!("{cluster}-{id}-{at}.age");
    let obstacle = check(site, &name, &archive).err();
    let content = encrypt(age, plan, &archive).await?;
    Ok(Some(Assembled {
        node: node.name().clone(),
        backup: Backup {
            path: plan.to.join(name),
            sha256: content.sha256().map_err(spool_error)?.to_string(),
            revision,
            kubernetes,
        },
        content,
        obstacle: obstacle.map(|error| chain(&error)),
    }))
}

/// The output of the snapshot script, or `None` if the node has no client for etcd. No error contains that output.
async fn stream_snapshot(node: &Node) -> Result<Option<Spooled>, ReconcileError> {
    let script = script_file!("../../scripts/stream-etcd-snapshot.sh").plain();
    let command = node.script(format!(": stream an etcd snapshot\n{API_FLAG}{script}"));
    let file = regent_model::file::spool().map_err(spool_error)?;
    match command.deadline(BACKUP_TIMEOUT).run_into(&file).await {
        Err(NodeError::Command(error)) if error.failure == CommandFailure::Status(NO_CLIENT) => {
            Ok(None)
        }
        Err(error) => Err(error.into()),
        Ok(()) => Spooled::whole(file).map(Some).map_err(spool_error),
    }
}

/// Parses the output of the snapshot script into a revision that the snapshot contains, and the snapshot.
fn read_snapshot(output: &Spooled) -> io::Result<(u64, Spooled)> {
    let (mut start, mut header, mut format) =
        (output.reader().take(1 << 20), Vec::new(), Vec::new());
    let length = start.read_until(b'\n', &mut header)? + start.read_until(b'\n', &mut format)?;
    let (_, rest) = output.split_at(length as u64);
    let header: Value = serde_json::from_slice(&header).unwrap_or_default();
    // The gateway writes 64-bit numbers as strings.
    let revision = &header["header"]["revision"];
    let revision = revision
        .as_u64()
        .or_else(|| revision.as_str()?.parse().ok());
    let revision = revision.ok_or_else(|| io::Error::other("etcd did not report its revision"))?;
    let snapshot = match &*format {
        b"raw\n" => rest,
        _ => Spooled::written_by(|snapshot| join_blobs(&rest, snapshot))?,
    };
    // etcd ends a snapshot with its SHA-256.
    match snapshot.size() % 512 == 32 && has_valid_checksum(&snapshot)? {
        true => Ok((revision, snapshot)),
        false => Err(io::Error::other(
            "etcd's snapshot is incomplete, or does not match its checksum",
        )),
    }
}

/// Joins the parts of a snapshot in the gateway's stream of JSON objects, each on its line.
fn join_blobs(stream: &Spooled, mut snapshot: &std::fs::File) -> io::Result<()> {
    for line in stream.reader().split(b'\n') {
        let message = serde_json::from_slice::<Value>(&line?);
        let message = message.map_err(|_| io::Error::other("etcd's snapshot is incomplete"))?;
        if let Some(error) = message.get("error") {
            let why = format!("etcd cannot make a snapshot: {}", error["message"]);
            return Err(io::Error::other(why));
        }
        let blob = STANDARD.decode(message["result"]["blob"].as_str().unwrap_or_default());
        snapshot.write_all(
            &blob.map_err(|_| io::Error::other("etcd's snapshot is not valid base64"))?,
        )?;
    }
    Ok(())
}

/// A tar file of the snapshot, of the other members that are not empty, and of their checksums.
fn archive(others: Vec<(&str, Vec<u8>)>, snapshot: Spooled) -> io::Result<Spooled> {
    let spooled = |content: &[u8]| Spooled::written_by(|mut file| file.write_all(content));
    let mut members = vec![(SNAPSHOT, snapshot)];
    for (name, content) in others.iter().filter(|(_, content)| !content.is_empty()) {
        members.push((name, spooled(content)?));
    }
    let sum = |(name, content): &(&str, Spooled)| Ok(format!("{}  {name}\n", content.sha256()?));
    let sums: String = members.iter().map(sum).collect::<io::Result<_>>()?;
    members.push((SUMS, spooled(sums.as_bytes())?));
    tar_of(members)
}

/// A tar file whose members only root can read.
pub(super) fn tar_of(members: Vec<(&str, Spooled)>) -> io::Result<Spooled> {
    Spooled::written_by(|file| {
        let mut archive = tar::Builder::new(file);
        for (name, content) in members {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.size());
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(Timestamp::now().as_second().unsigned_abs());
            archive.append_data(&mut header, name, content.reader())?;
        }
        archive.finish()
    })
}

async fn encrypt(
    age: &Utf8Path,
    plan: &BackupPlan,
    archive: &Spooled,
) -> Result<Spooled, ReconcileError> {
    let run = async {
        let encrypted = regent_model::file::spool()?;
        let mut command = tokio::process::Command::new(age);
        command.arg("--recipient").arg(plan.recipient.to_string());
        command
            .stdin(archive.as_input()?)
            .stdout(encrypted.try_clone()?);
        let child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let output = child.wait_with_output().await?;
        let encrypted = Spooled::whole(encrypted)?;
        match output.status.success() && is_encrypted(&encrypted) {
            true => Ok(encrypted),
            false => Err(io::Error::other(
                String::from_utf8_lossy(&output.stderr).trim(),
            )),
        }
    };
    run.await
        .map_err(|why| ReconcileError::Mismatch(format!("{age} cannot encrypt the backup: {why}")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read_snapshot(output: &[u8]) -> Result<(u64, Vec<u8>), String> {
        let read = super::read_snapshot(&Spooled::of(output));
        let (revision, snapshot) = read.map_err(|error| error.to_string())?;
        Ok((revision, snapshot.to_vec().unwrap()))
    }

    fn snapshot() -> Vec<u8> {
        let database = [7; 1024];
        let sum = ring::digest::digest(&ring::digest::SHA256, &database);
        [&database[..], sum.as_ref()].concat()
    }

    fn gateway(snapshot: &[u8]) -> Vec<u8> {
        let message = |blob| {
            format!(
                "{}\n",
                json!({ "result": { "blob": STANDARD.encode(blob) } })
            )
        };
        let messages: String = snapshot.chunks(400).map(message).collect();
        format!("{{\"header\":{{\"revision\":\"41\"}}}}\ngateway\n{messages}").into_bytes()
    }

    #[test]
    fn a_snapshot_is_read_from_the_gateway_or_from_etcdctl() {
        let raw = [&b"{\"header\":{\"revision\":41}}\nraw\n"[..], &snapshot()].concat();
        for output in [gateway(&snapshot()), raw] {
            assert_eq!(read_snapshot(&output), Ok((41, snapshot())));
        }
    }

    #[test]
    fn an_error_in_the_stream_is_reported() {
        let output = [
            gateway(&[7; 512]),
            br#"{"error":{"message":"stopped"}}"#.to_vec(),
        ]
        .concat();
        assert!(read_snapshot(&output).unwrap_err().contains("stopped"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(62) })]

        #[test]
        fn a_truncated_or_altered_stream_is_no_snapshot(missing in 2usize..1400, altered in 0usize..1056) {
            let output = gateway(&snapshot());
            prop_assert!(read_snapshot(&output[..output.len() - missing]).is_err());
            let mut other = snapshot();
            other[altered] ^= 1;
            prop_assert!(read_snapshot(&gateway(&other)).is_err());
        }
    }
}
