//! Backups: the script that makes one on a control-plane node, and the timer that runs it.

use std::net::Ipv4Addr;

use crate::name::ClusterName;
use crate::plan::BackupPlan;

/// Where the script, its unit and its timer are on a control-plane node.
pub const FILES: [&str; 3] = [
    "/etc/regent/backup",
    "/etc/systemd/system/regent-backup.service",
    "/etc/systemd/system/regent-backup.timer",
];

/// The timer's unit.
pub const TIMER: &str = "regent-backup.timer";

/// A shell's function that asks the member on its node, or at the address `member`, with the health check's certificate, which kubeadm leaves on every
/// control-plane node.
pub const ETCD: &str = r#"pki=/etc/kubernetes/pki/etcd
etcd() {
    etcdctl --endpoints https://${member:-127.0.0.1}:2379 --cacert $pki/ca.crt --cert $pki/healthcheck-client.crt \
        --key $pki/healthcheck-client.key "$@"
}
"#;

/// A shell's command that prints a tar file of `/etc/kubernetes` and [`REGISTRIES`]; of a link, what it leads to.
///
/// It leaves out logs, since one that grows meanwhile fails tar, and `kubernetes/tmp`, where each `kubeadm upgrade` has left a copy of etcd's data
/// ("Upgrading kubeadm clusters", "Recovering from a failure state").
pub fn pack() -> String {
    format!(
        "(cd /etc && find -L kubernetes $(ls -d {REGISTRIES} 2>/dev/null) -path kubernetes/tmp -prune -o ! -type l ! -name '*.log' -print0) |
    tar -C /etc -cf - --dereference --hard-dereference --no-recursion --null -T -"
    )
}

/// A shell's line that tells the cluster from an earlier one of the same name, by its CA certificate, however the file is written.
/// It is in the name of a backup: one that is made anew would else have the last backups of the old rotated away.
pub const ID: &str = "id=$(sed -n '/BEGIN CERT/,/END CERT/p' /etc/kubernetes/pki/ca.crt 2>/dev/null | sha256sum | cut -c -8)\n";

/// The key of etcd's that says when the last backup was made, in Unix time; before the first, since when it is waited for.
const MADE: &str = "regent/backup";

/// What a backup says of itself, within it.
pub const ABOUT: &str = "about.json";

/// etcd's snapshot in it.
pub const SNAPSHOT: &str = "etcd.db";

/// `/etc/kubernetes` in it, as a tar file.
pub const FILES_OF_KUBEADM: &str = "kubernetes.tar";

/// What that has of `/etc` besides, where it is there: containerd's mirrors and private registries.
pub const REGISTRIES: &str = "containerd/certs.d";

/// The lab's record in it, where regent asked for it.
pub const RECORD: &str = "record.json";

/// SHA-256 of everything else in it, as `sha256sum` writes it.
pub const SUMS: &str = "SHA256SUMS";

