//! The planner's rules in their order, and the record of what each one decided.

use std::ops::Range;

use super::{
    Facts, Next, adopted, authority, endpoint, external, kubelet_access, leave, peer, version,
};

/// One step of the planner's reasoning.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rule {
    pub(super) name: &'static str,
    /// Why the rule acts or refuses when it does, in one line.
    pub(super) reason: &'static str,
    pub(super) apply: fn(&Facts<'_>, &mut Next),
}

/// Each rule depends on the state that the rules before it establish.
const RULES: [Rule; 20] = [
    Rule {
        name: "keep-endpoint",
        reason: "a cluster with several etcd members cannot give up its control plane endpoint",
        apply: endpoint::refuse_removal,
    },
    Rule {
        name: "newer-cluster",
        reason: "nodes cannot join an adopted cluster that runs a newer Kubernetes",
        apply: version::refuse_older_nodes,
    },
    Rule {
        name: "start-nodes",
        reason: "a planned node is not running or does not answer",
        apply: super::start_nodes,
    },
    Rule {
        name: "configure-nodes",
        reason: "a node's files or images differ from the plan",
        apply: super::configure_nodes,
    },
    Rule {
        name: "await-kubeadm",
        reason: "kubeadm is still running on a node",
        apply: super::await_kubeadm,
    },
    Rule {
        name: "identify-cluster",
        reason: "the nodes' CAs do not show which cluster is regent's",
        apply: authority::refuse_ambiguous_cluster,
    },
    Rule {
        name: "finish-ca-rotation",
        reason: "every node must trust the new CA before a node joins",
        apply: authority::finish_rotation,
    },
    Rule {
        name: "adopted-in-other-cluster",
        reason: "an adopted node has another cluster's CA",
        apply: adopted::refuse_foreign_nodes,
    },
    Rule {
        name: "peer-urls",
        reason: "an etcd member's peer URL is not its node's address",
        apply: peer::refuse_peer_url_mismatch,
    },
    Rule {
        name: "repair-nodes",
        reason: "a node or etcd member is incomplete, expired, silent or unplanned",
        apply: super::repair_nodes,
    },
    Rule {
        name: "remove-nodes",
        reason: "a recorded node is no longer in cluster.yaml",
        apply: leave::remove_recorded,
    },
    Rule {
        name: "prepare-join",
        reason: "kubeadm needs connectivity, a CA, load balancers and any external etcd",
        apply: super::prepare_join,
    },
    Rule {
        name: "join-etcd",
        reason: "a node of the external etcd is not a member yet",
        apply: external::join,
    },
    Rule {
        name: "switch-control-plane",
        reason: "a control-plane node's certificate or kubeconfigs lack the planned endpoint",
        apply: endpoint::switch_control_plane,
    },
    Rule {
        name: "bootstrap",
        reason: "the cluster is not initialised, or regent cannot reach its API",
        apply: super::bootstrap,
    },
    Rule {
        name: "switch-clients",
        reason: "cluster objects or workers do not use the planned endpoint",
        apply: endpoint::switch_clients,
    },
    Rule {
        name: "kubelet-access",
        reason: "API servers need a binding before kubelets accept their certificate",
        apply: kubelet_access::bind,
    },
    Rule {
        name: "kubeadm-configuration",
        reason: "kubeadm's stored configuration differs from the plan",
        apply: version::update_configuration,
    },
    Rule {
        name: "join-nodes",
        reason: "a node has not joined, or its Node differs from the plan",
        apply: super::join_nodes,
    },
    Rule {
        name: "finish",
        reason: "certificate renewal, health checks, upgrades, add-ons or manifests are pending",
        apply: super::finish,
    },
];

/// Precedes [`RULES`] when the API that answers is [another cluster's](Facts::api_is_other_cluster).
pub(super) const RESTORE_ACCESS: Rule = Rule {
    name: "restore-access",
    reason: "regent's kubeconfig points to another cluster, whose API is ignored",
    apply: authority::fetch_own_kubeconfig,
};

