//! The operations that an adopted cluster's setup rules out, each with its cause and the way out. Pure.

mod flags;

use std::collections::BTreeSet;

use derive_more::Display;
use regent_clients::kubernetes::is_loopback;
use regent_model::config::{EndpointName, KubernetesVersion};
use regent_model::event::abridged;
use regent_reconcile::Refusal;
use serde::{Deserialize, Serialize};

use self::Operation::{
    JoinControlPlane, JoinWorker, LoadImages, MoveEndpoint, Reconfigure, RemoveControlPlane,
    RemoveWorker, Renew, Repair, Restore, Rotate, Upgrade, Verify,
};
use super::members::Member;
use super::{Cluster, static_pods};

/// Something that regent does to a cluster. Backups, `status`, `doctor` and `probe` are never ruled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    #[display("add workers")]
    JoinWorker,
    #[display("add control-plane nodes")]
    JoinControlPlane,
    #[display("remove workers")]
    RemoveWorker,
    #[display("remove control-plane nodes")]
    RemoveControlPlane,
    #[display("move the endpoint")]
    MoveEndpoint,
    #[display("upgrade Kubernetes")]
    Upgrade,
    /// Changing flags, patches, certificate names or encryption.
    #[display("change kubeadm's settings")]
    Reconfigure,
    #[display("load images")]
    LoadImages,
    #[display("renew certificates")]
    Renew,
    /// Recreating kubeadm's files, starting kubelet, or removing an etcd member.
    #[display("repair nodes")]
    Repair,
    #[display("rotate keys")]
    Rotate,
    #[display("restore etcd")]
    Restore,
    #[display("run `regent verify`")]
    Verify,
}

/// Every operation but [`Verify`].
const CHANGES: [Operation; 12] = [
    JoinWorker,
    JoinControlPlane,
    RemoveWorker,
    RemoveControlPlane,
    MoveEndpoint,
    Upgrade,
    Reconfigure,
    LoadImages,
    Renew,
    Repair,
    Rotate,
    Restore,
];

const JOINS: [Operation; 2] = [JoinWorker, JoinControlPlane];

/// A property of a cluster that rules out some operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Limit {
    pub operations: BTreeSet<Operation>,
    pub cause: String,
    pub way_out: String,
    pub kind: LimitKind,
}

/// A way to lift a limit, apart from a change to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LimitKind {
    Fixed,
    /// The user may accept it with `--skip-check peers`.
    Skippable,
    /// regent may finish that upgrade.
    UnfinishedUpgrade,
}

impl Limit {
    pub(super) fn new(
        operations: &[Operation],
        cause: impl Into<String>,
        way_out: impl Into<String>,
    ) -> Self {
        Self {
            operations: operations.iter().copied().collect(),
            cause: cause.into(),
            way_out: way_out.into(),
            kind: LimitKind::Fixed,
        }
    }

    /// A limit that leaves only observation and backups.
    pub(super) fn read_only(cause: impl Into<String>, way_out: impl Into<String>) -> Self {
        Self::new(&[&CHANGES[..], &[Verify]].concat(), cause, way_out)
    }

    pub(super) fn of_kind(self, kind: LimitKind) -> Self {
        Self { kind, ..self }
    }

    /// The refusal of those of the `wanted` operations that this limit rules out, if any.
    pub fn refusal(&self, wanted: &BTreeSet<Operation>) -> Option<Refusal> {
        let refused = &self.operations & wanted;
        (!refused.is_empty()).then(|| Refusal {
            node: None,
            problem: format!("cannot {}: {}", in_words(&refused), self.cause),
            remedy: self.way_out.clone(),
        })
    }

    /// The operations, to follow "cannot".
    pub fn ruled_out(&self) -> String {
        in_words(&self.operations)
    }
}

fn in_words(operations: &BTreeSet<Operation>) -> String {
    if CHANGES.iter().all(|one| operations.contains(one)) {
        return "change the cluster".to_owned();
    }
    let words: Vec<_> = operations.iter().map(ToString::to_string).collect();
    match words.split_last() {
        Some((last, others @ [_, ..])) => format!("{} or {last}", others.join(", ")),
        _ => words.concat(),
    }
}

/// The limit of a version that regent cannot install, and whose kubeadm does not read regent's configuration.
pub fn too_old(version: KubernetesVersion) -> Limit {
    let range = KubernetesVersion::range();
    Limit::read_only(
        format!("it runs Kubernetes {version}, and regent changes only {range}"),
        "upgrade it with `kubeadm upgrade`, one minor version at a time, then run `regent adopt` again",
    )
}

/// How many nodes a cause names.
const MAX_NAMED: usize = 3;

impl Cluster {
    /// Every limit of the cluster.
    pub fn limits(&self) -> Vec<Limit> {
        let (members, _) = self.members();
        let mut limits = self.version_limits();
        limits.extend(runtime_limits(&members));
        limits.extend(architecture_limit(&members));
        limits.extend(self.network_limits());
        limits.extend(self.endpoint_limits(&members));
        limits.extend(self.layout_limits());
        limits.extend(self.etcd_limits(&members));
        limits.extend(self.flag_limits(&members));
        limits.extend(self.kms_limit());
        limits
    }

