//! Backups, scheduled and on demand, and the recovery of a cluster that has lost all its disks.

use std::process::Command;
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{APP, FAILED, Program, at};
use crate::harness::runner::in_full;
use crate::harness::verdicts::goes_well;
use crate::scenarios::expect;
use crate::scenarios::operations::{file, lose_disks};

/// The timeout for the first scheduled backup. The one-minute timer first fires a minute after it is installed. The
/// rest is for a busy machine.
const SCHEDULED: Duration = Duration::from_secs(300);

const NODES: [&str; 2] = ["m1", "m2"];

/// A cluster with copied certificates and encrypted Secrets. A backup without the encryption key could restore no
/// Secret.
const CLUSTER: &str = "\
controlPlane: { count: 2 }
workers: { count: 1 }
certificates: copy
encryption: { secrets: secretbox }
kubeadm: { extraArgs: { apiServer: { profiling: \"false\" } } }
";

/// After the lab is deleted, the last backup restores the cluster: its keys, its stored objects and its nodes. The long
/// suite also restores a cluster whose nodes exist but whose control plane has lost every disk.
pub fn backup_restores_everything(_: &NodeImage) -> Seen {
    let program = Program::new()?;
    let (other, _) = age_key(program.directory()?, "other.txt")?;
    let (key, recipient) = age_key(program.directory()?, "key.txt")?;
    let backup = format!("backup: {{ recipient: {recipient}, every: 1m, keep: 1 }}\n");
    program.write(&(file(CLUSTER) + &backup))?;
    program.down_after(brought_back(&program, &key, &other))
}

/// The short form, on the cluster of the `Commands` scenarios: after `down`, a backup brings back the CA and the stored objects.
pub fn a_backup_recreates_the_cluster(program: &Program) -> Seen {
    program.is_as_planned()?;
    let directory = program.directory()?;
    let backup = directory.join("backup.age");
    let (key, recipient) = age_key(directory, "key.txt")?;
    let plain = std::fs::read_to_string(program.file()?)?;
    program.write(&format!("{plain}backup: {{ recipient: {recipient} }}\n"))?;
    let restored = back_up_and_recreate(program, &backup, &key);
    program.write(&plain)?;
    let took = restored?;
    program.says(&["up"])?;
    Ok(format!("recreated from the backup in {took:.1?}"))
}

fn back_up_and_recreate(program: &Program, backup: &Utf8Path, key: &Utf8Path) -> Result<Duration> {
    let authority = || program.says(&["ssh", "m1", "cat /etc/kubernetes/pki/ca.crt"]);
    let before = authority()?;
    program.says(&["up"])?;
    program.note("in-the-backup")?;
    made(program, backup)?;
    program.note("not-backed-up")?;
    program.says(&["down"])?;
    let begun = Instant::now();
    program.says(&by("up", backup, key))?;
    let took = begun.elapsed();
    program.is_healthy()?;
    expect(authority()? == before, "the same CA")?;
    let stored = program.says(&["kubectl", "get", "configmaps", "--output=name"])?;
    let as_backed_up = stored.contains("in-the-backup") && !stored.contains("not-backed-up");
    expect(as_backed_up, stored)?;
    Ok(took)
}

/// Generates an age key in a directory. Returns the key file and its recipient.
pub fn age_key(directory: &Utf8Path, name: &str) -> Result<(Utf8PathBuf, String)> {
    let key = directory.join(name);
    let age = |words: &[&str]| {
        let mut command = Command::new("age-keygen");
        command.args(words);
        says(command)
    };
    age(&["-o", key.as_str()])?;
    let recipient = age(&["-y", key.as_str()])?;
    Ok((key, recipient.trim().to_owned()))
}

fn brought_back(program: &Program, key: &Utf8Path, other: &Utf8Path) -> Seen {
    program.says(&["up"])?;
    let begun = Instant::now();
    program.says(&["kubectl", "create", "configmap", "before"])?;
    let secret = ["secret", "generic", "sealed", "--from-literal=word=plain"];
    program.says(&[&["kubectl", "create"], &secret[..]].concat())?;
    program.deploys(APP)?;
    let waited = scheduled(program, begun)?;
    let status = program.status()?;
    expect(
        status["backups"]["newest"].is_string(),
        format!("it is told: {status}"),
    )?;
    let backup = program.directory()?.join("backup.age");
    let revision = made(program, &backup)?;
    program.says(&["kubectl", "create", "configmap", "after"])?;

    let mut told = format!("a backup every minute, the first after {waited:.0?}");
    if in_full() {
        rehearsed(program, &backup, key)?;
        told += "; a twin has its data, without Secrets";
        let took = restored(program, &backup, key, revision)?;
        told += &format!("; from no disk at all to healthy in {took:.1?}");
    }
    let anew = founds(program, &backup, key, other)?;
    Ok(format!(
        "{told}; from nothing but the file and the backup in {anew:.1?}"
    ))
}

/// Takes a backup, checks that it is encrypted, and returns its etcd revision.
fn made(program: &Program, backup: &Utf8Path) -> Result<u64> {
    let made = program.says(&["--json", "backup", "--out", backup.as_str()])?;
    let made: serde_json::Value = serde_json::from_str(made.lines().last().unwrap_or_default())?;
    let content = std::fs::read(backup)?;
    let (sealed, secret) = (
        content.starts_with(b"age-encryption.org/v1\n"),
        b"PRIVATE KEY",
    );
    let open = content.windows(secret.len()).any(|some| some == secret);
    expect(sealed && !open, "it is encrypted")?;
    Ok(made["revision"].as_u64().ok_or("no revision")?)
}

/// Returns the arguments of a command that reads a backup.
fn by<'a>(command: &'a str, backup: &'a Utf8Path, key: &'a Utf8Path) -> [&'a str; 5] {
    let (backup, key) = (backup.as_str(), key.as_str());
    [command, "--from", backup, "--identity", key]
}

/// A twin created from the backup has the stored objects but no Secrets. The real cluster keeps its Secrets.
fn rehearsed(program: &Program, backup: &Utf8Path, key: &Utf8Path) -> Result {
    let get = at(&program.file()?, "@regent kubectl get");
    let looks = format!(
        r#"{get} configmap before && left=$({get} secrets --output name) && [ -z "$left" ]"#
    );
    let more = ["--json", "--budget", "30s", "--without-secrets", &looks];
    goes_well(|| program.command(&[&by("rehearse", backup, key)[..], &more].concat()))?;
    program.says(&["kubectl", "get", "secret", "sealed"])?;
    program.has_no_twin()
}

/// Deletes every control-plane node's disk and restores from the backup. Returns how long the restore took.
fn restored(
    program: &Program,
    backup: &Utf8Path,
    key: &Utf8Path,
    revision: u64,
) -> Result<Duration> {
    let restore = by("restore", backup, key);
    let refused = program.refuses(&restore, FAILED)?;
    expect(refused.contains("etcd has a quorum"), refused)?;
    lose_disks(program, &NODES)?;
    let refused = program.refuses(&["up"], FAILED)?;
    expect(refused.contains(" restore --from"), refused)?;
    let begun = Instant::now();
    let said = program.says(&[&["--json"], &restore[..]].concat())?;
    let took = begun.elapsed();
    let said: serde_json::Value = serde_json::from_str(said.lines().last().unwrap_or_default())?;
    expect(
        said["survivor"]["revision"] == revision,
        format!("of revision {revision}: {said}"),
    )?;
    is_whole(program)?;
    program.says(&["kubectl", "create", "configmap", "again"])?;
    Ok(took)
}

/// Waits until the Deployment's pods run on the only worker. It asks containerd, because the pod status in the API may
/// come from the backup.
const RUN: &str = r#"
pods='labels."io.kubernetes.pod.namespace"==default,labels."io.kubernetes.container.name"==pause'
turns=90
until [ "$(ctr --namespace k8s.io containers list --quiet "$pods" | wc -l)" = 4 ]; do
    turns=$((turns - 1))
    [ $turns -gt 0 ] || { echo "not all of its pods run" >&2; exit 1; }
    sleep 1
done
"#;

/// Hashes the files that kubeadm generates from `cluster.yaml` alone. The etcd manifest is left out, because it lists
/// the members that existed when the node joined.
const GENERATED: &str =
    "sha256sum /etc/kubernetes/manifests/kube-*.yaml /var/lib/kubelet/config.yaml";

/// After the lab is deleted, `cluster.yaml`, the backup and its key recreate the same cluster: its CA, objects,
/// workloads and generated files. A wrong key and a truncated backup are refused.
fn founds(
    program: &Program,
    backup: &Utf8Path,
    key: &Utf8Path,
    other: &Utf8Path,
) -> Result<Duration> {
    let authority = || {
        let kubeconfig = program.says(&["kubeconfig"])?;
        let mut lines = kubeconfig.lines();
        let line = lines.find(|line| line.contains("certificate-authority-data"));
        Ok::<_, Box<dyn std::error::Error>>(line.ok_or("a CA")?.to_owned())
    };
    let generated = || {
        let said = NODES.into_iter();
        let said = said.map(|node| program.says(&["ssh", node, GENERATED]));
        said.collect::<Result<Vec<_>>>()
    };
    let (before, files) = (authority()?, generated()?);
    program.down()?;
    let half = program.directory()?.join("half.age");
    let content = std::fs::read(backup)?;
    std::fs::write(&half, &content[..content.len() / 2])?;
    for (backup, key) in [(backup, other), (half.as_path(), key)] {
        let refused = program.refuses(&by("up", backup, key), FAILED)?;
        expect(refused.contains("age cannot decrypt"), refused)?;
    }
    let begun = Instant::now();
    program.says(&by("up", backup, key))?;
    let took = begun.elapsed();
    expect(authority()? == before, "the same CA")?;
    is_whole(program)?;
    let now = generated()?;
    expect(
        now == files,
        format!("the same files, byte for byte: {files:?}, then {now:?}"),
    )?;
    program.says(&["ssh", "w1", RUN])?;
    Ok(took)
}

/// Checks that the cluster matches `cluster.yaml`, has the objects from before the backup and none from after it, and
/// can decrypt its Secret.
fn is_whole(program: &Program) -> Result {
    program.is_healthy()?;
    program.is_as_planned()?;
    program.keeps(&["before".to_owned()])?;
    let maps = program.says(&["kubectl", "get", "configmaps", "--output", "name"])?;
    expect(
        !maps.contains("/after"),
        format!("nothing of after it: {maps}"),
    )?;
    let word = ["secret", "sealed", "--output=jsonpath={.data.word}"];
    let word = program.says(&[&["kubectl", "get"], &word[..]].concat())?;
    expect(
        word == "cGxhaW4=",
        format!("the Secret's word, not {word:?}"),
    )?;
    // m2 joined with copied certificates, and must have the extra flag too.
    let flag = "grep -q -e --profiling=false /etc/kubernetes/manifests/kube-apiserver.yaml";
    program.says(&["ssh", "m2", flag]).map(drop)
}

/// Waits until a node has taken a scheduled backup, and returns the time since `begun`. Only root may read the file,
/// and a node keeps no more files than configured. On a busy machine the next node may also have taken a backup before
/// it learned of the first.
fn scheduled(program: &Program, begun: Instant) -> Result<Duration> {
    let look = "cd /var/lib/regent/backups 2>/dev/null || exit 0; \
                for one in *; do [ ! -e \"$one\" ] || stat -c '%a %n' \"$one\"; done";
    loop {
        let mut found = Vec::new();
        for node in NODES {
            found.push(program.says(&["ssh", node, look])?);
        }
        found.retain(|kept| !kept.is_empty());
        let whole = |kept: &String| {
            let one = kept.lines().count() == 1;
            one && kept.starts_with("600 omicron-") && kept.ends_with("Z.age\n")
        };
        if !found.is_empty() {
            let whole = found.iter().all(whole);
            expect(whole, format!("one, that root alone can read: {found:?}"))?;
            return Ok(begun.elapsed());
        }
        let waited = begun.elapsed();
        expect(waited < SCHEDULED, format!("one within {SCHEDULED:?}"))?;
        std::thread::sleep(Duration::from_secs(2));
    }
}
