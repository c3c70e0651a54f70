//! Backups, scheduled and on demand, and the recovery of a cluster that has lost all its disks.

use crate::harness::prelude::*;

/// The arguments with which a command reads the backup.
pub const FROM_BACKUP: &str = "--from backup.age --identity key.txt";

const MASTERS: [&str; 2] = ["m1", "m2"];

/// Takes a backup, checks that it is encrypted, and keeps its etcd revision in the file `revision`.
fn back_up(lab: &Lab) -> Result {
    let revision = lab.json("backup --out backup.age")?["revision"].as_u64();
    let content = fs::read(lab.directory().join("backup.age"))?;
    let has_a_key = content.windows(11).any(|some| some == b"PRIVATE KEY");
    expect(
        content.starts_with(b"age-encryption.org/v1\n") && !has_a_key,
        "an encrypted backup",
    )?;
    lab.put("revision", revision.ok_or("no revision")?.to_string())
}

/// After `down`, a backup brings back the CA and the stored objects.
pub fn a_backup_recreates_the_cluster(lab: &Lab) -> Result {
    let authority = || lab.ssh("m1", "cat /etc/kubernetes/pki/ca.crt");
    let (before, plain) = (authority()?, lab.text()?);
    lab.append(&format!("backup: {{recipient: {}}}", lab.age_recipient()?))?;
    lab.run("up")?;
    lab.store("in-the-backup")?;
    back_up(lab)?;
    lab.store("not-backed-up")?;
    lab.run("down")?;
    lab.run(&format!("up {FROM_BACKUP}"))?;
    equal(authority()?, before)?;
    lab.has_stored("in-the-backup")?;
    lacks(lab.run("kubectl get configmaps")?, "not-backed-up")?;
    lab.put("cluster.yaml", plain)?;
    lab.run("up").map(drop)
}

/// Every control-plane node has a backup. Only root may read the file, and a node keeps no more files than configured.
pub fn backups_are_taken_on_schedule(lab: &Lab) -> Result {
    let list = "cd /var/lib/regent/backups 2>/dev/null || exit 0; for one in *; do [ ! -e \"$one\" ] || stat -c '%a %n' \"$one\"; done";
    // The timer first fires a minute after it is installed. While a node takes a backup, it has two.
    eventually_within(Duration::from_secs(300), || {
        let lists = MASTERS
            .into_iter()
            .map(|node| lab.ssh(node, list))
            .collect::<Result<Vec<_>>>()?;
        let start = format!("600 {}-", lab.name());
        let is_one = |list: &String| {
            list.lines().count() == 1 && list.starts_with(&start) && list.ends_with("Z.age\n")
        };
        expect(
            lists.iter().all(is_one),
            format_args!("one private backup on each node: {lists:?}"),
        )
    })?;
    let backups = &lab.status()?["backups"];
    expect(backups["newest"].is_string(), backups)
}

/// Only m1 has a backup from before a CA rotation. It is longer than the pieces in which regent copies it.
pub fn older_backups_outlive_their_node(lab: &Lab) -> Result {
    let old = format!(
        "/var/lib/regent/backups/{}-00000000-20200101T000000Z.age",
        lab.name()
    );
    let describe = format!("sha256sum {old}; stat -c %a {old}");
    let make = format!("umask 077; head -c 40000000 /dev/urandom >{old}; {describe}");
    let original = lab.ssh("m1", &make)?;
    lab.run("replace m1")?;
    for node in MASTERS {
        equal(&lab.ssh(node, &format!("{describe}; rm {old}"))?, &original)?;
    }
    Ok(())
}

pub fn a_backup_is_taken_on_demand(lab: &Lab) -> Result {
    lab.store("before")?;
    lab.deploy(APP)?;
    back_up(lab)?;
    lab.store("after")
}

/// A twin has the backup's objects but no Secrets. The real cluster keeps its Secrets.
pub fn a_twin_starts_from_the_backup(lab: &Lab) -> Result {
    let look = r#"regent kubectl get configmap before && left=$(regent kubectl get secrets --output name) && [ -z "$left" ]"#;
    lab.keeps_serving(&format!(
        "rehearse {FROM_BACKUP} --budget 30s --without-secrets {}",
        quote(look)
    ))?;
    lab.run("kubectl get secret sealed")?;
    lab.has_no_twin()
}

pub fn a_backup_replaces_lost_disks(lab: &Lab) -> Result {
    let restore = format!("restore {FROM_BACKUP}");
    lab.refuses(&restore, FAILED, &["etcd has a quorum"])?;
    lab.lose_disks(&MASTERS)?;
    lab.refuses("up", FAILED, &[" restore --from"])?;
    equal(
        lab.json(&restore)?["survivor"]["revision"].to_string(),
        lab.shell("cat revision")?,
    )?;
    is_as_backed_up(lab)?;
    lab.run("kubectl create configmap again").map(drop)
}

/// After the lab is deleted, `cluster.yaml`, the backup and its key recreate the same cluster: its CA, objects,
/// workloads and generated files. A wrong key and a truncated backup are refused.
pub fn backup_restores_everything(lab: &Lab) -> Result {
    /// Hashes the files that kubeadm generates from `cluster.yaml` alone. The etcd manifest is left out, because it lists
    /// the members that existed when the node joined.
    const GENERATED: &str =
        "sha256sum /etc/kubernetes/manifests/kube-*.yaml /var/lib/kubelet/config.yaml";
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
    let identity = || -> Result<_> {
        let authority = lab.shell("regent kubeconfig | grep certificate-authority-data")?;
        Ok([
            authority,
            lab.ssh("m1", GENERATED)?,
            lab.ssh("m2", GENERATED)?,
        ])
    };
    let before = identity()?;
    lab.down()?;
    lab.shell("rm -f other.txt; age-keygen -o other.txt; head -c $(($(stat -c %s backup.age) / 2)) backup.age >half.age")?;
    for wrong in [
        "--from backup.age --identity other.txt",
        "--from half.age --identity key.txt",
    ] {
        for up in ["up --dry-run", "up"] {
            lab.refuses(&format!("{up} {wrong}"), FAILED, &["age cannot decrypt"])?;
        }
    }
    // A password manager passes the key through a pipe.
    lab.shell("bash -c 'regent up --dry-run --from backup.age --identity <(cat key.txt)'")?;
    lab.run(&format!("up {FROM_BACKUP}"))?;
    is_as_backed_up(lab)?;
    equal(identity()?, before)?;
    lab.ssh("w1", RUN).map(drop)
}

/// Checks that the cluster matches `cluster.yaml`, has the objects from before the backup and none from after it, and
/// can decrypt its Secret.
fn is_as_backed_up(lab: &Lab) -> Result {
    lab.is_healthy()?;
    lab.is_unchanged()?;
    lab.has_stored("before")?;
    lacks(lab.run("kubectl get configmaps --output name")?, "/after")?;
    equal(lab.get("secret sealed", ".data.word")?, "cGxhaW4=")?;
    // m2 joined with copied certificates, and must have the extra flag too.
    lab.ssh(
        "m2",
        "grep -q -e --audit-log-maxage=7 /etc/kubernetes/manifests/kube-apiserver.yaml",
    )
    .map(drop)
}
