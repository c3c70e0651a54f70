//! Carries users' Node settings (labels, annotations, taints, cordon) over to recreated and added nodes.
//!
//! The settings are written to the lab's record before a Node is deleted or a node joins, so that any later run can apply them. The entry is
//! removed once the node is Ready and has been compared with its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regent_clients::kubernetes::{JOINING, Kubernetes, LabelsAndTaints, NodeStatus, Peers, retry};
use regent_infra::lab::Record;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::config::Taint;
use regent_model::event::{abridged, chain};
use regent_model::name::NodeName;
use regent_model::plan::{CONTROL_PLANE, NodePlan, NodeRole, Plan};
use regent_model::wait::Wait;

use crate::actions::serving;
use crate::lookup::{changed_if, connect_api, list_nodes, planned};
use crate::{Outcome, ReconcileError};

/// The interval of checks for a joining node's Node.
const POLL: Duration = Duration::from_millis(100);

/// How long a Node may take to appear after `kubeadm join` has ended.
pub(super) const REGISTRATION: Duration = Duration::from_secs(30);

/// The most settings that one message names.
const NAMED: usize = 10;

/// Records the settings of a Node that is about to be deleted.
pub(crate) async fn remember(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let nodes = retry(|| kubernetes.nodes()).await?;
    remember_from(site, nodes, node)
}

/// Records the settings of a Node before `kubeadm init` runs there again and puts back its default label and taint. Does nothing without an API.
pub(crate) async fn remember_before_init(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    remember_from(site, list_nodes(site).await.unwrap_or_default(), node)
}

fn remember_from(
    site: &Site,
    nodes: Vec<NodeStatus>,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    match nodes.into_iter().find(|known| known.name == node.as_str()) {
        Some(old) => record(site, node, old.into()),
        None => Ok(()),
    }
}

/// Records settings for a node, unless earlier ones still wait to be applied.
fn record(site: &Site, node: &NodeName, settings: LabelsAndTaints) -> Result<(), ReconcileError> {
    if pending(site, node).is_none() {
        site.lab.replace_settings(node, settings)?;
    }
    Ok(())
}

fn pending(site: &Site, node: &NodeName) -> Option<LabelsAndTaints> {
    let settings = site
        .lab
        .with_record(|it| it.labels_and_taints.get(node).cloned());
    settings.filter(|settings| !settings.applied)
}

/// Records what a node copies from its peers, unless it has a predecessor. If the API does not answer, the node joins with kubeadm's defaults.
pub(crate) async fn inherit(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    if pending(site, node).is_some() {
        return Ok(());
    }
    if let Some(settings) = of_container(site, planned(site, node)?) {
        return record(site, node, settings);
    }
    let kubernetes = connect_api(site).await?;
    let nodes = retry(|| kubernetes.nodes()).await;
    let nodes = nodes.unwrap_or_else(|error| {
        site.events.warn(format!(
            "{node} joins with kubeadm's default labels and taints, whatever its peers have: {}",
            chain(&error)
        ));
        Vec::new()
    });
    let inherited = peers(site, &nodes, planned(site, node)?).inherited();
    record(site, node, inherited)
}

/// Like [`inherit`] for several workers, with one list of the Nodes and one write of the record.
pub(super) async fn inherit_all(
    site: &Site,
    workers: &BTreeSet<NodeName>,
) -> Result<(), ReconcileError> {
    let nodes = list_nodes(site).await?;
    let new = site.plan.workers();
    let new = new.filter(|it| workers.contains(&it.name) && pending(site, &it.name).is_none());
    let (mut shared, mut all) = (None, Vec::new());
    for node in new {
        // None of these workers has a Node, so all have the same peers.
        let inherited = shared.get_or_insert_with(|| {
            let mut settings = peers(site, &nodes, node).inherited();
            let nothing = LabelsAndTaints {
                added: true,
                ..LabelsAndTaints::default()
            };
            settings.applied = settings == nothing;
            settings
        });
        let settings = of_container(site, node).unwrap_or_else(|| inherited.clone());
        all.push((node.name.clone(), settings));
    }
    Ok(site.lab.change_settings(|waiting| waiting.extend(all))?)
}

/// Returns the settings of the container node that this host node replaces.
fn of_container(site: &Site, node: &NodePlan) -> Option<LabelsAndTaints> {
    let conversion = site.lab.with_record(|it| it.converting.clone());
    let conversion = conversion.filter(|it| it.address == node.address)?;
    let mut settings = pending(site, &conversion.from)?;
    settings.labels.remove("kubernetes.io/hostname");
    Some(settings)
}

