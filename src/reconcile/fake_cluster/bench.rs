//! The test bench. Each node is a directory that scripts see as their root, behind its own SSH server on the planned
//! loopback address. Programs that need a real node are replaced by stand-ins.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use camino::{Utf8Path, Utf8PathBuf};
use futures::future::try_join_all;
use regent_infra::lab::fixture::{begun, kept};
use regent_infra::lab::{Lab, LabPaths, Record};
use regent_infra::node::Node;
use regent_infra::provider::{DomainState, Fault, Provider as _};
use regent_infra::site::Site;
use regent_model::config::{ClusterSpec, Driver, Endpoint};
use regent_model::event::{Event, Events};
use regent_model::name::NodeName;
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_model::plan::{ImageArchive, NodePlan, Plan};
use regent_store::Sha256;
use regent_store::image::{NodeImage, archive_name, references};
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::power::{Anchor, SSH, power};
use super::servers::{Component, certificates, serve};
use super::truth::Truth;
use crate::actions::dispatch::Reconciler;
use crate::control_loop::ReconcileTarget as _;
use crate::fake_cluster::provider::Memory;
use crate::observe::state::ObservedState;
use crate::{
    Action, OpenedBackup, Outcome, ReconcileError, ReconcileProgress, Refusal, Restored, UpOptions,
    planner, preview, replace, restore, up,
};

/// A fake cluster's nodes. They outlive any regent run.
pub(super) struct Bench {
    pub(super) truth: Arc<Truth>,
    provider: Arc<Memory>,
    /// The number of commands that the nodes have received.
    commands: Arc<watch::Sender<usize>>,
    steps: Arc<Mutex<BTreeSet<String>>>,
    warnings: Arc<Mutex<Vec<String>>>,
    paths: LabPaths,
    /// The spec from which the plan was derived.
    spec: ClusterSpec,
    _servers: Vec<AbortOnDropHandle<()>>,
    _anchor: Anchor,
    _scratch: tempfile::TempDir,
}

