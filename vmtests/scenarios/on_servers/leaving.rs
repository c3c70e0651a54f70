//! Removal and loss of adopted nodes.

use std::time::Instant;

use regent::store::image::NodeImage;

use super::{has_nodes, is_adopted, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{FAILED, USAGE};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// Binds a claim to a local volume on the worker.
const CLAIMS: &str = "
export KUBECONFIG=/etc/kubernetes/admin.conf
kubectl apply --filename - <<end
apiVersion: v1
kind: PersistentVolume
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  local: {path: /srv}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [server2]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: database}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
end
kubectl wait --for jsonpath={.status.phase}=Bound pv/data";

/// Resets the worker and creates another cluster on it.
const MOVES_ON: &str =
    "kubeadm reset --force >/dev/null 2>&1; /root/tutorial nftables; /root/tutorial init";

/// Creates the Node object of a node that was joined without regent.
const JOINS_BY_HAND: &str = r#"echo '{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "server3"}}' |
    kubectl --kubeconfig /etc/kubernetes/admin.conf create --filename -"#;

/// Prints a fingerprint of the other cluster, which stays the same unless something touches it.
const OTHER: &str = "find /etc/kubernetes -type f -exec sha256sum {} + | sort; pgrep --exact 'etcd|kube-apiserver|kubelet'";

/// `up` refuses to remove a worker with a volume in use. The owner then makes the worker the only node of another
/// cluster. regent must not touch it, either while `cluster.yaml` still lists it or when it is removed.
pub fn adopted_worker_goes_to_another_cluster(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_worker(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    is_adopted(&servers, &addresses[0])?;
    let named = format!("workers:\n  adopted:\n    server2: \"{}\"\n", addresses[1]);
    let none = "workers:\n  count: 0\n";
    servers.on(0, CLAIMS)?;
    servers.edit(&named, none)?;
    let stays = refuses(servers.command(&["up"])?, USAGE)?;
    expect(stays.contains("default/database (data)"), stays)?;

    servers.edit(none, &named)?;
    regent(&["kubectl", "delete", "node", "server2"])?;
    servers.on(1, MOVES_ON)?;
    let before = servers.on(1, OTHER)?;
    for command in [&["up"][..], &["rotate", "ca"]] {
        let told = refuses(servers.command(command)?, FAILED)?;
        expect(
            told.contains("server2 now belongs to another cluster"),
            told,
        )?;
    }
    servers.edit(&named, none)?;
    regent(&["up"])?;
    is_unchanged(&servers)?;
    has_nodes(&servers, "node/server1\n")?;
    servers.on(0, JOINS_BY_HAND)?;
    let unnamed = refuses(servers.command(&["rotate", "ca"])?, FAILED)?;
    expect(unnamed.contains("server3 would be locked out"), unnamed)?;
    regent(&["down"])?;
    let now = servers.on(1, OTHER)?;
    expect(now == before, format!("{before} before, then {now}"))?;
    servers.end()?;
    Ok("kept for its volume; then forgotten, and the other cluster untouched".to_owned())
}

/// Simulates the `mv` of Debian 12 and Ubuntu 24.04, which lacks `--exchange`.
const OLDER_MV: &str = r#"
printf '%s\n' '#!/bin/sh' '[ "$1" != --exchange ] && exec /usr/bin/mv "$@"' >/usr/local/bin/mv
chmod +x /usr/local/bin/mv"#;

/// One of two adopted control-plane servers is permanently lost, and etcd's quorum with it. The cluster recovers with
/// its data, although the survivor has no etcd tools.
pub fn adopted_quorum_is_lost(image: &NodeImage) -> Seen {
    goes_on_alone(image, |_| Ok(()))
}

/// Restarts etcd with its metrics on the server's address, as for Prometheus. Then removes `curl` from the server.
const CANNOT_BE_ASKED: &str = r#"
pod=/etc/kubernetes/manifests/etcd.yaml
sed -i -e '/--listen-metrics-urls=/s/127.0.0.1/ADDRESS/' -e 's/host: 127.0.0.1/host: ADDRESS/' $pod
curl -sSf -o /dev/null --max-time 2 --retry 120 --retry-delay 1 --retry-all-errors http://ADDRESS:2381/metrics
mv /usr/bin/curl /usr/bin/curl.away"#;

/// Like `adopted_quorum_is_lost`, but the surviving member has restarted and so answers no client. regent gives up no
/// member until the survivor itself confirms that it has no quorum.
pub fn adopted_last_member_is_silent(image: &NodeImage) -> Seen {
    goes_on_alone(image, |servers| {
        let (addresses, _) = servers.addresses();
        servers.on(0, &CANNOT_BE_ASKED.replace("ADDRESS", &addresses[0]))?;
        let told = refuses(servers.command(&["up", "--lost", "server2"])?, FAILED)?;
        expect(told.contains("etcd on server1 may have a quorum"), told)?;
        servers
            .on(0, "mv /usr/bin/curl.away /usr/bin/curl")
            .map(drop)
    })
}

fn goes_on_alone(image: &NodeImage, after_the_loss: impl FnOnce(&Servers) -> Result) -> Seen {
    let (servers, _) = Servers::with_a_load_balancer(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    is_adopted(&servers, &addresses[0])?;
    regent(&["kubectl", "create", "configmap", "kept"])?;
    let early = refuses(servers.command(&["restore"])?, FAILED)?;
    expect(early.contains("etcd has a quorum"), early)?;
    servers.on(0, OLDER_MV)?;
    servers.lose(1)?;
    servers.edit(&format!("    server2: \"{}\"\n", addresses[1]), "")?;
    after_the_loss(&servers)?;
    let begun = Instant::now();
    regent(&["up", "--lost", "server2"])?;
    let took = begun.elapsed();
    has_nodes(&servers, "node/server1\n")?;
    regent(&["kubectl", "delete", "configmap", "kept"])?;
    servers.on(
        0,
        "cd /var/lib/regent; test ! -e lent; test -s before-restore-*/member/snap/db",
    )?;
    servers.end()?;
    Ok(format!("it serves again after {took:.1?}"))
}

/// Checks that `down` requires the cluster's name once its last adopted node has left, and deletes the cluster.
pub(super) fn is_ended(servers: &Servers) -> Result {
    let asked = refuses(servers.command(&["down"])?, USAGE)?;
    expect(asked.contains("--i-know-this-is kubernetes"), asked)?;
    let down = |name| servers.command(&["down", "--i-know-this-is", name]);
    refuses(down("another")?, USAGE)?;
    says(servers.command(&["kubectl", "get", "nodes"])?)?;
    says(down("kubernetes")?).map(drop)
}
