//! Keeps the tables of a kube-proxy that regent has built from crashing upstream's.

use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::config::Source;
use regent_model::fan_out::try_on_nodes;
use regent_store::image::NodeImage;

use crate::ReconcileError;
use crate::lookup::run_script;

/// The last minor version of Kubernetes in which upstream's kube-proxy may crash on them.
const LAST_AFFECTED: u16 = 35;

/// Has every node delete the tables between its old kube-proxy and the one of `image`, if that is necessary.
pub(super) async fn delete_during_rollout(
    site: &Site,
    image: &NodeImage,
) -> Result<(), ReconcileError> {
    if image.source() != Source::Upstream || site.plan.kubernetes.minor > LAST_AFFECTED {
        return Ok(());
    }
    let nodes = site.plan.nodes.iter().filter(|node| node.joins());
    let prepared = nodes.map(async |node| {
        let script = script_file!("../../scripts/delete-proxy-tables-on-exit.sh").plain();
        run_script(site, &node.name, script).await
    });
    try_on_nodes(prepared).await.map(drop)
}
