//! The life of a cluster that regent has installed on host nodes, until plain kubeadm resets it.

use std::fs;
use std::time::Instant;

use regent::store::image::NodeImage;

use super::{RECIPIENT, SETTLED, is_adopted, is_of, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{FAILED, ROLLOUT, judged};
use crate::harness::rack::NETWORK;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{BUSYBOX, Servers};
use crate::scenarios::expect;
use crate::scenarios::versions::newest;

const API_SERVER: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
const KUBELET: &str = "/var/lib/kubelet/config.yaml";

/// The worker's directory in which each pod of the application writes its name.
const DATA: &str = "/srv/app";

/// Settings for `cluster.yaml`, in which `FLAG` stands for the API server's flag.
const SETTINGS: &str = "kubeadm: {extraArgs: {apiServer: {FLAG}}, kubeletConfig: {maxPods: 77}}\n";
const GOOD_FLAG: &str = "event-ttl: 2h";

type Stage = (&'static str, fn(&Servers) -> Seen);

const STAGES: [Stage; 9] = [
    ("create", create),
    ("settings", change_settings),
    ("bad-flag", refuse_a_bad_flag),
    ("backup", back_up),
    ("power-cut", cut_power),
    ("upgrade", upgrade),
    ("replace", replace),
    ("take-back", take_back),
    ("reset", reset),
];

/// A control-plane node and a worker get new settings, a power cut, the next Kubernetes version and a replacement, and
/// keep an application's files. kubeadm then renews the certificates and resets both nodes without regent.
pub fn host_nodes_live_without_regent(image: &NodeImage) -> Seen {
    let servers = Servers::of(&[&DEBIAN; 2])?.with_a_registry(image)?;
    let mut seen = Vec::new();
    for (name, stage) in STAGES {
        let begun = Instant::now();
        let timed = || stage(&servers).map(|_| format!("{name} {:.0?}", begun.elapsed()));
        seen.push(servers.stage(name, timed)?);
    }
    servers.end()?;
    Ok(seen.join(", "))
}

/// Writes `cluster.yaml` for the older or the newer of the two newest versions, with a flag or without settings.
fn write_file(servers: &Servers, version: usize, flag: Option<&str>) -> Result {
    let (addresses, _) = servers.addresses();
    let (first, second, version) = (&addresses[0], &addresses[1], newest()?[version]);
    let settings = flag.map(|flag| SETTINGS.replace("FLAG", flag));
    let text = format!(
        "apiVersion: regent/v1\nname: life\nkubernetes: {version}\ninstall: host\nnetwork: {{cidr: {NETWORK}}}\n\
         controlPlane: {{machines: [{first}], endpoint: none}}\nworkers: {{machines: [{second}]}}\n\
         backup: {{recipient: {RECIPIENT}}}\n{}",
        settings.unwrap_or_default()
    );
    Ok(fs::write(servers.cluster_file()?, text)?)
}

fn create(servers: &Servers) -> Seen {
    write_file(servers, 0, None)?;
    servers.run("up")?;
    servers.deploys(&format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: app, namespace: default}}
spec:
  selector: {{matchLabels: {{app: app}}}}
  template:
    metadata: {{labels: {{app: app}}}}
    spec:
      terminationGracePeriodSeconds: 0
      nodeSelector: {{kubernetes.io/hostname: server2}}
      volumes: [{{name: data, hostPath: {{path: {DATA}, type: DirectoryOrCreate}}}}]
      containers:
      - name: app
        image: {BUSYBOX}
        command: [sh, -c, 'echo $HOSTNAME >>/data/starts && exec sleep 86400']
        volumeMounts: [{{name: data, mountPath: /data}}]
"
    ))?;
    servers.on(1, &format!("echo precious >{DATA}/file"))
}

/// Checks that the application runs and reads its file, and that regent has nothing to do.
fn has_its_data(servers: &Servers) -> Seen {
    says(servers.command(&ROLLOUT)?)?;
    let begun = Instant::now();
    // The API may still list a pod's previous container.
    let read = loop {
        match servers.run("kubectl exec deployment/app -- cat /data/file") {
            Err(_) if begun.elapsed() < SETTLED => {}
            read => break read?,
        }
    };
    expect(read == "precious\n", read)?;
    is_unchanged(servers).map(|()| String::new())
}

