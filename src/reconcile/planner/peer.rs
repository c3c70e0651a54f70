//! A member that etcd knows by another place than its node's, as after `etcdutl snapshot restore` without `--initial-advertise-peer-urls`. Alone it
//! works so for years.

use super::{Facts, Next, Refusal};
use crate::clients::etcd;

/// Refuses all else: later rules would take the node for one without a member, and the member for another node's.
pub(super) fn astray(facts: &Facts<'_>, next: &mut Next) {
    let seen = &facts.world.etcd;
    for node in facts.etcd_nodes().filter(|node| !seen.stray(&node.name)) {
        let (name, place) = (&node.name, etcd::peer_url(node.address));
        let id = seen.statuses.get(name).map(|status| status.id);
        let own = seen.voters().find(|member| Some(member.id) == id);
        let Some(own) = own.filter(|own| node.adopted && own.peer != place) else {
            continue;
        };
        let pki = "/etc/kubernetes/pki/etcd";
        next.refusals.push(Refusal {
            node: None,
            seen: format!("etcd knows the member of {name} at {}, and others are to find it at {place}", own.peer),
            mend: format!(
                "if its static pod has `--listen-peer-urls={place}`: `kubectl --namespace kube-system exec etcd-{name} -- etcdctl --cacert {pki}/ca.crt \
                 --cert {pki}/peer.crt --key {pki}/peer.key member update {:x} --peer-urls {place}`",
                own.id
            ),
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::reconcile::planner::fixture::cluster;
    use crate::reconcile::planner::{Next, next};

    /// Its owner was told to call `kubeadm reset` on his only control-plane node.
    #[test]
    fn a_member_that_was_restored_by_hand_is_known_for_its_node_s() {
        let (mut plan, mut world) = cluster(1, 0);
        for node in &mut plan.nodes {
            node.adopted = node.joins();
        }
        world.etcd.members.as_mut().unwrap()[0].peer = "http://localhost:2380".to_owned();
        let Next { actions, refusals } = next(&plan, None, &world);
        assert_eq!((actions, refusals.len()), (vec![], 1), "{refusals:?}");
        assert!(refusals[0].mend.contains("member update"), "{refusals:?}");
    }
}
