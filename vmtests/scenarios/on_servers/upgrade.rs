//! Rehearsals and in-place upgrades of adopted nodes.

use super::{PROCESSES, add_two_more, adopt, is_of};
use crate::harness::images::Images;
use crate::harness::prelude::*;
use crate::harness::rack::systems::{DEBIAN, WITH_APT};
use crate::harness::regent::RECOVERED;
use crate::harness::servers::{ENDPOINT_NAME, FIRST, OLDER_VERSION, SECOND, Servers, VERSION};
use crate::harness::verdicts::has;

/// Makes a Debian package own the Kubernetes binaries, and gives kubelet a node-specific setting.
const PACKAGE_AND_SETTING: &str = "
mkdir -p /root/package/DEBIAN /root/package/usr/bin
cp /usr/bin/kubeadm /usr/bin/kubectl /usr/bin/kubelet /root/package/usr/bin
printf '%s\\n' 'Package: kubernetes' 'Version: 1' 'Architecture: all' 'Maintainer: somebody' 'Description: programs' >/root/package/DEBIAN/control
dpkg-deb --build -Znone /root/package /root/kubernetes.deb >/dev/null
rm -r /root/package
dpkg --install /root/kubernetes.deb >/dev/null
echo 'maxPods: 77' >>/var/lib/kubelet/config.yaml
";

/// Adds an API server flag that kubeadm's ConfigMap lacks, and an etcd 3.5 flag that 3.6 has removed. etcd gets the
/// image that the kubeadm of an earlier patch release would have chosen.
const BY_HAND: &str = "
sed -i '/- kube-apiserver$/a\\    - --service-node-port-range=20000-20099' kube-apiserver.yaml
sed -i '/^    - etcd$/a\\    - --enable-v2=false' etcd.yaml
sed -i 's/etcd:3.5.21-0/etcd:3.5.16-0/' etcd.yaml
";

/// Runs `EDIT` on the static pod manifests and restarts all the pods at once. kubelet would take a minute for each.
const EDITED: &str = "
systemctl stop kubelet
pkill -KILL --exact 'etcd|kube-(apiserver|controller|scheduler)'
cd /etc/kubernetes/manifests
EDIT
systemctl start kubelet
until curl -skf https://127.0.0.1:6443/readyz; do sleep 0.5; done
";

/// Stand-ins for settings that the next version has removed: a file, a line to append, and the expected error text. The
/// running kubelet does not read them.
const REMOVED_SETTINGS: [[&str; 3]; 2] = [
    [
        "/etc/default/kubelet",
        "KUBELET_EXTRA_ARGS=--v 2 --ended=true",
        "unknown flag: --ended",
    ],
    [
        "/var/lib/kubelet/config.yaml",
        "featureGates: {Ended: true}",
        "unrecognized feature gate: Ended",
    ],
];

/// The release whose etcd [`BY_HAND`] names.
const WITH_OLDER_ETCD: &str = "1.32.3";

/// Flags that [`OLDER_VERSION`] runs with and [`VERSION`] does not: a component, its flag, and the expected error text.
const DROPPED_FLAGS: [[&str; 3]; 2] = [
    [
        "kube-apiserver",
        "--runtime-config=networking.k8s.io/v1alpha1=true",
        "networking.k8s.io/v1alpha1 that has not been registered",
    ],
    [
        "kube-scheduler",
        "--feature-gates=RecoverVolumeExpansionFailure=false",
        "RecoverVolumeExpansionFailure to false, feature is locked",
    ],
];

/// Its endpoint is a DNS name of its only node.
pub fn kubeadm_creates_an_older_cluster(workspace: &Workspace) -> Result<Servers> {
    let servers = Servers::start(workspace, &[&WITH_APT, &WITH_APT, &DEBIAN])?;
    servers
        .with_mirror(&[OLDER_VERSION, VERSION, WITH_OLDER_ETCD])?
        .set_up(|servers| {
            servers.name_the_endpoint(FIRST)?;
            servers.init(&[&format!("endpoint {ENDPOINT_NAME}"), "nftables"])
        })
}

/// Adopting through the API finds the same node, and so writes the same `cluster.yaml`.
pub fn ssh_and_kubeconfig_adopt_alike(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    contains(
        servers.shell("regent adopt --kubeconfig $(regent kubeconfig --path)")?,
        "cluster.yaml; nothing to do",
    )
}

