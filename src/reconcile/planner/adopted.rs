//! Nodes that somebody else has set up: regent could not make them anew, so it clears nothing away there, and founds nothing.

use super::{Action, Facts, Next, Refusal};
use crate::clients::etcd::Member;
use crate::clients::kubernetes::NodeStatus;
use crate::config::Endpoint;
use crate::infra::provider::DomainState;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole, Plan};
use crate::reconcile::observe::state::kubeadm::{STATIC_PODS, made_on};
use crate::reconcile::observe::state::{Kubeadm, ObservedState};

/// The world before the first `up`: empty, or the cluster that somebody else has made. Where regent brings the load balancers, that one has its
/// endpoint at a node's own address until then.
pub(in crate::reconcile) fn before_up(wanted: &Plan) -> ObservedState {
    let mut world = ObservedState::default();
    let Some(first) = wanted.control_plane().find(|node| node.adopted) else {
        return world;
    };
    let mut made = wanted.clone();
    made.nodes.retain(|node| node.adopted);
    if wanted.load_balancers().next().is_some() {
        (made.endpoint, made.network.endpoint) = (Endpoint::None, first.address);
    }
    for node in &made.nodes {
        let name = node.name.clone();
        world.domains.insert(name.clone(), DomainState::Running);
        let joined = match node.role {
            NodeRole::ControlPlane => Action::Init(name),
            _ => Action::JoinWorker(name),
        };
        world.expect(&made, &joined);
    }
    // regent is let in there by the first `up`.
    (world.kubeconfig, world.trusted) = Default::default();
    world
}

impl Next {
    /// A node begins anew, for what was seen of it.
    pub(super) fn reset(&mut self, node: &NodePlan, seen: impl Into<String>) {
        let name = node.name.clone();
        if !node.adopted {
            return self.actions.push(Action::Reset(name));
        }
        self.refusals.push(Refusal {
            seen: seen.into(),
            mend: format!(
                "nothing was removed, since somebody else has set it up; mend it there, or take `{name}` out of `adopted`, and it leaves the \
                 cluster"
            ),
            node: Some(name),
        });
    }
}

/// A node that its owner has had join or begin another cluster is none of this one's business: every later rule would have its kubelet,
/// kubeconfigs or certificates be this one's.
pub(super) fn elsewhere(facts: &Facts<'_>, next: &mut Next) {
    let adopted = facts.wanted.adopted();
    for NodePlan { name, .. } in adopted.filter(|node| facts.foreign(node)) {
        next.refusals.push(Refusal {
            node: None,
            seen: format!("{name} is of another cluster now, by its /etc/kubernetes/pki/ca.crt"),
            mend: format!("take `{name}` out of `adopted`: this cluster forgets it, and nothing is done there; or have it join this one again"),
        });
    }
}

/// Why static pods that somebody's node lacks are not written anew: they may have had flags and volumes that the file has no words for, and without
/// its `--etcd-prefix` an API server shows an empty cluster.
pub(super) fn without_static_pods(node: &NodePlan, found: &Kubeadm) -> Option<Refusal> {
    let mut missing = made_on(node, &STATIC_PODS);
    missing.retain(|file| !found.files.contains(*file));
    let name = &node.name;
    (node.adopted && !missing.is_empty()).then(|| Refusal {
        node: Some(name.clone()),
        seen: format!("it lacks {} in /etc/kubernetes, and regent does not know what its owner had there", missing.join(", ")),
        mend: format!("put that back, or have `kubeadm init phase` write it there; or take `{name}` out of `adopted`, and it leaves the cluster"),
    })
}

/// Makes what is missing of `kubeadm init`'s work in the API, on a node that is whole.
pub(super) fn complete(facts: &Facts<'_>, next: &mut Next, on: &NodePlan, missing: &[String]) {
    if facts.wanted.adopted().next().is_none() {
        return next.actions.push(Action::Init(on.name.clone()));
    }
    next.refusals.push(Refusal {
        node: None,
        seen: format!("the cluster has no {}", missing.join(", ")),
        mend: format!(
            "`kubeadm init phase` on {} makes it, with the configuration of whoever has made the cluster",
            on.name
        ),
    });
}

/// Whether a member that nobody planned may be of a node that whoever has made the cluster has had join, and has not deleted since.
pub(super) fn is_somebodys(facts: &Facts<'_>, name: &NodeName, member: &Member) -> bool {
    let api = facts.world.api.seen();
    // A member need not have its node's name.
    let is_there = |node: &NodeStatus| {
        let address = node.address.as_ref();
        node.name == name.as_str()
            || address.is_some_and(|at| member.peer.contains(&format!("//{at}:")))
    };
    let is_deleted = api.is_some_and(|api| !api.nodes.iter().any(is_there));
    let is_named_so = !member.name.is_empty() && !name.is_regents();
    facts.wanted.adopted().next().is_some() && is_named_so && !is_deleted
}

