//! In-place Kubernetes upgrades of adopted nodes.

use std::time::Instant;

use regent::config::KubernetesVersion;
use regent::store::image::NodeImage;

use super::adopted::{has_two_more, reach_services};
use super::{is_adopted, is_of, is_unchanged, is_upgraded};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, killed, refuses, said, says};
use crate::harness::program::{APP, FAILED, ROLLOUT, note};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// Makes a Debian package own the Kubernetes binaries, and gives kubelet a node-specific setting.
const HIS_OWN: &str = "
mkdir -p /root/package/DEBIAN /root/package/usr/bin
cp /usr/bin/kubeadm /usr/bin/kubectl /usr/bin/kubelet /root/package/usr/bin
printf '%s\\n' 'Package: kubernetes' 'Version: 1' 'Architecture: all' 'Maintainer: somebody' 'Description: programs' >/root/package/DEBIAN/control
dpkg-deb --build -Znone /root/package /root/kubernetes.deb >/dev/null
rm -r /root/package
dpkg --install /root/kubernetes.deb >/dev/null
echo 'maxPods: 77' >>/var/lib/kubelet/config.yaml
";

/// Adds an API server flag that kubeadm's ConfigMap lacks, and an etcd 3.5 flag that 3.6 has removed.
const BY_HAND: &str = "
sed -i '/- kube-apiserver$/a\\    - --service-node-port-range=20000-20099' kube-apiserver.yaml
sed -i '/^    - etcd$/a\\    - --enable-v2=false' etcd.yaml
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
const ENDED: [[&str; 3]; 2] = [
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

/// Upgrades an adopted control-plane node and worker in place. Settings that would keep a component from starting are
/// refused, and the attempt is rolled back. The owner's settings are kept. The owner's package is held, and gets its
/// binaries back when the node leaves the cluster.
pub fn adopted_nodes_are_upgraded(image: &NodeImage) -> Seen {
    let [old, new] = Servers::upgrade_path()?;
    let servers = Servers::with_an_older_cluster_of_two(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    let edit = |script| servers.on(0, &EDITED.replace("EDIT", script));
    servers.on(0, HIS_OWN)?;
    edit(BY_HAND)?;
    servers.on(1, HIS_OWN)?;
    is_adopted(&servers, &addresses[0])?;
    servers.deploys(APP)?;
    note("before", regent)?;

    servers.edit(&old.to_string(), &new.to_string())?;
    is_refused_and_taken_back(&servers, old)?;
    edit("sed -i /enable-v2/d etcd.yaml")?;

    let begun = Instant::now();
    for point in ["upgrade server1/during:2000", "upgrade server1/after"] {
        let mut up = servers.command(&["up"])?;
        up.env("REGENT_FAILPOINT", point);
        let up = finish(up)?;
        expect(killed(&up), said(&up))?;
    }
    let closed = refuses(servers.command(&["rollback"])?, FAILED)?;
    expect(closed.contains("kubeadm cannot downgrade"), closed)?;
    regent(&["up"])?;
    let took = begun.elapsed();
    is_of(&servers, new)?;
    is_unchanged(&servers)?;
    regent(&["kubectl", "get", "configmap", "before"])?;
    regent(&ROLLOUT)?;
    has_what_was_set(&servers)?;

    let kubelet = |first: &str| servers.on(1, &format!("{first}\nkubelet --version"));
    let installed = kubelet("apt-mark showhold")?;
    let is_held = installed == format!("kubernetes\nKubernetes {}\n", new.tag());
    expect(is_held, installed)?;
    let worker = format!("  adopted:\n    server2: \"{}\"\n", addresses[1]);
    servers.edit(&worker, "  count: 0\n")?;
    regent(&["up"])?;
    let left = kubelet("dpkg-divert --list '*kube*'; dpkg --verify kubernetes; ls /usr/bin/kube*")?;
    let as_before = format!(
        "/usr/bin/kubeadm\n/usr/bin/kubectl\n/usr/bin/kubelet\nKubernetes {}\n",
        old.tag()
    );
    expect(left == as_before, left)?;
    servers.end()?;
    Ok(format!("{new} in {took:.1?}, killed twice on the way"))
}

/// `up` stops nothing on a node whose kubelet or etcd would not restart, or that has a duplicate static pod manifest.
/// `rollback` then keeps the old version.
fn is_refused_and_taken_back(servers: &Servers, old: KubernetesVersion) -> Result {
    const RUNS: &str = "pgrep --exact 'kubelet|etcd|kube-apiserver'";
    let before = servers.on(0, RUNS)?;
    let pod = "/etc/kubernetes/manifests/kube-scheduler.yaml";
    servers.on(0, &format!("cp {pod} {pod}.bak"))?;
    let refused = refuses(servers.command(&["up"])?, FAILED)?;
    expect(refused.contains(&format!("{pod}.bak is a copy")), refused)?;
    servers.on(0, &format!("rm {pod}.bak; touch {pod}"))?;
    for [file, line, words] in ENDED {
        servers.on(0, &format!("echo '{line}' >>{file}"))?;
        let refused = refuses(servers.command(&["up"])?, FAILED)?;
        expect(refused.contains(words), refused)?;
        servers.on(0, &format!("sed -i '$d' {file}"))?;
    }
    let refused = refuses(servers.command(&["up"])?, FAILED)?;
    let words = "etcd.yaml: flag provided but not defined: -enable-v2";
    expect(refused.contains(words), refused)?;
    says(servers.command(&["rollback"])?)?;
    is_of(servers, old)?;
    let now = servers.on(0, RUNS)?;
    expect(now == before, format!("{before} before, then {now}"))
}

/// Checks that the owner's NodePort range and both kubelets' `maxPods` survived the upgrade.
fn has_what_was_set(servers: &Servers) -> Result {
    let kubectl = |args: &str| {
        let args: Vec<_> = ["kubectl"].into_iter().chain(args.split(' ')).collect();
        says(servers.command(&args)?)
    };
    let port =
        kubectl("create service nodeport app --tcp=80 -o=jsonpath={.spec.ports[0].nodePort}")?;
    expect(port.starts_with("200"), port)?;
    let pods = kubectl("get nodes -o=jsonpath={.items[*].status.capacity.pods}")?;
    expect(pods == "77 77", pods)
}

/// Upgrades a cluster with one adopted control-plane node and two that regent created, under load. All API servers need
/// a volume that `cluster.yaml` cannot express.
pub fn adopted_node_is_upgraded_next_to_new_ones(image: &NodeImage) -> Seen {
    let [old, new] = Servers::upgrade_path()?;
    let servers = Servers::with_an_older_cluster(image)?;
    let (addresses, _) = servers.addresses();
    is_adopted(&servers, &addresses[0])?;
    has_two_more(&servers)?;
    says(servers.command(&["up"])?)?;
    let cost = is_upgraded(&servers, old, new)?;
    is_unchanged(&servers)?;
    reach_services(&servers, &["server1", "server2", "server3"])?;
    servers.end()?;
    Ok(format!("{new} in {cost}"))
}
