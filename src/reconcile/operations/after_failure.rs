//! What follows an operation that failed half-way: nodes become schedulable again, and the user learns the cluster's
//! state.

use std::time::Duration;

use regent_clients::kubernetes::{Leaving, NodeStatus, retry_within};
use regent_infra::site::Site;
use regent_model::config::Endpoint;
use regent_model::event::chain;
use regent_model::plan::Plan;

use crate::actions::dispatch::observe_for_action;
use crate::lookup::connect_api;
use crate::observe::observe_etcd;
use crate::observe::state::Etcd;
use crate::operations::etcd_quota::MAKE_ROOM;
use crate::{ReconcileError, diagnosis};

/// The user is waiting for an error, so the API gets only a moment.
const API_RETRY: Duration = Duration::from_secs(2);

/// Passes on the result of an operation. After an error it first uncordons nodes, deletes saved keys that no rollback
/// can need, and reports the cluster's state.
pub(crate) async fn clean_up_on_error<T>(
    site: &Site,
    result: Result<T, ReconcileError>,
) -> Result<T, ReconcileError> {
    if result.is_err()
        && let Some(recorded) = site.lab.record().plan
    {
        let (nodes, etcd) = futures::join!(uncordon(site), observe_etcd(site, &[]));
        // Without a quorum, the saved snapshot may be the best copy of the data.
        let is_final = recorded.endpoint != Endpoint::None || etcd.has_outgrown(&recorded);
        if is_final
            && etcd.quorum
            && let Err(error) = site.lab.delete_saved_keys()
        {
            site.events.warn(chain(&error));
        }
        let nodes = match nodes {
            Ok(nodes) => describe_nodes(&site.plan, &nodes),
            Err(error) => format!("the API does not answer ({})", chain(&error)),
        };
        let etcd = describe_etcd(&etcd);
        site.events.warn(format!(
            "the cluster is left in this state: {nodes}; {etcd}"
        ));
        if result.as_ref().is_err_and(may_have_deeper_cause)
            && let Ok(observed) = Box::pin(observe_for_action(site)).await
        {
            for cause in diagnosis::causes(site, &observed).await {
                site.events.warn(cause.to_string());
            }
        }
    }
    result
}

/// Whether an error is only what a sick cluster did to one of regent's requests.
fn may_have_deeper_cause(error: &ReconcileError) -> bool {
    match error {
        ReconcileError::Several(all) => all.iter().any(may_have_deeper_cause),
        ReconcileError::Caused(_) | ReconcileError::Refused(_) | ReconcileError::DataAtRisk(_) => {
            false
        }
        _ => true,
    }
}

/// Takes back regent's own cordons, and returns the Nodes as they are then.
async fn uncordon(site: &Site) -> Result<Vec<NodeStatus>, ReconcileError> {
    let kubernetes = connect_api(site).await?;
    let nodes = retry_within(API_RETRY, || kubernetes.nodes()).await?;
    // The drain of a control-plane node ends by stopping its kubelet, so that node could run no pod.
    let can_run_pods = |node: &&NodeStatus| match node.leaving {
        Some(Leaving::Drained) => !node.control_plane,
        leaving => leaving.is_some(),
    };
    for node in nodes.iter().filter(can_run_pods) {
        if let Err(error) = retry_within(API_RETRY, || kubernetes.undo_drain(&node.name)).await {
            site.events
                .warn(format!("cannot uncordon {}: {}", node.name, chain(&error)));
        }
    }
    Ok(kubernetes.nodes().await?)
}

fn describe_nodes(plan: &Plan, nodes: &[NodeStatus]) -> String {
    let state = |node: &NodeStatus| match (node.ready, node.unschedulable) {
        (true, false) => "Ready",
        (true, true) => "cordoned",
        (false, _) => "not Ready",
    };
    let mut states: Vec<_> = nodes
        .iter()
        .map(|node| (state(node), node.name.as_str()))
        .collect();
    let planned = plan
        .nodes
        .iter()
        .filter(|node| node.joins())
        .map(|node| node.name.as_str());
    let absent = planned.filter(|name| nodes.iter().all(|node| node.name != *name));
    states.extend(absent.map(|name| ("not in the cluster", name)));
    states.sort_unstable();
    let groups = states
        .chunk_by(|one, other| one.0 == other.0)
        .filter_map(|group| {
            let names: Vec<_> = group.iter().map(|(_, name)| *name).collect();
            Some(format!("{} {}", names.join(", "), group.first()?.0))
        });
    groups.collect::<Vec<_>>().join("; ")
}

fn describe_etcd(etcd: &Etcd) -> String {
    let Some(members) = &etcd.members else {
        return "etcd does not answer".to_owned();
    };
    let answering = members.iter().filter(|member| etcd.answers(member)).count();
    let quorum = if etcd.quorum { "a" } else { "no" };
    let full = match etcd.is_full() {
        true => format!("; etcd is full and refuses writes: {MAKE_ROOM}"),
        false => String::new(),
    };
    format!(
        "etcd has {quorum} quorum, and {answering} of {} members answer{full}",
        members.len()
    )
}
