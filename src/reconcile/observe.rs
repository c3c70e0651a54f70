//! Looking: what stands on the machine and in the cluster right now. Changes nothing, and waits for nothing longer than a
//! part that lives takes to answer.

mod api;
mod certificates;
pub(super) mod disks;
pub(super) mod health;
mod identity;
pub(super) mod look;
mod members;
pub(super) mod state;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::clients::kubernetes::{self, Kubernetes};
use crate::config::Driver;
use crate::infra::provider::DomainState;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::Plan;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::endpoint;
use crate::reconcile::observe::state::{Api, Inside, ObservedState};

pub(super) use api::is_without_rights;
pub(super) use identity::credentials;
#[cfg(test)]
pub(super) use members::{Said, put_together};
pub(super) use members::{below as etcd_below, client, look as look_at_etcd};

/// How long each part may take to answer before it counts as silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObserveTimeouts {
    /// A kernel, to answer the first packet of a connection: it does within milliseconds however busy its programs are.
    pub(super) kernel: Duration,
    /// A node, from the first packet to the end of its look.
    pub(super) node: Duration,
    /// An etcd member.
    pub(super) etcd: Duration,
    /// The API.
    pub(super) api: Duration,
}

impl ObserveTimeouts {
    /// For `up`, which acts on what it takes for silence. A look takes 50 ms on a quiet container and has taken a second
    /// on a busy one; an emulated machine is twenty times slower.
    pub fn to_act(driver: Driver) -> Self {
        let factor = match driver {
            Driver::Lxc => 1,
            Driver::Qemu => 5,
        };
        let node = Duration::from_secs(4) * factor;
        Self {
            kernel: node,
            node,
            etcd: Duration::from_secs(2) * factor,
            api: Duration::from_secs(5),
        }
    }

    /// For `status`, whose user waits for it: who is dead is not waited for, who is merely slow is.
    pub fn to_tell(driver: Driver) -> Self {
        match driver {
            Driver::Lxc => Self {
                kernel: Duration::from_millis(700),
                // A quorum that is lost is not waited for either.
                etcd: Duration::from_millis(700),
                ..Self::to_act(driver)
            },
            Driver::Qemu => Self::to_act(driver),
        }
    }

    /// What comes of a connection to a port of that machine where nothing listens. None: silence.
    async fn knock(self, address: Ipv4Addr) -> Option<Result<(), ErrorKind>> {
        let knock = timeout(self.kernel, TcpStream::connect((address, UNUSED)));
        Some(knock.await.ok()?.map(drop).map_err(|error| error.kind()))
    }

    /// Whether the kernel of the machine at `address` itself answers: that there is no way to it says another one.
    pub(super) async fn lives(self, address: Ipv4Addr) -> bool {
        let answer = self.knock(address).await;
        matches!(answer, Some(Ok(()) | Err(ErrorKind::ConnectionRefused)))
    }

    /// Awaits the answer of a program on the machine at `address`, for so long if the kernel below it lives. None: silence.
    pub(super) async fn heard<T>(
        self,
        address: Ipv4Addr,
        limit: Duration,
        answer: impl Future<Output = T>,
    ) -> Option<T> {
        // To be refused is an answer.
        let kernel = async { self.knock(address).await.is_some() };
        let answer = pin!(timeout(limit, answer));
        match select(answer, pin!(kernel)).await {
            Either::Left((answer, _)) => answer.ok(),
            Either::Right((true, answer)) => answer.await.ok(),
            Either::Right((false, _)) => None,
        }
    }
}

/// A TCP port that nothing listens on (IANA's `discard`): what listens may mind whoever leaves without a word, as
/// OpenSSH's `PerSourcePenalties` do.
const UNUSED: u16 = 9;

/// Looks at everything at the same time.
///
/// # Errors
/// When libvirt does not say which domains there are. Everything else that is silent is part of the world.
pub async fn observe(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    patience: ObserveTimeouts,
) -> Result<ObservedState, ReconcileError> {
    let domains: BTreeMap<_, _> = site.provider.nodes().await?.into_iter().collect();
    let lost = CancellationToken::new();
    let (nodes, etcd, api) = futures::join!(
        nodes(site, &domains, patience),
        async {
            let etcd = members::seen(site, &domains, patience).await;
            if etcd.members.is_some() && !etcd.quorum {
                lost.cancel();
            }
            etcd
        },
        async {
            if !may_answer(&site.plan, &domains) {
                return Api::Silent("no node runs".to_owned());
            }
            tokio::select! {
                api = api::seen(site, kubernetes, patience) => api,
                // Without etcd's quorum API servers hang, and there is nothing that they could say.
                () = lost.cancelled() => Api::Silent("etcd has no quorum".to_owned()),
            }
        },
    );
    let mut world = ObservedState {
        nodes,
        etcd,
        api,
        kubeconfig: api::kubeconfig(site),
        trusted: kubernetes::trusted(&site.kubeconfig()),
        saved: endpoint::saved(site),
        domains,
        ..ObservedState::default()
    };
    world.checks = health::checks(&site.plan, &world);
    Ok(world)
}

/// Whether a node may run that answers for the API: to say that nobody has an address takes the kernel three seconds. Servers that exist may run
/// although `ssh` does not reach them.
fn may_answer(plan: &Plan, domains: &BTreeMap<NodeName, DomainState>) -> bool {
    let runs = |state: &DomainState| *state == DomainState::Running;
    domains.values().any(runs) || plan.nodes.iter().any(|node| node.machine.is_some())
}

/// Looks at every planned node that runs.
async fn nodes(
    site: &Site,
    domains: &BTreeMap<NodeName, DomainState>,
    patience: ObserveTimeouts,
) -> BTreeMap<NodeName, Inside> {
    let running = site.plan.nodes.iter().filter_map(|node| {
        let runs = domains.get(&node.name) == Some(&DomainState::Running);
        Some((node, site.nodes.get(&node.name).filter(|_| runs)?))
    });
    let looks = running.map(|(node, session)| async move {
        let inside = match look::at(session, node, &site.plan, patience).await {
            Ok(guest) => Inside::Answers(Box::new(guest)),
            Err(why) => Inside::Silent(why),
        };
        (node.name.clone(), inside)
    });
    join_all(looks).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::derive::tests::planned;

    /// `up` asked in vain for three seconds before it started the nodes of a snapshot, or of a lab that had lost all power.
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
