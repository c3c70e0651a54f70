//! The health check of etcd: quorum, members and alarms.

use regent_model::name::NodeName;
use regent_model::plan::Plan;

use super::{join_problems, listed, names};
use crate::observe::state::ObservedState;

/// The nodes whose members do not vote or answer, while the others have a quorum. Only for an etcd that regent manages.
pub(crate) fn failed_members(plan: &Plan, observed: &ObservedState) -> Vec<NodeName> {
    let etcd = &observed.etcd;
    if !etcd.quorum || plan.existing_etcd.is_some() {
        return Vec::new();
    }
    let failed = plan.etcd_nodes().filter(|node| !etcd.is_healthy_on(node));
    names(failed).cloned().collect()
}

pub(super) fn members(plan: &Plan, observed: &ObservedState) -> Option<String> {
    let etcd = &observed.etcd;
    if observed.etcd_answers_only_api_servers(plan) {
        return None;
    }
    if etcd.members.is_none() {
        // They may run, and refuse regent's certificate.
        let why = etcd.error.as_ref().map(|it| format!(" ({it})"));
        return Some(format!(
            "no member gives its status{}",
            why.unwrap_or_default()
        ));
    }
    if !etcd.quorum {
        let answering = etcd.voters().filter(|voter| etcd.answers(voter));
        let (answer, of) = (answering.count(), etcd.voters().count());
        let needed = of / 2 + 1;
        if answer >= needed {
            return Some(format!(
                "{answer} of {of} voting members answer, but a quorum read timed out: they are electing a leader, \
                 or the machine is busy"
            ));
        }
        return Some(format!(
            "no quorum: {answer} of {of} voting members answer, and {needed} are needed; run `regent up` to start \
             stopped nodes and see the other options"
        ));
    }
    if plan.existing_etcd.is_some() {
        let members = plan.members().into_iter();
        let silent = members.filter(|(name, _)| !etcd.statuses.contains_key(name));
        let silent = silent.map(|(name, at)| format!("{name} (https://{at})"));
        return join_problems([listed("does not answer", silent), alarms(plan, observed)]);
    }
    let unplanned = etcd.unplanned(&[plan]).into_iter();
    join_problems([
        listed(
            "member does not answer or vote",
            failed_members(plan, observed),
        ),
        listed("unplanned member", unplanned.map(|member| &member.peer)),
        alarms(plan, observed),
    ])
}

fn alarms(plan: &Plan, observed: &ObservedState) -> Option<String> {
    let alarms = observed.etcd.statuses.iter().flat_map(|(node, status)| {
        let errors = status.errors.iter();
        errors.map(move |error| format!("{node} reports {}", error.trim()))
    });
    let alarms = listed("alarm", alarms)?;
    // regent does not maintain an existing etcd.
    Some(
        match observed.etcd.is_full() && plan.existing_etcd.is_none() {
            true => format!("{alarms}; run `regent etcd defrag` to free space and clear the alarm"),
            false => alarms,
        },
    )
}
