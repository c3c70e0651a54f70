//! Inspects an existing kubeadm cluster over SSH, and describes it as a `cluster.yaml`. Changes nothing in the cluster.

mod comment;
mod describe;
mod endpoint;
mod external_etcd;
pub mod import;
mod inventory;
mod layout;
pub mod limits;
mod members;
mod patches;
#[cfg(test)]
mod recorded;
mod secrets_key;
mod static_pods;
mod tuning;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::Ipv4Net;
use jiff::Timestamp;
use regent_clients::kubernetes::{Kubernetes, KubernetesError, installs_cni};
use regent_infra::node::{Node, NodeError};
use regent_infra::server_checks::{self, InspectionError};
use regent_model::certificate;
use regent_model::config::yaml;
use regent_model::config::{Destination, KubernetesVersion, SshSpec};
use regent_model::name::NodeName;
use serde_json::Value;

pub use describe::Description;
pub use inventory::{Inventory, InventoryError};

/// The script that prints a cluster's configuration on a control-plane node.
const INSPECT_SCRIPT: &str = include_str!("look.sh");

/// The script that prints what new servers need. The check before an operation does without it.
const NEEDS_SCRIPT: &str = include_str!("needs.sh");

/// The deadline for that script before an operation. A working API answers within two seconds.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(15);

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

/// The facts about an existing cluster, as read on one control-plane node.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Cluster {
    /// The fingerprint of the CA that the node's `admin.conf` trusts, which identifies the cluster.
    authority: Option<String>,
    /// Every Node, as the API shows it.
    nodes: Vec<Value>,
    /// kubeadm's `ClusterConfiguration`.
    configuration: Value,
    /// Every DaemonSet.
    daemons: Vec<Value>,
    /// The pods of its control plane.
    pods: Vec<Value>,
    /// The static pod manifests on the inspected node.
    files: Vec<Value>,
    /// The node and the name of every static pod in `kube-system`.
    static_pods: Vec<(String, String)>,
    /// The server in kube-proxy's kubeconfig, if there is one.
    proxy_server: Option<String>,
    /// The kubelet configuration for joining nodes.
    kubelet: Value,
    /// The inspected node's addresses, each with its prefix length.
    addresses: Vec<String>,
    /// The address of the control plane endpoint, as the inspected node resolves it.
    endpoint: Option<Ipv4Addr>,
    /// The hosts in that node's `--etcd-servers`, as it resolves them.
    etcd_hosts: BTreeMap<String, Ipv4Addr>,
    /// The path of the Secret encryption configuration on that node, and `kms` if it names a KMS plugin.
    key: Vec<String>,
    /// When that node's API server certificate expires.
    ends: Option<Timestamp>,
    /// Every PersistentVolume.
    volumes: Vec<Value>,
    /// The package that owns that node's kubelet.
    package: Option<String>,
}

