//! Says where to look when a check fails and no rule knows why.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use regent_model::plan::Plan;
use regent_model::plan::render::balancer::Balancer;
use serde::Serialize;

use super::Diagnosis;
use crate::control_loop::Outcome;
use crate::observe::health::{CONTROLLERS, UNKNOWN};
use crate::{CheckKind, ObservedState, planner};

const MANAGER: &str = "`regent kubectl --namespace kube-system logs --selector component=kube-controller-manager --prefix --tail 15` has the errors of the controller manager, which keeps pods and endpoints up to date";

const WARNINGS: &str = "`regent kubectl --namespace kube-system events --types Warning` has the latest problems at its end";

/// Where each check's reasons show. A check that stands higher may be why a lower one fails.
const PLACES: [(CheckKind, &[&str]); 12] = [
    (
        CheckKind::Etcd,
        &["`regent ssh NODE 'tail -n 20 /var/log/containers/etcd-*'` shows a member's log"],
    ),
    (
        CheckKind::ApiServers,
        &[
            "`regent ssh NODE 'tail -n 20 /var/log/containers/kube-apiserver-*; ss -ltn'` shows a server's log, and where it listens",
        ],
    ),
    (
        CheckKind::LoadBalancer,
        &[
            "`regent logs NODE --unit haproxy` says why a load balancer leaves a server out",
            "`regent ssh NODE 'echo show servers state | socat - SOCKET'` shows each server's address and state as haproxy has them now",
            "`regent ssh NODE 'ip address; ip route; nft list ruleset'` shows its network; the fault may also be in the server's",
        ],
    ),
    (
        CheckKind::Api,
        &[
            "`regent ssh BALANCER 'ss -ltn; echo show stat | socat - SOCKET | cut -d , -f 1,2,18'` shows whether a load balancer listens, and to which servers it passes requests",
            "`regent ssh BALANCER 'ip address; nft list ruleset'` shows its addresses and firewall",
            "`regent ssh CONTROL-PLANE 'tail -n 20 /var/log/containers/kube-apiserver-*'` shows an API server's log",
        ],
    ),
    (
        CheckKind::Nodes,
        &[
            "`regent kubectl describe node NODE` has its conditions",
            "`regent logs NODE --unit kubelet --unit containerd` has their errors",
        ],
    ),
    (
        CheckKind::Controllers,
        &["`regent logs NODE --unit kubelet` says why a static pod does not start"],
    ),
    (
        CheckKind::Kubelets,
        &[
            "`regent logs NODE --unit kubelet` has its errors; if it has none, the fault may be in the API server's settings",
        ],
    ),
    (
        CheckKind::KubeProxy,
        &[
            "`regent kubectl --namespace kube-system describe daemonset kube-proxy` says on which nodes it may run",
            "`regent kubectl --namespace kube-system logs --selector k8s-app=kube-proxy --prefix --tail 30` has its errors",
            WARNINGS,
        ],
    ),
    (
        CheckKind::Dns,
        &[
            "`regent kubectl --namespace kube-system logs --selector k8s-app=kube-dns --prefix --tail 30` has CoreDNS's errors",
            "`regent kubectl --namespace kube-system get pods --selector k8s-app=kube-dns --output wide` shows where it fails, and since when (after a repair, a pod may take a minute); if on one node only, look at that node's network and runtime",
            "`regent kubectl --namespace kube-system describe deployment coredns` has its replicas and probes",
            WARNINGS,
        ],
    ),
    (
        CheckKind::PodNetwork,
        &[
            "`regent ssh NODE 'ip route; ip rule; ip link; ip xfrm policy'` shows a node's routes to pods, and what may divert from them",
            "`regent ssh NODE 'nft list ruleset'` shows the firewall, which must pass the pods' traffic or their tunnel's",
        ],
    ),
    (
        CheckKind::Services,
        &[
            "`regent kubectl --namespace kube-system describe service/kube-dns configmap/coredns --show-events` shows the Service's endpoints and events, and CoreDNS's configuration",
            "`regent kubectl --namespace kube-system logs --selector 'k8s-app in (kube-dns, kube-proxy)' --prefix --tail 30` has the errors of CoreDNS and kube-proxy",
            "`regent ssh NODE 'ip route; nft list ruleset'` shows a node's routes and rules",
            MANAGER,
        ],
    ),
    (
        CheckKind::Addons,
        &["`regent kubectl get pods --all-namespaces` shows which of their pods do not run"],
    ),
];

