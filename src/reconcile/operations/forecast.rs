//! The dry run of the [phases](super::phases): predicts their actions from one observation. Pure.

use regent_model::config::KubernetesVersion;
use regent_model::plan::Plan;

use crate::observe::state::ObservedState;
use crate::operations::phases::{self, Phase, ROLL_OUT, Step};
use crate::operations::reconfiguration::Pending;
use crate::operations::{etcd_quota, intermediate_plan, recreation, upgrade};
use crate::{Action, Preview, Refusal, planner};

/// What `up` would do to get from the `recorded` plan and the `observed` state to the `wanted` plan.
pub(super) fn of(
    wanted: &Plan,
    recorded: Option<&Plan>,
    pending: &[Pending<'_>],
    observed: &ObservedState,
) -> Preview {
    let refusal = recreation::only_copy(&recreation::resized(recorded, wanted), wanted)
        .or_else(|| etcd_quota::refusal(pending, wanted, &observed.etcd));
    if let Some(refusal) = refusal {
        return Preview::new(Vec::new(), vec![refusal]);
    }
    let mut forecast = Forecast {
        wanted,
        recorded: recorded.cloned(),
        current: intermediate_plan::first(recorded, wanted),
        pending,
        state: observed.clone(),
        rounds: Vec::new(),
        refusals: None,
    };
    let old_version = recorded.unwrap_or(wanted).kubernetes;
    // `--renew` has no dry run, because it needs the new image.
    for phase in phases::between(recorded, wanted, false) {
        match phase {
            Phase::RollOutAtOldVersion => forecast.roll_out(old_version),
            Phase::RollOut => forecast.roll_out(wanted.kubernetes),
            // The planner predicts the same action in the roll-out.
            Phase::RestoreConfiguration => {}
            // These have no actions. `preview` asks the nodes for their refusals and notes.
            Phase::CheckUpgrade | Phase::TryNewVersion | Phase::PatchEtcd => {}
            Phase::RecordRollbackTarget
            | Phase::RecordVersion
            | Phase::RenewImages
            | Phase::Confirm => {}
        }
    }
    Preview::new(forecast.rounds, forecast.refusals.unwrap_or_default())
}

/// The record and the cluster as they would be after the rounds so far.
struct Forecast<'a> {
    wanted: &'a Plan,
    recorded: Option<Plan>,
    /// The [intermediate plan](intermediate_plan) that is being applied.
    current: Plan,
    pending: &'a [Pending<'a>],
    state: ObservedState,
    rounds: Vec<Vec<Action>>,
    /// What the planner refuses at first. Later states are only predictions.
    refusals: Option<Vec<Refusal>>,
}

impl Forecast<'_> {
    fn roll_out(&mut self, version: KubernetesVersion) {
        self.current.kubernetes = version;
        for step in ROLL_OUT {
            match step {
                Step::RaiseEtcdQuota => self.raise_etcd_quota(),
                Step::Reconcile => self.reconcile(),
                Step::Reconfigure => self.reconfigure(),
                Step::Recreate => self.recreate(),
                // These only bring forward what the later steps show.
                Step::GrowStarvedNodes | Step::FindOutdatedNodes | Step::RepairStuckNodes => {}
                Step::EncryptSecrets => {}
            }
        }
    }

    fn act(&mut self, action: Action) {
        self.state.expect(&self.current, &action);
        self.rounds.push(vec![action]);
    }

    fn raise_etcd_quota(&mut self) {
        let mut actions = etcd_quota::first_actions(self.pending, self.wanted, &self.state.etcd);
        if !actions.is_empty() && self.state.etcd.is_full() {
            actions.push(Action::ClearAlarm);
        }
        if self.state.run.lost.is_empty() {
            actions.into_iter().for_each(|action| self.act(action));
        }
    }

    fn reconcile(&mut self) {
        let (plan, recorded) = (&self.current, self.recorded.as_ref());
        let first = || planner::next(plan, recorded, &self.state).refusals;
        self.refusals.get_or_insert_with(first);
        let rounds = planner::foresee(plan, recorded, &mut self.state);
        self.rounds.extend(rounds);
        self.recorded = Some(plan.clone());
    }

    fn reconfigure(&mut self) {
        for Pending { node, .. } in std::mem::take(&mut self.pending) {
            intermediate_plan::apply_settings(&mut self.current, node);
            self.act(Action::Reconfigure(node.name.clone()));
            self.reconcile();
        }
    }

    /// Each node is removed, and joins again.
    fn recreate(&mut self) {
        let resized = recreation::resized(self.recorded.as_ref(), self.wanted);
        let known = self.state.api.observation();
        let known = known.filter(|_| !self.state.keeps_versions);
        let known = known.map_or(&[][..], |api| &api.nodes);
        let outdated = upgrade::outdated(&self.current, known);
        let is_rollback = upgrade::has_later_node(&self.current, known);
        for node in recreation::in_order(self.wanted, &resized, &outdated, is_rollback) {
            let mut without = self.current.clone();
            without.nodes.retain(|kept| kept.name != node.name);
            let leaving = planner::foresee(&without, Some(&self.current), &mut self.state);
            self.rounds.extend(leaving);
            intermediate_plan::apply_size(&mut self.current, node);
            self.reconcile();
        }
    }
}
