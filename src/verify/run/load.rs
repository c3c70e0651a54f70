//! What clients do, outside and inside, and who watches.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use regent_load::{Order, Probes, ProbesError, Server};

use super::pace::{self, ReferencedFiles};
use super::{Run, StageError};
use crate::config::Endpoint;
use crate::config::layout::API_PORT;
use crate::event::chain;
use crate::infra::provider::ProviderError;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole, Plan};
use crate::reconcile;
use crate::verify::api::ANCHOR;
use crate::verify::evidence::Workload;
use crate::verify::in_cluster_probes::{Clients, GIVEN_UP, Question, all_told, every};
use crate::verify::observation::{Occurrence, ServerState};
use crate::verify::observe::Watched;
use crate::verify::scenario::{Fault, Scenario, Target};
use crate::verify::workload;

/// What may come on top of the scenario's own times before the load ends by itself: a busy cluster, proofs and a node's return.
const SLACK: Duration = Duration::from_secs(360);

/// Whose namespaces runs of `verify` are.
const OWNER: &str = "verify";

impl Run<'_> {
    /// Has clients ask as often as the scenario says, or as it was `lowered`, or no more often than this machine carries.
    pub(super) async fn fit(&mut self, lowered_hz: Option<u32>) {
        if let Some(rate_hz) = self.scenario.rate_hz.or(lowered_hz) {
            self.record.load.rate_hz = rate_hz;
            return;
        }
        let (load, busy) = pace::fitting(self.beside()).await;
        if load != self.record.load {
            self.site.events.warn(format!(
                "this host's CPUs are {:.0} % busy before the load: each probe sends {} requests per second instead of {}",
                busy * 100.0,
                load.rate_hz,
                self.record.load.rate_hz,
            ));
            self.record.load = load;
        }
    }

    fn beside(&self) -> ReferencedFiles {
        match self.operation.or(self.during) {
            None => ReferencedFiles::Nothing,
            Some(_) if self.site.plan.control_plane().count() == 1 => ReferencedFiles::Growth,
            Some(_) => ReferencedFiles::Command,
        }
    }

    /// Returns a lower rate where this machine has not carried the load since `before`. One that the scenario names stays.
    pub(super) fn too_much(&self, before: Option<pace::Processors>) -> Option<u32> {
        let (busy, rate_hz) = (
            before?.busy_until(pace::processors()?),
            self.record.load.rate_hz,
        );
        let lower = pace::lower(rate_hz, busy, self.beside())
            .filter(|_| self.scenario.rate_hz.is_none())?;
        self.site.events.warn(format!(
            "this host's CPUs are {:.0} % busy under the load: restarting it with {lower} requests per second instead of {rate_hz}",
            busy * 100.0,
        ));
        Some(lower)
    }

    /// Makes what the load needs; returns the resource version from which its watch begins.
    pub(super) async fn stage(&mut self) -> Result<u64, StageError> {
        // What a run that was killed has left goes on asking. Whoever has lent the lab is at work in one of them.
        if !self.site.lab.paths().lock_below().exists() {
            self.api.remove_namespaces_of(OWNER).await?;
        }
        self.api.make_namespace(&self.namespace, OWNER).await?;
        let from = self.api.make_anchor(&self.namespace).await?;
        let clients = Clients::of(self.site, &self.namespace);
        clients.start(&self.api, self.record.load).await?;
        self.record.inside = clients.nodes().cloned().collect();
        if self.loses_worker() {
            let replicas = workload::replicas(&self.site.plan);
            workload::make(&self.api, &self.namespace, replicas).await?;
            self.record.workload = Some(Workload { replicas });
        }
        Ok(from)
    }

    /// What the clients inside have seen until now, as far as it can be read.
    pub(super) async fn asked_so_far(&self) -> Vec<Question> {
        let clients = Clients::of(self.site, &self.namespace);
        let (asked, _) = clients.read(&BTreeSet::new(), &self.recorder.clock).await;
        asked
    }

    /// Waits until the clients inside on nodes that are back are served, too; says which are not.
    pub(super) async fn served_again(&self, back: &[NodeName]) -> Vec<String> {
        let clients = Clients::of(self.site, &self.namespace);
        tokio::select! {
            unserved = clients.again(back) => unserved.iter().map(|error| chain(error)).collect(),
            () = self.site.interrupt.cancelled() => Vec::new(),
        }
    }

    /// What the clients inside saw. They go with the load's namespace.
    pub(super) async fn inside(&mut self) -> Vec<Question> {
        let clients = Clients::of(self.site, &self.namespace);
        let hit = self.record.hit(&self.recorder.all());
        let (clock, end) = (self.recorder.clock, self.record.phases.end);
        let (mut asked, mut unread) = clients.read(&hit, &clock).await;
        let is_back = self.record.phases.serving.is_some();
        if is_back && !all_told(&asked, end, every(self.record.load)) {
            // What was asked last tells only when it is given up how it went.
            let told = clock.instant(end) + GIVEN_UP;
            self.pause(told.saturating_duration_since(Instant::now()))
                .await;
            (asked, unread) = clients.read(&hit, &clock).await;
        }
        let unread = unread.iter().map(|error| chain(error));
        self.record.violations.extend(unread);
        asked
    }

    /// Whether the fault hits a worker and leaves other nodes, so that pods must move.
    fn loses_worker(&self) -> bool {
        let Fault::Node { fault, target } = &self.scenario.fault else {
            return false;
        };
        match target {
            _ if !fault.takes_the_node() => false,
            Target::AnyWorker => true,
            Target::Node(name) => {
                let planned = self.site.plan.node(name);
                planned.is_some_and(|planned| planned.role == NodeRole::Worker)
            }
            Target::EtcdLeader
            | Target::EtcdFollower
            | Target::EtcdQuorum
            | Target::ControlPlane
            | Target::Host
            | Target::ControllerManagerLeader
            | Target::BusiestApiServer
            | Target::VirtualIpHolder
            | Target::VirtualIpStandby => false,
        }
    }

    pub(super) async fn watched(&self) -> Result<Watched, ProviderError> {
        let balancers = self.site.plan.load_balancers();
        Ok(Watched {
            domains: self.site.provider.changes().await?,
            balancers: balancers
                .filter_map(|node| self.site.node(&node.name).cloned())
                .collect(),
            etcd: self.etcd.clone(),
            api: self.api.clone(),
            pods: self
                .record
                .workload
                .as_ref()
                .map(|_| self.namespace.clone()),
        })
    }

    /// Notes who has the endpoint's address and which servers are up before anything happens; from then on the load balancers'
    /// journals tell.
    pub(super) async fn note_servers(&self) {
        for node in reconcile::endpoint_holders(self.site).await {
            let node = node.to_string();
            self.recorder.now(Occurrence::VirtualIp { node });
        }
        for balancer in self.site.plan.load_balancers() {
            let up = reconcile::servers_up(self.site, &balancer.name).await;
            for server in up.unwrap_or_default() {
                self.recorder.now(Occurrence::Server {
                    server: server.to_string(),
                    state: ServerState::Up,
                    reason: "initial state".to_owned(),
                });
            }
        }
    }

    pub(super) async fn load(&self, from: u64) -> Result<Probes, ProbesError> {
        let command = self.during.map(|command| command.scenario().hold);
        let order = Order {
            endpoint: self.endpoint.clone(),
            servers: servers(&self.site.plan),
            namespace: self.namespace.clone(),
            anchor: ANCHOR.to_owned(),
            from,
            run: self.record.name.clone(),
            load: self.record.load,
            clock: self.recorder.clock,
            longest: longest(
                self.scenario,
                self.longest_hold(),
                command.unwrap_or_default(),
            ),
        };
        let lab = std::sync::Arc::clone(&self.site.lab);
        Probes::start(order, move || lab.enter_network()).await
    }
}

