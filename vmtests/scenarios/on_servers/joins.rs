//! Others than its creator add control-plane nodes to a cluster whose control plane runs the load balancers.

use super::{SETTLED, add_masters, describe, masters};
use crate::harness::prelude::*;
use crate::harness::servers::{FIRST, SECOND, Servers, THIRD};

/// Spells the API server's address in `kubeadm-config` as release 0.2.0 did, which kubeadm 1.37 cannot join with.
const AS_RELEASED: &str = "kubectl --namespace kube-system get configmap kubeadm-config --output yaml |
sed 's/name: .bind_address./name: bind-address/; s/name: bind_address/name: bind-address/' | kubectl replace --filename -";

/// Leaves a server with Kubernetes' binaries and images, and nothing on the API's port. `kubeadm reset` keeps the pod
/// network, whose range a new Node does not get again.
const LEAVES: &str = "kubeadm reset --force
systemctl stop regent-keepalived regent-haproxy
ip link delete cni0 || true
ip link delete flannel.1
rm -rf /run/flannel /var/lib/cni";

const INVITES: &str = r#"kubeadm token create --print-join-command \
--certificate-key "$(kubeadm init phase upload-certs --upload-certs | tail -n 1)""#;

const CONTAINERD: &str = "/etc/containerd/config.toml";

/// The checks that a server in a container fails.
const IN_A_CONTAINER: &str = "--ignore-preflight-errors NumCPU,Mem,SystemVerification,Swap";

pub fn plain_kubeadm_joins_a_master_after_one_up(servers: &Servers) -> Result {
    let masters = masters(&[FIRST, SECOND]);
    describe(servers, &masters)?;
    servers.edit("network: {", "network: {cni: flannel, ")?;
    servers.run("up")?;
    servers.as_admin(1, AS_RELEASED)?;
    servers.run("up")?;
    let join = servers.as_admin(1, INVITES)?;
    servers.on(2, LEAVES)?;
    eventually_within(SETTLED, || servers.run("kubectl delete node server2"))?;
    servers.on(2, &format!("{} {IN_A_CONTAINER}", join.trim()))?;
    // haproxy can share the port with the API server that kubeadm has started.
    servers.on(2, "systemctl start regent-haproxy")?;
    servers.run("up")?;
    servers.is_unchanged()
}

/// The load balancers then count as external, and the new node gets none.
pub fn a_master_joins_after_adopting_again(servers: &Servers) -> Result {
    // No registry has the sandbox image that the third server's own containerd asks for.
    let pause = servers.on(
        1,
        &format!("grep -o 'registry.*/pause:[0-9.]*' {CONTAINERD}"),
    )?;
    let setting = format!(r#"sandbox_image = "{}""#, pause.trim());
    let edit = format!(r#"sed -i '/sandbox_image/d; /grpc.v1.cri"]$/a {setting}' {CONTAINERD}"#);
    servers.on(3, &format!("{edit}; systemctl restart containerd"))?;
    servers.as_admin(1, AS_RELEASED)?;
    servers.forget_the_cluster()?;
    servers.run(&format!("adopt --ssh {FIRST}"))?;
    add_masters(servers, &[THIRD])?;
    servers.run("up")?;
    servers.has_nodes("server1 server2 server3")?;
    servers.is_unchanged()
}
