//! An adopted cluster with workers, and with the leftovers of several years of operation.

use super::{FILES, PROCESSES, add_endpoint_and, adopt, remove_the_first};
use crate::harness::prelude::*;
use crate::harness::rack::systems::{DEBIAN, WITH_CONTAINERD};
use crate::harness::servers::{ENDPOINT, FIRST, FOURTH, SECOND, Servers, THIRD, VERSION};

/// The second and the fourth server are workers.
pub fn kubeadm_creates_a_cluster_with_workers(workspace: &Workspace) -> Result<Servers> {
    let systems = [
        &WITH_CONTAINERD,
        &WITH_CONTAINERD,
        &DEBIAN,
        &WITH_CONTAINERD,
    ];
    Servers::start(workspace, &systems)?
        .with_mirror(&[VERSION])?
        .set_up(|servers| {
            servers.init(&["nftables"])?;
            servers.join(2, "invite_worker")?;
            servers.join(4, "invite_worker")
        })
}

fn write_without_the_fourth(servers: &Servers, file: &str) -> Result {
    servers.edit_into(file, &format!("    server4: \"{FOURTH}\"\n"), "")
}

pub fn a_worker_with_a_volume_is_not_removed(servers: &Servers) -> Result {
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
    adopt(servers, FIRST)?;
    servers.on(1, &CLAIMS.replace("server2", "server4"))?;
    write_without_the_fourth(servers, "fewer.yaml")?;
    servers
        .refuses("-f fewer.yaml up", USAGE, &["default/database (data)"])
        .map(drop)
}

/// The owner makes a worker the only node of another cluster. regent must not touch it, either while `cluster.yaml` still
/// lists it or when it is removed. A rotation is also refused while a node has joined that the file does not list.
pub fn a_worker_in_another_cluster_is_left_alone(servers: &Servers) -> Result {
    /// Resets the worker and creates another cluster on it.
    const MOVES_ON: &str =
        "kubeadm reset --force >/dev/null 2>&1; /root/tutorial nftables; /root/tutorial init";
    /// Creates the Node object of a node that was joined without regent.
    const JOINS_BY_HAND: &str = r#"echo '{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "server3"}}' |
    kubectl --kubeconfig /etc/kubernetes/admin.conf create --filename -"#;
    servers.run("kubectl delete node server4")?;
    servers.on(4, MOVES_ON)?;
    let fingerprint = || servers.on(4, &format!("{FILES}; {PROCESSES}"));
    let before = fingerprint()?;
    for line in ["up", "rotate ca"] {
        servers.refuses(line, FAILED, &["server4 now belongs to another cluster"])?;
    }
    write_without_the_fourth(servers, "cluster.yaml")?;
    servers.run("up")?;
    servers.is_unchanged()?;
    servers.has_nodes("server1 server2")?;
    servers.on(1, JOINS_BY_HAND)?;
    servers.refuses("rotate ca", FAILED, &["server3 would be locked out"])?;
    servers.run("down")?;
    equal(fingerprint()?, before)?;
    servers.as_admin(1, "kubectl delete node/server3 pvc/database pv/data")?;
    servers.lose(4)
}

