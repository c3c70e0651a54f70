//! The second step of a CA rotation: the nodes switch to the new CAs one at a time.

use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};

use super::authorities::{RESTART_KUBELET, key_holders, locked, marker_ca, next_directory};
use super::pass_failpoint;
use super::restart::{restart_if_stale, restart_member_if_stale};
use crate::ReconcileError;
use crate::actions::control_plane::{fetch_kubeconfig, key_or_certificate};
use crate::actions::endpoint::FOLLOW;
use crate::actions::load_balancer;
use crate::lookup::{connect_api, run_script, script_succeeds, session, silent_nodes};
use crate::observe::observe_etcd;
use crate::operations::backup::BACK_UP_SOON;

const INSTALL_NEXT: ScriptFile = script_file!("../../scripts/install-next-cas.sh");
const TRUST_IN_KUBECONFIGS: ScriptFile = script_file!("../../scripts/trust-ca-in-kubeconfigs.sh");

/// The processes that, like the API server, read their CAs only at startup.
const ALSO_RESTARTED: &[&str] = &["etcd", "kube-controller-manager", "kube-scheduler"];

/// Makes every reachable node trust the next CAs, which have already issued all certificates. Their directory stays
/// until every node has switched. Returns the unreachable nodes.
pub(crate) async fn trust(site: &Site) -> Result<Vec<NodeName>, ReconcileError> {
    let without = silent_nodes(site).await?;
    let answer = |node: &&NodePlan| !without.contains(&node.name);
    // etcd goes first, because API servers also read etcd's CA only at startup.
    for node in leader_last(site).await.into_iter().filter(answer) {
        if install_next_cas(site, node).await? {
            restart_member_if_stale(site, node, &site.plan.layout.pki("etcd/ca.crt")).await?;
            pass_failpoint("trust authorities", node);
        }
    }
    let mut first = None;
    for node in site.plan.control_plane().filter(answer) {
        if install_next_cas(site, node).await? {
            first.get_or_insert(&node.name);
            // kubelet restarts afterwards: a kubelet that is starting is slow to notice dead containers.
            restart_if_stale(site, node, &site.plan.layout.ca(), ALSO_RESTARTED).await?;
            let session = session(site, &node.name)?;
            session.script(RESTART_KUBELET).run().await?;
            pass_failpoint("trust authorities", node);
        }
    }
    if let Some(first) = first {
        distribute_ca(site, first, &without).await?;
    }
    if without.is_empty() {
        // Control-plane nodes go last, because their directory is the sign to resume.
        for node in key_holders(site) {
            let forget = ["rm", "-rf", &next_directory(site)];
            session(site, &node.name)?.command(forget).run().await?;
        }
    }
    Ok(without)
}

/// The nodes of regent's external etcd, with the leader last.
async fn leader_last(site: &Site) -> Vec<&NodePlan> {
    let mut nodes: Vec<_> = site.plan.nodes_with(NodeRole::Etcd).collect();
    if !nodes.is_empty() {
        let etcd = observe_etcd(site, &[]).await;
        nodes.sort_by_key(|node| etcd.is_led_by(node));
    }
    nodes
}

/// Installs a node's next CAs, and returns whether it has any. It has none if it has not joined yet, or if an
/// interrupted regent had already begun to clean up.
async fn install_next_cas(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    let (next, ca) = (next_directory(site), marker_ca(node));
    let has = script_succeeds(site, &node.name, format!("test -s {next}/{ca}.crt")).await?;
    if has {
        let script = locked(&(INSTALL_NEXT.plain() + &TRUST_IN_KUBECONFIGS.plain()));
        run_script(site, &node.name, script).await?;
        pass_failpoint("take authorities", node);
    }
    Ok(has)
}

/// Gives the CA of the node `first` to the reachable workers and load balancers, the lab's kubeconfig and
/// `cluster-info`.
async fn distribute_ca(
    site: &Site,
    first: &NodeName,
    without: &[NodeName],
) -> Result<(), ReconcileError> {
    let answer = |node: &&NodePlan| !without.contains(&node.name);
    let ca = session(site, first)?.read_ca().await?;
    let workers = site.plan.nodes_with(NodeRole::Worker);
    for node in workers.filter(answer) {
        let session = session(site, &node.name)?;
        session
            .push(&[key_or_certificate(site.plan.layout.ca().into(), ca.clone())])
            .await?;
        let script = format!("{FOLLOW}{}{RESTART_KUBELET}", TRUST_IN_KUBECONFIGS.plain());
        session.script(script).run().await?;
        pass_failpoint("trust authorities", node);
    }
    for node in site.plan.load_balancers().filter(answer) {
        load_balancer::balance(site, &node.name).await?;
    }
    fetch_kubeconfig(site, first).await?;
    let api = connect_api(site).await?;
    api.publish_ca(&ca).await?;
    for node in site.plan.control_plane().filter(answer) {
        run_script(site, &node.name, BACK_UP_SOON).await?;
    }
    Ok(())
}
