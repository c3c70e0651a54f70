//! Adoption of a cluster that differs from kubeadm's defaults in its port, directories, repository and ranges.

use super::{add_masters, adopt, back_up, enable_backups};
use crate::harness::prelude::*;
use crate::harness::rack::Kind;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::regent::ssh_line;
use crate::harness::servers::{BALANCER, FIRST, Servers, VERSION};
use crate::scenarios::backup::FROM_BACKUP;

/// The IPv4 pod range contains both of the rack's subnets, but not in the part that the first nodes get.
const POD_RANGES: &str = "198.16.0.0/14,fd00:10:244::/56";
const SERVICES: &str = "10.96.0.0/12,fd00:10:96::/112";

/// Flannel crashes on a Node with an IPv6 pod range unless it has one too.
const FLANNEL_IPV6: &str = r#"sed -i 's|"Backend"|"EnableIPv6": true, "IPv6Network": "fd00:10:244::/56", &|' /root/kube-flannel.yaml"#;

/// Succeeds on a control-plane node that uses the cluster's port and directories, and not kubeadm's defaults.
const HAS_THE_LAYOUT: &str = "test -s /srv/pki/ca.key && test -s /data/etcd/member/snap/db && \
    test ! -e /etc/kubernetes/pki/ca.crt && test ! -e /var/lib/etcd/member && \
    grep -q secure-port=7443 /etc/kubernetes/manifests/kube-apiserver.yaml";

/// It is dual-stack, and behind an external load balancer. A second server is in another subnet.
pub fn kubeadm_creates_an_unusual_cluster(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &[VERSION], 1, 1)?.and(Kind::Far, &DEBIAN)?.set_up(|servers| {
        servers.start_balancer()?;
        servers.on_the_balancer("sed -i s/:6443/:7443/ /etc/haproxy/haproxy.cfg; systemctl restart haproxy")?;
        for server in [1, 2] {
            let address = format!("ip address replace fd00:18:{server}::2/64 dev eth0 nodad");
            servers.on(server, &format!("sysctl -qw net.ipv6.conf.all.forwarding=1; {address}"))?;
        }
        servers.prepare(1)?;
        let cluster = "kind: ClusterConfiguration";
        for (anchor, line) in [
            ("kind: InitConfiguration", "localAPIEndpoint: {bindPort: 7443}"),
            ("nodeRegistration:", &format!("  kubeletExtraArgs: [{{name: node-ip, value: \"{FIRST},fd00:18:1::2\"}}]")),
            (cluster, "certificatesDir: /srv/pki"),
            (cluster, "etcd: {local: {dataDir: /data/etcd}}"),
            (cluster, "imageRepository: registry.rack.example"),
            ("networking:", &format!("  serviceSubnet: {SERVICES}")),
        ] {
            servers.configure(anchor, line)?;
        }
        servers.tutorial(1, &["pods 198.16.0.0/14"])?;
        servers.on(1, &format!("sed -i 's|podSubnet: .*|podSubnet: {POD_RANGES}|' /root/kubeadm.yaml\n{FLANNEL_IPV6}"))?;
        servers.tutorial(1, &[&format!("endpoint {BALANCER}:8443"), "init"]).map(drop)
    })
}

pub fn an_unusual_cluster_is_adopted_and_backed_up(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    contains_all(
        servers.text()?,
        &["7443", "/srv/pki", "/data/etcd", POD_RANGES, SERVICES],
    )?;
    contains(printed(&servers.output("plan")?), "overlaps network.cidr")?;
    servers.is_unchanged()?;
    servers.status_with("")?;
    servers.store("before")?;
    enable_backups(servers)?;
    servers.run("up")?;
    back_up(servers).map(drop)
}

/// The twin has the backup's data in the cluster's directories, outside the overlapping range and on IPv4 only.
pub fn an_unusual_cluster_gets_a_twin(servers: &Servers) -> Result {
    let script = format!(
        "regent kubectl get configmap before && regent {} && touch rehearsed",
        ssh_line("server1", HAS_THE_LAYOUT)
    );
    let output = printed(&servers.output(&format!(
        "rehearse --budget 30s {FROM_BACKUP} {}",
        quote(&script)
    ))?);
    contains_all(&output, &["IPv4 only", "other addresses"])?;
    expect(servers.directory().join("rehearsed").exists(), output)
}

pub fn a_master_joins_from_another_subnet(servers: &Servers) -> Result {
    add_masters(servers, &["198.18.1.22"])?;
    servers.run("up")?;
    servers.is_unchanged()?;
    servers.has_nodes("server1 server2")?;
    servers.on(2, HAS_THE_LAYOUT)?;
    contains_all(
        servers.run("kubectl get node server2 --output=yaml")?,
        &["fd00:18:2::2", "fd00:10:244:"],
    )?;
    contains_all(
        servers.run("kubectl -n kube-system get configmap kubeadm-config -o yaml")?,
        &[POD_RANGES, SERVICES],
    )
}
