//! Removes and restores etcd members and Nodes. Each action checks its precondition again before it removes anything,
//! because the state may have changed since the planner saw it.

mod stream;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use regent_clients::etcd;
use regent_clients::kubernetes::{self, Kubernetes, retry};
use regent_infra::node::script_file;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::{CONTROL_PLANE, NodeKind, NodePlan, NodeRole};
use regent_model::wait::{self, Wait};

use crate::ReconcileError;
use crate::actions::etcd_damage::Starts;
use crate::actions::kubeadm::{self, Spare};
use crate::actions::{control_plane, etcd_data, load_balancer};
use crate::lookup::{
    leaving_nodes, left_unchanged_error, planned, planned_or_leaving, run_script, session,
};
use crate::observe::state::etcd::MemberDisk;
use crate::observe::state::{Etcd, Stage};
use crate::observe::{ObserveTimeouts, admin_lacks_permissions, client, node, observe_etcd};
use crate::operations::{adopted, backup};

const PAUSE: Duration = Duration::from_millis(300);

/// etcd refuses membership changes until all members have been connected for 5 s.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// Removes the etcd member with this peer URL, if the others confirm now that they have a quorum without it. Does
/// nothing if there is no such member.
pub(crate) async fn remove_etcd_member(
    site: &Site,
    node: &NodeName,
    peer: &str,
) -> Result<(), ReconcileError> {
    let leaving = leaving_nodes(site);
    let mut going = leaving.iter().chain(&site.plan.nodes);
    let going = going.find(|node| etcd::peer_url(node.address) == *peer);
    let is_own = site.plan.has_generated(node) || site.lab.place().kind(node) == NodeKind::Host;
    if going.is_none() && !is_own && site.plan.hosts().next().is_some() {
        crate::operations::adopted::check_gone(site, node, peer).await?;
    }
    let began = Instant::now();
    loop {
        let etcd = observe_etcd(site, &[]).await;
        let Some(members) = etcd.members.as_ref().filter(|_| etcd.quorum) else {
            return Err(left_unchanged_error(node, "etcd has no quorum now"));
        };
        let Some(member) = members.iter().find(|member| member.peer == peer) else {
            return Ok(());
        };
        etcd.can_lose(member)
            .map_err(|why| left_unchanged_error(node, why))?;
        if let Some(going) = going.filter(|_| node_time::since(began) < stream::JAM_TIMEOUT)
            && stream::is_jammed(site, &etcd, going).await
        {
            node_time::sleep(Duration::from_millis(200)).await;
            continue;
        }
        // The request goes to another member, because the removed one exits.
        let mut others = site.plan.etcd_nodes();
        let other = others.find(|other| {
            etcd::peer_url(other.address) != *peer && etcd.takes_changes(&other.name)
        });
        let other = other.ok_or_else(|| left_unchanged_error(node, "no other member answers"))?;
        let client = client(site, ObserveTimeouts::of(&site.plan).api).await?;
        if let (true, Some(going), Some(to)) = (etcd.leads(member), going, etcd.member(other)) {
            // If this fails, the others elect a leader a second after the removal.
            let at = etcd::client_address(going.address);
            let _ = client.move_leader(at, to.id).await;
        }
        match client
            .remove(etcd::client_address(other.address), member.id)
            .await
        {
            Ok(()) => return Ok(()),
            Err(error) if node_time::since(began) > REMOVAL_TIMEOUT => {
                return Err(left_unchanged_error(node, chain(&error)));
            }
            Err(_) => node_time::sleep(Duration::from_secs(1)).await,
        }
    }
}

/// Whether kubeadm is running on the node or has joined it since the planner's observation. A kubeadm can outlive an
/// earlier run. The next observation sees the result.
async fn is_joining(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    let timeouts = ObserveTimeouts::of(&site.plan);
    let Ok(observed) =
        node::observe_node(session(site, &node.name)?, node, &site.plan, timeouts).await
    else {
        return Ok(false);
    };
    Ok(match observed.kubeadm.stage(node) {
        Stage::Blank | Stage::Partial => false,
        Stage::Busy => true,
        Stage::Whole => {
            let ours = observed.ca == kubernetes::trusted_ca(&site.kubeconfig());
            ours && observed.expired_certificates().next().is_none()
        }
    })
}

