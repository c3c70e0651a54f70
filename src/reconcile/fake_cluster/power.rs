//! Starts in-memory nodes and cuts their power, and sets up the namespaces in which their commands run.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use camino::Utf8Path;
use futures::FutureExt as _;
use regent_infra::lab::{Lab, LabPaths};
use regent_infra::node::{CLEAN_ENV, KUBE_ENV};
use regent_model::config::UpgradeStrategy;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use regent_model::program;
use regent_model::wait::Wait;
use regent_testing::sshd::{Shell, Sshd, Work};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::login::Login;
use super::truth::Truth;
use crate::fake_cluster::provider::Fate;

/// An unprivileged port for the nodes' SSH servers.
pub(super) const SSH: u16 = 2222;

/// The stand-ins for a node's binaries, and the files that its shells load.
const PROGRAMS: [(&str, &str); 16] = [
    ("curl", include_str!("programs/curl")),
    ("df", include_str!("programs/df")),
    ("dry-run", include_str!("programs/dry-run")),
    ("etcd", include_str!("programs/etcd")),
    ("etcdctl", include_str!("programs/etcdctl")),
    ("etcdutl", include_str!("programs/etcdutl")),
    ("given", include_str!("programs/given")),
    ("kubeadm", include_str!("programs/kubeadm")),
    ("kubectl", include_str!("programs/kubectl")),
    ("kubelet", include_str!("programs/kubelet")),
    ("login", include_str!("programs/login")),
    ("often", include_str!("programs/often")),
    ("openssl", include_str!("programs/openssl")),
    ("pgrep", include_str!("programs/pgrep")),
    ("pkill", include_str!("programs/pkill")),
    ("systemd-run", include_str!("programs/systemd-run")),
];

/// The functions in `programs/often` that are also installed as executables.
const OFTEN: [&str; 9] = [
    "ctr",
    "haproxy",
    "ip",
    "mv",
    "networkctl",
    "socat",
    "sync",
    "sysctl",
    "systemctl",
];

/// The directories that all nodes share.
const COMMON: [&str; 5] = ["cluster", "dev", "opt", "proc", "usr"];

/// The callback that starts a node or cuts its power.
pub(super) fn power(
    paths: &LabPaths,
    anchor: u32,
    truth: Arc<Truth>,
    commands: Arc<watch::Sender<usize>>,
) -> impl Fn(&NodeName, Fate) + Send + Sync + 'static {
    let secrets = Lab::hold(paths).unwrap().unwrap().secrets().clone();
    let servers: Mutex<BTreeMap<NodeName, Sshd>> = Mutex::default();
    move |node, fate| {
        let disk = truth.disk(node);
        let Some(planned) = truth.plan.node(node) else {
            return;
        };
        if fate == Fate::Removed {
            return remove(&truth, anchor, &disk);
        }
        if fate == Fate::Ended {
            truth.running.lock().unwrap().remove(node);
            truth.release_endpoint(node);
            servers.lock().unwrap().remove(node);
            let _ = fs::remove_dir_all(disk.join("run"));
            fs::create_dir(disk.join("run")).unwrap();
            return;
        }
        if boot(&disk, node) {
            truth.booted(node);
        }
        fs::write(disk.join("run/version"), truth.kubelet(node)).unwrap();
        let listener = listen(planned.address);
        listener.set_nonblocking(true).unwrap();
        let sshd = Sshd::serve(
            TcpListener::from_std(listener).unwrap(),
            &secrets.hosts[node].private,
            &secrets.client.public,
            shell(anchor, &disk, planned, truth.plan.layout.environment()),
            commands.clone(),
        );
        servers.lock().unwrap().insert(node.clone(), sshd);
        truth.running.lock().unwrap().insert(node.clone());
    }
}

/// Runs commands in the anchor's namespaces, with a node's disk as their root.
fn shell(anchor: u32, disk: &Utf8Path, node: &NodePlan, layout: String) -> Shell {
    // The disk as seen in the anchor's namespace, with all mounts.
    let root = format!("--root=/proc/{anchor}/root{disk}");
    // Without an absolute path, the standard library would fork this whole process to search the new `PATH`.
    let mut login = tokio::process::Command::new(program::find("nsenter").unwrap());
    login
        .args(["--target", &anchor.to_string(), "--user", "--mount"])
        .args([&root, "--wd=/"])
        .args(["sh", "/opt/login"])
        .env_clear()
        .env("PATH", "/opt:/usr/sbin:/usr/bin")
        .envs(KUBE_ENV.split(' ').filter_map(|pair| pair.split_once('=')))
        .envs(layout.split(' ').filter_map(|pair| pair.split_once('=')))
        .env("NODE", node.name.as_str())
        .env("ADDRESS", node.address.to_string());
    let login = Arc::new(Login::new(login, disk.join("tmp")));
    Arc::new(move |line: &str| {
        // Drops the `timeout` wrapper: the test ends a command that takes too long.
        let bounded = line.strip_prefix(&format!("exec {CLEAN_ENV} {layout} timeout -k 5 "));
        let bounded = bounded.and_then(|line| line.split_once(' '));
        let line = bounded.map_or(line, |(_, line)| line).to_owned();
        let login = Arc::clone(&login);
        Some(Work::Whole(Box::new(move |input| {
            async move { login.run(&line, input).await }.boxed()
        })))
    })
}

/// Wipes a node's disk, and removes the upgraded kubelet from its overlay.
fn remove(truth: &Truth, anchor: u32, disk: &Utf8Path) {
    wipe(disk);
    if truth.plan.upgrade == UpgradeStrategy::InPlace {
        let _ = fs::remove_file(format!("/proc/{anchor}/root{disk}/usr/bin/kubelet"));
    }
}

