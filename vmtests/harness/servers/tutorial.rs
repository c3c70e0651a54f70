//! Servers with an existing kubeadm cluster, created by the script `rack/tutorial`: conda-forge's kubeadm and kubelet,
//! Debian's containerd, and Flannel. They pull every image from the registry on the rack's switch.

use camino::{Utf8Path, Utf8PathBuf};
use regent::config::KubernetesVersion;
use regent::store::image::NodeImage;

use super::{Servers, VERSION};
use crate::harness::lab::Result;
use crate::harness::rack::systems::{DEBIAN, System, WITH_APT, WITH_CONTAINERD};
use crate::harness::rack::{FILES, Kind, Server};
use crate::harness::third_party;

/// A DNS name for the control plane endpoint.
const NAMED: &str = "api.rack.example";

/// The releases in scenarios that upgrade once.
const UPGRADE: [&str; 2] = ["1.33.4", VERSION];

/// The external load balancer, in scenarios that have one.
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
    let names = ["kubeadm", "kubectl", "kubelet"];
    Ok(names.map(|name| directory.join(name)).into())
}

impl Servers {
    /// Starts `count` servers and mirrors these releases. The first `prepared` servers get containerd and the first
    /// release's kubeadm, but no cluster yet.
    pub fn for_kubeadm(
        image: &NodeImage,
        versions: &[&str],
        count: usize,
        prepared: usize,
    ) -> Result<Self> {
        let mut systems = vec![&DEBIAN; count];
        systems[..prepared].fill(&WITH_CONTAINERD);
        let servers = Self::of(&systems)?.with_a_mirror(image, versions)?;
        (0..prepared).try_for_each(|server| servers.prepare(server))?;
        Ok(servers)
    }

    /// Starts three servers and prepares the first `prepared` of them for kubeadm.
    fn three_for_kubeadm(image: &NodeImage, prepared: usize) -> Result<Self> {
        Self::for_kubeadm(image, &[VERSION], 3, prepared)
    }

    /// Installs the first mirrored release on a server that has Debian's containerd.
    pub fn prepare(&self, server: usize) -> Result {
        let release = self.releases.first().ok_or("no mirrored release")?;
        let prepare = || {
            self.download(&self.all[server], &programs(&release.version)?)?;
            self.tutorial(server, &["prepare"])
        };
        let name = format!("prepare-{}", self.all[server].name);
        self.stage(&name, prepare).map(drop)
    }

    /// Configures Debian's containerd on a server as Kubernetes' guide says, and installs nothing.
    pub fn configure_containerd(&self, server: usize) -> Result {
        self.download(&self.all[server], &[])?;
        self.tutorial(server, &["runtime"]).map(drop)
    }

    fn download(&self, server: &Server, programs: &[Utf8PathBuf]) -> Result {
        let files = ["tutorial", "kubeadm.yaml", "kube-flannel.yaml"];
        let files = files.map(|file| Utf8Path::new(FILES).join(file));
        self.rack.put(server, "/root", &files)?;
        self.rack.put(server, "/root/programs", programs)
    }

    /// Runs steps of the tutorial on the server with this index, and returns their output.
    pub fn tutorial(&self, server: usize, steps: &[&str]) -> Result<String> {
        self.tutorial_on(&self.all[server], steps)
    }

    fn tutorial_on(&self, server: &Server, steps: &[&str]) -> Result<String> {
        let steps = steps.iter().map(|step| format!("/root/tutorial {step}\n"));
        self.rack.on(server, &steps.collect::<String>())
    }

    /// Adds `line` to the first server's kubeadm configuration, below the line `anchor`.
    pub fn configure(&self, anchor: &str, line: &str) -> Result {
        let words = ["/root/tutorial", "configure", anchor, line];
        self.rack.call("on", &self.all[0], &words).map(drop)
    }

    /// Upgrades a control-plane node with plain kubeadm. `verb` is `apply` for the first node and `node` for the others.
    pub fn upgrades_by_hand(&self, server: usize, version: &str, verb: &str) -> Result {
        self.download(&self.all[server], &programs(version)?)?;
        let upgrade = format!("upgrade {verb}");
        self.tutorial(server, &[&upgrade]).map(drop)
    }

    /// Runs these steps of the tutorial on the first server. The last one creates the cluster.
    pub fn begin_by(self, steps: &[&str]) -> Result<Self> {
        self.stage("init", || self.tutorial(0, steps))?;
        Ok(self)
    }

    /// Runs `kubeadm init` on the first server with this control plane endpoint.
    fn begin_at(&self, endpoint: &str) -> Result {
        let steps = [&format!("endpoint {endpoint}"), "nftables", "init"];
        self.stage("init", || self.tutorial(0, &steps)).map(drop)
    }

    /// Joins a server with the command that the tutorial step `invitation` prints on the first server.
    pub fn joins(&self, server: usize, invitation: &str) -> Result {
        let join = || self.on(server, &self.tutorial(0, &[invitation])?);
        let name = format!("join-{}", self.all[server].name);
        self.stage(&name, join).map(drop)
    }

    /// Makes the endpoint's name resolve to `other` on a server.
    fn knows(&self, server: usize, other: &Server) -> Result {
        let known = format!("echo '{} {NAMED}' >>/etc/hosts", other.address());
        self.on(server, &known).map(drop)
    }

    /// Starts three servers with an existing cluster on the first. It has no endpoint, and kube-proxy uses iptables.
    pub fn with_a_cluster(image: &NodeImage) -> Result<Self> {
        Self::with_a_cluster_by(image, &["init"])
    }