/// Where to look first for a check's failure, by parts of its error.
const KNOWN_ERRORS: [(CheckKind, &[&str], &str); 7] = [
    (CheckKind::Dns, &["has not observed"], MANAGER),
    (
        CheckKind::ApiServers,
        &["refused", "timed out", "no answer"],
        "if the server listens, `regent ssh NODE 'nft list ruleset | grep -E \"^table|drop|reject\"'` shows what may turn its clients away: a firewall, or kube-proxy for a Service that has the node's address",
    ),
    (
        CheckKind::LoadBalancer,
        &["holds the endpoint"],
        "`regent logs NODE --unit keepalived` says which one should hold the address; two in the state MASTER do not hear each other's VRRP (IP protocol 112)",
    ),
    (
        CheckKind::Kubelets,
        &["refused", "timed out", "no route"],
        "`regent ssh NODE 'ss -ltn sport 10250; ip neighbour; nft list ruleset'` shows where its kubelet listens, its neighbours and its firewall",
    ),
    (
        CheckKind::Kubelets,
        &["tls:", "x509"],
        "`regent kubectl get csr` shows whether a kubelet's serving certificate waits for approval",
    ),
    (
        CheckKind::Kubelets,
        &["Unauthorized"],
        "the CA in kubelet's `clientCAFile` must have issued the API server's `--kubelet-client-certificate`",
    ),
    (
        CheckKind::Kubelets,
        &["Forbidden"],
        "`regent kubectl describe clusterrolebinding/kubeadm:apiserver-kubelet-client clusterrole/system:kubelet-api-admin` shows whom all kubelets admit, and to what; those that still work may only remember an earlier answer",
    ),
];

/// Where to look for the reason of a failing check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Lead {
    pub check: CheckKind,
    /// Commands are in backticks. If the check names no node, `NODE` stands for any.
    pub steps: Vec<String>,
}

/// The leads for the failing checks that no cause explains, the deepest first.
pub fn leads(plan: &Plan, observed: &ObservedState, diagnoses: &[Diagnosis]) -> Vec<Lead> {
    let repairs = LazyCell::new(|| {
        let actions = planner::next(plan, Some(plan), observed).actions;
        actions.iter().any(|it| it.outcome() == Outcome::Changed)
    });
    let open = PLACES
        .iter()
        .filter(|(kind, _)| !diagnoses.iter().any(|it| it.explains(plan, *kind)));
    let leads = open.filter_map(|(check, places)| {
        let mut results = observed.checks.iter().filter(|it| it.kind == *check);
        let problem = results.find_map(|it| it.problem.as_ref().filter(|it| *it != UNKNOWN))?;
        let node = node_of(plan, problem).unwrap_or("NODE");
        let holds = |name| observed.guest(name).is_some_and(|it| it.endpoint);
        let balancers = plan.load_balancers();
        let balancer = balancers.min_by_key(|it| (it.name.as_str() != node, !holds(&it.name)));
        let master = plan.control_plane().next()?;
        let words = [
            ("NODE", Some(node)),
            ("CONTROL-PLANE", Some(master.name.as_str())),
            ("BALANCER", balancer.map(|it| it.name.as_str())),
            ("SOCKET", balancer.map(|it| Balancer::of(it).socket)),
        ];
        let known = KNOWN_ERRORS.iter().filter(|(kind, parts, _)| {
            kind == check && parts.iter().any(|it| problem.contains(it))
        });
        let up = repairs.then_some("`regent up --dry-run` has steps that may repair it");
        let steps = up
            .into_iter()
            .chain(known.map(|it| it.2))
            .chain(places.iter().copied());
        Some(Lead {
            check: *check,
            steps: steps.filter_map(|step| filled(step, &words)).collect(),
        })
    });
    leads.collect()
}

/// A step with the values of its placeholders, unless one has none, as in a cluster without a load balancer.
fn filled(step: &str, words: &[(&str, Option<&str>)]) -> Option<String> {
    let mut used = words.iter().filter(|(word, _)| step.contains(word));
    used.try_fold(step.to_owned(), |text, (word, value)| {
        Some(text.replace(word, (*value)?))
    })
}

/// The node that a problem singles out, or else its first. Of requests through some nodes to others, it is the end that has only one,
/// or the far end if both have.
fn node_of<'a>(plan: &Plan, problem: &'a str) -> Option<&'a str> {
    let plan = plan.indexed();
    let named = |text: &'a str| {
        let words = text.split([' ', ',', ':', ';']);
        // A static pod's name ends with its node's.
        let nodes = words.map(|word| {
            let mut pods = CONTROLLERS.iter();
            let node = pods.find_map(|pod| word.strip_prefix(pod)?.strip_prefix('-'));
            node.unwrap_or(word)
        });
        nodes.filter(|word| plan.named(word).is_some())
    };
    let mut single = problem.split(" for pods on ").filter_map(|part| {
        let names = BTreeSet::from_iter(named(part));
        names.first().copied().filter(|_| names.len() == 1)
    });
    let ends = [single.next(), single.next()];
    let only = ends[1].or(ends[0]).filter(|_| single.next().is_none());
    only.or_else(|| named(problem).next())
}