/// Removes what kubeadm left on a node. If that may include etcd data, a quorum of other members must confirm now that
/// the node is no member. If etcd never ran there, the cluster's CA is kept.
pub(crate) async fn reset(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    if !plan.has_member() {
        if is_joining(site, plan).await? {
            return Ok(());
        }
        // Without another control-plane node, this one may have the only copy of the cluster's CA.
        let only = plan.role == NodeRole::ControlPlane
            && control_plane::working_control_plane_node(site)
                .await
                .is_err();
        let spare = if only {
            Spare::Authority
        } else {
            Spare::Nothing
        };
        return kubeadm::reset(site, node, spare).await;
    }
    // The node's own member counts if it has newer data than the others, which may have started over. A listed member
    // was added since the planner's observation, by a kubeadm that outlived an earlier run; the next observation sees
    // it.
    if observe_etcd(site, &[]).await.member(plan).is_some() {
        return Ok(());
    }
    // Excludes the node, whose etcd may be a separate cluster.
    let others = observe_etcd(site, &[node]).await;
    match &others.members {
        Some(_) if others.quorum && others.member(plan).is_some() => Ok(()),
        Some(_) if others.quorum => {
            etcd_data::check_superseded(site, node, &others).await?;
            kubeadm::reset(site, node, Spare::Nothing).await
        }
        _ if kubeadm::has_data(site, node).await? => Err(left_unchanged_error(
            node,
            "it has etcd data, and no quorum of other members answers",
        )),
        _ => kubeadm::reset(site, node, Spare::Authority).await,
    }
}

/// Reading etcd's revision from a disk copies the database, and gigabytes take a minute.
const DISK_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Observes etcd, and fails if etcd or the plan still needs the node.
async fn check_etcd_does_not_need(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    node: &NodeName,
) -> Result<Etcd, ReconcileError> {
    if site.plan.node(node).is_some() {
        return Err(left_unchanged_error(node, "it is still in cluster.yaml"));
    }
    let etcd = observe_etcd(site, &[]).await;
    match (&etcd.members, kubernetes) {
        (Some(_), _) if !etcd.quorum => {
            return Err(left_unchanged_error(node, "etcd has no quorum now"));
        }
        (Some(members), _) if members.iter().any(|member| member.name == node.as_str()) => {
            return Err(left_unchanged_error(node, "it is still an etcd member"));
        }
        (None, Some(_)) => return Err(left_unchanged_error(node, "etcd does not answer")),
        _ => {}
    }
    Ok(etcd)
}

/// Removes a node that is no longer planned, with its disk, once it has left etcd and the API.
pub(crate) async fn remove(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let etcd = check_etcd_does_not_need(site, kubernetes, node).await?;
    let was = planned_or_leaving(site, node).ok();
    if let Some(plan) = &was
        && adopted::is_elsewhere(site, plan).await?
    {
        site.events.note(format!(
            "{node} now belongs to another cluster, so regent leaves it unchanged"
        ));
        site.provider.disown(node);
        site.lab.forget_fault(node, None)?;
        return Ok(());
    }
    // An adopted node leaves the cluster, but keeps etcd's data.
    let own = was
        .as_ref()
        .filter(|plan| plan.kind().is_installed_by_regent());
    if let Some(plan) = own.filter(|plan| plan.has_member()) {
        let timeouts = ObserveTimeouts::of(&site.plan);
        let look = etcd_data::check_superseded(site, node, &etcd);
        match timeouts
            .answer_within(plan.address, DISK_READ_TIMEOUT, look)
            .await
        {
            Some(Err(kept @ ReconcileError::Kept { .. })) => return Err(kept),
            Some(Err(error @ ReconcileError::Node(_)))
                if timeouts.kernel_answers(plan.address).await =>
            {
                return Err(error);
            }
            // An unreachable node's disk cannot be checked.
            _ => {}
        }
    }
    Box::pin(backup::history::hand_over(site, node)).await?;
    load_balancer::hand_over(site, node).await?;
    site.provider.remove_node(node).await?;
    site.lab.forget_fault(node, None)?;
    if let Some(plan) =
        was.filter(|plan| !plan.kind().is_installed_by_regent() && plan.has_member())
    {
        site.events.note(format!(
            "{node}: etcd's data, including every Secret, stays on {}; to delete it, run `rm -r {}/member` there",
            plan.address, site.plan.layout.etcd_data_dir
        ));
    }
    Ok(())
}

