//! Queries all etcd members concurrently, and merges their answers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use regent_clients::etcd::{
    self, Client, Consistency, EtcdError, KeyValue, MemberList, MemberStatus,
};
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;

use super::ObserveTimeouts;
use super::identity::{credentials, identity};
use crate::ReconcileError;
use crate::lookup::leaving_nodes;
use crate::observe::state::Etcd;

/// One member's answers: its status, its local member list, and the list from a quorum read.
#[derive(Clone)]
pub(crate) struct MemberAnswers {
    pub(crate) node: NodeName,
    pub(crate) status: Option<MemberStatus>,
    /// Why it has given no status.
    pub(crate) error: Option<String>,
    pub(crate) own: Option<MemberList>,
    pub(crate) agreed: Option<MemberList>,
}

/// The possible members' addresses: on planned nodes and on leaving ones.
fn members(site: &Site) -> Vec<(NodeName, SocketAddr)> {
    let leaving = leaving_nodes(site).into_iter();
    let leaving = leaving.filter(NodePlan::has_member);
    let leaving = leaving.map(|node| (node.name, etcd::client_address(node.address)));
    site.plan.members().into_iter().chain(leaving).collect()
}

/// Queries the members on all running nodes, and those of an existing etcd.
pub(super) async fn observe(
    site: &Site,
    domains: &BTreeMap<NodeName, DomainState>,
    timeouts: ObserveTimeouts,
) -> Etcd {
    let runs = |node: &NodeName| domains.get(node) == Some(&DomainState::Running);
    let mut targets = members(site);
    targets.retain(|(node, _)| runs(node) || site.plan.existing_etcd.is_some());
    match identity(site, timeouts.node, runs).await {
        Some(identity) => match Client::new(&identity, timeouts.etcd) {
            Ok(client) => merge_answers(ask_all(site, &client, &targets, runs).await),
            Err(_) => Etcd::default(),
        },
        None => Etcd::default(),
    }
}

/// A client for etcd's members.
///
/// # Errors
/// If no reachable node has a client certificate.
pub(crate) async fn client(site: &Site, timeout: Duration) -> Result<Client, ReconcileError> {
    Ok(Client::new(&credentials(site, timeout).await?, timeout)?)
}

/// Reads at most `limit` keys (0 for all) under a path, from the first member that answers.
///
/// # Errors
/// If no member answers.
pub(crate) async fn read_etcd_prefix(
    site: &Site,
    path: &str,
    limit: u64,
) -> Result<Vec<KeyValue>, ReconcileError> {
    let client = client(site, ObserveTimeouts::of(&site.plan).api).await?;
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

/// The number of values per request. Each is at most 1.5 MB (etcd's `--max-request-bytes`).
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
        let is_full = page.len() as u64 == left;
        all.extend(page);
        match last.filter(|_| is_full && (limit == 0 || (all.len() as u64) < limit)) {
            Some(last) => from = [&*last, &[0]].concat(),
            None => return Ok(all),
        }
    }
}

/// Observes only etcd, skipping the members on the nodes `but`. Actions call this before they remove anything.
pub(crate) async fn observe_etcd(site: &Site, but: &[&NodeName]) -> Etcd {
    let timeout = ObserveTimeouts::of(&site.plan).etcd;
    let mut targets = members(site);
    targets.retain(|(node, _)| !but.contains(&node));
    match client(site, timeout).await {
        Ok(client) => merge_answers(ask_all(site, &client, &targets, |_| true).await),
        Err(_) => Etcd::default(),
    }
}

/// Queries the given members, and then any listed members that are in no plan and may answer. Those joined during an
/// `up` that was rolled back, and their votes count.
async fn ask_all(
    site: &Site,
    client: &Client,
    targets: &[(NodeName, SocketAddr)],
    may_answer: impl Fn(&NodeName) -> bool,
) -> Vec<MemberAnswers> {
    let mut answers = ask(client, targets).await;
    if site.plan.existing_etcd.is_some() {
        return answers;
    }
    let (known, mut others) = (members(site), listed(&answers));
    others.retain(|(node, at)| {
        let mut known = known.iter();
        may_answer(node) && known.all(|(name, place)| name != node && place != at)
    });
    answers.extend(ask(client, &others).await);
    answers
}

