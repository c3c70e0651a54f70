//! The `cluster.yaml` of a cluster that somebody else has made.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use serde_json::{Map, Value, json};

use super::{AdoptError, Cluster, external_etcd, static_pods};
use crate::name::{ClusterName, NodeName};
use crate::plan::CONTROL_PLANE;
use crate::spec::layout::API_PORT;
use crate::spec::{EndpointName, MachineAddress, is_settled};
use crate::yaml;

/// What the file says of a cluster of one control-plane node.
const HIGHLY_AVAILABLE: &str = "\
# To make it highly available, name servers for two further control-plane nodes and a free address of the network, take `endpoint: none`
# out, and call `regent up`:
#
#   controlPlane:
#     machines: [root@ADDRESS, root@ADDRESS]
#   loadBalancer: {on: controlPlane, address: FREE-ADDRESS, tuning: kubeadm-docs}
#
# A name by which clients know the cluster can lead to that address when API servers have it: `extraSans: [NAME]` below `network`.
";

/// What the file says of a cluster of several, of which everybody knows one.
const BEHIND_ONE: &str = "\
# Everybody knows one node's own address, and without that node nobody finds the other API servers. To give them a load balancer that is there already,
# take `endpoint: none` out, write this in the place of what stands below `loadBalancer`, and call `regent up`:
#
#   loadBalancer: {external: ADDRESS, tuning: kubeadm-docs}
#
# Or have two servers become load balancers, which take a free address of the network:
#
#   loadBalancer: {machines: [root@ADDRESS, root@ADDRESS], address: FREE-ADDRESS, tuning: kubeadm-docs}
#
# Where `machines: [root@ADDRESS]` below `controlPlane` names servers for further control-plane nodes, `on: controlPlane` in the place of `machines` has these
# be the load balancers.
";

/// What the file says of a cluster that has a load balancer.
const FURTHER_NODES: &str = "\
# Further control-plane nodes join with `regent up` when the file names servers for them, `machines: [root@ADDRESS]` below `controlPlane`;
# the load balancer has to lead to them too. Who is taken out of `adopted` leaves.
";

/// A Node as the file has it.
struct Member {
    name: String,
    address: Ipv4Addr,
    control_plane: bool,
}

/// kubeadm's defaults, which the file cannot change: place in its configuration, value, what it is.
const SETTLED: [(&str, &str, &str); 4] = [
    (
        "/apiVersion",
        "kubeadm.k8s.io/v1beta4",
        "the format of kubeadm's configuration, which `kubeadm config migrate` renews,",
    ),
    ("/networking/dnsDomain", "cluster.local", "the DNS domain"),
    (
        "/certificatesDir",
        "/etc/kubernetes/pki",
        "the directory of certificates",
    ),
    (
        "/etcd/local/dataDir",
        "/var/lib/etcd",
        "the directory of etcd's data",
    ),
];

/// The sections of components in kubeadm's configuration, by their keys in the file, and their programs.
const COMPONENTS: [(&str, &str, &str); 4] = [
    ("apiServer", "/apiServer/extraArgs", "kube-apiserver"),
    (
        "controllerManager",
        "/controllerManager/extraArgs",
        "kube-controller-manager",
    ),
    ("scheduler", "/scheduler/extraArgs", "kube-scheduler"),
    ("etcd", "/etcd/local/extraArgs", "etcd"),
];

/// The control plane endpoint.
struct Place {
    address: Ipv4Addr,
    /// Whether that is a control-plane node's own.
    own: bool,
    /// What the cluster calls it.
    name: EndpointName,
}

