//! Sets up a run's probes, probe pods and observers.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use regent_infra::host::cpu_time::NodeMeter;
use regent_infra::host::priority::Priority;
use regent_infra::provider::{Capabilities, ProviderError};
use regent_infra::site::Site;
use regent_load::{Order, Probes, ProbesError, Server};
use regent_model::config::{Connect, Endpoint};
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use regent_reconcile as reconcile;

use super::{Run, StageError, pace};
use crate::api::ANCHOR;
use crate::evidence::Workload;
use crate::host::Monitor;
use crate::in_cluster_probes::{Clients, GIVEN_UP, Question, all_logged, every};
use crate::observation::{Occurrence, ServerState};
use crate::observe::Watched;
use crate::scenario::Scenario;
use crate::workload;

/// Added to the scenario's times before the load stops by itself. It covers a busy cluster, the proofs and a node's
/// return.
const SLACK: Duration = Duration::from_secs(360);

/// The owner label of the namespaces that `verify` creates.
const OWNER: &str = "verify";

impl Run<'_> {
    /// Sets the request rate: the scenario's, or else the highest that this host can sustain.
    pub(super) async fn choose_rate(&mut self) {
        if let Some(rate_hz) = self.scenario.rate_hz {
            self.record.load.rate_hz = rate_hz;
            return;
        }
        let has_command = self.operation.or(self.during).is_some();
        let may_grow = has_command && self.site.plan.control_plane().count() == 1;
        let (rate_hz, reason) = pace::choose(may_grow).await;
        if rate_hz != self.record.load.rate_hz {
            self.site.events.note(format!(
                "{reason}; to leave room, each probe sends {rate_hz} requests per second instead of {}",
                self.record.load.rate_hz,
            ));
            self.record.load.rate_hz = rate_hz;
        }
    }

    /// Lets a private lab's containers go before this host's other work. A command would inherit that, so its run does not.
    pub(super) fn raise_priority(&self) -> Option<Priority> {
        let plan = &self.site.plan;
        let is_own = plan.connect == Connect::Private && Capabilities::of(plan).local_containers;
        (is_own && self.operation.or(self.during).is_none()).then(Priority::raise)
    }

    /// Starts measuring this host. Without that, the run is judged as one of an earlier release.
    pub(super) fn monitor_host(&self) -> Option<Monitor> {
        let Site { plan, lab, .. } = self.site;
        let is_local =
            matches!(plan.connect, Connect::Private | Connect::Uri(_)) && !lab.is_remote();
        // Nodes with slowed time keep the CPUs busy all the time, and are meant to bear that.
        let nodes = (is_local && !plan.is_slowed()).then(|| NodeMeter::of(plan));
        let monitor = Monitor::start(self.recorder.clock, nodes);
        let warn = |error: &io::Error| {
            self.site
                .events
                .warn(format!("cannot measure this host: {error}"));
        };
        monitor.inspect_err(warn).ok()
    }

    /// Creates the load's objects. Returns the resource version at which its watches start.
    pub(super) async fn stage(&mut self) -> Result<u64, StageError> {
        let moves_pods = self.moves_pods().await?;
        // Remove the probe pods of killed runs, unless another run has lent us the lab and is using its namespace.
        if !self.site.lab.paths().lock_below().exists() {
            self.api.remove_namespaces_of(OWNER).await?;
        }
        self.api.make_namespace(&self.namespace, OWNER).await?;
        let from = self.api.make_anchor(&self.namespace).await?;
        let (pods, clients) = (
            self.client_go_pods(),
            Clients::of(self.site, &self.namespace),
        );
        // A node imports one image at a time. The probe pods then start while the other image is imported.
        clients.import_image().await?;
        let (client_go, started) = tokio::join!(
            pods.create(&self.api),
            clients.start(&self.api, self.record.load)
        );
        started?;
        self.record.inside = clients.nodes().cloned().collect();
        self.await_client_go(client_go).await?;
        self.observe_proxies().await;
        if moves_pods {
            let replicas = workload::replicas(&self.site.plan);
            workload::make(&self.api, &self.namespace, replicas).await?;
            self.record.workload = Some(Workload { replicas });
        }
        Ok(from)
    }

    /// The probe pods' requests so far, from the logs that can be read.
    pub(super) async fn pod_requests_so_far(&self) -> Vec<Question> {
        let clients = Clients::of(self.site, &self.namespace);
        let (requests, _) = clients.read(&BTreeSet::new(), &self.recorder.clock).await;
        requests
    }

    /// Waits until the probe pods on the returned nodes get good responses; returns the errors of those that do not.
    pub(super) async fn served_again(&self, back: &[NodeName]) -> Vec<String> {
        let clients = Clients::of(self.site, &self.namespace);
        tokio::select! {
            unserved = clients.await_returned_pods(back) => unserved.iter().map(|error| chain(error)).collect(),
            () = self.site.interrupt.cancelled() => Vec::new(),
        }
    }

    /// Reads the probe pods' requests. Their logs are deleted with the load's namespace.
    pub(super) async fn inside(&mut self) -> Vec<Question> {
        let clients = Clients::of(self.site, &self.namespace);
        let hit = self.record.hit(&self.recorder.all());
        let (clock, end) = (self.recorder.clock, self.record.phases.end);
        let (mut requests, mut unread) = clients.read(&hit, &clock).await;
        let is_back = self.record.phases.serving.is_some();
        if is_back && !all_logged(&requests, end, every(self.record.load)) {
            // A request that hangs is logged only when it times out.
            self.pause(end.after(GIVEN_UP).since(clock.now())).await;
            (requests, unread) = clients.read(&hit, &clock).await;
        }
        let unread = unread.iter().map(|error| chain(error));
        self.record.violations.extend(unread);
        requests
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

    /// Records the initial holder of the virtual IP and the servers that are up. Later changes come from the load
    /// balancers' journals.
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

/// The API servers that clients reach. Without a load balancer that is only the one at the endpoint's address.
fn servers(plan: &Plan) -> Vec<Server> {
    let is_led_to = |node: &&NodePlan| {
        plan.endpoint == Endpoint::LoadBalancer || node.address == plan.network.endpoint
    };
    let servers = plan.control_plane().filter(is_led_to).map(|node| Server {
        name: node.name.to_string(),
        address: SocketAddr::V4(plan.api_server(node)),
    });
    servers.collect()
}

/// The longest duration of the load, if the fault is held for at most `hold` and a command takes at most `command`.
fn longest(scenario: &Scenario, hold: Duration, command: Duration) -> Duration {
    // If the lost worker has no test pod, the fault is held for the scenario's own time.
    let hold = hold.max(scenario.hold);
    // The command may run twice: during the fault, and again after it.
    scenario.baseline + hold + 2 * command + scenario.settle + SLACK
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::scenario::Target;

    /// In an adopted cluster without a load balancer, the load must not wait for clients on the other API servers.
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
        // A lost worker's pods may take a minute to move, or may not exist.
        assert_eq!(lasts(60, 0), 5 + 600 + 5);
        assert_eq!(lasts(900, 0), 5 + 900 + 5);
        assert_eq!(lasts(60, 30), 5 + 600 + 2 * 30 + 5);
    }
}
