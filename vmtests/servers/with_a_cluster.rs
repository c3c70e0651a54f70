//! Servers on which somebody has made a cluster.

use regent::event::Events;
use regent::image::{self, NodeImage};
use regent::node::NodeFile;
use regent::plan::{NodePlan, NodeRole, Plan};
use regent::spec::{Driver, KubernetesVersion};

use super::{BARE, Servers};
use crate::lab::{Result, planned};
use crate::place;
use crate::somebody::{
    BEGINS, EXTERNAL_ETCD, INVITES, INVITES_WORKER, KEEPS_DATA, NAMED, PULLS, REGISTRY, SOMEBODYS,
    balances, begins, hardened, somebodys, with_endpoint,
};
use crate::systems::{READY_FOR_KUBEADM, installed};

/// Has a server join, as the one before it has said.
fn joins(said: &str) -> String {
    let joins = said.lines().last().unwrap_or_default();
    format!("{joins} --ignore-preflight-errors all >/dev/null\n")
}

/// The machine before the servers, where there is one.
fn balancer() -> Result<NodePlan> {
    let balancer = planned("rack")?.load_balancers().next().cloned();
    Ok(balancer.ok_or("no load balancer")?)
}

impl Servers {
    /// [Prepares](Self::prepared) servers that are ready for kubeadm.
    fn for_kubeadm(
        image: &NodeImage,
        roles: &[NodeRole],
        script: impl Fn(&Plan, &NodePlan, &str) -> String,
    ) -> Result<Self> {
        Self::prepared(&installed(&READY_FOR_KUBEADM, image)?, roles, script)
    }

    /// Three servers, with somebody's cluster on the first of them.
    pub fn with_a_cluster(image: &NodeImage) -> Result<Self> {
        Self::with_a_cluster_called(image, "")
    }

    /// The same, with more of its owner's: a key for its Secrets, another domain, less patience with its nodes.
    pub fn with_a_hardened_cluster(image: &NodeImage) -> Result<Self> {
        Self::for_kubeadm(
            image,
            &[NodeRole::ControlPlane],
            |plan, node, _| match node.number {
                1 => hardened(&begins(plan, node, "")),
                _ => BARE.to_owned(),
            },
        )
    }

    /// The same, whose nodes know the first of them, the only control-plane node, by a name besides.
    pub fn with_a_named_cluster(image: &NodeImage) -> Result<Self> {
        let endpoint = format!("controlPlaneEndpoint: {NAMED}\n");
        Self::with_a_cluster_called(image, &endpoint)
    }

    fn with_a_cluster_called(image: &NodeImage, endpoint: &str) -> Result<Self> {
        Self::for_kubeadm(
            image,
            &[NodeRole::ControlPlane],
            |plan, node, _| match node.number {
                1 => begins(plan, node, endpoint),
                _ => BARE.to_owned(),
            },
        )
    }

    /// The same with somebody's cluster on the first two of them, which everybody knows by the address of the first.
    pub fn behind_the_first(image: &NodeImage) -> Result<Self> {
        Self::for_kubeadm(image, &[NodeRole::ControlPlane], |plan, node, said| {
            let begins = format!("{SOMEBODYS}{BEGINS}{INVITES}");
            match node.number {
                1 => {
                    let endpoint = format!("controlPlaneEndpoint: {}:6443\n", node.address);
                    with_endpoint(&somebodys(&begins, plan, node), &endpoint)
                }
                2 => somebodys(&format!("{SOMEBODYS}{}", joins(said)), plan, node),
                _ => BARE.to_owned(),
            }
        })
    }

    /// The same with somebody's cluster on the first two of them, behind a load balancer that leads to all; that one's address.
    pub fn with_a_load_balancer(image: &NodeImage) -> Result<(Self, String)> {
        let balancer = balancer()?;
        let known = format!("echo '{} {NAMED}' >>/etc/hosts\n", balancer.address);
        let servers = Self::for_kubeadm(
            image,
            &[NodeRole::LoadBalancer, NodeRole::ControlPlane],
            |plan, node, said| {
                let script = match (node.role, node.number) {
                    (NodeRole::LoadBalancer, _) => return balances(plan),
                    (_, 1) => {
                        let script = format!("{SOMEBODYS}{known}{BEGINS}{INVITES}");
                        let endpoint = format!("controlPlaneEndpoint: {NAMED}:8443\n");
                        return with_endpoint(&somebodys(&script, plan, node), &endpoint);
                    }
                    (_, 2) => format!("{SOMEBODYS}{known}{}", joins(said)),
                    _ => return BARE.to_owned(),
                };
                somebodys(&script, plan, node)
            },
        )?;
        Ok((servers, balancer.address.to_string()))
    }

