//! Detects an etcd member whose peer URL is not its node's address, as after `etcdutl snapshot restore` without
//! `--initial-advertise-peer-urls`. A single member can run like that for years.

use regent_clients::etcd;

use super::{Facts, Next, RefusalKind};

/// Refuses for the whole cluster. Later rules would think that the node has no member, and that the member belongs to
/// another node.
pub(super) fn refuse_peer_url_mismatch(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.observed.etcd;
    for node in facts
        .etcd_nodes()
        .filter(|node| !etcd.is_in_another_cluster(&node.name))
    {
        let (name, place) = (&node.name, etcd::peer_url(node.address));
        let id = etcd.statuses.get(name).map(|status| status.id);
        let own = etcd.voters().find(|member| Some(member.id) == id);
        let Some(own) = own.filter(|own| node.kind().is_host() && own.peer != place) else {
            continue;
        };
        next.refuse(RefusalKind::PeerUrlMismatch {
            name,
            member: own,
            expected: &place,
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::planner::fixture::cluster;
    use crate::planner::{Next, next};

    /// The hint must not suggest `kubeadm reset` on the only control-plane node.
    #[test]
    fn a_wrong_peer_url_is_refused_with_the_command_to_fix_it() {
        let (mut plan, mut observed) = cluster(1, 0);
        for node in &mut plan.nodes {
            node.adopted = node.joins();
        }
        observed.etcd.members.as_mut().unwrap()[0].peer = "http://localhost:2380".to_owned();
        let Next { actions, refusals } = next(&plan, None, &observed);
        assert_eq!((actions, refusals.len()), (vec![], 1), "{refusals:?}");
        assert!(refusals[0].remedy.contains("member update"), "{refusals:?}");
    }
}
