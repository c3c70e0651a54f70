//! Acting: from an action to the module that carries it out.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, OnceCell};

use crate::clients::kubernetes::{KubeadmSettings, Kubernetes, KubernetesError, patiently};
use crate::config::Driver;
use crate::event::{Event, chain};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::render::kubeadm::JoinSecrets;
use crate::reconcile::actions::force_new_cluster::Survivor;
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::reconcile::actions::{
    addons, connectivity, control_plane, drain, endpoint, endpoint_reachability, external_etcd,
    force_new_cluster, images, in_place, init, kubeadm, labels, load_balancer, manifests,
    membership, node_settings, recover, renew, setup,
};
use crate::reconcile::control_loop::{Outcome, Worked};
use crate::reconcile::failpoint::{self, Moment};
use crate::reconcile::observe::state::{ObservedState, ReconcileProgress};
use crate::reconcile::observe::{ObserveTimeouts, observe};
use crate::reconcile::operations::backup::OpenedBackup;
use crate::reconcile::operations::{rotate, upgrade};
use crate::reconcile::{Action, ReconcileError, lookup, preflight, wait};
use crate::store::image::NodeImage;

/// Looks at a site and acts on it, with what the actions of one run share.
pub(in crate::reconcile) struct Reconciler<'a> {
    pub(in crate::reconcile) site: &'a Site,
    pub(in crate::reconcile) image: &'a NodeImage,
    /// Nodes whose etcd members are given up for good.
    pub(in crate::reconcile) lost: BTreeSet<NodeName>,
    /// What etcd begins from where nobody has its data any more.
    pub(in crate::reconcile) backup: Option<OpenedBackup>,
    /// For the joins of this run; never stored.
    secrets: OnceCell<JoinSecrets>,
    /// What etcd went on with, where it had lost its quorum.
    pub(in crate::reconcile) survivor: OnceCell<Survivor>,
    /// Whose turn it is to be given the files of another version, of a lab's nodes.
    files: Mutex<()>,
    /// The look with which settling has just ended, and which the loop need not repeat.
    settled: Mutex<Option<ObservedState>>,
}

/// How long a cluster may take after its last join until every check holds, and how often that is looked at.
struct Settling {
    patience: Duration,
    pause: Duration,
}

impl Settling {
    /// Among containers, CoreDNS and the load balancer's checks follow within seconds; a machine under load may need more.
    /// A virtual machine may be emulated: CoreDNS was ready 190 s after the join, and each look costs it a second.
    fn of(driver: Driver) -> Self {
        let (patience, pause) = match driver {
            Driver::Lxc => (Duration::from_secs(180), Duration::from_millis(300)),
            Driver::Qemu => (Duration::from_secs(600), Duration::from_secs(3)),
        };
        Self { patience, pause }
    }
}

/// An API server that was ended is back, and known to the load balancer, within 20 s; on a busy machine later.
const SERVES: Duration = Duration::from_secs(90);

/// Looks at everything, to act on it.
pub(in crate::reconcile) async fn look(site: &Site) -> Result<ObservedState, ReconcileError> {
    // What is wrong with the kubeconfig the look finds out itself.
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await.ok();
    let patience = ObserveTimeouts::to_act(site.plan.driver);
    observe(site, kubernetes.as_ref(), patience).await
}

/// Lets a check pass that could not reach the API. Only for steps that delete no data themselves.
fn unless_api_is_down(checked: Result<(), ReconcileError>) -> Result<(), ReconcileError> {
    match checked {
        Err(ReconcileError::Kubernetes(KubernetesError::Kubeconfig { .. })) => Ok(()),
        Err(ReconcileError::Kubernetes(error)) if error.is_nobody_there() => Ok(()),
        checked => checked,
    }
}

impl Worked for Reconciler<'_> {
    fn begun(&self) -> ReconcileProgress {
        ReconcileProgress {
            lost: self.lost.clone(),
            backup: self.backup.is_some(),
            ..ReconcileProgress::default()
        }
    }

    async fn look(&self) -> Result<ObservedState, ReconcileError> {
        let settled = self.settled.lock().await.take();
        match settled {
            Some(world) => Ok(world),
            None => look(self.site).await,
        }
    }

    /// Carries out an action, and says so before and after.
    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let (step, node) = (action.name().to_owned(), action.node().cloned());
        self.site.events.emit(Event::StepStarted {
            step: step.clone(),
            node: node.clone(),
        });
        let started = Instant::now();
        failpoint::pass(action, Moment::Before);
        let _during = failpoint::pass_during(action);
        let outcome = self.carry_out(action).await?;
        failpoint::pass(action, Moment::After);
        self.site.events.emit(Event::StepFinished {
            step,
            node,
            elapsed: started.elapsed(),
        });
        Ok(outcome)
    }
}

impl<'a> Reconciler<'a> {
    pub(in crate::reconcile) fn new(site: &'a Site, image: &'a NodeImage) -> Self {
        Self {
            site,
            image,
            lost: BTreeSet::new(),
            backup: None,
            secrets: OnceCell::new(),
            survivor: OnceCell::new(),
            files: Mutex::new(()),
            settled: Mutex::new(None),
        }
    }