/// Returns the labels and taints that a new node will have, as far as they decide which pods it runs.
pub(crate) fn expected(site: &Site, nodes: &[NodeStatus], node: &NodePlan) -> LabelsAndTaints {
    let mut settings = peers(site, nodes, node).inherited();
    settings.labels.extend(node.labels.clone());
    settings.labels.extend([
        ("kubernetes.io/os".to_owned(), "linux".to_owned()),
        (
            "kubernetes.io/arch".to_owned(),
            node.architecture.to_string(),
        ),
    ]);
    settings
        .taints
        .retain(|taint| !(node.schedulable && taint.starts_with(CONTROL_PLANE)));
    settings
        .taints
        .extend(node.taints.iter().map(ToString::to_string));
    settings
}

/// Returns the other Nodes of a node's role. One that is being recreated counts with its recorded settings; one that is still joining
/// counts only if the control plane has no other.
fn peers(site: &Site, nodes: &[NodeStatus], node: &NodePlan) -> Peers {
    site.lab
        .with_record(|record| peers_in(record, &site.plan, nodes, node))
}

fn peers_in(record: &Record, wanted: &Plan, nodes: &[NodeStatus], node: &NodePlan) -> Peers {
    let live = nodes.iter().cloned();
    let mut all: BTreeMap<_, LabelsAndTaints> =
        live.map(|node| (node.name.clone(), node.into())).collect();
    let mut joining = BTreeMap::new();
    for (name, settings) in record
        .labels_and_taints
        .iter()
        .filter(|(_, one)| !one.applied)
    {
        let settings = settings.clone();
        if settings.added {
            all.remove(name.as_str());
            joining.insert(name.to_string(), settings);
        } else {
            all.insert(name.to_string(), settings);
        }
    }
    all.remove(node.name.as_str());
    // After a restore on new servers, only the first node's inheritance tells what the lost control plane had.
    let is_control_plane = |it: &LabelsAndTaints| it.labels.contains_key(CONTROL_PLANE);
    if !all.values().any(is_control_plane) {
        joining.retain(|name, it| name != node.name.as_str() && is_control_plane(it));
        all.extend(joining);
    }
    let mut peers = Peers::default();
    let plans = [Some(wanted), record.plan.as_ref()].into_iter().flatten();
    let plans: Vec<_> = plans.map(Plan::indexed).collect();
    for (name, peer) in all {
        if is_control_plane(&peer) == (node.role == NodeRole::ControlPlane) {
            let own: Vec<_> = plans.iter().filter_map(|plan| plan.named(&name)).collect();
            peers.add(peer, &own);
        }
    }
    peers
}

/// Returns the plan with which a node registers, and the script to run after its join, if it needs any. A node that will
/// reject pods has the taint [`JOINING`] until its settings are applied.
pub(super) fn registration(site: &Site, node: &NodePlan) -> (NodePlan, Option<String>) {
    let mut node = node.clone();
    if !pending(site, &node.name).is_some_and(|it| it.keeps_pods_away()) {
        return (node, None);
    }
    node.taints.push(Taint {
        key: JOINING.to_owned(),
        value: String::new(),
        effect: "NoSchedule".to_owned(),
    });
    let forget = script_file!("../scripts/forget-registration-taint.sh");
    (node, Some(forget.with_arguments([JOINING])))
}

/// Applies the settings of nodes that an interrupted run has left with the taint [`JOINING`], which keeps CoreDNS away too.
/// [`finish`] retries what fails here.
pub(super) async fn release_joined(site: &Site, kubernetes: &Kubernetes) {
    for (name, settings) in site.lab.with_record(|it| it.labels_and_taints.clone()) {
        if settings.keeps_pods_away() && site.plan.node(&name).is_some() {
            let _ = apply(site, kubernetes, &name).await;
        }
    }
}

