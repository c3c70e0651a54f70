//! Describes the external etcd in kubeadm's configuration.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::Cluster;
use super::endpoint::ControlPlaneEndpoint;
use super::members::Member;
use crate::clients::etcd::Identity;
use crate::config::EtcdEndpoint;

impl Cluster {
    /// The `etcd` section of the file. It names no certificate files, which stay on the control-plane nodes.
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

/// The endpoints in `external`, which is `etcd.external` of kubeadm's configuration. Unsupported settings are added to
/// `beyond`.
fn endpoints(
    external: &Value,
    nodes: &[(&str, Ipv4Addr)],
    beyond: &mut Vec<String>,
) -> Vec<EtcdEndpoint> {
    // regent reads the files at these paths, and copies them to joining nodes.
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
        // Removing a node resets it, which could delete such a member's certificates and static pod.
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
