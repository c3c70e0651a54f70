//! Maps each planned action to the module that performs it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use regent_clients::kubernetes::{API_RETRY_TIMEOUT, KubeadmSettings, KubernetesError, retry};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::Event;
use regent_model::name::NodeName;
use regent_model::plan::render::kubeadm::JoinSecrets;
use regent_model::wait::Wait;
use regent_store::image::NodeImage;
use tokio::sync::{Mutex, OnceCell};

use crate::actions::force_new_cluster::Survivor;
use crate::actions::reconfigure::Part;
use crate::actions::worker_joins::WorkerJoins;
use crate::actions::{
    addons, connectivity, control_plane, drain, endpoint, endpoint_reachability, external_etcd,
    force_new_cluster, images, in_place, init, init_together, kubeadm, labels, load_balancer,
    manifests, membership, node_settings, reconfigure, recover, renew, setup,
};
use crate::control_loop::{Outcome, ReconcileTarget};
use crate::failpoint::{self, Moment};
use crate::lookup::connect_api;
use crate::observe::state::etcd::MemberDisk;
use crate::observe::state::{ObservedState, ReconcileProgress};
use crate::observe::{ObserveTimeouts, observe};
use crate::operations::backup::{OpenedBackup, history};
use crate::operations::{etcd_quota, rotate, upgrade};
use crate::{Action, Check, ReconcileError, diagnosis, lookup, preflight};

/// Observes a site and performs actions on it. Holds the state that the actions of one run share.
pub(crate) struct Reconciler<'a> {
    pub(crate) site: &'a Site,
    pub(crate) image: &'a NodeImage,
    /// The nodes whose etcd members the user has declared permanently lost.
    pub(crate) lost: BTreeSet<NodeName>,
    /// The backup to restore if no node has etcd data.
    pub(crate) backup: Option<OpenedBackup>,
    /// The secrets for this run's joins. They are never stored.
    secrets: OnceCell<JoinSecrets>,
    /// The data from which etcd was restored after a lost quorum.
    pub(crate) survivor: OnceCell<Survivor>,
    /// What the last wait for a quorum found on the members' disks. Checking them is too slow for every observation.
    disks: Mutex<BTreeMap<NodeName, MemberDisk>>,
    /// Lets only one lab node at a time receive the files of a new version.
    files: Mutex<()>,
    /// The observation that ended the last `settle`, which the control loop need not repeat.
    settled: Mutex<Option<ObservedState>>,
    worker_joins: WorkerJoins,
}

/// A restarted API server is back in the load balancer within 20 s. The rest is room for a busy host.
const API_RESTART_TIMEOUT: Duration = Duration::from_secs(90);

/// Observes the whole site, with the timeouts of a run that changes it.
pub(crate) async fn observe_for_action(site: &Site) -> Result<ObservedState, ReconcileError> {
    // The observation reports a broken kubeconfig itself.
    let kubernetes = connect_api(site).await.ok();
    let timeouts = ObserveTimeouts::of(&site.plan);
    observe(site, kubernetes.as_ref(), timeouts).await
}

/// Like [`observe_for_action`], but asks again if a node is silent. `up` waits for a slow node, so a preview must not take it for dead.
pub(crate) async fn observe_for_preview(site: &Site) -> Result<ObservedState, ReconcileError> {
    let observed = observe_for_action(site).await?;
    let mut nodes = site.plan.nodes.iter();
    match nodes.all(|node| observed.guest(&node.name).is_some()) {
        true => Ok(observed),
        false => observe_for_action(site).await,
    }
}

/// Lets a check pass that could not reach the API. Only for steps that delete no data themselves.
fn unless_api_is_down(checked: Result<(), ReconcileError>) -> Result<(), ReconcileError> {
    match checked {
        Err(ReconcileError::Kubernetes(KubernetesError::Kubeconfig { .. })) => Ok(()),
        Err(ReconcileError::Kubernetes(error)) if error.is_unanswered() => Ok(()),
        checked => checked,
    }
}

impl ReconcileTarget for Reconciler<'_> {
    fn begun(&self) -> ReconcileProgress {
        ReconcileProgress {
            lost: self.lost.clone(),
            backup: self.backup.is_some(),
            ..ReconcileProgress::default()
        }
    }

    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        let settled = self.settled.lock().await.take();
        let mut observed = match settled {
            Some(observed) => observed,
            None => observe_for_action(self.site).await?,
        };
        let mut disks = self.disks.lock().await;
        if observed.etcd.quorum {
            disks.clear();
        }
        observed.etcd.disks = disks.clone();
        Ok(observed)
    }

    async fn prepare(&self, actions: &[Action]) {
        Box::pin(self.worker_joins.begin(self.site, actions)).await;
    }

    /// Performs an action, and emits an event before and after it.
    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let (step, node) = (action.name().to_owned(), action.node().cloned());
        self.site.events.emit(Event::StepStarted {
            step: step.clone(),
            node: node.clone(),
        });
        let started = Instant::now();
        failpoint::kill_if_set(action, Moment::Before);
        let _during = failpoint::pass_during(action);
        let outcome = self.dispatch(action).await?;
        failpoint::kill_if_set(action, Moment::After);
        self.site.events.emit(Event::StepFinished {
            step,
            node,
            elapsed: started.elapsed(),
        });
        Ok(outcome)
    }
}

