//! Identifies the control plane endpoint of an existing cluster.

use std::net::Ipv4Addr;

use regent_clients::kubernetes::is_loopback;
use regent_model::config::EndpointName;

use super::Cluster;
use super::members::Member;

/// The control plane endpoint.
pub(super) struct ControlPlaneEndpoint {
    pub(super) address: Ipv4Addr,
    /// Whether the address is a control-plane node's own.
    pub(super) own: bool,
    /// The endpoint as kubeadm's configuration names it, if regent can connect by that name and port.
    pub(super) name: Option<EndpointName>,
}

impl Cluster {
    /// Whether kube-vip runs, as a static pod or a DaemonSet.
    pub(super) fn has_kube_vip(&self) -> bool {
        let pods = self.static_pods.iter().map(|(_, pod)| pod.as_str());
        let daemons = self.daemons.iter();
        let daemons = daemons.filter_map(|one| one["metadata"]["name"].as_str());
        pods.chain(daemons).any(|name| name.starts_with("kube-vip"))
    }

    /// Whether the inspected node holds this address as a virtual IP, as kube-vip and keepalived do.
    fn holds_virtual_ip(&self, address: Ipv4Addr, members: &[Member]) -> bool {
        let mut own = self.own_addresses().filter(|own| own.addr() == address);
        let is_virtual = own.any(|own| own.prefix_len() == 32 || self.has_kube_vip());
        is_virtual && members.iter().all(|member| member.address != address)
    }

    /// The control plane endpoint. If the cluster has none, or its address cannot be found, the inspected node stands in
    /// for it; `notes` says so where that is a guess.
    pub(super) fn place(
        &self,
        members: &[Member],
        inspected: &Member,
        notes: &mut Vec<String>,
    ) -> ControlPlaneEndpoint {
        let stand_in = |name| ControlPlaneEndpoint {
            address: inspected.address,
            own: true,
            name,
        };
        let Some(name) = self.configured_endpoint() else {
            return stand_in(None);
        };
        match self.endpoint_address(&name, members) {
            Some((address, own)) => ControlPlaneEndpoint {
                address,
                own,
                name: Some(name),
            },
            None => {
                notes.push(format!(
                    "The control plane endpoint {name} resolves to {} itself, or to no IPv4 address. If a load balancer \
                     serves it, move this file away and run `regent adopt --ssh` on another control-plane node.",
                    inspected.name
                ));
                stand_in(Some(name).filter(|name| name.port == self.api_port()))
            }
        }
    }

    /// `controlPlaneEndpoint`, unless each node has its own. kubeadm completes it with the API servers' port.
    fn configured_endpoint(&self) -> Option<EndpointName> {
        let text = self.text("/controlPlaneEndpoint");
        let text = text.filter(|text| !is_loopback(text))?;
        let mut name: EndpointName = text.parse().ok()?;
        if !text.contains(':') {
            name.port = self.api_port();
        }
        Some(name)
    }

    /// The endpoint's address, and whether it is a control-plane node's own.
    fn endpoint_address(
        &self,
        name: &EndpointName,
        members: &[Member],
    ) -> Option<(Ipv4Addr, bool)> {
        let address = name.host.parse().ok().or(self.endpoint)?;
        let control_plane = members.iter().filter(|member| member.control_plane);
        let control_plane: Vec<_> = control_plane.collect();
        // A node may resolve its own name differently from other nodes, and each may resolve the endpoint to itself,
        // bypassing a load balancer.
        let named = name.host.parse::<Ipv4Addr>().is_err();
        let alone = control_plane.len() == 1;
        let is_here = self.own_addresses().any(|own| own.addr() == address)
            && !self.holds_virtual_ip(address, members);
        let itself = address.is_loopback() || (named && !alone && is_here);
        let first = |name: &str| name.split('.').next().map(str::to_owned);
        let mut members = control_plane.iter();
        let owner = members.find(|member| !itself && member.address == address);
        // On a node with several networks, the name may resolve to another address than the API server's.
        let owner = owner.or_else(|| {
            control_plane.iter().find(|member| {
                let named = alone || first(&member.name) == first(&name.host);
                member.name == name.host || (itself && named)
            })
        });
        match owner {
            Some(owner) => Some((owner.address, true)),
            None => (!itself).then_some((address, false)),
        }
    }
}
