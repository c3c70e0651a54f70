//! What makes a server somebody's, who has a cluster there.

use regent::plan::{NodePlan, Plan};

/// What makes one somebody's, who has Kubernetes there. What only regent's image has goes.
pub const SOMEBODYS: &str = "
hostname NAME
echo NAME >/etc/hostname
printf '127.0.0.1 localhost\\nADDRESS NAME\\n' >/etc/hosts
echo 'nameserver GATEWAY' >/etc/resolv.conf
rm -rf /usr/bin/etcd* /usr/lib/regent
mkdir -p /var/lib/regent/labs /run/regent/labs /etc/kubernetes
printf '%s\\n' 'apiVersion: audit.k8s.io/v1' 'kind: Policy' 'rules: [{level: None}]' >/etc/kubernetes/audit.yaml
# A node answers before its container runtime does.
systemctl start containerd
# Pods that came before his own network would have addresses which that gives to others again.
rm /etc/cni/net.d/10-regent.conflist
ctr --namespace k8s.io images remove regent.internal/probe:1 >/dev/null
";

/// Has Kubernetes begin there, as a tutorial has it.
pub const BEGINS: &str = "
cat >/root/kubeadm.yaml <<'end'
KUBEADM
end
kubeadm init --config /root/kubeadm.yaml >/root/kubeadm.log 2>&1 || { tail -n 30 /root/kubeadm.log /var/log/pods/*_kube-apiserver-*/*/*.log >&2; exit 1; }
export KUBECONFIG=/etc/kubernetes/admin.conf
kubectl taint nodes server1 node-role.kubernetes.io/control-plane-
kubectl apply --filename - <<'end'
PODS
end
kubectl wait --for condition=Ready --timeout 60s node/server1
kubectl --namespace kube-system rollout status deployment/coredns --timeout 60s >/dev/null
# As Flannel does it: an API server that has just come, on a node that knows no way to pods yet, answers them too.
iptables -t nat -A POSTROUTING --source 10.244.0.0/16 ! --destination 10.244.0.0/16 --jump MASQUERADE
";

/// Has a server pull Kubernetes' images from the registry at an address.
pub const PULLS: &str = "
mkdir -p /etc/containerd/certs.d/registry.k8s.io
printf '%s\\n' 'server = \"http://ADDRESS:5000\"' '[host.\"http://ADDRESS:5000\"]' >/etc/containerd/certs.d/registry.k8s.io/hosts.toml
";

/// Has a server be that registry.
pub const REGISTRY: &str = include_str!("somebody/registry.sh");

/// Has a further node be told how to join the control plane, in the last line.
pub const INVITES: &str = "
key=$(kubeadm init phase upload-certs --upload-certs | tail -n 1)
kubeadm token create --print-join-command --certificate-key $key
";

/// The same for a worker.
pub const INVITES_WORKER: &str = "kubeadm token create --print-join-command\n";

/// A load balancer as kubeadm's guide has it, with health checks.
const BALANCES: &str = "
cat >/etc/haproxy/haproxy.cfg <<'end'
defaults
  mode tcp
  timeout connect 2s
  timeout check 5s
  timeout client 1h
  timeout server 1h
listen api
  bind :8443
  option httpchk GET /readyz
  default-server check check-ssl verify none inter 1s fall 3 rise 1 on-marked-down shutdown-sessions
SERVERS
end
systemctl restart haproxy
";

/// The same before all control-plane nodes of a plan.
pub fn balances(plan: &Plan) -> String {
    let servers = plan.control_plane();
    let servers =
        servers.map(|server| format!("  server {} {}:6443\n", server.name, server.address));
    BALANCES.replace("SERVERS\n", &servers.collect::<String>())
}

/// An etcd of one member on a server of its own, by kubeadm's certificates. What API servers show it is packed in the last line.
pub const KEEPS_DATA: &str = "
mkdir -p /etc/kubernetes
cd /etc/kubernetes
printf '%s\\n' 'apiVersion: kubeadm.k8s.io/v1beta4' 'kind: ClusterConfiguration' 'kubernetesVersion: VERSION' >etcd.yaml
for one in etcd-ca etcd-server apiserver-etcd-client; do kubeadm init phase certs $one --config etcd.yaml >/dev/null; done
mount -t tmpfs tmpfs /mnt
systemd-run --quiet --unit etcd --working-directory /etc/kubernetes/pki/etcd etcd --data-dir /mnt/etcd --client-cert-auth \\
    --listen-client-urls https://ADDRESS:2379 --advertise-client-urls https://ADDRESS:2379 \\
    --trusted-ca-file ca.crt --cert-file server.crt --key-file server.key
tar -czf - pki/etcd/ca.crt pki/apiserver-etcd-client.* | base64 --wrap 0
";

/// What kubeadm is told of it.
pub const EXTERNAL_ETCD: &str = "etcd:
  external:
    endpoints: [https://ADDRESS:2379]
    caFile: /etc/kubernetes/pki/etcd/ca.crt
    certFile: /etc/kubernetes/pki/apiserver-etcd-client.crt
    keyFile: /etc/kubernetes/pki/apiserver-etcd-client.key
";

/// What the cluster calls its endpoint.
pub const NAMED: &str = "api.rack.example";

/// A script for a server of somebody's cluster, with what it needs to know.
pub fn somebodys(script: &str, plan: &Plan, node: &NodePlan) -> String {
    script
        .replace("NAME", &format!("server{}", node.number))
        .replace("ADDRESS", &node.address.to_string())
        .replace("GATEWAY", &plan.network.gateway.to_string())
        .replace("KUBEADM", include_str!("somebody/kubeadm.yaml"))
        .replace("PODS", include_str!("somebody/pod-network.yaml"))
        .replace("VERSION", &plan.kubernetes.tag())
}

/// A script for the first server of such a cluster, which is told of this control plane endpoint. Without one all is as a tutorial has it: kube-proxy
/// works by iptables.
pub fn begins(plan: &Plan, node: &NodePlan, endpoint: &str) -> String {
    let known = format!("echo 'ADDRESS {NAMED}' >>/etc/hosts\n");
    if endpoint.is_empty() {
        let script = format!("{SOMEBODYS}{known}{PULLS}{REGISTRY}{BEGINS}");
        return somebodys(&script, plan, node).replace("mode: nftables\n", "");
    }
    let script = format!("{SOMEBODYS}{known}{BEGINS}");
    with_endpoint(&somebodys(&script, plan, node), endpoint)
}

/// Has kubeadm be told of a control plane endpoint.
pub fn with_endpoint(script: &str, endpoint: &str) -> String {
    let networking = "networking:\n";
    script.replace(networking, &format!("{endpoint}{networking}"))
}

/// A key for Secrets, where Kubernetes' guide has it ("Encrypting Confidential Data at Rest"). What is not encrypted by it cannot be read.
const KEY: &str = "
mkdir -p /etc/kubernetes/enc
cat >/etc/kubernetes/enc/enc.yaml <<end
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - secretbox: {keys: [{name: own, secret: $(head -c 32 /dev/urandom | base64)}]}
end
";

/// Has kubeadm be told of that key, of another domain, and of less patience with nodes.
pub fn hardened(script: &str) -> String {
    let more = [
        (
            "  extraArgs:\n",
            "  - {name: encryption-provider-config, value: /etc/kubernetes/enc/enc.yaml}\n",
        ),
        (
            "  extraVolumes:\n",
            "  - {name: enc, hostPath: /etc/kubernetes/enc, mountPath: /etc/kubernetes/enc, pathType: DirectoryOrCreate}\n",
        ),
        ("networking:\n", "  dnsDomain: rack.example\n"),
        (
            "kind: ClusterConfiguration\n",
            "controllerManager: {extraArgs: [{name: node-monitor-grace-period, value: 30s}]}\n",
        ),
    ];
    let script = [KEY, script].concat();
    more.iter().fold(script, |script, (line, more)| {
        script.replace(line, &format!("{line}{more}"))
    })
}