/// The planner's result, and how it came about.
#[derive(Debug, Default)]
pub(crate) struct Decision {
    pub(crate) next: Next,
    /// The rules that ran, each with the indices of the refusals that it added. Only the last can have added actions.
    applied: Vec<(Rule, Range<usize>)>,
}

impl Decision {
    /// Applies one rule, unless an earlier one has chosen actions or refused for the whole cluster.
    pub(super) fn apply(&mut self, rule: Rule, facts: &Facts<'_>) {
        if !self.next.actions.is_empty() || self.next.refuses_cluster() {
            return;
        }
        let before = self.next.refusals.len();
        (rule.apply)(facts, &mut self.next);
        self.applied.push((rule, before..self.next.refusals.len()));
    }

    pub(super) fn apply_all(&mut self, facts: &Facts<'_>) {
        for rule in RULES {
            self.apply(rule, facts);
        }
    }

    /// Lines for the log: the rules that had nothing to do, acted, refused or were not reached.
    pub(crate) fn explain(&self) -> Vec<String> {
        let (mut idle, mut lines) = (Vec::new(), Vec::new());
        for (position, (rule, refusals)) in self.applied.iter().enumerate() {
            let Rule { name, reason, .. } = rule;
            let acted = position + 1 == self.applied.len() && !self.next.actions.is_empty();
            if acted {
                let actions: Vec<_> = self.next.actions.iter().map(ToString::to_string).collect();
                lines.push(format!(
                    "rule {name} chose [{}]: {reason}",
                    actions.join(", ")
                ));
            } else if *name == RESTORE_ACCESS.name {
                lines.push(format!(
                    "rule {name} found no node to fetch a kubeconfig from: {reason}"
                ));
            } else if refusals.is_empty() {
                idle.push(*name);
            }
            let refusals = self.next.refusals.get(refusals.clone()).unwrap_or_default();
            lines.extend(
                refusals
                    .iter()
                    .map(|refusal| format!("rule {name} refused: {refusal}")),
            );
        }
        if !idle.is_empty() {
            lines.insert(0, format!("rules with nothing to do: {}", idle.join(", ")));
        }
        let ran = |name: &str| self.applied.iter().any(|(rule, _)| rule.name == name);
        let names = RULES.iter().map(|rule| rule.name);
        let skipped: Vec<_> = names.filter(|name| !ran(name)).collect();
        if !skipped.is_empty() {
            let why = match self.next.refuses_cluster() {
                true => "the refusal concerns the whole cluster",
                false => "the chosen actions must finish first",
            };
            lines.push(format!(
                "rules not reached, because {why}: {}",
                skipped.join(", ")
            ));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use crate::planner::decide;
    use crate::planner::fixture::{cluster, set_ca};

    #[test]
    fn a_finished_cluster_leaves_every_rule_idle() {
        let (plan, observed) = cluster(3, 1);
        let lines = decide(&plan, None, &observed).explain();
        let names = super::RULES.map(|rule| rule.name).join(", ");
        assert_eq!(lines, [format!("rules with nothing to do: {names}")]);
    }

    #[test]
    fn a_refusal_is_attributed_to_its_rule() {
        let (mut plan, mut observed) = cluster(3, 1);
        plan.nodes.last_mut().unwrap().adopted = true;
        set_ca(&mut observed, "w1", "another");
        let lines = decide(&plan, None, &observed).explain();
        let [idle, refused, skipped] = &*lines else {
            panic!("{lines:?}")
        };
        assert!(idle.ends_with("finish-ca-rotation"), "{idle}");
        assert!(
            refused.starts_with("rule adopted-in-other-cluster refused: w1 now belongs"),
            "{refused}"
        );
        assert!(skipped.contains("whole cluster: peer-urls, "), "{skipped}");
    }

    #[test]
    fn another_clusters_api_is_explained() {
        let (plan, mut observed) = cluster(3, 1);
        observed.trusted = Some("another".to_owned());
        let lines = decide(&plan, None, &observed).explain();
        assert!(
            lines[0].starts_with("rule restore-access chose [kubeconfig m1]"),
            "{lines:?}"
        );
        assert!(
            lines[1].contains("finish first: keep-endpoint, "),
            "{lines:?}"
        );
    }
}
