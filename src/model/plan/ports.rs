//! The ports on which nodes must reach each other, from Kubernetes' "Ports and Protocols" reference.

use super::{NodePlan, NodeRole, Plan};
use crate::config::layout::API_PORT;
use crate::config::layout::{ETCD_PEER_PORT, ETCD_PORT};

/// The kubelet API, which API servers use for logs, exec and metrics.
const KUBELET: u16 = 10250;

impl Plan {
    /// Returns the TCP ports on which `from` must reach `to`.
    pub fn ports_between(&self, from: &NodePlan, to: &NodePlan) -> Vec<u16> {
        let own = |port| match port {
            API_PORT => self.layout.api_port,
            port => port,
        };
        from.asks(to).map(own).collect()
    }
}

impl NodePlan {
    /// Returns the TCP ports on which this node must reach `to`, if the API has its default port. kubeadm on a joining
    /// node contacts every etcd member.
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
