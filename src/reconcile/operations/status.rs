//! The cluster at a glance, also while parts of it are down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use regent_clients::etcd::MemberStatus;
use regent_clients::kubernetes::Kubernetes;
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::config;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::{BackupPlan, NodePlan, NodeRole, Plan};
use serde::Serialize;

use crate::actions::addons;
use crate::diagnosis::{self, Evidence};
use crate::observe::state::{NodeObservation, ObservedState};
use crate::observe::{ObserveTimeouts, observe};
use crate::operations::etcd_quota::QUOTA;
use crate::{Check, CheckKind, Diagnosis, Lead, ReconcileError, add_end_to_end_checks};

/// The cluster at a glance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Every planned node.
    pub nodes: Vec<NodeStatus>,
    /// The control plane endpoint, where there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Endpoint>,
    /// The members of an external etcd that regent did not create, by endpoint. The values are those of a node's
    /// `etcd`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub etcd: BTreeMap<String, &'static str>,
    /// etcd as a whole. `None` if only the API servers can reach it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_summary: Option<EtcdSummary>,
    /// Every health check.
    pub checks: Vec<Check>,
    /// The causes of the failing checks, and then the warnings.
    pub diagnoses: Vec<Diagnosis>,
    /// The failing checks that may be mere symptoms of those causes.
    pub symptoms: Vec<CheckKind>,
    /// Where to look for the deepest failing check that no cause explains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lead: Option<Lead>,
    /// The settings in which a node differs from the others of its role, while a check fails.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
    /// The latest edits of the nodes' files and the cluster's objects, while a check fails.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<String>,
    /// Every certificate that kubeadm and kubelets made, node by node.
    pub certificates: Vec<Expiry>,
    /// The CA certificates, each listed once. A renewal keeps them; `regent rotate ca` replaces them.
    pub authorities: Vec<Expiry>,
    /// The Nodes outside `cluster.yaml` that hold CoreDNS and kube-proxy at an earlier version. The add-ons are
    /// upgraded once every Node has the cluster's version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<String>,
    /// Backups, where the plan has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
}

/// etcd as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdSummary {
    /// How many voting members it should have.
    pub members: usize,
    /// How many of them answer.
    pub answering: usize,
    pub quorum: bool,
    /// The size of the largest member's database.
    pub database_bytes: Option<u64>,
    /// The size at which it refuses writes. Unknown for an etcd that regent did not create.
    pub quota_bytes: Option<u64>,
}

/// The control plane endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// Its address and port.
    pub address: SocketAddrV4,
    /// Whether an external load balancer serves it.
    pub external: bool,
    /// The load balancers that hold its address. A healthy cluster has exactly one.
    pub holders: Vec<NodeName>,
    /// The warning about having only one load balancer.
    pub warning: Option<&'static str>,
}

/// A certificate's expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Expiry {
    /// The node that has it.
    pub node: NodeName,
    /// Its subject.
    pub subject: String,
    /// When it expires.
    pub end: Timestamp,
    /// Whether it has expired, or expires within a month.
    pub soon: bool,
}

/// The backups on the reachable nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// The name of the newest, which says when it was made.
    pub newest: Option<String>,
    /// When it was made.
    pub made: Option<Timestamp>,
    /// The planned time between backups.
    pub interval_seconds: u64,
    /// The node that keeps it.
    pub node: Option<NodeName>,
    /// Nodes whose last try failed.
    pub failed: Vec<NodeName>,
}

/// The status of one node. Unknown values are none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Its name.
    pub name: NodeName,
    /// The short name of a host node, such as `m1`, which commands accept too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<NodeName>,
    /// Its role.
    pub role: NodeRole,
    /// Its address.
    pub address: Ipv4Addr,
    /// libvirt's view.
    pub domain: DomainState,
    /// Whether it runs and is Ready. The API alone shows a dead node as Ready for a while.
    pub ready: Option<bool>,
    /// Its etcd member: `leader`, `follower`, `learner`, `silent`.
    pub etcd: Option<&'static str>,
    /// Whether a load balancer sends connections to its API server.
    pub balanced: Option<bool>,
}