/// Checks the file's settings, and the owner's edit of the worker's kubelet.
fn has_its_settings(servers: &Servers) -> Result {
    servers.on(0, "pgrep --full '^kube-apiserver .*--event-ttl=2h'")?;
    servers.on(1, &format!("grep -x 'podsPerCore: 99' {KUBELET}"))?;
    let pods = servers.run("kubectl get nodes -o=jsonpath={.items[*].status.capacity.pods}")?;
    expect(pods == "77 77", pods)
}

fn change_settings(servers: &Servers) -> Seen {
    let starts = || servers.on(1, &format!("cat {DATA}/starts"));
    let before = starts()?;
    servers.on(
        1,
        &format!("sed -i /^podsPerCore:/d {KUBELET}; echo 'podsPerCore: 99' >>{KUBELET}"),
    )?;
    write_file(servers, 0, Some(GOOD_FLAG))?;
    servers.run("up")?;
    has_its_settings(servers)?;
    let stored = servers.run("kubectl -n kube-system get configmap kubeadm-config -o=yaml")?;
    expect(stored.contains("event-ttl"), stored)?;
    expect(starts()? == before, "the application has not restarted")?;
    has_its_data(servers)
}

/// The API server accepts this value on its command line, and then exits.
fn refuse_a_bad_flag(servers: &Servers) -> Seen {
    let manifest = || servers.on(0, &format!("cat {API_SERVER}"));
    let before = manifest()?;
    write_file(servers, 0, Some("storage-backend: nothing"))?;
    let refused = refuses(servers.command(&["up"])?, FAILED)?;
    expect(refused.contains("back at its previous settings"), refused)?;
    expect(manifest()? == before, "the manifest is as before")?;
    write_file(servers, 0, Some(GOOD_FLAG))?;
    servers.run("up")?;
    has_its_data(servers)
}

fn back_up(servers: &Servers) -> Seen {
    servers.run("backup --out life.age")?;
    servers.run("etcd defrag")?;
    servers.on(
        0,
        "systemctl is-active regent-backup.timer && systemctl start regent-backup.service",
    )
}

/// A power cut ends by itself, and `verify` reverts its own.
fn cut_power(servers: &Servers) -> Seen {
    const SEEN: &str = "nft list tables | grep -c regent-silence || true
        pgrep --count --exact 'kubelet|containerd|kube-proxy' || true";
    let mut cut = servers.command(&["node", "power-cut", "w1"])?;
    cut.env("REGENT_FAULT_LIMIT", "5");
    says(cut)?;
    let (begun, cut) = (Instant::now(), servers.on(1, SEEN)?);
    expect(cut == "2\n0\n", cut)?;
    while servers.on(1, SEEN)? != "0\n3\n" {
        expect(begun.elapsed() < SETTLED, "the power cut ends by itself")?;
        servers.on(1, "sleep 0.5")?;
    }
    servers.run("node start w1")?;
    servers.run("up")?;
    let verify = "verify --json --i-know-this-is life --target any-worker --hold 5";
    let verdict = judged(|| servers.command(&Vec::from_iter(verify.split(' '))))?;
    let is_back = !verdict["recovery"]["node_serving_ms"].is_null();
    let survived = verdict["verdict"] != "void" && verdict["ledger"]["lost"] == 0;
    expect(survived && is_back, verdict.to_string())?;
    has_its_data(servers)
}

fn upgrade(servers: &Servers) -> Seen {
    write_file(servers, 1, Some(GOOD_FLAG))?;
    servers.run("up")?;
    is_of(servers, newest()?[1])?;
    has_its_settings(servers)?;
    has_its_data(servers)
}

fn replace(servers: &Servers) -> Seen {
    servers.run("replace w1")?;
    has_its_data(servers)
}

/// `adopt` takes the cluster back with its record, and then without.
fn take_back(servers: &Servers) -> Seen {
    servers.on(0, "kubeadm certs renew all")?;
    let (first, directory) = (&servers.addresses().0[0], servers.directory()?);
    let again = servers.run(&format!("adopt --ssh {first}"))?;
    expect(again.contains("cluster.yaml; nothing to do"), again)?;
    is_unchanged(servers)?;
    fs::rename(directory.join("state"), directory.join("lost-state"))?;
    fs::rename(servers.cluster_file()?, directory.join("lost.yaml"))?;
    is_adopted(servers, first)?;
    has_its_data(servers)?;
    servers.run("down")
}

fn reset(servers: &Servers) -> Seen {
    for server in [1, 0] {
        servers.on(server, "kubeadm reset --force")?;
        servers.on(
            server,
            "test -z \"$(pgrep --exact 'kubelet|etcd|kube-apiserver')\"",
        )?;
    }
    servers.on(1, &format!("grep precious {DATA}/file"))
}
