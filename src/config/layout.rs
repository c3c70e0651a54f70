//! Where nodes stand in their ranges. Validation makes sure of the room, the plan gives the addresses; each role has room
//! to grow without moving another.

/// The gateway's place in the nodes' network: the lab's side of the bridge.
pub const GATEWAY_HOST: u32 = 1;

/// The first place of a node of an external etcd in the nodes' network; there are 7 at most.
pub const FIRST_ETCD_HOST: u32 = 2;

/// The place of the control plane endpoint: a virtual IP, which one of the load balancers has.
pub const VIRTUAL_IP_HOST: u32 = 10;

/// The first load balancer's place in the nodes' network.
pub const FIRST_LOAD_BALANCER_HOST: u32 = 11;

/// The first control-plane node's place in the nodes' network.
pub const FIRST_CONTROL_PLANE_HOST: u32 = 21;

/// The first worker's place in the nodes' network.
pub const FIRST_WORKER_HOST: u32 = 31;

/// The first control-plane node's /24 in the pod range, counted from 0.
pub const FIRST_CONTROL_PLANE_SUBNET: u32 = 0;

/// The first worker's /24 in the pod range, counted from 0.
pub const FIRST_WORKER_SUBNET: u32 = 16;

/// The port of every API server, and of a control plane endpoint where nothing else is said.
pub const API_PORT: u16 = 6443;

/// The domain of Services' names, as kubeadm has it where nobody names another.
pub const DNS_DOMAIN: &str = "cluster.local";

/// etcd's port for clients.
pub(crate) const ETCD_PORT: u16 = 2379;

/// etcd's port for its peers.
pub(crate) const ETCD_PEER_PORT: u16 = 2380;

/// The CA certificate, client certificate and key with which an API server connects to etcd.
pub(crate) const ETCD_CLIENT_FILES: [&str; 3] = [
    "/etc/kubernetes/pki/etcd/ca.crt",
    "/etc/kubernetes/pki/apiserver-etcd-client.crt",
    "/etc/kubernetes/pki/apiserver-etcd-client.key",
];
