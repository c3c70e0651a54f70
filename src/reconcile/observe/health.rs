//! The named checks that say whether a cluster is as it should be; `up`, `status` and `verify` share them. Pure: they
//! judge what one look saw. What the API says of a node counts only if that node has reported since it booted, and of a pod
//! only if its containers are there: after a cut of everything the API still shows what was.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::clients::kubernetes::{Kubernetes, NodeStatus, PodStatus};
use crate::event::chain;
use crate::infra::provider::DomainState;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, Plan};
use crate::reconcile::actions::addons;
use crate::reconcile::observe::state::{
    Api, ApiObservation, Inside, NodeObservation, ObservedState,
};
use crate::reconcile::observe::{ObserveTimeouts, observe};

/// One check's outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Check {
    /// What was checked: `domains`, `load balancer`, `etcd`, `API`, `controllers`, `nodes`, `DNS`, `kube-proxy`,
    /// `certificates`.
    pub name: &'static str,
    /// What is missing, in one line; empty when the check holds.
    pub missing: Option<String>,
}

impl Check {
    /// Whether the check holds.
    pub fn ok(&self) -> bool {
        self.missing.is_none()
    }
}

/// Looks, and runs every check, in the order in which they depend on each other. The same look finds the nodes whose files are not as `up` left
/// them, of those that answer.
pub async fn check(site: &Site, kubernetes: &Kubernetes) -> (Vec<Check>, Vec<NodeName>) {
    let patience = ObserveTimeouts::to_act(site.plan.driver);
    match observe(site, Some(kubernetes), patience).await {
        Ok(world) => {
            let changed = changed(&site.plan, &world);
            (world.checks, changed)
        }
        Err(error) => {
            let check = Check {
                name: "domains",
                missing: Some(chain(&error)),
            };
            (vec![check], Vec::new())
        }
    }
}

/// What somebody else has set up has no files of `up`.
fn changed(plan: &Plan, world: &ObservedState) -> Vec<NodeName> {
    let is_changed = |node: &&NodePlan| {
        let guest = world.guest(&node.name).filter(|_| !node.adopted);
        guest.is_some_and(|guest| !guest.has_files_of(node))
    };
    names(plan.nodes.iter().filter(is_changed))
        .cloned()
        .collect()
}

/// The check that a cluster without a load balancer has no use for.
const BALANCER: &str = "load balancer";

/// Runs every check on what a look saw.
pub(in crate::reconcile) fn checks(plan: &Plan, world: &ObservedState) -> Vec<Check> {
    let named = [
        ("domains", domains(plan, world)),
        (BALANCER, balancer(plan, world)),
        ("etcd", members(plan, world)),
        ("API", ready(world)),
        ("controllers", controllers(plan, world)),
        ("nodes", nodes(plan, world)),
        ("DNS", dns(plan, world)),
        ("kube-proxy", proxies(plan, world)),
        ("certificates", certificates(plan, world)),
    ];
    let balanced = plan.load_balancers().next().is_some();
    named
        .into_iter()
        .filter(|(name, _)| *name != BALANCER || balanced)
        .map(|(name, missing)| Check { name, missing })
        .collect()
}

/// Returns nothing when the list is empty, else `WHAT: a, b`.
fn some<T: ToString>(what: &str, names: impl IntoIterator<Item = T>) -> Option<String> {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    if names.is_empty() {
        None
    } else {
        Some(format!("{what}: {}", names.join(", ")))
    }
}

/// All that is missing, in one line.
fn together(missing: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    let missing: Vec<String> = missing.into_iter().flatten().collect();
    (!missing.is_empty()).then(|| missing.join("; "))
}

fn names<'a>(nodes: impl Iterator<Item = &'a NodePlan>) -> impl Iterator<Item = &'a NodeName> {
    nodes.map(|node| &node.name)
}

