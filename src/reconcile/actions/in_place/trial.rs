//! Tries the next version's binaries with the settings of every host node, before an upgrade restarts anything.
//!
//! A kubelet keeps running with flags that it could not start with, so even the restart for an etcd patch must wait.

use futures::{StreamExt as _, stream};
use regent_infra::node::quoted;
use regent_infra::site::Site;
use regent_model::plan::{NodePlan, NodeRole};
use regent_store::image::NodeImage;

use super::{cluster_images, programs, static_pods};
use crate::ReconcileError;
use crate::error::refuse;
use crate::lookup::{connect_api, holds};
use crate::operations::adopted::LENT;

/// How many nodes are tried at a time. Each holds a binary in regent's memory.
const AT_A_TIME: usize = 8;

/// Refuses the upgrade from the image `before` to the site's version and `image`, if a host node lacks an image or has
/// a setting that the new version rejects. The nodes keep only the new images.
pub(crate) async fn try_new_version(
    site: &Site,
    before: &NodeImage,
    image: &NodeImage,
) -> Result<(), ReconcileError> {
    let nodes: Vec<_> = site.plan.hosts().filter(|node| node.joins()).collect();
    // The kubelets come first, because their trial needs no image.
    let kubelets = nodes
        .iter()
        .map(|node| cleaning_up(site, node, programs::try_new_kubelet(site, image, node)));
    all_pass(kubelets.collect()).await?;
    cluster_images::fetch_images(site, image).await?;
    let control_plane = nodes.iter().filter(|it| it.role == NodeRole::ControlPlane);
    let pods = control_plane
        .map(|node| cleaning_up(site, node, try_static_pods(site, (before, image), node)));
    all_pass(pods.collect()).await
}

async fn try_static_pods(
    site: &Site,
    (before, image): (&NodeImage, &NodeImage),
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let kubernetes = connect_api(site).await?;
    cluster_images::provide(site, &kubernetes, image, node).await?;
    let merged = static_pods::merge_and_try(site, &kubernetes, (before, image), node);
    merged.await.map(drop)
}

/// Runs a trial, and removes its files from the node. If that fails, they only take space.
async fn cleaning_up(
    site: &Site,
    node: &NodePlan,
    trial: impl Future<Output = Result<(), ReconcileError>>,
) -> Result<(), ReconcileError> {
    let result = Box::pin(trial).await;
    let _ = holds(site, &node.name, quoted(["rm", "-rf", LENT])).await;
    result
}

/// Runs all trials, and returns their refusals together.
async fn all_pass(
    trials: Vec<impl Future<Output = Result<(), ReconcileError>>>,
) -> Result<(), ReconcileError> {
    let results: Vec<_> = stream::iter(trials).buffered(AT_A_TIME).collect().await;
    let mut refusals = Vec::new();
    for result in results {
        match result {
            Err(ReconcileError::Refused(more)) => refusals.extend(more),
            other => other?,
        }
    }
    refuse(refusals)
}