    /// Like `with_a_cluster`, on servers with this system, which must have containerd.
    pub fn with_a_cluster_on(image: &NodeImage, system: &System) -> Result<Self> {
        let servers = Self::of(&[system; 3])?.with_a_mirror(image, &[VERSION])?;
        servers.prepare(0)?;
        // regent gives a server's own containerd neither the peers' registry mirror nor their sandbox image.
        (1..3).try_for_each(|server| servers.configure_containerd(server))?;
        servers.begin_by(&["init"])
    }

    /// Like `with_a_cluster`, with custom settings: Secret encryption, another cluster domain, shorter node timeouts
    /// and patches.
    pub fn with_a_hardened_cluster(image: &NodeImage) -> Result<Self> {
        Self::with_a_cluster_by(image, &["harden", "patch", "init"])
    }

    fn with_a_cluster_by(image: &NodeImage, steps: &[&str]) -> Result<Self> {
        Self::three_for_kubeadm(image, 1)?.begin_by(steps)
    }

    /// Starts three servers with an existing cluster on the first. Its endpoint is a DNS name for that only
    /// control-plane node.
    pub fn with_a_named_cluster(image: &NodeImage) -> Result<Self> {
        let servers = Self::three_for_kubeadm(image, 1)?;
        servers.knows(0, &servers.all[0])?;
        servers.begin_at(NAMED)?;
        Ok(servers)
    }

    /// Starts three servers with an existing cluster: a control-plane node on the first and a worker on the second.
    pub fn with_a_worker(image: &NodeImage) -> Result<Self> {
        let servers = Self::three_for_kubeadm(image, 2)?.begin_by(&["nftables", "init"])?;
        servers.joins(1, "invite_worker")?;
        Ok(servers)
    }

    /// Starts three servers with an existing control plane on the first `nodes` of them. The endpoint is the first
    /// server's address.
    pub fn behind_the_first(image: &NodeImage, nodes: usize) -> Result<Self> {
        let servers = Self::three_for_kubeadm(image, nodes)?;
        servers.begin_at(&format!("{}:6443", servers.all[0].address()))?;
        (1..nodes).try_for_each(|server| servers.joins(server, "invite"))?;
        Ok(servers)
    }

    /// Starts an external load balancer with all servers as backends.
    pub fn balance(&self) -> Result<Server> {
        let balancer = balancer();
        self.rack.start(&balancer, &WITH_CONTAINERD)?;
        self.download(&balancer, &[])?;
        let balance = format!("balance {}", self.addresses().0.join(" "));
        self.tutorial_on(&balancer, &[&balance])?;
        Ok(balancer)
    }

    /// Starts three servers with an existing control plane on the first two, behind an external load balancer that has
    /// all three as backends. Also returns the load balancer's address.
    pub fn with_a_load_balancer(image: &NodeImage) -> Result<(Self, String)> {
        let servers = Self::three_for_kubeadm(image, 2)?;
        let balancer = servers.balance()?;
        // regent does not edit a host node's /etc/hosts, so the third server needs the name too.
        (0..3).try_for_each(|server| servers.knows(server, &balancer))?;
        servers.begin_at(&format!("{NAMED}:8443"))?;
        servers.joins(1, "invite")?;
        Ok((servers, balancer.address()))
    }

    /// Runs a script on the external load balancer.
    pub fn on_the_balancer(&self, script: &str) -> Result {
        self.rack.on(&balancer(), script).map(drop)
    }

    /// Starts three servers with an existing cluster on the first. Its load balancer and its etcd run on another
    /// machine.
    pub fn with_an_external_etcd(image: &NodeImage) -> Result<Self> {
        let servers = Self::three_for_kubeadm(image, 1)?;
        let other = servers.balance()?;
        let etcd = &servers.releases.first().ok_or("no mirrored release")?.etcd;
        let kubeadm = third_party::kubernetes(VERSION)?.join("kubeadm");
        servers.download(&other, &[kubeadm, etcd.clone()])?;
        let client = servers.tutorial_on(&other, &["serve_etcd"])?;
        let uses = format!("use_etcd {} {client}", other.address());
        servers.tutorial(0, &[&uses])?;
        servers.begin_at(&format!("{}:8443", other.address()))?;
        Ok(servers)
    }

    /// Starts four servers with an existing cluster of the older of [`Servers::upgrade_path`] on the first.
    pub fn with_an_older_cluster(image: &NodeImage) -> Result<Self> {
        Self::for_kubeadm(image, &UPGRADE, 4, 1)?.begin_by(&["init"])
    }

    /// Starts two servers with such a cluster. The second is a worker.
    pub fn with_an_older_cluster_of_two(image: &NodeImage) -> Result<Self> {
        let servers = Self::of(&[&WITH_APT; 2])?.with_a_mirror(image, &UPGRADE)?;
        (0..2).try_for_each(|server| servers.prepare(server))?;
        let servers = servers.begin_by(&["init"])?;
        servers.joins(1, "invite_worker")?;
        Ok(servers)
    }

    /// The release of an older cluster, and the one that it can be upgraded to.
    pub fn upgrade_path() -> Result<[KubernetesVersion; 2]> {
        let [old, new] = UPGRADE;
        Ok([old.parse()?, new.parse()?])
    }

    /// Removes Kubernetes from the first server as its owner would. Fails if the server's own lab directories are gone.
    pub fn clear_first(&self) -> Result {
        self.on(0, "ls -d /var/lib/regent/labs /run/regent/labs")?;
        self.tutorial(0, &["clear"]).map(drop)
    }
}
