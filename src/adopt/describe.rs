//! Generates the `cluster.yaml` of an existing cluster.

use std::net::SocketAddrV4;

use ipnet::Ipv4Net;
use serde_json::{Map, Value, json};

use super::comment::{BEHIND_ONE, Comment, FURTHER_NODES, HIGHLY_AVAILABLE};
use super::endpoint::ControlPlaneEndpoint;
use super::members::Member;
use super::patches::Patched;
use super::{AdoptError, Cluster, Inventory, secrets_key, static_pods, tuning};
use crate::clients::kubernetes::brings_network;
use crate::config::layout::{API_PORT, DNS_DOMAIN};
use crate::config::yaml;
use crate::config::{Consent, Destination, Machine, SECRETS_FLAG, is_settled, load};
use crate::name::ClusterName;

/// kubeadm's defaults that `cluster.yaml` cannot change: JSON pointer, value and description.
const REQUIRED_DEFAULTS: [(&str, &str, &str); 3] = [
    (
        "/apiVersion",
        "kubeadm.k8s.io/v1beta4",
        "the format of kubeadm's configuration (`kubeadm config migrate` updates it)",
    ),
    (
        "/certificatesDir",
        "/etc/kubernetes/pki",
        "the certificate directory",
    ),
    (
        "/etcd/local/dataDir",
        "/var/lib/etcd",
        "etcd's data directory",
    ),
];

/// Each component's key in `cluster.yaml`, its section in kubeadm's configuration, and its binary.
const COMPONENTS: [(&str, &str, &str); 4] = [
    ("apiServer", "/apiServer", "kube-apiserver"),
    (
        "controllerManager",
        "/controllerManager",
        "kube-controller-manager",
    ),
    ("scheduler", "/scheduler", "kube-scheduler"),
    ("etcd", "/etcd/local", "etcd"),
];

/// The name of a file, and its text.
type File = (String, String);

/// The generated `cluster.yaml` and its patches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Its text.
    pub text: String,
    /// The patches that give a new node what the static pods have. The text names their directory if there is any.
    pub patches: Vec<File>,
    /// The settings that new nodes would lack. If there are any, the text lists them and sets `joining: refused`.
    pub lacking: Vec<String>,
    /// The settings that would mislead regent's checks and repairs. If there are any, the text lists them and sets
    /// `changes: refused`.
    pub beyond: Vec<String>,
}

impl Cluster {
    /// Generates the cluster's file. `through` is the inspected server; its SSH settings apply to the nodes that are
    /// not in the inventory. A comment lists the settings that the file cannot express. Patches belong in `directory`,
    /// next to the file.
    ///
    /// # Errors
    /// When the remaining settings do not make a valid `cluster.yaml`.
    pub fn describe(
        &self,
        through: &Destination,
        inventory: &Inventory,
        name: Option<&ClusterName>,
        directory: &str,
    ) -> Result<Description, AdoptError> {
        let (mut beyond, mut lacking) = (Vec::new(), self.lacking());
        let members = self.members(&mut beyond);
        self.settled(&mut beyond);
        let place = self.place(&members, &mut beyond);
        lacking.extend(self.unrecorded_sans(&members, place.as_ref()));
        lacking.extend(place.iter().filter_map(|place| self.virtual_address(place)));
        let network = self.network(through, &members, &mut beyond);
        let flags = self.flags(&mut beyond, &mut lacking);
        beyond.extend(self.encryption_obstacle(flags.get("apiServer").and_then(Value::as_object)));
        let etcd = self.etcd(&members, place.as_ref(), &mut beyond);
        let name = self.name(name, &mut beyond);
        let refused = |reasons: &[String]| (!reasons.is_empty()).then(|| json!(Consent::Refused));
        let (ssh, [servers, workers]) = self.adopted(&members, through, inventory)?;
        let (control_plane, load_balancer, then) = control_plane(servers, place.as_ref());
        let workers = match workers {
            none if none.is_empty() => json!({ "count": 0 }),
            some => json!({ "adopted": some }),
        };
        let (patches, patched) = self.patches(&flags)?;
        let mut kubeadm = Map::new();
        kubeadm.extend((!flags.is_empty()).then(|| ("extraArgs".to_owned(), flags.into())));
        kubeadm.extend((!patches.is_empty()).then(|| ("patches".to_owned(), directory.into())));
        let version = self.text("/kubernetesVersion").unwrap_or_default();
        if let Err(error) = version.parse::<crate::config::KubernetesVersion>() {
            beyond.push(format!("Kubernetes: {}", error.in_full()));
        }
        let sections = [
            ("apiVersion", Some(json!("regent/v1"))),
            ("name", Some(json!(name))),
            ("kubernetes", Some(json!(version.trim_start_matches('v')))),
            ("joining", refused(&lacking)),
            ("changes", refused(&beyond)),
            ("ssh", (!ssh.is_empty()).then(|| json!(ssh))),
            ("controlPlane", Some(control_plane)),
            ("workers", Some(workers)),
            ("network", Some(network)),
            ("loadBalancer", Some(load_balancer)),
            ("etcd", etcd),
            ("kubeadm", (!kubeadm.is_empty()).then(|| kubeadm.into())),
        ];
        let comment = Comment {
            through: &through.host,
            network: self.cni_daemon_set(),
            ends: self.ends,
            patched: &patched,
            configuration: &self.configuration,
            lacking: &lacking,
            beyond: &beyond,
            then,
        };
        let text = comment.text() + &yaml::sections(&sections)?;
        if !beyond.is_empty() && load(&text, "", &Machine::default()).is_err() {
            return Err(AdoptError::Beyond([beyond, lacking].concat()));
        }
        Ok(Description {
            text,
            patches,
            lacking,
            beyond,
        })
    }

