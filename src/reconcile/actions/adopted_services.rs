//! Gives an adopted node its API proxy and its renewal of certificates, or takes them away. Such a node has no other planned files.

use regent_infra::site::Site;
use regent_model::plan::NodePlan;
use regent_model::plan::render::REMOVAL;
use regent_store::image::{HostPart, NodeImage};

use crate::ReconcileError;
use crate::lookup::{script_succeeds, session};

/// Unpacks the programs that the services need into `/opt/regent`, unless the node has them.
pub(super) async fn add_tools(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let haproxy = node.has_proxy().then_some(HostPart::Balancer);
    for part in [HostPart::Tools].into_iter().chain(haproxy) {
        let mark = format!("/opt/regent/{}", part.name(node.architecture));
        if script_succeeds(site, &node.name, format!("test -e {mark}")).await? {
            continue;
        }
        let directory = image.require_host_part(part, node.architecture)?;
        let archive = regent_store::gzipped(directory).and_then(std::fs::read);
        let archive = archive.map_err(|source| ReconcileError::File {
            path: directory.to_owned(),
            source,
        })?;
        let unpack = include_str!("../scripts/unpack-tools.sh");
        let unpack = session(site, &node.name)?.command(["sh", "-c", unpack, "sh", &mark]);
        unpack.stdin(archive).run().await?;
    }
    Ok(())
}

/// Removes the services, their programs and the node's fingerprint.
pub(super) async fn remove(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let remove = session(site, &node.name)?.command(["sh", REMOVAL]);
    Ok(remove.run().await.map(drop)?)
}
