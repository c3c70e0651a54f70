//! Gives a joining host node what its peer has ([`crate::peers`]).

mod configuration;
mod images;

use std::collections::BTreeSet;

use regent_clients::kubernetes::retry;
use regent_infra::node::{NodeFile, script_file};
use regent_infra::provider::HostSettings;
use regent_infra::site::Site;
use regent_model::config::{PackageSource, SECRETS_FLAG, yaml};
use regent_model::event::abridged;
use regent_model::plan::{NodePlan, NodeRole};
use regent_model::sha256::Sha256;
use serde_json::Value;

use self::configuration::{Amendment, PATCHES};
use crate::ReconcileError;
use crate::actions::{host, kubeadm};
use crate::lookup::{connect_api, domains, node_file, run_script, session};
use crate::peers::images::Purpose;
use crate::peers::{self, Cluster, Facts, MergedPod, PeerCopy, Server};

/// The file with the modules that the peer loads.
const MODULES: &str = "/etc/modules-load.d/regent-peer.conf";

/// The configuration from which kubeadm renders its own static pods for the comparison.
const RENDER_CONFIG: &str = "/run/regent/render.yaml";

/// The most settings that a note names.
const NAMED: usize = 12;

/// Returns what a node of an adopted cluster needs at its installation: no images from the store, and maybe packages.
pub(crate) async fn installation(
    site: &Site,
    node: &NodePlan,
) -> Result<HostSettings, ReconcileError> {
    let mut settings = HostSettings::default();
    if !peers::applies(site, node) {
        return Ok(settings);
    }
    let found = peers::find(site, node, &[]).await;
    // After a restore onto new servers, nothing is left to copy from.
    settings.own_images = !found.is_empty();
    if site.plan.packages == PackageSource::Peers && !is_installed(site, node).await? {
        let packages = peers::packages(site, node, site.plan.kubernetes, &found).await?;
        let packages =
            packages.map_err(|gap| ReconcileError::refused_on(&node.name, gap.problem, gap.fix))?;
        settings.files.extend(packages.files);
        settings.packages = packages.versions;
    }
    Ok(settings)
}

/// Whether the node only needs starting. The peers' packages may no longer suit it then.
async fn is_installed(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    Ok(domains(site).await?.contains_key(&node.name))
}

/// A joining node's peer, as it is now.
pub(crate) struct Source {
    cluster: Cluster,
    copy: PeerCopy,
}

impl Source {
    /// Reads the peer of a node. Returns none if the node copies no peer.
    pub(crate) async fn read(site: &Site, node: &NodePlan) -> Result<Option<Self>, ReconcileError> {
        if !peers::applies(site, node) {
            return Ok(None);
        }
        let kubernetes = connect_api(site).await?;
        let cluster = retry(|| Cluster::read(&kubernetes)).await?;
        let found = peers::find(site, node, &cluster.nodes).await;
        let copy = PeerCopy::read(site, &site.plan, &cluster, Server::Node(node), &found).await?;
        Ok(copy.map(|copy| Self { cluster, copy }))
    }

    /// Whether the peer's control plane is copied, with the files that it reads.
    pub(crate) fn has_control_plane(&self) -> bool {
        !self.copy.replica.control_plane.is_empty()
    }

    /// Prepares the node, and returns the amended configuration for `kubeadm join`. A control-plane node must have the
    /// cluster's CA.
    pub(crate) async fn apply(
        &self,
        site: &Site,
        node: &NodePlan,
        join: &str,
    ) -> Result<String, ReconcileError> {
        let replica = &self.copy.replica;
        self.write_files(site, node).await?;
        let recorded = site.lab.record().plan;
        let mut amendment = Amendment::new(&site.plan, recorded.as_ref(), join);
        amendment.add_kubelet(&replica.kubelet.flags, &replica.kubelet.patch);
        let inputs = (&self.copy, &self.cluster.configuration);
        let pods =
            write_patches(site, node, inputs, &amendment, &replica.certificate_names).await?;
        let mut wanted = self.copy.images_beside_control_plane(&self.cluster);
        for merged in &pods {
            wanted.add_pod(Purpose::Join, &merged.pod);
        }
        images::provide(site, node, &self.copy, wanted).await?;
        self.report(site, node, &pods);
        Ok(amendment.text()?)
    }