fn domains(plan: &Plan, world: &ObservedState) -> Option<String> {
    let off = names(plan.nodes.iter()).filter(|name| world.domain(name) != DomainState::Running);
    let silent = world
        .nodes
        .iter()
        .filter_map(|(name, inside)| match inside {
            Inside::Silent(why) => Some(format!("{name} ({why})")),
            Inside::Answers(_) => None,
        });
    let unplanned = world
        .domains
        .keys()
        .filter(|name| plan.node(name).is_none());
    together([
        some("not running", off),
        some("does not answer", silent),
        some("unplanned", unplanned),
    ])
}

fn balancer(plan: &Plan, world: &ObservedState) -> Option<String> {
    let each = plan.load_balancers().map(|node| {
        let Some(guest) = world.guest(&node.name) else {
            return Some(format!("{} does not answer", node.name));
        };
        let down = names(plan.control_plane()).filter(|name| !guest.servers.contains(name));
        some(&format!("{}: server not up", node.name), down)
    });
    let holders: Vec<_> = world.endpoint_holders().collect();
    let address = plan.network.endpoint;
    // Who does not answer may have it, and is named already.
    let all_answer = plan
        .load_balancers()
        .all(|node| world.guest(&node.name).is_some());
    let held = match holders.len() {
        0 if !all_answer => None,
        0 => Some(format!("nobody has the endpoint's address {address}")),
        1 => None,
        _ => some(
            &format!("more than one has the endpoint's address {address}"),
            holders,
        )
        .map(|held| {
            format!(
                "{held}, since they do not hear one another: VRRP, IP protocol 112, which a firewall has to let through"
            )
        }),
    };
    together(each.chain([held]))
}

/// Reads haproxy's statistics, CSV with a header line: of each server its fields by name.
pub(in crate::reconcile) fn statistics(csv: &str) -> impl Iterator<Item = BTreeMap<&str, &str>> {
    let mut lines = csv.lines();
    let header = lines.next().unwrap_or_default().trim_start_matches("# ");
    lines.map(move |line| header.split(',').zip(line.split(',')).collect())
}

/// Reads from haproxy's statistics the servers with the status `UP` by a health check that was done. At its start haproxy takes all
/// for up, and says `INI` of their checks.
pub(in crate::reconcile) fn servers(csv: &str) -> BTreeSet<NodeName> {
    let up = |server: BTreeMap<&str, &str>| {
        let up = server.get("status")?.starts_with("UP");
        // With an asterisk while the next one is under way.
        let check = server.get("check_status")?.trim_start_matches("* ");
        let done = !check.is_empty() && check != "INI";
        (up && done).then(|| server.get("svname")?.parse().ok())?
    };
    statistics(csv).filter_map(up).collect()
}

/// What is said of nodes whose members do not vote or do not answer, beside a quorum; their names follow.
pub(crate) const SICK_MEMBER: &str = "no healthy voting member";

fn members(plan: &Plan, world: &ObservedState) -> Option<String> {
    let etcd = &world.etcd;
    if etcd.members.is_none() {
        return Some("no member answers".to_owned());
    }
    if !etcd.quorum {
        let answering = etcd.voters().filter(|voter| etcd.answers(voter));
        let (answer, of) = (answering.count(), etcd.voters().count());
        let needed = of / 2 + 1;
        if answer >= needed {
            return Some(format!(
                "{answer} of {of} voting members answer, and agreed on nothing in time: they elect a leader, or the machine is busy"
            ));
        }
        return Some(format!(
            "no quorum: {answer} of {of} voting members answer, and {needed} must; `regent up` starts what is off, and says what \
             else can be done"
        ));
    }
    if plan.existing_etcd.is_some() {
        let members = plan.members().into_iter();
        let silent = members.filter(|(name, _)| !etcd.statuses.contains_key(name));
        let silent = silent.map(|(name, at)| format!("{name} (https://{at})"));
        return together([some("does not answer", silent), alarms(plan, world)]);
    }
    let healthy = |node: &NodePlan| {
        let status = etcd.statuses.get(&node.name);
        let member = etcd.member(node).filter(|member| !member.learner);
        member.is_some_and(|member| {
            status.is_some_and(|status| {
                status.id == member.id && status.cluster == etcd.cluster && status.leader != 0
            })
        })
    };
    let missing = names(plan.etcd_nodes().filter(|node| !healthy(node)));
    let unplanned = etcd.unplanned(&[plan]).into_iter();
    together([
        some(SICK_MEMBER, missing),
        some("unplanned member", unplanned.map(|member| &member.peer)),
        alarms(plan, world),
    ])
}

