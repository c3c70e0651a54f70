//! A cluster with the marks of some years.

use std::fs;

use regent::image::NodeImage;

use super::{has_nodes, is_unchanged};
use crate::cluster::Seen;
use crate::process::{refuses, says};
use crate::program::{APP, FAILED};
use crate::scenarios::expect;
use crate::servers::Servers;

/// Its API server has got another name, and the certificate of before has ended beside the new one. Its etcd is as `etcdutl snapshot restore` leaves it.
const YEARS: &str = r#"
export KUBECONFIG=/etc/kubernetes/admin.conf
cd /etc/kubernetes/pki
openssl x509 -in apiserver.crt -CA ca.crt -CAkey ca.key -days 0 -out apiserver-old.crt
rm apiserver.crt apiserver.key
sed '/^apiServer:/a\  certSANs: [vpn.rack.example]' /root/kubeadm.yaml | kubeadm init phase certs apiserver --config /dev/stdin
etcd() { kubectl --namespace kube-system exec etcd-server1 -- etcdctl --cacert "$PWD/etcd/ca.crt" --cert "$PWD/etcd/peer.crt" --key "$PWD/etcd/peer.key" "$@"; }
etcd member update "$(etcd member list | cut -d , -f 1)" --peer-urls http://localhost:2380
"#;

/// What its owner has to see to is named, and doing as he is told mends it. Then it gets an endpoint and a node, though its worker has an `admin.conf`,
/// and that one leaves, though its pods come back there.
pub fn somebody_s_cluster_has_aged(image: &NodeImage) -> Seen {
    let servers = Servers::with_a_worker(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, free) = servers.addresses();
    servers.on(0, YEARS)?;
    servers.on(1, "cd /etc/kubernetes; cp kubelet.conf admin.conf")?;

    let astray = refuses(servers.command(&["adopt", "--ssh", &addresses[0]])?, FAILED)?;
    let mend = astray.split('`').find(|part| part.starts_with("kubectl"));
    regent(&Vec::from_iter(mend.ok_or(&*astray)?.split_whitespace()))?;
    is_unchanged(&servers)?;
    servers.deploys(&APP.replace("{containers", "{nodeName: server2, containers"))?;

    let file = fs::read_to_string(servers.cluster_file()?)?;
    expect(file.contains("#   - vpn.rack.example in their"), file)?;
    servers.edit("\njoining: refused", "")?;
    servers.edit("\nnetwork:", "\nnetwork:\n  extraSans: [vpn.rack.example]")?;
    let third = format!("  machines: [{}]\n", addresses[2]);
    servers.edit("  endpoint: none\n", &third)?;
    let balanced = format!("loadBalancer:\n  on: controlPlane\n  address: {free}\n");
    servers.edit("loadBalancer:\n", &balanced)?;
    regent(&["up"])?;
    let named = "openssl x509 -noout -text -in /etc/kubernetes/pki/apiserver.crt | grep -q DNS:vpn.rack.example";
    regent(&["ssh", "m1", named])?;

    let worker = format!("  adopted:\n    server2: \"{}\"\n", addresses[1]);
    servers.edit(&worker, "  count: 0\n")?;
    regent(&["up"])?;
    has_nodes(&servers, "node/m1\nnode/server1\n")?;
    servers.end()?;
    Ok("two things named, four in nobody's way".to_owned())
}
