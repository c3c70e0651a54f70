//! The fault of a run: whom it hits, and how it is injected. [`proof`] shows that it took effect and lasted, [`back`] reverts
//! it and waits for the node.

mod back;
mod proof;

use std::time::{Duration, Instant};

use futures::future::join_all;

pub(super) use self::proof::BOOT_ID;
use self::proof::{Ends, ends, fell_silent};
use super::api::Api;
use super::etcd::Etcd;
use super::evidence::{FaultRecord, Proof};
use super::operation::in_brief;
use super::scenario::{Fault, Scenario, Target};
use super::workload;
use crate::infra::fault::{self, Component, FaultError, Impairment};
use crate::infra::node::{Node, NodeError};
use crate::infra::provider::{self, DomainChange, DomainState, ProviderError, Strength};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile;
use regent_load::Endpoint;

/// libvirt reports a death within milliseconds to two seconds; five times that is another matter.
const DEATH_NOTICE: Duration = Duration::from_secs(10);

/// A living node answers a handshake in milliseconds, a busy one in a second.
const ANSWER: Duration = Duration::from_secs(2);

/// Between two looks at a node that comes back: a small part of the seconds that it takes.
const PAUSE: Duration = Duration::from_millis(250);

/// A restart of haproxy takes milliseconds; systemd kills it after 90 s at the latest.
const RESTART: Duration = Duration::from_secs(100);

/// Why a fault could not be applied or undone.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(super) enum InjectError {
    /// Nobody fits the target.
    #[error("no node is the target `{0}` now")]
    NoTarget(Target),
    /// It was not injected, or not reverted.
    #[error(transparent)]
    Fault(#[from] FaultError),
    /// The provider does not say what became of the node.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// The load balancer's service could not be restarted.
    #[error("cannot restart the load balancer")]
    Restart(#[from] NodeError),
    /// The node did not come back.
    #[error("{node} was not back after {} s: {missing}", back::RETURN.as_secs())]
    Return {
        /// Which node.
        node: NodeName,
        /// What was missing at the last look.
        missing: &'static str,
    },
}

/// A fault that was applied.
pub(super) struct Applied {
    /// Just before.
    pub(super) before: Instant,
    /// What shows that it bit.
    pub(super) proofs: Vec<Proof>,
}

/// What a fault works on.
pub(super) struct Injector<'a> {
    pub(super) site: &'a Site,
    pub(super) etcd: &'a Etcd,
    pub(super) api: &'a Api,
    pub(super) endpoint: &'a Endpoint,
    pub(super) namespace: &'a str,
    /// Whether a command is under way, which may make the node anew that is hit.
    pub(super) amid_command: bool,
}