/// The budget is wide because two API servers start at once, on processors that both clusters share.
pub fn a_migration_passes_its_rehearsal(servers: &Servers) -> Result {
    let before = servers.text()?;
    add_two_more(servers)?;
    // Drop the endpoint's name, which would otherwise have to resolve to the new address.
    servers.edit("  name: ", "  # ")?;
    servers.passes("rehearse --budget 30s")?;
    servers.put("cluster.yaml", before)?;
    servers.has_nodes("server1")
}

/// The real cluster and its `cluster.yaml` keep their version.
pub fn an_upgrade_is_rehearsed(servers: &Servers) -> Result {
    servers.refuses(
        &format!("rehearse upgrade --to {OLDER_VERSION}"),
        USAGE,
        &["already"],
    )?;
    let verdict = servers.verdict(&format!("rehearse upgrade --to {VERSION} --keep"));
    let twin = servers.run("--twin kubectl get nodes");
    servers.run("--twin down")?;
    let verdict = verdict?;
    contains(twin?, VERSION)?;
    is_of(servers, OLDER_VERSION).and(contains(servers.text()?, OLDER_VERSION))?;
    // The only node is drained and the only API server restarts. The verdict must report that, even if a busy host
    // makes the run void.
    expect(
        verdict["verdict"] != "pass" && verdict["operation"]["status"] == 0,
        &verdict["reasons"],
    )?;
    contains(&verdict["reasons"], "cluster DNS")?;
    has(&verdict["ledger"], &json!({"lost": 0}))
}

fn edit_static_pods(servers: &Servers, script: &str) -> Result {
    servers.on(1, &EDITED.replace("EDIT", script)).map(drop)
}

/// The owner adds a worker, packages and settings, and adopts the cluster again. `up` stops nothing on a node whose kubelet or
/// etcd would not restart, or that has a duplicate static pod manifest. `rollback` then keeps the old version.
pub fn an_upgrade_that_would_break_a_node_is_refused(servers: &Servers) -> Result {
    servers.workspace().once("edits", || {
        servers.join(2, "invite_worker")?;
        servers.on(1, PACKAGE_AND_SETTING)?;
        edit_static_pods(servers, BY_HAND)?;
        servers.on(2, PACKAGE_AND_SETTING).map(drop)
    })?;
    servers.forget_the_cluster()?;
    adopt(servers, FIRST)?;
    servers.deploy(APP)?;
    servers.store("before")?;
    servers.edit(OLDER_VERSION, VERSION)?;

    let (before, pod) = (
        servers.on(1, PROCESSES)?,
        "/etc/kubernetes/manifests/kube-scheduler.yaml",
    );
    servers.on(1, &format!("cp {pod} {pod}.bak"))?;
    servers.refuses("up", FAILED, &[&format!("{pod}.bak is a copy")])?;
    servers.on(1, &format!("rm {pod}.bak; touch {pod}"))?;
    for [file, line, cause] in REMOVED_SETTINGS {
        servers.on(1, &format!("echo '{line}' >>{file}"))?;
        servers.refuses("up", FAILED, &[cause])?;
        servers.on(1, &format!("sed -i '$d' {file}"))?;
    }
    servers.refuses(
        "up",
        FAILED,
        &["etcd.yaml: flag provided but not defined: -enable-v2"],
    )?;
    servers.refuses("rollback", USAGE, &["nothing to roll back"])?;
    is_of(servers, OLDER_VERSION)?;
    equal(servers.on(1, PROCESSES)?, before)
}

