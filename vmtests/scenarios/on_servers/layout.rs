//! Adoption of a cluster that differs from kubeadm's defaults in its port, directories, repository and ranges.

use std::fs;

use regent::store::image::NodeImage;

use super::life::is_backed_up;
use super::{has_nodes, is_adopted, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, said};
use crate::harness::program::at;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{Servers, VERSION};
use crate::scenarios::expect;

/// The IPv4 pod range contains both of the rack's subnets, but not in the part that the first nodes get.
const PODS: &str = "198.16.0.0/14,fd00:10:244::/56";
const SERVICES: &str = "10.96.0.0/12,fd00:10:96::/112";

/// Flannel crashes on a Node with an IPv6 pod range unless it has one too.
const FLANNEL_IPV6: &str = r#"sed -i 's|"Backend"|"EnableIPv6": true, "IPv6Network": "fd00:10:244::/56", &|' /root/kube-flannel.yaml"#;

/// Succeeds on a control-plane node that uses the cluster's port and directories, and not kubeadm's defaults.
const HAS_THE_LAYOUT: &str = "test -s /srv/pki/ca.key && test -s /data/etcd/member/snap/db && \
    test ! -e /etc/kubernetes/pki/ca.crt && test ! -e /var/lib/etcd/member && \
    grep -q secure-port=7443 /etc/kubernetes/manifests/kube-apiserver.yaml";

/// Creates the cluster on the first server, behind the external load balancer.
fn create(servers: &Servers, balancer: &str) -> Result<String> {
    for server in [0, 1] {
        servers.on(server, "sysctl -qw net.ipv6.conf.all.forwarding=1")?;
        let address = format!("fd00:18:{server}::2/64");
        servers.on(
            server,
            &format!("ip address replace {address} dev eth0 nodad"),
        )?;
    }
    let own = &servers.addresses().0[0];
    let cluster = "kind: ClusterConfiguration";
    for (anchor, line) in [
        (
            "kind: InitConfiguration",
            "localAPIEndpoint: {bindPort: 7443}",
        ),
        (
            "nodeRegistration:",
            &format!("  kubeletExtraArgs: [{{name: node-ip, value: \"{own},fd00:18:0::2\"}}]"),
        ),
        (cluster, "certificatesDir: /srv/pki"),
        (cluster, "etcd: {local: {dataDir: /data/etcd}}"),
        (cluster, "imageRepository: registry.rack.example"),
        ("networking:", &format!("  serviceSubnet: {SERVICES}")),
    ] {
        servers.configure(anchor, line)?;
    }
    servers.tutorial(0, &["pods 198.16.0.0/14"])?;
    let pods = format!("sed -i 's|podSubnet: .*|podSubnet: {PODS}|' /root/kubeadm.yaml");
    servers.on(0, &pods)?;
    servers.on(0, FLANNEL_IPV6)?;
    servers.tutorial(0, &[&format!("endpoint {balancer}:8443"), "init"])
}

fn adopt(servers: &Servers) -> Result {
    is_adopted(servers, &servers.addresses().0[0])?;
    let file = fs::read_to_string(servers.cluster_file()?)?;
    for value in ["7443", "/srv/pki", "/data/etcd", PODS, SERVICES] {
        expect(file.contains(value), format!("{value} in {file}"))?;
    }
    let plan = said(&finish(servers.command(&["plan"])?)?);
    expect(plan.contains("overlaps network.cidr"), plan)?;
    is_unchanged(servers)?;
    servers.run("status").map(drop)
}

/// The twin has the backup's data in the cluster's directories, outside the overlapping range and on IPv4 only.
fn rehearse(servers: &Servers) -> Result {
    let script = format!(
        "@regent kubectl get configmap before && @regent ssh server1 '{HAS_THE_LAYOUT}' && touch rehearsed"
    );
    let script = at(&servers.cluster_file()?, &script);
    let from = ["--from", "before.age", "--identity", "key.txt"];
    let arguments = [&["rehearse", "--budget", "30s"], &from[..], &[&script]].concat();
    let output = said(&finish(servers.command(&arguments)?)?);
    let ran = servers.directory()?.join("rehearsed").exists();
    let explains = output.contains("IPv4 only") && output.contains("other addresses");
    expect(ran && explains, output)
}

/// A control-plane node joins from the other subnet.
fn join(servers: &Servers) -> Result {
    let far = &servers.addresses().0[1];
    if !fs::read_to_string(servers.cluster_file()?)?.contains(far) {
        let machines = format!("controlPlane:\n  machines: [{far}]\n");
        servers.edit("controlPlane:\n", &machines)?;
    }
    servers.run("up")?;
    is_unchanged(servers)?;
    has_nodes(servers, "node/server1\nnode/server2\n")?;
    servers.on(1, HAS_THE_LAYOUT)?;
    let node = servers.run("kubectl get node server2 --output=yaml")?;
    let dual = node.contains("fd00:18:1::2") && node.contains("fd00:10:244:");
    expect(dual, node)?;
    let stored = servers.run("kubectl -n kube-system get configmap kubeadm-config -o yaml")?;
    expect(stored.contains(PODS) && stored.contains(SERVICES), stored)
}

/// A dual-stack cluster with another API port, other directories, its own image repository and a pod range over the LAN
/// is adopted, backed up and copied to a twin. Then a control-plane node joins from another subnet.
pub fn adopted_layout_is_unusual(image: &NodeImage) -> Seen {
    let mut servers = Servers::for_kubeadm(image, &[VERSION], 1, 1)?;
    servers.add_far(&DEBIAN)?;
    let balancer = servers.balance()?.address();
    servers.on_the_balancer(
        "sed -i s/:6443/:7443/ /etc/haproxy/haproxy.cfg; systemctl restart haproxy",
    )?;
    servers.stage("init", || create(&servers, &balancer))?;
    let back_up = || {
        servers.run("kubectl create configmap before")?;
        is_backed_up(&servers, image)
    };
    let stages: [(&str, &dyn Fn() -> Result); 4] = [
        ("adopt", &|| adopt(&servers)),
        ("backup", &back_up),
        ("twin", &|| rehearse(&servers)),
        ("join", &|| join(&servers)),
    ];
    for (name, work) in stages {
        servers.stage(name, || work().map(|()| String::new()))?;
    }
    servers.end()?;
    Ok(String::new())
}
