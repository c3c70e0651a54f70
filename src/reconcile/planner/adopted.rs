//! Rules for adopted nodes. regent cannot recreate them, so it never resets them or runs `kubeadm init` there
//! (condition 6).

use regent_clients::etcd::Member;
use regent_clients::kubernetes::NodeStatus;
use regent_infra::provider::DomainState;
use regent_model::config::Endpoint;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::{Action, Facts, Next, Refusal, RefusalKind, ResetReason};
use crate::observe::state::kubeadm::{STATIC_PODS, made_on};
use crate::observe::state::{Kubeadm, ObservedState};

/// The state before the first `up`: empty, or the adopted cluster. If regent adds the load balancers, that cluster's
/// endpoint is still a single node's address.
pub(crate) fn before_up(wanted: &Plan) -> ObservedState {
    let mut observed = ObservedState::default();
    let exists = |node: &NodePlan| !node.kind().is_installed_by_regent();
    let Some(first) = wanted.control_plane().find(|node| exists(node)) else {
        return observed;
    };
    let mut made = wanted.clone();
    made.nodes.retain(exists);
    if wanted.load_balancers().next().is_some() {
        (made.endpoint, made.network.endpoint) = (Endpoint::None, first.address);
    }
    let mut joins = Vec::new();
    for node in &made.nodes {
        let name = node.name.clone();
        observed.domains.insert(name.clone(), DomainState::Running);
        joins.push(match node.role {
            NodeRole::ControlPlane => Action::Init(name),
            _ => Action::JoinWorker(name),
        });
    }
    observed.expect_all(&made.indexed(), &joins);
    // The first `up` fetches the kubeconfig.
    (observed.kubeconfig, observed.trusted) = Default::default();
    observed
}

impl Next {
    /// Resets a node so that it can join again, or refuses if regent cannot join it.
    pub(super) fn reset(&mut self, node: &NodePlan, reason: ResetReason) {
        match node.kind().is_installed_by_regent() {
            true => self.actions.push(Action::Reset(node.name.clone())),
            false => self.refuse(RefusalKind::AdoptedNodeNeedsReset {
                node: &node.name,
                reason,
            }),
        }
    }
}

/// Refuses to continue if a host node or an adopted one now belongs to another cluster. Later rules would take over its kubelet,
/// kubeconfigs or certificates.
pub(super) fn refuse_foreign_nodes(facts: &Facts<'_>, next: &mut Next) {
    for node in facts.wanted.hosts().filter(|node| facts.is_foreign(node)) {
        let name = &node.name;
        next.refuse(match node.kind().is_installed_by_regent() {
            true => RefusalKind::HostNodeInOtherCluster { name },
            false => RefusalKind::AdoptedNodeInOtherCluster { name },
        });
    }
}

/// Refuses to regenerate an adopted node's static pods. They may have had flags and volumes that `cluster.yaml` cannot
/// express: without its `--etcd-prefix`, for example, an API server shows an empty cluster.
pub(super) fn refuse_missing_static_pods(node: &NodePlan, found: &Kubeadm) -> Option<Refusal> {
    let mut missing = made_on(node, &STATIC_PODS);
    missing.retain(|file| !found.files.contains(*file));
    let refusal = RefusalKind::StaticPodsMissing {
        node: &node.name,
        files: &missing,
    };
    (!node.kind().is_installed_by_regent() && !missing.is_empty()).then(|| refusal.into())
}

/// Recreates the missing objects of `kubeadm init` from a fully joined node, unless the cluster is adopted.
pub(super) fn complete(facts: &Facts<'_>, next: &mut Next, on: &NodePlan, missing: &[String]) {
    if facts.wanted.adopted().next().is_none() {
        return next.actions.push(Action::Init(on.name.clone()));
    }
    next.refuse(RefusalKind::InitObjectsMissing {
        objects: missing,
        run_on: &on.name,
    });
}

