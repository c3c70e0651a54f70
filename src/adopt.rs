//! Inspects an existing kubeadm cluster over SSH, and describes it as a `cluster.yaml`. Changes nothing in the cluster.

mod comment;
mod describe;
mod endpoint;
mod external_etcd;
pub(crate) mod import;
mod inventory;
mod members;
mod patches;
mod secrets_key;
mod static_pods;
mod tuning;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use jiff::Timestamp;
use serde_json::Value;

use crate::certificate;
use crate::clients::kubernetes::{Kubernetes, KubernetesError};
use crate::config::yaml;
use crate::config::{Destination, SshSpec};
use crate::infra::server_checks::{self, LookError};

pub use describe::Description;
pub use inventory::{Inventory, InventoryError};

/// The script that prints a cluster's configuration on a control-plane node.
const INSPECT_SCRIPT: &str = include_str!("adopt/look.sh");

/// The facts about an existing cluster, as read on one control-plane node.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Cluster {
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
    /// kube-proxy's configuration, if there is one.
    proxy: Value,
    /// The kubelet configuration for joining nodes.
    kubelet: Value,
    /// The inspected node's addresses, each with its prefix length.
    addresses: Vec<String>,
    /// The address of the control plane endpoint, as the inspected node resolves it.
    endpoint: Option<Ipv4Addr>,
    /// The path of the Secret encryption configuration on that node, and `kms` if it names a KMS plugin.
    key: Vec<String>,
    /// When that node's API server certificate expires.
    ends: Option<Timestamp>,
    /// The names and addresses in that certificate.
    certified: BTreeSet<String>,
}

/// Why a cluster cannot be adopted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// The server could not be inspected.
    #[error(transparent)]
    Look(#[from] LookError),
    /// The login works, but the cluster does not answer on that server.
    #[error(transparent)]
    Silent(LookError),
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
    /// The cluster differs so much from what regent supports that no valid file describes it. Holds every difference.
    #[error("cluster.yaml cannot describe this cluster yet: {}", .0.join("; "))]
    Beyond(Vec<String>),
    /// Its description could not be written.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
}

/// Inspects the cluster of which `machine` is a control-plane node.
///
/// # Errors
/// When neither root nor a user with passwordless `sudo` can log in, or the server is not a control-plane node.
pub async fn look(machine: &Destination) -> Result<Cluster, AdoptError> {
    let host = machine.to_string();
    let said = match server_checks::run(machine, None, INSPECT_SCRIPT).await {
        Ok(said) => said,
        Err(error) => {
            let lets_in = server_checks::run(machine, None, "true").await.is_ok();
            return Err(match lets_in {
                true => AdoptError::Silent(error),
                false => error.into(),
            });
        }
    };
    Cluster::read(&said).map_err(|what| AdoptError::Unread { host, what })
}

/// Inspects the cluster behind an API, through the first control-plane node that accepts the login. Also returns that
/// node.
///
/// # Errors
/// When the API does not answer, kubeadm did not create the cluster, or no control-plane node can be inspected.
pub async fn find(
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
    inspect_first_reachable(machines, &pods, look).await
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
            Err(AdoptError::Look(error @ LookError::Refused { .. })) => {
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
    fn has_one_of(&self, pods: &BTreeSet<String>) -> bool {
        let mut own = self.pods.iter();
        own.any(|pod| {
            let uid = pod["metadata"]["uid"].as_str();
            uid.is_some_and(|uid| pods.contains(uid))
        })
    }

    /// Parses the output of [`INSPECT_SCRIPT`]. The error names the missing part.
    fn read(said: &str) -> Result<Self, &'static str> {
        let part = |name: &'static str| {
            let rest = said.split_once(&format!("--- {name}\n")).ok_or(name);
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
        Ok(Self {
            nodes: items("nodes")?,
            configuration: document("configuration")?.ok_or("configuration")?,
            daemons: items("daemons")?,
            pods: items("pods")?,
            files: files.into_iter().map(|file| file.value).collect(),
            proxy: document("proxy")?.unwrap_or_default(),
            kubelet: document("kubelet")?.unwrap_or_default(),
            // `2: eth0    inet 192.0.2.11/24 brd …`
            addresses: addresses
                .filter_map(|line| line.split_whitespace().nth(3))
                .map(str::to_owned)
                .collect(),
            endpoint: part("endpoint")?.trim().parse().ok(),
            ends: certificate::end(part("certificate")?.as_bytes()),
            certified: certificate::names(part("certificate")?.as_bytes()),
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
        let refused = |said: &str| LookError::Refused {
            host: machine.to_string(),
            said: said.to_owned(),
        };
        match machine.host.parse::<Ipv4Addr>().unwrap().octets()[3] {
            10 => Err(AdoptError::Silent(refused("there is no admin.conf"))),
            11 => Err(AdoptError::Look(refused("Permission denied"))),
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
        for said in [
            "192.0.2.10: there is no admin.conf",
            "192.0.2.11: Permission denied; ",
            "192.0.2.13: from here",
        ] {
            assert!(refused.contains(said), "{said} in {refused}");
        }
        // This is not reported as an SSH failure.
        let silent = found("pod-1", &all[..1]).await.unwrap_err();
        assert!(matches!(silent, AdoptError::Silent(_)), "{silent:?}");
    }
}