impl Cluster {
    /// Writes the file that describes it; `through` is the machine that was looked at, whose user all others have.
    ///
    /// # Errors
    /// When the file has no words for something.
    pub fn describe(
        &self,
        through: &MachineAddress,
        name: Option<&ClusterName>,
    ) -> Result<String, AdoptError> {
        let mut beyond = Vec::new();
        let members = self.members(&mut beyond);
        self.settled(&mut beyond);
        let place = self.place(&members, &mut beyond);
        let network = self.network(through, &members, &mut beyond);
        let flags = self.flags(&mut beyond);
        let etcd = self.etcd(&members, place.as_ref(), &mut beyond);
        let own = self.text("/clusterName").unwrap_or("kubernetes");
        let name = name.map_or(own, ClusterName::as_str);
        if name.parse::<ClusterName>().is_err() {
            beyond.push(format!(
                "it is called {name}, and `--name` gives it a shorter name here, of letters, digits and `-`"
            ));
        }
        if !beyond.is_empty() {
            return Err(AdoptError::Beyond(beyond));
        }
        let adopted = |control_plane: bool| -> Map<String, Value> {
            let members = members.iter();
            let members = members.filter(|member| member.control_plane == control_plane);
            let user = || through.user.clone();
            let machines = members.map(|member| {
                let (user, address) = (user(), member.address);
                (member.name.clone(), json!(MachineAddress { user, address }))
            });
            machines.collect()
        };
        let workers = match adopted(false) {
            none if none.is_empty() => json!({ "count": 0 }),
            some => json!({ "adopted": some }),
        };
        let mut control_plane = json!({ "adopted": adopted(true) });
        // Its components have the stock timers.
        let mut load_balancer = json!({ "tuning": "kubeadm-docs" });
        let then = match &place {
            Some(Place {
                address,
                own: false,
                ..
            }) => {
                load_balancer["external"] = json!(address);
                FURTHER_NODES
            }
            own => {
                control_plane["endpoint"] = json!("none");
                let several = members.iter().filter(|member| member.control_plane).count() > 1;
                match own.as_ref().filter(|_| several) {
                    Some(Place { address, .. }) => {
                        load_balancer["address"] = json!(address);
                        BEHIND_ONE
                    }
                    None => HIGHLY_AVAILABLE,
                }
            }
        };
        if let Some(Place { address, name, .. }) = &place
            && name.to_string() != SocketAddrV4::new(*address, API_PORT).to_string()
        {
            load_balancer["name"] = json!(name);
        }
        let version = self.text("/kubernetesVersion").unwrap_or_default();
        let mut sections = vec![
            ("apiVersion", json!("regent/v1")),
            ("name", json!(name)),
            ("kubernetes", json!(version.trim_start_matches('v'))),
            ("controlPlane", control_plane),
            ("workers", workers),
            ("network", network),
            ("loadBalancer", load_balancer),
        ];
        sections.extend(etcd.map(|etcd| ("etcd", etcd)));
        if !flags.is_empty() {
            sections.push(("kubeadm", json!({ "extraArgs": flags })));
        }
        let mut file = self.about(through, then);
        for (key, value) in sections {
            file += &yaml::to_string(&BTreeMap::from([(key, value)]))?;
        }
        Ok(file)
    }

    /// What kubeadm's configuration says at a place, if it says something.
    fn text(&self, place: &str) -> Option<&str> {
        let text = self.configuration.pointer(place)?.as_str()?;
        (!text.is_empty()).then_some(text)
    }

    /// Names what is otherwise than the file can say.
    fn settled(&self, beyond: &mut Vec<String>) {
        for (place, usual, what) in SETTLED {
            if let Some(other) = self.text(place).filter(|value| *value != usual) {
                beyond.push(format!("{what} is {other}"));
            }
        }
        for (node, place) in static_pods::data_elsewhere(&self.pods) {
            beyond.push(format!("the directory of etcd's data on {node} is {place}"));
        }
    }

    /// The section of an external etcd. It names no files: what API servers show that etcd stays on their nodes.
    fn etcd(
        &self,
        members: &[Member],
        place: Option<&Place>,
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
        let endpoints = external_etcd::endpoints(external, &nodes, beyond);
        Some(json!({ "external": { "endpoints": endpoints } }))
    }