    /// Returns the patch files for the settings outside kubeadm's configuration, and the names of the settings, other
    /// than flags, that they leave out. `told` has the flags of that configuration.
    fn patches(&self, told: &Map<String, Value>) -> Result<(Vec<File>, Vec<String>), yaml::Error> {
        let (mut files, mut named) = (Vec::new(), Vec::new());
        let mut write = |name: String, place: &str, patch: &Value| {
            let head = format!(
                "# `regent adopt` found these settings in {place}. They are not kubeadm's defaults.\n"
            );
            yaml::to_string(patch).map(|patch| files.push((name, head + &patch)))
        };
        for (component, section, program) in COMPONENTS {
            let place = format!("every static pod of {program}");
            let section = self.configuration.pointer(section).unwrap_or(&Value::Null);
            let Patched { patch, left } = Patched::of(&self.pods, &self.files, program, section);
            named.extend(left);
            if let Some(patch) = patch {
                write(format!("{program}.yaml"), &place, &patch)?;
            }
            let told = told.get(component).and_then(Value::as_object);
            let flags = tuning::of_pods(&self.pods, program, told.unwrap_or(&Map::new()));
            if !flags.is_empty() {
                write(
                    format!("{program}+json.yaml"),
                    &place,
                    &tuning::adding(&flags),
                )?;
            }
        }
        let kubelet = tuning::of_kubelet(&self.kubelet);
        if !kubelet.is_empty() {
            let name = "kubeletconfiguration.yaml".to_owned();
            write(name, "the ConfigMap kubelet-config", &kubelet.into())?;
        }
        Ok((files, named))
    }

    /// The cluster's name: the user's choice, or else kubeadm's `clusterName`.
    fn name<'a>(&'a self, given: Option<&'a ClusterName>, beyond: &mut Vec<String>) -> &'a str {
        let own = self.text("/clusterName").unwrap_or("kubernetes");
        let name = given.map_or(own, ClusterName::as_str);
        if name.parse::<ClusterName>().is_err() {
            beyond.push(format!(
                "its name {name} is not a valid name for regent; choose a short one of letters, digits and `-` with \
                 `--name`"
            ));
        }
        name
    }

    /// The network components that new nodes would lack.
    fn lacking(&self) -> Vec<String> {
        let mut lacking = Vec::new();
        if self.cni_daemon_set().is_none() {
            lacking.push("a CNI plugin: no DaemonSet installs one".to_owned());
        }
        if self.proxy["mode"] == "ipvs" {
            lacking.push(
                "the kernel modules for kube-proxy's ipvs mode (set `mode: nftables` in the ConfigMap kube-proxy and \
                 restart its pods)"
                    .to_owned(),
            );
        }
        lacking
    }

    /// The non-empty string at a JSON pointer in kubeadm's configuration.
    pub(super) fn text(&self, place: &str) -> Option<&str> {
        let text = self.configuration.pointer(place)?.as_str()?;
        (!text.is_empty()).then_some(text)
    }

    /// Reports each deviation from [`REQUIRED_DEFAULTS`].
    fn settled(&self, beyond: &mut Vec<String>) {
        for (place, usual, what) in REQUIRED_DEFAULTS {
            if let Some(other) = self.text(place).filter(|value| *value != usual) {
                beyond.push(format!("{what} is {other}"));
            }
        }
        for (node, place) in static_pods::data_elsewhere(&self.pods) {
            beyond.push(format!("etcd's data directory on {node} is {place}"));
        }
    }