/// Runs a node's `join`, and applies its recorded settings as soon as its Node exists. [`finish`] retries what fails here.
pub(crate) async fn while_joining(
    site: &Site,
    node: &NodeName,
    join: impl Future<Output = Result<(), ReconcileError>>,
) -> Result<(), ReconcileError> {
    let kubernetes = connect_api(site).await?;
    let early = pending(site, node).and_then(LabelsAndTaints::before_marking);
    let apply_early = async {
        if let Some(early) = &early {
            while !matches!(patch(site, &kubernetes, node, early).await, Ok(true)) {
                node_time::sleep(POLL).await;
            }
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        joined = join => joined?,
        () = apply_early => {}
    }
    let limit = early.map_or(Duration::ZERO, |_| REGISTRATION);
    let wait = Wait::new(limit, POLL);
    while matches!(apply(site, &kubernetes, node).await, Ok(false)) && wait.pause_for_retry().await
    {
    }
    Ok(())
}

/// Applies a node's pending settings. Returns false if its Node does not exist yet.
async fn apply(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<bool, ReconcileError> {
    let Some(settings) = pending(site, node) else {
        return Ok(true);
    };
    if !patch(site, kubernetes, node, &settings).await? {
        return Ok(false);
    }
    report(site, planned(site, node)?, &settings);
    let applied = LabelsAndTaints {
        added: settings.added,
        applied: true,
        ..LabelsAndTaints::default()
    };
    site.lab.replace_settings(node, applied)?;
    Ok(true)
}

async fn patch(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
    settings: &LabelsAndTaints,
) -> Result<bool, ReconcileError> {
    let recorded = site
        .lab
        .with_record(|it| it.plan.as_ref()?.node(node).cloned());
    let plans: Vec<_> = site.plan.node(node).into_iter().chain(&recorded).collect();
    let mut settings = settings.clone();
    for key in settings.invalid_at(planned(site, node)?.address) {
        settings.annotations.remove(&key);
    }
    Ok(retry(|| kubernetes.restore_labels_and_taints(node, &settings, &plans)).await?)
}

/// Tells the user about applied settings that they may not expect.
fn report(site: &Site, node: &NodePlan, settings: &LabelsAndTaints) {
    let name = &node.name;
    if settings.cordoned {
        site.events.note(format!(
            "{name} stays cordoned, as it was before; run `kubectl uncordon {name}` to let it take pods"
        ));
    }
    let copied = settings.customisations();
    if settings.added && !copied.is_empty() {
        let copied = listed(&copied);
        site.events
            .note(format!("{name} copies from its peers: {copied}"));
    }
    let dropped = settings.invalid_at(node.address);
    if !dropped.is_empty() {
        site.events.warn(format!(
            "{name} has a new address, so these annotations were not restored: {}. Set them with `kubectl annotate node {name}`",
            listed(&dropped)
        ));
    }
}

/// Applies all pending settings, reports what added nodes lack, and approves kubelets' serving certificates. Nodes that are not Ready keep their entries
/// for a later run.
pub(crate) async fn finish(site: &Site) -> Result<Outcome, ReconcileError> {
    let kubernetes = connect_api(site).await?;
    let mut registered = Vec::new();
    let (record, plan) = (site.lab.record(), site.plan.indexed());
    let converted = record.converting.map(|it| it.from);
    for (name, settings) in record.labels_and_taints {
        match plan.node(&name) {
            // Its host node has yet to join.
            None if converted.as_ref() == Some(&name) => {}
            None => site.lab.forget_settings(&name)?,
            Some(node) if apply(site, &kubernetes, &name).await? => {
                registered.push((node, settings.added));
            }
            Some(_) => {}
        }
    }
    let mut ready = BTreeSet::new();
    if !registered.is_empty() {
        let nodes = retry(|| kubernetes.nodes()).await?;
        // Nodes that were added together lack the same things, so each is compared with the older ones.
        let added = registered.iter().filter(|(_, added)| *added);
        let added: BTreeSet<_> = added.map(|(node, _)| node.name.as_str()).collect();
        let mut older = nodes.clone();
        older.retain(|known| !added.contains(known.name.as_str()));
        let (nodes, mut peers_by_role) = (NodeStatus::by_name(&nodes), BTreeMap::new());
        for &(node, added) in &registered {
            let name = &node.name;
            let Some(known) = nodes.get(name.as_str()).filter(|known| known.ready) else {
                continue;
            };
            if added {
                let of_role = peers_by_role.entry(node.role);
                let of_role = of_role.or_insert_with(|| peers(site, &older, node));
                warn_of_lacking(site, name, &of_role.lacking_on(known));
            }
            ready.insert(name.clone());
        }
    }
    let outcome = changed_if(serving::approve_certificates(site).await.has_approved);
    if !ready.is_empty() {
        site.lab
            .change_settings(|waiting| waiting.retain(|name, _| !ready.contains(name)))?;
    }
    Ok(outcome)
}

fn warn_of_lacking(site: &Site, node: &NodeName, lacking: &[String]) {
    if !lacking.is_empty() {
        site.events.warn(format!(
            "{node} lacks what every other node of its role has: {}. These may be specific to a machine, so regent did not copy them. \
             Set those that apply with `kubectl label`, `kubectl annotate` or `kubectl taint`",
            listed(lacking)
        ));
    }
}

fn listed(items: &[String]) -> String {
    abridged(items, NAMED)
}