    /// Writes the peer's files and the generated ones, and makes them take effect. A file that the server has is kept.
    async fn write_files(&self, site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
        let (copy, replica) = (&self.copy, &self.copy.replica);
        let exists = |file: &NodeFile| format!("path:{}", file.path);
        let is_same = |file: &NodeFile| format!("same:{}:{}", Sha256::of(&file.content), file.path);
        let is_available = |module: &String| format!("module:{module}");
        let questions = copy
            .files
            .iter()
            .flat_map(|it| [exists(&it.file), is_same(&it.file)]);
        let questions: Vec<_> = questions
            .chain(copy.modules.iter().map(is_available))
            .collect();
        let has = Server::Node(node).has(site, &questions).await?;
        // With a stale key, the new API server could not read Secrets.
        let key = replica.host_path_of("kube-apiserver", SECRETS_FLAG);
        let (mut files, mut steps, mut kept) = (replica.generated.clone(), Vec::new(), Vec::new());
        for found in &copy.files {
            let file = &found.file;
            if has.contains(&is_same(file)) {
                continue;
            }
            if has.contains(&exists(file)) && key.as_ref() != Some(&file.path) {
                kept.push(file.path.to_string());
                continue;
            }
            steps.extend(
                found
                    .owner
                    .iter()
                    .map(|owner| format!("owner:{owner}:{}", file.path)),
            );
            files.push(file.clone());
        }
        let mut modules = Vec::from_iter(copy.modules.iter().cloned());
        modules.retain(|it| has.contains(&is_available(it)));
        if !modules.is_empty() {
            let text = modules.join("\n") + "\n";
            files.push(node_file(MODULES, 0o644, text.into()));
        }
        for extra in &replica.extra_pods {
            let text = extra
                .original
                .clone()
                .map_or_else(|| yaml::to_string(&extra.pod), Ok)?;
            files.push(node_file(&extra.path, 0o600, text.into()));
        }
        host::push(site, &node.name, &files).await?;
        let paths = &replica.paths;
        let empty: Vec<_> = paths
            .directories
            .iter()
            .chain(&paths.files)
            .map(Into::into)
            .collect();
        if !empty.is_empty() {
            site.provider.record_files(&node.name, empty).await?;
        }
        steps.extend(paths.directories.iter().map(|it| format!("directory:{it}")));
        steps.extend(paths.files.iter().map(|it| format!("file:{it}")));
        steps.extend(modules.iter().map(is_available));
        steps.extend(
            replica
                .configures_containerd
                .then(|| "restart:containerd".to_owned()),
        );
        let activate = script_file!("../scripts/activate-peer-settings.sh").with_arguments(steps);
        run_script(site, &node.name, activate).await?;
        if !kept.is_empty() {
            site.events.warn(format!(
                "{} keeps these files of its server, which differ on {}: {}",
                node.name,
                copy.peer.name,
                abridged(&kept, NAMED)
            ));
        }
        Ok(())
    }

