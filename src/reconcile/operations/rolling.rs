//! `up` as a whole: the preflight, and then the [phases](super::phases) of a change, an upgrade, a rollback or a renewal.

use std::collections::BTreeSet;
use std::mem;

use regent_infra::provider::Boot;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::NodeImage;

use crate::actions::dispatch::Reconciler;
use crate::actions::{etcd_patch, in_place};
use crate::control_loop::{Outcome, ReconcileTarget, check_reachable};
use crate::lookup::changed_if;
use crate::operations::after_failure::clean_up_on_error;
use crate::operations::phases::{self, Phase};
use crate::operations::replace::{self, recreate};
use crate::operations::{recreation, roll_out, upgrade};
use crate::preflight::{self, Request};
use crate::{Action, ReconcileError, confirm};

/// The losses and risks that the user accepts for one `up`.
#[derive(Debug, Clone, Default)]
pub struct UpOptions {
    /// Nodes to replace if their etcd members do not answer and the others have a quorum.
    pub lost: BTreeSet<NodeName>,
    /// Whether to upgrade although clients use an API that the next Kubernetes version does not serve.
    pub removed_apis: bool,
    /// Whether to recreate nodes that match the plan but boot another image.
    pub renewal: bool,
}

/// Brings the cluster from any state to the site's plan. All other changes come before an upgrade. `image` has the
/// plan's version. Runs on the lab's runtime.
///
/// # Errors
/// When a step fails, or a node that needs recreating cannot be replaced.
pub async fn up(
    site: &Site,
    image: &NodeImage,
    options: &UpOptions,
) -> Result<Outcome, ReconcileError> {
    check_reachable(site.lab.paths(), &site.plan)?;
    let mut request = options.request(&site.plan);
    if options.renewal {
        let (_, replaceable) = on_other_images(site, image).await?;
        request.recreate = replaceable.iter().map(|node| node.name.clone()).collect();
    }
    // This comes before any repair: an API server that is recreated forgets which removed APIs clients asked for.
    withdraw_if_refused(site, Box::pin(preflight::require(site, &request)).await)?;
    upgrade::warn_if_cluster_is_newer(site, &site.plan).await;
    let result = Box::pin(run_phases(site, image, &request)).await;
    clean_up_on_error(site, result).await
}

/// Passes on the result of a check. Its refusal leaves no change pending, so other commands go on working.
fn withdraw_if_refused(
    site: &Site,
    checked: Result<(), ReconcileError>,
) -> Result<(), ReconcileError> {
    if let Err(ReconcileError::Refused(_) | ReconcileError::DataAtRisk(_)) = checked {
        site.lab.withdraw_operation()?;
    }
    checked
}

/// Refuses what [`up`] would refuse for the `wanted` plan until the user acts. Needs no image, and changes nothing.
pub async fn check_before_build(
    site: &Site,
    wanted: &Plan,
    options: &UpOptions,
) -> Result<(), ReconcileError> {
    Box::pin(preflight::check_before_build(
        site,
        &options.request(wanted),
    ))
    .await
}

impl UpOptions {
    fn request<'a>(&self, wanted: &'a Plan) -> Request<'a> {
        Request {
            renewal: self.renewal,
            removed_apis: self.removed_apis,
            lost: self.lost.clone(),
            ..Request::to(wanted)
        }
    }
}

/// [`up`] after its preflight.
async fn run_phases(
    site: &Site,
    image: &NodeImage,
    request: &Request<'_>,
) -> Result<Outcome, ReconcileError> {
    let record = site.lab.record();
    let mut old_site = site.clone();
    if let Some(now) = &record.plan {
        old_site.plan.kubernetes = now.kubernetes;
    }
    let mut up = Up {
        site,
        image,
        old_site: &old_site,
        old_image: record.image.as_ref().unwrap_or(image),
        request,
        lost: request.lost.clone(),
    };
    let mut has_changed = false;
    for phase in phases::between(record.plan.as_ref(), &site.plan, request.renewal) {
        tracing::debug!("phase {phase:?}");
        has_changed |= Box::pin(up.run(phase)).await? == Outcome::Changed;
    }
    Ok(changed_if(has_changed))
}

