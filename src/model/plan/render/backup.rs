//! Backups: the script that makes one on a control-plane node, and the timer that runs it.

use super::fill;
use crate::config::Bucket;
use crate::config::layout::{CERTIFICATES_DIR, CLUSTER_RECORD};
use crate::name::ClusterName;
use crate::plan::{BackupPlan, Layout};

/// The paths of the script, its unit and its timer on a control-plane node.
pub const FILES: [&str; 3] = [
    "/etc/regent/backup",
    "/etc/systemd/system/regent-backup.service",
    "/etc/systemd/system/regent-backup.timer",
];

/// The timer's unit.
pub const TIMER: &str = "regent-backup.timer";

/// A shell function that runs etcdctl against the local member, or the address in `member`. It uses the health check
/// certificate, which kubeadm puts on every control-plane node.
pub const ETCD: &str = r#"pki=/etc/kubernetes/pki/etcd
etcd() {
    etcdctl --endpoints https://${member:-127.0.0.1}:2379 --cacert $pki/ca.crt --cert $pki/healthcheck-client.crt \
        --key $pki/healthcheck-client.key "$@"
}
"#;

/// Returns a shell command that prints a tar file of `/etc/kubernetes` and [`REGISTRIES`], following symlinks.
///
/// It omits logs, because tar fails on a growing file. It also omits `kubernetes/tmp`, where each `kubeadm upgrade`
/// leaves a copy of etcd's data ("Upgrading kubeadm clusters", "Recovering from a failure state").
pub fn pack() -> String {
    pack_for(&Layout::default())
}

/// Like [`pack`]. The archive has the certificate directory as `kubernetes/pki`, wherever the node has it.
pub fn pack_for(layout: &Layout) -> String {
    let (certificates, renamed) = match layout.other_certificates_dir() {
        None => Default::default(),
        Some(path) => (
            format!("{path} "),
            format!(
                "--absolute-names --transform 's,^kubernetes/pki/,kubernetes/pki.unused/,;s,^{path},kubernetes/pki,' "
            ),
        ),
    };
    format!(
        "(cd /etc && find -L kubernetes {certificates}$(ls -d {REGISTRIES} 2>/dev/null) -path kubernetes/tmp -prune -o ! -type l ! -name '*.log' -print0) |
    tar -C /etc -cf - {renamed}--dereference --hard-dereference --no-recursion --null -T -"
    )
}

/// A shell line that identifies the cluster by its CA certificate, ignoring text around it. The ID is part of each
/// backup's name, so that a recreated cluster does not prune the backups of its predecessor.
pub const ID: &str = "id=$(sed -n '/BEGIN CERT/,/END CERT/p' /etc/kubernetes/pki/ca.crt 2>/dev/null | sha256sum | cut -c -8)\n";

/// [`ETCD`] for a layout.
pub fn etcd_for(layout: &Layout) -> String {
    ETCD.replace(CERTIFICATES_DIR, layout.certificates_dir.as_str())
}

/// [`ID`] for a layout.
pub fn id_for(layout: &Layout) -> String {
    ID.replace(CERTIFICATES_DIR, layout.certificates_dir.as_str())
}

/// The backup's metadata, within the archive.
pub const ABOUT: &str = "about.json";

/// The etcd snapshot, within the archive.
pub const SNAPSHOT: &str = "etcd.db";

/// The tar file of `/etc/kubernetes`, within the archive.
pub const FILES_OF_KUBEADM: &str = "kubernetes.tar";

/// containerd's registry configuration below `/etc`. That tar file includes it if it exists.
pub const REGISTRIES: &str = "containerd/certs.d";

/// The lab's record, within the archive. A scheduled backup has it only on servers.
pub const RECORD: &str = "record.json";

/// The SHA-256 of all other files in the archive, in `sha256sum` format.
pub const SUMS: &str = "SHA256SUMS";

/// The keys without which a backup cannot be restored, below `/etc/kubernetes`. The script finds the key for Secrets by
/// itself.
pub const REQUIRED_KEYS: [&str; 7] = [
    "pki/ca.crt",
    "pki/ca.key",
    "pki/etcd/ca.crt",
    "pki/etcd/ca.key",
    "pki/front-proxy-ca.crt",
    "pki/front-proxy-ca.key",
    "pki/sa.key",
];

/// Shell functions that inspect [`FILES_OF_KUBEADM`].
const INSPECT: &str = include_str!("backup/inspect.sh");

/// [`INSPECT`] for a layout: a key for Secrets in the certificate directory is found under its name in the archive.
fn inspect_for(layout: &Layout) -> String {
    const BELOW_ETC: &str = "s#^/etc/##";
    match layout.other_certificates_dir() {
        None => INSPECT.to_owned(),
        Some(path) => INSPECT.replace(
            BELOW_ETC,
            &format!("s#^{path}/#kubernetes/pki/#; {BELOW_ETC}"),
        ),
    }
}

/// The field `layout` of [`ABOUT`] with a leading comma, or nothing for kubeadm's defaults.
fn about_layout(layout: &Layout) -> String {
    match layout.is_default() {
        true => String::new(),
        false => format!(",\"layout\":{}", serde_json::json!(layout)),
    }
}

