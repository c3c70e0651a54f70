//! Finds the addresses behind a port of a Service.

use std::net::{Ipv4Addr, SocketAddrV4};

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::api::Api;

use super::{Kubernetes, KubernetesError, failed};

/// The destination of connections to one port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backends {
    /// A cluster IP, which kube-proxy serves on every node.
    ClusterIp(SocketAddrV4),
    /// The ready endpoints of a headless Service, each with the name of its Node.
    Endpoints(Vec<(SocketAddrV4, Option<String>)>),
    /// There is no destination, for this reason.
    Missing(String),
}

impl Kubernetes {
    /// Looks up a port, by number or name, of the Service `NAMESPACE/NAME`. `None` means its only TCP port.
    pub async fn backends(
        &self,
        service: &str,
        port: Option<&str>,
    ) -> Result<Backends, KubernetesError> {
        let (namespace, name) = service.split_once('/').unwrap_or(("default", service));
        let missing = |why: &str| Ok(Backends::Missing(format!("Service {service} {why}")));
        let api: Api<Service> = self.api(namespace);
        let found = api.get_opt(name).await.map_err(failed("read a Service"))?;
        let Some(spec) = found.and_then(|found| found.spec) else {
            return missing("does not exist");
        };
        if spec.type_.as_deref() == Some("ExternalName") {
            return missing("is an ExternalName, which has no address in the cluster");
        }
        let port = match select(spec.ports.as_deref().unwrap_or_default(), port) {
            Ok(port) => port,
            Err(why) => return missing(&why),
        };
        let mut addresses = spec.cluster_ips.iter().flatten();
        if let Some(address) = addresses.find_map(|it| socket(it, port.port)) {
            return Ok(Backends::ClusterIp(address));
        }
        let slices = self.slices(namespace, name).await?;
        let ready: Vec<_> = slices.iter().flat_map(|it| ready(it, port)).collect();
        match ready.is_empty() {
            true => missing("has no ready endpoint"),
            false => Ok(Backends::Endpoints(ready)),
        }
    }

    /// Whether a Service has a ready endpoint for any port.
    pub async fn has_endpoint(&self, namespace: &str, name: &str) -> Result<bool, KubernetesError> {
        let slices = self.slices(namespace, name).await?;
        Ok(slices.iter().flat_map(|it| &it.endpoints).any(is_ready))
    }

    async fn slices(
        &self,
        namespace: &str,
        service: &str,
    ) -> Result<Vec<EndpointSlice>, KubernetesError> {
        let selector = format!("kubernetes.io/service-name={service}");
        self.list(self.api(namespace), &selector, "list EndpointSlices")
            .await
    }
}

fn select<'a>(ports: &'a [ServicePort], wanted: Option<&str>) -> Result<&'a ServicePort, String> {
    let is_tcp = |port: &&ServicePort| port.protocol.as_deref().is_none_or(|it| it == "TCP");
    let is_wanted = |port: &&ServicePort| {
        wanted.is_none_or(|it| port.name.as_deref() == Some(it) || port.port.to_string() == it)
    };
    let matching: Vec<_> = ports.iter().filter(is_tcp).filter(is_wanted).collect();
    match (&matching[..], wanted) {
        ([port], _) => Ok(port),
        ([], None) => Err("has no TCP port".to_owned()),
        (_, None) => Err("has several TCP ports; select one with `port`".to_owned()),
        (_, Some(wanted)) => Err(format!("has no TCP port {wanted}")),
    }
}

fn ready(slice: &EndpointSlice, port: &ServicePort) -> Vec<(SocketAddrV4, Option<String>)> {
    let name = |name: &Option<String>| name.clone().unwrap_or_default();
    let mut ports = slice.ports.iter().flatten();
    let target = ports.find(|it| name(&it.name) == name(&port.name));
    let endpoints = slice.endpoints.iter().filter_map(|endpoint| {
        let address = socket(endpoint.addresses.first()?, target?.port?)?;
        is_ready(endpoint).then(|| (address, endpoint.node_name.clone()))
    });
    endpoints.collect()
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|it| it.ready) != Some(false)
}

fn socket(address: &str, port: i32) -> Option<SocketAddrV4> {
    let address: Ipv4Addr = address.parse().ok()?;
    Some(SocketAddrV4::new(address, port.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_port_is_selected_by_number_or_name_among_the_tcp_ports() {
        let ports: Vec<ServicePort> = from_value(json!([
            {"name": "dns", "port": 53, "protocol": "UDP"},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
            {"name": "metrics", "port": 9153},
        ]))
        .unwrap();
        assert_eq!(select(&ports, Some("53")), Ok(&ports[1]));
        assert_eq!(select(&ports, Some("metrics")), Ok(&ports[2]));
        assert_eq!(select(&ports[..2], None), Ok(&ports[1]));
        assert!(select(&ports, None).unwrap_err().contains("several"));
        assert!(select(&ports, Some("dns")).unwrap_err().contains("no TCP"));
    }

    #[test]
    fn a_headless_service_leads_to_the_target_port_of_ready_pods() {
        let slice: EndpointSlice = from_value(json!({
            "addressType": "IPv4",
            "ports": [{"name": "other", "port": 1}, {"name": "web", "port": 8080}],
            "endpoints": [
                {"addresses": ["10.244.16.2"], "nodeName": "w1", "conditions": {"ready": false}},
                {"addresses": ["10.244.17.2"], "nodeName": "w2"},
            ],
        }))
        .unwrap();
        let port = from_value(json!({"name": "web", "port": 80})).unwrap();
        let expected = ("10.244.17.2:8080".parse().unwrap(), Some("w2".to_owned()));
        assert_eq!(ready(&slice, &port), [expected]);
    }
}