    /// Runs a script on that load balancer.
    pub fn on_the_balancer(&self, script: &str) -> Result {
        self.running.run(&balancer()?, script).map(drop)
    }

    /// Three servers with somebody's cluster on the first of them, whose load balancer and whose etcd are on another machine.
    pub fn with_an_external_etcd(image: &NodeImage) -> Result<Self> {
        let other = balancer()?;
        let roles = [NodeRole::LoadBalancer, NodeRole::ControlPlane];
        Self::for_kubeadm(image, &roles, |plan, node, said| {
            match (node.role, node.number) {
                (NodeRole::LoadBalancer, _) => balances(plan) + &somebodys(KEEPS_DATA, plan, node),
                (_, 1) => {
                    let told = format!("controlPlaneEndpoint: ADDRESS:8443\n{EXTERNAL_ETCD}");
                    let [before, begins] =
                        [SOMEBODYS, BEGINS].map(|part| somebodys(part, plan, node));
                    let begins = with_endpoint(&begins, &somebodys(&told, plan, &other));
                    format!(
                        "{before}echo {} | base64 --decode | tar -C /etc/kubernetes -xzf -{begins}",
                        said.trim()
                    )
                }
                _ => BARE.to_owned(),
            }
        })
    }

    /// Five servers, with somebody's cluster of an older Kubernetes on the first of them. The last is his registry, which has kube-proxy of that
    /// version, and of the one that `image` is of.
    pub fn with_an_older_cluster(image: &NodeImage, old: KubernetesVersion) -> Result<Self> {
        Self::older(image, old, false)
    }

    /// The same with the second of them as its worker.
    pub fn with_an_older_cluster_of_two(image: &NodeImage, old: KubernetesVersion) -> Result<Self> {
        Self::older(image, old, true)
    }

    fn older(image: &NodeImage, old: KubernetesVersion, worker: bool) -> Result<Self> {
        let (_, store) = place::directories();
        let older = image::realise(&store, old, Driver::Lxc, &Events::none())?;
        let as_it_was = |plan: &Plan| Plan {
            kubernetes: old,
            ..plan.clone()
        };
        let roles = [NodeRole::ControlPlane, NodeRole::Worker];
        let servers = Self::for_kubeadm(&older, &roles, |plan, node, said| {
            match (node.role, node.number) {
                (NodeRole::ControlPlane, 1) => begins(&as_it_was(plan), node, "") + INVITES_WORKER,
                (NodeRole::ControlPlane, 2) if worker => {
                    let script = format!("{SOMEBODYS}{PULLS}{REGISTRY}{}", joins(said));
                    somebodys(&script, &as_it_was(plan), node)
                }
                (NodeRole::Worker, 2) => somebodys(REGISTRY, &as_it_was(plan), node),
                _ => BARE.to_owned(),
            }
        })?;
        let (plan, registry) = (&servers.plan, servers.plan.nodes.last());
        let registry = registry.ok_or("no server")?;
        let proxy = format!("registry.k8s.io/kube-proxy:{}", plan.kubernetes.tag());
        let archive = NodeFile {
            path: "/root/proxy.tar".into(),
            mode: 0o600,
            content: std::fs::read(image.archive(&proxy).ok_or(proxy)?)?,
        };
        servers.running.push(registry, archive)?;
        let has =
            format!("ctr --namespace k8s.io images import --local /root/proxy.tar\n{REGISTRY}");
        servers
            .running
            .run(registry, &somebodys(&has, plan, registry))?;
        for server in 0..=usize::from(worker) {
            servers.on(server, &somebodys(PULLS, plan, registry))?;
        }
        Ok(servers)
    }
}
