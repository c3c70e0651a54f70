//! A new host node of an adopted cluster is a copy of its peers.
//!
//! This file, `copy` and `supply` choose a peer and read it, and change nothing. The others are pure: they decide what the node gets
//! ([`Replica`]) and what its server lacks ([`Gap`]). The preflight reports the gaps, and `actions::copy_peer` applies
//! the rest. A peer's files may contain secrets, so they pass only through regent's memory.

mod comparison;
mod containerd;
mod copy;
mod extra_pods;
mod facts;
mod files;
pub(super) mod images;
mod kubelet;
mod packages;
mod registries;
mod replica;
mod static_pods;
mod substitution;
mod supply;
#[cfg(test)]
mod tests;
mod units;

pub(super) use copy::PeerCopy;
pub(super) use facts::{Facts, document};
pub(super) use packages::Packages;
pub(super) use replica::MergedPod;

use std::collections::BTreeSet;

use futures::future::join_all;
use regent_clients::kubernetes::{Kubernetes, KubernetesError, installs_cni};
use regent_infra::node::{NodeFile, script_file};
use regent_infra::site::Site;
use regent_infra::{os, server_checks};
use regent_model::config::KubernetesVersion;
use regent_model::event::chain;
use regent_model::plan::{NodeKind, NodePlan, Plan};
use serde_json::Value;

use self::images::{Images, Purpose};
use self::substitution::Substitution;
use crate::ReconcileError;
use crate::lookup::{session, try_script};

/// The directory of static pods.
const MANIFESTS: &str = "/etc/kubernetes/manifests/";

/// The most nodes that are asked whether they can serve as a peer.
const CANDIDATES: usize = 5;

/// Something that a new node would lack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    /// Whether the join or a workload would fail.
    pub(crate) refuses: bool,
    pub(crate) problem: String,
    pub(crate) fix: String,
}

impl Gap {
    fn new(refuses: bool, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            refuses,
            problem: problem.into(),
            fix: fix.into(),
        }
    }

    fn refusal(problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(true, problem, fix)
    }

    fn warning(problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(false, problem, fix)
    }
}

/// A new node and its peer, with the facts of both servers.
struct Pair<'a> {
    node: &'a NodePlan,
    own: &'a Facts,
    peer: &'a NodePlan,
    peers: &'a Facts,
    substitution: Substitution,
}

impl<'a> Pair<'a> {
    fn new(
        plan: &Plan,
        (node, own): (&'a NodePlan, &'a Facts),
        (peer, peers): (&'a NodePlan, &'a Facts),
    ) -> Self {
        let others = plan.hosts().chain([peer]).filter(|it| it.name != node.name);
        let mut pairs = BTreeSet::new();
        for other in others {
            pairs.insert((other.address.to_string(), node.address.to_string()));
            pairs.insert((other.name.to_string(), node.name.to_string()));
        }
        if let Some(own) = own.get("address6") {
            let peers = peers.all("address6").into_iter();
            pairs.extend(peers.map(|it| (it.to_owned(), own.to_owned())));
        }
        Self {
            node,
            own,
            peer,
            peers,
            substitution: Substitution(pairs.into_iter().collect()),
        }
    }
}

/// The objects of a cluster that decide what a joining node gets.
#[derive(Default)]
pub(crate) struct Cluster {
    /// kubeadm's `ClusterConfiguration`.
    pub(crate) configuration: Value,
    /// The configurations in the ConfigMaps `kubelet-config` and `kube-proxy`.
    kubelet: Value,
    proxy: Value,
    pub(crate) nodes: Vec<Value>,
    /// The images of kube-proxy, the CNI plugin and CoreDNS.
    images: Images,
}

impl Cluster {
    pub(crate) async fn read(kubernetes: &Kubernetes) -> Result<Self, KubernetesError> {
        let (configuration, kubelet, proxy, nodes, daemon_sets, founded) = futures::try_join!(
            kubernetes.cluster_configuration(),
            kubernetes.config_value("kube-system", "kubelet-config", "kubelet"),
            kubernetes.config_value("kube-system", "kube-proxy", "config.conf"),
            kubernetes.node_objects(),
            kubernetes.daemon_set_objects::<Value>(),
            kubernetes.init_objects(),
        )?;
        let mut images = Images::default();
        images.add(
            Purpose::Dns,
            founded.addons.get("coredns").map(String::as_str),
        );
        for set in &daemon_sets {
            if set["metadata"]["name"] == "kube-proxy" || installs_cni(set) {
                images.add_pod(Purpose::Network, &set["spec"]["template"]);
            }
        }
        Ok(Self {
            configuration,
            kubelet: document(&kubelet.unwrap_or_default()),
            proxy: document(&proxy.unwrap_or_default()),
            nodes,
            images,
        })
    }
}

/// Finds a node among the API's Nodes.
fn node_object<'a>(nodes: &'a [Value], node: &NodePlan) -> Option<&'a Value> {
    let name = node.name.as_str();
    nodes.iter().find(|it| it["metadata"]["name"] == name)
}

/// Whether a node copies a peer when it joins.
pub(super) fn applies(site: &Site, node: &NodePlan) -> bool {
    node.joins() && node.kind() == NodeKind::Host && site.is_adopted()
}