/// Why such a member stays.
pub(super) fn unnamed(name: NodeName) -> Refusal {
    let seen =
        "it is a control-plane node that somebody has had join, and the file does not name it";
    Refusal {
        seen: seen.to_owned(),
        mend: format!(
            "name it, with its machine, below `adopted`; or take it out there: `kubeadm reset` on {name}"
        ),
        node: Some(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::kubernetes::KubeadmSettings;
    use crate::config::{BalancerNodes, ClusterSpec, PodNetwork, Versions};
    use crate::plan::ExistingEtcd;
    use crate::reconcile::observe::state::Api;
    use crate::reconcile::planner::fixture::{
        blank, change, cluster, delete_node, forget_member, name, no_quorum, wished,
    };
    use crate::reconcile::planner::{next, steps};

    /// A healthy cluster of which somebody else has made one node.
    fn adopted(node: &str) -> (Plan, ObservedState) {
        let (mut plan, mut world) = cluster(3, 1);
        world.checks.clear();
        let node = plan.nodes.iter_mut().find(|one| one.name == name(node));
        node.unwrap().adopted = true;
        (plan, world)
    }

    fn refused(plan: &Plan, world: &ObservedState) -> String {
        let Next { actions, refusals } = next(plan, None, world);
        assert_eq!(actions, []);
        let told: Vec<_> = refusals.iter().map(ToString::to_string).collect();
        told.join("\n")
    }

    /// `regent plan` had kubeadm found a cluster on the server of one that runs.
    #[test]
    fn the_first_up_finds_somebody_s_cluster() {
        let way = |change: fn(&mut ClusterSpec)| -> Vec<String> {
            let plan = wished(|spec| {
                spec.network.cidr = "192.0.2.0/24".parse().unwrap();
                (spec.network.cni, spec.workers.count) = (PodNetwork::None, 0);
                let own = &mut spec.control_plane;
                own.adopted = [(name("server1"), "192.0.2.11".parse().unwrap())].into();
                own.count = 1;
                change(spec);
            });
            steps(&plan).iter().map(ToString::to_string).collect()
        };
        // As it is, by one node's own address or somebody's load balancer.
        let known = ["kubeconfig server1", "manifests", "settle"];
        assert_eq!(
            way(|spec| spec.control_plane.endpoint = Endpoint::None),
            known
        );
        let balanced = way(|spec| {
            spec.load_balancer.external = Some("192.0.2.9".parse().unwrap());
            spec.load_balancer.name = Some("api.example.org:6443".parse().unwrap());
        });
        assert_eq!(balanced, known);
        let grown = way(|spec| {
            spec.control_plane.count = 2;
            spec.control_plane.machines = vec!["192.0.2.12".parse().unwrap()];
            spec.load_balancer.on = BalancerNodes::ControlPlane;
            spec.load_balancer.address = Some("192.0.2.10".parse().unwrap());
        });
        let expected = [
            "start m1",
            "configure m1",
            "connectivity",
            "load balancer m1",
            "serving certificate server1",
            "repoint server1",
            "kubeconfig server1",
            "endpoint",
            "join control plane m1",
            "manifests",
            "settle",
        ];
        assert_eq!(grown, expected);
    }

    /// Two members, of which each is needed, are two for no longer than they must.
    #[test]
    fn servers_join_at_once_and_a_lab_s_nodes_in_turn() {
        let (mut plan, mut world) = adopted("m1");
        for node in ["m2", "m3"] {
            blank(&mut world, node);
            forget_member(&mut world, &plan, node);
            delete_node(&mut world, node);
        }
        world.run.connected = true;
        let joins = |plan: &Plan| next(plan, Some(plan), &world).actions;
        let both = ["m2", "m3"].map(|node| Action::JoinControlPlane(name(node)));
        assert_eq!(joins(&plan), both[..1]);
        for node in &mut plan.nodes {
            node.machine = Some(node.address.to_string().parse().unwrap());
        }
        assert_eq!(joins(&plan), both);
    }

    #[test]
    fn nor_is_it_cleared_away_where_etcd_is_external() {
        let (mut plan, mut world) = adopted("m2");
        for node in &mut plan.nodes {
            node.external_etcd = node.has_member();
        }
        plan.existing_etcd = Some(ExistingEtcd {
            endpoints: Vec::new(),
            client: None,
        });
        change(&mut world, "m2", |guest| {
            guest.kubeadm.files.remove("pki/ca.key");
        });
        assert!(refused(&plan, &world).contains("nothing was removed"));
    }

    /// Its etcd has another address than its Node, or its data on a disk that is away, its CA's key is kept elsewhere, or its kubelet's certificate has
    /// ended.
    #[test]
    fn what_somebody_has_set_up_is_not_cleared_away() {
        let (plan, mut world) = adopted("m2");
        forget_member(&mut world, &plan, "m2");
        assert!(refused(&plan, &world).contains("nothing was removed"));

        let (plan, mut world) = adopted("m2");
        change(&mut world, "m2", |guest| guest.kubeadm.data = false);
        assert!(refused(&plan, &world).contains("/var/lib/etcd has none"));

        let (plan, mut world) = adopted("m2");
        change(&mut world, "m2", |guest| {
            guest.kubeadm.files.remove("pki/ca.key");
        });
        assert!(refused(&plan, &world).contains("put the keys back"));

        let (plan, mut world) = adopted("m2");
        change(&mut world, "m2", |guest| {
            guest.kubeadm.files.remove("manifests/kube-apiserver.yaml");
        });
        assert!(refused(&plan, &world).contains("it lacks manifests/kube-apiserver.yaml in"));

        let (plan, mut world) = adopted("w1");
        change(&mut world, "w1", |guest| {
            guest.kubeadm.files.remove("pki/ca.crt");
        });
        assert!(refused(&plan, &world).contains("take `w1` out of `adopted`"));
    }

    /// He was told of a command that regent refuses for such a node.
    #[test]
    fn who_keeps_others_from_joining_leaves() {
        let (plan, mut world) = adopted("m2");
        world.etcd.statuses.remove(&name("m2"));
        blank(&mut world, "m3");
        (world.run.waited, world.run.connected) = (true, true);
        let mut lost = world.clone();
        forget_member(&mut world, &plan, "m3");
        delete_node(&mut world, "m3");
        let told = refused(&plan, &world);
        assert!(told.contains("take `m2` out of `adopted`"), "{told}");
        assert!(!told.contains("--accept-data-loss"), "{told}");
        // Without a quorum nobody leaves.
        no_quorum(&mut lost);
        let told = refused(&plan, &lost);
        let way = "--accept-data-loss m2,m3`, once etcd's data on m2 is saved elsewhere and `kubeadm reset` was run there";
        assert!(told.contains(way), "{told}");
    }

    /// He had gone on with `kubeadm upgrade apply`, and `up` had his next node take the version before.
    #[test]
    fn a_version_to_which_somebody_has_brought_his_cluster_stays() {
        let (mut plan, mut world) = adopted("m1");
        let mut versions = Versions::known().built.keys().rev().copied();
        let (new, old) = (versions.next().unwrap(), versions.next().unwrap());
        plan.kubernetes = new;
        match &mut world.api {
            Api::Answers(api) => api.told = Some(KubeadmSettings::of(&plan).unwrap()),
            Api::Silent(why) => panic!("{why}"),
        }
        plan.kubernetes = old;
        // regent's own goes back with the file.
        let mut own = plan.clone();
        own.nodes.iter_mut().for_each(|node| node.adopted = false);
        for (plan, action) in [(&plan, Action::Settle), (&own, Action::Configuration)] {
            assert_eq!(next(plan, None, &world).actions, [action]);
        }
        blank(&mut world, "w1");
        delete_node(&mut world, "w1");
        let told = refused(&plan, &world);
        assert!(told.contains(&format!("Kubernetes {new}")), "{told}");
        assert!(told.contains("take m1 out of `adopted`"), "{told}");
        plan.nodes.retain(|node| node.adopted || !node.has_member());
        let told = refused(&plan, &world);
        assert!(told.contains("`regent adopt`"), "{told}");
    }

    #[test]
    fn a_cluster_of_somebody_s_is_not_founded_again() {
        let (plan, mut world) = adopted("m1");
        match &mut world.api {
            Api::Answers(api) => {
                api.unfounded = vec!["DaemonSet kube-system/kube-proxy".to_owned()];
            }
            Api::Silent(why) => panic!("{why}"),
        }
        assert!(refused(&plan, &world).contains("no DaemonSet kube-system/kube-proxy"));
    }

    /// Its kubelet was started, and led to this cluster's endpoint.
    #[test]
    fn nothing_is_done_to_who_has_gone_to_another_cluster() {
        for node in ["m2", "w1"] {
            let (plan, mut world) = adopted(node);
            change(&mut world, node, |guest| {
                (guest.ca, guest.kubelet) = (Some("another".to_owned()), false);
            });
            let told = refused(&plan, &world);
            assert!(
                told.contains(&format!("{node} is of another cluster now")),
                "{told}"
            );
        }
    }

    /// Its etcd had not started yet, and was revived once more.
    #[test]
    fn a_revived_member_is_waited_for() {
        let (plan, mut world) = cluster(1, 0);
        no_quorum(&mut world);
        world.etcd = Default::default();
        (world.run.lost, world.run.waited) = ([name("server2")].into(), true);
        let revive = Action::Revive(name("m1"));
        assert_eq!(
            next(&plan, None, &world).actions,
            std::slice::from_ref(&revive)
        );
        world.run.after(&revive);
        let then = next(&plan, None, &world).actions;
        assert!(matches!(*then, [Action::AwaitEtcd(_)]), "{then:?}");
    }

    /// `up --lost` failed as it tried to log in there.
    #[test]
    fn a_server_that_is_gone_is_not_drained() {
        let (recorded, mut world) = adopted("w1");
        let mut plan = recorded.clone();
        plan.nodes.retain(|node| !node.adopted);
        let actions = |world: &ObservedState| next(&plan, Some(&recorded), world).actions;
        assert_eq!(actions(&world), [Action::Drain(name("w1"))]);
        world.domains.remove(&name("w1"));
        assert_eq!(actions(&world), [Action::DeleteNode(name("w1"))]);
    }
}