/// Observes the cluster. Anything that does not answer promptly is left out.
pub async fn status(site: &Site, kubernetes: Option<&Kubernetes>) -> Status {
    let look = async |timeouts| {
        let mut observed = Box::pin(observe(site, kubernetes, timeouts)).await?;
        let before = observed.clone();
        let ((), evidence) = futures::join!(
            Box::pin(add_end_to_end_checks(site, kubernetes, &mut observed)),
            Box::pin(Evidence::collect(site, &before)),
        );
        let diagnoses = diagnosis::apply(&site.plan, &observed, &evidence);
        Ok((observed, diagnoses))
    };
    let (mut observed, mut diagnoses) = match look(ObserveTimeouts::for_status(&site.plan)).await {
        Ok(first) => first,
        Err(error) => return silent(&error),
    };
    if may_be_slow(&site.plan, &observed, &diagnoses)
        && let Ok(second) = look(ObserveTimeouts::of(&site.plan)).await
    {
        (observed, diagnoses) = second;
    }
    let failing = observed
        .checks
        .iter()
        .filter(|it| !it.ok())
        .map(|it| it.kind);
    // A lost quorum is too grave to fold away, whatever its cause.
    let is_symptom = |check: &CheckKind| {
        (*check != CheckKind::Etcd || observed.etcd.quorum)
            && diagnoses.iter().any(|it| it.explains(&site.plan, *check))
    };
    let (differences, edits) = futures::join!(
        diagnosis::differences(site, &observed, &diagnoses),
        diagnosis::edits(site, &observed, &diagnoses),
    );
    Status {
        symptoms: failing.filter(is_symptom).collect(),
        differences,
        edits,
        lead: diagnosis::leads(&site.plan, &observed, &diagnoses)
            .into_iter()
            .next(),
        diagnoses,
        ..of(&site.plan, &observed)
    }
}

/// Whether a check may have failed only because an answer was late, as on a busy host. A cause with evidence explains
/// every failure but that of the other members of etcd.
fn may_be_slow(plan: &Plan, observed: &ObservedState, diagnoses: &[Diagnosis]) -> bool {
    let certain = Vec::from_iter(diagnoses.iter().filter(|it| it.is_certain()));
    let explained = Vec::from_iter(certain.iter().flat_map(|it| &it.nodes));
    !observed.healthy() && certain.is_empty() || etcd_may_be_slow(plan, observed, &explained)
}

/// True if etcd may only have been too slow for the short timeout: a majority answers, but there was no quorum in time
/// or a reachable node's member did not answer. On a busy host, a healthy member can take that long. The
/// `explained` nodes have a known cause.
fn etcd_may_be_slow(plan: &Plan, observed: &ObservedState, explained: &[&NodeName]) -> bool {
    let etcd = &observed.etcd;
    let silent = |node: &NodePlan| {
        let member = etcd
            .member(node)
            .filter(|_| !explained.contains(&&node.name));
        observed.guest(&node.name).is_some() && member.is_some_and(|member| !etcd.answers(member))
    };
    let missing = !etcd.quorum || plan.etcd_nodes().any(silent);
    missing && etcd.can_agree()
}

/// Whether etcd has a quorum now.
pub async fn has_quorum(site: &Site) -> bool {
    crate::observe::observe_etcd(site, &[]).await.quorum
}

impl Status {
    /// Whether every check passes.
    pub fn is_healthy(&self) -> bool {
        self.checks.iter().all(Check::ok)
    }
}

pub(crate) fn summary(plan: &Plan, observed: &ObservedState) -> EtcdSummary {
    let etcd = &observed.etcd;
    let quota = plan
        .extra_args
        .etcd
        .get(QUOTA)
        .and_then(|it| it.parse().ok());
    // etcd reads 0 as its default of 2 GiB.
    let quota = quota.filter(|bytes| *bytes > 0).unwrap_or(2 << 30);
    EtcdSummary {
        members: etcd.voters().count().max(plan.members().len()),
        answering: etcd.voters().filter(|it| etcd.answers(it)).count(),
        quorum: etcd.quorum,
        database_bytes: etcd.statuses.values().map(|it| it.size).max(),
        quota_bytes: plan.existing_etcd.is_none().then_some(quota),
    }
}