/// Deletes this cluster's oldest backups. It always keeps `$name`, even if the clock was ahead when the others were made.
const PRUNE: &str = r#"ls -1 "$to" | grep "^$cluster-$id-[0-9TZ]*\.age$" | grep -v -x "$name" | sort -r | tail -n +$keep | while read -r old; do rm -f "$to/$old"; done"#;

/// The file from which a node's scripts read the key for S3.
pub const S3_KEY_FILE: &str = "/etc/regent/s3-key";

/// Returns the shell function `s3`, with the commands of `backup/s3.sh`, if the backups go to a bucket.
pub fn s3_function(plan: &BackupPlan) -> Option<String> {
    let bucket = plan.s3.as_ref()?;
    let region = plan.s3_region.as_deref().unwrap_or(bucket.region());
    let (Bucket { url, prefix }, script) = (bucket, include_str!("backup/s3.sh"));
    Some(format!(
        "s3() (\nset -- {url} '{prefix}' {region} {S3_KEY_FILE} \"$@\"\n{script})\n"
    ))
}

/// The lines with which the timer uploads the backup `$name`. The nodes' timers differ by less than the period.
fn upload(plan: &BackupPlan) -> String {
    let seconds = plan.every.duration().as_secs() * 3 / 4;
    let call = |function| format!("\n{function}s3 store \"$to/$name\" \"$name\" $keep {seconds}");
    s3_function(plan).map(call).unwrap_or_default()
}

/// The file name of the last backup that failed its checks. It is kept for its etcd snapshot, and does not count as a
/// backup.
pub fn rejected(cluster: &ClusterName) -> String {
    format!("{cluster}.rejected.age")
}

/// A script that deletes old backups after regent has accepted the backup `name`.
pub fn prune(layout: &Layout, cluster: &ClusterName, plan: &BackupPlan, name: &str) -> String {
    let BackupPlan { to, keep, .. } = plan;
    let id = id_for(layout);
    format!("cluster={cluster} to={to} keep={keep} name={name}\n{id}{PRUNE}\n")
}

/// Renders the backup script.
///
/// Every control-plane node runs it from a timer, without arguments, and keeps its own backups. Of the nodes that share
/// a directory, only one writes to it. With `now` the script always takes a backup, and includes the lab's record from
/// standard input. Concurrent runs wait for each other.
///
/// A backup is a tar file encrypted with age. It holds metadata, the etcd snapshot, `/etc/kubernetes` and their hashes.
/// The script verifies the snapshot (`etcdutl snapshot status`) and syncs the file before renaming it. Unencrypted
/// files are readable only by root, and are deleted at the end. The last output line describes the backup.
///
/// A backup that lacks something that a restore needs fails the script and replaces no older backup. With `now check`
/// the script prints the unencrypted archive before its last line, so that regent can run the restore's checks, and it
/// deletes no older backup.
pub fn script(layout: &Layout, cluster: &ClusterName, plan: &BackupPlan) -> String {
    let keys = REQUIRED_KEYS.map(|key| format!("kubernetes/{key}"));
    let template = include_str!("backup/backup.sh");
    let (_lint_settings, template) = template.split_once("\n\n").unwrap_or_default();
    let script = fill(
        template,
        &[
            ("cluster", cluster),
            ("recipient", &plan.recipient),
            ("to", &plan.to),
            ("keep", &plan.keep),
            ("patience", &(plan.every.duration().as_secs() * 5 / 4)),
            ("keys", &keys.join(" ")),
            ("rejected", &rejected(cluster)),
            ("data", &layout.etcd_data_dir),
            ("ca", &layout.ca()),
            ("about_layout", &about_layout(layout)),
            ("etcd", &etcd_for(layout).trim_end()),
            ("id", &id_for(layout).trim_end()),
            ("inspect", &inspect_for(layout)),
            ("pack", &pack_for(layout)),
            ("prune", &(PRUNE.to_owned() + &upload(plan))),
            ("cluster_record", &CLUSTER_RECORD),
            ("about", &ABOUT),
            ("files_of_kubeadm", &FILES_OF_KUBEADM),
            ("record", &RECORD),
            ("snapshot", &SNAPSHOT),
            ("sums", &SUMS),
        ],
    );
    format!("#!/bin/sh\n{script}")
}

/// Writes the unit that runs the script.
pub fn service() -> String {
    format!(
        "[Unit]
Description=Backup of etcd and of the cluster's keys
After=containerd.service

[Service]
Type=oneshot
ExecStart={}
Nice=10
IOSchedulingClass=idle
",
        FILES[0]
    )
}

/// Renders the timer. It first fires a minute after installation or boot, so that failures show early and a node that
/// is often off still takes backups. Each later `position` among the nodes waits longer, so that etcd's members do not
/// all write their snapshots at once.
pub fn timer(plan: &BackupPlan, position: u64) -> String {
    let seconds = plan.every.duration().as_secs();
    let first = 60 + position * (seconds / 8).min(60);
    format!(
        "[Unit]
Description=Backups of etcd and of the cluster's keys

[Timer]
OnActiveSec={first}s
OnUnitActiveSec={seconds}s
AccuracySec=1s

[Install]
WantedBy=timers.target
"
    )
}

#[cfg(test)]
mod tests;
