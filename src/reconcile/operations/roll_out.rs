//! Brings a cluster to a plan in the steps of [`ROLL_OUT`]. The record or the API shows each node's progress at once, so an
//! interrupted run can resume.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_clients::kubernetes::API_RETRY_TIMEOUT;
use regent_infra::provider::{Capabilities, DomainState, Fault};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};
use regent_store::image::NodeImage;

use crate::actions::dispatch::{Reconciler, observe_for_action};
use crate::control_loop::{
    Outcome, ReconcileTarget, reconcile_to_plan, reconcile_until_api_answers, recorded,
};
use crate::lookup::changed_if;
use crate::observe::state::Stage;
use crate::operations::phases::{ROLL_OUT, Step};
use crate::operations::reconfiguration::{self, Pending};
use crate::operations::replace::recreate;
use crate::operations::upgrade::{self, Left};
use crate::operations::{etcd_quota, intermediate_plan, recreation, rotate};
use crate::{Action, ReconcileError, diagnosis};

/// Applies the site's plan, whose version `image` has. The user has given up the `lost` nodes.
pub(super) async fn run(
    site: &Site,
    image: &NodeImage,
    lost: &BTreeSet<NodeName>,
) -> Result<Outcome, ReconcileError> {
    let mut current = site.clone();
    current.plan = intermediate_plan::first(recorded(site)?.as_ref(), &site.plan);
    let mut roll_out = RollOut {
        wanted: site,
        current,
        image,
        lost,
        pending: reconfiguration::begin(site)?,
        left: Left::default(),
    };
    let mut has_changed = false;
    for step in ROLL_OUT {
        tracing::debug!("step {step:?}");
        has_changed |= Box::pin(roll_out.run(step)).await? == Outcome::Changed;
    }
    Ok(changed_if(has_changed))
}

/// What the steps share.
struct RollOut<'a> {
    wanted: &'a Site,
    /// The site with the [intermediate plan](intermediate_plan) that is being applied.
    current: Site,
    image: &'a NodeImage,
    lost: &'a BTreeSet<NodeName>,
    pending: Vec<Pending<'a>>,
    /// What an upgrade had left when the roll-out began.
    left: Left,
}

