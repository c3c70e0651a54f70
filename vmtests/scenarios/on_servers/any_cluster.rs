//! Adoption of one cluster that its owner changes step by step, into the setups that people run.

use std::fs;
use std::process::Command;

use regent::store::image::NodeImage;

use super::defects::examined;
use super::{is_adopted, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, refuses, said, says};
use crate::harness::program::FAILED;
use crate::harness::servers::{BUSYBOX, Servers, VERSION};
use crate::scenarios::backup::age_key;
use crate::scenarios::expect;

/// The owner's changes, as shell functions.
const CHANGES: &str = include_str!("any_cluster.sh");

type Check = fn(&Servers) -> Result;

/// Each change, whether `regent restore` can use a backup after it, and its own check.
const STEPS: [(&str, bool, Check); 6] = [
    ("restate_flags", true, nothing_is_ruled_out),
    ("delete_kube_proxy", true, nothing_is_ruled_out),
    ("pin_a_daemon_set", true, the_pinned_client_is_named),
    ("note_a_newer_patch", true, the_file_was_kept),
    ("keep_etcd_outside", false, only_new_members_are_refused),
    ("age_the_configuration", false, changes_are_refused),
];

/// After each change, `adopt` succeeds, `up` changes nothing, and `status`, `doctor`, `probe` and `backup` work. Other
/// operations are refused only where the change stands in their way.
pub fn any_cluster_is_adopted_and_backed_up(image: &NodeImage) -> Seen {
    let servers = Servers::for_kubeadm(image, &[VERSION], 1, 1)?;
    let directory = servers.directory()?;
    servers.stage("init", || servers.tutorial(0, &["init"]))?;
    let recipient = servers.stage("key", || {
        fs::create_dir(directory.join("tools"))?;
        fs::copy(image.root.join("usr/bin/age"), directory.join("tools/age"))?;
        Ok(age_key(directory, "key.txt")?.1)
    })?;
    let first = &servers.addresses().0[0];
    for (change, is_restorable, check) in STEPS {
        servers.stage(change, || {
            servers.on(0, &format!("{CHANGES}\n{change} {first} {BUSYBOX}"))
        })?;
        servers.stage(&format!("after_{change}"), || {
            let files = "find /etc/kubernetes -type f -exec sha256sum {} + | sort";
            let before = servers.on(0, files)?;
            if change != "note_a_newer_patch" {
                drop(fs::remove_file(servers.cluster_file()?));
                drop(fs::remove_dir_all(directory.join("cluster-patches")));
            }
            is_adopted(&servers, first)?;
            is_observed(&servers)?;
            is_backed_up(&servers, &recipient, is_restorable)?;
            check(&servers)?;
            let now = servers.on(0, files)?;
            expect(now == before, format!("{before} before, then {now}"))?;
            Ok(String::new())
        })?;
    }
    servers.end()?;
    Ok(format!("{} setups", STEPS.len()))
}

fn is_observed(servers: &Servers) -> Result {
    is_unchanged(servers)?;
    let status = servers.run("status")?;
    expect(status.contains("server1"), status)?;
    let findings = examined(servers)?;
    let is_examined = findings.contains("etcd") && !findings.contains("error:");
    expect(is_examined, findings)?;
    let kubeconfig = servers.run("kubeconfig --path")?;
    let probe = ["probe", "--for", "1s", "--kubeconfig", kubeconfig.trim()];
    says(servers.command(&probe)?).map(drop)
}

/// Backs up without an `up`, with this machine's age. The backup must hold etcd's data and the keys.
fn is_backed_up(servers: &Servers, recipient: &str, is_restorable: bool) -> Result {
    if !file(servers)?.contains(recipient) {
        let backup = format!("\nbackup: {{recipient: {recipient}}}\nworkers:");
        servers.edit("\nworkers:", &backup)?;
    }
    let directory = servers.directory()?;
    let mut backup = servers.command(&["backup", "--json", "--out", "now.age"])?;
    let path = backup.get_envs().find(|(name, _)| *name == "PATH");
    let path = path.and_then(|(_, path)| Some(path?.to_str()?.to_owned()));
    let path = path.map_or_else(|| std::env::var("PATH"), Ok)?;
    backup.env("PATH", format!("{directory}/tools:{path}"));
    let result = says(backup)?;
    let restorable = format!("\"restorable\":{is_restorable}");
    expect(result.contains(&restorable), result)?;
    let unpack = "tools/age -d -i key.txt now.age | tar -xf -; sha256sum -c SHA256SUMS; tar -tf kubernetes.tar";
    let mut shell = Command::new("sh");
    shell.args(["-euc", unpack]).current_dir(directory);
    let contents = says(shell)?;
    let is_whole = contents.contains("etcd.db: OK") && contents.contains("pki/ca.key");
    let has_etcd_keys = is_restorable || contents.contains("outside.tar: OK");
    expect(is_whole && has_etcd_keys, contents)
}

