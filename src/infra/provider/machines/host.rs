//! Host nodes: containerd and the kubelet, or only a load balancer, as ordinary services of a server. The scripts in
//! `host/` do the work, and keep a record of it on the server. Everything here blocks.

mod installation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;

use camino::{Utf8Path, Utf8PathBuf};

pub use self::installation::{HostSettings, Installation, inspection};
use regent_clients::kubernetes;
use regent_model::certificate;
use regent_model::config::layout::TOOLS_DIR;
use regent_model::event::Events;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_store::{self as store, image::HostPart};

use super::image_bundle::{ImageBundle, TRANSFER};
use super::machine::SetAside;
use super::nodes::Inner;
use super::pack::pack;
use super::{DomainState, Machine, ProviderError, Result};
use crate::node::quoted;
use crate::os;

/// The script that does all work on a host node's server. Its first argument names a function.
pub(super) const SCRIPT: &str = concat!(
    include_str!("host/state.sh"),
    os::script!(),
    include_str!("host/record.sh"),
    include_str!("host/proxy.sh"),
    include_str!("host/containerd.sh"),
    include_str!("host/network.sh"),
    include_str!("host/install.sh"),
    include_str!("kept-files.sh"),
    include_str!("host/uninstall.sh"),
    include_str!("host/inspect.sh"),
    "\n\"$@\"\n",
);

/// Shell text that defines `server_proxy`, which prints the server's proxy variables, and the filter `has_proxy`.
pub const SERVER_PROXY: &str = include_str!("host/proxy.sh");

/// The command with which an administrator removes a host node without regent.
pub const UNINSTALL: &str = "sh /var/lib/regent-node/host.sh uninstall";

/// The files that the script installs, by the names under which it expects them.
const FILES: [(&str, &str); 7] = [
    (
        "10-kubeadm.conf",
        include_str!("host/files/10-kubeadm.conf"),
    ),
    ("config.toml", include_str!("host/files/config.toml")),
    (
        "containerd.service",
        include_str!("host/files/containerd.service"),
    ),
    ("crictl.yaml", include_str!("host/files/crictl.yaml")),
    (
        "kubelet.service",
        include_str!("host/files/kubelet.service"),
    ),
    ("modules.conf", include_str!("host/files/modules.conf")),
    ("sysctl.conf", include_str!("host/files/sysctl.conf")),
];

/// The parent of [`TOOLS_DIR`].
const TOOLS_ROOT: &str = "/opt/regent";

/// A compressed part of the store.
struct Packed {
    part: HostPart,
    /// Its name on the server.
    name: String,
    path: Utf8PathBuf,
}

impl Packed {
    /// Compresses a part with zstd if both ends have it, and otherwise with gzip.
    fn of(part: HostPart, directory: &Utf8Path, reads_zstd: bool) -> Result<Self> {
        let zstd = reads_zstd.then(|| store::packed(directory).ok()).flatten();
        let path = zstd.map_or_else(|| store::gzipped(directory), Ok);
        let path = path.map_err(ProviderError::io(&"the store", "compressing", directory))?;
        let name = format!("{}.packed", path.file_name().unwrap_or_default());
        Ok(Self { part, name, path })
    }
}

/// One step of the script: its name, what it does, and its arguments.
type Step<'a> = (&'static str, &'static str, Vec<&'a str>);

/// The parts that are tools: the name by which the script knows each, and its directory. The cluster's own release of
/// etcdctl comes last, and replaces the one for backups.
const TOOLS: [(HostPart, &str, &str); 4] = [
    (HostPart::Tools, "tools", TOOLS_ROOT),
    (HostPart::Balancer, "balancer", TOOLS_ROOT),
    (HostPart::Backup, "backup", TOOLS_DIR),
    (HostPart::Etcd, "etcd", TOOLS_DIR),
];

/// Returns the step that installs those of the parts that are tools.
fn tools_step(parts: &[Packed]) -> Step<'_> {
    let arguments = TOOLS.into_iter().filter_map(|(part, kind, directory)| {
        let packed = parts.iter().find(|packed| packed.part == part)?;
        Some([kind, directory, packed.name.as_str()])
    });
    (
        "tools",
        "installing regent's tools",
        arguments.flatten().collect(),
    )
}