/// A manifest, and an archive whose content is its image's name.
fn referenced_files(root: &Utf8Path) -> ReferencedFiles {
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

/// Every bench has its own network, so that tests can run in parallel.
fn network() -> String {
    static BENCHES: AtomicU8 = AtomicU8::new(0);
    let process = 64 + std::process::id() % 128;
    let bench = BENCHES.fetch_add(1, Ordering::Relaxed);
    format!("127.{process}.{bench}.0/24")
}

impl Bench {
    pub(super) fn new(control_plane: u8, workers: u8) -> Self {
        Self::with_etcd(0, control_plane, workers)
    }

    /// A bench with this many external etcd nodes, or with stacked etcd for 0.
    pub(super) fn with_etcd(etcd: u8, control_plane: u8, workers: u8) -> Self {
        Self::of(|spec| {
            spec.etcd.external.count = (etcd > 0).then_some(etcd);
            (spec.control_plane.count, spec.workers.count) = (control_plane, workers);
            // Small clusters have one load balancer.
            spec.load_balancer.count = if control_plane > 2 { 2 } else { 1 };
        })
    }

    /// A bench for the default spec after a change.
    pub(super) fn of(change: impl FnOnce(&mut ClusterSpec)) -> Self {
        let mut spec = ClusterSpec::new("bench".parse().unwrap());
        spec.load_balancer.tuning = regent_model::config::Tuning::Fast;
        spec.load_balancer.count = 1;
        spec.network.cidr = network().parse().unwrap();
        change(&mut spec);
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8PathBuf::from_path_buf(scratch.path().to_owned()).unwrap();
        let plan = derive::plan(&spec, Driver::Lxc, referenced_files(&root));
        let shared = root.join("cluster");
        let acceptor = certificates(&plan, &shared);
        let paths = LabPaths::new(&root.join("state"), &plan.cluster);
        kept(&paths, &plan);
        let anchor = Anchor::new(&plan, &root);

        let truth = Arc::new(Truth::new(&plan, root));
        let start = |at, component| serve(at, component, acceptor.clone(), truth.clone());
        let port = plan.layout.api_port;
        let mut servers = vec![start((plan.network.endpoint, port), Component::Balanced)];
        for NodePlan { name, address, .. } in plan.etcd_nodes() {
            servers.push(start((*address, 2379), Component::Etcd(name.clone())));
        }
        for NodePlan { name, address, .. } in plan.control_plane() {
            servers.push(start((*address, port), Component::Api(name.clone())));
        }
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

    /// The site as a fresh regent process would open it from the lab's files.
    pub(super) fn site(&self) -> Site {
        let lab = Arc::new(Lab::hold(&self.paths).unwrap().unwrap());
        let secrets = lab.secrets();
        let node = |name: &NodeName| {
            let planned = self.truth.plan.node(name).unwrap();
            let at = std::net::SocketAddrV4::new(planned.address, SSH);
            let node = Node::at(name, at, &secrets.client, &secrets.hosts[name]);
            node.unwrap().with_layout(&self.truth.plan.layout)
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
            templates: Default::default(),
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

    /// The names of the actions that have finished since the last call.
    pub(super) fn steps(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.steps.lock().unwrap())
    }

    /// Adds an unplanned node.
    pub(super) fn add(&self, node: &str) {
        self.provider
            .set_state(&node.parse().unwrap(), DomainState::Running);
    }

    pub(super) fn disk(&self, node: &str) -> Utf8PathBuf {
        self.truth.disk(&node.parse().unwrap())
    }

    /// Reads a file on a node.
    pub(super) fn read(&self, node: &str, path: &str) -> String {
        fs::read_to_string(self.disk(node).join(path)).unwrap()
    }

    /// Writes a file on a node, with its directories.
    pub(super) fn write(&self, node: &str, path: &str, text: &str) {
        let file = self.disk(node).join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    /// The path of a file in the directory that all nodes share.
    pub(super) fn shared(&self, name: &str) -> Utf8PathBuf {
        self.truth.root.join("cluster").join(name)
    }

    /// Sets the objects that the API lists for a resource, across all namespaces.
    pub(super) fn set_objects(&self, resource: &str, objects: &[Value]) {
        let mut listed = self.truth.listed.lock().unwrap();
        listed.insert(resource.to_owned(), objects.to_vec());
    }

    /// The identifiers of etcd's members.
    pub(super) fn member_ids(&self) -> Vec<String> {
        let members = self.truth.members().into_iter();
        members.map(|member| member.id).collect()
    }

    /// Asserts that these are among the [`steps`](Self::steps), and returns all.
    #[track_caller]
    pub(super) fn assert_steps(&self, expected: &[&str]) -> BTreeSet<String> {
        let steps = self.steps();
        assert!(expected.iter().all(|it| steps.contains(*it)), "{steps:?}");
        steps
    }

    pub(super) async fn cut(&self, node: &str) {
        let node = node.parse().unwrap();
        self.provider.inject(&node, Fault::PowerCut).await.unwrap();
    }

    /// Breaks a node permanently.
    pub(super) fn break_down(&self, node: &str) {
        self.provider.break_down(&node.parse().unwrap());
    }

    pub(super) async fn up(&self) -> Result<Outcome, ReconcileError> {
        self.bring(self.site()).await
    }

    /// Creates the cluster, for tests of later operations. It runs the previewed actions without observing between
    /// rounds.
    pub(super) async fn founded(self) -> Self {
        self.found(&self.truth.plan).await;
        self
    }

    /// Creates the cluster of another plan in the same way.
    pub(super) async fn found(&self, plan: &Plan) {
        let mut site = self.site();
        site.plan.clone_from(plan);
        let image = self.image(&site);
        site.lab.record_initial_image(&image, None).unwrap();
        let run = Reconciler::new(&site, &image);
        for round in planner::preview(&site.plan, None, &ObservedState::default()) {
            let acts = round.iter().map(|action| run.act(action));
            try_join_all(acts).await.unwrap();
        }
        site.lab.record_final_plan(&site.plan).unwrap();
    }

    pub(super) async fn replace(&self, node: &str) -> Result<(), ReconcileError> {
        let mut site = self.site();
        // The command uses the recorded plan.
        site.plan = self.record().plan.unwrap();
        Box::pin(replace(&site, &self.image(&site), &node.parse().unwrap())).await
    }

    /// A backup of the cluster as it is.
    pub(super) fn backup(&self) -> OpenedBackup {
        let disk = self.disk("m1");
        let key = |name: &str| fs::read(disk.join("etc/kubernetes").join(name)).unwrap();
        OpenedBackup::of(&self.truth.plan, key)
    }

    pub(super) async fn restore(
        &self,
        backup: Option<&OpenedBackup>,
        lost: &[&str],
    ) -> Result<Restored, ReconcileError> {
        let site = self.site();
        let lost = lost.iter().map(|node| node.parse().unwrap()).collect();
        Box::pin(restore(&site, &self.image(&site), &lost, backup.cloned())).await
    }

    /// Runs one action.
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

    /// The plan of the same spec after a change.
    pub(super) fn planned(&self, change: impl FnOnce(&mut ClusterSpec)) -> Plan {
        let mut spec = self.spec.clone();
        change(&mut spec);
        derive::plan(&spec, Driver::Lxc, referenced_files(&self.truth.root))
    }

    /// The plan in which these nodes have more CPUs.
    pub(super) fn larger(&self, nodes: &[&str]) -> Plan {
        let mut plan = self.truth.plan.clone();
        for node in &mut plan.nodes {
            if nodes.contains(&node.name.as_str()) {
                node.cpus = 4;
            }
        }
        plan
    }

    /// Records another plan as the target, and runs `up` to it.
    pub(super) async fn up_to(&self, plan: &Plan) -> Result<Outcome, ReconcileError> {
        begun(&self.paths, plan);
        let mut site = self.site();
        site.plan.clone_from(plan);
        self.bring(site).await
    }

    /// The lab's record.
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
            site.lab.record_initial_image(&image, None).unwrap();
        }
        Box::pin(up(&site, &image, &UpOptions::default())).await
    }

    /// Runs `up --renew` to another image with the same content.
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

    /// The fake node image: each binary contains its version, and each archive its image's name.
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

    /// Runs an operation, and kills it once the nodes have received this many commands. Returns its result if it
    /// finished first.
    pub(super) async fn killed_at<T>(
        &self,
        commands: usize,
        regent: impl Future<Output = T>,
    ) -> Option<T> {
        let end = *self.commands.borrow() + commands;
        let mut given = self.commands.subscribe();
        tokio::select! {
            result = regent => Some(result),
            _ = given.wait_for(|given| *given >= end) => None,
        }
    }

    /// Repeats an operation, and [kills](Self::killed_at) it at the next of the `points` each time. Returns the point
    /// before which it finished, and its result.
    pub(super) async fn killed_until_done<T>(
        &self,
        points: impl Iterator<Item = usize>,
        regent: impl AsyncFn() -> T,
    ) -> (usize, T) {
        for commands in points {
            if let Some(result) = self.killed_at(commands, regent()).await {
                return (commands, result);
            }
        }
        panic!("it does not come to an end")
    }
}