/// One `up` names them all, and restarts nothing.
pub fn settings_that_the_next_version_drops_are_refused(servers: &Servers) -> Result {
    const LOCKED_GATE: &str = "featureGates: {RelaxedDNSSearchValidation: false}";
    let edit_proxy = |script: &str| {
        let map = "kubectl --namespace kube-system get configmap kube-proxy --output yaml";
        servers.as_admin(
            1,
            &format!("{map} | sed '{script}' | kubectl replace --filename -"),
        )
    };
    let add = DROPPED_FLAGS
        .map(|[name, flag, _]| format!("sed -i '/- {name}$/a\\    - {flag}' {name}.yaml"));
    servers.workspace().once("dropped", || {
        edit_static_pods(servers, &add.join("\n"))?;
        edit_proxy(&format!("s/^    mode: .*/&\\n    {LOCKED_GATE}/")).map(drop)
    })?;
    eventually_within(RECOVERED, || servers.is_healthy())?;
    let before = servers.on(1, PROCESSES)?;
    let output = servers.refuses("up", FAILED, &DROPPED_FLAGS.map(|[.., cause]| cause))?;
    contains(output, "the ConfigMap kube-proxy: ")?;
    equal(servers.on(1, PROCESSES)?, before)?;
    let remove = DROPPED_FLAGS.map(|[name, flag, _]| format!("sed -i '\\|{flag}|d' {name}.yaml"));
    edit_static_pods(servers, &remove.join("\n"))?;
    edit_proxy(&format!("/{LOCKED_GATE}/d"))?;
    servers.refuses("rollback", USAGE, &["nothing to roll back"])?;
    is_of(servers, OLDER_VERSION)
}

pub fn adopted_nodes_get_the_files_images(servers: &Servers) -> Result {
    const IMAGE: &str = "example.org/own:1";
    let archive = Images::new(servers.directory())?.write(IMAGE, "1", 0)?;
    servers.edit_into("images.yaml", VERSION, OLDER_VERSION)?;
    servers.shell(&format!("echo 'images: [{archive}]' >>images.yaml"))?;
    servers.run("-f images.yaml up")?;
    for server in [1, 2] {
        contains(
            servers.on(server, "ctr --namespace k8s.io images list")?,
            IMAGE,
        )?;
    }
    Ok(())
}

/// The next step upgrades the control plane all the same.
pub fn a_kubelet_that_is_ahead_of_the_control_plane_is_a_finding(servers: &Servers) -> Result {
    servers.upgrade_packages(1, VERSION)?;
    let skew = format!("does not support the newer kubelet {VERSION} on server1");
    // The new kubelet restarts the static pods.
    eventually_within(RECOVERED, || {
        contains(servers.status_with("")?, &skew)?;
        servers.refuses("doctor --cluster", 1, &[&skew]).map(drop)
    })
}

/// regent is killed twice on the way. The owner's NodePort range and both kubelets' `maxPods` survive.
pub fn adopted_nodes_are_upgraded_in_place(servers: &Servers) -> Result {
    edit_static_pods(servers, "sed -i /enable-v2/d etcd.yaml")?;
    servers.dies_at("up", "upgrade server1/during:2000")?;
    servers.dies_at("up", "upgrade server1/after")?;
    servers.refuses("rollback", FAILED, &["kubeadm cannot downgrade"])?;
    servers.run("up")?;
    is_of(servers, VERSION)?;
    servers.on(1, "grep etcd:3.6.5-0 /etc/kubernetes/manifests/etcd.yaml")?;
    servers.is_unchanged()?;
    servers.has_stored("before")?;
    servers.run(ROLLOUT)?;
    let port = servers.run(
        "kubectl create service nodeport app --tcp=80 -o=jsonpath={.spec.ports[0].nodePort}",
    )?;
    expect(port.starts_with("200"), port)?;
    equal(
        servers.get("nodes", ".items[*].status.capacity.pods")?,
        "77 77",
    )
}

/// The owner's package is held, and gets its binaries back when the node leaves the cluster.
pub fn a_leaving_node_gets_its_package_back(servers: &Servers) -> Result {
    equal(
        servers.on(2, "apt-mark showhold; kubelet --version")?,
        format!("kubernetes\nKubernetes v{VERSION}\n"),
    )?;
    servers.edit(
        &format!("  adopted:\n    server2: \"{SECOND}\"\n"),
        "  count: 0\n",
    )?;
    servers.run("up")?;
    let left = servers.on(2, "dpkg-divert --list '*kube*'; dpkg --verify kubernetes; ls /usr/bin/kube*; kubelet --version")?;
    equal(
        left,
        format!(
            "/usr/bin/kubeadm\n/usr/bin/kubectl\n/usr/bin/kubelet\nKubernetes v{OLDER_VERSION}\n"
        ),
    )
}