pub(crate) fn of(plan: &Plan, observed: &ObservedState) -> Status {
    let (balanced, known) = (balanced(observed), observed.api_nodes());
    let nodes = plan.nodes.iter().map(|node| {
        let control_plane = node.role == NodeRole::ControlPlane;
        let domain = observed.domain(&node.name);
        let ready = known.get(node.name.as_str()).map(|known| known.ready);
        NodeStatus {
            name: node.name.clone(),
            alias: node.alias(),
            role: node.role,
            address: node.address,
            domain,
            ready: ready.map(|ready| ready && domain == DomainState::Running),
            etcd: etcd_role(node, observed),
            balanced: balanced
                .as_ref()
                .filter(|_| control_plane)
                .map(|up| up.contains(&node.name)),
        }
    });
    Status {
        nodes: nodes.collect(),
        endpoint: (plan.endpoint == config::Endpoint::LoadBalancer).then(|| Endpoint {
            address: plan.endpoint(),
            external: plan.external_balancer(),
            holders: observed.endpoint_holders().cloned().collect(),
            warning: plan.warning(),
        }),
        etcd: existing(plan, observed),
        etcd_summary: (!observed.etcd_answers_only_api_servers(plan))
            .then(|| summary(plan, observed)),
        checks: observed.checks.clone(),
        diagnoses: Vec::new(),
        symptoms: Vec::new(),
        lead: None,
        differences: Vec::new(),
        edits: Vec::new(),
        certificates: expiries(observed, |guest| &guest.certificates).collect(),
        authorities: authorities(observed),
        behind: behind(plan, observed),
        backups: plan.backup.as_ref().map(|backup| backups(backup, observed)),
    }
}

/// The expiry dates of each node's certificates.
fn expiries(
    observed: &ObservedState,
    of: fn(&NodeObservation) -> &[(String, Timestamp)],
) -> impl Iterator<Item = Expiry> {
    let guests = observed.nodes.keys();
    let guests = guests.filter_map(|name| Some((name, observed.guest(name)?)));
    guests.flat_map(move |(name, guest)| {
        of(guest).iter().map(|(subject, end)| Expiry {
            node: name.clone(),
            subject: subject.clone(),
            end: *end,
            soon: guest.is_within_a_month(*end),
        })
    })
}

/// The distinct CAs. All nodes have the same ones, except during a rotation.
fn authorities(observed: &ObservedState) -> Vec<Expiry> {
    let mut known = BTreeSet::new();
    let all = expiries(observed, |guest| &guest.authorities);
    all.filter(|one| known.insert((one.subject.clone(), one.end)))
        .collect()
}

fn behind(plan: &Plan, observed: &ObservedState) -> Vec<String> {
    let Some(api) = observed.api.observation() else {
        return Vec::new();
    };
    if addons::outdated(plan, &api.addons).is_empty() {
        return Vec::new();
    }
    let (version, plan) = (plan.kubernetes.tag(), plan.indexed());
    let others = api.nodes.iter();
    let others = others.filter(|node| node.kubelet != version && plan.named(&node.name).is_none());
    others.map(|node| node.name.clone()).collect()
}

pub(crate) fn backups(plan: &BackupPlan, observed: &ObservedState) -> Backups {
    let guests = || {
        let names = observed.nodes.keys();
        names.filter_map(|name| Some((name, &observed.guest(name)?.backups)))
    };
    let newest = guests().max_by_key(|(_, kept)| &kept.newest);
    let newest = newest.filter(|(_, kept)| kept.newest.is_some());
    let name = newest.and_then(|(_, kept)| kept.newest.clone());
    let time =
        |name: &String| DateTime::strptime("%Y%m%dT%H%M%SZ.age", name.rsplit('-').next()?).ok();
    Backups {
        made: name
            .as_ref()
            .and_then(|it| Offset::UTC.to_timestamp(time(it)?).ok()),
        interval_seconds: plan.every.duration().as_secs(),
        newest: name,
        node: newest.map(|(name, _)| name.clone()),
        failed: guests()
            .filter(|(_, kept)| kept.failed)
            .map(|(name, _)| name.clone())
            .collect(),
    }
}

/// The status when libvirt does not answer, and nothing is known about any node.
fn silent(error: &ReconcileError) -> Status {
    Status {
        checks: vec![CheckKind::Domains.result(Some(chain(error)))],
        ..Status::default()
    }
}