    /// Where the control plane endpoint is; none where nobody has named one.
    fn place(&self, members: &[Member], beyond: &mut Vec<String>) -> Option<Place> {
        let control_plane = members.iter().filter(|member| member.control_plane);
        let control_plane: Vec<_> = control_plane.collect();
        let Some(endpoint) = self.text("/controlPlaneEndpoint") else {
            if control_plane.len() > 1 {
                beyond.push(
                    "it has several control-plane nodes, and its ConfigMap kubeadm-config no `controlPlaneEndpoint`: write there what kubeconfigs name"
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
        // A machine may know its own name by another address than others do, and each may be led to itself, past a load balancer.
        let own = |one: &String| one.split('/').next() == Some(&*address.to_string());
        let named = name.host.parse::<Ipv4Addr>().is_err();
        let alone = control_plane.len() == 1;
        let itself = address.is_loopback() || (named && !alone && self.addresses.iter().any(own));
        let first = |name: &str| name.split('.').next().map(str::to_owned);
        let mut members = control_plane.iter();
        let owner = members.find(|member| !itself && member.address == address);
        // Of several networks the name may lead to another one than its API server's.
        let owner = owner.or_else(|| {
            control_plane.iter().find(|member| {
                let named = alone || first(&member.name) == first(&name.host);
                member.name == name.host || (itself && named)
            })
        });
        if owner.is_none() && itself {
            beyond.push(format!(
                "its control plane endpoint is {endpoint}, by which the machine that was looked at finds itself: `--ssh` of another control-plane node \
                 may tell whose address it is"
            ));
            return None;
        }
        Some(Place {
            address: owner.map_or(address, |owner| owner.address),
            own: owner.is_some(),
            name,
        })
    }

    fn network(
        &self,
        through: &MachineAddress,
        members: &[Member],
        beyond: &mut Vec<String>,
    ) -> Value {
        let range = self.range(members);
        if range.is_none() {
            beyond.push(format!("no address of {through} is a control-plane node's"));
        }
        if self.network_of_pods().is_none() {
            beyond.push(
                "no DaemonSet gives pods their network, so nodes that join would have none"
                    .to_owned(),
            );
        }
        let named = |daemons: &Value| daemons["metadata"]["name"] == "kube-proxy";
        if !self.daemons.iter().any(named) {
            beyond.push(
                "it has no kube-proxy, and what is there instead knows an API server's address that regent does not change"
                    .to_owned(),
            );
        }
        if self.proxy["mode"] == "ipvs" {
            beyond.push(
                "its kube-proxy works by ipvs, for which nodes that join have no modules (`mode: nftables` in the ConfigMap kube-proxy, then other pods)"
                    .to_owned(),
            );
        }
        let mut network = json!({ "cidr": range, "cni": "none" });
        for (key, whose) in [("podSubnet", "pods"), ("serviceSubnet", "Services")] {
            if let Some(range) = self.text(&format!("/networking/{key}")) {
                if range.parse::<Ipv4Net>().is_err() {
                    beyond.push(format!("{whose} have {range}, and not one range of IPv4"));
                }
                network[key] = json!(range);
            }
        }
        if let Some(sans) = self.configuration.pointer("/apiServer/certSANs") {
            network["extraSans"] = sans.clone();
        }
        network
    }

    fn members(&self, beyond: &mut Vec<String>) -> Vec<Member> {
        let version = &self.configuration["kubernetesVersion"];
        let mut members = Vec::new();
        for node in &self.nodes {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            let status = &node["status"];
            let info = &status["nodeInfo"];
            if info["kubeletVersion"] != *version {
                beyond.push(format!(
                    "{name} is of Kubernetes {}, the cluster of {version}",
                    info["kubeletVersion"]
                ));
            }
            let runtime = info["containerRuntimeVersion"].as_str().unwrap_or_default();
            if !runtime.starts_with("containerd://") {
                beyond.push(format!("{name} runs containers by {runtime}"));
            }
            if name.parse::<NodeName>().is_ok_and(|name| name.is_regents()) {
                beyond.push(format!(
                    "{name} is a name that regent gives nodes of its own (it has to join anew under another host name)"
                ));
            }
            let server = static_pods::server(&self.pods, name);
            let port = server.map_or(API_PORT, |server| server.port());
            if port != API_PORT {
                beyond.push(format!(
                    "the API server of {name} has port {port}, and not {API_PORT}"
                ));
            }
            // Of several interfaces kubelet may have taken another one.
            let address = server.map(|server| *server.ip()).or(internal(node));
            let Some(address) = address else {
                beyond.push(format!("{name} has no IPv4 address"));
                continue;
            };
            let alike = self
                .nodes
                .iter()
                .filter(|other| internal(other) == Some(address));
            if server.is_none() && alike.count() > 1 {
                beyond.push(format!(
                    "{name} is at {address}, as another node is: its kubelet needs `--node-ip`"
                ));
            }
            members.push(Member {
                name: name.to_owned(),
                address,
                control_plane: node["metadata"]["labels"].get(CONTROL_PLANE).is_some(),
            });
        }
        members
    }

    /// The network that the machine and all members are in. Clouds give a machine an address that has no other beside it.
    fn range(&self, members: &[Member]) -> Option<Ipv4Net> {
        let is_server = |address| {
            let mut servers = members.iter().filter(|member| member.control_plane);
            servers.any(|member| member.address == address)
        };
        let all = self.addresses.iter();
        let mut all = all.filter_map(|one| one.parse::<Ipv4Net>().ok());
        let own = all.find(|one| is_server(one.addr()))?;
        let longest = if own.prefix_len() > 30 {
            24
        } else {
            own.prefix_len()
        };
        let ranges = (0..=longest).rev();
        let mut ranges = ranges.filter_map(|length| Ipv4Net::new(own.addr(), length).ok());
        let holds = |range: &Ipv4Net| members.iter().all(|member| range.contains(&member.address));
        ranges.find(holds).map(|range| range.trunc())
    }

    /// The DaemonSet that puts the configuration of pods' networks on every node.
    fn network_of_pods(&self) -> Option<String> {
        let found = self.daemons.iter().find(|daemons| {
            let volumes = daemons.pointer("/spec/template/spec/volumes");
            let volumes = volumes.and_then(Value::as_array).into_iter().flatten();
            let mut paths = volumes.filter_map(|volume| volume["hostPath"]["path"].as_str());
            paths.any(|path| path.starts_with("/etc/cni"))
        })?;
        let names =
            ["namespace", "name"].map(|key| found["metadata"][key].as_str().unwrap_or_default());
        // It stands in a comment, which a second line would leave.
        Some(names.join("/")).filter(|names| !names.contains(char::is_control))
    }

    fn flags(&self, beyond: &mut Vec<String>) -> Map<String, Value> {
        let mut all = Map::new();
        for (component, place, program) in COMPONENTS {
            let flags = self.configuration.pointer(place).and_then(Value::as_array);
            let mut named = Map::new();
            for flag in flags.into_iter().flatten() {
                let name = flag["name"].as_str().unwrap_or_default();
                if is_settled(component, name) {
                    beyond.push(format!(
                        "{component} has the flag --{name}, which regent sets itself, or could not work with"
                    ));
                }
                if named
                    .insert(name.to_owned(), flag["value"].clone())
                    .is_some()
                {
                    beyond.push(format!("{component} has the flag --{name} twice"));
                }
            }
            let others = static_pods::by_hand(&self.pods, program, &named);
            if !others.is_empty() {
                beyond.push(format!(
                    "{program} has {}, which nodes that join would lack: the ConfigMap kubeadm-config does not have it",
                    others.join(", ")
                ));
            }
            if !named.is_empty() {
                all.insert(component.to_owned(), named.into());
            }
        }
        all
    }

    /// What stands above it all.
    fn about(&self, through: &MachineAddress, then: &str) -> String {
        format!(
            "# The cluster of {}, as `regent adopt` found it. Its pods have their network from {}.\n#\n{then}",
            through.address,
            self.network_of_pods().unwrap_or_default()
        )
    }
}

/// The address by which kubelet has made a node known.
fn internal(node: &Value) -> Option<Ipv4Addr> {
    let addresses = node["status"]["addresses"].as_array()?.iter();
    let mut internal = addresses.filter(|address| address["type"] == "InternalIP");
    internal.find_map(|address| address["address"].as_str()?.parse().ok())
}

#[cfg(test)]
mod tests;