    /// Names what the node has copied. Values may be secret and are left out.
    fn report(&self, site: &Site, node: &NodePlan, pods: &[MergedPod]) {
        let replica = &self.copy.replica;
        let flags = replica
            .kubelet
            .flags
            .iter()
            .map(|(name, _)| format!("--{name}"));
        let kubelet: BTreeSet<_> = flags.chain(replica.kubelet.patch.keys().cloned()).collect();
        let files = self.copy.files.iter().map(|it| it.file.path.to_string());
        let others = [
            ("kubelet", Vec::from_iter(kubelet)),
            (
                "static pods",
                replica
                    .extra_pods
                    .iter()
                    .map(|it| it.path.clone())
                    .collect(),
            ),
            ("certificate names", replica.certificate_names.clone()),
            ("files", files.collect()),
        ];
        let all = pods
            .iter()
            .map(|pod| (pod.name, pod.edits.clone()))
            .chain(others);
        for (what, names) in all.filter(|(_, names)| !names.is_empty()) {
            let (name, peer, names) = (&node.name, &self.copy.peer.name, abridged(&names, NAMED));
            site.events
                .note(format!("{name} copies from {peer}: {what}: {names}"));
        }
    }
}

/// Writes the patches for one run of kubeadm, and returns the control-plane pods that they produce with the
/// `ClusterConfiguration` `cluster`. With further certificate `names`, also issues the API server's certificate.
async fn write_patches(
    site: &Site,
    node: &NodePlan,
    (copy, cluster): (&PeerCopy, &Value),
    amendment: &Amendment<'_>,
    names: &[String],
) -> Result<Vec<MergedPod>, ReconcileError> {
    let session = session(site, &node.name)?;
    session.script(remove_patches()).run().await?;
    session.push(&amendment.cluster_patches()).await?;
    if node.role != NodeRole::ControlPlane {
        session.push(&amendment.patches(&[])).await?;
        return Ok(Vec::new());
    }
    let config = kubeadm::write(
        RENDER_CONFIG,
        &amendment.init_configuration(cluster, names)?,
    );
    let topology = if node.has_member() {
        "stacked"
    } else {
        "external"
    };
    let issue = if names.is_empty() {
        "none"
    } else {
        "certificate"
    };
    let pki = site.plan.layout.certificates_dir.as_str();
    let render = script_file!("../scripts/render-joining-static-pods.sh").with_arguments([
        RENDER_CONFIG,
        topology,
        issue,
        pki,
    ]);
    let render = session.script(format!(": kubeadm init phase\n{config}{render}"));
    let rendered = Facts::parse(&String::from_utf8_lossy(&render.run_bytes().await?));
    let pods = copy
        .replica
        .merged_pods(&rendered, cluster, |name| amendment.changing(name));
    session.push(&amendment.patches(&pods)).await?;
    Ok(pods)
}

/// Amends the configuration with which `kubeadm init` recreates a node's missing static pods, so that they are copies of
/// a peer's again. Needs no API. Returns none if no other control-plane node can serve as a peer.
pub(crate) async fn for_missing_pods(
    site: &Site,
    node: &NodePlan,
    config: &str,
) -> Result<Option<String>, ReconcileError> {
    let documents = yaml::documents(config).unwrap_or_default();
    let (true, [init, configuration, others @ ..]) = (peers::applies(site, node), &documents[..])
    else {
        return Ok(None);
    };
    let mut found = peers::find(site, node, &[]).await;
    found.retain(|(peer, _)| peer.role == node.role);
    let read = PeerCopy::read(
        site,
        &site.plan,
        &Cluster::default(),
        Server::Node(node),
        &found,
    )
    .await?;
    let Some(copy) = read else {
        return Ok(None);
    };
    let recorded = site.lab.record().plan;
    let amendment = Amendment::new(&site.plan, recorded.as_ref(), init.text);
    write_patches(site, node, (&copy, &configuration.value), &amendment, &[]).await?;
    let rest = [configuration].into_iter().chain(others);
    let rest = rest.map(|document| yaml::to_string(&document.value));
    let all: Result<Vec<_>, _> = [amendment.text()].into_iter().chain(rest).collect();
    Ok(Some(yaml::join(all?)))
}

/// The shell command that removes the patches after kubeadm has run. They may contain secrets.
pub(crate) fn remove_patches() -> String {
    format!("rm -rf {PATCHES}")
}
