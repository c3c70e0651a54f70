//! Tries whether a new server's packets reach the end of Flannel's VXLAN tunnel on the cluster's nodes.
//!
//! The kernel has that UDP port, so nothing else can listen there. The server therefore sends frames of a protocol that no
//! host speaks, and the node counts the frames that its device drops. Calico admits only known nodes, and cannot be tried.

use regent_clients::kubernetes::NodeStatus;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::fan_out::on_nodes;
use regent_model::plan::NodePlan;

use super::Growth;
use crate::Refusal;
use crate::lookup::try_script;
use crate::peers::Server;

/// The most nodes and the most new servers that are tried.
const MAX_TRIED: usize = 3;

/// A node's VXLAN device.
struct Tunnel {
    id: u32,
    port: u16,
    dropped: u64,
}

/// `nodes` are the API's.
pub(super) async fn check(site: &Site, growth: &Growth<'_>, nodes: &[NodeStatus]) -> Vec<Refusal> {
    let is_ready = |node: &&NodePlan| {
        nodes
            .iter()
            .any(|it| it.ready && it.name == node.name.as_str())
    };
    // A firewall is often the same on all nodes of a role.
    let masters = growth
        .recorded
        .control_plane()
        .filter(is_ready)
        .take(MAX_TRIED);
    let workers = growth.recorded.workers().filter(is_ready).take(MAX_TRIED);
    let tried = masters.chain(workers).map(async |node| {
        let (mut before, mut blocked) = (observe_tunnel(site, node).await?, Vec::new());
        for server in growth.added.iter().take(MAX_TRIED) {
            let arguments = [node.address.to_string(), before.port.to_string(), before.id.to_string()];
            let send = script_file!("../../scripts/send-vxlan-frames.sh").with_arguments(arguments);
            Server::New(server).run(site, send).await.ok()?;
            let after = observe_tunnel(site, node).await?;
            blocked.extend((after.dropped == before.dropped).then(|| server.address.to_string()));
            before = after;
        }
        let (port, from) = (before.port, blocked.join(", "));
        let problem = format!("UDP packets from {from} do not reach Flannel's port {port}, so pods and API servers there could not reach its pods");
        let fix = format!("allow UDP port {port} between all nodes");
        (!blocked.is_empty()).then(|| Refusal::on(&node.name, problem, fix))
    });
    on_nodes(tried).await.into_iter().flatten().collect()
}

async fn observe_tunnel(site: &Site, node: &NodePlan) -> Option<Tunnel> {
    let script = script_file!("../../scripts/observe-vxlan.sh").plain();
    let output = try_script(site, &node.name, &script).await?;
    let mut words = output.split_whitespace();
    Some(Tunnel {
        id: words.next()?.parse().ok()?,
        port: words.next()?.parse().ok()?,
        dropped: words.next()?.parse().ok()?,
    })
}
