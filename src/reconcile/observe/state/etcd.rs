//! The observed state of etcd, and its quorum arithmetic.

use std::collections::{BTreeMap, BTreeSet};

use regent_clients::etcd::{self, Member, MemberStatus};
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};

/// etcd's state, according to the members that answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Etcd {
    /// The member list: from a quorum read, or else from one member's local copy. `None` if no member answers.
    pub members: Option<Vec<Member>>,
    /// Whether a quorum read succeeded.
    pub quorum: bool,
    /// The cluster's identifier.
    pub cluster: u64,
    /// Each member's status, by node ([`Plan::members`]).
    pub statuses: BTreeMap<NodeName, MemberStatus>,
    /// Why the first member without a status has given none.
    pub error: Option<String>,
    /// The disks of the nodes that have data. They are checked only once a wait for the quorum has failed.
    pub disks: BTreeMap<NodeName, MemberDisk>,
}

/// What a member has on its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDisk {
    /// The result of checking its database.
    pub database: Database,
    /// The error with which etcd exits. With a sound database, it is usually about the write-ahead log.
    pub crash: Option<String>,
}

/// The result of opening a member's database and checking every page.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum Database {
    /// It passed, and has this last revision.
    #[display("its database is sound up to revision {_0}")]
    Sound(u64),
    /// It failed, with etcd's error.
    #[display("its database is damaged ({_0})")]
    Damaged(String),
    /// The check could not run, with the reason.
    #[display("its database could not be checked ({_0})")]
    Unchecked(String),
}

impl Database {
    /// The last revision of a sound database.
    pub(crate) fn revision(&self) -> Option<u64> {
        match self {
            Self::Sound(revision) => Some(*revision),
            Self::Damaged(_) | Self::Unchecked(_) => None,
        }
    }
}

impl Etcd {
    /// The member on a node, by its peer URL.
    pub fn member(&self, node: &NodePlan) -> Option<&Member> {
        let peer = etcd::peer_url(node.address);
        self.members
            .iter()
            .flatten()
            .find(|member| member.peer == peer)
    }

    /// Whether a node's member belongs to another etcd cluster, such as one bootstrapped by mistake.
    pub fn is_in_another_cluster(&self, node: &NodeName) -> bool {
        let status = self.statuses.get(node);
        status.is_some_and(|status| self.quorum && status.cluster != self.cluster)
    }

    /// Whether a member answers.
    pub fn answers(&self, member: &Member) -> bool {
        let is_own =
            |status: &MemberStatus| status.id == member.id && status.cluster == self.cluster;
        self.statuses.values().any(is_own)
    }

    /// Whether a node's member answers and accepts membership changes. A learner rejects them.
    pub fn takes_changes(&self, node: &NodeName) -> bool {
        let status = self.statuses.get(node);
        status.is_some_and(|status| status.cluster == self.cluster && !status.learner)
    }

    /// The names of the voting members that do not answer.
    pub fn silent(&self) -> Vec<&str> {
        let silent = self.voters().filter(|member| !self.answers(member));
        silent.map(|member| member.name.as_str()).collect()
    }

    /// Whether etcd has reached its quota, and refuses writes until the alarm is cleared.
    pub(crate) fn is_full(&self) -> bool {
        let mut errors = self.statuses.values().flat_map(|status| &status.errors);
        errors.any(|error| error.contains(etcd::NO_SPACE))
    }

    /// Whether a node's member votes, answers and follows a leader.
    pub(crate) fn is_healthy_on(&self, node: &NodePlan) -> bool {
        let member = self.member(node).filter(|member| !member.learner);
        let status = self.statuses.get(&node.name);
        member.zip(status).is_some_and(|(member, status)| {
            status.id == member.id && status.cluster == self.cluster && status.leader != 0
        })
    }

    /// Whether a member is the leader.
    pub fn leads(&self, member: &Member) -> bool {
        let mut statuses = self.statuses.values();
        statuses.any(|status| status.cluster == self.cluster && status.leader == member.id)
    }