    /// One in which what these nodes have is given up for good.
    pub(in crate::reconcile) fn without(
        site: &'a Site,
        image: &'a NodeImage,
        lost: &BTreeSet<NodeName>,
    ) -> Self {
        Self {
            lost: lost.clone(),
            ..Self::new(site, image)
        }
    }

    /// Refuses to give up a node that is the only way to the API for others, or that holds user data. An adopted node keeps its disk.
    async fn spare(&self, node: &NodeName) -> Result<(), ReconcileError> {
        endpoint_reachability::without(self.site, node).await?;
        let adopted = lookup::known(self.site, node).is_ok_and(|plan| plan.adopted);
        match adopted {
            true => Ok(()),
            false => preflight::guard_disk(self.site, &self.kubernetes().await?, node).await,
        }
    }

    /// Ends a node, with its disk.
    async fn remove(&self, node: &NodeName) -> Result<(), ReconcileError> {
        match self.site.lab.record().plan {
            Some(_) => self.spare(node).await?,
            // Until the first `up` has finished there may be no API yet.
            None => unless_api_is_down(self.spare(node).await)?,
        }
        let kubernetes = self.kubernetes().await.ok();
        membership::remove(self.site, kubernetes.as_ref(), node).await
    }

    /// Has a node join. One that had left for an upgrade when regent died still has the disk of the version before: that goes, and the next look finds
    /// the node missing.
    async fn join(&self, node: &NodeName) -> Result<(), ReconcileError> {
        let site = self.site;
        if upgrade::is_of_another(site, self.image, lookup::planned(site, node)?).await? {
            site.events.note(format!(
                "{node} is made anew first: its disk has another Kubernetes than {}",
                site.plan.kubernetes
            ));
            let without = site.without(std::slice::from_ref(node));
            return Reconciler::new(&without, self.image).remove(node).await;
        }
        let secrets = self.join_secrets(site).await?;
        node_settings::inherit(site, node).await?;
        let join = Box::pin(control_plane::join(site, node, secrets));
        node_settings::while_joining(site, node, join).await?;
        if let Ok(kubernetes) = self.kubernetes().await
            && let Ok(nodes) = kubernetes.nodes().await
        {
            let _ = addons::give_ranges(&site.plan, &kubernetes, &nodes).await;
        }
        Ok(())
    }

    /// Gives the control plane its time, so that the next node's turn comes when this one serves again. What is missing then the next look sees.
    async fn until_it_serves(&self) {
        let serves = wait::until(SERVES, Duration::from_millis(500), async || {
            let seen = self.look().await.map_err(|error| chain(&error))?;
            seen.serves().then_some(()).ok_or_else(String::new)
        });
        let _ = serves.await;
    }

    /// What nodes of this run join with. Where there is nothing yet, a member of `site` makes it.
    async fn join_secrets(&self, site: &Site) -> Result<&JoinSecrets, ReconcileError> {
        let mint = async || {
            // So that a CoreDNS starts on each node as it joins. Somebody else's are changed only where they keep the cluster from being healthy.
            if let (None, Ok(kubernetes)) = (site.plan.adopted().next(), self.kubernetes().await) {
                let _ = addons::ensure(&self.site.plan, &kubernetes).await;
            }
            control_plane::mint(site).await
        };
        self.secrets.get_or_try_init(mint).await
    }

    /// Makes that before it is needed, while nodes boot, of which `others` knows nothing. What fails now is tried again when one joins.
    pub(in crate::reconcile) async fn prepare_joins(&self, others: &Site) {
        let _ = self.join_secrets(others).await;
    }

    /// The client of the cluster's API, which an action needs.
    async fn kubernetes(&self) -> Result<Kubernetes, ReconcileError> {
        Ok(Kubernetes::connect(&self.site.kubeconfig()).await?)
    }

