//! etcd's members, asked directly and all at once through their JSON gateway, so that the loss of any of them leaves
//! the others' answers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::select_ok;

use crate::clients::etcd::{self, Consistency, Identity, MemberStatus};
use crate::infra::node::{Node, NodeError};
use crate::name::NodeName;
use crate::plan::Plan;

/// A member that has not answered by then does not: the healthy ones take milliseconds, and the next question follows.
const PATIENCE: Duration = Duration::from_millis(1000);

/// Why etcd cannot be asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdError {
    /// The client certificate could not be fetched from a control-plane node.
    #[error("cannot fetch etcd's client certificate")]
    Certificate(#[from] NodeError),
    /// The client certificate is of no use.
    #[error("cannot use etcd's client certificate")]
    Client(#[from] etcd::EtcdError),
}

/// The members by their nodes.
#[derive(Debug, Clone)]
pub(super) struct Etcd {
    pub(super) client: etcd::Client,
    pub(super) addresses: BTreeMap<NodeName, SocketAddr>,
    /// What the API servers' keys begin with.
    pub(super) prefix: String,
}

/// What the members say together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct View {
    pub(super) members: BTreeMap<NodeName, Option<MemberStatus>>,
}

impl Etcd {
    /// Fetches what its API server shows etcd from `node`, a control-plane node. It stays in memory.
    pub(super) async fn connect(plan: &Plan, node: &Node) -> Result<Self, EtcdError> {
        let [authority, certificate, key] = Identity::FILES;
        let identity = Identity {
            authority: node.read(authority).await?,
            certificate: node.read(certificate).await?,
            key: node.read(key).await?,
        };
        Ok(Self {
            client: etcd::Client::new(&identity, PATIENCE)?,
            addresses: plan.members().into_iter().collect(),
            prefix: plan.etcd_prefix().to_owned(),
        })
    }

    /// Asks a member; one that does not answer in time says nothing.
    pub(super) async fn status(&self, node: &NodeName) -> Option<MemberStatus> {
        self.client.status(*self.addresses.get(node)?).await.ok()
    }

    /// Asks every member.
    pub(super) async fn view(&self) -> View {
        let asked = self.addresses.keys();
        let asked = asked.map(|node| async { (node.clone(), self.status(node).await) });
        View {
            members: futures::future::join_all(asked).await.into_iter().collect(),
        }
    }

    /// The same for an observer, [on one connection](etcd::Client::keeping) to each member.
    pub(super) fn keeping(&self) -> Self {
        Self {
            client: self.client.keeping(),
            ..self.clone()
        }
    }

    /// The names of the members that vote, in order, as a quorum of them agrees now; none without an answer. The member that has answered `last` is asked,
    /// or else all are.
    pub(super) async fn voters(&self, last: &mut Option<NodeName>) -> Option<Vec<String>> {
        let only = last.take();
        let asked = self
            .addresses
            .iter()
            .filter(|(node, _)| only.as_ref().is_none_or(|only| only == *node));
        let asked: Vec<_> = asked
            .map(|(node, at)| {
                let list = self.client.members(*at, Consistency::Linearizable);
                Box::pin(async move { list.await.map(|list| (node, list)) })
            })
            .collect();
        let ((node, list), _) = select_ok(asked).await.ok()?;
        *last = Some(node.clone());
        let voters = list.members.into_iter().filter(|member| !member.learner);
        let mut names: Vec<_> = voters.map(|member| member.name).collect();
        names.sort_unstable();
        Some(names)
    }
}

impl View {
    /// Returns the newest term that a member knows.
    pub(super) fn term(&self) -> u64 {
        let terms = self.members.values().flatten().map(|status| status.term);
        terms.max().unwrap_or(0)
    }

    /// Returns the node that leads in the newest term, as far as its members agree on one that is known.
    pub(super) fn leader(&self) -> Option<&NodeName> {
        let term = self.term();
        let leader = self
            .members
            .values()
            .flatten()
            .find(|status| status.term == term && status.leader != 0)?
            .leader;
        let led = |status: &Option<MemberStatus>| status.as_ref().is_some_and(|s| s.id == leader);
        Some(self.members.iter().find(|(_, status)| led(status))?.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member, leader and term of a member that answers.
    type Said = Option<(u64, u64, u64)>;

    fn view(members: &[(&str, Said)]) -> View {
        let status = |(id, leader, term)| MemberStatus {
            id,
            leader,
            term,
            ..MemberStatus::default()
        };
        let members = members
            .iter()
            .map(|(node, said)| (node.parse().unwrap(), said.map(status)));
        View {
            members: members.collect(),
        }
    }

    #[test]
    fn the_leader_is_the_newest_terms() {
        let all = view(&[
            ("m1", Some((1, 2, 5))),
            ("m2", Some((2, 2, 5))),
            ("m3", Some((3, 2, 5))),
        ]);
        assert_eq!(all.leader().unwrap().as_str(), "m2");
        // m1 has not heard of the new term yet.
        let split = view(&[
            ("m1", Some((1, 2, 5))),
            ("m2", None),
            ("m3", Some((3, 3, 6))),
        ]);
        assert_eq!((split.leader().unwrap().as_str(), split.term()), ("m3", 6));
        // The old leader is dead, nobody is elected yet, or it is one that did not answer.
        assert_eq!(
            view(&[("m1", Some((1, 0, 6))), ("m2", None)]).leader(),
            None
        );
        assert_eq!(
            view(&[("m1", Some((1, 2, 5))), ("m2", None)]).leader(),
            None
        );
        assert_eq!(view(&[("m1", None)]).leader(), None);
    }
}
