//! The images that a new node needs, and where it can get each: from its registry, or from the peer. Pure.

use std::collections::{BTreeMap, BTreeSet};

use regent_model::event::abridged;
use regent_model::name::NodeName;
use regent_store::oci::Reference;
use serde_json::Value;

use super::Gap;
use super::facts::{Facts, items};

/// The most images that one message names.
pub(crate) const NAMED: usize = 8;

/// What a node needs an image for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// CoreDNS, which can run on other nodes.
    Dns,
    /// kube-proxy or the CNI plugin. Their DaemonSet may be meant for other nodes, or have an `imagePullSecret`.
    Network,
    /// A static pod or the sandbox. The join fails without it.
    Join,
}

/// Images, each under the name that containerd gives it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Images(pub(crate) BTreeMap<Reference, Purpose>);

impl Images {
    /// Adds images as pods name them. kubelet would reject a name that is left out here.
    pub(crate) fn add<'a>(&mut self, purpose: Purpose, names: impl IntoIterator<Item = &'a str>) {
        for mut image in names
            .into_iter()
            .filter_map(|it| it.parse::<Reference>().ok())
        {
            if image.digest.is_some() {
                image.tag = None;
            }
            let known = self.0.entry(image).or_insert(purpose);
            *known = purpose.max(*known);
        }
    }

    /// Adds the images of a pod's containers.
    pub(crate) fn add_pod(&mut self, purpose: Purpose, pod: &Value) {
        let containers = ["containers", "initContainers"].map(|key| items(&pod["spec"][key]));
        let containers = containers.into_iter().flatten();
        self.add(purpose, containers.filter_map(|it| it["image"].as_str()));
    }
}

/// Where a node can get images now.
#[derive(Default)]
pub(crate) struct Supply {
    /// The output of `list-complete-images.sh` on the peer.
    pub(super) on_peer: Facts,
    /// Whether the peer has another architecture, so that its images are of no use.
    pub(super) is_foreign: bool,
    /// The registries that the node's server is known not to reach.
    pub(super) unreachable: BTreeSet<String>,
}

impl Supply {
    pub(crate) fn may_pull(&self, image: &Reference) -> bool {
        !self.unreachable.contains(&image.registry)
    }

    pub(crate) fn can_copy(&self, image: &Reference) -> bool {
        !self.is_foreign && self.on_peer.all("complete").contains(&&*image.to_string())
    }

    /// Returns a refusal for the `missing` images without which the node would not become Ready, and a warning for others
    /// that it cannot get.
    pub(super) fn gaps(&self, missing: &Images, peer: &NodeName) -> Vec<Gap> {
        let peer_has = |image: &Reference| is_listed(&self.on_peer, image);
        let lacking = missing
            .0
            .iter()
            .filter(|(it, _)| !self.may_pull(it) && !self.can_copy(it));
        let (needed, others): (Vec<_>, Vec<_>) =
            lacking.partition(|(image, purpose)| match purpose {
                Purpose::Join => true,
                Purpose::Network => peer_has(image),
                Purpose::Dns => false,
            });
        let groups = [(true, needed), (false, others)].into_iter();
        let gaps = groups.filter(|(_, images)| !images.is_empty()).map(|(refuses, images)| {
            let names: Vec<_> = images.iter().map(|(it, _)| it.to_string()).collect();
            let registries: BTreeSet<_> = images.iter().map(|(it, _)| &*it.registry).collect();
            let registries = Vec::from_iter(registries).join(", ");
            let why = match self.is_foreign {
                true => "has another architecture",
                false => "has no complete copy",
            };
            Gap {
                refuses,
                problem: format!(
                    "cannot get {}: the server does not reach {registries}, and {peer} {why}",
                    abridged(&names, NAMED)
                ),
                fix: "let the server reach the registry, or list an archive of the images under `images` in cluster.yaml".to_owned(),
            }
        });
        gaps.collect()
    }
}

/// Whether the output of `list-complete-images.sh` has an image, with its layers or without.
pub(super) fn is_listed(listing: &Facts, image: &Reference) -> bool {
    let name = image.to_string();
    ["complete", "incomplete"]
        .iter()
        .any(|state| listing.all(state).contains(&&*name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    fn gaps(supply: &Supply) -> Vec<(bool, String)> {
        let mut missing = Images::default();
        missing.add(Purpose::Join, ["registry.k8s.io/etcd:3", "quay.io/own:1"]);
        missing.add(Purpose::Network, ["flannel/flannel:1", "windows:1"]);
        missing.add(Purpose::Dns, ["registry.k8s.io/coredns:1"]);
        let gaps = supply
            .gaps(&missing, &"server1".parse().unwrap())
            .into_iter();
        gaps.map(|it| (it.refuses, it.problem)).collect()
    }

    fn without_registry(on_peer: &[&str]) -> Supply {
        Supply {
            on_peer: Facts::of(on_peer, &[]),
            is_foreign: false,
            unreachable: ["registry.k8s.io", "docker.io"].map(str::to_owned).into(),
        }
    }

    #[test]
    fn images_that_neither_a_registry_nor_the_peer_has_are_found_together() {
        assert_eq!(gaps(&Supply::default()), []);
        let supply = without_registry(&["incomplete docker.io/flannel/flannel:1"]);
        let expected = |images| {
            format!(
                "cannot get {images}: the server does not reach docker.io, registry.k8s.io, and server1 has no complete copy"
            )
        };
        assert_eq!(
            gaps(&supply),
            [
                (
                    true,
                    expected("docker.io/flannel/flannel:1, registry.k8s.io/etcd:3")
                ),
                (
                    false,
                    expected("docker.io/library/windows:1, registry.k8s.io/coredns:1")
                ),
            ]
        );
    }

    #[test]
    fn only_a_peer_of_the_same_architecture_replaces_a_registry() {
        let mut supply = without_registry(&[
            "complete docker.io/flannel/flannel:1",
            "complete registry.k8s.io/etcd:3",
        ]);
        let refuses = |supply: &Supply| gaps(supply).iter().any(|(refuses, _)| *refuses);
        assert!(!refuses(&supply));
        supply.is_foreign = true;
        assert!(refuses(&supply));
    }

    #[test]
    fn images_are_named_as_containerd_stores_them() {
        let mut images = Images::default();
        images.add(
            Purpose::Dns,
            ["busybox", &format!("quay.io/a:1@{DIGEST}"), "--help"],
        );
        let names: Vec<_> = images.0.keys().map(ToString::to_string).collect();
        assert_eq!(
            names,
            [
                "docker.io/library/busybox:latest".to_owned(),
                format!("quay.io/a@{DIGEST}")
            ]
        );
    }
}
