//! Servers with an existing kubeadm cluster, created by the script `rack/tutorial`: conda-forge's kubeadm and kubelet,
//! Debian's containerd, and Flannel. They pull every image from the registry on the rack's switch.

use std::thread;

use camino::{Utf8Path, Utf8PathBuf};

use super::upstream::addon_images;
use super::{Servers, VERSION};
use crate::harness::check::Result;
use crate::harness::rack::systems::{DEBIAN, WITH_CONTAINERD};
use crate::harness::rack::{FILES, Kind, Server};
use crate::harness::third_party;
use crate::harness::workspace::Workspace;

/// A DNS name for the control plane endpoint.
pub const ENDPOINT_NAME: &str = "api.rack.example";

/// The address of the external load balancer, in scenarios that have one.
pub const BALANCER: &str = "198.18.0.11";

fn balancer() -> Server {
    Server {
        name: "balancer".to_owned(),
        number: 11,
        kind: Kind::Near,
    }
}

/// Returns the paths of conda-forge's kubeadm, kubectl and kubelet.
fn programs(version: &str) -> Result<Vec<Utf8PathBuf>> {
    let directory = third_party::kubernetes(version)?;
    Ok(["kubeadm", "kubectl", "kubelet"]
        .map(|name| directory.join(name))
        .into())
}

impl Servers {
    /// Starts `count` servers, of which the first `prepared` have containerd, and mirrors these releases.
    pub fn for_kubeadm(
        workspace: &Workspace,
        versions: &[&str],
        prepared: usize,
        count: usize,
    ) -> Result<Self> {
        let mut systems = vec![&DEBIAN; count];
        systems[..prepared].fill(&WITH_CONTAINERD);
        // Installing a system uses one core. `with_mirror` reports a build that has failed.
        let servers = thread::scope(|scope| {
            scope.spawn(|| drop(addon_images()));
            Self::start(workspace, &systems)
        });
        servers?.with_mirror(versions)
    }

    /// Does what the servers' owner did before regent came, and which a resumed journey must not repeat.
    pub fn set_up(self, work: impl FnOnce(&Self) -> Result) -> Result<Self> {
        self.workspace.once("set-up", || work(&self))?;
        Ok(self)
    }

    /// Installs the first mirrored release on a server that has Debian's containerd.
    pub fn prepare(&self, server: usize) -> Result {
        let release = self.releases.first().ok_or("no mirrored release")?;
        self.download(self.server(server), &programs(&release.version)?)?;
        // A cluster's name is host-wide, and two journeys run at once.
        let name = self.workspace.name();
        self.on(
            server,
            &format!(
                "sed -i '/^kind: ClusterConfiguration/a clusterName: {name}' /root/kubeadm.yaml"
            ),
        )?;
        self.tutorial(server, &["prepare"]).map(drop)
    }

    /// Prepares the first server, and runs these steps of the tutorial and `kubeadm init` there.
    pub fn init(&self, steps: &[&str]) -> Result {
        self.prepare(1)?;
        self.tutorial(1, &[steps, &["init"]].concat()).map(drop)
    }

    /// Prepares a server, and joins it with the command that the tutorial's step `invitation` prints.
    pub fn join(&self, server: usize, invitation: &str) -> Result {
        self.prepare(server)?;
        self.on(server, &self.tutorial(1, &[invitation])?).map(drop)
    }

    /// Configures Debian's containerd on a server as Kubernetes' guide says, and installs nothing.
    pub fn configure_containerd(&self, server: usize) -> Result {
        self.download(self.server(server), &[])?;
        self.tutorial(server, &["runtime"]).map(drop)
    }

    fn download(&self, server: &Server, programs: &[Utf8PathBuf]) -> Result {
        let files = ["tutorial", "kubeadm.yaml", "kube-flannel.yaml"];
        self.rack.put(
            server,
            "/root",
            &files.map(|file| Utf8Path::new(FILES).join(file)),
        )?;
        self.rack.put(server, "/root/programs", programs)
    }

    /// Runs steps of the tutorial on a server, and returns their output.
    pub fn tutorial(&self, server: usize, steps: &[&str]) -> Result<String> {
        self.tutorial_on(self.server(server), steps)
    }

    fn tutorial_on(&self, server: &Server, steps: &[&str]) -> Result<String> {
        let steps = steps.iter().map(|step| format!("/root/tutorial {step}\n"));
        self.rack.on(server, &steps.collect::<String>())
    }

    /// Adds `line` to the first server's kubeadm configuration, below the line `anchor`.
    pub fn configure(&self, anchor: &str, line: &str) -> Result {
        self.rack
            .call(
                "on",
                self.server(1),
                &["/root/tutorial", "configure", anchor, line],
            )
            .map(drop)
    }

    /// Upgrades a control-plane node with plain kubeadm. `verb` is `apply` for the first node and `node` for the others.
    pub fn upgrade_by_hand(&self, server: usize, version: &str, verb: &str) -> Result {
        self.download(self.server(server), &programs(version)?)?;
        self.tutorial(server, &[&format!("upgrade {verb}")])
            .map(drop)
    }

    /// Installs a release's kubeadm and kubelet and restarts kubelet, as a package upgrade does.
    pub fn upgrade_packages(&self, server: usize, version: &str) -> Result {
        self.download(self.server(server), &programs(version)?)?;
        self.tutorial(server, &["upgrade_packages"]).map(drop)
    }

    /// Makes [`ENDPOINT_NAME`] resolve to this address on every server. regent does not edit a host node's /etc/hosts.
    pub fn name_the_endpoint(&self, address: &str) -> Result {
        self.on_all(&format!("echo '{address} {ENDPOINT_NAME}' >>/etc/hosts"))
    }

    /// Starts an external load balancer at [`BALANCER`], with all servers as backends.
    pub fn start_balancer(&self) -> Result {
        let backends: Vec<_> = self.all.iter().map(Server::address).collect();
        self.rack.start(&balancer(), &WITH_CONTAINERD)?;
        self.download(&balancer(), &[])?;
        self.tutorial_on(&balancer(), &[&format!("balance {}", backends.join(" "))])
            .map(drop)
    }

    pub fn on_the_balancer(&self, script: &str) -> Result {
        self.rack.on(&balancer(), script).map(drop)
    }

    /// Starts an etcd on the load balancer's machine. Returns the step of the tutorial that makes kubeadm use it.
    pub fn start_external_etcd(&self) -> Result<String> {
        let etcd = &self.releases.first().ok_or("no mirrored release")?.etcd;
        let kubeadm = third_party::kubernetes(VERSION)?.join("kubeadm");
        self.download(&balancer(), &[kubeadm, etcd.clone()])?;
        Ok(format!(
            "use_etcd {BALANCER} {}",
            self.tutorial_on(&balancer(), &["serve_etcd"])?
        ))
    }
}
