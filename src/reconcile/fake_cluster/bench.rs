//! Nodes in memory: each a directory that scripts take for their root, behind an SSH server of its own at the planned
//! address, which is one of this machine's loopback. Programs of a node are replaced where they would need a real one.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use camino::{Utf8Path, Utf8PathBuf};
use futures::future::try_join_all;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::power::{Anchor, SSH, power};
use super::servers::{Voice, certificates, serve};
use super::truth::Truth;
use crate::config::{ClusterSpec, Driver, Endpoint};
use crate::event::{Event, Events};
use crate::infra::lab::tests::{begun, kept};
use crate::infra::lab::{Lab, LabPaths, Record};
use crate::infra::node::Node;
use crate::infra::provider::memory::Memory;
use crate::infra::provider::{DomainState, Fault, Provider as _};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::derive::{self, ReferencedFiles};
use crate::plan::{ImageArchive, NodePlan, Plan};
use crate::reconcile::actions::dispatch::Reconciler;
use crate::reconcile::control_loop::Worked as _;
use crate::reconcile::observe::state::ObservedState;
use crate::reconcile::{
    Action, OpenedBackup, Outcome, ReconcileError, ReconcileProgress, Refusal, Restored, UpOptions,
    planner, preview, replace, restore, up,
};
use crate::store::Sha256;
use crate::store::image::{NodeImage, archive_name, references};

/// A cluster's nodes, and what is left of them when regent dies.
pub(super) struct Bench {
    pub(super) truth: Arc<Truth>,
    provider: Arc<Memory>,
    /// How many commands the nodes have been given.
    commands: Arc<watch::Sender<usize>>,
    steps: Arc<Mutex<BTreeSet<String>>>,
    warnings: Arc<Mutex<Vec<String>>>,
    paths: LabPaths,
    /// What its plan is of.
    spec: ClusterSpec,
    _servers: Vec<AbortOnDropHandle<()>>,
    _anchor: Anchor,
    _scratch: tempfile::TempDir,
}

/// A manifest, and an archive whose content is its image's name.
fn beside(root: &Utf8Path) -> ReferencedFiles {
    let (name, source) = ("lab.example.com/app:1", root.join("app.tar"));
    let content = format!("{name}\n");
    fs::write(&source, &content).unwrap();
    ReferencedFiles {
        manifests: vec![("app.yaml".to_owned(), "kind: Namespace\n".to_owned())],
        images: vec![ImageArchive {
            file: "app.tar".into(),
            source,
            sha256: Sha256::of(content.as_bytes()).to_string(),
            names: [name.to_owned()].into(),
            versioned: false,
        }],
        ..ReferencedFiles::default()
    }
}

/// Every bench has a network of its own, so that tests run side by side.
fn network() -> String {
    static BENCHES: AtomicU8 = AtomicU8::new(0);
    let process = 64 + std::process::id() % 128;
    let bench = BENCHES.fetch_add(1, Ordering::Relaxed);
    format!("127.{process}.{bench}.0/24")
}

impl Bench {
    pub(super) fn new(control_plane: u8, workers: u8) -> Self {
        Self::apart(0, control_plane, workers)
    }

    /// One with an external etcd of so many nodes; 0: it is stacked.
    pub(super) fn apart(etcd: u8, control_plane: u8, workers: u8) -> Self {
        Self::of(|spec| {
            spec.etcd.external.count = (etcd > 0).then_some(etcd);
            (spec.control_plane.count, spec.workers.count) = (control_plane, workers);
            // Small clusters have one.
            spec.load_balancer.count = if control_plane > 2 { 2 } else { 1 };
        })
    }

    /// The cluster of a file that says this.
    pub(super) fn of(change: impl FnOnce(&mut ClusterSpec)) -> Self {
        let mut spec = ClusterSpec::new("bench".parse().unwrap());
        spec.network.cidr = network().parse().unwrap();
        change(&mut spec);
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8PathBuf::from_path_buf(scratch.path().to_owned()).unwrap();
        let plan = derive::plan(&spec, Driver::Lxc, beside(&root));
        let shared = root.join("cluster");
        let acceptor = certificates(&plan, &shared);
        let paths = LabPaths::new(&root.join("state"), &plan.cluster);
        kept(&paths, &plan);
        let anchor = Anchor::new(&plan, &root);

        let truth = Arc::new(Truth::new(&plan, root));
        let api = serve(
            (plan.network.endpoint, 6443),
            Voice::Balanced,
            acceptor.clone(),
            truth.clone(),
        );
        let members = plan.etcd_nodes();
        let members = members.map(|node| (node.address, 2379, Voice::Etcd(node.name.clone())));
        let servers = plan.control_plane();
        let servers = servers.map(|node| (node.address, 6443, Voice::Api(node.name.clone())));
        let servers = members.chain(servers).map(|(address, port, voice)| {
            serve((address, port), voice, acceptor.clone(), truth.clone())
        });
        let servers = servers.chain([api]).collect();
        let commands = Arc::new(watch::Sender::new(0));
        let power = power(&paths, anchor.0.id(), truth.clone(), commands.clone());
        Self {
            provider: Arc::new(Memory::new(truth.boots.clone(), power)),
            truth,
            commands,
            steps: Arc::default(),
            warnings: Arc::default(),
            paths,
            spec,
            _servers: servers,
            _anchor: anchor,
            _scratch: scratch,
        }
    }

