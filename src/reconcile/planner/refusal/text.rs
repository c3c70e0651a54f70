//! The wording of the planner's refusals.

use super::{QuorumLoss, RefusalKind};
use crate::operations::upgrade;

impl RefusalKind<'_> {
    /// The problem that regent observed.
    pub(super) fn problem(self) -> String {
        match self {
            Self::AdoptedNodeNeedsReset { reason, .. } => reason.to_string(),
            Self::AdoptedNodeInOtherCluster { name } | Self::HostNodeInOtherCluster { name } => {
                format!(
                    "{name} now belongs to another cluster, according to its \
                 /etc/kubernetes/pki/ca.crt"
                )
            }
            Self::StaticPodsMissing { files, .. } => format!(
                "it lacks {} in /etc/kubernetes, and regent does not know an adopted node's \
                 original settings",
                files.join(", ")
            ),
            Self::InitObjectsMissing { objects, .. } => {
                format!("the cluster has no {}", objects.join(", "))
            }
            Self::UnlistedControlPlaneNode { .. } => {
                "this control-plane node was joined without regent, and is not in cluster.yaml"
                    .to_owned()
            }
            Self::PeerUrlMismatch {
                name,
                member,
                expected,
            } => format!(
                "the etcd member on {name} has the peer URL {}, but other members must reach it \
                 at {expected}",
                member.peer
            ),
            Self::ClusterIsNewer { running, planned } => format!(
                "the cluster was upgraded to Kubernetes {running} without regent, so nodes \
                 cannot join it with {planned}, the version in cluster.yaml"
            ),
            Self::RemovesLastCopy { nodes } => format!(
                "no remaining control-plane node has the cluster's data; the last copy may be \
                 on {}, no longer in cluster.yaml",
                nodes.join(", ")
            ),
            Self::DataOnUnlistedNodes { nodes } => format!(
                "{} may have the cluster's data, and no node in cluster.yaml has it",
                nodes.join(", ")
            ),
            Self::EtcdDataLost { evidence } => {
                format!("no node has etcd's data, although {evidence}: the data is lost")
            }
            Self::ClusterKeysLost { evidence } => format!(
                "no control-plane node has the cluster's keys, although {evidence}: they are \
                 lost"
            ),
            Self::NodeKeysMissing { .. } => {
                "it has etcd's data, but not the keys in /etc/kubernetes/pki that are needed to \
                 regenerate its other files"
                    .to_owned()
            }
            Self::OnlyOtherClustersData { .. } => {
                "it has the etcd data of another cluster, and no node has this cluster's data"
                    .to_owned()
            }
            Self::AmbiguousCluster {
                clusters,
                unobserved,
            } => {
                let found = match clusters {
                    [one] => format!(
                        "the cluster on {one} may differ from the one on {}",
                        unobserved.join(", ")
                    ),
                    _ => format!("there is one on {}", clusters.join(", and another on ")),
                };
                format!("regent has no kubeconfig that identifies its cluster, and {found}")
            }
            Self::EtcdJoinBlocked { silent, .. } => format!(
                "it cannot join etcd while the member on {} does not answer",
                silent.join(", ")
            ),
            Self::MemberNotRemovable { why, .. } => {
                format!("its etcd member cannot be removed: {why}")
            }
            Self::QuorumNeedsUnlistedNodes { nodes } => format!(
                "etcd has no quorum, and may regain it with {}, but regent does not start or \
                 give up nodes that are not in cluster.yaml",
                nodes.join(", ")
            ),
            Self::EtcdPortClosed => {
                "regent cannot reach any etcd member, although the API answers, so etcd has its \
                 quorum"
                    .to_owned()
            }
            Self::NoQuorum { loss, findings, .. } => loss.problem() + findings,
            Self::AllDatabasesDamaged { findings, .. } => {
                format!("etcd has no quorum, and no member has a sound database{findings}")
            }
            Self::OnlyMemberCrashed { findings, .. } => {
                format!("etcd's only member cannot start{findings}")
            }
            Self::DatabaseUnchecked { findings } => {
                format!("etcd has no quorum, and regent cannot tell which member to keep{findings}")
            }
            Self::SilentMemberMayBeNewer { nodes, .. } => format!(
                "the etcd member on {} does not answer, and may have newer data than the others",
                nodes.join(", ")
            ),
            Self::DataIsNewerThanBackup { data } => format!("a backup would be older than {data}"),
            Self::BackupWouldReplaceData { nodes } => format!(
                "etcd's data is still on {}, but no member answers",
                nodes.join(", ")
            ),
            Self::ExistingEtcdUnreachable {
                has_client_certificate: true,
            } => "none of the endpoints of `etcd.external` answers, or none accepts the client \
                 certificate"
                .to_owned(),
            Self::ExistingEtcdUnreachable {
                has_client_certificate: false,
            } => "none of the endpoints of `etcd.external` answers, or no control-plane node has \
                 a client certificate that etcd accepts (set one with `caFile`, `certFile` and \
                 `keyFile`)"
                .to_owned(),
            Self::ExistingEtcdWithoutQuorum { silent } => {
                format!("etcd has no quorum: {} does not answer", silent.join(", "))
            }
            Self::EndpointCannotBeRemoved { members } => format!(
                "the cluster has moved to a control plane endpoint, and etcd has another member \
                 ({}), so there is no way back to a single node's address",
                members.join(", ")
            ),
            Self::NoLoadBalancerAnswers => {
                "no load balancer serves the control plane endpoint".to_owned()
            }
            Self::NodeNotSwitchedToEndpoint { name } => {
                format!("{name} could not be switched to the control plane endpoint")
            }
            Self::EndpointNameResolvesToNode { name, host, .. } => {
                format!("{name} still resolves {host} to a single node's address")
            }
        }
    }

    /// How the user can fix the problem.
    pub(super) fn fix(self) -> String {
        match self {
            Self::AdoptedNodeNeedsReset { node, .. } => format!(
                "nothing was removed, because regent never resets an adopted node; repair it by \
                 hand, or remove `{node}` from `adopted` to take it out of the cluster"
            ),
            Self::AdoptedNodeInOtherCluster { name } => format!(
                "remove `{name}` from `adopted`, which makes this cluster forget the node and \
                 changes nothing on it; or join it to this cluster again"
            ),
            Self::HostNodeInOtherCluster { name } => format!(
                "remove its server from cluster.yaml, which makes this cluster forget the node \
                 and changes nothing on it; or run `kubeadm reset` on {name}, and `regent up` \
                 joins it again"
            ),
            Self::StaticPodsMissing { node, .. } => format!(
                "restore the manifests, or regenerate them with `kubeadm init phase` on the \
                 node; or remove `{node}` from `adopted` to take it out of the cluster"
            ),
            Self::InitObjectsMissing { run_on, .. } => format!(
                "create what is missing with `kubeadm init phase` on {run_on}, using the \
                 cluster's original kubeadm configuration"
            ),
            Self::UnlistedControlPlaneNode { node } => format!(
                "add it and its machine under `adopted`, or remove it with `kubeadm reset` on \
                 {node}"
            ),
            Self::PeerUrlMismatch {
                name,
                member,
                expected,
            } => {
                let pki = "/etc/kubernetes/pki/etcd";
                format!(
                    "if its static pod has `--listen-peer-urls={expected}`, run `kubectl \
                 --namespace kube-system exec etcd-{name} -- etcdctl --cacert {pki}/ca.crt \
                 --cert {pki}/peer.crt --key {pki}/peer.key member update {:x} --peer-urls \
                 {expected}`",
                    member.id
                )
            }
            Self::ClusterIsNewer { running, planned } => format!(
                "before any other change, {}",
                upgrade::how_to_follow(planned, running)
            ),
            Self::RemovesLastCopy { .. } => {
                "add them back to cluster.yaml and run `regent up`; remove them once the other \
                 nodes have joined"
                    .to_owned()
            }
            Self::DataOnUnlistedNodes { .. } => {
                "nothing was removed; add them to cluster.yaml and run `regent up`; if they \
                 have no data either, start from a backup with `regent up --from FILE \
                 --identity KEY`"
                    .to_owned()
            }
            Self::EtcdDataLost { .. } => {
                "put the nodes' disks back if you have them, or restore a backup with `regent \
                 restore --from FILE --identity KEY`; for a new, empty cluster, run `regent \
                 down` and `regent up`"
                    .to_owned()
            }
            Self::ClusterKeysLost { .. } => {
                "put a control-plane node's disk back if you have it; for a new, empty cluster, \
                 run `regent down` and `regent up`"
                    .to_owned()
            }
            Self::NodeKeysMissing { .. } => "nothing was removed; put the keys back".to_owned(),
            Self::OnlyOtherClustersData { node } => format!(
                "nothing was removed; if you do not need that data, delete it with `kubeadm \
                 reset` on {node}, then run `regent up`"
            ),
            Self::AmbiguousCluster { clusters, .. } => {
                let first = match clusters {
                    [_] => "make sure that every control-plane node is in cluster.yaml and answers",
                    _ => "run `kubeadm reset` on the nodes of the wrong cluster",
                };
                format!(
                    "nothing was removed; {first}, or replace the kubeconfig in regent's state directory with \
                 /etc/kubernetes/admin.conf from a node of the right cluster; then run `regent \
                 up`"
                )
            }
            Self::EtcdJoinBlocked { alternatives, .. } => {
                format!("check `regent status` and that node's log{alternatives}")
            }
            Self::MemberNotRemovable { alternatives, .. } => format!(
                "nothing was removed; repair the other etcd members first, then run `regent \
                 up`{alternatives}"
            ),
            Self::QuorumNeedsUnlistedNodes { .. } => {
                "nothing was removed; add them to cluster.yaml and run `regent up`; remove them \
                 once etcd has its quorum again"
                    .to_owned()
            }
            Self::EtcdPortClosed => {
                "nothing was changed; open port 2379 of the etcd nodes to this machine, then \
                 run `regent up`"
                    .to_owned()
            }
            Self::NoQuorum {
                loss,
                recovery: None,
                ..
            } => loss.fix().to_owned(),
            Self::NoQuorum {
                loss,
                recovery: Some((command, data)),
                ..
            } => format!(
                "{}; if they are permanently lost, continue from {data} with {command}",
                loss.fix()
            ),
            Self::AllDatabasesDamaged {
                restore: Some(command),
                ..
            } => format!("nothing was removed; restore a backup with {command}"),
            Self::AllDatabasesDamaged { restore: None, .. } => {
                "nothing was removed; restore etcd from its own snapshot with `etcdutl snapshot \
                 restore`"
                    .to_owned()
            }
            Self::OnlyMemberCrashed { name, .. } => format!(
                "nothing was removed; to continue from that database, and lose the writes that are \
                 only in its write-ahead log, run `regent restore --accept-data-loss {name}`"
            ),
            Self::DatabaseUnchecked { .. } => {
                "nothing was removed; fix what keeps regent from checking, then run `regent \
                 restore`; to give up data unchecked, name its node with `--accept-data-loss`"
                    .to_owned()
            }
            Self::SilentMemberMayBeNewer { command, .. } => format!(
                "nothing was removed; find the cause with `regent logs NODE`; if the node is \
                 permanently lost, name it too: {command}"
            ),
            Self::DataIsNewerThanBackup { .. } => {
                "run `regent restore` without `--from` to continue from that data".to_owned()
            }
            Self::BackupWouldReplaceData { nodes } => format!(
                "to discard that data, name its nodes too: `--accept-data-loss {}`",
                nodes.join(",")
            ),
            Self::ExistingEtcdUnreachable { .. } | Self::ExistingEtcdWithoutQuorum { .. } => {
                "regent does not manage an existing etcd; make sure that it runs and that the \
                 nodes can reach it, then run `regent up`"
                    .to_owned()
            }
            Self::EndpointCannotBeRemoved { .. } => {
                "remove `endpoint: none` from cluster.yaml, then run `regent up` to finish the \
                 move"
                    .to_owned()
            }
            Self::NoLoadBalancerAnswers | Self::NodeNotSwitchedToEndpoint { .. } => {
                "nodes that have not switched yet keep using the old API address; fix the \
                 failure, then run `regent up` to resume"
                    .to_owned()
            }
            Self::EndpointNameResolvesToNode { endpoint, .. } => format!(
                "make that name resolve to {endpoint} on every node, in DNS or `/etc/hosts`, \
                 then run `regent up` to resume"
            ),
        }
    }
}

impl QuorumLoss<'_> {
    fn problem(self) -> String {
        const NO_QUORUM: &str = "etcd has data and no quorum";
        match self {
            Self::DisksLost { nodes, voting } => format!(
                "etcd has lost its quorum: the data on {} is gone, so {} of {voting} voting \
                 members are left and {} are needed",
                nodes.join(", "),
                voting.saturating_sub(nodes.len()),
                voting / 2 + 1
            ),
            Self::MembersSilent([]) | Self::NoAnswer => {
                format!("{NO_QUORUM}: none of its members answers")
            }
            Self::MembersSilent(nodes) => format!(
                "{NO_QUORUM}: its members on {} do not answer",
                nodes.join(", ")
            ),
        }
    }

    fn fix(self) -> &'static str {
        match self {
            Self::DisksLost { .. } => {
                "nothing was removed; put the disks of these nodes back, then run `regent up`"
            }
            Self::MembersSilent(_) | Self::NoAnswer => {
                "nothing was removed; find the cause with `regent logs NODE`, repair the node, \
                 then run `regent up`"
            }
        }
    }
}