/// Writes the script. Without an argument it makes a backup on the first of the `nodes` whose etcd answers, and nothing elsewhere: with one timer
/// on each of them there is one backup at a time, and where one is lost the next makes the next. So it does where none was made for two
/// periods, as by a node whose disk is full: a key of etcd's says when the last one was. With `now` it makes one in any case, and with the lab's record on
/// its standard input.
///
/// One at a time: who is asked while the timer's is made waits.
///
/// A backup is a tar file encrypted with age: what it says of itself, etcd's snapshot, `/etc/kubernetes`, and the hashes of
/// all of it. The snapshot is read again before it is taken for one (`etcdutl snapshot status`), the file is synced before it
/// has its name, and what is not encrypted yet is root's alone and gone at the end. Its last line says what was made.
pub fn script(cluster: &ClusterName, nodes: &[Ipv4Addr], plan: &BackupPlan) -> String {
    let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    let nodes = nodes.join(" ");
    let BackupPlan {
        recipient,
        keep,
        to,
        every,
    } = plan;
    let patience = 2 * every.duration().as_secs();
    let pack = pack();
    format!(
        r#"#!/bin/sh
# Written by regent: `backup` in cluster.yaml.
set -eu
umask 077
cluster={cluster}
recipient={recipient}
to={to}
keep={keep}
{ETCD}number() {{ sed -n "s/.*\"$1\":\([0-9]*\).*/\1/p"; }}

# A node has this before it is in a cluster, and etcd takes its time after a power cut. The next try is a whole period later.
turns=20
[ "${{1:-}}" = now ] || until [ -e $pki/healthcheck-client.crt ] && etcd get regent --keys-only --command-timeout 5s >/dev/null 2>&1; do
    [ ! -e $pki/healthcheck-client.crt ] || turns=$((turns - 1))
    [ $turns -gt 0 ] || break
    sleep 15
done
{ID}[ "${{1:-}}" = now ] || for member in {nodes}; do
    [ -z "$(ip -o address show to "$member/32")" ] || break
    last=$(etcd get {MADE} --print-value-only --command-timeout 3s 2>/dev/null) || continue
    now=$(date +%s)
    [ -n "$last" ] || etcd put {MADE} $now >/dev/null || true
    if [ $((now - ${{last:-$now}})) -lt {patience} ]; then
        echo "$member makes it"
        exit 0
    fi
done
unset member
mkdir -p /run/regent
# It may be another machine's, which is gone.
timeout -s KILL 10 sh -c 'mkdir -p "$1" && ls "$1" >/dev/null' - "$to" || {{ echo "$to does not answer" >&2; exit 1; }}
exec 9>/run/regent/backup.lock
flock 9
# What one left here that was cut off. Others may write into the same directory: other clusters, other nodes.
rm -rf /var/lib/regent/.backup.?????? "$to/.$cluster-$id"-????????T??????Z.age."$(hostname)"
# Once it has answered this, a member that was behind has all that was acknowledged before.
etcd get regent --keys-only --command-timeout 30s >/dev/null || {{
    echo "etcd has no quorum: what it acknowledged last may be missing on this node" >&2
    exit 1
}}
# For a moment there is twice as much as etcd has beside it: a full disk would end it.
needed=$(($(du -sk /var/lib/etcd/member/snap | cut -f 1) * 2 + 262144))
free=$(df -k --output=avail /var/lib/regent | tail -n 1)
if [ $needed -gt $free ]; then
    echo "there is no room for a backup: it takes $((needed / 1024)) MiB for a moment, and $((free / 1024)) MiB are free" >&2
    exit 1
fi
work=$(mktemp -d /var/lib/regent/.backup.XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' HUP INT TERM
cd "$work"
[ "${{1:-}}" != now ] || cat >{RECORD}
# The keys first: once a rotation has written every Secret by a new one, the old one goes.
{pack} >{FILES_OF_KUBEADM}
etcd snapshot save {SNAPSHOT} >log 2>&1 || {{ cat log >&2; exit 1; }}
rm -f log
etcdutl snapshot status {SNAPSHOT} -w json >status.json
revision=$(number revision <status.json)
at=$(date -u +%Y%m%dT%H%M%SZ)
ca=$(sha256sum /etc/kubernetes/pki/ca.crt | cut -d ' ' -f 1)
cat >{ABOUT} <<ABOUT
{{"version":1,"cluster":"$cluster","node":"$(hostname)","at":"$at","kubernetes":"$(kubeadm version -o short)","revision":$revision,"ca":"$ca"}}
ABOUT
rm -f status.json
sha256sum * >{SUMS}
name=$cluster-$id-$at.age
part=$to/.$name.$(hostname)
tar --remove-files -cf backup.tar {ABOUT} {SUMS} $(ls | grep -v -e {ABOUT} -e {SUMS})
age -r $recipient -o "$part" backup.tar
sync "$part"
mv "$part" "$to/$name"
sync "$to"
etcd put {MADE} $(date +%s) >/dev/null || true
# The oldest of this cluster go, and not the new one, whatever the clock said when the others were made.
ls -1 "$to" | grep "^$cluster-$id-[0-9TZ]*\.age$" | grep -v -x "$name" | sort -r | tail -n +$keep | while read -r old; do rm -f "$to/$old"; done
echo "{{\"path\":\"$to/$name\",\"sha256\":\"$(sha256sum "$to/$name" | cut -d ' ' -f 1)\",\"revision\":$revision}}"
"#
    )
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

/// Writes the timer. It first runs a minute after the node has it or has booted, so that it shows soon whether a backup can be made,
/// and a node that is often off makes them too.
pub fn timer(plan: &BackupPlan) -> String {
    let seconds = plan.every.duration().as_secs();
    format!(
        "[Unit]
Description=Backups of etcd and of the cluster's keys

[Timer]
OnActiveSec=60s
OnUnitActiveSec={seconds}s
AccuracySec=1s

[Install]
WantedBy=timers.target
"
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::{Command, Output};

    use camino::Utf8Path;

    use super::*;

    /// What stands for a node's programs. It joins a cluster while the script waits, and a rotation of the key for Secrets ends while etcd is saved.
    const PROGRAMS: &str = r#"
age() { cp "$5" "$4"; }
df() { echo "$FREE"; }
etcdctl() {
    case "$*" in *" snapshot save "*) echo saved >etcd.db; echo "the new key" >"$pki/../secrets.key" ;; esac
}
etcdutl() { echo '{"revision":7}'; }
ip() { echo "its own"; }
kubeadm() { echo v1.35.4; }
sleep() { touch "$pki/healthcheck-client.crt"; }
"#;

    /// Runs the script as the timer does on a node whose disk is at `root`, with so many KiB free.
    fn run(root: &Utf8Path, free: &str) -> Output {
        let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        let plan = BackupPlan {
            recipient: recipient.parse().unwrap(),
            every: "1h".parse().unwrap(),
            keep: 2,
            to: root.join("backups"),
        };
        let mut text = script(&"demo".parse().unwrap(), &[Ipv4Addr::LOCALHOST], &plan);
        for directory in ["/etc/kubernetes", "/etc ", "/var/lib/", "/run/regent"] {
            text = text.replace(directory, &format!("{root}{directory}"));
        }
        let mut shell = Command::new("timeout");
        shell.args(["60", "sh", "-c"]);
        shell.arg(format!("{PROGRAMS}{text}")).env("FREE", free);
        shell.output().unwrap()
    }

    #[test]
    fn a_backup_can_be_read_and_stays() {
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8Path::from_path(scratch.path()).unwrap();
        let (pki, data) = ("etc/kubernetes/pki", "var/lib/etcd/member/snap");
        for directory in [&*format!("{pki}/etcd"), data, "var/lib/regent", "backups"] {
            fs::create_dir_all(root.join(directory)).unwrap();
        }
        fs::write(root.join(pki).join("secrets.key"), "the old key\n").unwrap();
        // Made while the clock was wrong.
        for day in ["21000101", "21000102"] {
            let name = format!("demo-e3b0c442-{day}T000000Z.age");
            fs::write(root.join("backups").join(name), "").unwrap();
        }
        let kept = || -> Vec<_> {
            let entries = root.join("backups").read_dir_utf8().unwrap();
            entries.map(|entry| entry.unwrap().into_path()).collect()
        };
        let is_new = |path: &Utf8Path| !path.as_str().contains("-2100");
        // A disk that it filled would end etcd.
        let refused = run(root, "1024");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(said.contains("no room"), "{said}");
        assert!(!kept().iter().any(|path| is_new(path)));

        let made = run(root, "1048576");
        assert!(made.status.success(), "{made:?}");
        let kept = kept();
        assert_eq!(kept.len(), 2, "{kept:?}");
        let new = kept.iter().find(|path| is_new(path)).unwrap();
        // What etcd has is by the key of before.
        let content = fs::read(new).unwrap();
        assert!(String::from_utf8_lossy(&content).contains("the old key"));
    }

    /// After a few upgrades there was more than is taken from a node, and the endpoint could not be moved.
    #[test]
    fn a_linked_key_is_packed_and_what_upgrades_have_left_is_not() {
        let etc = tempfile::tempdir().unwrap();
        let lived = "mkdir -p kubernetes/tmp/kubeadm-backup-etcd; cd kubernetes
            echo data >tmp/kubeadm-backup-etcd/db; echo line >audit.log; echo key >../key; ln -s ../key ../gone .; cd ..";
        let script = format!("{lived}\n{} | tar -xOf -", pack().replace("/etc", "."));
        let mut shell = Command::new("sh");
        let packed = shell
            .args(["-ec", &script])
            .current_dir(&etc)
            .output()
            .unwrap();
        assert_eq!(packed.stdout, b"key\n", "{packed:?}");
    }
}
