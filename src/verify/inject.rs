//! Resolves a run's target and injects its fault. [`proof`] shows that the fault took effect and lasted. [`revert`]
//! reverts it and waits for the node.

mod proof;
mod revert;

use std::time::{Duration, Instant};

use futures::future::join_all;

pub(super) use self::proof::BOOT_ID;
use regent_infra::fault::{self, Component, Effect, FaultError, Impairment};
use regent_infra::node::{Node, NodeError};
use regent_infra::provider::{self, DomainState, ProviderError, Strength};
use regent_infra::site::Site;
use regent_load::Endpoint;
use regent_model::name::NodeName;
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::{NodePlan, NodeRole};
use regent_reconcile as reconcile;

use self::proof::fell_silent;
use super::api::Api;
use super::etcd::Etcd;
use super::evidence::{FaultRecord, Proof};
use super::object_target::{LocateError, locate};
use super::operation::shorten_command;
use super::scenario::{Fault, Scenario, Target};
use super::workload;

/// libvirt reports that a domain has stopped within two seconds. This allows five times as long.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A running node answers a handshake in milliseconds, or in a second if it is busy.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two checks of a node that takes seconds to come back.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// haproxy restarts in milliseconds, but systemd waits up to 90 s before it kills a stuck process.
const RESTART_TIMEOUT: Duration = Duration::from_secs(100);