    /// Whether a node's member is the leader.
    pub(crate) fn is_led_by(&self, node: &NodePlan) -> bool {
        self.member(node).is_some_and(|member| self.leads(member))
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        let members = self.members.iter().flatten();
        members.filter(|member| !member.learner)
    }

    /// Members on no etcd node of these plans. The members of an existing etcd are never unplanned.
    pub fn unplanned(&self, plans: &[&Plan]) -> Vec<&Member> {
        if plans.iter().any(|plan| plan.existing_etcd.is_some()) {
            return Vec::new();
        }
        let nodes = plans.iter().flat_map(|plan| plan.etcd_nodes());
        let planned: BTreeSet<_> = nodes.map(|node| etcd::peer_url(node.address)).collect();
        let members = self.members.iter().flatten();
        members
            .filter(|member| !planned.contains(&member.peer))
            .collect()
    }

    /// Whether a member outside this plan votes. A move from that plan's endpoint can then not be rolled back.
    pub(crate) fn has_outgrown(&self, plan: &Plan) -> bool {
        self.unplanned(&[plan]).iter().any(|member| !member.learner)
    }

    /// The raft term and index that a node's member reports. `None`, which sorts lowest, if it is silent or belongs to
    /// another cluster.
    pub fn progress(&self, node: &NodeName) -> Option<(u64, u64)> {
        let status = self.statuses.get(node);
        let status = status.filter(|status| status.cluster == self.cluster)?;
        Some((status.term, status.raft_index))
    }

    /// A node's database, if regent has tried to check it.
    pub(crate) fn database(&self, node: &NodeName) -> Option<&Database> {
        self.disks.get(node).map(|disk| &disk.database)
    }

    /// A node's last revision, as its member reports it, or else as its sound database has it.
    pub(crate) fn revision_of(&self, node: &NodeName) -> Option<u64> {
        let status = self.progress(node).and(self.statuses.get(node));
        let reported = status.map(|status| status.revision);
        reported.or_else(|| self.database(node)?.revision())
    }

    /// The newest revision that any member has.
    pub fn revision(&self) -> Option<u64> {
        let own = self.statuses.values();
        let own = own.filter(|status| status.cluster == self.cluster);
        own.map(|status| status.revision).max()
    }

    /// Whether enough members answer to form a quorum.
    pub fn can_agree(&self) -> bool {
        let answering = self.voters().filter(|member| self.answers(member)).count();
        answering > self.voters().count() / 2
    }

    /// Checks that etcd keeps its quorum while a member is briefly down. With one or two members it never does, so the
    /// check always passes there.
    pub fn can_miss(&self, member: &Member) -> Result<(), String> {
        let (voters, others) = (self.voters().count(), self.voters());
        let (others, needed) = (others.filter(|other| other.id != member.id), voters / 2 + 1);
        let answering = others.filter(|other| self.answers(other)).count();
        match voters > 2 && answering < needed {
            true => Err(format!(
                "only {answering} of the other voting members answer, and {needed} are needed"
            )),
            false => Ok(()),
        }
    }

    /// Checks that etcd can remove a member now, and keeps a quorum afterwards.
    pub fn can_lose(&self, member: &Member) -> Result<(), String> {
        if !self.quorum {
            return Err("etcd has no quorum now".to_owned());
        }
        if member.learner {
            return Ok(());
        }
        let others = self.voters().filter(|other| other.id != member.id);
        let count = others.clone().count();
        let answering = others.filter(|other| self.answers(other)).count();
        let needed = count / 2 + 1;
        match count {
            0 => Err("it is etcd's only voting member".to_owned()),
            _ if answering < needed => Err(format!(
                "only {answering} of the other {count} voting members answer, and {needed} are needed"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;
    use regent_model::name::NodeName;

    use crate::planner::after_up;

    #[test]
    fn a_learner_takes_no_change_of_members() {
        let plan = planned(|spec| spec.control_plane.count = 3);
        let mut etcd = after_up(&plan).etcd;
        let m2: NodeName = "m2".parse().unwrap();
        assert!(etcd.takes_changes(&m2));
        etcd.statuses.get_mut(&m2).unwrap().learner = true;
        assert!(!etcd.takes_changes(&m2));
    }
}