/// Resets a disk to the state of a new one.
pub(super) fn wipe(disk: &Utf8Path) {
    for directory in ["etc", "var"] {
        fs::remove_dir_all(disk.join(directory)).unwrap();
        fs::create_dir(disk.join(directory)).unwrap();
    }
}

/// Binds the SSH port. Retries while the server from before the power cut shuts down on another thread.
fn listen(address: Ipv4Addr) -> std::net::TcpListener {
    let wait = Wait::new(Duration::from_secs(5), Duration::from_millis(10));
    loop {
        match std::net::TcpListener::bind((address, SSH)) {
            Ok(listener) => return listener,
            Err(error) => assert!(wait.pause_for_retry_blocking(), "{address}: {error}"),
        }
    }
}

/// Starts the services that start at boot. Returns whether the node has been part of the cluster.
fn boot(disk: &Utf8Path, node: &NodeName) -> bool {
    // Without this cache, every binary searches dozens of paths for its libraries.
    let _ = fs::copy("/etc/ld.so.cache", disk.join("etc/ld.so.cache"));
    let units = disk.join("run/units");
    fs::create_dir_all(&units).unwrap();
    fs::write(units.join("containerd"), "").unwrap();
    let kubelet = disk.join("etc/kubernetes/kubelet.conf").exists();
    let member = disk.join("etc/kubernetes/manifests/etcd.yaml").exists();
    if kubelet || member {
        fs::write(units.join("kubelet"), "").unwrap();
    }
    if kubelet {
        let tasks = disk.join("run/containerd/io.containerd.runtime.v2.task/k8s.io");
        for pod in ["dns", "proxy", "kube-controller-manager", "kube-scheduler"] {
            fs::create_dir_all(tasks.join(format!("{pod}-{node}"))).unwrap();
        }
    }
    for unit in [
        "haproxy",
        "keepalived",
        "regent-haproxy",
        "regent-keepalived",
    ] {
        if disk.join(format!("var/lib/regent/{unit}.sums")).exists() {
            fs::write(units.join(unit), "").unwrap();
        }
    }
    if disk.join("etc/systemd/system/regent-backup.timer").exists() {
        fs::write(units.join("regent-backup.timer"), "").unwrap();
    }
    for unit in ["regent-api-redirect", "regent-step-aside", "regent-renewal"] {
        if disk
            .join(format!("var/lib/regent/{unit}.service.sums"))
            .exists()
        {
            fs::create_dir_all(disk.join("run").join(unit)).unwrap();
        }
    }
    kubelet || member || units.join("haproxy").exists()
}

/// Creates a node's directory. Returns the script that mounts the shared directories in it.
fn made(disk: &Utf8Path, common: &Utf8Path, upgrade: UpgradeStrategy) -> String {
    let make = |directory: String| fs::create_dir_all(directory).unwrap();
    for directory in ["common", "etc", "var", "run", "tmp"] {
        make(format!("{disk}/{directory}"));
    }
    for link in ["bin", "sbin", "lib", "lib64"] {
        symlink(format!("usr/{link}"), disk.join(link)).unwrap();
    }
    let own = upgrade == UpgradeStrategy::InPlace;
    for link in COMMON.into_iter().filter(|link| !own || *link != "usr") {
        symlink(format!("common/{link}"), disk.join(link)).unwrap();
    }
    let mut script = format!("mount --rbind {common} {disk}/common\n");
    if own {
        // An overlay lets an upgrade replace the node's binaries without touching the host's.
        let (changed, work) = (format!("{disk}-usr/changed"), format!("{disk}-usr/work"));
        script.push_str(&format!(
            "mount -t overlay -o lowerdir=/usr,upperdir={changed},workdir={work} overlay {disk}/usr\n"
        ));
        [changed, work, format!("{disk}/usr")]
            .into_iter()
            .for_each(make);
    }
    script
}

/// The process that holds the namespaces in which each node's directory is a complete root file system.
pub(super) struct Anchor(pub(super) Child);

impl Anchor {
    pub(super) fn new(plan: &Plan, root: &Utf8Path) -> Self {
        let programs = root.join("programs");
        fs::create_dir(&programs).unwrap();
        let often = OFTEN.map(|name| {
            let text = format!("#!/bin/sh\n. /opt/often\n{name} \"$@\"\n");
            (name, text)
        });
        let all = PROGRAMS.map(|(name, text)| (name, text.to_owned()));
        let all = all.into_iter().chain(often);
        let all: Vec<_> = all
            .map(|(name, text)| (programs.join(name), text))
            .collect();
        regent_testing::write_scripts(&all);
        // The shared directories are assembled once, because each mount starts a process.
        let common = root.join("common");
        for directory in COMMON {
            fs::create_dir_all(common.join(directory)).unwrap();
        }
        let mut script = format!(
            "set -e\n\
             mount --rbind /dev {common}/dev\n\
             mount --rbind /proc {common}/proc\n\
             mount --bind {programs} {common}/opt\n\
             mount --bind {root}/cluster {common}/cluster\n\
             mount --bind /usr {common}/usr\n\
             mount -o remount,bind,ro {common}/usr\n"
        );
        for node in &plan.nodes {
            script.push_str(&made(&root.join(node.name.as_str()), &common, plan.upgrade));
        }
        script.push_str("echo ready\nexec sleep infinity\n");
        let mut child = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = String::new();
        let stdout = child.stdout.take().unwrap();
        BufReader::new(stdout).read_line(&mut output).unwrap();
        assert_eq!(output, "ready\n", "this test needs user namespaces");
        Self(child)
    }
}

impl Drop for Anchor {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