/// Why a fault could not be injected or reverted.
#[derive(Debug, thiserror::Error)]
pub(super) enum InjectError {
    /// No node matches the target.
    #[error("no node currently matches the target `{0}`")]
    NoTarget(Target),
    /// The target's pod or Lease has no node.
    #[error(transparent)]
    Locate(#[from] LocateError),
    /// The injection or the revert failed.
    #[error(transparent)]
    Fault(#[from] FaultError),
    /// The provider did not report the node's state.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// The load balancer's service could not be restarted.
    #[error("cannot restart the load balancer")]
    Restart(#[from] NodeError),
    /// The node did not come back.
    #[error("{node} did not recover within {} s: {missing}", revert::RECOVERY_TIMEOUT.as_secs())]
    Return {
        /// The node.
        node: NodeName,
        /// What was wrong at the last check.
        missing: &'static str,
    },
}

/// An injected fault.
pub(super) struct Applied {
    /// The instant just before the injection.
    pub(super) before: Instant,
    /// The checks that it took effect.
    pub(super) proofs: Vec<Proof>,
}

/// The cluster and clients that a fault is injected and checked with.
pub(super) struct Injector<'a> {
    pub(super) site: &'a Site,
    pub(super) etcd: &'a Etcd,
    pub(super) api: &'a Api,
    pub(super) endpoint: &'a Endpoint,
    pub(super) namespace: &'a str,
    /// Whether a command is running, which may recreate the target node.
    pub(super) amid_command: bool,
}

impl Injector<'_> {
    /// Resolves the scenario's target, such as the etcd leader, to the nodes that match it now.
    pub(super) async fn choose(&self, scenario: &Scenario) -> Result<FaultRecord, InjectError> {
        let (fault, target) = match &scenario.fault {
            Fault::RestartLoadBalancer => {
                let words = "load balancer restarted".to_owned();
                return Ok(FaultRecord::of(scenario, words));
            }
            Fault::Command(command) => {
                let words = format!("`{}` was run", shorten_command(command));
                return Ok(FaultRecord::of(scenario, words));
            }
            Fault::Node { fault, target } => (*fault, target),
        };
        let none = || InjectError::NoTarget(target.clone());
        let holders = reconcile::endpoint_holders(self.site).await;
        let leader = self.etcd.view().await.leader().cloned();
        let (hit, object, pods) = match target {
            Target::NodeOf(object) => {
                let located = locate(self.site, object, Duration::ZERO).await?;
                (
                    vec![located.node],
                    format!(", with {}", located.what),
                    located.pods,
                )
            }
            _ => (
                self.resolve(target, &holders, leader.as_ref()).await,
                String::new(),
                Vec::new(),
            ),
        };
        let (node, others) = hit.split_first().ok_or_else(none)?;
        let weakness = match fault::strength(self.site, node, fault)? {
            Strength::Weaker(how) => Some(how),
            Strength::Full | Strength::Missing(_) => None,
        };
        let mut descriptions = Vec::new();
        for node in &hit {
            let planned = self.site.plan.node(node).ok_or_else(none)?;
            let (leads, holds) = (leader.as_ref() == Some(node), holders.contains(node));
            descriptions.push(describe(planned, leads, holds, fault));
        }
        let silent = fault.is_silent(self.site.plan.driver);
        Ok(FaultRecord {
            half_open: silent && hit.iter().any(|node| holders.contains(node)),
            stills_api_server: fault
                == fault::Fault::Within(Impairment::ComponentPause(Component::ApiServer)),
            node: Some(node.clone()),
            others: others.to_vec(),
            pods,
            weakness: weakness.map(str::to_owned),
            ..FaultRecord::of(scenario, descriptions.join(", ") + &object)
        })
    }

    /// The nodes that match a target now, which may be none.
    async fn resolve(
        &self,
        target: &Target,
        holders: &[NodeName],
        leader: Option<&NodeName>,
    ) -> Vec<NodeName> {
        let plan = &self.site.plan;
        let members = || plan.etcd_nodes().map(|node| &node.name);
        let followers = || {
            let known = leader.into_iter();
            known.flat_map(move |leader| members().filter(move |name| *name != leader))
        };
        let one = match target {
            Target::EtcdLeader => leader.cloned(),
            Target::EtcdFollower => followers().next().cloned(),
            Target::EtcdQuorum => {
                let needed = members().count().div_ceil(2);
                let all = leader.into_iter().chain(followers());
                return all.take(needed).cloned().collect();
            }
            Target::ControlPlane => {
                return plan.control_plane().map(|node| node.name.clone()).collect();
            }
            Target::Host => return plan.nodes.iter().map(|node| node.name.clone()).collect(),
            Target::ControllerManagerLeader => {
                let held = self.api.leases().await.unwrap_or_default();
                let holder = held.get("kube-controller-manager");
                holder.and_then(|node| node.parse().ok())
            }
            Target::BusiestApiServer => match holders.first() {
                Some(balancer) => {
                    let busiest = reconcile::busiest_server(self.site, balancer).await;
                    busiest.ok().flatten()
                }
                None => None,
            },
            Target::AnyWorker => workload::busiest(self.api, self.namespace, plan).await,
            Target::VirtualIpHolder => holders.first().cloned(),
            Target::VirtualIpStandby => {
                let mut others = plan.load_balancers().map(|node| &node.name);
                others.find(|name| !holders.contains(name)).cloned()
            }
            Target::Node(name) => Some(name.clone()),
            // `choose` locates it, because that can fail with a reason.
            Target::NodeOf(_) => None,
        };
        one.into_iter().collect()
    }

    /// Injects the fault, and checks that it took effect.
    pub(super) async fn inject(
        &self,
        scenario: &Scenario,
        chosen: &FaultRecord,
    ) -> Result<Applied, InjectError> {
        let Fault::Node { fault, .. } = &scenario.fault else {
            return self.restart().await;
        };
        // Check all nodes before the first injection, and then inject into all at once.
        let checks = chosen.hit().map(|node| self.was_silent(node, *fault));
        let silent = join_all(checks).await;
        let hit = chosen.hit().zip(silent);
        let hit = hit.map(|(node, was_silent)| self.inject_into(node, *fault, was_silent));
        let all = each(hit).await?;
        let before = all.iter().map(|applied| applied.before).min();
        Ok(Applied {
            before: before.unwrap_or_else(Instant::now),
            proofs: all.into_iter().flat_map(|applied| applied.proofs).collect(),
        })
    }

    /// Whether a node is unreachable before its link goes down, in which case its silence proves nothing. It is tried
    /// twice, because a busy node can be late. The check is skipped during a command, which may restart the API server.
    async fn was_silent(&self, node: &NodeName, fault: fault::Fault) -> bool {
        let unplugs = fault.about().effect == Effect::Unreachable;
        unplugs && !self.amid_command && self.silent(node).await && self.silent(node).await
    }

    async fn inject_into(
        &self,
        node: &NodeName,
        fault: fault::Fault,
        was_silent: bool,
    ) -> Result<Applied, InjectError> {
        match fault {
            fault::Fault::Outside(outside) => self.inject_outside(node, outside, was_silent).await,
            fault::Fault::Within(impairment) => {
                let before = fault::inject(self.site, node, fault).await?;
                let proof = self.await_proof(node, impairment).await;
                Ok(Applied {
                    before,
                    proofs: vec![proof],
                })
            }
        }
    }

    async fn inject_outside(
        &self,
        node: &NodeName,
        fault: provider::Fault,
        was_silent: bool,
    ) -> Result<Applied, InjectError> {
        let provider = &self.site.provider;
        let mut changes = provider.changes().await?;
        let boot = provider.boot_identity(node).await?;
        let measured = self.measure(node, fault).await;
        let effect = fault::Fault::Outside(fault).about().effect;
        let before = fault::inject(self.site, node, fault::Fault::Outside(fault)).await?;
        let noticed = async {
            loop {
                match changes.recv().await {
                    Ok(change) if change.node == *node && change.state != DomainState::Running => {
                        return true;
                    }
                    Ok(_) | Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {}
                    Err(_) => return false,
                }
            }
        };
        // A tunnel accepts a connection before the node refuses it, which checks like an answer. In that case the end of
        // the node's process is the proof.
        let refuses = self.site.lab.is_remote()
            && !fault::Fault::Outside(fault).is_silent(self.site.plan.driver);
        let (silent, noticed) = futures::join!(
            async {
                match effect {
                    Effect::Degraded | Effect::Momentary => None,
                    Effect::Off if refuses => None,
                    Effect::Unreachable | Effect::Paused | Effect::Off => {
                        Some(self.silent(node).await)
                    }
                }
            },
            async {
                // A node without a link keeps running.
                let reported = node_time::timeout(EVENT_TIMEOUT, noticed);
                match effect {
                    Effect::Degraded | Effect::Momentary | Effect::Unreachable => None,
                    Effect::Paused | Effect::Off => Some(reported.await.unwrap_or(false)),
                }
            }
        );
        let silent = silent.map(|is_silent| fell_silent(node, was_silent, is_silent));
        let mut proofs = Vec::from_iter(silent);
        let planned = self.site.plan.node(node);
        let is_host = planned.is_some_and(|it| it.kind().is_host());
        proofs.extend(noticed.filter(|_| !is_host).map(|holds| Proof {
            what: format!("libvirt reported that {node} no longer runs"),
            holds,
        }));
        if effect == Effect::Off {
            let now = provider.boot_identity(node).await?;
            proofs.push(Proof {
                what: match is_host {
                    true => format!("the kubelet and the pods of {node} are gone"),
                    false => format!("the init process that {node} booted with is gone"),
                },
                holds: boot.is_some() && now != boot,
            });
        }
        if let Some(measured) = measured {
            proofs.push(self.await_change(node, fault, &measured).await);
        }
        Ok(Applied { before, proofs })
    }

    async fn restart(&self) -> Result<Applied, InjectError> {
        let mut proofs = Vec::new();
        let before = Instant::now();
        for planned in self.site.plan.load_balancers() {
            let Some(node) = self.site.node(&planned.name) else {
                continue;
            };
            let unit = Balancer::of(planned).haproxy;
            let old = invocation(node, unit).await?;
            node.command(["systemctl", "restart", unit])
                .deadline(RESTART_TIMEOUT)
                .run()
                .await?;
            proofs.push(Proof {
                what: format!("haproxy on {} was restarted", planned.name),
                holds: invocation(node, unit).await? != old,
            });
        }
        Ok(Applied { before, proofs })
    }
}

/// Runs all futures concurrently to their end, and returns the first error if there is one.
pub(super) async fn each<T>(
    all: impl Iterator<Item = impl Future<Output = Result<T, InjectError>>>,
) -> Result<Vec<T>, InjectError> {
    join_all(all).await.into_iter().collect()
}

/// systemd's invocation ID of haproxy, which changes with every start.
async fn invocation(node: &Node, unit: &str) -> Result<String, NodeError> {
    let argv = [
        "systemctl",
        "show",
        "--property=InvocationID",
        "--value",
        unit,
    ];
    node.command(argv).run().await
}

/// Describes a node after the fault, with its role in etcd and at the endpoint. Evidence stores this text.
fn describe(node: &NodePlan, leads: bool, holds: bool, fault: fault::Fault) -> String {
    let role = match node.role {
        NodeRole::LoadBalancer if holds => "virtual IP's holder",
        NodeRole::LoadBalancer => "standby load balancer",
        _ if leads => "etcd leader",
        _ if node.has_member() => "etcd follower",
        NodeRole::Worker => "worker",
        NodeRole::ControlPlane | NodeRole::Etcd => "control-plane node",
    };
    let both = match holds && node.joins() {
        true => " and virtual IP's holder",
        false => "",
    };
    format!("{role}{both} {}", fault.of(&node.name))
}
