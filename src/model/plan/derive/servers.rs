//! Gives the nodes on servers their lasting numbers and names.
//!
//! [`plan`](super::plan()) numbers servers by their position in `cluster.yaml`. In an existing cluster a server is
//! identified by its address instead, so that entries can be added, removed and reordered anywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::identity::{self, MacAddresses};
use super::plan::{complete, subnet};
use crate::config::Install;
use crate::name::NodeName;
use crate::plan::{NodeKind, NodePlan, NodeRole, Plan};

/// The highest number of a node that can hold the virtual IP. keepalived's priorities have room for no more.
const MAX_BALANCER_NUMBER: u8 = 9;

/// The highest number of a worker: its pods get the last /24 of a /16.
const MAX_WORKER_NUMBER: u8 = 240;

/// One server, as the lab's record knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownServer {
    pub address: Ipv4Addr,
    /// The name of its node.
    pub name: NodeName,
    /// The node's role and number, unless only its name is recorded.
    pub place: Option<(NodeRole, u8)>,
    pub state: ServerState,
}

/// Whether a known server has its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerState {
    /// It has, or may have, a node of this kind.
    Has(NodeKind),
    /// Its container node has left, and its number is kept for the host node.
    Converting,
    /// It is permanently lost, and its node has yet to leave the cluster.
    Forgotten,
}

/// Everything that decides names and numbers, apart from the plan.
#[derive(Debug, Clone, Default)]
pub struct Servers {
    /// The record's servers. The first entry for an address counts.
    pub known: Vec<KnownServer>,
    /// The nodes whose names and numbers pass to new servers, because their own are permanently lost.
    pub lost: BTreeSet<NodeName>,
    /// The host nodes whose entries have no `name`.
    pub unnamed: BTreeSet<Ipv4Addr>,
    /// The host names of the servers that were asked. Any other unnamed new node gets its short name.
    pub host_names: BTreeMap<Ipv4Addr, NodeName>,
}

/// Why the servers in `cluster.yaml` do not fit the cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerConflict {
    #[error("the servers {one} and {other} would both be the node {name}")]
    SameName {
        name: NodeName,
        one: Ipv4Addr,
        other: Ipv4Addr,
    },
    #[error("the node on {address} would be called {name}, which is the short name of {other}")]
    ShortName {
        name: NodeName,
        address: Ipv4Addr,
        other: NodeName,
    },
    #[error("the host name of {address} cannot name a Node: {why}")]
    InvalidName { address: Ipv4Addr, why: String },
    #[error("the node on {address} is called {now}, and cannot be renamed to {wanted}")]
    Renamed {
        address: Ipv4Addr,
        now: NodeName,
        wanted: NodeName,
    },
    #[error("{address} runs the node {name}, which cannot change its role")]
    OtherRole { address: Ipv4Addr, name: NodeName },
    #[error(
        "cluster.yaml has `install: container` for {0}, but regent no longer creates container nodes on servers"
    )]
    NewContainer(Ipv4Addr),
    #[error("no node number is free for {0} until other nodes have left")]
    NoNumber(Ipv4Addr),
    #[error(
        "{0} cannot become a host node: it is the only control-plane node, and would have to leave the cluster first"
    )]
    OnlyControlPlane(NodeName),
    #[error("{0} cannot become a host node: the API is unreachable without its only load balancer")]
    OnlyLoadBalancer(NodeName),
    #[error("{0} cannot become a host node before the cluster's first `up` has finished")]
    NotCreated(NodeName),
}

impl ServerConflict {
    /// Returns what the user can do.
    pub fn hint(&self) -> String {
        let rejoin = |address| {
            format!(
                "remove {address} from cluster.yaml and run `regent up`; then add it again and run `regent up`"
            )
        };
        let rename = |address| {
            format!(
                "run `hostnamectl set-hostname NAME` on the server, or name its node in cluster.yaml: `{{address: {address}, name: NAME}}`"
            )
        };
        match self {
            Self::SameName { name, one, other } => format!(
                "{}; if {other} is permanently lost, run `regent up --lost {name}`",
                rename(one)
            ),
            Self::ShortName { address, .. } | Self::InvalidName { address, .. } => rename(address),
            Self::Renamed { address, now, .. } => {
                format!("write `name: {now}`; or {}", rejoin(address))
            }
            Self::OtherRole { address, .. } => rejoin(address),
            Self::NewContainer(_) => "remove `install: container`; existing container nodes then stay as they are, and every other server is a host node".to_owned(),
            Self::NoNumber(_) => "first only remove servers and run `regent up`; then add the new ones".to_owned(),
            Self::OnlyControlPlane(_) => "add two servers to `controlPlane.machines`, behind a load balancer; they join before it leaves".to_owned(),
            Self::OnlyLoadBalancer(_) => "add a second server to `loadBalancer.machines`; it starts before this one leaves".to_owned(),
            Self::NotCreated(_) => "run `regent down`, then `regent up`".to_owned(),
        }
    }
}

