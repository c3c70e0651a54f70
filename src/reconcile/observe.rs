//! Observes the current state of the nodes and the cluster. Observation changes nothing, and waits no longer than a
//! live component needs to answer.

pub(super) mod addons;
mod api;
mod certificates;
pub(super) mod disks;
pub(super) mod haproxy;
pub(super) mod health;
mod identity;
mod members;
pub(super) mod node;
mod owners_addons;
pub(super) mod state;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use regent_clients::kubernetes::{self, Kubernetes};
use regent_infra::provider::{Capabilities, DomainState};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodeRole, Plan};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::ReconcileError;
use crate::actions::endpoint;
use crate::lookup::{Domains, domains};
use crate::observe::state::{Api, Inside, ObservedState};

pub(super) use api::admin_lacks_permissions;
pub(super) use identity::credentials;
#[cfg(test)]
pub(super) use members::{MemberAnswers, merge_answers};
pub(super) use members::{client, observe_etcd, read_etcd_prefix};

/// How long each component may take to answer before it counts as unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObserveTimeouts {
    /// For a kernel to answer a connection's first packet. That takes milliseconds, however busy the node is.
    pub(super) kernel: Duration,
    /// For a node, from the first packet to the end of its observation.
    pub(super) node: Duration,
    /// For an etcd member.
    pub(super) etcd: Duration,
    /// For the API.
    pub(super) api: Duration,
}

impl ObserveTimeouts {
    /// Timeouts for `up`, which acts on a missing answer. Observing a container takes 50 ms when it is idle, and has
    /// taken a second when it was busy. An emulated machine is twenty times slower.
    pub fn of(plan: &Plan) -> Self {
        let factor = match Capabilities::of(plan).own_kernel {
            false => 1,
            true => 5,
        };
        let node = Duration::from_secs(4) * factor;
        Self {
            kernel: node,
            node,
            etcd: Duration::from_secs(2) * factor,
            api: Duration::from_secs(5),
        }
    }

    /// Timeouts for `status`, where a user is waiting: short for dead nodes, but still long enough for slow ones.
    pub(crate) fn for_status(plan: &Plan) -> Self {
        match Capabilities::of(plan).own_kernel {
            false => Self {
                kernel: Duration::from_millis(700),
                // A lost quorum is not waited for either.
                etcd: Duration::from_millis(700),
                ..Self::of(plan)
            },
            true => Self::of(plan),
        }
    }

    /// Gives a lab's workers more time if many share the CPUs. While 20 of them started their pods on two cores,
    /// observing one took 3 s. A dead node is still noticed by its kernel's silence.
    pub(crate) fn for_role(self, plan: &Plan, role: NodeRole) -> Self {
        let factor = match plan.workers().count() {
            _ if role != NodeRole::Worker || Capabilities::of(plan).existing_servers => 1,
            ..10 => 1,
            10..20 => 2,
            _ => 3,
        };
        Self {
            node: self.node * factor,
            ..self
        }
    }

    /// Connects to an unused port of the machine. Returns `None` on a timeout.
    async fn probe_kernel(self, address: Ipv4Addr) -> Option<Result<(), ErrorKind>> {
        if regent_load::forwards::covers(address.into()) {
            // Behind a jump host the kernel cannot be asked. The network namespace of root gives the same answer.
            return Some(Err(ErrorKind::ConnectionRefused));
        }
        let connect = TcpStream::connect((address, UNUSED_PORT));
        let answer = node_time::timeout(self.kernel, connect).await.ok()?;
        Some(answer.map(drop).map_err(|error| error.kind()))
    }

    /// Whether the kernel at `address` itself answers. "No route to host" comes from another machine.
    pub(super) async fn kernel_answers(self, address: Ipv4Addr) -> bool {
        let answer = self.probe_kernel(address).await;
        matches!(answer, Some(Ok(()) | Err(ErrorKind::ConnectionRefused)))
    }