/// What the phases of one `up` share.
struct Up<'a> {
    site: &'a Site,
    image: &'a NodeImage,
    /// The wanted plan at the version that the cluster had when `up` began.
    old_site: &'a Site,
    old_image: &'a NodeImage,
    request: &'a Request<'a>,
    /// The nodes that the user has given up, until the first roll-out has replaced them.
    lost: BTreeSet<NodeName>,
}

impl Up<'_> {
    async fn run(&mut self, phase: Phase) -> Result<Outcome, ReconcileError> {
        let (site, image) = (self.site, self.image);
        let (old_site, old_image) = (self.old_site, self.old_image);
        let done = match phase {
            Phase::RollOutAtOldVersion => return self.roll_out(old_site, old_image).await,
            Phase::CheckUpgrade => withdraw_if_refused(site, Box::pin(self.check_upgrade()).await),
            Phase::TryNewVersion => withdraw_if_refused(
                site,
                Box::pin(in_place::try_new_version(site, old_image, image)).await,
            ),
            Phase::PatchEtcd => {
                Box::pin(etcd_patch::before_upgrade(old_site, &site.plan, image)).await
            }
            Phase::RecordRollbackTarget => Ok(site.lab.record_initial_plan(&old_site.plan)?),
            Phase::RestoreConfiguration => Box::pin(restore_configuration(site, image)).await,
            Phase::RecordVersion => upgrade::begin(site, image),
            Phase::RollOut => return self.roll_out(site, image).await,
            Phase::RenewImages => return Box::pin(renew_images(site, image)).await,
            Phase::Confirm => return Box::pin(confirm_and_record(site)).await,
        };
        // These only prepare a roll-out, which tells whether the cluster has changed.
        done.map(|()| Outcome::Unchanged)
    }

    async fn roll_out(
        &mut self,
        site: &Site,
        image: &NodeImage,
    ) -> Result<Outcome, ReconcileError> {
        Box::pin(roll_out::run(site, image, &mem::take(&mut self.lost))).await
    }

    async fn check_upgrade(&self) -> Result<(), ReconcileError> {
        let (site, request) = (self.site, self.request);
        let refusals = upgrade::obstacles(self.old_site, &site.plan, request.removed_apis).await?;
        preflight::require_with(site, request, refusals).await
    }
}

async fn restore_configuration(site: &Site, image: &NodeImage) -> Result<(), ReconcileError> {
    if site.plan.hosts().next().is_some() {
        let run = Reconciler::new(site, image);
        run.act(&Action::Configuration).await?;
    }
    Ok(())
}

async fn confirm_and_record(site: &Site) -> Result<Outcome, ReconcileError> {
    let outcome = confirm(site).await?;
    site.lab.record_final_plan(&site.plan)?;
    Ok(outcome)
}

/// The nodes that boot another image than this one: those that cannot be replaced, and those that can.
async fn on_other_images<'a>(
    site: &'a Site,
    image: &NodeImage,
) -> Result<(Vec<&'a NodePlan>, Vec<&'a NodePlan>), ReconcileError> {
    let mut old = Vec::new();
    for node in &site.plan.nodes {
        let boots = site.provider.boots(&node.name).await?;
        if boots.is_some_and(|boots| boots != Boot::of(image, node)) {
            old.push(node);
        }
    }
    let only = |node: &&NodePlan| replace::refusal(&site.plan, node).is_some();
    Ok(old.into_iter().partition(only))
}

/// Recreates the nodes that boot another image, batch by batch. The provider reports each node's image, so an
/// interrupted run can resume. The only node of a role is skipped.
async fn renew_images(site: &Site, image: &NodeImage) -> Result<Outcome, ReconcileError> {
    let (only, old) = on_other_images(site, image).await?;
    for node in only {
        site.events.warn(format!(
            "{} keeps its old image: no other node could take over while it is recreated",
            node.name
        ));
    }
    if old.is_empty() {
        return Ok(Outcome::Unchanged);
    }
    if site.lab.record().image.as_ref() != Some(image) {
        upgrade::begin(site, image)?;
    }
    for together in recreation::batches(old.into_iter(), site.plan.workers_at_once) {
        let names: Vec<_> = together.iter().map(|node| node.name.clone()).collect();
        recreate(site, image, &names).await?;
    }
    Ok(Outcome::Changed)
}
