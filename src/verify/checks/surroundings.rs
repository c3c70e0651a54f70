//! Collects what checks need from a running cluster.

use std::net::SocketAddr;

use camino::Utf8PathBuf;
use regent_infra::node::Node;
use regent_infra::site::Site;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::runner::StartError;
use crate::in_cluster_probes::service_address;
use crate::observe::Recorder;
use crate::scenario::{Scenario, Target};

/// What checks need from the cluster and the run.
pub(crate) struct Surroundings<'a> {
    pub(super) plan: &'a Plan,
    /// The nodes that run pods, in order of preference.
    pub(super) nodes: Vec<Node>,
    pub(super) dns: SocketAddr,
    /// Whether the nodes' addresses are reachable only in the lab's network namespace.
    pub(super) has_own_network: bool,
    pub(super) kubeconfig: Utf8PathBuf,
    pub(super) kubectl: Option<Utf8PathBuf>,
    pub(super) recorder: Recorder,
}

impl<'a> Surroundings<'a> {
    /// Prefers the role that the scenario is unlikely to hit, so that checks seldom move before the fault.
    pub(crate) fn of(
        site: &'a Site,
        scenario: &Scenario,
        recorder: &Recorder,
    ) -> Result<Self, StartError> {
        let is_likely_hit = |node: &NodePlan| match scenario.fault.target() {
            Some(Target::Node(name)) => node.name == *name,
            Some(target) if !target.spares_workers() => node.role == NodeRole::Worker,
            _ => node.role == NodeRole::ControlPlane,
        };
        let mut planned: Vec<_> = site.plan.nodes.iter().filter(|it| it.joins()).collect();
        planned.sort_by_key(|node| is_likely_hit(node));
        let sessions = planned.iter().filter_map(|node| site.node(&node.name));
        let dns = service_address(site.plan.network.service_subnet, 10);
        let kubeconfig = site.lab.kubeconfig_for_commands()?;
        let image = site.lab.record().image;
        Ok(Self {
            plan: &site.plan,
            nodes: sessions.cloned().collect(),
            dns: (dns, 53).into(),
            has_own_network: site.lab.is_private() || site.lab.is_remote(),
            kubeconfig,
            kubectl: image.and_then(|image| image.local_program("kubectl")),
            recorder: recorder.clone(),
        })
    }
}
