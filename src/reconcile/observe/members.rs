//! etcd: every member asked at once, and the answers put together.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;

use super::ObserveTimeouts;
use super::identity::{credentials, identity};
use crate::clients::etcd::{
    self, Client, Consistency, EtcdError, KeyValue, MemberList, MemberStatus,
};
use crate::infra::provider::DomainState;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::NodePlan;
use crate::reconcile::ReconcileError;
use crate::reconcile::lookup::leaving;
use crate::reconcile::observe::state::Etcd;

/// What one node's member says: of itself, of all, and of all by a quorum.
pub(in crate::reconcile) struct Said {
    pub(in crate::reconcile) node: NodeName,
    pub(in crate::reconcile) status: Option<MemberStatus>,
    pub(in crate::reconcile) own: Option<MemberList>,
    pub(in crate::reconcile) agreed: Option<MemberList>,
}

/// Where members may be: on those nodes that are planned, and on those that are on their way out.
fn members(site: &Site) -> Vec<(NodeName, SocketAddr)> {
    let leaving = leaving(site).into_iter();
    let leaving = leaving.filter(NodePlan::has_member);
    let leaving = leaving.map(|node| (node.name, etcd::client_address(node.address)));
    site.plan.members().into_iter().chain(leaving).collect()
}

/// Asks the members on every node that runs, and those that are on none.
pub(super) async fn seen(
    site: &Site,
    domains: &BTreeMap<NodeName, DomainState>,
    patience: ObserveTimeouts,
) -> Etcd {
    let runs = |node: &NodeName| domains.get(node) == Some(&DomainState::Running);
    let mut asked = members(site);
    asked.retain(|(node, _)| runs(node) || site.plan.existing_etcd.is_some());
    match identity(site, patience.node, runs).await {
        Some(identity) => match Client::new(&identity, patience.etcd) {
            Ok(client) => put_together(ask_all(site, &client, &asked, runs).await),
            Err(_) => Etcd::default(),
        },
        None => Etcd::default(),
    }
}

/// A client of etcd's members.
///
/// # Errors
/// When no node has a client's certificate and answers.
pub(in crate::reconcile) async fn client(
    site: &Site,
    patience: Duration,
) -> Result<Client, ReconcileError> {
    Ok(Client::new(&credentials(site, patience).await?, patience)?)
}