    fn version_limits(&self) -> Vec<Limit> {
        let Some(version) = self.version() else {
            return Vec::new();
        };
        if version.is_too_old() {
            return vec![too_old(version)];
        }
        let mut limits = Vec::new();
        let format = self.text("/apiVersion").unwrap_or_default();
        if format.ends_with("/v1beta3") {
            limits.push(Limit::new(
                &[JoinWorker, JoinControlPlane, MoveEndpoint, Upgrade, Reconfigure],
                "the ConfigMap kubeadm-config still has the format v1beta3",
                "convert its ClusterConfiguration with `kubeadm config migrate`, and store the result with `kubeadm init \
                 phase upload-config kubeadm --config FILE`",
            ));
        }
        let written = self.text("/kubernetesVersion").unwrap_or_default();
        if KubernetesVersion::any(written).is_none() {
            limits.push(Limit::new(
                &[JoinWorker, JoinControlPlane, Upgrade],
                format!("it runs {written}, a pre-release or a vendor's build, which regent cannot install"),
                "use the vendor's tools, or move to an upstream release with `kubeadm upgrade`",
            ));
        }
        let others = static_pods::api_versions(&self.pods);
        let others = others.filter(|(_, own)| own.minor != version.minor);
        let others: Vec<_> = others
            .map(|(node, own)| format!("{own} on {node}"))
            .collect();
        if !others.is_empty() {
            let limit = Limit::new(
                &[JoinWorker, JoinControlPlane, Upgrade],
                format!(
                    "an upgrade is unfinished: kubeadm's configuration has {version}, but the API server is {}",
                    abridged(&others, MAX_NAMED)
                ),
                "finish it with `kubeadm upgrade`, then run `regent adopt` again",
            );
            limits.push(limit.of_kind(LimitKind::UnfinishedUpgrade));
        }
        limits
    }

    fn network_limits(&self) -> Vec<Limit> {
        let mut limits = Vec::new();
        if self.cni_daemon_set().is_none() {
            let limit = Limit::new(
                &JOINS,
                "no DaemonSet installs a CNI plugin, so a new node would not become Ready",
                "deploy the plugin as a DaemonSet; or install it on the new server yourself, and pass `--skip-check peers`",
            );
            limits.push(limit.of_kind(LimitKind::Skippable));
        }
        let ranges = ["podSubnet", "serviceSubnet"].into_iter();
        let mut ranges = ranges.filter_map(|key| self.text(&format!("/networking/{key}")));
        if let Some(range) = ranges.find(|range| !super::layout::has_ipv4(range)) {
            limits.push(Limit::new(
                &[JoinWorker, JoinControlPlane, MoveEndpoint, Upgrade, Repair, Restore],
                format!("its range {range} has no IPv4 part, and regent supports only IPv4 and dual-stack clusters"),
                "use kubeadm for that",
            ));
        }
        limits
    }

    fn endpoint_limits(&self, members: &[Member]) -> Vec<Limit> {
        let mut limits = Vec::new();
        let servers = members.iter().filter(|member| member.control_plane);
        let endpoint = self.text("/controlPlaneEndpoint");
        match endpoint {
            None if servers.count() > 1 => limits.push(Limit::new(
                &[JoinWorker, JoinControlPlane, MoveEndpoint],
                "it has several control-plane nodes, but no `controlPlaneEndpoint` in the ConfigMap kubeadm-config",
                "set that key to the server in the kubeconfigs, move cluster.yaml away and run `regent adopt` again",
            )),
            Some(text) if text.parse::<EndpointName>().is_err() => limits.push(Limit::new(
                &[JoinWorker, JoinControlPlane, MoveEndpoint],
                format!("its control plane endpoint, {text}, is neither an IPv4 address nor a host name"),
                "use kubeadm for that",
            )),
            _ => {}
        }
        let proxy = self.proxy_server.as_deref().filter(|_| self.has_proxy());
        if let Some(local) = endpoint.into_iter().chain(proxy).find(|it| is_loopback(it)) {
            let mut operations = vec![JoinControlPlane, RemoveControlPlane, MoveEndpoint];
            // A new worker copies the proxy from a peer, if it is a static pod.
            let mut workers = members.iter().filter(|member| !member.control_plane);
            let is_copied =
                workers.any(|worker| self.static_pods_on(&worker.name).next().is_some());
            if !is_copied || endpoint.is_some_and(is_loopback) {
                operations.push(JoinWorker);
            }
            limits.push(Limit::new(
                &operations,
                format!("its nodes reach the API at {local}, through local proxies whose lists of API servers regent does not manage"),
                "use the tool that set them up, such as Kubespray; or point `controlPlaneEndpoint`, kube-proxy and the \
                 kubelets at a load balancer (Kubespray: `loadbalancer_apiserver`), and adopt the cluster again",
            ));
        }
        limits
    }
}

/// regent installs containerd, and imports images and reaches etcd's container through `ctr`.
fn runtime_limits(members: &[Member]) -> Option<Limit> {
    let others = members.iter().filter(|it| it.runtime != "containerd");
    let others: Vec<_> = others.collect();
    let runtime = &others.first()?.runtime;
    let mut operations = vec![JoinWorker, JoinControlPlane, Upgrade, LoadImages, Verify];
    if others.iter().any(|member| member.control_plane) {
        operations.extend([MoveEndpoint, Reconfigure, Repair, Restore]);
    }
    let names: Vec<_> = others.iter().map(|member| member.name.clone()).collect();
    let names = abridged(&names, MAX_NAMED);
    Some(Limit::new(
        &operations,
        format!(
            "the container runtime on {names} is {runtime}, and regent works only with containerd"
        ),
        "use kubeadm for that; or switch those nodes to containerd",
    ))
}

fn architecture_limit(members: &[Member]) -> Option<Limit> {
    let is_other = |member: &&Member| !["amd64", "arm64"].contains(&&*member.architecture);
    let Member {
        name, architecture, ..
    } = members.iter().find(is_other)?;
    Some(Limit::new(
        &[Upgrade, Restore, Verify],
        format!("{name} is {architecture}, and regent has binaries only for amd64 and arm64"),
        "use kubeadm for that",
    ))
}

#[cfg(test)]
mod tests;
