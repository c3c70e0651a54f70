//! Adoption of a cluster with the leftovers of several years of operation.

use std::fs;

use regent::store::image::NodeImage;

use super::adopted::has_more;
use super::{has_nodes, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{APP, FAILED};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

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

/// `adopt` reports what the owner must repair, and the suggested command works. The cluster then gets an endpoint and a
/// node, although its worker has an `admin.conf`. The worker is removed, although its pods keep returning to it.
pub fn adopted_cluster_has_aged(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_worker(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    servers.on(0, YEARS)?;
    servers.on(1, "cd /etc/kubernetes; cp kubelet.conf admin.conf")?;

    let astray = refuses(servers.command(&["adopt", "--ssh", &addresses[0]])?, FAILED)?;
    let mend = astray.split('`').find(|part| part.starts_with("kubectl"));
    regent(&Vec::from_iter(mend.ok_or(&*astray)?.split_whitespace()))?;
    is_unchanged(&servers)?;
    servers.deploys(&APP.replace("{containers", "{nodeName: server2, containers"))?;

    // The new node copies the name in its peer's certificate.
    has_more(&servers, &addresses[2..3])?;
    nobody_is_led_astray(&servers)?;
    regent(&["up"])?;
    let named = "openssl x509 -noout -text -in /etc/kubernetes/pki/apiserver.crt | grep -q DNS:vpn.rack.example";
    regent(&["ssh", "server3", named])?;

    let worker = format!("  adopted:\n    server2: \"{}\"\n", addresses[1]);
    servers.edit(&worker, "  count: 0\n")?;
    regent(&["up"])?;
    the_first_is_needed(&servers)?;
    has_nodes(&servers, "node/server1\nnode/server3\n")?;
    servers.end()?;
    Ok("five things named, four in nobody's way".to_owned())
}

/// `up` refuses to switch the endpoint while the worker's firewall blocks it, and while kube-proxy would send its
/// requests to an HTTP proxy inherited from `kubeadm init`.
fn nobody_is_led_astray(servers: &Servers) -> Result {
    let (addresses, free) = servers.addresses();
    let kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf --namespace kube-system";
    let excepts = |these: &str| {
        let told = format!("HTTPS_PROXY=http://user:secret@127.0.0.1:9 NO_PROXY={these}");
        let script = format!(
            "{kubectl} set env daemonset/kube-proxy {told}\n{kubectl} rollout status daemonset/kube-proxy --timeout 60s"
        );
        servers.on(0, &script).map(drop)
    };
    let rule = format!("OUTPUT --destination {free} --jump DROP");
    servers.on(1, &format!("iptables --insert {rule}"))?;
    excepts(&addresses[0])?;
    let refused = refuses(servers.command(&["up"])?, FAILED)?;
    let named = [
        "cannot connect to the control plane endpoint",
        "its kube-proxy would send requests for the control plane endpoint to a proxy",
    ];
    let is_told = named.iter().all(|words| refused.contains(words));
    expect(is_told && !refused.contains("user:secret"), refused)?;
    let proxy = servers.on(0, &format!("{kubectl} get configmap kube-proxy -o yaml"))?;
    let kubelet = servers.on(1, "grep server: /etc/kubernetes/kubelet.conf")?;
    let places = proxy + &kubelet;
    expect(!places.contains(&format!("//{free}:")), places)?;
    servers.on(1, &format!("iptables --delete {rule}"))?;
    excepts(&format!("{},{free}", addresses[0]))
}

/// `up` refuses to remove the first node while pods on the new node use only its API server.
fn the_first_is_needed(servers: &Servers) -> Result {
    let first = &servers.addresses().0[0];
    let told = format!(
        "{{nodeName: server3, containers: [{{env: [{{name: KUBERNETES_SERVICE_HOST, value: {first}}}], "
    );
    says(servers.command(&["kubectl", "delete", "deployment/app"])?)?;
    servers.deploys(&APP.replace("{containers: [{", &told))?;
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    let refused = refuses(servers.command(&["up"])?, FAILED)?;
    expect(
        refused.contains("pause on server3 uses only this node's API server"),
        refused,
    )
}

/// `up` refuses to remove the last adopted node while it holds the endpoint's address as kube-vip would, whether or not
/// it is Ready. The node answers no ARP requests for that address.
pub(super) fn the_last_holder_stays(servers: &Servers, endpoint: &str) -> Result {
    const NOT_READY: &str = r#"systemctl stop kubelet
        kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes patch node/server1 \
            --subresource status --patch '{"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}'"#;
    let first = &servers.addresses().0[0];
    let file = fs::read_to_string(servers.cluster_file()?)?;
    let holds = format!(
        "echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; ip address add {endpoint}/32 dev lo"
    );
    servers.on(0, &holds)?;
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    for state in ["true", NOT_READY] {
        servers.on(0, state)?;
        let refused = refuses(servers.command(&["up"])?, FAILED)?;
        expect(refused.contains("probably through kube-vip"), refused)?;
    }
    servers.on(0, &format!("ip address delete {endpoint}/32 dev lo"))?;
    fs::write(servers.cluster_file()?, file)?;
    says(servers.command(&["up"])?).map(drop)
}
