//! Which cluster this is, and who is of another one: by the certificate of its CA.

use std::collections::BTreeMap;

use super::{Action, Facts, Next, Refusal, decide, leave};
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::observe::state::{Api, NodeObservation, ObservedState, Stage};

impl<'a> Facts<'a> {
    /// The CAs that nodes have, or know API servers by, as fingerprints.
    fn known(&self) -> impl Iterator<Item = &'a str> {
        self.wanted.nodes.iter().filter_map(|node| self.ca(node))
    }

    fn ca(&self, node: &NodePlan) -> Option<&'a str> {
        let guest = self.guest(node)?;
        guest.ca.as_deref().or(guest.balancing.as_deref())
    }

    /// Whether the API that answers is another cluster's, to which the lab's kubeconfig leads: by the CA that it trusts, which no node has while
    /// they have one. Nothing that it says counts here, also where Nodes have the same names.
    pub(super) fn misled(&self) -> bool {
        let (Some(_), Some(trusted)) = (self.world.api.seen(), self.world.trusted.as_deref())
        else {
            return false;
        };
        let mut known = self.known().peekable();
        known.peek().is_some() && known.all(|ca| ca != trusted)
    }

    /// The fingerprint of the cluster's CA: the one that the lab's kubeconfig trusts, where anybody has it; else the one that nodes leave
    /// no doubt about.
    pub(super) fn authority(&self) -> Option<&'a str> {
        if let Some(trusted) = self.witnessed() {
            return Some(trusted);
        }
        // Who does not answer may have the one that the lab trusts.
        let unheard = self.world.trusted.is_some() && self.dark();
        match unheard || self.is_disputed() {
            true => self.prevailing(),
            false => self.commonest(),
        }
    }

    /// The CA that the lab's kubeconfig trusts, if a node has it.
    fn witnessed(&self) -> Option<&'a str> {
        let trusted = self.world.trusted.as_deref();
        trusted.filter(|trusted| self.known().any(|ca| ca == *trusted))
    }

    /// Of the CAs on nodes that join clusters, the one that most nodes have; of equals one beside etcd's data.
    fn commonest(&self) -> Option<&'a str> {
        // A load balancer may have the CA of a cluster that was never founded.
        let own = self.wanted.nodes.iter().filter(|node| node.joins());
        let own = own.filter_map(|node| {
            let data = self.guest(node)?.kubeadm.data;
            Some((self.ca(node)?, data))
        });
        let own: Vec<_> = own.collect();
        // The first of equals.
        let most = own.into_iter().rev();
        let alike = |ca: &str| self.known().filter(|other| *other == ca).count();
        let most = most.max_by_key(|(ca, data)| (alike(ca), *data));
        most.map(|(ca, _)| ca)
    }

    /// Control-plane nodes that have a cluster's keys or data to lose, by its CA.
    fn holders(&self) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut holders = BTreeMap::<_, Vec<_>>::new();
        for node in self.wanted.control_plane() {
            let holds = |guest: &&NodeObservation| {
                !self.at(node, Stage::Blank) || guest.kubeadm.restorable(node)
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

    /// Whether taking the commonest CA for the cluster's might cost a node what it holds of another one: now, or when it answers again and
    /// the lab's kubeconfig has been fetched from the wrong one.
    fn is_disputed(&self) -> bool {
        let holders = self.holders();
        let taken = self.commonest().filter(|ca| holders.contains_key(ca));
        let alone = self.recorded.is_some() && self.known().count() == 1;
        let doubted = taken.is_some_and(|taken| alone || self.known().any(|ca| ca != taken));
        !self.is_rotating() && (holders.len() > 1 || (doubted && !self.silent().is_empty()))
    }

    /// Control-plane nodes that cannot be asked, and those that are not: the file does not have them.
    fn silent(&self) -> Vec<&'a str> {
        let nodes = self.wanted.control_plane();
        let silent = nodes.filter(|node| self.guest(node).is_none());
        let silent = silent.map(|node| node.name.as_str());
        silent.chain(self.unplanned()).collect()
    }

    /// Control-plane nodes that the file does not have.
    fn unplanned(&self) -> Vec<&'a str> {
        leave::others(self, |node| node.role == NodeRole::ControlPlane)
    }

    /// The CA that more than half of all control-plane nodes have: where they have etcd's members, whoever else there is has no quorum.
    fn prevailing(&self) -> Option<&'a str> {
        let nodes: Vec<_> = self.wanted.control_plane().collect();
        let all = nodes.len() + self.unplanned().len();
        let known: Vec<_> = nodes.iter().filter_map(|node| self.ca(node)).collect();
        let alike = |ca: &str| known.iter().filter(|other| **other == ca).count();
        known.iter().copied().find(|ca| alike(ca) * 2 > all)
    }

    /// Whether some nodes may have a new CA and the others the one before: `regent rotate ca` has not come to its end.
    fn is_rotating(&self) -> bool {
        let rotating = |node| self.guest(node).is_some_and(|guest| guest.rotating);
        !self.world.run.rotated && self.wanted.nodes.iter().any(rotating)
    }

    /// Whether a node is of another cluster, such as one that somebody has begun there by hand.
    pub(super) fn foreign(&self, node: &NodePlan) -> bool {
        // Two CAs are one cluster's until everybody has heard of the new one.
        if self.is_rotating() {
            return false;
        }
        let own = self.guest(node).and_then(|guest| guest.ca.as_deref());
        let cluster = self.authority().or(self.world.trusted.as_deref());
        own.is_some_and(|own| cluster.is_some_and(|cluster| own != cluster))
    }

    /// Whether a node works in this cluster, whatever its files say: its Node is Ready, and its kubelet reports to the API that the
    /// cluster's CA vouches for.
    pub(super) fn serves(&self, node: &NodePlan) -> bool {
        let api = self.world.api.seen();
        api.is_some_and(|api| {
            let ready = api.node(&node.name).is_some_and(|known| known.ready);
            ready && self.world.reported(api, &node.name)
        })
    }
}