/// Reads what etcd has below a path, at most `limit` keys (0: all), from the first member that answers.
///
/// # Errors
/// When none does.
pub(in crate::reconcile) async fn below(
    site: &Site,
    path: &str,
    limit: u64,
) -> Result<Vec<KeyValue>, ReconcileError> {
    let client = client(site, ObserveTimeouts::to_act(site.plan.driver).api).await?;
    let [from, to] = etcd::below(path);
    let mut last = ReconcileError::Mismatch("etcd has no members".to_owned());
    for (_, at) in site.plan.members() {
        match pages(&client, at, (from.as_bytes(), to.as_bytes()), limit).await {
            Ok(keys) => return Ok(keys),
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}

/// So many values at a time: each has 1.5 MB at most (etcd's `--max-request-bytes`).
const PAGE: u64 = 25;

async fn pages(
    client: &Client,
    at: SocketAddr,
    (from, to): (&[u8], &[u8]),
    limit: u64,
) -> Result<Vec<KeyValue>, EtcdError> {
    let (mut from, mut all) = (from.to_vec(), Vec::new());
    loop {
        let left = match limit {
            0 => PAGE,
            limit => PAGE.min(limit.saturating_sub(all.len() as u64)),
        };
        let how = Consistency::Linearizable;
        let (_, page) = client.range(at, (&from, to), how, 0, left).await?;
        let last = page.last().map(|last| last.key.clone());
        let whole = page.len() as u64 == left;
        all.extend(page);
        match last.filter(|_| whole && (limit == 0 || (all.len() as u64) < limit)) {
            Some(last) => from = [&*last, &[0]].concat(),
            None => return Ok(all),
        }
    }
}

/// Looks at etcd alone, but for the members on some nodes: what an action does before it removes anything.
pub(in crate::reconcile) async fn look(site: &Site, but: &[&NodeName]) -> Etcd {
    let patience = ObserveTimeouts::to_act(site.plan.driver).etcd;
    let mut asked = members(site);
    asked.retain(|(node, _)| !but.contains(&node));
    match client(site, patience).await {
        Ok(client) => put_together(ask_all(site, &client, &asked, |_| true).await),
        Err(_) => Etcd::default(),
    }
}

/// Asks members, and then those that they list on nodes which no plan has any more and that may answer: they came with an `up` that is taken back, and
/// their votes count.
async fn ask_all(
    site: &Site,
    client: &Client,
    asked: &[(NodeName, SocketAddr)],
    may_answer: impl Fn(&NodeName) -> bool,
) -> Vec<Said> {
    let mut said = ask(client, asked).await;
    if site.plan.existing_etcd.is_some() {
        return said;
    }
    let (known, mut others) = (members(site), listed(&said));
    others.retain(|(node, at)| {
        let mut known = known.iter();
        may_answer(node) && known.all(|(name, place)| name != node && place != at)
    });
    said.extend(ask(client, &others).await);
    said
}

/// The members that others list, and where they answer.
fn listed(said: &[Said]) -> Vec<(NodeName, SocketAddr)> {
    let lists = said
        .iter()
        .flat_map(|one| one.own.iter().chain(&one.agreed));
    let members = lists.flat_map(|list| &list.members);
    let places = members.filter_map(|member| {
        let name: NodeName = member.name.parse().ok()?;
        Some((name, member.client_address()?))
    });
    // Each list has them.
    let places: BTreeMap<_, _> = places.collect();
    places.into_iter().collect()
}

async fn ask(client: &Client, members: &[(NodeName, SocketAddr)]) -> Vec<Said> {
    let asked = members.iter().map(|(node, at)| async {
        let (status, [own, agreed]) = client.account(*at).await;
        Said {
            node: node.clone(),
            status,
            own,
            agreed,
        }
    });
    join_all(asked).await
}

impl Said {
    /// How much was written to it: revisions go on where a cluster is restored, raft's term and index begin again there. None has
    /// least.
    fn progress(&self) -> Option<(u64, u64, u64)> {
        let status = self.status.as_ref()?;
        Some((status.revision, status.term, status.raft_index))
    }

    /// Whether a list has the member that answered.
    fn is_in(&self, list: &MemberList) -> bool {
        let id = self.status.as_ref().map(|status| status.id);
        list.members.iter().any(|member| Some(member.id) == id)
    }

    /// Whether it agrees with a quorum that another is no part of.
    fn is_apart_from(&self, other: &Self) -> bool {
        let agreed = self.agreed.as_ref();
        other.status.is_some() && agreed.is_some_and(|list| !other.is_in(list))
    }

    /// Whether it waits for a quorum of the very cluster in which others have one without it. Who was taken out is told so, and
    /// ends: these others have lost their data and begun anew. kubeadm's members then have the identifiers that they had.
    fn is_left_out_by(&self, other: &Self) -> bool {
        let (Some(own), Some(agreed)) = (&self.own, &other.agreed) else {
            return false;
        };
        let same = own.cluster == agreed.cluster || self.progress() > other.progress();
        self.agreed.is_none() && same && self.is_in(own) && !self.is_in(agreed)
    }
}

/// The cluster is the one that most members agree on, of equals the one that was written to most; unless somebody remembers it who is
/// left out there. Where nobody agrees it is what the most advanced remembers.
pub(in crate::reconcile) fn put_together(said: Vec<Said>) -> Etcd {
    let alike = |one: &Said| {
        let all = said.iter().filter(|other| other.agreed.is_some());
        all.filter(|other| !other.is_apart_from(one) && !one.is_apart_from(other))
            .count()
    };
    let most = |all: &mut dyn Iterator<Item = usize>| all.max_by_key(|at| said[*at].progress());
    let all = || 0..said.len();
    let agreeing = all().filter(|at| said[*at].agreed.is_some());
    let agreeing = agreeing.max_by_key(|at| (alike(&said[*at]), said[*at].progress()));
    let left_out = agreeing.and_then(|agreeing| {
        most(&mut all().filter(|at| said[*at].is_left_out_by(&said[agreeing])))
    });
    let remembering = || most(&mut all().filter(|at| said[*at].own.is_some()));
    let teller = left_out.or(agreeing).or_else(remembering);
    let quorum = agreeing.is_some() && left_out.is_none();
    let list = teller.and_then(|at| match quorum {
        true => said[at].agreed.clone(),
        false => said[at].own.clone(),
    });
    let apart: Vec<_> = said
        .iter()
        .map(|one| teller.is_some_and(|at| one.is_apart_from(&said[at])))
        .collect();
    let status = |(said, apart): (Said, bool)| {
        let mut status = said.status?;
        if apart {
            status.cluster = ITS_OWN;
        }
        Some((said.node, status))
    };
    Etcd {
        quorum,
        cluster: list.as_ref().map_or(0, |list| list.cluster),
        members: list.map(|list| list.members),
        statuses: said.into_iter().zip(apart).filter_map(status).collect(),
    }
}

/// What stands for the cluster of a member that has begun anew with the identifiers of the old one.
const ITS_OWN: u64 = 0;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::etcd::Member;

    /// What the member on a node says, which has a revision and knows of members by their numbers; with a quorum of them or without.
    fn said(node: u64, cluster: u64, revision: u64, members: &[u64], agreed: bool) -> Said {
        let member = |id: &u64| Member {
            id: *id,
            name: format!("m{id}"),
            peer: format!("https://198.18.0.{id}:2380"),
            learner: false,
        };
        let list = MemberList {
            cluster,
            members: members.iter().map(member).collect(),
        };
        Said {
            node: format!("m{node}").parse().unwrap(),
            status: Some(MemberStatus {
                id: node,
                cluster,
                leader: 1,
                term: 2,
                revision,
                raft_index: revision,
                learner: false,
                version: String::new(),
                errors: vec![],
                size: 0,
            }),
            own: Some(list.clone()),
            agreed: agreed.then_some(list),
        }
    }

    /// In whatever order they answer.
    fn in_any_order(said: impl Fn() -> Vec<Said>, check: impl Fn(Etcd)) {
        for at in 0..said().len() {
            let mut turned = said();
            turned.rotate_left(at);
            check(put_together(turned));
        }
    }

    fn ids(etcd: &Etcd) -> Vec<u64> {
        let members = etcd.members.iter().flatten();
        members.map(|member| member.id).collect()
    }

    #[test]
    fn the_cluster_is_what_most_members_agree_on() {
        let m1 = "m1".parse().unwrap();
        // m1 was begun anew by mistake and agrees with itself; the second time with the identifiers that kubeadm gives it again.
        for cluster in [9, 7] {
            let said = || {
                vec![
                    said(1, cluster, 99, &[1], true),
                    said(2, 7, 5, &[1, 2, 3], true),
                    said(3, 7, 5, &[1, 2, 3], true),
                ]
            };
            in_any_order(said, |etcd| {
                assert!(etcd.quorum);
                assert_eq!((etcd.cluster, ids(&etcd)), (7, vec![1, 2, 3]));
                assert!(etcd.stray(&m1));
                assert_eq!(etcd.silent(), ["m1"]);
            });
        }
        // No quorum: what the most advanced remembers.
        let said = || vec![said(1, 7, 4, &[1], false), said(2, 7, 5, &[1, 2, 3], false)];
        in_any_order(said, |etcd| {
            assert!(!etcd.quorum);
            assert_eq!(ids(&etcd), [1, 2, 3]);
        });
        assert_eq!(put_together(vec![]), Etcd::default());
    }

    /// Of two members the first has lost its data and founded a cluster with the old identifiers, which may be older than what was lost.
    #[test]
    fn who_has_begun_anew_is_no_quorum_beside_who_remembers() {
        for revision in [3, 99] {
            let said = || {
                vec![
                    said(1, 7, revision, &[1], true),
                    said(2, 7, 50, &[1, 2], false),
                ]
            };
            in_any_order(said, |etcd| {
                assert!(!etcd.quorum);
                assert_eq!(ids(&etcd), [1, 2]);
                assert_eq!(etcd.silent(), ["m1"]);
                assert_eq!(etcd.progress(&"m1".parse().unwrap()), None);
            });
        }
        // m2 was taken out, and has heard of it; it ends within a second.
        let said = || vec![said(1, 7, 50, &[1], true), said(2, 7, 50, &[1], false)];
        in_any_order(said, |etcd| assert!(etcd.quorum && ids(&etcd) == [1]));
    }
}