fn file(servers: &Servers) -> Result<String> {
    Ok(fs::read_to_string(servers.cluster_file()?)?)
}

/// Runs `check` while `cluster.yaml` has these replacements.
fn with_edits(servers: &Servers, edits: &[(&str, &str)], check: impl FnOnce() -> Result) -> Result {
    let before = file(servers)?;
    let edited = edits
        .iter()
        .try_for_each(|(old, new)| servers.edit(old, new));
    let checked = edited.and_then(|()| check());
    fs::write(servers.cluster_file()?, before)?;
    checked
}

fn nothing_is_ruled_out(servers: &Servers) -> Result {
    let file = file(servers)?;
    let is_free = !file.contains("regent cannot") && !file.contains("refused");
    expect(is_free, file)
}

/// `adopt` and the dry run of a migration name the DaemonSet, and the dry run's command points it at the endpoint.
fn the_pinned_client_is_named(servers: &Servers) -> Result {
    let (addresses, free) = servers.addresses();
    let adopted = said(&finish(servers.command(&[
        "adopt",
        "--ssh",
        &addresses[0],
    ])?)?);
    let warning = format!(
        "kube-system/cilium uses only the API server at {}",
        addresses[0]
    );
    expect(adopted.contains(&warning), adopted)?;
    let balancer = format!("loadBalancer:\n  external: {free}\n");
    let edits = [("  endpoint: none\n", ""), ("loadBalancer:\n", &balancer)];
    with_edits(servers, &edits, || {
        let preview = said(&finish(servers.command(&["up", "--dry-run"])?)?);
        let line = preview.lines().find(|line| line.contains(&warning));
        let fix = line.and_then(|line| line.split('`').find(|part| part.starts_with("kubectl")));
        let admin = "export KUBECONFIG=/etc/kubernetes/admin.conf";
        servers.on(0, &format!("{admin}\n{}", fix.ok_or(&*preview)?))?;
        let now = servers.run("kubectl -n kube-system get daemonset cilium -o jsonpath={..env}")?;
        expect(now.contains(&free), now)
    })
}

/// `adopt` has updated the version in the existing file.
fn the_file_was_kept(servers: &Servers) -> Result {
    let file = file(servers)?;
    expect(file.contains("\nkubernetes: 1.34.99\n"), file)
}

fn only_new_members_are_refused(servers: &Servers) -> Result {
    let status = servers.run("status --json")?;
    expect(status.contains(":2379\":\"leader\""), status)?;
    let free = servers.addresses().1;
    let machine = "  machines: [{address: 198.18.0.22, name: server2}]\n";
    let balancer = format!("loadBalancer:\n  external: {free}\n");
    let edits = [
        ("  endpoint: none\n", machine),
        ("loadBalancer:\n", &balancer),
    ];
    with_edits(servers, &edits, || {
        let refused = refuses(servers.command(&["up"])?, FAILED)?;
        let cause = "cannot add control-plane nodes: etcd runs on server1 outside kubeadm";
        expect(refused.contains(cause), refused)
    })
}

fn changes_are_refused(servers: &Servers) -> Result {
    let verify = ["verify", "--target=server1", "--i-know-this-is=kubernetes"];
    for command in [&["rotate", "ca"][..], &["restore"], &verify] {
        let refused = refuses(servers.command(command)?, FAILED)?;
        let is_explained =
            refused.contains("it runs Kubernetes 1.28.15") && refused.contains("kubeadm upgrade");
        expect(is_explained, refused)?;
    }
    Ok(())
}
