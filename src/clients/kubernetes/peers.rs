//! Decides what an added node copies from its peers, the other Nodes of its role, and what it still lacks afterwards.

use std::collections::{BTreeMap, BTreeSet};

use regent_model::plan::{CONTROL_PLANE, NodePlan};

use super::labels::{UNBALANCED, by_file, taint_of};
use super::node_metadata::{describes_machine, is_bound_to, is_controller_taint};
use super::schedulable::closed;
use super::status::taint_in_words;
use super::{LabelsAndTaints, NodeStatus};

/// The prefix of labels that name a node's role.
const ROLE: &str = "node-role.kubernetes.io/";

/// kubectl's copy of the manifest of one Node.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The other Nodes of one role.
#[derive(Debug, Default)]
pub struct Peers(Vec<LabelsAndTaints>);

impl Peers {
    /// Adds a peer, without what its `plans` set: `cluster.yaml` decides that for each node.
    pub fn add(&mut self, mut peer: LabelsAndTaints, plans: &[&NodePlan]) {
        let mut plans: Vec<_> = plans.iter().map(|plan| by_file(plan)).collect();
        // `schedulable` decides on kubeadm's taint and label, whether or not the peer has been changed yet. The first
        // plan is the wanted one.
        if let Some(at) = plans.iter().position(|plan| plan.schedulable) {
            peer.removed_labels.clear();
            match at {
                0 => plans.push(closed(plans[at].clone())),
                _ if peer.taints.contains(&default_taint()) => {}
                _ => peer.taints.push(default_taint()),
            }
        }
        let is_planned = |key: &String| plans.iter().any(|plan| plan.labels.contains_key(key));
        peer.labels.retain(|key, _| !is_planned(key));
        peer.taints.retain(|words| {
            taint_of(words).is_some_and(|taint| {
                let mut planned = plans.iter().flat_map(|plan| &plan.taints);
                !is_controller_taint(&taint.key)
                    && !planned.any(|one| one.key == taint.key && one.effect == taint.effect)
            })
        });
        peer.annotations.remove(LAST_APPLIED);
        self.0.push(peer);
    }

    /// Returns the settings for an added node: those on which all peers agree.
    ///
    /// A single peer does not show whether a setting is meant for the role or for that machine. It passes on only its
    /// role labels and the removal of kubeadm's defaults.
    pub fn inherited(&self) -> LabelsAndTaints {
        let several = self.0.len() > 1;
        let mut labels = self.shared(|peer| &peer.labels);
        labels.retain(|key, _| {
            key.starts_with(ROLE) || key == UNBALANCED || (several && !describes_machine(key))
        });
        if self.all(|peer| peer.labels.contains_key(CONTROL_PLANE)) {
            labels.entry(CONTROL_PLANE.to_owned()).or_default();
        }
        let mut annotations = self.shared(|peer| &peer.annotations);
        annotations.retain(|key, value| {
            let mut addresses = self.0.iter().filter_map(|peer| peer.address.as_deref());
            several && !addresses.any(|address| is_bound_to(address, key, value))
        });
        let mut taints = self.shared_taints();
        taints.retain(|_| several);
        if labels.contains_key(CONTROL_PLANE) && self.needs_default_taint(&taints) {
            taints.push(default_taint());
        }
        let removed = self.common(|peer| peer.removed_labels.iter());
        LabelsAndTaints {
            labels,
            taints,
            annotations,
            removed_labels: removed.into_iter().cloned().collect(),
            added: true,
            ..LabelsAndTaints::default()
        }
    }

    /// True if a control-plane node with the `inherited` taints keeps kubeadm's: without it, it would accept pods that
    /// a peer rejects.
    fn needs_default_taint(&self, inherited: &[String]) -> bool {
        let mut taints = self.0.iter().flat_map(|peer| &peer.taints);
        !inherited.contains(&default_taint()) && taints.any(|taint| !inherited.contains(taint))
    }