/// The API servers to which the load balancer that holds the endpoint's address sends connections.
fn balanced(observed: &ObservedState) -> Option<&BTreeSet<NodeName>> {
    Some(&observed.guest(observed.endpoint_holders().next()?)?.servers)
}

fn etcd_role(node: &NodePlan, observed: &ObservedState) -> Option<&'static str> {
    let member = observed.etcd.member(node)?;
    let status = observed.etcd.statuses.get(&node.name);
    Some(member_role(status.filter(|status| status.id == member.id)))
}

fn existing(plan: &Plan, observed: &ObservedState) -> BTreeMap<String, &'static str> {
    let members = plan.members().into_iter();
    let is_known = plan.existing_etcd.is_some() && !observed.etcd_answers_only_api_servers(plan);
    let members = members.filter(|_| is_known);
    let role = |(name, at)| {
        let role = member_role(observed.etcd.statuses.get(&name));
        (format!("https://{at}"), role)
    };
    members.map(role).collect()
}

fn member_role(status: Option<&MemberStatus>) -> &'static str {
    match status {
        None => "silent",
        Some(status) if status.learner => "learner",
        Some(status) if status.leader == status.id => "leader",
        Some(_) => "follower",
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::{api, node_at};
    use crate::observe::state::Inside;
    use crate::planner::after_up;

    #[test]
    fn slow_etcd_is_observed_again_but_dead_etcd_is_not() {
        let plan = planned(|_| {});
        let late = |silent: &[&str], dead: bool, quorum: bool| {
            let mut observed = after_up(&plan);
            observed.etcd.quorum = quorum;
            for name in silent {
                let name = name.parse().unwrap();
                observed.etcd.statuses.remove(&name);
                if dead {
                    observed.nodes.remove(&name);
                }
            }
            etcd_may_be_slow(&plan, &observed, &[])
        };
        assert!(!late(&[], false, true));
        assert!(late(&[], false, false));
        assert!(late(&["m2"], false, true));
        assert!(!late(&["m2"], true, true));
        assert!(!late(&["m2", "m3"], false, false));
    }

    #[test]
    fn a_member_with_a_known_cause_is_not_observed_again() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        let [m1, m2]: [NodeName; 2] = ["m1", "m2"].map(|it| it.parse().unwrap());
        observed.etcd.statuses.remove(&m2);
        assert!(etcd_may_be_slow(&plan, &observed, &[&m1]));
        assert!(!etcd_may_be_slow(&plan, &observed, &[&m2]));
    }

    /// A Node that joined by hand keeps CoreDNS and kube-proxy at the old version.
    #[test]
    fn node_that_holds_back_the_addons_is_named() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        api(&mut observed).nodes.push(node_at("stranger", "v1.2.3"));
        let old = "registry.k8s.io/kube-proxy:v1.2.3";
        api(&mut observed).addons = [("kube-proxy".to_owned(), old.to_owned())].into();
        assert_eq!(of(&plan, &observed).behind, ["stranger"]);
        api(&mut observed).nodes.last_mut().unwrap().kubelet = plan.kubernetes.tag();
        assert_eq!(of(&plan, &observed).behind, [""; 0]);
    }

    #[test]
    fn lists_every_certificate_and_each_ca_once() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        let now = Timestamp::constant(1_764_000_000, 0);
        let ends = |days: i64| now + jiff::SignedDuration::from_hours(days * 24);
        for inside in observed.nodes.values_mut() {
            if let Inside::Answers(guest) = inside {
                guest.earlier_clock = Some(now);
                guest.certificates = vec![("CN=a".into(), ends(10)), ("CN=b".into(), ends(300))];
                guest.authorities = vec![("CN=kubernetes".into(), ends(3000))];
            }
        }
        let status = of(&plan, &observed);
        let soon = status.certificates.iter().filter(|one| one.soon);
        let nodes = observed.nodes.len();
        assert_eq!(
            (status.certificates.len(), soon.count()),
            (2 * nodes, nodes)
        );
        assert_eq!(status.authorities.len(), 1);
        assert!(!status.authorities[0].soon);
    }
}
