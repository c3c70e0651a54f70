//! Adds the stacked etcd member of a joining control-plane node as a learner and promotes it, one node at a time.
//!
//! etcd accepts one learner at a time, and kubeadm retries twice a second until its learner is accepted. From 3.7 on, a
//! restarted etcd connects forever to every member that it once refused: `applyConfChange` in 3.7.0 to 3.7.4 skips the
//! check of already applied changes and adds the peer anyway. After one restart, two members each used two thirds of a
//! CPU.
//!
//! So regent never offers a learner that etcd would refuse. Nodes run all other phases in parallel, and wait for this
//! step under a lock in etcd.

use std::net::Ipv4Addr;

use regent_clients::etcd;
use regent_clients::kubernetes::NodeStatus;
use regent_infra::node::script_file;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::config::KubernetesVersion;
use regent_model::plan::{NodePlan, Plan};

use crate::actions::external_etcd::ADD_LEARNER_TIMEOUT;
use crate::actions::kubeadm::CONFIG;
use crate::lookup::list_nodes;

/// The phases of `kubeadm join` before and after `etcd-join`.
const EARLIER_PHASES: &str = "preflight,control-plane-prepare,check-etcd,kubelet-start";
const LATER_PHASES: &str = "kubelet-wait-bootstrap,control-plane-join,wait-control-plane";

/// Whether regent orders the joins. The script needs the phase `etcd-join`, which kubeadm runs from 1.33, and is tuned to
/// etcd 3.6, which comes with 1.34. Plain `kubeadm join` retries for two minutes while another node's learner exists.
pub(crate) fn is_possible(version: KubernetesVersion) -> bool {
    version.minor >= 34
}

/// kubeadm's arguments for the phases before `etcd-join`.
pub(crate) fn arguments_before_etcd() -> String {
    format!("join --config {CONFIG} --skip-phases=etcd-join,{LATER_PHASES}")
}

/// Whether a joining node's kubelet may use the other API servers until its own is ready. False if the API does not
/// answer.
pub(crate) async fn kubelet_may_use_endpoint(site: &Site) -> bool {
    let nodes = list_nodes(site).await;
    nodes.is_ok_and(|nodes| is_harmless(site.plan.kubernetes, &nodes))
}

/// Kubernetes' version skew policy forbids an API server that is older than a kubelet using it, and each API server has
/// its node's version. The kubelet must also restart afterwards. Before 1.35 that briefly makes all its pods unready
/// (see the feature gate `ChangeContainerStatusOnKubeletRestart`).
fn is_harmless(version: KubernetesVersion, nodes: &[NodeStatus]) -> bool {
    version.minor >= 35 && nodes.iter().all(|node| node.kubelet == version.tag())
}

/// The script that finishes the join: it adds the node's learner through the member at `member`, lets kubeadm promote
/// it, and runs the later phases. With `use_endpoint`, kubelet registers through the control plane endpoint meanwhile.
pub(crate) fn add_and_promote_learner(
    plan: &Plan,
    node: &NodePlan,
    member: Ipv4Addr,
    use_endpoint: bool,
) -> String {
    let timeouts = Capabilities::of(plan).timeouts;
    let endpoint = match use_endpoint {
        true => plan.called_endpoint(),
        false => String::new(),
    };
    script_file!("../scripts/add-and-promote-learner.sh").with_arguments([
        CONFIG,
        EARLIER_PHASES,
        LATER_PHASES,
        node.name.as_str(),
        &etcd::peer_url(node.address),
        &etcd::client_address(node.address).to_string(),
        &etcd::client_address(member).to_string(),
        &plan.api_server(node).to_string(),
        &endpoint,
        &ADD_LEARNER_TIMEOUT.as_secs().to_string(),
        &timeouts.etcd_request.as_secs().to_string(),
        &timeouts.poll_interval.as_secs_f64().to_string(),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::node_at;

    #[test]
    fn no_kubelet_uses_the_endpoint_during_an_upgrade() {
        for (version, others, goes) in [
            ("1.36.3", ["v1.36.3", "v1.36.3"], true),
            ("1.36.3", ["v1.36.3", "v1.35.4"], false),
            ("1.34.4", ["v1.34.4", "v1.34.4"], false),
        ] {
            let nodes = others.map(|kubelet| node_at("", kubelet));
            assert_eq!(is_harmless(version.parse().unwrap(), &nodes), goes);
        }
    }
}