/// Controllers normally remove their finalizers from a Node within seconds.
const FINALIZER_TIMEOUT: Duration = Duration::from_secs(30);

/// Releases a Node's leases, deletes it, and then deletes its DaemonSet pods. A planned node's Node is deleted only
/// while kubeadm has not started there.
pub(crate) async fn delete_node(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if let Some(plan) = site.plan.node(node)
        && is_joining(site, plan).await?
    {
        return Ok(());
    }
    retry(async || {
        kubernetes.release_leases(node.as_str()).await?;
        kubernetes.delete_node(node.as_str()).await
    })
    .await?;
    // If this fails, the garbage collector deletes the pods.
    let _ = retry(|| kubernetes.delete_daemon_set_pods(node.as_str())).await;
    let gone = wait::until(FINALIZER_TIMEOUT, Duration::from_millis(500), async || {
        let held = retry(|| kubernetes.holds_node(node.as_str()));
        let held = held.await.map_err(|error| chain(&error))?;
        match held.is_empty() {
            true => Ok(()),
            false => Err(held.join(", ")),
        }
    });
    gone.await.map_err(|late| ReconcileError::Finalizers {
        node: node.clone(),
        finalizers: late.last,
    })
}

/// A starting kubelet registers its Node within seconds, but its API server may have to start first.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the node's kubelet, and with it its static pods.
pub(crate) async fn start_kubelet(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let script = script_file!("../scripts/start-kubelet.sh").plain();
    run_script(site, node, script).await?;
    Ok(())
}

/// Restarts the node's kubelet, which registers its Node only at startup, and waits until the Node exists.
pub(crate) async fn register(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    start_kubelet(site, node).await?;
    let known = wait::until(REGISTRATION_TIMEOUT, PAUSE, async || {
        match kubernetes.nodes().await {
            Ok(nodes) if nodes.iter().any(|known| known.name == node.as_str()) => Ok(()),
            Ok(_) => Err("the Node does not exist".to_owned()),
            Err(error) => Err(chain(&error)),
        }
    });
    known.await.map_err(|late| ReconcileError::Unregistered {
        node: node.clone(),
        after: late.after,
        last: late.last,
    })
}

/// Gives a Node kubeadm's control-plane labels and taint. Called only if the role label is missing, so a taint that a
/// user has removed stays removed.
pub(crate) async fn mark(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let on = control_plane::working_control_plane_node(site).await?;
    let script = script_file!("../scripts/mark-control-plane-node.sh")
        .with_arguments([node.as_str(), CONTROL_PLANE]);
    run_script(site, &on, script).await?;
    Ok(())
}

/// Waits until etcd has a quorum and the members on these nodes answer, but not for members that have crashed. After a
/// timeout, the next observation shows what is missing. Without a quorum, returns what these nodes have on their disks.
pub(crate) async fn await_etcd(site: &Site, nodes: &[NodeName]) -> BTreeMap<NodeName, MemberDisk> {
    let limit = Capabilities::of(&site.plan).timeouts.etcd_start;
    let wait = Wait::new(limit, PAUSE);
    loop {
        let etcd = observe_etcd(site, &[]).await;
        let starts = Starts::observe(site, &etcd, nodes).await;
        let mut nodes = nodes.iter().filter_map(|name| site.plan.node(name));
        let is_done = |node: &NodePlan| {
            let answers = etcd.member(node).is_none_or(|member| etcd.answers(member));
            answers || starts.crash(&node.name).is_some()
        };
        // If the quorum is lost, every remaining member has reported its state by now.
        let settled = etcd.quorum || (etcd.members.is_some() && !etcd.can_agree());
        if (settled && nodes.all(is_done))
            || starts.rule_out_quorum()
            || !wait.pause_for_retry().await
        {
            return match etcd.quorum {
                true => BTreeMap::new(),
                false => starts.check_disks(site).await,
            };
        }
    }
}

/// Waits until the API answers through the load balancer.
pub(crate) async fn await_api(site: &Site, kubernetes: &Kubernetes) -> Result<(), ReconcileError> {
    let limit = Capabilities::of(&site.plan).timeouts.api_start;
    let wait = Wait::new(limit, PAUSE);
    while let Err(error) = kubernetes.nodes().await {
        if error.is_forbidden() && admin_lacks_permissions(kubernetes).await {
            break;
        }
        if !wait.pause_for_retry().await {
            return Err(error.into());
        }
    }
    Ok(())
}
