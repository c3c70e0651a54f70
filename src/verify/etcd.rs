//! etcd's members, asked directly and all at once through their JSON gateway, so that the loss of any of them leaves
//! the others' answers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::select_ok;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use crate::etcd::{self, MemberList};
use crate::name::NodeName;
use crate::node::{Node, NodeError};
use crate::plan::Plan;
use regent_load::{Endpoint, EndpointError, Identity, send};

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
    Endpoint(#[from] EndpointError),
    /// The same, for reading what its members hold.
    #[error("cannot use etcd's client certificate")]
    Client(#[from] etcd::EtcdError),
}

/// The members by their nodes.
#[derive(Debug, Clone)]
pub(super) struct Etcd {
    members: BTreeMap<NodeName, Endpoint>,
    /// For what they hold.
    pub(super) client: etcd::Client,
    pub(super) addresses: BTreeMap<NodeName, SocketAddr>,
    /// What the API servers' keys begin with.
    pub(super) prefix: String,
}

/// What a member says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) member: u64,
    /// 0 while it knows none.
    pub(super) leader: u64,
    pub(super) term: u64,
    pub(super) version: String,
}

/// What the members say together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct View {
    pub(super) members: BTreeMap<NodeName, Option<Status>>,
}

impl Etcd {
    /// Fetches what its API server shows etcd from `node`, a control-plane node. It stays in memory.
    pub(super) async fn connect(plan: &Plan, node: &Node) -> Result<Self, EtcdError> {
        let [authority, certificate, key] = etcd::Identity::FILES;
        let identity = Identity {
            authority: node.read(authority).await?,
            certificate: node.read(certificate).await?,
            key: node.read(key).await?,
        };
        let any = Endpoint::new(etcd::client_address(Ipv4Addr::LOCALHOST), &identity)?;
        let addresses: BTreeMap<_, _> = plan.members().into_iter().collect();
        let members = addresses.iter();
        Ok(Self {
            members: members
                .map(|(node, address)| (node.clone(), any.at(*address)))
                .collect(),
            client: etcd::Client::new(
                &etcd::Identity {
                    authority: identity.authority,
                    certificate: identity.certificate,
                    key: identity.key,
                },
                PATIENCE,
            )?,
            addresses,
            prefix: plan.etcd_prefix().to_owned(),
        })
    }

    /// Asks every member; those that do not answer in time say nothing.
    pub(super) async fn view(&self) -> View {
        let asked = self
            .members
            .iter()
            .map(|(node, endpoint)| async { (node.clone(), status(endpoint).await) });
        View {
            members: futures::future::join_all(asked).await.into_iter().collect(),
        }
    }

    /// The same for an observer, [on one connection](Endpoint::keeping) to each member.
    pub(super) fn keeping(&self) -> Self {
        let mut own = self.clone();
        own.members
            .values_mut()
            .for_each(|member| *member = member.keeping());
        own
    }

    /// The names of the members that vote, in order, as a quorum of them agrees now; none without an answer. The member that has answered `last` is asked,
    /// or else all are.
    pub(super) async fn voters(&self, last: &mut Option<NodeName>) -> Option<Vec<String>> {
        let only = last.take();
        let asked = self
            .members
            .iter()
            .filter(|(node, _)| only.as_ref().is_none_or(|only| only == *node));
        let asked: Vec<_> = asked
            .map(|(node, endpoint)| {
                Box::pin(async move { members(endpoint).await.map(|list| (node, list)).ok_or(()) })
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
        let led = |status: &Option<Status>| status.as_ref().is_some_and(|s| s.member == leader);
        Some(self.members.iter().find(|(_, status)| led(status))?.0)
    }
}

async fn members(endpoint: &Endpoint) -> Option<MemberList> {
    let agreed = json!({ "linearizable": true });
    let ask = send(endpoint, Method::POST, "/v3/cluster/member/list", agreed);
    let answer = tokio::time::timeout(PATIENCE, ask).await.ok()?.ok()?;
    etcd::read_members(&answer.body)
        .ok()
        .filter(|_| answer.status.is_success())
}

async fn status(endpoint: &Endpoint) -> Option<Status> {
    let ask = send(endpoint, Method::POST, "/v3/maintenance/status", json!({}));
    let answer = tokio::time::timeout(PATIENCE, ask).await.ok()?.ok()?;
    parse(&answer.body)
}

/// Reads a status; the gateway writes 64-bit numbers as strings and leaves out zeros.
fn parse(body: &[u8]) -> Option<Status> {
    #[derive(Deserialize)]
    struct Said {
        header: Header,
        #[serde(default)]
        leader: String,
        #[serde(default, rename = "raftTerm")]
        term: String,
        #[serde(default)]
        version: String,
    }
    #[derive(Deserialize)]
    struct Header {
        member_id: String,
    }
    let said: Said = serde_json::from_slice(body).ok()?;
    Some(Status {
        member: said.header.member_id.parse().ok()?,
        leader: said.leader.parse().unwrap_or(0),
        term: said.term.parse().unwrap_or(0),
        version: said.version,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member, leader and term of a member that answers.
    type Said = Option<(u64, u64, u64)>;

    fn view(members: &[(&str, Said)]) -> View {
        let status = |(member, leader, term)| Status {
            member,
            leader,
            term,
            version: "3.6.6".to_owned(),
        };
        let members = members
            .iter()
            .map(|(node, said)| (node.parse().unwrap(), said.map(status)));
        View {
            members: members.collect(),
        }
    }

    #[test]
    fn a_status_is_read_as_the_gateway_writes_it() {
        let body = br#"{"header":{"cluster_id":"1","member_id":"9372538179322589801","revision":"5","raft_term":"2"},
            "version":"3.6.6","dbSize":"20480","leader":"10501334649042878790","raftIndex":"9","raftTerm":"2"}"#;
        let status = parse(body).unwrap();
        assert_eq!(status.member, 9_372_538_179_322_589_801);
        assert_eq!(status.leader, 10_501_334_649_042_878_790);
        assert_eq!(status.term, 2);
        // An election is on: no leader, which the gateway leaves out.
        let body = br#"{"header":{"member_id":"7"},"version":"3.6.6","raftTerm":"3"}"#;
        assert_eq!(parse(body).unwrap().leader, 0);
        assert_eq!(parse(b"404 page not found"), None);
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