/// Why a cluster cannot be adopted.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// The server could not be inspected.
    #[error(transparent)]
    Inspection(#[from] InspectionError),
    /// The login works, but the cluster does not answer on that server.
    #[error(transparent)]
    Silent(InspectionError),
    /// No control-plane node could be inspected. Holds each node's reason.
    #[error("cannot inspect any control-plane node of the cluster: {}", .0.join("; "))]
    Closed(Vec<String>),
    /// The API did not list the control-plane nodes.
    #[error(transparent)]
    Kubernetes(#[from] KubernetesError),
    /// A node's SSH settings in the inventory cannot be used.
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    /// The server's output is not what kubectl prints.
    #[error("cannot read the cluster's {what} from the output of {host}")]
    Unread {
        /// The machine.
        host: String,
        /// The part of the output that could not be read.
        what: &'static str,
    },
    /// No file can describe the cluster. Holds every reason.
    #[error("cluster.yaml cannot describe this cluster yet: {}", .0.join("; "))]
    Beyond(Vec<String>),
    /// Its description could not be written.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
}

/// Why [`inspect`] failed.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The node could not be reached, or the script failed.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The named part of the node's output is missing or malformed.
    #[error("{0}: cannot read the {1}")]
    Unread(NodeName, &'static str),
}

/// Inspects the cluster of which `machine` is a control-plane node.
///
/// # Errors
/// When neither root nor a user with passwordless `sudo` can log in, or the server is not a control-plane node.
pub async fn inspect_over_ssh(machine: &Destination) -> Result<Cluster, AdoptError> {
    let host = machine.to_string();
    let script = [INSPECT_SCRIPT, regent_infra::os::SCRIPT, NEEDS_SCRIPT].join("\n");
    let output = match server_checks::run(machine, None, &script).await {
        Ok(output) => output,
        Err(error) => {
            let lets_in = server_checks::run(machine, None, "true").await.is_ok();
            return Err(match lets_in {
                true => AdoptError::Silent(error),
                false => error.into(),
            });
        }
    };
    Cluster::read(&output).map_err(|what| AdoptError::Unread { host, what })
}

/// Inspects the cluster again, on a control-plane node that regent already reaches.
pub async fn inspect(node: &Node) -> Result<Cluster, InspectError> {
    let output = node.script(INSPECT_SCRIPT).deadline(INSPECT_TIMEOUT).run();
    let output = output.await?;
    Cluster::read(&output).map_err(|what| InspectError::Unread(node.name().clone(), what))
}

/// Inspects the cluster behind an API, through the first control-plane node that accepts the login. Also returns that
/// node.
///
/// # Errors
/// When the API does not answer, kubeadm did not create the cluster, or no control-plane node can be inspected.
pub async fn find_through_api(
    kubernetes: &Kubernetes,
    inventory: &Inventory,
) -> Result<(Destination, Cluster), AdoptError> {
    let (servers, nodes, pods) = futures::try_join!(
        kubernetes.servers(),
        kubernetes.nodes(),
        kubernetes.pods("kube-system", "tier=control-plane"),
    )?;
    let machines = servers.iter().filter_map(|server| {
        let node = nodes
            .iter()
            .find(|node| node.address.as_ref() == Some(server));
        let name = node.map_or("", |node| &node.name);
        let machine = inventory.machine(name, server.parse().ok()?, &SshSpec::default());
        Some(machine.map(|machine| machine.login))
    });
    let machines: Vec<_> = machines.collect::<Result<_, _>>()?;
    if machines.is_empty() || pods.is_empty() {
        let others = "its API servers were not created by kubeadm, or have no IPv4 address";
        return Err(AdoptError::Beyond(vec![others.to_owned()]));
    }
    let pods: BTreeSet<String> = pods.into_iter().map(|pod| pod.uid).collect();
    inspect_first_reachable(machines, &pods, inspect_over_ssh).await
}

/// Inspects the servers in turn until one shows a pod with one of these UIDs. From this machine, an address may lead to
/// a server in another network, with another cluster.
async fn inspect_first_reachable(
    machines: Vec<Destination>,
    pods: &BTreeSet<String>,
    look: impl AsyncFn(&Destination) -> Result<Cluster, AdoptError>,
) -> Result<(Destination, Cluster), AdoptError> {
    let (mut closed, mut silent) = (Vec::new(), Vec::new());
    for machine in machines {
        match look(&machine).await {
            Ok(cluster) if cluster.has_one_of(pods) => return Ok((machine, cluster)),
            Ok(_) => closed.push(format!(
                "{machine}: from here, this address leads to a node of another cluster"
            )),
            Err(AdoptError::Inspection(error @ InspectionError::Refused { .. })) => {
                closed.push(error.to_string());
            }
            // The server is in another network and is no control-plane node, or it has no working kubeconfig.
            Err(AdoptError::Silent(error)) => silent.push(error),
            Err(error) => return Err(error),
        }
    }
    if closed.is_empty()
        && let Some(error) = silent.pop()
    {
        return Err(AdoptError::Silent(error));
    }
    closed.extend(silent.iter().map(ToString::to_string));
    Err(AdoptError::Closed(closed))
}

impl Cluster {
    /// Whether this is the cluster whose CA has that fingerprint.
    pub fn has_authority(&self, fingerprint: Option<&str>) -> bool {
        fingerprint.is_some() && self.authority.as_deref() == fingerprint
    }

    /// The version in kubeadm's configuration, which joining nodes get. Kubelets and some API servers may be older.
    pub fn version(&self) -> Option<KubernetesVersion> {
        KubernetesVersion::release(self.text("/kubernetesVersion")?)
    }

    /// The non-empty string at a JSON pointer in kubeadm's configuration.
    fn text(&self, place: &str) -> Option<&str> {
        let text = self.configuration.pointer(place)?.as_str()?;
        (!text.is_empty()).then_some(text)
    }

    /// The `extraArgs` of the section at a JSON pointer in kubeadm's configuration.
    fn extra_args(&self, section: &str) -> &Value {
        let section = self.configuration.pointer(section);
        section.map_or(&Value::Null, |section| &section["extraArgs"])
    }

    /// The inspected node's addresses.
    fn own_addresses(&self) -> impl Iterator<Item = Ipv4Net> {
        self.addresses.iter().filter_map(|one| one.parse().ok())
    }

    /// The inspected node's address in the cluster.
    pub fn own_address(&self) -> Option<Ipv4Addr> {
        let listed = self
            .nodes
            .iter()
            .filter_map(|node| node["status"]["addresses"].as_array());
        let listed = Vec::from_iter(
            listed
                .flatten()
                .filter_map(|it| it["address"].as_str()?.parse().ok()),
        );
        self.own_addresses()
            .map(|it| it.addr())
            .find(|it| listed.contains(it))
    }

    fn static_pods_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a str> {
        let own = self.static_pods.iter().filter(move |(on, _)| on == node);
        own.map(|(_, pod)| pod.as_str())
    }

    fn has_proxy(&self) -> bool {
        let mut all = self.daemons.iter().map(|daemons| &daemons["metadata"]);
        all.any(|it| it["name"] == "kube-proxy" && it["namespace"] == "kube-system")
    }

    /// The DaemonSet that installs the CNI configuration on every node.
    fn cni_daemon_set(&self) -> Option<String> {
        let found = self.daemons.iter().find(|one| installs_cni(one))?;
        let names =
            ["namespace", "name"].map(|key| found["metadata"][key].as_str().unwrap_or_default());
        Some(names.join("/"))
    }

    fn has_one_of(&self, pods: &BTreeSet<String>) -> bool {
        let mut own = self.pods.iter();
        own.any(|pod| {
            let uid = pod["metadata"]["uid"].as_str();
            uid.is_some_and(|uid| pods.contains(uid))
        })
    }

    /// Parses the output of [`INSPECT_SCRIPT`]. The error names the missing part.
    fn read(output: &str) -> Result<Self, &'static str> {
        let part = |name: &'static str| {
            let rest = output.split_once(&format!("--- {name}\n")).ok_or(name);
            rest.map(|(_, rest)| rest.split("\n--- ").next().unwrap_or_default())
        };
        let items = |name: &'static str| {
            let all: Value = serde_json::from_str(part(name)?).map_err(|_| name)?;
            all["items"].as_array().cloned().ok_or(name)
        };
        let document = |name: &'static str| {
            let all = yaml::documents(part(name)?).map_err(|_| name)?;
            Ok::<_, &str>(all.into_iter().next().map(|first| first.value))
        };
        let addresses = part("addresses")?.lines();
        let files = yaml::documents(part("files")?).unwrap_or_default();
        let rows = |name: &'static str| {
            let lines = part(name).unwrap_or_default().lines();
            lines.map(|line| line.split_whitespace().collect::<Vec<_>>())
        };
        let static_pod = |row: Vec<&str>| match *row {
            ["Node", node, pod] => Some((node.to_owned(), pod.to_owned())),
            _ => None,
        };
        let etcd_host = |row: Vec<&str>| match *row {
            [host, address] => Some((host.to_owned(), address.parse().ok()?)),
            _ => None,
        };
        let first_word = |name| rows(name).flatten().next();
        let authority = first_word("authority").and_then(|text| STANDARD.decode(text).ok());
        Ok(Self {
            authority: authority.and_then(|pem| certificate::fingerprint(&pem)),
            nodes: items("nodes")?,
            configuration: document("configuration")?.ok_or("configuration")?,
            daemons: items("daemons")?,
            pods: items("pods")?,
            files: files.into_iter().map(|file| file.value).collect(),
            static_pods: rows("owners").filter_map(static_pod).collect(),
            proxy_server: first_word("proxy server").map(str::to_owned),
            etcd_hosts: rows("etcd hosts").filter_map(etcd_host).collect(),
            kubelet: document("kubelet")?.unwrap_or_default(),
            // `2: eth0    inet 192.0.2.11/24 brd …`
            addresses: addresses
                .filter_map(|line| line.split_whitespace().nth(3))
                .map(str::to_owned)
                .collect(),
            endpoint: part("endpoint")?.trim().parse().ok(),
            ends: certificate::end(part("certificate")?.as_bytes()),
            volumes: items("volumes").unwrap_or_default(),
            package: first_word("package").map(str::to_owned),
            key: part("key")?.lines().map(str::to_owned).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The first server has no cluster, the second refuses the login, and each of the others has its own cluster.
    async fn shown(machine: &Destination) -> Result<Cluster, AdoptError> {
        let refused = |output: &str| InspectionError::Refused {
            host: machine.to_string(),
            said: output.to_owned(),
        };
        match machine.host.parse::<Ipv4Addr>().unwrap().octets()[3] {
            10 => Err(AdoptError::Silent(refused("there is no admin.conf"))),
            11 => Err(AdoptError::Inspection(refused("Permission denied"))),
            number => Ok(Cluster {
                pods: vec![json!({ "metadata": { "uid": format!("pod-{number}") } })],
                ..Cluster::default()
            }),
        }
    }

    async fn found(pod: &str, on: &[&str]) -> Result<(Destination, Cluster), AdoptError> {
        let machines = on.iter().map(|machine| machine.parse().unwrap());
        inspect_first_reachable(machines.collect(), &BTreeSet::from([pod.to_owned()]), shown).await
    }

    #[tokio::test]
    async fn cluster_is_inspected_through_the_first_reachable_node() {
        let all = ["192.0.2.10", "192.0.2.11", "192.0.2.12", "192.0.2.13"];
        for (pod, wanted) in [("pod-12", all[2]), ("pod-13", all[3])] {
            let (through, _) = found(pod, &all).await.unwrap();
            assert_eq!(through.to_string(), wanted);
        }
        let refused = found("pod-1", &all).await.unwrap_err().to_string();
        for part in [
            "192.0.2.10: there is no admin.conf",
            "192.0.2.11: Permission denied; ",
            "192.0.2.13: from here",
        ] {
            assert!(refused.contains(part), "{part} in {refused}");
        }
        // This is not reported as an SSH failure.
        let silent = found("pod-1", &all[..1]).await.unwrap_err();
        assert!(matches!(silent, AdoptError::Silent(_)), "{silent:?}");
    }
}
