//! Servers with an existing kubeadm cluster, created by the script `rack/tutorial`. They take from regent only what the
//! tests cannot download: the binaries and images of Kubernetes and Flannel.

use std::fs;

use camino::{Utf8Path, Utf8PathBuf};
use regent::config::{ClusterSpec, Driver, KubernetesVersion, PodNetwork};
use regent::event::Events;
use regent::plan::derive::{self, ReferencedFiles};
use regent::store::image::{self, NodeImage};

use super::Servers;
use crate::harness::lab::Result;
use crate::harness::place;
use crate::harness::rack::systems::{DEBIAN, System, WITH_CONTAINERD};
use crate::harness::rack::{self, FILES, Server};
use crate::harness::registry::{Options, Registry};

/// A DNS name for the control plane endpoint.
const NAMED: &str = "api.rack.example";

/// The external load balancer, in scenarios that have one.
fn balancer() -> Server {
    Server {
        name: "balancer".to_owned(),
        number: 11,
    }
}

/// Returns the archives of the Kubernetes images whose names start with `begin`.
fn archives(
    image: &NodeImage,
    version: KubernetesVersion,
    begin: &str,
) -> Result<Vec<Utf8PathBuf>> {
    let mut names = image::references(version)?;
    names.retain(|name| name.starts_with(&format!("registry.k8s.io/{begin}")));
    names.dedup();
    let archives = names.iter().filter_map(|name| image.archive(name));
    Ok(archives.map(Utf8Path::to_owned).collect())
}

impl Servers {
    /// Starts three servers and prepares the first `ready` of them for kubeadm.
    fn for_kubeadm(image: &NodeImage, ready: usize) -> Result<Self> {
        let mut systems = [&DEBIAN; 3];
        systems[..ready].fill(&WITH_CONTAINERD);
        let servers = Self::of(&systems)?;
        for server in &servers.all[..ready] {
            servers.prepare(server, image, KubernetesVersion::default())?;
        }
        Ok(servers)
    }

    fn prepare(&self, server: &Server, image: &NodeImage, version: KubernetesVersion) -> Result {
        if self.registry.get().is_none() {
            let registry = self.serve_flannel()?;
            self.registry.get_or_init(|| registry);
        }
        let images = archives(image, version, "")?;
        self.download(server, image, &["kubeadm", "kubectl", "kubelet"])?;
        self.rack.put(server, "/root/images", &images)?;
        self.tutorial(server, &["prepare"]).map(drop)
    }

    /// Starts a registry with Flannel's images on the rack's switch, where it outlives every server.
    fn serve_flannel(&self) -> Result<Registry> {
        let mut spec = ClusterSpec::new("rack".parse()?);
        spec.network.cni = PodNetwork::Flannel;
        let plan = derive::plan(&spec, Driver::Lxc, ReferencedFiles::default());
        let images = image::realise_addons(&place::directories().1, &plan, &Events::none())?;
        let switch = fs::read_to_string(self.rack.directory().join("switch/pid"))?;
        let registry = Registry::start(Options {
            namespace: Some(format!("/proc/{}/ns/net", switch.trim()).into()),
            address: rack::address(1).parse()?,
            port: 5000,
            ..Options::default()
        })?;
        for (reference, archive) in images {
            let name = reference.split(['/', ':']).nth(1).ok_or("no image name")?;
            registry.push_archive(archive.as_std_path(), &format!("{name}:rack"))?;
        }
        Ok(registry)
    }

    fn download(&self, server: &Server, image: &NodeImage, programs: &[&str]) -> Result {
        let files = ["tutorial", "kubeadm.yaml", "kube-flannel.yaml"];
        let files = files.map(|file| Utf8Path::new(FILES).join(file));
        self.rack.put(server, "/root", &files)?;
        let bin = image.root.join("usr/bin");
        let programs: Vec<_> = programs.iter().map(|name| bin.join(name)).collect();
        self.rack.put(server, "/root/programs", &programs)
    }

    /// Runs steps of the tutorial on a server and returns their output.
    fn tutorial(&self, server: &Server, steps: &[&str]) -> Result<String> {
        let steps = steps.iter().map(|step| format!("/root/tutorial {step}\n"));
        self.rack.on(server, &steps.collect::<String>())
    }

    /// Runs `kubeadm init` on the first server with this control plane endpoint.
    fn begin_at(&self, endpoint: &str) -> Result {
        let steps = [&format!("endpoint {endpoint}"), "nftables", "init"];
        self.tutorial(&self.all[0], &steps).map(drop)
    }

    /// Joins a server with the command that the tutorial step `invitation` prints on the first server.
    fn joins(&self, server: usize, invitation: &str) -> Result {
        let join = self.tutorial(&self.all[0], &[invitation])?;
        self.on(server, &join).map(drop)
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
        let servers = Self::of(&[system; 3])?;
        servers.prepare(&servers.all[0], image, KubernetesVersion::default())?;
        servers.begin_by(&["init"])
    }

    /// Like `with_a_cluster`, with custom settings: Secret encryption, another cluster domain, shorter node timeouts
    /// and patches.
    pub fn with_a_hardened_cluster(image: &NodeImage) -> Result<Self> {
        Self::with_a_cluster_by(image, &["harden", "patch", "init"])
    }

