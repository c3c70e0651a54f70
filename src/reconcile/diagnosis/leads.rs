//! Says where to look when a check fails and no rule knows why.

use regent_model::plan::Plan;
use serde::Serialize;

use super::Diagnosis;
use crate::control_loop::Outcome;
use crate::{CheckKind, ObservedState, planner};

/// Most failures follow an edit.
const NEWEST_FILES: &str = "`regent ssh NODE 'find /etc /opt/cni /var/lib/kubelet/*.* -type f -printf \"%C+ %p\\n\" | sort | tail'` lists a node's latest edits";

/// Where each check's reasons show. A check that stands higher may be why a lower one fails.
const PLACES: [(CheckKind, &[&str]); 12] = [
    (
        CheckKind::Etcd,
        &[
            "`regent ssh NODE 'tail -n 20 /var/log/containers/etcd-*'` shows a member's log",
            NEWEST_FILES,
        ],
    ),
    (
        CheckKind::ApiServers,
        &[
            "`regent ssh NODE 'tail -n 20 /var/log/containers/kube-apiserver-*; nft list ruleset'` shows a server's log and firewall",
            NEWEST_FILES,
        ],
    ),
    (
        CheckKind::LoadBalancer,
        &[
            "`regent logs NODE --unit haproxy --unit keepalived` says why a load balancer leaves a server out or takes the address",
            "`regent ssh NODE 'ip address; ip route; nft list ruleset'` shows the network at either end",
        ],
    ),
    (
        CheckKind::Api,
        &[
            "`regent ssh NODE 'tail -n 20 /var/log/containers/kube-apiserver-*'` shows a server's log",
            "`regent ssh NODE 'ip address; nft list ruleset'` shows a load balancer's addresses and firewall",
        ],
    ),
    (
        CheckKind::Nodes,
        &[
            "`regent kubectl describe node NODE` has its conditions",
            "`regent logs NODE --unit kubelet --unit containerd` has their errors",
            NEWEST_FILES,
        ],
    ),
    (
        CheckKind::Controllers,
        &[
            "`regent logs NODE --unit kubelet` says why a static pod does not start",
            NEWEST_FILES,
        ],
    ),
    (
        CheckKind::KubeProxy,
        &[
            "`regent kubectl --namespace kube-system describe daemonset,pod --selector k8s-app=kube-proxy` says where it may run and why it does not",
        ],
    ),
    (
        CheckKind::Dns,
        &[
            "`regent kubectl --namespace kube-system logs --selector k8s-app=kube-dns --prefix` has CoreDNS's errors",
            "`regent kubectl --namespace kube-system describe deployment,replicaset,pod --selector k8s-app=kube-dns` says why a pod is missing or not ready",
        ],
    ),
    (
        CheckKind::Kubelets,
        &[
            "`regent ssh NODE 'ss -ltn sport 10250; nft list ruleset'` shows where a kubelet listens, and its firewall",
            "`regent logs NODE --unit kubelet` has its refusals",
            NEWEST_FILES,
        ],
    ),
    (
        CheckKind::PodNetwork,
        &[
            "`regent ssh NODE 'ip route; ip link; nft list ruleset'` shows the routes to pods and the firewall at either end",
            "an overlay needs its own port, such as UDP 8472 for Flannel",
        ],
    ),
    (
        CheckKind::Services,
        &[
            "`regent kubectl --namespace kube-system describe service/kube-dns configmap/coredns` shows the Service's endpoints and CoreDNS's configuration",
            "`regent kubectl --namespace kube-system logs --selector 'k8s-app in (kube-dns, kube-proxy)' --prefix` has the errors of CoreDNS and kube-proxy",
            "`regent ssh NODE 'ip route; nft list ruleset'` shows a node's routes and rules",
        ],
    ),
    (
        CheckKind::Addons,
        &["`regent kubectl get pods --all-namespaces` shows which of their pods do not run"],
    ),
];

/// Where to look for the reason of a failing check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Lead {
    pub check: CheckKind,
    /// Commands are in backticks, and `NODE` stands for a node that the check names.
    pub steps: Vec<&'static str>,
}

/// The leads for the failing checks that no cause explains, the deepest first.
pub fn leads(plan: &Plan, observed: &ObservedState, diagnoses: &[Diagnosis]) -> Vec<Lead> {
    let is_open = |kind: CheckKind| {
        observed.checks.iter().any(|it| it.kind == kind && !it.ok())
            && !diagnoses.iter().any(|it| it.explains(plan, kind))
    };
    let open = PLACES.iter().filter(|(kind, _)| is_open(*kind));
    let leads = open.map(|(check, places)| {
        let actions = planner::next(plan, Some(plan), observed).actions;
        let repairs = actions.iter().any(|it| it.outcome() == Outcome::Changed);
        let up = repairs.then_some("`regent up --dry-run` has steps that may repair it");
        let steps = up.into_iter().chain(places.iter().copied()).collect();
        Lead {
            check: *check,
            steps,
        }
    });
    leads.collect()
}
