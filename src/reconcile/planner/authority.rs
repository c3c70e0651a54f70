//! Identifies the lab's cluster, and nodes of other clusters, by the CA certificate (condition 7).

use std::collections::BTreeMap;

use regent_model::plan::{NodePlan, NodeRole};

use super::{Action, Facts, Next, RefusalKind, leave};
use crate::observe::state::{NodeObservation, Stage};

impl<'a> Facts<'a> {
    /// The fingerprints of the CAs that nodes have, or that load balancers trust.
    fn known_fingerprints(&self) -> impl Iterator<Item = &'a str> {
        self.wanted.nodes.iter().filter_map(|node| self.ca(node))
    }

    fn ca(&self, node: &NodePlan) -> Option<&'a str> {
        let guest = self.guest(node)?;
        guest.ca.as_deref().or(guest.balancing.as_deref())
    }

    /// Whether the lab's kubeconfig points to another cluster's API: the nodes have CAs, but none has the one that it
    /// trusts. That API is ignored, even if its Nodes have the same names.
    pub(super) fn api_is_other_cluster(&self) -> bool {
        let (Some(_), Some(trusted)) = (
            self.observed.api.observation(),
            self.observed.trusted.as_deref(),
        ) else {
            return false;
        };
        let mut known = self.known_fingerprints().peekable();
        known.peek().is_some() && known.all(|ca| ca != trusted)
    }

    /// The fingerprint of the cluster's CA: the one that the lab's kubeconfig trusts if a node has it, or else the one
    /// that the nodes show beyond doubt.
    pub(super) fn find_authority(&self) -> Option<&'a str> {
        if let Some(trusted) = self.trusted_ca_on_nodes() {
            return Some(trusted);
        }
        // An unreachable node may have the CA that the lab trusts.
        let may_be_hidden = self.observed.trusted.is_some() && self.ca_node_unreachable();
        match may_be_hidden || self.is_ambiguous() {
            true => self.majority_ca(),
            false => self.most_common_ca(),
        }
    }

    /// The CA that the lab's kubeconfig trusts, if a node has it.
    fn trusted_ca_on_nodes(&self) -> Option<&'a str> {
        let trusted = self.observed.trusted.as_deref();
        trusted.filter(|trusted| self.known_fingerprints().any(|ca| ca == *trusted))
    }

    /// The most common CA among Kubernetes nodes. On a tie, a node with etcd data wins.
    fn most_common_ca(&self) -> Option<&'a str> {
        // A load balancer may have the CA of a cluster that was never initialised.
        let own = self.wanted.nodes.iter().filter(|node| node.joins());
        let own = own.filter_map(|node| {
            let data = self.guest(node)?.kubeadm.data;
            Some((self.ca(node)?, data))
        });
        let own: Vec<_> = own.collect();
        // On a further tie, the first node wins.
        let most = own.into_iter().rev();
        let mut alike = BTreeMap::<_, usize>::new();
        for ca in self.known_fingerprints() {
            *alike.entry(ca).or_default() += 1;
        }
        let most = most.max_by_key(|(ca, data)| (alike.get(ca).copied(), *data));
        most.map(|(ca, _)| ca)
    }

    /// The control-plane nodes that have keys or data to lose, grouped by CA.
    fn holders(&self) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for node in self.wanted.control_plane() {
            let holds = |guest: &&NodeObservation| {
                !self.is_at_stage(node, Stage::Blank) || guest.kubeadm.restorable(node)
            };
            if let Some(ca) = self
                .guest(node)
                .filter(holds)
                .and_then(|guest| guest.ca.as_deref())
            {
                holders.entry(ca).or_default().push(node.name.as_str());
            }
        }
        holders
    }

    /// Whether choosing the most common CA could destroy another cluster's data on a node: now, or when the node
    /// answers again after the kubeconfig was fetched from the wrong cluster.
    fn is_ambiguous(&self) -> bool {
        let holders = self.holders();
        let taken = self.most_common_ca().filter(|ca| holders.contains_key(ca));
        let alone = self.recorded.is_some() && self.known_fingerprints().count() == 1;
        let doubted =
            taken.is_some_and(|taken| alone || self.known_fingerprints().any(|ca| ca != taken));
        !self.rotating && (holders.len() > 1 || (doubted && !self.silent().is_empty()))
    }

    /// Control-plane nodes that were not observed, because they are unreachable or not in `cluster.yaml`.
    fn silent(&self) -> Vec<&'a str> {
        let nodes = self.wanted.control_plane();
        let silent = nodes.filter(|node| self.guest(node).is_none());
        let silent = silent.map(|node| node.name.as_str());
        silent.chain(self.unplanned()).collect()
    }

    /// Control-plane nodes that are not in `cluster.yaml`.
    fn unplanned(&self) -> Vec<&'a str> {
        leave::unlisted_holders(self, |node| node.role == NodeRole::ControlPlane)
    }

    /// The CA of a majority of all control-plane nodes. With stacked etcd, the remaining nodes cannot have a quorum.
    fn majority_ca(&self) -> Option<&'a str> {
        let nodes: Vec<_> = self.wanted.control_plane().collect();
        let all = nodes.len() + self.unplanned().len();
        let known: Vec<_> = nodes.iter().filter_map(|node| self.ca(node)).collect();
        let alike = |ca: &str| known.iter().filter(|other| **other == ca).count();
        known.iter().copied().find(|ca| alike(ca) * 2 > all)
    }

    /// Whether `regent rotate ca` is unfinished, so that some nodes may have the new CA and others the old one.
    pub(super) fn find_rotation(&self) -> bool {
        let rotating = |node| self.shows(node, |guest| guest.rotating);
        !self.observed.run.rotated && self.wanted.nodes.iter().any(rotating)
    }

    /// Whether a node belongs to another cluster, such as one created there by hand.
    pub(super) fn is_foreign(&self, node: &NodePlan) -> bool {
        // During a rotation, both CAs are this cluster's.
        if self.rotating {
            return false;
        }
        let own = self.guest(node).and_then(|guest| guest.ca.as_deref());
        let cluster = self.authority.or(self.observed.trusted.as_deref());
        own.is_some_and(|own| cluster.is_some_and(|cluster| own != cluster))
    }

    /// Whether a node is in service in this cluster, whatever its files say: its Node is Ready, and its kubelet reports
    /// to this cluster's API.
    pub(super) fn serves(&self, node: &NodePlan) -> bool {
        let api = self.observed.api.observation();
        api.is_some_and(|api| {
            let ready = self.api_node(&node.name).is_some_and(|known| known.ready);
            ready && self.observed.reported(api, &node.name)
        })
    }
}