/// Whether an unplanned member may belong to a node that the cluster's owner joined and has not deleted.
pub(super) fn was_joined_by_owner(facts: &Facts<'_>, name: &NodeName, member: &Member) -> bool {
    let api = facts.observed.api.observation();
    // A member's name may differ from its node's.
    let is_there = |node: &NodeStatus| {
        let address = node.address.as_ref();
        node.name == name.as_str()
            || address.is_some_and(|at| member.peer.contains(&format!("//{at}:")))
    };
    let is_deleted = api.is_some_and(|api| !api.nodes.iter().any(is_there));
    // An unfinished `up` installed the node, or its name has passed from a lost server to a new one.
    let planned = facts.wanted.node(name);
    let is_own = facts.wanted.has_generated(name)
        || planned.map_or(facts.observed.domains.contains_key(name), |node| {
            node.kind().is_installed_by_regent()
        });
    facts.wanted.hosts().next().is_some() && !member.name.is_empty() && !is_own && !is_deleted
}

#[cfg(test)]
mod tests {
    use regent_clients::kubernetes::KubeadmSettings;
    use regent_model::config::{BalancerNodes, ClusterSpec, PodNetwork, Versions};
    use regent_model::plan::{ExistingEtcd, ImageArchive};

    use super::*;
    use crate::fixture::{api, assert_contains};
    use crate::planner::fixture::{
        blank, change, cluster, delete_node, forget_member, name, no_answers, no_quorum, plan_with,
        refusals, remove_file, take_out,
    };
    use crate::planner::{next, steps};

    /// A healthy cluster with one adopted node.
    fn adopted(node: &str) -> (Plan, ObservedState) {
        let (mut plan, mut observed) = cluster(3, 1);
        observed.checks.clear();
        let node = plan.nodes.iter_mut().find(|one| one.name == name(node));
        node.unwrap().adopted = true;
        (plan, observed)
    }

    fn refused(plan: &Plan, observed: &ObservedState) -> String {
        refusals(plan, observed).join("\n")
    }

    #[test]
    fn an_adopted_node_gets_the_users_images_but_not_the_stores() {
        let (mut plan, mut observed) = adopted("w1");
        plan.images = vec![ImageArchive {
            file: "web.tar".into(),
            source: "web.tar".into(),
            sha256: "00ff".to_owned(),
            names: ["example.com/web:1".to_owned()].into(),
            versioned: false,
        }];
        let loads = |plan: &Plan, observed: &ObservedState| {
            let actions = next(plan, None, observed).actions;
            actions.contains(&Action::Load(name("w1")))
        };
        assert!(loads(&plan, &observed));
        let mut of_the_store = plan.clone();
        of_the_store.images[0].versioned = true;
        assert!(!loads(&of_the_store, &observed));
        change(&mut observed, "w1", |guest| {
            guest.ca = Some("another cluster's".to_owned());
        });
        assert!(!loads(&plan, &observed));
    }