impl Servers {
    /// Returns the node that a server has now.
    fn node_on(&self, address: Ipv4Addr) -> Option<(&KnownServer, NodeKind)> {
        self.known.iter().find_map(|known| match known.state {
            ServerState::Has(kind) if known.address == address => Some((known, kind)),
            _ => None,
        })
    }

    /// Whether only its server can tell a node's name.
    pub fn needs_host_name(&self, node: &NodePlan) -> bool {
        let now = self.node_on(node.address);
        self.unnamed.contains(&node.address) && !now.is_some_and(|(_, kind)| kind.is_host())
    }

    /// The known servers whose nodes keep their names and numbers until they leave.
    fn remaining(&self) -> impl Iterator<Item = &KnownServer> {
        let known = self.known.iter();
        known.filter(|known| !self.lost.contains(&known.name))
    }

    /// Returns the number that a node's server already has, after checking that the server can have this node.
    pub fn number_of(&self, node: &NodePlan) -> Result<Option<u8>, ServerConflict> {
        let address = node.address;
        let now = self.node_on(address);
        let is_container = |kind| kind == NodeKind::ServerContainer;
        if is_container(node.kind()) && !now.is_some_and(|(_, kind)| is_container(kind)) {
            return Err(ServerConflict::NewContainer(address));
        }
        match now {
            // The reconciler refuses a new node on an adopted server, and names the steps.
            Some((_, NodeKind::Adopted)) => return Ok(None),
            Some((known, _)) if known.place.is_some_and(|(role, _)| role != node.role) => {
                let name = known.name.clone();
                return Err(ServerConflict::OtherRole { address, name });
            }
            _ => {}
        }
        let here = self.known.iter();
        let here = here.filter(|it| it.address == address && it.state != ServerState::Forgotten);
        let place = here.filter_map(|it| it.place).find(|it| it.0 == node.role);
        Ok(place.map(|(_, number)| number))
    }

    /// Returns a host node's name, if anything tells it.
    fn name_of(&self, node: &NodePlan) -> Result<Option<NodeName>, ServerConflict> {
        let address = node.address;
        let written = (!self.unnamed.contains(&address)).then(|| node.name.clone());
        match (node.kind(), self.node_on(address), written) {
            (NodeKind::Host, Some((known, NodeKind::Host)), Some(wanted))
                if wanted != known.name =>
            {
                Err(ServerConflict::Renamed {
                    address,
                    now: known.name.clone(),
                    wanted,
                })
            }
            (NodeKind::Host, Some((known, NodeKind::Host)), _) => Ok(Some(known.name.clone())),
            (NodeKind::Host, _, written) => {
                Ok(written.or_else(|| self.host_names.get(&address).cloned()))
            }
            (NodeKind::Adopted, ..) => Ok(Some(node.name.clone())),
            (NodeKind::Lab | NodeKind::ServerContainer, ..) => Ok(None),
        }
    }
}