fn alarms(plan: &Plan, world: &ObservedState) -> Option<String> {
    let alarms = world.etcd.statuses.iter().flat_map(|(node, status)| {
        let errors = status.errors.iter();
        errors.map(move |error| format!("{node} says {}", error.trim()))
    });
    let alarms = some("alarm", alarms)?;
    // Somebody else's etcd is not regent's to work on.
    Some(
        match alarms.contains("NOSPACE") && plan.existing_etcd.is_none() {
            true => format!("{alarms}; `regent etcd defrag` makes room and ends it"),
            false => alarms,
        },
    )
}

fn ready(world: &ObservedState) -> Option<String> {
    match &world.api {
        Api::Silent(why) => Some(why.clone()),
        Api::Answers(api) if api.ready => some("kubeadm's work is missing", &api.unfounded),
        Api::Answers(_) => Some("/readyz through the load balancer is not ok".to_owned()),
    }
}

/// Without an answer of the API nothing is known of what stands in it; that is said once, by its own check.
fn in_api(world: &ObservedState) -> Result<&ApiObservation, Option<String>> {
    world
        .api
        .seen()
        .ok_or_else(|| Some("the API does not say".to_owned()))
}

/// The static pods beside a control-plane node's API server.
const CONTROLLERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// Without them no pod is scheduled and no dead node noticed, while everything else goes on as if all were well. They say
/// that they are ready only 10 s after their start, so that they run has to do.
fn controllers(plan: &Plan, world: &ObservedState) -> Option<String> {
    let api = match in_api(world) {
        Ok(api) => api,
        Err(missing) => return missing,
    };
    let wanted = names(plan.control_plane())
        .flat_map(|node| CONTROLLERS.map(|controller| format!("{controller}-{node}")));
    let runs = |name: &String| {
        let mut pods = api.controller_pods.iter();
        pods.any(|pod| pod.name == *name && runs(world, pod))
    };
    some("does not run", wanted.filter(|name| !runs(name)))
}

fn nodes(plan: &Plan, world: &ObservedState) -> Option<String> {
    let api = match in_api(world) {
        Ok(api) => api,
        Err(missing) => return missing,
    };
    let wanted = || plan.nodes.iter().filter(|node| node.joins());
    let ready = |name: &NodeName| api.node(name).is_some_and(|node| node.ready);
    let unready = names(wanted()).filter(|name| !ready(name));
    let without_network =
        |name: &&NodeName| api.node(name).is_some_and(|node| node.without_network);
    let (without_network, unready): (Vec<_>, Vec<_>) = unready.partition(without_network);
    // Cordoned or tainted by hand is not sick.
    let unmarked = names(plan.control_plane())
        .filter(|name| api.node(name).is_some_and(|node| !node.control_plane));
    let old = names(wanted()).filter(|name| ready(name) && !world.reported(api, name));
    // As after a Node was deleted that its kubelet has registered again.
    let without_range = addons::without_range(plan, &api.nodes).into_iter();
    // Such a node is ready, and yet kubelet ends pods there and takes no others.
    let pressed = names(wanted())
        .filter_map(|name| api.node(name))
        .flat_map(|node| {
            let conditions = node.conditions.iter();
            let pressures = conditions.filter(|condition| condition.ends_with("Pressure"));
            pressures.map(|pressure| format!("{} ({pressure})", node.name))
        });
    together([
        some("not ready", unready),
        some("without a network for pods", without_network),
        some("has not reported since it booted", old),
        some("short of resources", pressed),
        some(
            "without the range of its pods",
            without_range.map(|(name, _)| name),
        ),
        some("without the label of a control-plane node", unmarked),
    ])
}