    /// Awaits a response from the machine at `address` for up to `limit`, but only while its kernel answers. Returns
    /// `None` on a timeout.
    pub(super) async fn answer_within<T>(
        self,
        address: Ipv4Addr,
        limit: Duration,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        // A refused connection is an answer too.
        let kernel = async { self.probe_kernel(address).await.is_some() };
        let answer = pin!(node_time::timeout(limit, answer));
        match select(answer, pin!(kernel)).await {
            Either::Left((answer, _)) => answer.ok(),
            Either::Right((true, answer)) => answer.await.ok(),
            Either::Right((false, _)) => None,
        }
    }
}

/// A TCP port that nothing listens on (IANA's `discard`). A real service may penalise clients that disconnect at once,
/// as OpenSSH's `PerSourcePenalties` does.
const UNUSED_PORT: u16 = 9;

/// Observes the nodes, etcd and the API concurrently.
///
/// # Errors
/// If the provider cannot list the nodes. Any other missing answer is part of the observed state.
pub async fn observe(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    timeouts: ObserveTimeouts,
) -> Result<ObservedState, ReconcileError> {
    let domains = domains(site).await?;
    let lost = CancellationToken::new();
    let (nodes, etcd, api) = futures::join!(
        nodes(site, &domains, timeouts),
        async {
            let etcd = members::observe(site, &domains, timeouts).await;
            if etcd.members.is_some() && !etcd.quorum {
                lost.cancel();
            }
            etcd
        },
        async {
            if !may_answer(&site.plan, &domains) {
                return Api::Silent("no node is running".to_owned());
            }
            tokio::select! {
                api = api::observe(site, kubernetes, timeouts) => api,
                // Without etcd's quorum, API servers hang.
                () = lost.cancelled() => Api::Silent("etcd has no quorum".to_owned()),
            }
        },
    );
    let mut observed = ObservedState {
        nodes,
        etcd,
        api,
        kubeconfig: api::kubeconfig(site),
        trusted: kubernetes::trusted_ca(&site.kubeconfig()),
        saved: endpoint::saved(site),
        keeps_versions: site.lab.with_record(|it| it.keeps_versions(&site.plan)),
        domains,
        ..ObservedState::default()
    };
    observed.checks = health::checks(&site.plan, &observed);
    Ok(observed)
}

/// Whether any node could answer for the API. The kernel takes three seconds to report an unreachable address. A server
/// may be running even if `ssh` cannot reach it.
fn may_answer(plan: &Plan, domains: &Domains) -> bool {
    let runs = |state: &DomainState| *state == DomainState::Running;
    domains.values().any(runs) || plan.nodes.iter().any(|node| node.kind().is_on_server())
}

/// Observes every planned node that is running.
async fn nodes(
    site: &Site,
    domains: &Domains,
    timeouts: ObserveTimeouts,
) -> BTreeMap<NodeName, Inside> {
    let running = site.plan.nodes.iter().filter_map(|node| {
        let runs = domains.get(&node.name) == Some(&DomainState::Running);
        Some((node, site.nodes.get(&node.name).filter(|_| runs)?))
    });
    let of_workers = timeouts.for_role(&site.plan, NodeRole::Worker);
    let observations = running.map(|(node, session)| async move {
        let timeouts = match node.role {
            NodeRole::Worker => of_workers,
            _ => timeouts,
        };
        let inside = match node::observe_node(session, node, &site.plan, timeouts).await {
            Ok(guest) => Inside::Answers(Box::new(guest)),
            Err(error) => Inside::Silent(chain(&error)),
        };
        (node.name.clone(), inside)
    });
    on_nodes(observations).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    /// Otherwise `up` waits three seconds before it starts the nodes of a snapshot, or of a lab after a power cut.
    #[test]
    fn the_api_is_asked_only_where_a_node_may_run() {
        let mut plan = planned(|_| {});
        let domains = |lb1| {
            let states = [("lb1", lb1), ("m1", DomainState::Off)];
            BTreeMap::from(states.map(|(name, state)| (name.parse::<NodeName>().unwrap(), state)))
        };
        assert!(!may_answer(&plan, &BTreeMap::new()));
        assert!(!may_answer(&plan, &domains(DomainState::Off)));
        assert!(may_answer(&plan, &domains(DomainState::Running)));
        plan.nodes[0].machine = Some("192.0.2.11".parse().unwrap());
        assert!(may_answer(&plan, &domains(DomainState::Off)));
    }
}
