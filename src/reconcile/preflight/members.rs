//! Checks that a recreated etcd member could join again. It cannot while another member's node runs and does not answer,
//! and etcd would stay a member short.

use std::time::Duration;

use regent_infra::provider::DomainState;
use regent_infra::site::{Site, SkippableCheck};
use regent_model::event::chain;
use regent_model::fan_out::on_nodes;
use regent_model::plan::NodePlan;

use super::scope::Scope;
use super::{Concern, Obstacle};
use crate::ObserveTimeouts;
use crate::lookup::Domains;
use crate::observe::node::observe_node;

/// The time that a node gets to answer after all.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) async fn check(site: &Site, scope: &Scope<'_>, domains: &Domains) -> Vec<Obstacle> {
    let Some(recorded) = scope.recorded else {
        return Vec::new();
    };
    let is_recreated = |node: &&NodePlan| {
        scope.joining.contains(&node.name)
            && domains.contains_key(&node.name)
            && !scope.is_lost(&node.name)
    };
    let Some(first) = recorded.etcd_nodes().find(is_recreated) else {
        return Vec::new();
    };
    let others = recorded.etcd_nodes().filter(|node| {
        let stays = !scope.joining.contains(&node.name) && !scope.leaving.contains_key(&node.name);
        stays && domains.get(&node.name) == Some(&DomainState::Running)
    });
    let obstacles = others.map(async |node| {
        let timeouts = ObserveTimeouts::of(recorded);
        let why = observe_node(site.node(&node.name)?, node, recorded, timeouts)
            .await
            .err()?;
        let problem = format!(
            "regent cannot read its state, so a new {} could not join ({})",
            first.name,
            chain(&why)
        );
        let concern = Concern::Skippable(SkippableCheck::Servers);
        let fix = "`regent status` names the cause";
        Some(Obstacle::new(concern, Some(&node.name), problem, fix).may_clear_within(PATIENCE))
    });
    on_nodes(obstacles).await.into_iter().flatten().collect()
}
