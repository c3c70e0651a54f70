//! Changes the settings of an etcd that is full, or may be at any moment.
//!
//! A full etcd refuses writes, so kubeadm's ConfigMap cannot change and no health check passes. Its members therefore get
//! their new settings before anything else, and then the alarm is cleared. The ordinary steps follow.

use regent_clients::etcd::client_address;
use regent_infra::site::Site;
use regent_model::event::mebibytes;
use regent_model::plan::{ComponentSettings, NodePlan, Plan};
use regent_store::image::NodeImage;

use crate::actions::dispatch::Reconciler;
use crate::actions::restart::ETCD;
use crate::control_loop::{ReconcileTarget, reconcile_until};
use crate::error::refuse;
use crate::lookup::changed_if;
use crate::observe::state::{Etcd, ObservedState};
use crate::observe::{ObserveTimeouts, client, observe_etcd};
use crate::operations::reconfiguration::{self, Pending};
use crate::{Action, Outcome, ReconcileError, Refusal};

pub(super) const QUOTA: &str = "quota-backend-bytes";

pub(crate) const MAKE_ROOM: &str =
    "run `regent etcd defrag`, or raise `quota-backend-bytes` under `kubeadm.extraArgs.etcd`";

/// The nodes with a member whose flags or patches change.
fn changing<'a>(pending: &[Pending<'a>], wanted: &Plan) -> Vec<&'a NodePlan> {
    fn of_etcd(patches: &[(String, String)]) -> impl Iterator<Item = &(String, String)> {
        patches.iter().filter(|(file, _)| file.starts_with(ETCD))
    }
    let differs = |settings: &ComponentSettings| {
        settings.extra_args.etcd != wanted.extra_args.etcd
            || of_etcd(&settings.patches).ne(of_etcd(&wanted.patches))
    };
    let members = pending.iter().filter(|it| it.node.has_member());
    let changing = members.filter(|it| it.possible.iter().any(differs));
    changing.map(|it| it.node).collect()
}

fn changes_quota(pending: &[Pending<'_>], wanted: &Plan) -> bool {
    let members = pending.iter().filter(|it| it.node.has_member());
    let mut possible = members.flat_map(|it| &it.possible);
    possible.any(|it| it.extra_args.etcd.get(QUOTA) != wanted.extra_args.etcd.get(QUOTA))
}

/// The members to reconfigure before anything is written. Without an alarm, missing members are repaired first.
pub(crate) fn first_actions(pending: &[Pending<'_>], wanted: &Plan, etcd: &Etcd) -> Vec<Action> {
    let is_complete = wanted.etcd_nodes().all(|node| etcd.is_healthy_on(node));
    if !(etcd.is_full() || is_complete && changes_quota(pending, wanted)) {
        return Vec::new();
    }
    let votes = |node: &&NodePlan| etcd.member(node).is_some_and(|member| !member.learner);
    let members = changing(pending, wanted).into_iter().filter(votes);
    let actions = members.map(|node| Action::ReconfigureEtcd(node.name.clone()));
    actions.collect()
}

/// Refuses new settings after which etcd would be full.
pub(crate) fn refusal(pending: &[Pending<'_>], wanted: &Plan, etcd: &Etcd) -> Option<Refusal> {
    if pending.is_empty() || !(etcd.is_full() || changes_quota(pending, wanted)) {
        return None;
    }
    if changing(pending, wanted).is_empty() {
        let problem =
            "etcd is full and refuses writes, so no component could come up with new settings";
        let fix = match wanted.existing_etcd {
            Some(_) => "free space in that etcd, and run `etcdctl alarm disarm`",
            None => MAKE_ROOM,
        };
        return Some(Refusal::of_cluster(problem, fix));
    }
    // etcd reads 0 as its default.
    let quota = wanted.extra_args.etcd.get(QUOTA)?.parse::<u64>().ok()?;
    let size = etcd.statuses.values().map(|status| status.size).max()?;
    (1..=size).contains(&quota).then(|| {
        let (size, quota) = (mebibytes(size), mebibytes(quota));
        let problem = format!("etcd's database of {size} does not fit into a quota of {quota}");
        Refusal::of_cluster(problem, MAKE_ROOM)
    })
}

/// The [`refusal`] for the members that answer now.
pub(crate) async fn check(site: &Site, wanted: &Plan) -> Option<Refusal> {
    let pending = reconfiguration::pending(&site.lab.record(), wanted);
    match pending.is_empty() {
        true => None,
        false => refusal(&pending, wanted, &observe_etcd(site, &[]).await),
    }
}

/// Runs the [`first_actions`], and clears the alarm.
pub(crate) async fn raise(
    site: &Site,
    image: &NodeImage,
    pending: &[Pending<'_>],
) -> Result<Outcome, ReconcileError> {
    if changing(pending, &site.plan).is_empty() {
        return Ok(Outcome::Unchanged);
    }
    let run = Reconciler::new(site, image);
    let mut etcd = observe_etcd(site, &[]).await;
    if !etcd.quorum || (etcd.is_full() && !etcd.silent().is_empty()) {
        etcd = Box::pin(start_members(&run)).await?;
    }
    refuse(Vec::from_iter(refusal(pending, &site.plan, &etcd)))?;
    let actions = first_actions(pending, &site.plan, &etcd);
    for action in &actions {
        Box::pin(run.act(action)).await?;
    }
    // The alarm may have come while some members still had the old quota.
    if !actions.is_empty() && observe_etcd(site, &[]).await.is_full() {
        Box::pin(run.act(&Action::ClearAlarm)).await?;
    }
    Ok(changed_if(!actions.is_empty()))
}

/// Starts stopped nodes and waits for their members, without waiting for the API. Returns etcd's state.
async fn start_members(run: &Reconciler<'_>) -> Result<Etcd, ReconcileError> {
    let site = run.site;
    let have_started = |observed: &ObservedState| {
        let runs = |node: &NodePlan| observed.guest(&node.name).is_some_and(|it| it.kubelet);
        let mut nodes = site.plan.etcd_nodes();
        observed.etcd.quorum && nodes.all(|node| runs(node) || observed.etcd.member(node).is_none())
    };
    // An error recurs in a later step, which reports it.
    if reconcile_until(run, have_started).await.is_ok() {
        let nodes = site.plan.etcd_nodes().map(|node| node.name.clone());
        run.act(&Action::AwaitEtcd(nodes.collect())).await?;
    }
    Ok(observe_etcd(site, &[]).await)
}

/// Disarms the NOSPACE alarm. etcd raises it again at the next write that does not fit.
pub(crate) async fn clear_alarm(site: &Site) -> Result<(), ReconcileError> {
    let etcd = observe_etcd(site, &[]).await;
    let member = site.plan.etcd_nodes().find(|node| etcd.is_healthy_on(node));
    let member = member.ok_or_else(|| {
        ReconcileError::refused(
            "cannot clear etcd's alarm: no member answers",
            "run `regent up` again",
        )
    })?;
    let client = client(site, ObserveTimeouts::of(&site.plan).api).await?;
    client
        .disarm_no_space(client_address(member.address))
        .await?;
    Ok(())
}