/// The members that appear in any member list, with their client addresses.
fn listed(answers: &[MemberAnswers]) -> Vec<(NodeName, SocketAddr)> {
    let lists = answers
        .iter()
        .flat_map(|one| one.own.iter().chain(&one.agreed));
    let members = lists.flat_map(|list| &list.members);
    let places = members.filter_map(|member| {
        let name: NodeName = member.name.parse().ok()?;
        Some((name, member.client_address()?))
    });
    // The lists overlap.
    let places: BTreeMap<_, _> = places.collect();
    places.into_iter().collect()
}

async fn ask(client: &Client, members: &[(NodeName, SocketAddr)]) -> Vec<MemberAnswers> {
    let requests = members.iter().map(|(node, at)| async {
        let (status, [own, agreed]) = client.account(*at).await;
        MemberAnswers {
            node: node.clone(),
            error: status.as_ref().err().map(|it| chain(it)),
            status: status.ok(),
            own,
            agreed,
        }
    });
    join_all(requests).await
}

impl MemberAnswers {
    /// How much was written to the member. The revision comes first, because it survives a restore, while raft's term
    /// and index start again. `None` sorts lowest.
    fn progress(&self) -> Option<(u64, u64, u64)> {
        let status = self.status.as_ref()?;
        Some((status.revision, status.term, status.raft_index))
    }

    /// Whether a list contains this member.
    fn is_in(&self, list: &MemberList) -> bool {
        let id = self.status.as_ref().map(|status| status.id);
        list.members.iter().any(|member| Some(member.id) == id)
    }

    /// Whether this member has a quorum in a cluster that does not list `other`.
    fn is_apart_from(&self, other: &Self) -> bool {
        let agreed = self.agreed.as_ref();
        other.status.is_some() && agreed.is_some_and(|list| !other.is_in(list))
    }

    /// Whether this member waits for a quorum in the same cluster in which `other` has one without it. A removed member
    /// is notified and exits, so `other` must have lost its data and bootstrapped again. With kubeadm, it then has its
    /// old IDs.
    fn is_left_out_by(&self, other: &Self) -> bool {
        let (Some(own), Some(agreed)) = (&self.own, &other.agreed) else {
            return false;
        };
        let same = own.cluster == agreed.cluster || self.progress() > other.progress();
        self.agreed.is_none() && same && self.is_in(own) && !self.is_in(agreed)
    }
}

/// Merges the answers. The cluster is the one that most members agree on, or on a tie the one with the most writes. If
/// a member that it left out remembers the original cluster, that member's list counts, without a quorum. If there is
/// no quorum at all, the most advanced member's list counts.
pub(crate) fn merge_answers(answers: Vec<MemberAnswers>) -> Etcd {
    let alike = |one: &MemberAnswers| {
        let all = answers.iter().filter(|other| other.agreed.is_some());
        all.filter(|other| !other.is_apart_from(one) && !one.is_apart_from(other))
            .count()
    };
    let most_advanced = |counts: &dyn Fn(&MemberAnswers) -> bool| {
        let counted = answers.iter().filter(|one| counts(one));
        counted.max_by_key(|one| one.progress())
    };
    let agreeing = answers.iter().filter(|one| one.agreed.is_some());
    let agreeing = agreeing.max_by_key(|one| (alike(one), one.progress()));
    let left_out = agreeing.and_then(|by| most_advanced(&|one| one.is_left_out_by(by)));
    let remembering = || most_advanced(&|one| one.own.is_some());
    let source = left_out.or(agreeing).or_else(remembering);
    let quorum = agreeing.is_some() && left_out.is_none();
    let list = source.and_then(|source| match quorum {
        true => source.agreed.clone(),
        false => source.own.clone(),
    });
    let status = |one: &MemberAnswers| {
        let mut status = one.status.clone()?;
        if source.is_some_and(|source| one.is_apart_from(source)) {
            status.cluster = REBOOTSTRAPPED_CLUSTER;
        }
        Some((one.node.clone(), status))
    };
    Etcd {
        quorum,
        cluster: list.as_ref().map_or(0, |list| list.cluster),
        members: list.map(|list| list.members),
        statuses: answers.iter().filter_map(status).collect(),
        error: answers.iter().find_map(|one| one.error.clone()),
        disks: BTreeMap::new(),
    }
}

