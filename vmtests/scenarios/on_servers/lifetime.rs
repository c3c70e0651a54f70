//! The life of a cluster that regent has installed on host nodes, until plain kubeadm resets it.

use super::{SETTLED, adopt, describe, enable_backups, is_of, survives};
use crate::harness::prelude::*;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{BUSYBOX, FIRST, OLDER_VERSION, SECOND, Servers, VERSION};

const KUBELET: &str = "/var/lib/kubelet/config.yaml";

/// The worker's directory in which each pod of the application writes its name.
const DATA: &str = "/srv/app";

const GOOD_FLAG: &str = "event-ttl: 2h";

/// A control-plane node, and a worker whose application keeps files on it.
pub fn two_servers_become_host_nodes(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 2])?.with_registry(&[OLDER_VERSION, VERSION])?.set_up(|servers| {
        let nodes = format!("controlPlane: {{machines: [{FIRST}], endpoint: none}}\nworkers: {{machines: [{SECOND}]}}");
        describe(servers, &format!("kubernetes: {OLDER_VERSION}\n{nodes}\n"))?;
        servers.run("up")?;
    servers.deploy(&format!(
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
        servers.on(2, &format!("echo precious >{DATA}/file")).map(drop)
    })
}

/// Checks that the application runs and reads its file, and that regent has nothing to do.
fn has_its_data(servers: &Servers) -> Result {
    servers.run(ROLLOUT)?;
    // The API may still list a pod's previous container.
    equal(
        eventually_within(SETTLED, || {
            servers.run("kubectl exec deployment/app -- cat /data/file")
        })?,
        "precious\n",
    )?;
    servers.is_unchanged()
}

/// Checks the file's settings, and the owner's edit of the worker's kubelet.
fn has_its_settings(servers: &Servers) -> Result {
    servers.on(1, "pgrep --full '^kube-apiserver .*--event-ttl=2h'")?;
    servers.on(2, &format!("grep -x 'podsPerCore: 99' {KUBELET}"))?;
    equal(
        servers.get("nodes", ".items[*].status.capacity.pods")?,
        "77 77",
    )
}

/// The worker's first answer comes after regent's timeout, as on a busy server.
pub fn a_dry_run_does_not_start_a_slow_server(servers: &Servers) -> Result {
    const SLOW_ONCE: &str = r#"cat >/usr/local/bin/date <<'END'
#!/bin/sh
if [ "$1" = +now=%s.%N ]; then rm "$0"; sleep 6; fi
exec /usr/bin/date "$@"
END
chmod +x /usr/local/bin/date"#;
    servers.on(2, SLOW_ONCE)?;
    let preview = servers.run("up --dry-run")?;
    servers.on(2, "test ! -e /usr/local/bin/date")?;
    contains(preview, "nothing to do")
}

/// The application does not restart.
pub fn host_nodes_get_new_settings_in_place(servers: &Servers) -> Result {
    let starts = || servers.on(2, &format!("cat {DATA}/starts"));
    let before = starts()?;
    servers.on(
        2,
        &format!("sed -i /^podsPerCore:/d {KUBELET}; echo 'podsPerCore: 99' >>{KUBELET}"),
    )?;
    servers.append(&format!(
        "kubeadm: {{extraArgs: {{apiServer: {{{GOOD_FLAG}}}}}, kubeletConfig: {{maxPods: 77}}}}"
    ))?;
    servers.run("up")?;
    has_its_settings(servers)?;
    contains(
        servers.run("kubectl -n kube-system get configmap kubeadm-config -o=yaml")?,
        "event-ttl",
    )?;
    equal(starts()?, before)?;
    has_its_data(servers)
}

pub fn host_nodes_are_upgraded(servers: &Servers) -> Result {
    servers.edit(OLDER_VERSION, VERSION)?;
    servers.run("up")?;
    is_of(servers, VERSION)?;
    has_its_settings(servers)?;
    has_its_data(servers)
}

/// The API server accepts this value on its command line, and then exits.
pub fn a_flag_that_breaks_the_api_server_is_taken_back(servers: &Servers) -> Result {
    let manifest = || servers.on(1, "cat /etc/kubernetes/manifests/kube-apiserver.yaml");
    let before = manifest()?;
    servers.edit_into("broken.yaml", GOOD_FLAG, "storage-backend: nothing")?;
    servers.refuses(
        "-f broken.yaml up",
        FAILED,
        &["back at its previous settings"],
    )?;
    equal(manifest()?, before)?;
    servers.run("up")?;
    has_its_data(servers)
}

pub fn host_nodes_are_backed_up_and_defragmented(servers: &Servers) -> Result {
    enable_backups(servers)?;
    servers.run("up")?;
    servers.run("backup --out backup.age")?;
    servers.run("etcd defrag")?;
    servers
        .on(
            1,
            "systemctl is-active regent-backup.timer; systemctl start regent-backup.service",
        )
        .map(drop)
}

/// A power cut ends by itself, and `verify` reverts its own.
pub fn a_host_node_loses_power(servers: &Servers) -> Result {
    const COUNTS: &str = "nft list tables | grep -c regent-silence || true
        pgrep --count --exact 'kubelet|containerd|kube-proxy' || true";
    for line in ["node power-cut w1", "down"] {
        servers.refuses(line, USAGE, &["--i-know-this-is"])?;
    }
    equal(servers.on(2, COUNTS)?, "0\n3\n")?;
    let cut = servers.confirmed("node power-cut w1")?;
    servers.shell(&format!("REGENT_FAULT_LIMIT=5 regent {cut}"))?;
    equal(servers.on(2, COUNTS)?, "3\n0\n")?;
    eventually_within(SETTLED, || equal(servers.on(2, COUNTS)?, "0\n3\n"))?;
    servers.run("node start w1")?;
    servers.run("up")?;
    survives(servers, "--target any-worker")?;
    has_its_data(servers)
}

pub fn a_replaced_host_node_keeps_its_servers_files(servers: &Servers) -> Result {
    servers.run("replace w1")?;
    has_its_data(servers)
}

/// kubeadm renews the certificates. `adopt` then takes the cluster back with its record, and without.
pub fn adopt_takes_host_nodes_back(servers: &Servers) -> Result {
    servers.on(1, "kubeadm certs renew all")?;
    contains(
        servers.run(&format!("adopt --ssh {FIRST}"))?,
        "cluster.yaml; nothing to do",
    )?;
    servers.is_unchanged()?;
    servers.forget_the_cluster()?;
    adopt(servers, FIRST)?;
    has_its_data(servers)?;
    servers.run("down").map(drop)
}

pub fn plain_kubeadm_resets_host_nodes(servers: &Servers) -> Result {
    for server in [2, 1] {
        servers.on(
            server,
            &format!("kubeadm reset --force; test -z \"$({})\"", super::PROCESSES),
        )?;
    }
    servers
        .on(2, &format!("grep precious {DATA}/file"))
        .map(drop)
}
