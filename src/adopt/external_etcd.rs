//! Describes an etcd that kubeadm does not run: on other machines, or as a service of the control-plane nodes.

use std::net::{Ipv4Addr, SocketAddrV4};

use regent_model::config::EtcdEndpoint;
use regent_model::config::layout::ETCD_PORT;
use regent_model::url;
use serde_json::{Value, json};

use super::limits::Limit;
use super::limits::Operation::{JoinControlPlane, RemoveControlPlane, RemoveWorker};
use super::members::Member;
use super::{Cluster, static_pods};

/// The keys of `etcd.external` that name files, and where regent copies those to a new node, below its certificates.
const CLIENT_FILES: [(&str, &str); 3] = [
    ("caFile", "etcd/ca.crt"),
    ("certFile", "apiserver-etcd-client.crt"),
    ("keyFile", "apiserver-etcd-client.key"),
];

impl Cluster {
    /// The `etcd` section of the file, unless etcd is stacked. It names no certificate files, which stay on the nodes.
    pub(super) fn etcd(&self, members: &[Member]) -> Option<Value> {
        let urls = self.etcd_urls()?;
        let mut endpoints: Vec<_> = self.etcd_addresses(&urls, members);
        if endpoints.is_empty() {
            // No name could be resolved. regent then judges etcd by the API servers' readiness.
            endpoints.push(SocketAddrV4::new(
                self.inspected(members)?.address,
                ETCD_PORT,
            ));
        }
        let endpoints: Vec<_> = endpoints.into_iter().map(EtcdEndpoint).collect();
        Some(json!({ "external": { "endpoints": endpoints } }))
    }

    /// The client URLs of an external etcd. Some installers skip kubeadm's etcd and set only the API server's flag.
    fn etcd_urls(&self) -> Option<Vec<&str>> {
        if let Some(urls) = self.configuration["etcd"]["external"]["endpoints"].as_array() {
            return Some(urls.iter().filter_map(Value::as_str).collect());
        }
        let mut pods =
            static_pods::of(&self.pods, "etcd").chain(static_pods::of(&self.files, "etcd"));
        let mut flags = static_pods::of(&self.files, "kube-apiserver").flat_map(static_pods::flags);
        let (_, urls) = flags.find(|(flag, _)| *flag == "etcd-servers")?;
        let is_stacked = pods.next().is_some() || urls == "https://127.0.0.1:2379";
        (!is_stacked).then(|| urls.split(',').collect())
    }

    /// Resolves the URLs. A loopback address stands for every control-plane node.
    fn etcd_addresses(&self, urls: &[&str], members: &[Member]) -> Vec<SocketAddrV4> {
        let mut all = Vec::new();
        for url in urls.iter().filter_map(|text| url::parse_server(text)) {
            let host = url::host(&url);
            let address = host.parse().ok().or(self.etcd_hosts.get(host).copied());
            let addresses: Vec<Ipv4Addr> = match address {
                Some(address) if Ipv4Addr::is_loopback(&address) => {
                    let servers = members.iter().filter(|member| member.control_plane);
                    servers.map(|member| member.address).collect()
                }
                address => address.into_iter().collect(),
            };
            for address in addresses {
                let member = SocketAddrV4::new(address, url.port().unwrap_or(ETCD_PORT));
                if !all.contains(&member) {
                    all.push(member);
                }
            }
        }
        all
    }

    pub(super) fn etcd_limits(&self, members: &[Member]) -> Vec<Limit> {
        let Some(urls) = self.etcd_urls() else {
            return Vec::new();
        };
        let addresses = self.etcd_addresses(&urls, members);
        let has_member = |node: &&Member| addresses.iter().any(|at| *at.ip() == node.address);
        // Removing a node resets it, which could delete such a member's certificates and static pod.
        if let Some(node) = members.iter().find(has_member) {
            let mut operations = vec![JoinControlPlane, RemoveControlPlane];
            if members
                .iter()
                .filter(has_member)
                .any(|it| !it.control_plane)
            {
                operations.push(RemoveWorker);
            }
            return vec![Limit::new(
                &operations,
                format!(
                    "etcd runs on {} outside kubeadm, and regent does not manage its members",
                    node.name
                ),
                "use the tool that installed etcd, such as Kubespray; then move cluster.yaml away and run `regent adopt` again",
            )];
        }
        let external = &self.configuration["etcd"]["external"];
        let directory = self.certificates_dir();
        let is_usual = |(key, file): &(&str, &str)| external[*key] == format!("{directory}/{file}");
        let files = CLIENT_FILES.map(|(_, file)| file).join(", ");
        let limit = (!CLIENT_FILES.iter().all(is_usual)).then(|| {
            Limit::new(
                &[JoinControlPlane],
                "the API servers' client certificate for etcd is not where regent copies it for new nodes",
                format!("copy it to {files} in {directory}, and name those under `etcd.external` in the ConfigMap kubeadm-config"),
            )
        });
        limit.into_iter().collect()
    }
}