/// Returns the steps that install the parts, in order.
fn steps<'a>(node: &NodePlan, parts: &'a [Packed], defers_images: bool) -> Vec<Step<'a>> {
    let finish = ("finish", "finishing the installation", Vec::new());
    if !node.joins() {
        let network = ("network", "recording the network", Vec::new());
        return vec![tools_step(parts), network, finish];
    }
    let named = |wanted: &[HostPart]| -> Vec<&str> {
        let parts = parts.iter().filter(|packed| wanted.contains(&packed.part));
        parts.map(|packed| packed.name.as_str()).collect()
    };
    let import = match defers_images {
        true => "defer_images",
        false => "images",
    };
    let images = named(&[HostPart::NodeImages, HostPart::ControlPlaneImages]);
    vec![
        tools_step(parts),
        ("kernel", "configuring the kernel", Vec::new()),
        (
            "plugins",
            "installing the CNI plugins",
            named(&[HostPart::CniPlugins]),
        ),
        (
            "kubernetes",
            "installing Kubernetes",
            named(&[HostPart::Kubernetes]),
        ),
        (
            "containerd",
            "setting up containerd",
            named(&[HostPart::Containerd]),
        ),
        (import, "importing images", images),
        finish,
    ]
}

impl Machine {
    fn run_step(&self, (name, doing, arguments): Step<'_>) -> Result<()> {
        let function: Vec<_> = ["step", name].into_iter().chain(arguments).collect();
        self.call_long(SCRIPT, doing, &function).map(drop)
    }

    /// Records files before they are written.
    pub(super) fn record_files(&self, paths: &[Utf8PathBuf]) -> Result<()> {
        let claim = format!("claim {}", quoted(paths));
        self.call(SCRIPT, "recording files", &claim).map(drop)
    }

    /// Removes the lab's host node, unless the server has joined another cluster than that of `kubeconfig` since. Without
    /// that file, the server's record says which cluster regent made it join.
    pub(super) fn uninstall(
        &self,
        node: &NodeName,
        kubeconfig: &Utf8Path,
        set_aside: SetAside,
        events: &Events,
    ) -> Result<()> {
        if self.status()?.owner != self.owner {
            return Ok(());
        }
        let ca = |function: &str| -> Result<Option<String>> {
            let pem = self.call(SCRIPT, "reading the node's CA", function)?;
            Ok(certificate::fingerprint(pem.as_bytes()))
        };
        let joined = ca("print_cluster_ca")?;
        let own = match kubernetes::trusted_ca(kubeconfig) {
            None if joined.is_some() => ca("print_recorded_ca")?,
            trusted => trusted,
        };
        if let Some(why) = why_foreign(joined.as_deref(), own.as_deref()) {
            events.warn(format!(
                "{node} {why}, so regent leaves its server alone; to remove the node anyway, run `{UNINSTALL}` there"
            ));
            return Ok(());
        }
        self.call_removal((SCRIPT, "uninstall"), node, set_aside, events)
    }
}

/// Why a node must not be removed, given the CA of the cluster that it has `joined` and that of regent's `own`.
fn why_foreign(joined: Option<&str>, own: Option<&str>) -> Option<&'static str> {
    match (joined?, own) {
        (joined, Some(own)) => (joined != own).then_some("has joined another cluster"),
        (_, None) => Some("is in a cluster that regent has no kubeconfig or record of"),
    }
}

impl Inner {
    /// Installs a host node, or completes its installation. Returns false if it was complete.
    pub(super) fn install(
        &self,
        machine: &Machine,
        node: &NodePlan,
        installation: &Installation,
    ) -> Result<bool> {
        if self.state(machine, &node.name)? == DomainState::Running {
            return self.add_tools(machine, node, installation);
        }
        let _making = self.creation_guard();
        let expect = |part: &HostPart| (*part, self.offers.expect(part.name(node.architecture)));
        let mut expected: BTreeMap<_, _> = installation.parts.iter().map(expect).collect();
        let done = |step| (installation.after_step)(&node.name, step);
        let run = |step: Step<'_>| {
            let name = step.0;
            machine.run_step(step).map(|()| done(name))
        };

