//! Installs host nodes, and records every file that regent writes on one, so that removing the node reverts it.

use regent_infra::node::NodeFile;
use regent_infra::provider::{HostSettings, Installation};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_store::image::NodeImage;

use crate::ReconcileError;
use crate::actions::copy_peer;
use crate::failpoint::{self, Moment};
use crate::lookup::session;

/// Installs the node on its server, or completes an interrupted installation. Returns false if it was complete.
pub(super) async fn install(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<bool, ReconcileError> {
    let settings = copy_peer::installation(site, node).await?;
    let mut installation = Installation::new((&site.plan, node), image, settings, pass_failpoint);
    // In a new cluster, the other nodes have time until the first has run `kubeadm init`.
    let is_first = site
        .plan
        .control_plane()
        .next()
        .is_some_and(|first| first.name == node.name);
    installation.defers_images = !is_first
        && site.plan.adopted().next().is_none()
        && site.lab.with_record(|it| it.plan.is_none());
    Ok(site.provider.install(node, installation).await?)
}

/// Gives an installed node the tools that its planned files need, such as haproxy or age.
pub(super) async fn add_tools(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let settings = HostSettings::default();
    let installation = Installation::new((&site.plan, node), image, settings, pass_failpoint);
    site.provider.install(node, installation).await?;
    Ok(())
}

fn pass_failpoint(node: &NodeName, step: &str) {
    failpoint::kill_if_set(&format!("install {step} {node}"), Moment::After);
}

/// Writes files on a node of any kind. On a host node that regent installed, it records them first.
pub(crate) async fn push(
    site: &Site,
    name: &NodeName,
    files: &[NodeFile],
) -> Result<(), ReconcileError> {
    let paths = files.iter().map(|file| file.path.clone()).collect();
    site.provider.record_files(name, paths).await?;
    Ok(session(site, name)?.push(files).await?)
}
