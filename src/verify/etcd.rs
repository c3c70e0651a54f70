//! Queries all etcd members in parallel through their JSON gateway, so that losing one does not hide the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::select_ok;
use regent_clients::etcd::{self, Consistency, Identity, MemberStatus};
use regent_infra::node::{Node, NodeError};
use regent_model::name::NodeName;
use regent_model::plan::Plan;

/// The request timeout. Healthy members respond in milliseconds, and the next poll follows soon.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1000);

/// Why etcd cannot be queried.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    /// The client certificate could not be fetched from a control-plane node.
    #[error("cannot fetch etcd's client certificate")]
    Certificate(#[from] NodeError),
    /// The client certificate is unusable.
    #[error("cannot use etcd's client certificate")]
    Client(#[from] etcd::EtcdError),
}

/// A client for the etcd members, by node name.
#[derive(Debug, Clone)]
pub(super) struct Etcd {
    pub(super) client: etcd::Client,
    pub(super) addresses: BTreeMap<NodeName, SocketAddr>,
    /// The prefix of the API servers' keys.
    pub(super) prefix: String,
}

/// The status of every member; None for one that did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct View {
    pub(super) members: BTreeMap<NodeName, Option<MemberStatus>>,
}

impl Etcd {
    /// Fetches the API server's etcd client certificate from a control-plane node, and keeps it only in memory.
    pub(super) async fn connect(plan: &Plan, node: &Node) -> Result<Self, EtcdError> {
        let [authority, certificate, key] = &plan.layout.etcd_client_files();
        let identity = Identity {
            authority: node.read(authority).await?,
            certificate: node.read(certificate).await?,
            key: node.read(key).await?,
        };
        Ok(Self {
            client: etcd::Client::new(&identity, REQUEST_TIMEOUT)?,
            addresses: plan.members().into_iter().collect(),
            prefix: plan.etcd_prefix().to_owned(),
        })
    }

    /// Returns a member's status; None if it does not respond in time.
    pub(super) async fn status(&self, node: &NodeName) -> Option<MemberStatus> {
        self.client.status(*self.addresses.get(node)?).await.ok()
    }

    /// Returns the status of every member.
    pub(super) async fn view(&self) -> View {
        let members = self.addresses.keys();
        let requests = members.map(|node| async { (node.clone(), self.status(node).await) });
        View {
            members: futures::future::join_all(requests)
                .await
                .into_iter()
                .collect(),
        }
    }

    /// Returns a client for an observer, which [reuses its connection](etcd::Client::keeping) to each member.
    pub(super) fn with_connection_reuse(&self) -> Self {
        Self {
            client: self.client.with_connection_reuse(),
            ..self.clone()
        }
    }

    /// Returns the sorted names of the voting members from a linearizable read; None without a response. Asks the
    /// member that responded `last`, or else all members.
    pub(super) async fn voters(&self, last: &mut Option<NodeName>) -> Option<Vec<String>> {
        let only = last.take();
        let members = self
            .addresses
            .iter()
            .filter(|(node, _)| only.as_ref().is_none_or(|only| only == *node));
        let requests: Vec<_> = members
            .map(|(node, at)| {
                let list = self.client.members(*at, Consistency::Linearizable);
                Box::pin(async move { list.await.map(|list| (node, list)) })
            })
            .collect();
        let ((node, list), _) = select_ok(requests).await.ok()?;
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

    /// Returns the leader of the newest term, if a member names one and that leader responded.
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

    /// The ID, leader and term that a member reports.
    type Reported = Option<(u64, u64, u64)>;

    fn view(members: &[(&str, Reported)]) -> View {
        let status = |(id, leader, term)| MemberStatus {
            id,
            leader,
            term,
            ..MemberStatus::default()
        };
        let members = members
            .iter()
            .map(|(node, reported)| (node.parse().unwrap(), reported.map(status)));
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
        // The old leader is dead, and either no new one is elected yet or it did not respond.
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