    fn with_a_cluster_by(image: &NodeImage, steps: &[&str]) -> Result<Self> {
        Self::for_kubeadm(image, 1)?.begin_by(steps)
    }

    /// Runs these steps of the tutorial on the first server, which serves its own images.
    fn begin_by(self, steps: &[&str]) -> Result<Self> {
        let first = &self.all[0];
        let pulls = format!("pull_from {}", first.address());
        self.tutorial(first, &[&["serve_images", &pulls], steps].concat())?;
        Ok(self)
    }

    /// Starts three servers with an existing cluster on the first. Its endpoint is a DNS name for that only
    /// control-plane node.
    pub fn with_a_named_cluster(image: &NodeImage) -> Result<Self> {
        let servers = Self::for_kubeadm(image, 1)?;
        servers.knows(0, &servers.all[0])?;
        servers.begin_at(NAMED)?;
        Ok(servers)
    }

    /// Starts three servers with an existing cluster: a control-plane node on the first and a worker on the second.
    pub fn with_a_worker(image: &NodeImage) -> Result<Self> {
        let servers = Self::for_kubeadm(image, 2)?;
        servers.tutorial(&servers.all[0], &["nftables", "init"])?;
        servers.joins(1, "invite_worker")?;
        Ok(servers)
    }

    /// Starts three servers with an existing control plane on the first `nodes` of them. The endpoint is the first
    /// server's address.
    pub fn behind_the_first(image: &NodeImage, nodes: usize) -> Result<Self> {
        let servers = Self::for_kubeadm(image, nodes)?;
        servers.begin_at(&format!("{}:6443", servers.all[0].address()))?;
        (1..nodes).try_for_each(|server| servers.joins(server, "invite"))?;
        Ok(servers)
    }

    /// Starts an external load balancer with all servers as backends.
    fn balance(&self, image: &NodeImage) -> Result<Server> {
        let Server { name, number } = balancer();
        let balancer = self.rack.boot(&name, number, &WITH_CONTAINERD)?;
        self.download(&balancer, image, &["kubeadm", "etcd"])?;
        let balance = format!("balance {}", self.addresses().0.join(" "));
        self.tutorial(&balancer, &[&balance])?;
        Ok(balancer)
    }

    /// Starts three servers with an existing control plane on the first two, behind an external load balancer that has
    /// all three as backends. Also returns the load balancer's address.
    pub fn with_a_load_balancer(image: &NodeImage) -> Result<(Self, String)> {
        let servers = Self::for_kubeadm(image, 2)?;
        let balancer = servers.balance(image)?;
        (0..2).try_for_each(|server| servers.knows(server, &balancer))?;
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
        let servers = Self::for_kubeadm(image, 1)?;
        let other = servers.balance(image)?;
        let client = servers.tutorial(&other, &["serve_etcd"])?;
        let uses = format!("use_etcd {} {client}", other.address());
        servers.tutorial(&servers.all[0], &[&uses])?;
        servers.begin_at(&format!("{}:8443", other.address()))?;
        Ok(servers)
    }

    /// Starts five servers with an existing cluster of an older Kubernetes version on the first. The last is the
    /// owner's registry, which has kube-proxy for the old version and for the version of `image`.
    pub fn with_an_older_cluster(image: &NodeImage, old: KubernetesVersion) -> Result<Self> {
        Self::older(image, old, 1)
    }

    /// Like `with_an_older_cluster`, with a worker on the second server.
    pub fn with_an_older_cluster_of_two(image: &NodeImage, old: KubernetesVersion) -> Result<Self> {
        let servers = Self::older(image, old, 2)?;
        servers.joins(1, "invite_worker")?;
        Ok(servers)
    }

    fn older(image: &NodeImage, old: KubernetesVersion, ready: usize) -> Result<Self> {
        let (_, store) = place::directories();
        let older = image::realise(&store, old, Driver::Lxc, &Events::none())?;
        let mut systems = [&WITH_CONTAINERD; 5];
        systems[ready..4].fill(&DEBIAN);
        let servers = Self::of(&systems)?;
        let registry = &servers.all[4];
        servers.download(registry, image, &[])?;
        for (image, version) in [(&older, old), (image, KubernetesVersion::default())] {
            let proxy = archives(image, version, "kube-proxy")?;
            servers.rack.put(registry, "/root/images", &proxy)?;
        }
        servers.tutorial(registry, &["import", "serve_images"])?;
        for server in &servers.all[..ready] {
            servers.prepare(server, &older, old)?;
            servers.tutorial(server, &[&format!("pull_from {}", registry.address())])?;
        }
        servers.tutorial(&servers.all[0], &["init"])?;
        Ok(servers)
    }

    /// Removes Kubernetes from the first server as its owner would. Fails if the server's own lab directories are gone.
    pub fn clear_first(&self) -> Result {
        self.on(0, "ls -d /var/lib/regent/labs /run/regent/labs")?;
        self.tutorial(&self.all[0], &["clear"]).map(drop)
    }
}