/// `adopt` reports what the owner must repair, and the suggested command works. The worker has an `admin.conf`.
pub fn an_aged_cluster_is_adopted(servers: &Servers) -> Result {
    /// Ages a cluster. The API server's certificate gets another name, and an expired copy stays next to it. etcd gets the
    /// peer URL that `etcdutl snapshot restore` leaves.
    const YEARS: &str = r#"
export KUBECONFIG=/etc/kubernetes/admin.conf
cd /etc/kubernetes/pki
openssl x509 -in apiserver.crt -CA ca.crt -CAkey ca.key -days 0 -out apiserver-old.crt
rm apiserver.crt apiserver.key
sed '/^apiServer:/a\  certSANs: [vpn.rack.example]' /root/kubeadm.yaml | kubeadm init phase certs apiserver --config /dev/stdin
etcd() { kubectl --namespace kube-system exec etcd-server1 -- etcdctl --cacert "$PWD/etcd/ca.crt" --cert "$PWD/etcd/peer.crt" --key "$PWD/etcd/peer.key" "$@"; }
etcd member update "$(etcd member list | cut -d , -f 1)" --peer-urls http://localhost:2380
"#;
    servers.forget_the_cluster()?;
    servers.on(1, YEARS)?;
    servers.on(2, "cd /etc/kubernetes; cp kubelet.conf admin.conf")?;
    let refusal = servers.refuses(&format!("adopt --ssh {FIRST}"), FAILED, &[])?;
    servers.run(
        refusal
            .split('`')
            .find(|part| part.starts_with("kubectl"))
            .ok_or(&*refusal)?,
    )?;
    servers.is_unchanged()?;
    servers.deploy(&APP.replace("{containers", "{nodeName: server2, containers"))
}

/// `up` refuses to switch the endpoint while the worker's firewall blocks it, and while kube-proxy would send its
/// requests to an HTTP proxy inherited from `kubeadm init`. The preflight foresees the proxy.
pub fn no_node_is_sent_to_an_endpoint_that_it_cannot_reach(servers: &Servers) -> Result {
    let exempt = |addresses: &str| {
        let variables = format!("HTTPS_PROXY=http://user:secret@127.0.0.1:9 NO_PROXY={addresses}");
        servers.run(&format!(
            "kubectl -n kube-system set env daemonset/kube-proxy {variables}"
        ))?;
        servers.run("kubectl -n kube-system rollout status daemonset/kube-proxy --timeout 90s")
    };
    let rule = format!("OUTPUT --destination {ENDPOINT} --jump DROP");
    add_endpoint_and(servers, &[THIRD])?;
    servers.on(2, &format!("iptables --insert {rule}"))?;
    exempt(FIRST)?;
    let causes = [
        "cannot connect to the control plane endpoint",
        "its kube-proxy would send requests for the control plane endpoint to a proxy",
    ];
    lacks(
        servers.refuses("up --dry-run", FAILED, &causes[1..])?,
        "user:secret",
    )?;
    lacks(
        servers.refuses("up --skip-check servers", FAILED, &causes)?,
        "user:secret",
    )?;
    let proxy = servers.as_admin(1, "kubectl -n kube-system get configmap kube-proxy -o yaml")?;
    lacks(
        proxy + &servers.on(2, "grep server: /etc/kubernetes/kubelet.conf")?,
        &format!("//{ENDPOINT}:"),
    )?;
    servers.on(2, &format!("iptables --delete {rule}"))?;
    exempt(&format!("{FIRST},{ENDPOINT}")).map(drop)
}

/// The new node copies the name in its peer's certificate. The worker is removed, although its pods keep returning to it.
pub fn an_aged_cluster_gets_a_node_and_loses_its_worker(servers: &Servers) -> Result {
    servers.run("up")?;
    servers.on(3, "openssl x509 -noout -text -in /etc/kubernetes/pki/apiserver.crt | grep -q DNS:vpn.rack.example")?;
    servers.edit(
        &format!("  adopted:\n    server2: \"{SECOND}\"\n"),
        "  count: 0\n",
    )?;
    servers.run("up")?;
    servers.has_nodes("server1 server3")
}

pub fn a_node_that_pods_depend_on_is_not_removed(servers: &Servers) -> Result {
    let pinned = format!(
        "{{nodeName: server3, containers: [{{env: [{{name: KUBERNETES_SERVICE_HOST, value: {FIRST}}}], "
    );
    servers.run("kubectl delete deployment/app")?;
    servers.deploy(&APP.replace("{containers: [{", &pinned))?;
    remove_the_first(servers)?;
    for line in ["up --dry-run", "up"] {
        servers.refuses(
            line,
            FAILED,
            &["pause on server3 uses only this node's API server"],
        )?;
    }
    servers.has_nodes("server1 server3")
}