    async fn carry_out(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let site = self.site;
        let done = match action {
            Action::Start(node) => return setup::start(site, self.image, node).await,
            Action::Configure(node) => setup::configure(site, node).await,
            Action::Load(node) => images::load(site, node).await,
            Action::Await(node) => kubeadm::wait(site, node).await,
            Action::AwaitEtcd(nodes) => membership::await_etcd(site, nodes).await,
            Action::AwaitApi => membership::await_api(site, &self.kubernetes().await?).await,
            Action::SetAside(node) => {
                force_new_cluster::set_aside(site, node, &self.lost, self.backup.is_some()).await
            }
            Action::Revive(node) => {
                let survivor = force_new_cluster::revive(site, node).await?;
                // There is one in a run.
                let _ = self.survivor.set(survivor);
                Ok(())
            }
            Action::Recover(node) => {
                let none = || ReconcileError::Mismatch("there is no backup".to_owned());
                let backup = self.backup.as_ref().ok_or_else(none)?;
                let _ = self
                    .survivor
                    .set(recover::recover(site, node, backup).await?);
                Ok(())
            }
            Action::Restore(node) => renew::restore(site, node).await,
            Action::Renew(node) => {
                let served = self.look().await?.serves();
                renew::renew(site, node).await?;
                if served {
                    self.until_it_serves().await;
                }
                Ok(())
            }
            Action::Trust => rotate::trust(site).await.map(drop),
            Action::Forget { node, peer } => {
                // Of who is to go the disk is next.
                if site.plan.node(node).is_none() {
                    unless_api_is_down(self.spare(node).await)?;
                }
                membership::forget(site, node, peer).await
            }
            Action::Reset(node) => membership::reset(site, node).await,
            Action::DeleteNode(node) => {
                let kubernetes = self.kubernetes().await?;
                node_settings::remember(site, &kubernetes, node).await?;
                membership::delete_node(site, &kubernetes, node).await
            }
            Action::Remove(node) => self.remove(node).await,
            Action::Drain(node) => {
                let kubernetes = self.kubernetes().await?;
                // Also of somebody else's, which keeps its disk: their pods would run nowhere any more.
                unless_api_is_down(preflight::guard_disk(site, &kubernetes, node).await)?;
                endpoint_reachability::without(site, node).await?;
                drain::drain(site, &kubernetes, node).await
            }
            Action::Stay(node) => {
                let kubernetes = self.kubernetes().await?;
                Ok(patiently(NOTICED, || kubernetes.stay(node.as_str())).await?)
            }
            Action::Connectivity => connectivity::prove(site).await,
            Action::Authority(node) => control_plane::make_authority(site, node).await,
            Action::Balance(node) => load_balancer::balance(site, node).await,
            Action::Init(node) => {
                node_settings::remember_before_init(site, node).await?;
                let secrets = init::init(site, node).await?;
                // Already set only if this run has minted before, and then those are as good.
                let _ = self.secrets.set(secrets);
                self.begin_addons().await
            }
            Action::Save(node) => endpoint::save(site, node).await,
            Action::Certify(node) => endpoint::certify(site, node).await,
            Action::Repoint(node) => endpoint::repoint(site, node).await,
            Action::Endpoint => endpoint::announce(site, &self.kubernetes().await?).await,
            Action::Configuration => {
                let told = KubeadmSettings::of(&site.plan)?;
                let kubernetes = self.kubernetes().await?;
                Ok(patiently(NOTICED, || kubernetes.tell(&told, &site.plan)).await?)
            }
            Action::Upgrade(node) => {
                let kubernetes = self.kubernetes().await?;
                in_place::upgrade(site, &kubernetes, self.image, node, &self.files).await
            }
            Action::Addons => addons::upgrade(&site.plan, &self.kubernetes().await?).await,
            Action::Kubeconfig(node) => control_plane::fetch_kubeconfig(site, node).await,
            Action::FoundEtcd(node) => external_etcd::found(site, node).await,
            Action::JoinEtcd(node) => external_etcd::join(site, node).await,
            Action::JoinControlPlane(node) | Action::JoinWorker(node) => self.join(node).await,
            Action::Kubelet(node) => membership::start_kubelet(site, node).await,
            Action::Register(node) => {
                node_settings::inherit(site, node).await?;
                membership::register(site, &self.kubernetes().await?, node).await
            }
            Action::Mark(node) => {
                node_settings::inherit(site, node).await?;
                membership::mark(site, node).await
            }
            Action::Label(node) => labels::label(site, &self.kubernetes().await?, node).await,
            Action::Settle => self.settle().await,
            Action::Manifests => manifests::apply(site, &self.kubernetes().await?).await,
        };
        done.map(|()| action.outcome())
    }

    /// Says at once how many CoreDNS there will be, so that each starts as its node joins.
    async fn begin_addons(&self) -> Result<(), ReconcileError> {
        let kubernetes = self.kubernetes().await?;
        let started = Instant::now();
        // The load balancer has yet to notice the API server; who joins would wait for that too.
        while addons::ensure(&self.site.plan, &kubernetes).await.is_err()
            && started.elapsed() < NOTICED
        {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    async fn settle(&self) -> Result<(), ReconcileError> {
        let Settling { patience, pause } = Settling::of(self.site.plan.driver);
        let started = Instant::now();
        let mut last = Vec::new();
        loop {
            let looked = Instant::now();
            let world = self.look().await?;
            // What is waited for has the processors for two thirds of the time.
            let pause = pause.max(looked.elapsed() * 2);
            let missing: Vec<String> = world
                .checks
                .iter()
                .filter_map(|check| Some(format!("{}: {}", check.name, check.missing.as_ref()?)))
                .collect();
            if missing.is_empty() {
                *self.settled.lock().await = Some(world);
                return Ok(());
            }
            if started.elapsed() > patience {
                return Err(ReconcileError::Unhealthy {
                    after: started.elapsed(),
                    checks: missing,
                });
            }
            // A request that fails is made again at the next look.
            let _ = addons::ensure(&self.site.plan, &self.kubernetes().await?).await;
            if missing != last {
                let what = missing.join("; ");
                self.site.events.emit(Event::Observed {
                    subject: "waiting".to_owned(),
                    what,
                });
                last = missing;
            }
            tokio::time::sleep(pause).await;
        }
    }
}