/// The host nodes that may serve as a peer, best first: Ready, of the same role and version, and adopted. `nodes` are the
/// API's, and empty if it was not asked.
fn candidates(
    plan: &Plan,
    node: &NodePlan,
    nodes: &[Value],
    version: KubernetesVersion,
) -> Vec<NodePlan> {
    let ranked = plan
        .hosts()
        .filter(|it| it.name != node.name)
        .filter_map(|peer| {
            let known = node_object(nodes, peer);
            let status = &known.or(nodes.is_empty().then_some(&Value::Null))?["status"];
            let mut conditions = facts::items(&status["conditions"]).iter();
            let rank = (
                peer.role != node.role,
                !conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
                status["nodeInfo"]["kubeletVersion"] != version.tag(),
                peer.kind().is_installed_by_regent(),
            );
            Some((rank, peer))
        });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, peer)| peer.clone()).collect()
}

/// Returns the nodes that answer and run a kubelet, best first, each with the paths of its static pods. Nodes that join
/// in the same run do not count.
pub(super) async fn find(site: &Site, node: &NodePlan, nodes: &[Value]) -> Vec<(NodePlan, Facts)> {
    let plan = site.lab.record().plan.unwrap_or_else(|| site.plan.clone());
    let mut all = candidates(&plan, node, nodes, site.plan.kubernetes);
    all.truncate(CANDIDATES);
    let probes = all.into_iter().map(async |peer| {
        let script = script_file!("scripts/check-peer.sh").plain();
        let output = try_script(site, &peer.name, &script).await?;
        Some((peer, Facts::parse(&output)))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// A server on which scripts run as root.
#[derive(Clone, Copy)]
pub(crate) enum Server<'a> {
    /// A node that is installed.
    Node(&'a NodePlan),
    /// The server of a node that may not be installed yet.
    New(&'a NodePlan),
}

impl<'a> Server<'a> {
    fn plan(self) -> &'a NodePlan {
        let (Self::Node(node) | Self::New(node)) = self;
        node
    }

    /// Runs a script. An error does not show its output.
    pub(crate) async fn run(self, site: &Site, script: String) -> Result<String, ReconcileError> {
        let node = self.plan();
        if let (Self::New(_), Some(machine)) = (self, &node.machine) {
            let output = server_checks::run(&machine.login, None, &script).await;
            return output.map_err(|error| {
                let problem = format!("cannot inspect its server: {}", chain(&error));
                ReconcileError::refused_on(&node.name, problem, server_checks::LOG_IN)
            });
        }
        let output = session(site, &node.name)?
            .script(script)
            .run_bytes()
            .await?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    async fn facts(self, site: &Site) -> Result<Facts, ReconcileError> {
        let address = self.plan().address.to_string();
        let arguments = [&address, site.plan.layout.certificates_dir.as_str()];
        let script = script_file!("scripts/describe-server.sh").with_arguments(arguments);
        Ok(Facts::parse(&self.run(site, script).await?))
    }

    async fn packages(self, site: &Site) -> Result<Facts, ReconcileError> {
        let script = script_file!("scripts/describe-packages.sh").plain();
        let script = format!(": describe-packages.sh\n{}\n{script}", os::SCRIPT);
        Ok(Facts::parse(&self.run(site, script).await?))
    }

    /// Returns the questions of `test-server-has.sh` that are true of the server.
    pub(crate) async fn has<S: AsRef<str>>(
        self,
        site: &Site,
        questions: &[S],
    ) -> Result<BTreeSet<String>, ReconcileError> {
        if questions.is_empty() {
            return Ok(BTreeSet::new());
        }
        let script = script_file!("scripts/test-server-has.sh").with_arguments(questions);
        let output = self.run(site, script).await?;
        Ok(output.lines().map(str::to_owned).collect())
    }

    /// Returns the files at and below some paths, and the paths that exceed the limits.
    async fn files(
        self,
        site: &Site,
        paths: &BTreeSet<String>,
    ) -> Result<(Vec<files::PeerFile>, Vec<String>), ReconcileError> {
        if paths.is_empty() {
            return Ok(Default::default());
        }
        let limits = [files::MAX_BYTES.to_string(), files::MAX_FILES.to_string()];
        let script =
            script_file!("scripts/read-host-files.sh").with_arguments(limits.iter().chain(paths));
        Ok(files::parse(&self.run(site, script).await?))
    }
}

/// Returns the packages that a new node can have from the first of these peers with the planned version, or why it
/// cannot have those of the best peer.
pub(super) async fn packages(
    site: &Site,
    node: &NodePlan,
    version: KubernetesVersion,
    peers: &[(NodePlan, Facts)],
) -> Result<Result<Packages, Gap>, ReconcileError> {
    let own = Server::New(node).packages(site).await?;
    let mut first = None;
    for (peer, _) in peers {
        let facts = Server::Node(peer).packages(site).await?;
        match Packages::of((&peer.name, &facts), &own, version) {
            Ok(mut packages) => {
                let (keys, _) = Server::Node(peer).files(site, &packages.keys).await?;
                let keys = keys.into_iter().map(|key| NodeFile {
                    mode: 0o644,
                    ..key.file
                });
                packages.files.extend(keys);
                return Ok(Ok(packages));
            }
            Err(gap) => drop(first.get_or_insert(gap)),
        }
    }
    Ok(Err(first.unwrap_or_else(|| {
        Gap::refusal(
            "`packages: peers` needs a running host node to take the packages from, and none answers",
            "start one, or remove that key from cluster.yaml",
        )
    })))
}

/// The warning for a node that has no peer to copy.
pub(super) fn no_peer() -> Gap {
    Gap::warning(
        "no host node of the cluster answers, so it gets only the settings in kubeadm's ConfigMaps",
        "if a node of its role is down, start it first",
    )
}
