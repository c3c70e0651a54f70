//! The disruption: a fault with its hold and healing, or a command.

use std::time::{Duration, Instant};

use futures::future::join_all;
use regent_infra::site::Site;
use regent_load::Probes;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};

use super::Run;
use super::during::not_run;
use crate::evidence::Proof;
use crate::inject::{InjectError, Injector, each};
use crate::left;
use crate::observation::{Occurrence, Phase, RECREATED};
use crate::operation::{Operation, shorten_command};
use crate::recovery::{hosts_pods, recovery};
use crate::scenario::Fault;
use crate::timers::NodeTimers;

/// The interval between checks that the fault is still in effect. Each costs the loaded host one or two commands.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Run<'_> {
    /// Injects, holds and heals the fault, inside the concurrent command if there is one. Errors go into the record,
    /// and the run continues to its checks.
    pub(super) async fn inject(&mut self, probes: &Probes) {
        if self.operation.is_some() || self.during.is_some() {
            self.boots = left::boots(self.site).await;
        }
        let under_way = match self.during {
            Some(operation) => match self.begin(operation).await {
                Some(under_way) => Some(under_way),
                None => return,
            },
            None => None,
        };
        self.start_burst(probes).await;
        let injector = Injector {
            site: self.site,
            etcd: &self.etcd,
            api: &self.api,
            endpoint: &self.endpoint,
            namespace: &self.namespace,
            amid_command: under_way.is_some(),
        };
        let began = self.step(self.what());
        match injector.choose(self.scenario).await {
            Ok(mut chosen) => {
                if let Some(why) = self.unmeasured(chosen.node.as_ref()) {
                    chosen.add_limitation(why);
                }
                // The worker may have been cordoned before, so that no pod has to move.
                let empty = |node| !hosts_pods(&self.recorder.all(), node);
                let nothing_moves = self.record.workload.is_some() && chosen.hit().any(empty);
                self.record.choose(chosen, self.scenario, nothing_moves);
                self.record.timers = self.started_timers();
                if let Some(command) = self.during {
                    let command = shorten_command(&command.scenario().target());
                    let during = format!(" during `{command}`");
                    self.record.fault.words.push_str(&during);
                }
            }
            Err(error) => {
                self.record.trouble.push(chain(&error));
                return self.await_command(under_way).await;
            }
        }
        self.move_checks().await;
        // The steps since the burst's start may have used it up.
        self.sample_densely(probes);
        self.phase(Phase::Fault);
        if let Some(operation) = self.operation {
            return self.operate(operation, began).await;
        }
        let applied = injector.inject(self.scenario, &self.record.fault).await;
        self.record.phases.applied = Some(self.recorder.clock.now());
        match applied {
            Ok(applied) => {
                self.record.phases.fault = Some(self.recorder.clock.at(applied.before));
                self.record.proofs = applied.proofs;
            }
            Err(error) => self.record.trouble.push(chain(&error)),
        }
        if let Some(under_way) = &under_way {
            under_way.fault_injected();
        }
        self.done("fault", began);

        let hit: Vec<_> = self.record.fault.hit().cloned().collect();
        if let Some(fault) = self.record.phases.fault {
            let began = self.step("hold");
            let from = self.recorder.clock.instant(fault);
            let ended = self.hold(&injector, &hit, from).await;
            // A command may restart a node that it finds dead.
            if under_way.is_none() {
                self.record.violations.extend(ended);
            }
            self.done("hold", began);
        }
        let heals = !hit.is_empty() && self.scenario.heal;
        if heals {
            let began = self.step("heal");
            self.record.phases.heal = Some(self.recorder.clock.now());
            self.phase(Phase::Heal);
            let (clock, phases) = (&self.recorder.clock, &mut self.record.phases);
            let back = async {
                each(hit.iter().map(|node| injector.revert(node))).await?;
                phases.ready = Some(clock.now());
                each(hit.iter().map(|node| injector.serving(node))).await?;
                phases.serving = Some(clock.now());
                Ok::<_, InjectError>(())
            };
            let back = back.await;
            let trouble = match back {
                Ok(()) => self.served_again(&hit).await,
                Err(error) => vec![chain(&error)],
            };
            self.record.trouble.extend(trouble);
            self.done("heal", began);
        }
        self.await_command(under_way).await;
        if heals {
            self.phase(Phase::Settle);
            self.pause(self.scenario.settle).await;
        }
        self.await_enough_requests().await;
    }

    /// The cluster's timers, as far as the chosen fault can start them.
    fn started_timers(&self) -> Option<NodeTimers> {
        let lasts = matches!(self.scenario.fault, Fault::Node { fault, .. } if fault.lasts());
        let hit = || {
            self.record
                .fault
                .hit()
                .filter_map(|it| self.site.plan.node(it))
        };
        let mut timers = self.record.timers?;
        if hit().all(|node| node.role != NodeRole::ControlPlane) {
            timers.lease_s = 0;
        }
        (lasts && hit().any(NodePlan::joins)).then_some(timers)
    }

    /// The name of the step.
    fn what(&self) -> &'static str {
        match self.operation {
            Some(_) => "command",
            None => "fault",
        }
    }

    /// Runs the command, and keeps the load running after it.
    async fn operate(&mut self, operation: &Operation, began: Instant) {
        let lent = match self.site.lab.lend() {
            Ok(lent) => lent,
            Err(error) => return self.record.trouble.push(chain(&error)),
        };
        let ended = operation.run(self.site.events.clone(), &self.site.interrupt);
        let ended = ended.await;
        drop(lent);
        match ended {
            Ok(ended) => {
                self.record.phases.fault = Some(self.recorder.clock.at(ended.begun));
                self.record.phases.applied = Some(self.recorder.clock.now());
                self.record.proofs = vec![Proof {
                    what: self.record.fault.words.clone(),
                    holds: true,
                }];
                self.record.trouble.extend(ended.trouble);
                self.record.operation = Some(ended.record);
            }
            Err(error) => return self.record.trouble.push(not_run(&error)),
        }
        self.done(self.what(), began);
        self.reopen_cluster().await;
        self.pause(self.scenario.settle).await;
    }

    /// Reopens the cluster after a command, which may have changed it.
    pub(super) async fn reopen_cluster(&mut self) {
        match left::open(self.site).await {
            Ok((site, etcd)) => {
                self.record_recreated_nodes(&site).await;
                (self.left, self.etcd) = (Some(site), etcd);
            }
            Err(error) => self.record.trouble.push(chain(&error)),
        }
        self.phase(Phase::Ended);
    }

    /// Records which nodes on servers the command recreated, added or removed. Servers send no lifecycle events.
    async fn record_recreated_nodes(&self, site: &Site) {
        let after = left::boots(site).await;
        let at = self.recorder.clock.now();
        let phases = &self.record.phases;
        let begun = phases.command.or(phases.fault).unwrap_or(at);
        for (node, running) in left::changed_nodes(&self.boots, &after) {
            let change = if running { RECREATED } else { "undefined" };
            let what = Occurrence::Domain {
                node: node.to_string(),
                change: change.to_owned(),
                running,
            };
            self.recorder.note(at, at.since(begun), what);
        }
    }

    /// Holds the fault, and checks that it stays in effect. If it ends early, returns why at once: the run is void.
    async fn hold(&self, injector: &Injector<'_>, hit: &[NodeName], from: Instant) -> Vec<String> {
        let check = async |at_last| {
            let each = hit
                .iter()
                .map(|node| injector.check_still_active(self.scenario, node, at_last));
            let ended = join_all(each).await.into_iter().filter_map(Result::err);
            ended.collect::<Vec<_>>()
        };
        let checks = async {
            loop {
                node_time::sleep(CHECK_INTERVAL).await;
                let ended = check(false).await;
                if !ended.is_empty() {
                    return ended;
                }
            }
        };
        tokio::select! {
            ended = checks => return ended,
            () = self.held(from) => {}
        }
        match self.site.interrupt.is_cancelled() {
            true => Vec::new(),
            false => check(true).await,
        }
    }

    /// Waits until the hold is over. For a lost worker, that is when its pods are Ready elsewhere.
    async fn held(&self, from: Instant) {
        let end = from + node_time::on_host(self.longest_hold());
        loop {
            let rest = self.longest_hold().saturating_sub(node_time::since(from));
            self.pause(rest.min(Duration::from_secs(1))).await;
            let mut so_far = self.record.clone();
            so_far.phases.end = self.recorder.clock.now();
            let moved = recovery(&so_far, &self.recorder.all())
                .pods_elsewhere_ms
                .is_some();
            if moved || Instant::now() >= end || self.site.interrupt.is_cancelled() {
                return;
            }
        }
    }

    /// The longest hold. For a lost worker it is 1.5 times the rescheduling budget, to show by how much pods exceed it.
    pub(super) fn longest_hold(&self) -> Duration {
        match self.record.workload {
            Some(_) => self.site.plan.budgets.pods_elsewhere.0 * 3 / 2,
            None => self.scenario.hold,
        }
    }
}
