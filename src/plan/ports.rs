//! Who asks whom, and on which port: Kubernetes' reference "Ports and Protocols" as a function.

use super::{NodePlan, NodeRole};
use crate::config::layout::API_PORT;
use crate::config::layout::{ETCD_PEER_PORT, ETCD_PORT};

/// kubelet: logs, exec, metrics, asked by the API servers.
const KUBELET: u16 = 10250;

impl NodePlan {
    /// The TCP ports on which it has to reach another node. kubeadm on a joining node speaks to every member of etcd.
    pub fn asks(&self, to: &Self) -> impl Iterator<Item = u16> {
        use NodeRole::{ControlPlane, LoadBalancer, Worker};
        let api = matches!(
            (self.role, to.role),
            (LoadBalancer | ControlPlane | Worker, ControlPlane)
                | (ControlPlane | Worker, LoadBalancer)
        );
        let peers = self.has_member() && to.has_member();
        let etcd = peers || (self.role == ControlPlane && to.has_member());
        let kubelet = matches!((self.role, to.role), (ControlPlane, ControlPlane | Worker));
        let ports = [
            (api, API_PORT),
            (etcd, ETCD_PORT),
            (peers, ETCD_PEER_PORT),
            (kubelet, KUBELET),
        ];
        ports
            .into_iter()
            .filter_map(|(needed, port)| needed.then_some(port))
    }
}