/// Replaces a kubeconfig that points to [another cluster's API](Facts::api_is_other_cluster).
pub(super) fn fetch_own_kubeconfig(facts: &Facts<'_>, next: &mut Next) {
    let source = facts.healthy_control_plane();
    next.act_on(source, Action::Kubeconfig);
}

/// Refuses if nothing shows which of two clusters is the lab's. The user must decide, because the other cluster's nodes
/// would be reset.
pub(super) fn refuse_ambiguous_cluster(facts: &Facts<'_>, next: &mut Next) {
    if facts.authority.is_some() || !facts.is_ambiguous() {
        return;
    }
    let mut clusters: Vec<_> = facts
        .holders()
        .values()
        .map(|nodes| nodes.join(", "))
        .collect();
    clusters.sort();
    next.refuse(RefusalKind::AmbiguousCluster {
        clusters: &clusters,
        unobserved: &facts.silent(),
    });
}

/// Makes every node trust the new CA, because joining nodes get certificates from that CA only. This restarts an
/// external etcd's members one at a time, so it waits while one is missing. No node joins etcd before then anyway.
pub(super) fn finish_rotation(facts: &Facts<'_>, next: &mut Next) {
    let (wanted, observed) = (facts.wanted, facts.observed);
    let external_etcd = wanted.nodes_with(NodeRole::Etcd).next().is_some();
    let all_answer = !external_etcd || observed.etcd.silent().is_empty();
    if observed.api.observation().is_some() && all_answer && facts.rotating {
        next.actions.push(Action::Trust);
    }
}

#[cfg(test)]
mod tests;
