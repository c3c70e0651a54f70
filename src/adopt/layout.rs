//! A cluster's API port, directories, image repository and address ranges.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;
use regent_model::config::layout::{API_PORT, CERTIFICATES_DIR, DNS_DOMAIN, ETCD_DATA_DIR};
use serde_json::{Map, Value, json};

use super::limits::Limit;
use super::members::Member;
use super::{Cluster, static_pods};

/// kubeadm's default `imageRepository`.
const REPOSITORY: &str = "registry.k8s.io";

/// Whether kubeadm's comma-separated ranges include an IPv4 range.
pub(super) fn has_ipv4(ranges: &str) -> bool {
    let mut ranges = ranges.split(',');
    ranges.any(|range| range.trim().parse::<Ipv4Net>().is_ok())
}

impl Cluster {
    /// The keys under `kubeadm` whose values are not kubeadm's defaults.
    pub(super) fn layout(&self) -> Map<String, Value> {
        let data = self.etcd_data_dirs().into_iter().next();
        let repository = self.text("/imageRepository").unwrap_or(REPOSITORY);
        let keys = [
            ("bindPort", json!(self.api_port()), json!(API_PORT)),
            (
                "certificatesDir",
                json!(self.certificates_dir()),
                json!(CERTIFICATES_DIR),
            ),
            (
                "etcdDataDir",
                json!(data.unwrap_or(ETCD_DATA_DIR)),
                json!(ETCD_DATA_DIR),
            ),
            (
                "imageRepository",
                json!(repository.trim_end_matches('/')),
                json!(REPOSITORY),
            ),
        ];
        let others = keys.into_iter().filter(|(_, value, usual)| value != usual);
        others
            .map(|(key, value, _)| (key.to_owned(), value))
            .collect()
    }

    /// `cluster.yaml` has one API port and one data directory for all nodes.
    pub(super) fn layout_limits(&self) -> Vec<Limit> {
        let ports = self.api_ports().into_iter().map(|port| port.to_string());
        let directories = self.etcd_data_dirs().into_iter().map(str::to_owned);
        let all = [
            ("API servers use different ports", Vec::from_iter(ports)),
            (
                "etcd members use different data directories",
                directories.collect(),
            ),
        ];
        let differing = all.into_iter().filter(|(_, values)| values.len() > 1);
        let limit = |(what, values): (&str, Vec<String>)| {
            Limit::read_only(
                format!("its {what}: {}", values.join(", ")),
                "use the same one on every control-plane node, move cluster.yaml away and run `regent adopt` again",
            )
        };
        differing.map(limit).collect()
    }

    fn api_ports(&self) -> BTreeSet<u16> {
        let servers = self.pods.iter().filter_map(static_pods::advertised);
        servers.map(|server| server.port()).collect()
    }

    pub(super) fn api_port(&self) -> u16 {
        self.api_ports().first().copied().unwrap_or(API_PORT)
    }

    pub(super) fn certificates_dir(&self) -> &str {
        let directory = self.text("/certificatesDir").unwrap_or(CERTIFICATES_DIR);
        directory.trim_end_matches('/')
    }

    /// The stacked members' data directories on their hosts. The static pods count, because a restore by hand moves the
    /// data without telling kubeadm.
    fn etcd_data_dirs(&self) -> BTreeSet<&str> {
        let pods = static_pods::of(&self.pods, "etcd");
        let mut all: Vec<_> = pods.filter_map(static_pods::etcd_data_dir).collect();
        if all.is_empty() {
            all.extend(self.text("/etcd/local/dataDir"));
        }
        all.iter().map(|it| it.trim_end_matches('/')).collect()
    }

    /// The `network` section.
    pub(super) fn network(&self, members: &[Member]) -> Value {
        let mut network = json!({ "cni": "none" });
        if let Some(subnet) = self.subnet(members) {
            network["cidr"] = json!(subnet);
        }
        for key in ["podSubnet", "serviceSubnet"] {
            if let Some(ranges) = self
                .text(&format!("/networking/{key}"))
                .filter(|it| has_ipv4(it))
            {
                network[key] = ranges
                    .split(',')
                    .map(canonical)
                    .collect::<Vec<_>>()
                    .join(",")
                    .into();
            }
        }
        let domain = self.text("/networking/dnsDomain");
        if let Some(domain) = domain.filter(|domain| *domain != DNS_DOMAIN) {
            network["dnsDomain"] = json!(domain);
        }
        if let Some(sans) = self.configuration.pointer("/apiServer/certSANs") {
            network["extraSans"] = sans.clone();
        }
        network
    }

    /// The inspected node's subnet. Clouds often assign a /32, which counts as a /24.
    fn subnet(&self, members: &[Member]) -> Option<Ipv4Net> {
        let address = self.inspected(members)?.address;
        let own = self.own_addresses().find(|own| own.addr() == address)?;
        let length = match own.prefix_len() {
            31.. => 24,
            length => length,
        };
        Some(Ipv4Net::new(address, length).ok()?.trunc())
    }
}

/// kubeadm accepts spaces around a range, and host bits in it.
fn canonical(range: &str) -> String {
    let range = range.trim();
    let parsed = range.parse::<ipnet::IpNet>();
    parsed.map_or_else(|_| range.to_owned(), |it| it.trunc().to_string())
}