/// The cluster ID given to a member that bootstrapped again with the old cluster's IDs.
const REBOOTSTRAPPED_CLUSTER: u64 = 0;

#[cfg(test)]
mod tests {
    use regent_clients::etcd::Member;

    use super::*;

    /// The answers of a member with this revision and these member IDs, with or without a quorum.
    fn answers(
        node: u64,
        cluster: u64,
        revision: u64,
        members: &[u64],
        agreed: bool,
    ) -> MemberAnswers {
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
        MemberAnswers {
            node: format!("m{node}").parse().unwrap(),
            status: Some(MemberStatus {
                id: node,
                cluster,
                leader: 1,
                term: 2,
                revision,
                raft_index: revision,
                ..MemberStatus::default()
            }),
            error: None,
            own: Some(list.clone()),
            agreed: agreed.then_some(list),
        }
    }

    /// Runs the check for each rotation of the answers.
    fn in_any_order(answers: &[MemberAnswers], check: impl Fn(Etcd)) {
        for at in 0..answers.len() {
            let mut turned = answers.to_vec();
            turned.rotate_left(at);
            check(merge_answers(turned));
        }
    }

    fn ids(etcd: &Etcd) -> Vec<u64> {
        let members = etcd.members.iter().flatten();
        members.map(|member| member.id).collect()
    }

    #[test]
    fn the_cluster_is_what_most_members_agree_on() {
        let m1 = "m1".parse().unwrap();
        // m1 was bootstrapped again by mistake and is its own quorum. In the second case it has its old IDs, as kubeadm
        // gives them.
        for cluster in [9, 7] {
            let all = [
                answers(1, cluster, 99, &[1], true),
                answers(2, 7, 5, &[1, 2, 3], true),
                answers(3, 7, 5, &[1, 2, 3], true),
            ];
            in_any_order(&all, |etcd| {
                assert!(etcd.quorum);
                assert_eq!((etcd.cluster, ids(&etcd)), (7, vec![1, 2, 3]));
                assert!(etcd.is_in_another_cluster(&m1));
                assert_eq!(etcd.silent(), ["m1"]);
            });
        }
        // Without a quorum, the most advanced member's list counts.
        let all = [
            answers(1, 7, 4, &[1], false),
            answers(2, 7, 5, &[1, 2, 3], false),
        ];
        in_any_order(&all, |etcd| {
            assert!(!etcd.quorum);
            assert_eq!(ids(&etcd), [1, 2, 3]);
        });
        assert_eq!(merge_answers(vec![]), Etcd::default());
    }

    /// The first of two members lost its data and bootstrapped with the old IDs. Its revision may exceed the lost
    /// data's.
    #[test]
    fn a_rebootstrapped_member_is_not_the_quorum() {
        for revision in [3, 99] {
            let all = [
                answers(1, 7, revision, &[1], true),
                answers(2, 7, 50, &[1, 2], false),
            ];
            in_any_order(&all, |etcd| {
                assert!(!etcd.quorum);
                assert_eq!(ids(&etcd), [1, 2]);
                assert_eq!(etcd.silent(), ["m1"]);
                assert_eq!(etcd.progress(&"m1".parse().unwrap()), None);
            });
        }
        // m2 was removed and knows it. It exits within a second.
        let all = [
            answers(1, 7, 50, &[1], true),
            answers(2, 7, 50, &[1], false),
        ];
        in_any_order(&all, |etcd| assert!(etcd.quorum && ids(&etcd) == [1]));
    }
}