impl Injector<'_> {
    /// Says what the scenario's fault is, now: targets such as the etcd leader are settled here.
    pub(super) async fn choose(&self, scenario: &Scenario) -> Result<FaultRecord, InjectError> {
        let (fault, target) = match &scenario.fault {
            Fault::RestartLoadBalancer => {
                let words = "load balancer restarted".to_owned();
                return Ok(FaultRecord::of(scenario, words));
            }
            Fault::Command(command) => {
                let words = format!("`{}` was run", in_brief(command));
                return Ok(FaultRecord::of(scenario, words));
            }
            Fault::Node { fault, target } => (*fault, target),
        };
        let none = || InjectError::NoTarget(target.clone());
        let holders = reconcile::endpoint_holders(self.site).await;
        let leader = self.etcd.view().await.leader().cloned();
        let hit = self.whom(target, &holders, leader.as_ref()).await;
        let (node, others) = hit.split_first().ok_or_else(none)?;
        let weakness = match fault::strength(self.site, node, fault)? {
            Strength::Weaker(how) => Some(how),
            Strength::Full | Strength::Missing(_) => None,
        };
        let mut said = Vec::new();
        for node in &hit {
            let planned = self.site.plan.node(node).ok_or_else(none)?;
            let (leads, holds) = (leader.as_ref() == Some(node), holders.contains(node));
            said.push(words(planned, leads, holds, fault));
        }
        let silent = fault.is_silent(self.site.plan.driver);
        Ok(FaultRecord {
            half_open: silent && hit.iter().any(|node| holders.contains(node)),
            stills_api_server: fault
                == fault::Fault::Within(Impairment::ComponentPause(Component::ApiServer)),
            node: Some(node.clone()),
            others: others.to_vec(),
            weakness: weakness.map(str::to_owned),
            ..FaultRecord::of(scenario, said.join(", "))
        })
    }

    /// The nodes that are a target now; none where nobody is.
    async fn whom(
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
        };
        one.into_iter().collect()
    }

    /// Applies the fault, and looks whether it bit.
    pub(super) async fn inject(
        &self,
        scenario: &Scenario,
        chosen: &FaultRecord,
    ) -> Result<Applied, InjectError> {
        let Fault::Node { fault, .. } = &scenario.fault else {
            return self.restart().await;
        };
        // All are looked at before the first is hit, and then hit at the same moment.
        let looks = chosen.hit().map(|node| self.was_silent(node, *fault));
        let silent = join_all(looks).await;
        let hit = chosen.hit().zip(silent);
        let hit = hit.map(|(node, was_silent)| self.into(node, *fault, was_silent));
        let all = each(hit).await?;
        let before = all.iter().map(|applied| applied.before).min();
        Ok(Applied {
            before: before.unwrap_or_else(Instant::now),
            proofs: all.into_iter().flat_map(|applied| applied.proofs).collect(),
        })
    }

    /// Whether a node is silent although its link is up: then its silence proves nothing. A busy one is late now and then, so it is asked twice; a
    /// command that is under way may have ended its API server for a moment.
    async fn was_silent(&self, node: &NodeName, fault: fault::Fault) -> bool {
        let unplugs =
            matches!(fault, fault::Fault::Outside(outside) if ends(outside) == Ends::Link);
        unplugs && !self.amid_command && self.silent(node).await && self.silent(node).await
    }

    async fn into(
        &self,
        node: &NodeName,
        fault: fault::Fault,
        was_silent: bool,
    ) -> Result<Applied, InjectError> {
        match fault {
            fault::Fault::Outside(outside) => self.outside(node, outside, was_silent).await,
            fault::Fault::Within(impairment) => {
                let before = fault::inject(self.site, node, fault).await?;
                let proof = self.seen(node, impairment).await;
                Ok(Applied {
                    before,
                    proofs: vec![proof],
                })
            }
        }
    }

    async fn outside(
        &self,
        node: &NodeName,
        fault: provider::Fault,
        was_silent: bool,
    ) -> Result<Applied, InjectError> {
        let provider = &self.site.provider;
        let mut changes = provider.changes().await?;
        let boot = provider.boot_identity(node).await?;
        let measured = self.measure(node, fault).await;
        let ends = ends(fault);
        let before = fault::inject(self.site, node, fault::Fault::Outside(fault)).await?;
        let noticed = async {
            loop {
                match changes.recv().await {
                    Ok(DomainChange {
                        node: who, state, ..
                    }) if who == *node && state != DomainState::Running => {
                        return true;
                    }
                    Ok(_) | Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {}
                    Err(_) => return false,
                }
            }
        };
        // What leads there takes a connection before the node refuses it, which looks like an answer. The end of its process is proven below.
        let refuses = self.site.lab.is_remote()
            && !fault::Fault::Outside(fault).is_silent(self.site.plan.driver);
        let (silent, noticed) = futures::join!(
            async {
                match ends {
                    Ends::Nothing => None,
                    Ends::Process if refuses => None,
                    Ends::Link | Ends::Domain | Ends::Process => Some(self.silent(node).await),
                }
            },
            async {
                // The domain of an unplugged node runs on.
                let told = tokio::time::timeout(DEATH_NOTICE, noticed);
                match ends {
                    Ends::Nothing | Ends::Link => None,
                    Ends::Domain | Ends::Process => Some(told.await.unwrap_or(false)),
                }
            }
        );
        let silent = silent.map(|is_silent| fell_silent(node, was_silent, is_silent));
        let mut proofs = Vec::from_iter(silent);
        proofs.extend(noticed.map(|holds| Proof {
            what: format!("libvirt reported that {node} no longer runs"),
            holds,
        }));
        if ends == Ends::Process {
            let now = provider.boot_identity(node).await?;
            proofs.push(Proof {
                what: format!("the init process that {node} booted with is gone"),
                holds: boot.is_some() && now != boot,
            });
        }
        if let Some(measured) = measured {
            proofs.push(self.changed(node, fault, &measured).await);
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
            let old = invocation(node).await?;
            node.command(["systemctl", "restart", "haproxy"])
                .deadline(RESTART)
                .run()
                .await?;
            proofs.push(Proof {
                what: format!("haproxy on {} was started anew", planned.name),
                holds: invocation(node).await? != old,
            });
        }
        Ok(Applied { before, proofs })
    }
}

/// Does all of it at the same time, to its end whatever fails; the first failure.
pub(super) async fn each<T>(
    all: impl Iterator<Item = impl Future<Output = Result<T, InjectError>>>,
) -> Result<Vec<T>, InjectError> {
    join_all(all).await.into_iter().collect()
}

/// Returns what tells one start of haproxy from the next.
async fn invocation(node: &Node) -> Result<String, NodeError> {
    let argv = [
        "systemctl",
        "show",
        "--property=InvocationID",
        "--value",
        "haproxy",
    ];
    node.command(argv).run().await
}

/// Whether the node leads etcd, and whether it has the endpoint's address, is part of what it is.
fn words(node: &NodePlan, leads: bool, holds: bool, fault: fault::Fault) -> String {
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