    /// The preview must not run `kubeadm init` on a server of an existing cluster.
    #[test]
    fn the_first_up_starts_from_the_adopted_cluster() {
        let sequence = |change: fn(&mut ClusterSpec)| -> Vec<String> {
            let plan = plan_with(|spec| {
                spec.network.cidr = "192.0.2.0/24".parse().unwrap();
                (spec.network.cni, spec.workers.count) = (PodNetwork::None, 0);
                let own = &mut spec.control_plane;
                own.adopted = [(name("server1"), "192.0.2.11".parse().unwrap())].into();
                own.count = 1;
                spec.load_balancer.tuning = regent_model::config::Tuning::KubeadmDocs;
                change(spec);
            });
            steps(&plan).iter().map(ToString::to_string).collect()
        };
        // The cluster stays as it is, behind a node's address or an external load balancer.
        let known = ["kubeconfig server1", "manifests", "settle"];
        assert_eq!(
            sequence(|spec| spec.control_plane.endpoint = Endpoint::None),
            known
        );
        let balanced = sequence(|spec| {
            spec.load_balancer.external = Some("192.0.2.9".parse().unwrap());
            spec.load_balancer.name = Some("api.example.org:6443".parse().unwrap());
        });
        assert_eq!(balanced, known);
        let grown = sequence(|spec| {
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

    /// A two-member etcd needs both members, so that phase should be as short as possible.
    #[test]
    fn servers_join_concurrently_and_lab_nodes_sequentially() {
        let (mut plan, mut observed) = adopted("m1");
        for node in ["m2", "m3"] {
            take_out(&mut observed, &plan, node);
        }
        observed.run.connected = true;
        let joins = |plan: &Plan| next(plan, Some(plan), &observed).actions;
        let both = ["m2", "m3"].map(|node| Action::JoinControlPlane(name(node)));
        assert_eq!(joins(&plan), both[..1]);
        for node in &mut plan.nodes {
            node.machine = Some(node.address.to_string().parse().unwrap());
        }
        assert_eq!(joins(&plan), both);
    }

    #[test]
    fn an_adopted_node_is_not_reset_with_external_etcd() {
        let (mut plan, mut observed) = adopted("m2");
        for node in &mut plan.nodes {
            node.external_etcd = node.has_member();
        }
        plan.existing_etcd = Some(ExistingEtcd {
            endpoints: Vec::new(),
            client: None,
        });
        remove_file(&mut observed, "m2", "pki/ca.key");
        assert!(refused(&plan, &observed).contains("nothing was removed"));
    }

    /// Possible causes: etcd's address differs from the Node's, the data disk is not mounted, the CA key is kept
    /// elsewhere, or the kubelet's certificate has expired.
    #[test]
    fn a_damaged_adopted_node_is_not_reset() {
        let (plan, mut observed) = adopted("m2");
        forget_member(&mut observed, &plan, "m2");
        assert!(refused(&plan, &observed).contains("nothing was removed"));

        let (plan, mut observed) = adopted("m2");
        change(&mut observed, "m2", |guest| guest.kubeadm.data = false);
        assert!(refused(&plan, &observed).contains("/var/lib/etcd has no data"));

        let pod = "manifests/kube-apiserver.yaml";
        for (node, file, words) in [
            ("m2", "pki/ca.key", "put the keys back"),
            ("m2", pod, "it lacks manifests/kube-apiserver.yaml in"),
            ("w1", "pki/ca.crt", "remove `w1` from `adopted`"),
        ] {
            let (plan, mut observed) = adopted(node);
            remove_file(&mut observed, node, file);
            assert_contains(&refused(&plan, &observed), words);
        }
    }

    /// The hint must not suggest a command that regent refuses for adopted nodes.
    #[test]
    fn the_hint_for_a_silent_adopted_member_is_to_remove_it() {
        let (plan, mut observed) = adopted("m2");
        observed.etcd.statuses.remove(&name("m2"));
        blank(&mut observed, "m3");
        (observed.run.waited, observed.run.connected) = (true, true);
        let mut lost = observed.clone();
        forget_member(&mut observed, &plan, "m3");
        delete_node(&mut observed, "m3");
        let message = refused(&plan, &observed);
        assert!(message.contains("remove `m2` from `adopted`"), "{message}");
        assert!(!message.contains("--accept-data-loss"), "{message}");
        // Without a quorum, no member can leave.
        no_quorum(&mut lost);
        let message = refused(&plan, &lost);
        let sequence = "--accept-data-loss m2,m3`, after saving etcd's data on m2 elsewhere and running `kubeadm reset` there";
        assert!(message.contains(sequence), "{message}");
    }

    /// After the owner's `kubeadm upgrade apply`, `up` must not put the older version back into kubeadm's
    /// configuration.
    #[test]
    fn an_upgrade_by_the_owner_is_not_rolled_back() {
        let (mut plan, mut observed) = adopted("m1");
        let mut versions = Versions::known().built.keys().rev().copied();
        let (new, old) = (versions.next().unwrap(), versions.next().unwrap());
        plan.kubernetes = new;
        api(&mut observed).told = Some(KubeadmSettings::of(&plan).unwrap());
        plan.kubernetes = old;
        // A cluster that regent created follows cluster.yaml back to the older version.
        let mut own = plan.clone();
        own.nodes.iter_mut().for_each(|node| node.adopted = false);
        for (plan, action) in [(&plan, Action::Settle), (&own, Action::Configuration)] {
            assert_eq!(next(plan, None, &observed).actions, [action]);
        }
        blank(&mut observed, "w1");
        delete_node(&mut observed, "w1");
        let message = refused(&plan, &observed);
        assert!(message.contains(&format!("Kubernetes {new}")), "{message}");
        let way_out = format!("set `kubernetes: {new}` in cluster.yaml");
        assert!(message.contains(&way_out), "{message}");
        // `up` cannot skip a minor version.
        plan.kubernetes = "1.31.4".parse().unwrap();
        let message = refused(&plan, &observed);
        assert!(message.contains("`regent adopt --ssh NODE`"), "{message}");
    }

    #[test]
    fn kubeadm_init_never_runs_on_an_adopted_cluster() {
        let (plan, mut observed) = adopted("m1");
        let api = api(&mut observed);
        api.unfounded = vec!["DaemonSet kube-system/kube-proxy".to_owned()];
        assert!(refused(&plan, &observed).contains("no DaemonSet kube-system/kube-proxy"));
    }

    /// regent must not start that node's kubelet or point it at this cluster's endpoint.
    #[test]
    fn an_adopted_node_of_another_cluster_is_left_alone() {
        for node in ["m2", "w1"] {
            let (plan, mut observed) = adopted(node);
            change(&mut observed, node, |guest| {
                (guest.ca, guest.kubelet) = (Some("another".to_owned()), false);
            });
            let message = refused(&plan, &observed);
            assert!(
                message.contains(&format!("{node} now belongs to another cluster")),
                "{message}"
            );
        }
    }

    /// A member that has not started yet must not be revived a second time.
    #[test]
    fn a_revived_member_is_waited_for() {
        let (plan, mut observed) = cluster(1, 0);
        no_answers(&mut observed);
        (observed.run.lost, observed.run.waited) = ([name("server2")].into(), true);
        let revive = Action::Revive(name("m1"));
        assert_eq!(
            next(&plan, None, &observed).actions,
            std::slice::from_ref(&revive)
        );
        observed.run.record_success(&revive);
        let then = next(&plan, None, &observed).actions;
        assert!(matches!(*then, [Action::AwaitEtcd(_)]), "{then:?}");
    }

    /// Kubernetes allows kubelets that are three minor versions older than the API server.
    #[test]
    fn older_kubelets_are_left_alone_until_an_upgrade() {
        let (plan, mut observed) = adopted("w1");
        // Only a healthy cluster is upgraded.
        observed.checks = cluster(3, 1).1.checks;
        let api = api(&mut observed);
        let worker = api.nodes.iter_mut().find(|node| node.name == "w1");
        worker.unwrap().kubelet = format!("v1.{}.0", plan.kubernetes.minor - 3);
        let upgrades = |observed: &ObservedState| {
            let actions = next(&plan, Some(&plan), observed).actions;
            actions.contains(&Action::Upgrade(name("w1")))
        };
        assert!(upgrades(&observed));
        observed.keeps_versions = true;
        assert!(!upgrades(&observed));
    }

    /// `up --lost` must not try to log in to the lost server.
    #[test]
    fn a_server_that_is_gone_is_not_drained() {
        let (recorded, mut observed) = adopted("w1");
        let mut plan = recorded.clone();
        plan.nodes.retain(|node| !node.adopted);
        let actions = |observed: &ObservedState| next(&plan, Some(&recorded), observed).actions;
        assert_eq!(actions(&observed), [Action::Drain(name("w1"))]);
        observed.domains.remove(&name("w1"));
        assert_eq!(actions(&observed), [Action::DeleteNode(name("w1"))]);
    }
}