impl RollOut<'_> {
    async fn run(&mut self, step: Step) -> Result<Outcome, ReconcileError> {
        match step {
            Step::GrowStarvedNodes => Box::pin(self.grow_starved_nodes()).await,
            Step::RaiseEtcdQuota => Box::pin(self.raise_etcd_quota()).await,
            Step::FindOutdatedNodes => Box::pin(self.find_outdated_nodes()).await,
            Step::RepairStuckNodes => Box::pin(self.repair_stuck_nodes()).await,
            Step::Reconcile => Box::pin(self.reconcile()).await,
            Step::Reconfigure => Box::pin(self.reconfigure()).await,
            Step::Recreate => Box::pin(self.recreate()).await,
            Step::EncryptSecrets => Box::pin(rotate::seal(self.wanted)).await.map(changed_if),
        }
    }

    /// A node is normally recreated for a new size, which needs a healthy cluster. These keep their disks, and get the
    /// size when the planner starts them.
    async fn grow_starved_nodes(&mut self) -> Result<Outcome, ReconcileError> {
        let mut growing = recreation::growing(&self.current.plan, &self.wanted.plan);
        if growing.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        let observed = observe_for_action(&self.current).await?;
        let mut causes = diagnosis::causes(&self.current, &observed).await;
        causes.retain(|it| it.rule == diagnosis::OUT_OF_MEMORY);
        let is_starved = |node: &NodePlan| causes.iter().any(|it| it.nodes.contains(&node.name));
        // While nothing serves, the others are next to be killed, and their restart costs nothing.
        let is_down = !causes.is_empty() && observed.api.observation().is_none_or(|api| !api.ready);
        growing.retain(|node| is_starved(node) || (is_down && node.role == NodeRole::ControlPlane));
        for node in &growing {
            let (site, name) = (&self.current, &node.name);
            site.events.note(format!(
                "{name} is out of memory: restarting it with {}",
                node.memory
            ));
            if observed.domain(name) == DomainState::Running {
                site.provider.inject(name, Fault::PowerCut).await?;
            }
            intermediate_plan::apply_size(&mut self.current.plan, node);
        }
        Ok(changed_if(!growing.is_empty()))
    }

    async fn raise_etcd_quota(&self) -> Result<Outcome, ReconcileError> {
        // No member may restart until the lost ones have been removed.
        if !self.lost.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        etcd_quota::raise(&self.current, self.image, &self.pending).await
    }

    /// Only the API knows which nodes are outdated, and which images new nodes need.
    async fn find_outdated_nodes(&mut self) -> Result<Outcome, ReconcileError> {
        let mut left = upgrade::left(self.wanted, Duration::ZERO).await;
        let (mut outcome, mut timeout) = (Outcome::Unchanged, API_RETRY_TIMEOUT);
        if left.is_err() {
            // An error recurs in a later step, which reports it.
            let run = Reconciler::new(&self.current, self.image);
            if let Ok(repaired) = reconcile_until_api_answers(&run).await {
                outcome = repaired;
                timeout = Capabilities::of(&self.wanted.plan).timeouts.api_start;
            }
            left = upgrade::left(self.wanted, timeout).await;
        }
        let images = upgrade::images_of_addons(self.wanted, timeout).await?;
        self.current.plan.images.extend(images);
        self.left = left.unwrap_or_default();
        Ok(outcome)
    }

    /// A node that is reconfigured here stays pending, and restarts nothing when its turn comes.
    async fn repair_stuck_nodes(&mut self) -> Result<Outcome, ReconcileError> {
        let mut misconfigured = self.broken_by_withdrawn_settings().await?;
        misconfigured.extend_from_slice(&self.left.half_upgraded);
        let pending = self.pending.iter().map(|it| it.node);
        let misconfigured: Vec<_> = pending
            .filter(|node| misconfigured.contains(&node.name))
            .collect();
        for node in &misconfigured {
            apply_settings(&mut self.current, self.image, node).await?;
        }
        let unusable = recreation::in_order(&self.wanted.plan, &[], &self.left.unusable, false);
        for node in &unusable {
            recreate(&self.current, self.image, std::slice::from_ref(&node.name)).await?;
        }
        Ok(changed_if(
            !misconfigured.is_empty() || !unusable.is_empty(),
        ))
    }

    /// The nodes with settings that the user has taken back, if the cluster is unhealthy although all its nodes run.
    async fn broken_by_withdrawn_settings(&self) -> Result<Vec<NodeName>, ReconcileError> {
        let pending = self.pending.iter();
        let suspects = pending.filter(|it| it.has_withdrawn_settings(&self.wanted.plan));
        let mut suspects: Vec<_> = suspects.map(|it| it.node).collect();
        if suspects.is_empty() {
            return Ok(Vec::new());
        }
        let observed = observe_for_action(&self.current).await?;
        let all_answer = (observed.domains.keys())
            .filter(|name| self.current.plan.node(name).is_some())
            .all(|name| observed.guest(name).is_some());
        let has_joined = |name| {
            let node = self.current.plan.node(name);
            node.and_then(|node| observed.stage(node)) == Some(Stage::Whole)
        };
        suspects.retain(|node| all_answer && !observed.healthy() && has_joined(&node.name));
        Ok(suspects.iter().map(|node| node.name.clone()).collect())
    }

    async fn reconcile(&self) -> Result<Outcome, ReconcileError> {
        let run = Reconciler::with_lost_nodes(&self.current, self.image, self.lost);
        reconcile_to_plan(&run).await
    }

    /// The cluster is healthy again before the next node changes.
    async fn reconfigure(&mut self) -> Result<Outcome, ReconcileError> {
        for Pending { node, .. } in &self.pending {
            apply_settings(&mut self.current, self.image, node).await?;
            Box::pin(reconcile_to_plan(&Reconciler::new(
                &self.current,
                self.image,
            )))
            .await?;
            self.current.lab.has_planned_settings(&node.name)?;
        }
        Ok(changed_if(!self.pending.is_empty()))
    }

    async fn recreate(&mut self) -> Result<Outcome, ReconcileError> {
        let wanted = &self.wanted.plan;
        let resized = recreation::resized(recorded(self.wanted)?.as_ref(), wanted);
        let left = upgrade::left(self.wanted, API_RETRY_TIMEOUT).await?;
        let nodes = recreation::in_order(wanted, &resized, &left.outdated, left.back);
        for batch in recreation::batches(nodes.iter().copied(), wanted.workers_at_once) {
            for node in &batch {
                intermediate_plan::apply_size(&mut self.current.plan, node);
            }
            let names: Vec<_> = batch.iter().map(|node| node.name.clone()).collect();
            recreate(&self.current, self.image, &names).await?;
        }
        Ok(changed_if(!nodes.is_empty()))
    }
}

/// Gives a node its wanted settings: in the intermediate plan, and in its files.
async fn apply_settings(
    current: &mut Site,
    image: &NodeImage,
    wanted: &NodePlan,
) -> Result<(), ReconcileError> {
    intermediate_plan::apply_settings(&mut current.plan, wanted);
    let (run, action) = (
        Reconciler::new(current, image),
        Action::Reconfigure(wanted.name.clone()),
    );
    Box::pin(run.act(&action)).await.map(drop)
}
