//! Every reason for which the planner refuses to act. [`text`] words the problem and the fix of each.

mod text;

use std::fmt;
use std::net::Ipv4Addr;

use regent_clients::etcd;
use regent_model::config::KubernetesVersion;
use regent_model::name::NodeName;

/// Something that regent will not do automatically, because it could lose data or cannot succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The affected node, or `None` if the refusal concerns the whole cluster.
    pub node: Option<NodeName>,
    /// The problem that regent observed.
    pub problem: String,
    /// How the user can fix the problem.
    pub remedy: String,
}

impl Refusal {
    pub(crate) fn new(node: Option<&NodeName>, problem: String, fix: impl Into<String>) -> Self {
        Self {
            node: node.cloned(),
            problem,
            remedy: fix.into(),
        }
    }

    /// A refusal that concerns the whole cluster.
    pub(crate) fn of_cluster(problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(None, problem.into(), fix)
    }

    /// A refusal that concerns one node.
    pub(crate) fn on(node: &NodeName, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Some(node), problem.into(), fix)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.node {
            Some(node) => write!(f, "{node}: {}; {}", self.problem, self.remedy),
            None => write!(f, "{}; {}", self.problem, self.remedy),
        }
    }
}

/// Why a node has to be reset before it can join again.
#[derive(Debug, Clone, Copy, derive_more::Display)]
pub(super) enum ResetReason {
    #[display("kubeadm did not finish on this node, or some of its files are missing")]
    Incomplete,
    #[display("its kubelet certificate has expired")]
    KubeletCertificateExpired,
    #[display("it belongs to another cluster")]
    OtherCluster,
    #[display("it has the keys of another cluster")]
    OtherClustersKeys,
    #[display("some of the cluster's keys are missing on it")]
    KeysMissing,
    #[display("it is an etcd member, but /var/lib/etcd has no data")]
    EtcdDataMissing,
    /// etcd lists no voting member of this cluster at the node's address.
    #[display("it has etcd data, but this cluster's etcd has no member at {}", etcd::peer_url(*_0))]
    NotEtcdMember(Ipv4Addr),
}

/// How etcd's lack of a quorum shows.
#[derive(Debug, Clone, Copy)]
pub(super) enum QuorumLoss<'a> {
    /// So many of the `voting` members have lost their data that the others cannot form a quorum.
    DisksLost { nodes: Names<'a>, voting: usize },
    /// The member list is known, and these members do not answer.
    MembersSilent(Names<'a>),
    /// No member answers.
    NoAnswer,
}

type Names<'a> = &'a [&'a str];

/// A refusal of the planner. A variant with a field `node` concerns that node only; the others stop all later rules.
///
/// `evidence` says why regent knows that a cluster existed. `alternatives` comes from [`super::lost::alternatives`], and
/// `command` from [`super::lost::give_up_command`]. `findings` has a clause for each disk that regent has checked.
#[derive(Debug, Clone, Copy, derive_more::Display)]
#[display("{}", Refusal::from(*self))]
pub(super) enum RefusalKind<'a> {
    // Adopted nodes.
    AdoptedNodeNeedsReset {
        node: &'a NodeName,
        reason: ResetReason,
    },
    AdoptedNodeInOtherCluster {
        name: &'a NodeName,
    },
    HostNodeInOtherCluster {
        name: &'a NodeName,
    },
    StaticPodsMissing {
        node: &'a NodeName,
        files: Names<'a>,
    },
    InitObjectsMissing {
        objects: &'a [String],
        run_on: &'a NodeName,
    },
    UnlistedControlPlaneNode {
        node: &'a NodeName,
    },
    PeerUrlMismatch {
        name: &'a NodeName,
        member: &'a etcd::Member,
        expected: &'a str,
    },
    ClusterIsNewer {
        running: KubernetesVersion,
        planned: KubernetesVersion,
    },

    // The last copy of data or keys.
    RemovesLastCopy {
        nodes: Names<'a>,
    },
    DataOnUnlistedNodes {
        nodes: Names<'a>,
    },
    EtcdDataLost {
        evidence: &'a str,
    },
    ClusterKeysLost {
        evidence: &'a str,
    },
    NodeKeysMissing {
        node: &'a NodeName,
    },
    OnlyOtherClustersData {
        node: &'a NodeName,
    },
    /// Each entry of `clusters` lists the nodes that share one CA.
    AmbiguousCluster {
        clusters: &'a [String],
        unobserved: Names<'a>,
    },

    // etcd's members and quorum.
    EtcdJoinBlocked {
        node: &'a NodeName,
        silent: Names<'a>,
        alternatives: &'a str,
    },
    MemberNotRemovable {
        node: &'a NodeName,
        why: &'a str,
        alternatives: &'a str,
    },
    QuorumNeedsUnlistedNodes {
        nodes: Names<'a>,
    },
    EtcdPortClosed,
    /// `recovery` is the command that continues without the lost members, and the data that it would keep.
    NoQuorum {
        loss: QuorumLoss<'a>,
        findings: &'a str,
        recovery: Option<(&'a str, &'a str)>,
    },
    /// `restore` is the command that restores a backup, if regent has backups for this etcd.
    AllDatabasesDamaged {
        findings: &'a str,
        restore: Option<&'a str>,
    },
    OnlyMemberCrashed {
        name: &'a NodeName,
        findings: &'a str,
    },
    DatabaseUnchecked {
        findings: &'a str,
    },
    SilentMemberMayBeNewer {
        nodes: Names<'a>,
        command: &'a str,
    },
    DataIsNewerThanBackup {
        data: &'a str,
    },
    BackupWouldReplaceData {
        nodes: Names<'a>,
    },
    ExistingEtcdUnreachable {
        has_client_certificate: bool,
    },
    ExistingEtcdWithoutQuorum {
        silent: Names<'a>,
    },

    // The control plane endpoint.
    EndpointCannotBeRemoved {
        members: Names<'a>,
    },
    NoLoadBalancerAnswers,
    NodeNotSwitchedToEndpoint {
        name: &'a NodeName,
    },
    EndpointNameResolvesToNode {
        name: &'a NodeName,
        host: &'a str,
        endpoint: Ipv4Addr,
    },
}

impl RefusalKind<'_> {
    fn node(&self) -> Option<&NodeName> {
        match self {
            Self::AdoptedNodeNeedsReset { node, .. }
            | Self::StaticPodsMissing { node, .. }
            | Self::UnlistedControlPlaneNode { node }
            | Self::NodeKeysMissing { node }
            | Self::OnlyOtherClustersData { node }
            | Self::EtcdJoinBlocked { node, .. }
            | Self::MemberNotRemovable { node, .. } => Some(node),
            _ => None,
        }
    }
}

impl From<RefusalKind<'_>> for Refusal {
    fn from(kind: RefusalKind<'_>) -> Self {
        Self::new(kind.node(), kind.problem(), kind.fix())
    }
}