impl<'a> Reconciler<'a> {
    pub(crate) fn new(site: &'a Site, image: &'a NodeImage) -> Self {
        Self {
            site,
            image,
            lost: BTreeSet::new(),
            backup: None,
            secrets: OnceCell::new(),
            survivor: OnceCell::new(),
            disks: Mutex::default(),
            files: Mutex::new(()),
            settled: Mutex::new(None),
            worker_joins: WorkerJoins::default(),
        }
    }

    /// A reconciler that treats the data of these nodes as permanently lost.
    pub(crate) fn with_lost_nodes(
        site: &'a Site,
        image: &'a NodeImage,
        lost: &BTreeSet<NodeName>,
    ) -> Self {
        Self {
            lost: lost.clone(),
            ..Self::new(site, image)
        }
    }

    /// Refuses to remove a node that is other nodes' only way to the API, or whose disk holds user data. A host
    /// node keeps its disk.
    async fn check_removable(&self, node: &NodeName) -> Result<(), ReconcileError> {
        endpoint_reachability::check_not_needed(self.site, node).await?;
        let keeps_disk = self.site.lab.place().kind(node).is_host()
            || lookup::planned_or_leaving(self.site, node).is_ok_and(|plan| plan.kind().is_host());
        match keeps_disk {
            true => Ok(()),
            false => preflight::guard_disk(self.site, &connect_api(self.site).await?, node).await,
        }
    }

    /// Removes a node and its disk.
    async fn remove(&self, node: &NodeName) -> Result<(), ReconcileError> {
        match self.site.lab.record().plan {
            Some(_) => self.check_removable(node).await?,
            // Until the first `up` has finished there may be no API yet.
            None => unless_api_is_down(self.check_removable(node).await)?,
        }
        let kubernetes = connect_api(self.site).await.ok();
        membership::remove(self.site, kubernetes.as_ref(), node).await
    }

    /// Joins a node. If regent died after the node left for an upgrade, it still has the old version's disk. It is then
    /// removed instead, and the next round creates it.
    async fn join(&self, node: &NodeName) -> Result<(), ReconcileError> {
        let site = self.site;
        if upgrade::has_other_version(site, self.image, lookup::planned(site, node)?).await? {
            site.events.note(format!(
                "{node}: recreating the node before it joins, because its disk does not have Kubernetes {}",
                site.plan.kubernetes
            ));
            let without = site.without_nodes(std::slice::from_ref(node));
            return Reconciler::new(&without, self.image).remove(node).await;
        }
        if site
            .lab
            .with_record(|record| record.reconfiguring.contains_key(node))
        {
            let settings = site.plan.component_settings(lookup::planned(site, node)?);
            site.lab.may_have_settings(node, &settings)?;
        }
        let secrets = self.join_secrets(site).await?;
        if !self.worker_joins.has(node) {
            node_settings::inherit(site, node).await?;
        }
        let join = Box::pin(control_plane::join(site, node, secrets));
        node_settings::while_joining(site, node, join).await
    }

    /// Waits for the control plane to serve again, before the next node restarts. After a timeout, the next observation
    /// shows what is missing.
    async fn wait_for_control_plane(&self) {
        let wait = Wait::new(API_RESTART_TIMEOUT, Duration::from_millis(500));
        while !self.observe().await.is_ok_and(|it| it.serves()) && wait.pause_for_retry().await {}
    }

    /// Returns this run's join secrets. The first call creates them on a control-plane node of `site`.
    async fn join_secrets(&self, site: &Site) -> Result<&JoinSecrets, ReconcileError> {
        let mint = async || {
            // Lets a CoreDNS pod start on each node as it joins. An adopted cluster's add-ons are changed only if they
            // keep it unhealthy.
            let api = connect_api(self.site).await;
            if let (None, Ok(kubernetes)) = (site.plan.adopted().next(), api) {
                let _ = addons::ensure(&self.site.plan, &kubernetes).await;
            }
            control_plane::create_join_secrets(site).await
        };
        self.secrets.get_or_try_init(mint).await
    }