    fn network(
        &self,
        through: &Destination,
        members: &[Member],
        beyond: &mut Vec<String>,
    ) -> Value {
        let range = self.range(members);
        if range.is_none() {
            beyond.push(format!(
                "no address of {through} belongs to a control-plane node"
            ));
        }
        let named = |daemons: &Value| daemons["metadata"]["name"] == "kube-proxy";
        if !self.daemons.iter().any(named) {
            beyond.push(
                "it has no kube-proxy, and regent cannot update the API server address in its replacement"
                    .to_owned(),
            );
        }
        let mut network = json!({ "cidr": range, "cni": "none" });
        for (key, whose) in [("podSubnet", "pods"), ("serviceSubnet", "Services")] {
            if let Some(range) = self.text(&format!("/networking/{key}")) {
                if range.parse::<Ipv4Net>().is_err() {
                    beyond.push(format!(
                        "the subnet for {whose} is {range}, which is not a single IPv4 range"
                    ));
                }
                if let Some(own) = range.split(',').find(|one| one.parse::<Ipv4Net>().is_ok()) {
                    network[key] = json!(own);
                }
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

    /// The smallest network that contains the inspected node's subnet and all members. Clouds often assign a /32, which
    /// counts as a /24.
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

    /// The DaemonSet that installs the CNI configuration on every node.
    fn cni_daemon_set(&self) -> Option<String> {
        let found = self.daemons.iter().find(|one| brings_network(one))?;
        let names =
            ["namespace", "name"].map(|key| found["metadata"][key].as_str().unwrap_or_default());
        Some(names.join("/"))
    }

    fn flags(&self, beyond: &mut Vec<String>, lacking: &mut Vec<String>) -> Map<String, Value> {
        let mut all = Map::new();
        for (component, section, program) in COMPONENTS {
            let section = self.configuration.pointer(section);
            let flags = section.and_then(|section| section["extraArgs"].as_array());
            let mut named = Map::new();
            for flag in flags.into_iter().flatten() {
                let name = flag["name"].as_str().unwrap_or_default();
                if is_settled(component, name) {
                    beyond.push(settled_flag(component, name));
                }
                if named
                    .insert(name.to_owned(), flag["value"].clone())
                    .is_some()
                {
                    beyond.push(format!("{component} has the flag --{name} twice"));
                }
            }
            let patched = tuning::of_pods(&self.pods, program, &named);
            for flag in static_pods::by_hand(&self.pods, program, &named) {
                match is_settled(component, flag) {
                    _ if flag == SECRETS_FLAG => beyond.push(secrets_key::by_hand()),
                    true => beyond.push(settled_flag(program, flag)),
                    false if patched.contains_key(flag) => {}
                    false => lacking.push(format!(
                        "--{flag} of {program}, which is set in its static pod but is missing or different in the \
                         ConfigMap kubeadm-config"
                    )),
                }
            }
            named.retain(|name, _| !is_settled(component, name));
            if !named.is_empty() {
                all.insert(component.to_owned(), named.into());
            }
        }
        all
    }
}

fn settled_flag(of: &str, flag: &str) -> String {
    format!("{of} has the flag --{flag}, which regent sets itself or does not support")
}

/// The sections of the control plane and of its load balancer, and the next step for such a cluster.
fn control_plane(
    nodes: Map<String, Value>,
    place: Option<&ControlPlaneEndpoint>,
) -> (Value, Value, &'static str) {
    let several = nodes.len() > 1;
    let mut control_plane = json!({ "adopted": nodes });
    // Its components have the stock timers.
    let mut load_balancer = json!({ "tuning": "kubeadm-docs" });
    if place.is_none_or(|place| place.own) {
        control_plane["endpoint"] = json!("none");
    }
    let then = match place {
        Some(place) if !place.own => {
            load_balancer["external"] = json!(place.address);
            FURTHER_NODES
        }
        Some(place) if several => {
            load_balancer["address"] = json!(place.address);
            BEHIND_ONE
        }
        _ => HIGHLY_AVAILABLE,
    };
    if let Some(ControlPlaneEndpoint { address, name, .. }) = place
        && name.to_string() != SocketAddrV4::new(*address, API_PORT).to_string()
    {
        load_balancer["name"] = json!(name);
    }
    (control_plane, load_balancer, then)
}

#[cfg(test)]
mod tests;