fn dns(plan: &Plan, world: &ObservedState) -> Option<String> {
    let api = match in_api(world) {
        Ok(api) => api,
        Err(missing) => return missing,
    };
    let Some(rollout) = api.dns else {
        return Some("no deployment kube-system/coredns".to_owned());
    };
    let living = || api.dns_pods.iter().filter(|pod| lives(world, pod));
    let lives = i32::try_from(living().count()).unwrap_or(i32::MAX);
    let available = rollout.available.min(lives);
    let has_none = |node: &&NodeStatus| !living().any(|pod| pod.node.as_ref() == Some(&node.name));
    let closed = addons::closed(plan, &api.nodes).filter(has_none).count();
    // The deployment may have been scaled down. Who has made a cluster without regent may want fewer, and how many find room where somebody has pinned
    // them is his affair. All need one.
    let planned = i32::try_from(addons::replicas(plan)).unwrap_or(0);
    let wanted = match plan.adopted().next() {
        _ if rollout.pinned => 1,
        None => rollout.wanted.max(planned),
        Some(_) => rollout.wanted,
    };
    let wanted = (wanted - i32::try_from(closed).unwrap_or(0)).max(1);
    if !rollout.observed {
        Some("the deployment coredns has changed and its controller has not reported".to_owned())
    } else if available < wanted {
        Some(format!("coredns {available} of {wanted}"))
    } else {
        // A cluster stays as it was found until it is made highly available, and a single CoreDNS is its owner's choice.
        let has_own = plan.control_plane().any(|node| !node.adopted);
        let may_part =
            has_own && !rollout.pinned && lives > 1 && addons::replicas(plan) > closed + 1;
        let on: BTreeSet<_> = living().filter_map(|pod| pod.node.as_ref()).collect();
        let only = on.first().filter(|_| may_part && on.len() == 1);
        only.map(|only| format!("every coredns is on {only}"))
    }
}

/// Without it a node's Services are dead, or stay as they were.
fn proxies(plan: &Plan, world: &ObservedState) -> Option<String> {
    let api = match in_api(world) {
        Ok(api) => api,
        Err(missing) => return missing,
    };
    let hosts = plan.nodes.iter().filter(|node| node.joins());
    let without = hosts.filter(|node| {
        let mut pods = api.proxy_pods.iter();
        !pods.any(|pod| pod.node.as_deref() == Some(node.name.as_str()) && lives(world, pod))
    });
    some("does not run", names(without))
}

/// Whether a pod is ready now. One that the API shows as ready and whose containers are not on its node is of before: of
/// before the node's last boot, or of before it was reset and joined again.
fn lives(world: &ObservedState, pod: &PodStatus) -> bool {
    pod.ready && !pod.terminating && runs(world, pod)
}

/// Whether all containers of a pod are on its node. Of one that somebody else has added there is only the API's word.
fn runs(world: &ObservedState, pod: &PodStatus) -> bool {
    let node: Option<NodeName> = pod.node.as_deref().and_then(|node| node.parse().ok());
    if node
        .as_ref()
        .is_some_and(|node| !world.domains.contains_key(node))
    {
        return !pod.containers.is_empty();
    }
    let guest = node.and_then(|node| world.guest(&node));
    let there = |container| guest.is_some_and(|guest| guest.containers.contains(container));
    !pod.containers.is_empty() && pod.containers.iter().all(there)
}

/// An expired certificate shows as errors everywhere else; here it is named.
fn certificates(plan: &Plan, world: &ObservedState) -> Option<String> {
    let expired = names(plan.nodes.iter()).flat_map(|name| {
        let ended = world
            .guest(name)
            .into_iter()
            .flat_map(NodeObservation::ended);
        ended.map(move |(subject, end)| format!("{name}: {subject} ended {end}"))
    });
    some("expired", expired)
}

#[cfg(test)]
mod tests;