    /// Creates the join secrets while new nodes boot. `others` is the site without those nodes. A failure is retried at
    /// the first join.
    pub(crate) async fn prepare_joins(&self, others: &Site) {
        let _ = self.join_secrets(others).await;
    }

    async fn dispatch(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let site = self.site;
        let done = match action {
            Action::Start(node) => {
                let outcome = setup::start(site, self.image, node).await?;
                if outcome == Outcome::Unchanged {
                    setup::await_observation(site, node).await?;
                }
                return Ok(outcome);
            }
            Action::Configure(node) => setup::configure(site, self.image, node).await,
            Action::Load(node) => images::load(site, node).await,
            Action::Await(node) => kubeadm::wait(site, node).await,
            Action::AwaitEtcd(nodes) => {
                let disks = Box::pin(membership::await_etcd(site, nodes)).await;
                *self.disks.lock().await = disks;
                Ok(())
            }
            Action::AwaitApi => membership::await_api(site, &connect_api(site).await?).await,
            Action::SetAside(node) => {
                force_new_cluster::set_aside(site, node, &self.lost, self.backup.is_some()).await
            }
            Action::Revive(node) => {
                let survivor = force_new_cluster::force_new_cluster(site, node).await?;
                // A run restores etcd at most once.
                let _ = self.survivor.set(survivor);
                Ok(())
            }
            Action::Recover(node) => {
                let none = || {
                    ReconcileError::Mismatch("cannot restore etcd: no backup was given".to_owned())
                };
                let backup = self.backup.as_ref().ok_or_else(none)?;
                let _ = self
                    .survivor
                    .set(recover::recover(site, node, backup).await?);
                Ok(())
            }
            Action::Restore(node) => renew::restore(site, node).await,
            Action::Renew(node) => {
                let served = self.observe().await?.serves();
                renew::renew(site, node).await?;
                if served {
                    self.wait_for_control_plane().await;
                }
                Ok(())
            }
            Action::Trust => rotate::trust(site).await.map(drop),
            Action::Forget { node, peer } => {
                // A node that is no longer planned loses its disk next.
                if site.plan.node(node).is_none() {
                    unless_api_is_down(self.check_removable(node).await)?;
                }
                membership::remove_etcd_member(site, node, peer).await
            }
            Action::Reset(node) => membership::reset(site, node).await,
            Action::DeleteNode(node) => {
                let kubernetes = connect_api(site).await?;
                node_settings::remember(site, &kubernetes, node).await?;
                membership::delete_node(site, &kubernetes, node).await
            }
            Action::Remove(node) | Action::Release(node) => self.remove(node).await,
            Action::Drain(node) => {
                let kubernetes = connect_api(site).await?;
                // This includes an adopted node: it keeps its disk, but pods that need its data could not run anywhere.
                unless_api_is_down(preflight::guard_disk(site, &kubernetes, node).await)?;
                endpoint_reachability::check_not_needed(site, node).await?;
                // Done again before the removal. Here, a failure still leaves the node in service.
                Box::pin(history::hand_over(site, node)).await?;
                drain::drain(site, &kubernetes, node).await
            }
            Action::Stay(node) => {
                let kubernetes = connect_api(site).await?;
                Ok(retry(|| kubernetes.undo_drain(node.as_str())).await?)
            }
            Action::Connectivity => connectivity::check(site).await,
            Action::Authority(node) if init_together::is_possible(&site.plan) => {
                init_together::create_keys(site, node).await
            }
            Action::Authority(node) => control_plane::create_ca(site, node).await,
            Action::Balance(node) => load_balancer::balance(site, node).await,
            Action::Init(node) => {
                node_settings::remember_before_init(site, node).await?;
                let secrets = init::init(site, node).await?;
                // If this run has created secrets before, those are still valid.
                let _ = self.secrets.set(secrets);
                self.configure_addons_early().await
            }
            Action::InitTogether(node) => match site.plan.control_plane().next() {
                Some(first) if first.name != *node => {
                    Box::pin(init_together::follow(site, node, first)).await
                }
                _ => {
                    let _ = self
                        .secrets
                        .set(Box::pin(init_together::lead(site, node)).await?);
                    self.configure_addons_early().await
                }
            },
            Action::Save(node) => endpoint::save(site, node).await,
            Action::Certify(node) => endpoint::certify(site, node).await,
            Action::Repoint(node) => endpoint::repoint(site, node).await,
            Action::Endpoint => endpoint::announce(site, &connect_api(site).await?).await,
            Action::Configuration => {
                let settings = KubeadmSettings::of(&site.plan)?;
                let kubernetes = connect_api(site).await?;
                Ok(retry(|| kubernetes.write_kubeadm_settings(&settings, &site.plan)).await?)
            }
            Action::KubeletAccess => {
                let kubernetes = connect_api(site).await?;
                Ok(retry(|| kubernetes.bind_kubelet_client()).await?)
            }
            Action::Upgrade(node) => {
                let kubernetes = connect_api(site).await?;
                let upgrade = in_place::upgrade(site, &kubernetes, self.image, node, &self.files);
                Box::pin(upgrade).await
            }
            Action::Reconfigure(node) => {
                Box::pin(reconfigure::reconfigure(site, self.image, node, Part::All)).await
            }
            Action::ReconfigureEtcd(node) => {
                Box::pin(reconfigure::reconfigure(site, self.image, node, Part::Etcd)).await
            }
            Action::ClearAlarm => etcd_quota::clear_alarm(site).await,
            Action::Addons => addons::upgrade(site, self.image, &connect_api(site).await?).await,
            Action::Kubeconfig(node) => control_plane::fetch_kubeconfig(site, node).await,
            Action::FoundEtcd(node) => external_etcd::bootstrap(site, node).await,
            Action::JoinEtcd(node) => external_etcd::join(site, node).await,
            Action::JoinControlPlane(node) | Action::JoinWorker(node) => {
                let joined = self.join(node).await;
                Box::pin(self.worker_joins.end(site, node, joined.is_ok())).await;
                joined
            }
            Action::Kubelet(node) => membership::start_kubelet(site, node).await,
            Action::Register(node) => {
                node_settings::inherit(site, node).await?;
                membership::register(site, &connect_api(site).await?, node).await
            }
            Action::Mark(node) => {
                node_settings::inherit(site, node).await?;
                membership::mark(site, node).await
            }
            Action::Label(node) => labels::label(site, &connect_api(site).await?, node).await,
            Action::Settle => self.settle().await,
            Action::InstallAddons => {
                let kubernetes = connect_api(site).await?;
                Box::pin(super::install_addons::reconcile(site, &kubernetes)).await
            }
            Action::Manifests => manifests::apply(site, &connect_api(site).await?).await,
        };
        done.map(|()| action.outcome())
    }