/// The API servers that clients are led to: without an endpoint that is the one whose address everybody has.
fn servers(plan: &Plan) -> Vec<Server> {
    let is_led_to = |node: &&NodePlan| {
        plan.endpoint == Endpoint::LoadBalancer || node.address == plan.network.endpoint
    };
    let servers = plan.control_plane().filter(is_led_to).map(|node| Server {
        name: node.name.to_string(),
        address: SocketAddr::new(node.address.into(), API_PORT),
    });
    servers.collect()
}

/// How long the load may last, of which the fault is held for `hold` at most and a command takes up to `command`.
fn longest(scenario: &Scenario, hold: Duration, command: Duration) -> Duration {
    // Where no pod turns out to be on a lost worker, nothing moves, and the fault is held as long as was asked for.
    let hold = hold.max(scenario.hold);
    // The command may take its time twice: as the fault strikes, and again.
    scenario.baseline + hold + 2 * command + scenario.settle + SLACK
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::derive::tests::planned;

    /// As of a cluster that is adopted to get a load balancer: the load may not wait for clients on the others.
    #[test]
    fn behind_one_server_s_address_there_is_no_other() {
        let names = |plan: &Plan| -> Vec<_> {
            let servers = servers(plan).into_iter();
            servers.map(|server| server.name).collect()
        };
        assert_eq!(names(&planned(|_| {})), ["m1", "m2", "m3"]);
        let alone = planned(|spec| spec.control_plane.endpoint = Endpoint::None);
        assert_eq!(names(&alone), ["m1"]);
    }

    #[test]
    fn the_load_outlasts_the_run() {
        let scenario = Scenario {
            hold: Duration::from_secs(600),
            ..Scenario::power_cut(Target::AnyWorker)
        };
        let lasts = |hold, command| {
            let [hold, command] = [hold, command].map(Duration::from_secs);
            (longest(&scenario, hold, command) - SLACK).as_secs()
        };
        // The pods of a lost worker may move for a minute, or not be there.
        assert_eq!(lasts(60, 0), 10 + 600 + 5);
        assert_eq!(lasts(900, 0), 10 + 900 + 5);
        assert_eq!(lasts(60, 30), 10 + 600 + 2 * 30 + 5);
    }
}