/// Decides without [another cluster's API](Facts::misled). regent's own access comes before everything else: actions go where the kubeconfig
/// leads, too.
pub(super) fn lead_back(facts: &Facts<'_>) -> Next {
    if let Some(sound) = facts.sound() {
        return Next {
            actions: vec![Action::Kubeconfig(sound.name.clone())],
            refusals: Vec::new(),
        };
    }
    let world = ObservedState {
        api: Api::Silent("the lab's kubeconfig leads to another cluster".to_owned()),
        ..facts.world.clone()
    };
    decide(&Facts {
        wanted: facts.wanted,
        recorded: facts.recorded,
        world: &world,
    })
}

/// Where nothing says which of two clusters is the lab's, the user has to: whichever is taken for another's is reset.
pub(super) fn dispute(facts: &Facts<'_>, next: &mut Next) {
    if facts.authority().is_some() || !facts.is_disputed() {
        return;
    }
    let mut clusters: Vec<_> = facts
        .holders()
        .values()
        .map(|nodes| nodes.join(", "))
        .collect();
    clusters.sort();
    let silent = facts.silent();
    let (seen, mend) = match &*clusters {
        [one] => (
            format!(
                "the one on {one} may be another than on {}",
                silent.join(", ")
            ),
            "see that every control-plane node is in the file and answers",
        ),
        _ => (
            format!("there is one on {}", clusters.join(", and another on ")),
            "`kubeadm reset` on the nodes of the other one",
        ),
    };
    next.refusals.push(Refusal {
        node: None,
        seen: format!("the lab has no kubeconfig that says which cluster is its own, and {seen}"),
        mend: format!(
            "nothing was removed; {mend}, or put /etc/kubernetes/admin.conf of a node of the right one in the place of the lab's \
             kubeconfig; then `regent up`"
        ),
    });
}

/// What joins shows certificates by the new CA alone: before that everybody has to trust it. The members of an external etcd
/// start again for it, one after the other: not while one is missing, since nobody joins etcd before that is mended.
pub(super) fn trust(facts: &Facts<'_>, next: &mut Next) {
    let Facts { wanted, world, .. } = facts;
    let apart = wanted.nodes_with(NodeRole::Etcd).next().is_some();
    let whole = !apart || world.etcd.silent().is_empty();
    if world.api.seen().is_some() && whole && facts.is_rotating() {
        next.actions.push(Action::Trust);
    }
}

#[cfg(test)]
mod tests;