/// Numbers and names the nodes of a plan for servers. Returns the servers whose container nodes are to become host
/// nodes, in the plan's order.
///
/// A known server keeps its number. A new one gets the number in its own name if it is called like `m2`, else that of
/// a lost node, else the lowest free one.
pub fn assign(plan: &mut Plan, servers: &Servers) -> Result<Vec<Ipv4Addr>, ServerConflict> {
    let (mut numbers, mut names) = (Vec::new(), Vec::new());
    for node in &plan.nodes {
        numbers.push(match node.adopted {
            true => Some(0),
            false => servers.number_of(node)?,
        });
        names.push(servers.name_of(node)?);
    }
    let mut taken: BTreeSet<_> = servers.remaining().filter_map(|it| it.place).collect();
    let kept = plan.nodes.iter().zip(&numbers);
    taken.extend(kept.filter_map(|(node, number)| Some((node.role, (*number)?))));
    let lost = servers.known.iter();
    let lost = lost.filter(|known| servers.lost.contains(&known.name));
    let lost: BTreeSet<_> = lost.filter_map(|known| known.place).collect();
    for ((node, name), number) in plan.nodes.iter().zip(&names).zip(&mut numbers) {
        if number.is_some() {
            continue;
        }
        let mut free = candidates(plan, node);
        free.retain(|it| !taken.contains(&(node.role, *it)));
        let short = |it: &u8| Some(node.role.node_name(*it));
        let own = free.iter().copied().find(|it| short(it) == *name);
        // Another server's real name must not be this node's short name.
        free.retain(|it| !names.contains(&short(it)));
        let other = free
            .into_iter()
            .min_by_key(|it| (!lost.contains(&(node.role, *it)), *it));
        let chosen = own.or(other);
        let chosen = chosen.ok_or(ServerConflict::NoNumber(node.address))?;
        taken.insert((node.role, chosen));
        *number = Some(chosen);
    }
    let (cluster, range) = (plan.cluster.clone(), plan.network.pod_subnet);
    for ((node, name), number) in plan.nodes.iter_mut().zip(names).zip(numbers) {
        if let Some(number @ 1..) = number {
            node.number = number;
            node.pod_subnet = node.pod_subnet.map(|_| subnet(range, node.role, number));
            node.name = name.unwrap_or_else(|| node.role.node_name(number));
            (node.domain, node.uuid, node.mac) =
                identity::node(&cluster, &node.name, &mut MacAddresses::default());
        }
    }
    plan.nodes.sort_by_key(|node| (node.role, node.number));
    check_names(plan, servers)?;
    complete(plan);
    let was_container = |node: &&NodePlan| {
        let now = servers.node_on(node.address);
        node.kind() == NodeKind::Host && matches!(now, Some((_, NodeKind::ServerContainer)))
    };
    let converted = plan.nodes.iter().filter(was_container);
    Ok(converted.map(|node| node.address).collect())
}

/// Returns the numbers that a node may have, in ascending order.
fn candidates(plan: &Plan, node: &NodePlan) -> Vec<u8> {
    let last = match node.role {
        NodeRole::Worker => MAX_WORKER_NUMBER,
        NodeRole::LoadBalancer | NodeRole::Etcd | NodeRole::ControlPlane => MAX_BALANCER_NUMBER,
    };
    let range = plan.network.pod_subnet;
    let fits = |number: &u8| {
        node.pod_subnet.is_none() || range.contains(&subnet(range, node.role, *number))
    };
    (1..=last).filter(fits).collect()
}

/// Refuses a new node whose name is another node's name or short name. That node may be about to leave.
fn check_names(plan: &Plan, servers: &Servers) -> Result<(), ServerConflict> {
    let planned = plan.nodes.iter();
    let planned = planned.map(|it| (it.address, &it.name, Some((it.role, it.number))));
    let known = servers.remaining();
    let known = known.map(|it| (it.address, &it.name, it.place));
    let all: Vec<_> = planned.chain(known).collect();
    let is_new = |node: &&NodePlan| {
        let now = servers.node_on(node.address);
        !node.adopted && now.is_none_or(|(known, _)| known.name != node.name)
    };
    for node in plan.nodes.iter().filter(is_new) {
        let (name, address) = (node.name.clone(), node.address);
        for &(other, called, place) in all.iter().filter(|other| other.0 != address) {
            if *called == name {
                let one = address;
                return Err(ServerConflict::SameName { name, one, other });
            }
            if place.is_some_and(|(role, number)| number > 0 && role.node_name(number) == name) {
                let other = called.clone();
                return Err(ServerConflict::ShortName {
                    name,
                    address,
                    other,
                });
            }
        }
    }
    Ok(())
}

/// Returns the plan in which these servers still have their container nodes.
pub fn with_containers(plan: &Plan, addresses: &[Ipv4Addr]) -> Plan {
    let mut plan = plan.clone();
    if addresses.is_empty() {
        return plan;
    }
    let nodes = plan.nodes.iter_mut();
    for node in nodes.filter(|node| addresses.contains(&node.address)) {
        (node.install, node.name) = (Install::Container, node.role.node_name(node.number));
        (node.domain, node.uuid, node.mac) =
            identity::node(&plan.cluster, &node.name, &mut MacAddresses::default());
    }
    complete(&mut plan);
    plan
}

/// Returns the plan without the node on this server.
pub fn without_server(plan: &Plan, address: Ipv4Addr) -> Plan {
    let mut plan = plan.clone();
    plan.nodes.retain(|node| node.address != address);
    complete(&mut plan);
    plan
}
