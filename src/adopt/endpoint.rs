//! Identifies the control plane endpoint of an existing cluster.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use super::Cluster;
use super::members::Member;
use crate::config::EndpointName;

/// The control plane endpoint.
pub(super) struct ControlPlaneEndpoint {
    pub(super) address: Ipv4Addr,
    /// Whether the address is a control-plane node's own.
    pub(super) own: bool,
    /// The endpoint as kubeadm's configuration names it.
    pub(super) name: EndpointName,
}

impl Cluster {
    /// True if the inspected node has this address.
    fn has(&self, address: Ipv4Addr) -> bool {
        let mut own = self.addresses.iter();
        own.any(|one| one.split('/').next() == Some(&*address.to_string()))
    }

    /// Reports an endpoint that is a virtual address on the inspected node. New nodes would lack the service that holds
    /// it.
    pub(super) fn virtual_address(&self, place: &ControlPlaneEndpoint) -> Option<String> {
        (!place.own && self.has(place.address)).then(|| {
            format!(
                "the service that holds the control plane endpoint {}, such as kube-vip or keepalived",
                place.address
            )
        })
    }

    /// The names in the API server certificate that new nodes would lack. `kubeadm init phase certs` does not record
    /// its arguments.
    pub(super) fn unrecorded_sans(
        &self,
        members: &[Member],
        place: Option<&ControlPlaneEndpoint>,
    ) -> Option<String> {
        let told = self.configuration["apiServer"]["certSANs"].as_array();
        let services = self.text("/networking/serviceSubnet").unwrap_or_default();
        let services = services
            .split(',')
            .filter_map(|one| one.parse::<IpNet>().ok());
        let is_known = |name: &str| {
            let is_of = |member: &Member| member.name == name || name.parse() == Ok(member.address);
            let is_a_service = |address: IpAddr| services.clone().any(|all| all.contains(&address));
            name == "kubernetes"
                || name.starts_with("kubernetes.default")
                || name.parse().is_ok_and(is_a_service)
                || members.iter().any(is_of)
                || place.is_some_and(|place| place.name.host == name)
                || told.into_iter().flatten().any(|one| one == name)
        };
        let names = self.certified.iter().map(String::as_str);
        let names: Vec<_> = names.filter(|name| !is_known(name)).collect();
        (!names.is_empty()).then(|| {
            format!(
                "{} in their API server certificates (add the names to `network.extraSans`)",
                names.join(", ")
            )
        })
    }

    /// The control plane endpoint, or none if the cluster has no usable one.
    pub(super) fn place(
        &self,
        members: &[Member],
        beyond: &mut Vec<String>,
    ) -> Option<ControlPlaneEndpoint> {
        let control_plane = members.iter().filter(|member| member.control_plane);
        let control_plane: Vec<_> = control_plane.collect();
        let Some(endpoint) = self.text("/controlPlaneEndpoint") else {
            if control_plane.len() > 1 {
                beyond.push(
                    "it has several control-plane nodes but no `controlPlaneEndpoint` in the ConfigMap \
                     kubeadm-config; set it to the server in the kubeconfigs"
                        .to_owned(),
                );
            }
            return None;
        };
        let name: Option<EndpointName> = endpoint.parse().ok();
        let address = name
            .as_ref()
            .and_then(|name| name.host.parse().ok().or(self.endpoint));
        let (Some(name), Some(address)) = (name, address) else {
            beyond.push(format!(
                "its control plane endpoint is {endpoint}, which has no IPv4 address"
            ));
            return None;
        };
        // A node may resolve its own name differently from other nodes, and each may resolve the endpoint to itself,
        // bypassing a load balancer.
        let named = name.host.parse::<Ipv4Addr>().is_err();
        let alone = control_plane.len() == 1;
        let itself = address.is_loopback() || (named && !alone && self.has(address));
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
        if owner.is_none() && itself {
            beyond.push(format!(
                "its control plane endpoint {endpoint} resolves to the inspected node itself; pass another \
                 control-plane node with `--ssh` to find its real address"
            ));
            return None;
        }
        Some(ControlPlaneEndpoint {
            address: owner.map_or(address, |owner| owner.address),
            own: owner.is_some(),
            name,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unrecorded_sans_exclude_kubeadm_defaults() {
        let names = "kubernetes kubernetes.default.svc.cluster.local 10.96.0.1 server1 192.0.2.11 told.example vpn.example 203.0.113.7";
        let cluster = Cluster {
            configuration: json!({ "apiServer": { "certSANs": ["told.example"] }, "networking": { "serviceSubnet": "10.96.0.0/12" } }),
            certified: names.split(' ').map(str::to_owned).collect(),
            ..Cluster::default()
        };
        let member = Member {
            name: "server1".to_owned(),
            address: Ipv4Addr::new(192, 0, 2, 11),
            control_plane: true,
        };
        let said = cluster.unrecorded_sans(&[member], None).unwrap();
        assert!(said.starts_with("203.0.113.7, vpn.example in "), "{said}");
    }

    #[test]
    fn an_endpoint_that_a_node_holds_is_no_load_balancer_of_its_own() {
        let cluster = Cluster {
            addresses: vec!["192.0.2.11/24".to_owned(), "192.0.2.10/32".to_owned()],
            ..Cluster::default()
        };
        for (last, own, held) in [(9, false, false), (10, false, true), (11, true, false)] {
            let (address, name) = (Ipv4Addr::new(192, 0, 2, last), "api:6443".parse().unwrap());
            let said = cluster.virtual_address(&ControlPlaneEndpoint { address, own, name });
            assert_eq!(said.is_some(), held, "{address}");
        }
    }
}
