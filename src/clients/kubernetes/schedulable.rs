//! `controlPlane.schedulable`, expressed as changes of planned labels and taints.

use regent_model::config::Taint;
use regent_model::plan::{CONTROL_PLANE, NodePlan};

use super::labels::{UNBALANCED, by_file};

/// Returns a node's plan with what its Node must have, and its previous plan with what the Node must lose.
///
/// A schedulable node always loses kubeadm's taint and its exclusion from load balancers. Any other node gets them only
/// when it stops being schedulable, so that they stay removed where a user has removed them.
pub(super) fn schedulability_changes(
    node: &NodePlan,
    before: Option<&NodePlan>,
) -> (NodePlan, Option<NodePlan>) {
    let before = before.map(by_file);
    match (node.schedulable, before) {
        (true, before) => {
            let before = before.unwrap_or_else(|| node.clone());
            (node.clone(), Some(closed(before)))
        }
        (false, Some(before)) if before.schedulable => (closed(node.clone()), Some(before)),
        (false, before) => (node.clone(), before),
    }
}

/// Adds kubeadm's taint and label to a node's plan, unless it names them already.
pub(super) fn closed(mut node: NodePlan) -> NodePlan {
    node.labels.entry(UNBALANCED.to_owned()).or_default();
    let is_kubeadms = |taint: &Taint| taint.key == CONTROL_PLANE && taint.effect == "NoSchedule";
    if !node.taints.iter().any(is_kubeadms) {
        node.taints.push(Taint {
            key: CONTROL_PLANE.to_owned(),
            value: String::new(),
            effect: "NoSchedule".to_owned(),
        });
    }
    node
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::kubernetes::{LabelsAndTaints, NodeStatus, Peers};

    fn m1(schedulable: bool) -> NodePlan {
        let plan = planned(|spec| spec.control_plane.schedulable = schedulable);
        plan.control_plane().next().unwrap().clone()
    }

    fn node(tainted: bool, excluded: bool) -> NodeStatus {
        let labels = [Some(CONTROL_PLANE), excluded.then_some(UNBALANCED)];
        let labels = labels.into_iter().flatten();
        NodeStatus {
            control_plane: true,
            labels: labels.map(|key| (key.to_owned(), String::new())).collect(),
            taints: Vec::from_iter(tainted.then(|| format!("{CONTROL_PLANE}=:NoSchedule"))),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn schedulable_changes_both_ways_and_is_otherwise_left_to_the_user() {
        let (open, usual) = (m1(true), m1(false));
        for (tainted, excluded) in [(true, true), (true, false), (false, true), (false, false)] {
            let known = node(tainted, excluded);
            for before in [None, Some(&usual), Some(&open)] {
                assert_eq!(
                    known.has_labels_and_taints(&open, before),
                    !tainted && !excluded
                );
            }
            assert_eq!(
                known.has_labels_and_taints(&usual, Some(&open)),
                tainted && excluded
            );
            assert!(known.has_labels_and_taints(&usual, Some(&usual)));
        }
    }

    /// A node may join before its peers have been changed.
    #[test]
    fn an_added_node_follows_the_file_and_not_its_peers() {
        let (open, usual) = (m1(true), m1(false));
        let inherited = |peer: NodeStatus, plans: &[&NodePlan]| {
            let mut peers = Peers::default();
            peers.add(LabelsAndTaints::from(peer), plans);
            peers.inherited()
        };
        let opening = inherited(node(true, true), &[&open, &usual]);
        assert!(opening.taints.is_empty() && !opening.labels.contains_key(UNBALANCED));
        let closing = inherited(node(false, false), &[&usual, &open]);
        assert_eq!(closing.taints, node(true, true).taints);
        assert!(closing.removed_labels.is_empty());
    }
}