    /// Sets the number of CoreDNS replicas right after `kubeadm init`, so that each pod starts as its node joins.
    async fn configure_addons_early(&self) -> Result<(), ReconcileError> {
        let kubernetes = connect_api(self.site).await?;
        let wait = Wait::new(API_RETRY_TIMEOUT, Duration::from_millis(200));
        // The load balancer has yet to see the API server. Joining nodes would wait for that too.
        while addons::ensure(&self.site.plan, &kubernetes).await.is_err()
            && wait.pause_for_retry().await
        {}
        Ok(())
    }

    async fn settle(&self) -> Result<(), ReconcileError> {
        let timeouts = Capabilities::of(&self.site.plan).timeouts;
        let started = Instant::now();
        let (mut last, mut lookout) = (Vec::new(), diagnosis::Lookout::new());
        if let Ok(kubernetes) = connect_api(self.site).await {
            Box::pin(node_settings::release_joined(self.site, &kubernetes)).await;
        }
        loop {
            let looked = Instant::now();
            let world = self.observe().await?;
            // Leaves the CPUs to the cluster for at least two thirds of the time.
            let pause = timeouts.settle_interval.max(node_time::since(looked) * 2);
            let missing: Vec<String> = world
                .checks
                .iter()
                .filter_map(Check::failure_line)
                .collect();
            if missing.is_empty() {
                *self.settled.lock().await = Some(world);
                return Ok(());
            }
            if let Some(causes) = lookout.hopeless(self.site, &world).await {
                return Err(ReconcileError::Caused(causes));
            }
            if node_time::since(started) > timeouts.settle {
                let causes = diagnosis::causes(self.site, &world).await;
                if !causes.is_empty() {
                    return Err(ReconcileError::Caused(causes));
                }
                return Err(ReconcileError::Unhealthy {
                    after: started.elapsed(),
                    checks: missing,
                    failed_members: crate::observe::health::failed_members(&self.site.plan, &world),
                });
            }
            // A failed request is repeated in the next iteration.
            let kubernetes = connect_api(self.site).await?;
            let _ = addons::ensure(&self.site.plan, &kubernetes).await;
            if missing != last {
                let what = missing.join("; ");
                self.site.events.emit(Event::Observed {
                    subject: "waiting".to_owned(),
                    what,
                });
                last = missing;
            }
            if !Box::pin(addons::await_dns_pods(&self.site.plan, &kubernetes, &world)).await {
                node_time::sleep(pause).await;
            }
        }
    }
}