    /// A regent of its own: it knows what the lab's files say.
    pub(super) fn site(&self) -> Site {
        let lab = Arc::new(Lab::hold(&self.paths).unwrap().unwrap());
        let secrets = lab.secrets();
        let node = |name: &NodeName| {
            let planned = self.truth.plan.node(name).unwrap();
            let at = std::net::SocketAddrV4::new(planned.address, SSH);
            Node::at(name, at, &secrets.client, &secrets.hosts[name]).unwrap()
        };
        let names = self.truth.plan.nodes.iter().map(|node| &node.name);
        Site {
            plan: self.truth.plan.clone(),
            nodes: names.map(|name| (name.clone(), node(name))).collect(),
            lab,
            provider: self.provider.clone(),
            parts: Vec::new(),
            events: self.events(),
            interrupt: CancellationToken::new(),
            overrides: Default::default(),
        }
    }

    fn events(&self) -> Events {
        let (steps, warnings) = (Arc::clone(&self.steps), Arc::clone(&self.warnings));
        Events::new(move |event| match event {
            Event::StepFinished { step, .. } => drop(steps.lock().unwrap().insert(step)),
            Event::Warning { text } => warnings.lock().unwrap().push(text),
            _ => {}
        })
    }

    /// The warnings since the last call.
    pub(super) fn warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock().unwrap())
    }

    /// The names of the actions that were carried out since this was asked last.
    pub(super) fn steps(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.steps.lock().unwrap())
    }

    /// A node that nobody planned.
    pub(super) fn add(&self, node: &str) {
        self.provider
            .bring(&node.parse().unwrap(), DomainState::Running);
    }

    pub(super) fn disk(&self, node: &str) -> Utf8PathBuf {
        self.truth.disk(&node.parse().unwrap())
    }

    pub(super) async fn cut(&self, node: &str) {
        let node = node.parse().unwrap();
        self.provider.inject(&node, Fault::PowerCut).await.unwrap();
    }

    /// Ends a node for good.
    pub(super) fn break_down(&self, node: &str) {
        self.provider.break_down(&node.parse().unwrap());
    }

    pub(super) async fn up(&self) -> Result<Outcome, ReconcileError> {
        self.bring(self.site()).await
    }

    /// The same with its cluster, for a test of what comes after. It is made as `regent plan` foresees it, without a look between two rounds.
    pub(super) async fn founded(self) -> Self {
        self.found(&self.truth.plan).await;
        self
    }

    /// Makes the cluster of another plan in that way.
    pub(super) async fn found(&self, plan: &Plan) {
        let mut site = self.site();
        site.plan.clone_from(plan);
        let image = self.image(&site);
        site.lab.boots(&image, None).unwrap();
        let run = Reconciler::new(&site, &image);
        for round in planner::preview(&site.plan, None, &ObservedState::default()) {
            let acts = round.iter().map(|action| run.act(action));
            try_join_all(acts).await.unwrap();
        }
        site.lab.brought_to(&site.plan).unwrap();
    }

    pub(super) async fn replace(&self, node: &str) -> Result<(), ReconcileError> {
        let mut site = self.site();
        // The command has no other.
        site.plan = self.record().plan.unwrap();
        Box::pin(replace(&site, &self.image(&site), &node.parse().unwrap())).await
    }

    pub(super) async fn restore(&self, lost: &[&str]) -> Result<Restored, ReconcileError> {
        let site = self.site();
        let lost = lost.iter().map(|node| node.parse().unwrap()).collect();
        Box::pin(restore(&site, &self.image(&site), &lost, None)).await
    }

    /// A backup of the cluster as it is.
    pub(super) fn backup(&self) -> OpenedBackup {
        let disk = self.disk("m1");
        let key = |name: &str| fs::read(disk.join("etc/kubernetes").join(name)).unwrap();
        OpenedBackup::of(&self.truth.plan, key)
    }

    pub(super) async fn restore_from(
        &self,
        backup: OpenedBackup,
        lost: &[&str],
    ) -> Result<Restored, ReconcileError> {
        let site = self.site();
        let lost = lost.iter().map(|node| node.parse().unwrap()).collect();
        Box::pin(restore(&site, &self.image(&site), &lost, Some(backup))).await
    }

    /// Carries out one action.
    pub(super) async fn act(&self, action: Action) -> Result<Outcome, ReconcileError> {
        let site = self.site();
        Reconciler::new(&site, &self.image(&site))
            .act(&action)
            .await
    }

    /// `up` to the plan that has all nodes but these.
    pub(super) async fn up_without(&self, nodes: &[&str]) -> Result<Outcome, ReconcileError> {
        let mut site = self.site();
        let kept = |node: &NodePlan| !nodes.contains(&node.name.as_str());
        site.plan.nodes.retain(kept);
        self.bring(site).await
    }

    /// The plan of the same file with other words.
    pub(super) fn planned(&self, change: impl FnOnce(&mut ClusterSpec)) -> Plan {
        let mut spec = self.spec.clone();
        change(&mut spec);
        derive::plan(&spec, Driver::Lxc, beside(&self.truth.root))
    }

    /// The plan in which these nodes have more processors.
    pub(super) fn larger(&self, nodes: &[&str]) -> Plan {
        let mut plan = self.truth.plan.clone();
        for node in &mut plan.nodes {
            if nodes.contains(&node.name.as_str()) {
                node.cpus = 4;
            }
        }
        plan
    }

    /// `up` to another plan, which is on record as what it is for.
    pub(super) async fn up_to(&self, plan: &Plan) -> Result<Outcome, ReconcileError> {
        begun(&self.paths, plan);
        let mut site = self.site();
        site.plan.clone_from(plan);
        self.bring(site).await
    }

    /// What is on record of the lab.
    pub(super) fn record(&self) -> Record {
        Record::read(&self.paths).unwrap().unwrap()
    }

    /// `up` to the plan of one control-plane node without an endpoint.
    pub(super) async fn up_alone(&self) -> Result<Outcome, ReconcileError> {
        let mut site = self.site();
        site.plan = self.planned(|spec| {
            (spec.control_plane.count, spec.control_plane.endpoint) = (1, Endpoint::None);
            spec.etcd.external.count = None;
        });
        self.bring(site).await
    }

    async fn bring(&self, site: Site) -> Result<Outcome, ReconcileError> {
        let image = self.image(&site);
        if !site.lab.record().is_upgraded_by(&site.plan) {
            site.lab.boots(&image, None).unwrap();
        }
        Box::pin(up(&site, &image, &UpOptions::default())).await
    }

    /// `up --renew` to another image, which has the same in it.
    pub(super) async fn renew(&self) -> Result<Outcome, ReconcileError> {
        let site = self.site();
        let mut image = self.image(&site);
        let others = self.truth.root.join("others");
        let root = others.join(site.plan.kubernetes.tag());
        if !others.exists() {
            fs::create_dir(&others).unwrap();
            symlink(&image.root, &root).unwrap();
        }
        image.root = root;
        let accepted = UpOptions {
            renewal: true,
            ..UpOptions::default()
        };
        Box::pin(up(&site, &image, &accepted)).await
    }

    /// What `up` to another plan would refuse now.
    pub(super) async fn refusals(&self, plan: &Plan) -> Vec<Refusal> {
        let preview = preview(&self.site(), plan, ReconcileProgress::default()).await;
        preview.unwrap().refusals
    }

    /// What nodes in memory boot: each program says its version, and each archive the name of its image.
    fn image(&self, site: &Site) -> NodeImage {
        let version = site.plan.kubernetes;
        let root = self.truth.root.join(version.tag());
        let programs = root.join("usr/bin");
        fs::create_dir_all(&programs).unwrap();
        for program in ["etcdctl", "etcdutl", "kubeadm", "kubectl", "kubelet"] {
            fs::write(programs.join(program), version.tag()).unwrap();
        }
        let parts = references(version).unwrap().into_iter().map(|reference| {
            let name = archive_name(&reference);
            let path = root.join(&name);
            fs::write(&path, format!("{reference}\n")).unwrap();
            (name, path)
        });
        NodeImage {
            parts: parts.collect(),
            containerd: root.clone(),
            machine: None,
            root,
        }
    }

    /// What a regent does that is killed when the nodes have been given so many commands: none, or what it said where it was done
    /// before.
    pub(super) async fn killed_at<T>(
        &self,
        commands: usize,
        regent: impl Future<Output = T>,
    ) -> Option<T> {
        let end = *self.commands.borrow() + commands;
        let mut given = self.commands.subscribe();
        tokio::select! {
            told = regent => Some(told),
            _ = given.wait_for(|given| *given >= end) => None,
        }
    }
}
