//! The address layout of nodes, and well-known ports, paths and names. Validation checks that the ranges have room, and
//! the plan assigns the addresses. Each role can grow without moving another.

/// The gateway's offset in the node network: the lab's side of the bridge.
pub const GATEWAY_HOST: u32 = 1;

/// The offset of the first of at most 7 external etcd nodes.
pub const FIRST_ETCD_HOST: u32 = 2;

/// The offset of the control plane endpoint, a virtual IP that one load balancer holds.
pub const VIRTUAL_IP_HOST: u32 = 10;

/// The offset of the first load balancer.
pub const FIRST_LOAD_BALANCER_HOST: u32 = 11;

/// The first and last offset of the default addresses for Services of type LoadBalancer. No node can get one of them.
pub(crate) const SERVICE_HOSTS: [u32; 2] = [13, 20];

/// The offset of the first control-plane node.
pub const FIRST_CONTROL_PLANE_HOST: u32 = 21;

/// The offset of the first worker.
pub const FIRST_WORKER_HOST: u32 = 31;

/// The first control-plane node's /24 in the pod range, counted from 0.
pub const FIRST_CONTROL_PLANE_SUBNET: u32 = 0;

/// The first worker's /24 in the pod range, counted from 0.
pub const FIRST_WORKER_SUBNET: u32 = 16;

/// The programs of the control plane, apart from etcd. Their images and static pods have the same names.
pub const CONTROL_PLANE_PROGRAMS: [&str; 3] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];

/// kubeadm's default port of the API servers and of the control plane endpoint.
pub const API_PORT: u16 = 6443;

/// kubeadm's default directory of certificates and keys.
pub const CERTIFICATES_DIR: &str = "/etc/kubernetes/pki";

/// kubeadm's default directory of etcd's data.
pub const ETCD_DATA_DIR: &str = "/var/lib/etcd";

/// kubeadm's default DNS domain.
pub const DNS_DOMAIN: &str = "cluster.local";

/// etcd's port for clients.
pub const ETCD_PORT: u16 = 2379;

/// etcd's port for its peers.
pub const ETCD_PEER_PORT: u16 = 2380;

/// The default paths of the CA certificate, client certificate and key with which an API server connects to etcd.
pub const ETCD_CLIENT_FILES: [&str; 3] = [
    "/etc/kubernetes/pki/etcd/ca.crt",
    "/etc/kubernetes/pki/apiserver-etcd-client.crt",
    "/etc/kubernetes/pki/apiserver-etcd-client.key",
];

/// The directory of the tools that regent brings to a host node, such as etcdctl and haproxy.
pub const TOOLS_DIR: &str = "/opt/regent/bin";

/// `PATH` for units that need regent's own nft or curl. A server's may be too old.
pub const TOOLS_FIRST_PATH: &str =
    "/opt/regent/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// `PATH` for regent's other units on a server: systemd's default, and then [`TOOLS_DIR`].
pub const SERVICE_PATH: &str =
    "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/regent/bin";

/// The copy of the cluster's record on a control-plane node's server. Its third line is the lab's record.
pub const CLUSTER_RECORD: &str = "/var/lib/regent/cluster-record";