        let HostSettings {
            files, packages, ..
        } = &installation.settings;
        let mut input = Vec::from(FILES.map(|(name, text)| (name, text.to_owned())));
        input.push(("host.sh", SCRIPT.to_owned()));
        input.push(("settings", installation.variables.clone()));
        let begin = ["begin", machine.owner.as_str()];
        machine.send(SCRIPT, "claiming the server", &begin, |stdin| {
            pack(stdin, &input, files)
        })?;
        done("begin");
        if !(files.is_empty() && packages.is_empty()) {
            let packages = packages.iter().map(String::as_str).collect();
            run(("packages", "installing packages", packages))?;
        }

        let facts = Facts::of(machine)?;
        let is_needed = |part| part != HostPart::Containerd || facts.has("containerd");
        let parts = facts.pack(node, installation, is_needed)?;
        expected.retain(|part, _| is_needed(*part));
        let names = parts.iter().map(|packed| packed.name.as_str());
        let claim = format!("claim {} {}", machine.owner, quoted(names));
        machine.call(TRANSFER, "claiming the server", &claim)?;
        for packed in &parts {
            let expectation = expected.remove(&packed.part);
            if let Some(bundle) = self.bundle(machine, node, packed)? {
                self.deliver(&bundle, expectation)?;
            }
        }
        done("receive");
        steps(node, &parts, installation.defers_images)
            .into_iter()
            .try_for_each(run)?;
        self.broadcast_change(&node.name, "started", DomainState::Running);
        Ok(true)
    }

    /// Gives an installed node the tools that its plan has come to need, and starts its deferred import.
    /// Returns false if it has them all.
    fn add_tools(
        &self,
        machine: &Machine,
        node: &NodePlan,
        installation: &Installation,
    ) -> Result<bool> {
        let facts = Facts::of(machine)?;
        if facts.has("pending") {
            machine.call(SCRIPT, "starting to import images", "start_pending")?;
        }
        let is_needed = |wanted| {
            let mut tools = TOOLS.iter();
            tools.any(|(part, kind, _)| *part == wanted && !facts.has(kind))
        };
        let parts = facts.pack(node, installation, is_needed)?;
        if parts.is_empty() {
            return Ok(false);
        }
        for packed in &parts {
            // No offer: the API server has its port.
            if let Some(bundle) = self.bundle(machine, node, packed)? {
                bundle.send()?;
            }
        }
        machine.run_step(tools_step(&parts)).map(|()| true)
    }

    /// Prepares to send a part, unless the server has it. The server checks its hash.
    fn bundle<'a>(
        &'a self,
        machine: &'a Machine,
        node: &'a NodePlan,
        packed: &'a Packed,
    ) -> Result<Option<ImageBundle<'a>>> {
        let Packed { name, path, .. } = packed;
        let has = machine.call(TRANSFER, "looking for an image", &format!("has {name}"))?;
        if has.trim() == "yes" {
            return Ok(None);
        }
        let file = File::open(path).map_err(ProviderError::io(&node.name, "reading", path))?;
        Ok(Some(ImageBundle {
            machine,
            node,
            name,
            path,
            file,
            events: &self.events,
        }))
    }
}

/// The words that the script's `print_facts` prints.
struct Facts(String);

impl Facts {
    fn of(machine: &Machine) -> Result<Self> {
        let output = machine.call(SCRIPT, "checking the server", "print_facts");
        output.map(Self)
    }

    fn has(&self, word: &str) -> bool {
        self.0.lines().any(|line| line == word)
    }

    /// Compresses the node's needed parts for this server, in the order in which all servers ask for them.
    fn pack(
        &self,
        node: &NodePlan,
        installation: &Installation,
        is_needed: impl Fn(HostPart) -> bool,
    ) -> Result<Vec<Packed>> {
        let parts: BTreeSet<_> = installation.parts.iter().copied().collect();
        let parts = parts.into_iter().filter(|part| is_needed(*part));
        let packed = parts.map(|part| {
            let directory = installation
                .image
                .require_host_part(part, node.architecture);
            let directory = directory.map_err(|source| ProviderError::Part {
                node: node.name.clone(),
                source: Box::new(source),
            })?;
            Packed::of(part, directory, self.has("zstd"))
        });
        packed.collect()
    }
}
