//! An etcd that is not kubeadm's, as kubeadm's configuration names it.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::Cluster;
use super::endpoint::ControlPlaneEndpoint;
use super::members::Member;
use crate::clients::etcd::Identity;
use crate::config::EtcdEndpoint;

impl Cluster {
    /// The section of an external etcd. It names no files: what API servers show that etcd stays on their nodes.
    pub(super) fn etcd(
        &self,
        members: &[Member],
        place: Option<&ControlPlaneEndpoint>,
        beyond: &mut Vec<String>,
    ) -> Option<Value> {
        let external = self.configuration.pointer("/etcd/external")?;
        if place.is_none_or(|place| place.own) {
            beyond.push("its etcd is external, and it has no load balancer".to_owned());
        }
        let nodes: Vec<_> = members
            .iter()
            .map(|one| (&*one.name, one.address))
            .collect();
        let endpoints = endpoints(external, &nodes, beyond);
        Some(json!({ "external": { "endpoints": endpoints } }))
    }
}

/// Where the members answer, given the section `etcd.external` of that configuration and the nodes with their addresses. What the file could not
/// say, or regent not look after, is added to `beyond`.
fn endpoints(
    external: &Value,
    nodes: &[(&str, Ipv4Addr)],
    beyond: &mut Vec<String>,
) -> Vec<EtcdEndpoint> {
    // There regent reads them, and puts them on a node that joins.
    for (key, usual) in ["caFile", "certFile", "keyFile"]
        .into_iter()
        .zip(Identity::FILES)
    {
        if external[key] != usual {
            beyond.push(format!(
                "the {key} of its external etcd is {}, not {usual}",
                external[key]
            ));
        }
    }
    let mut endpoints = Vec::new();
    for named in external["endpoints"].as_array().into_iter().flatten() {
        let Some(Ok(endpoint)) = named.as_str().map(str::parse::<EtcdEndpoint>) else {
            beyond.push(format!(
                "the endpoint {named} of its external etcd is not of the form `https://ADDRESS:PORT`"
            ));
            continue;
        };
        // A node that leaves is reset, and such a member may have its certificates and its static pod among kubeadm's.
        let address = *endpoint.0.ip();
        let mut nodes = nodes.iter();
        if let Some((node, _)) = nodes.find(|(_, own)| *own == address || address.is_loopback()) {
            beyond.push(format!(
                "its external etcd has a member on its node {node}, at {endpoint}"
            ));
        }
        endpoints.push(endpoint);
    }
    endpoints
}