    /// Names the labels, annotations and taints that every peer has, with any value, and that `node` lacks. Annotation
    /// values may be confidential and are left out.
    pub fn lacking_on(&self, node: &NodeStatus) -> Vec<String> {
        let labels = self.common(|peer| peer.labels.keys()).into_iter();
        let labels = labels.filter(|key| !node.labels.contains_key(*key));
        let annotations = self.common(|peer| peer.annotations.keys()).into_iter();
        let annotations = annotations.filter(|key| !node.annotations.contains_key(*key));
        let taints = self.shared_taints().into_iter();
        let taints = taints.filter(|taint| !node.taints.contains(taint));
        labels
            .map(|key| format!("label {key}"))
            .chain(annotations.map(|key| format!("annotation {key}")))
            .chain(taints.map(|taint| format!("taint {taint}")))
            .collect()
    }

    /// True if there are peers and `holds` is true of each.
    fn all(&self, holds: impl Fn(&LabelsAndTaints) -> bool) -> bool {
        !self.0.is_empty() && self.0.iter().all(holds)
    }

    /// Returns the items that every peer has.
    fn common<'a, T: Ord, I: Iterator<Item = T>>(
        &'a self,
        items: impl Fn(&'a LabelsAndTaints) -> I,
    ) -> BTreeSet<T> {
        let sets = self.0.iter().map(|peer| items(peer).collect());
        sets.reduce(|mut common: BTreeSet<T>, next| {
            common.retain(|item| next.contains(item));
            common
        })
        .unwrap_or_default()
    }

    /// Returns the entries that every peer has with the same value.
    fn shared(
        &self,
        map: fn(&LabelsAndTaints) -> &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let entries = self.common(|peer| map(peer).iter()).into_iter();
        entries
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    fn shared_taints(&self) -> Vec<String> {
        let taints = self.common(|peer| peer.taints.iter());
        taints.into_iter().cloned().collect()
    }
}

/// kubeadm's taint of control-plane nodes.
fn default_taint() -> String {
    taint_in_words(CONTROL_PLANE, "", "NoSchedule")
}

#[cfg(test)]
mod tests {
    use super::*;

    type Labels<'a> = &'a [(&'a str, &'a str)];

    fn peers(nodes: &[(Labels<'_>, &[&str])]) -> Peers {
        let mut peers = Peers::default();
        for (labels, taints) in nodes {
            let labels = labels.iter();
            let peer = LabelsAndTaints {
                labels: labels.map(|(k, v)| ((*k).into(), (*v).into())).collect(),
                taints: taints.iter().map(|taint| (*taint).into()).collect(),
                ..LabelsAndTaints::default()
            };
            peers.add(peer, &[]);
        }
        peers
    }

    #[test]
    fn an_added_control_plane_node_accepts_no_more_pods_than_its_peers() {
        let (default, role) = (default_taint(), [(CONTROL_PLANE, "")]);
        let (default, custom) = (default.as_str(), "CriticalAddonsOnly=true:NoSchedule");
        let starting = "node.cilium.io/agent-not-ready=:NoSchedule";
        let cases: [(&[&[&str]], &[&str]); 7] = [
            (&[&[]], &[]),
            (&[&[], &[starting]], &[]),
            (&[&[default]], &[default]),
            (&[&[default], &[default]], &[default]),
            (&[&[default], &[]], &[default]),
            (&[&[custom]], &[default]),
            (&[&[custom], &[custom]], &[custom]),
        ];
        for (taints, expected) in cases {
            let nodes: Vec<_> = taints.iter().map(|taints| (&role[..], *taints)).collect();
            assert_eq!(peers(&nodes).inherited().taints, expected, "{taints:?}");
        }
    }

    #[test]
    fn labels_about_the_machine_are_reported_and_not_copied() {
        let zone = ("topology.kubernetes.io/zone", "a");
        let role = ("node-role.kubernetes.io/ingress", "");
        let first = [zone, role, ("pool", "web"), ("rack", "1"), ("gpu", "yes")];
        let second = [zone, role, ("pool", "web"), ("rack", "2")];
        let two = peers(&[(&first, &[]), (&second, &[])]);
        let labels = two.inherited().labels;
        assert_eq!(Vec::from_iter(labels.keys()), [role.0, "pool"]);
        let node = NodeStatus {
            labels,
            ..NodeStatus::default()
        };
        let lacking = ["label rack", "label topology.kubernetes.io/zone"];
        assert_eq!(two.lacking_on(&node), lacking);
        let one = peers(&[(&first, &["gpu=yes:NoSchedule"])]).inherited();
        assert_eq!(Vec::from_iter(one.labels.keys()), [role.0]);
        assert!(one.taints.is_empty());
    }
}
