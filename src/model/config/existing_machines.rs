//! Existing servers in `cluster.yaml`, and the rules between them and the other keys.

mod machine;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::str::FromStr;

use serde_json::json;

use super::diagnostic::{Mark, ValueError};
use super::layout::API_PORT;
use super::lists::san;
use super::reader::Positions;
use super::rule::{Rule, serde_as_text};
use super::types::{MAX_CONTROL_PLANE, MAX_WORKERS};
use super::{BalancerNodes, ClusterSpec, Connect, Endpoint};

pub(super) use machine::{MACHINE, adopted, machines};
pub use machine::{MachineAddress, MachineSpec};

/// The name of the control plane endpoint: `HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{host}:{port}")]
pub struct EndpointName {
    /// The host name or address, as it appears in certificates.
    pub host: String,
    /// The load balancer's port.
    pub port: u16,
}

impl FromStr for EndpointName {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let (host, port) = match text.split_once(':') {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)),
            None => (text, Some(API_PORT)),
        };
        let is_name = san(host).is_ok() && !host.starts_with('*');
        match port.filter(|_| is_name) {
            Some(port) => Ok(Self {
                host: host.to_owned(),
                port,
            }),
            None => Err(ValueError::new(format!("`{text}` is not a valid `HOST[:PORT]`"))
                .hint("use the value of kubeadm's `controlPlaneEndpoint`, such as `api.example.org:6443`")),
        }
    }
}

serde_as_text!(EndpointName, "a host with a port");

/// Returns a role's node count: the number of its machines, or `default` if it has none. [`check`] enforces the
/// maximum.
pub(super) fn counted(machines: usize, default: u8) -> u8 {
    match machines {
        0 => default,
        count => u8::try_from(count).unwrap_or(u8::MAX),
    }
}

/// An address.
pub(super) fn address<T: From<Ipv4Addr>>() -> Rule<T> {
    let schema = json!({"type": "string", "format": "ipv4", "examples": ["192.0.2.10"]});
    Rule::scalar(schema, |scalar| match scalar.text.parse() {
        Ok(address) => Ok(T::from(address)),
        Err(_) => Err(
            ValueError::new(format!("`{}` is not an IPv4 address", scalar.text))
                .hint("such as `192.0.2.10`"),
        ),
    })
}

const CIDR: &str = "network.cidr";
const ENDPOINT: &str = "loadBalancer.address";
const EXTERNAL: &str = "loadBalancer.external";
const NAME: &str = "loadBalancer.name";

impl ClusterSpec {
    /// Whether the nodes run on existing servers.
    pub fn on_machines(&self) -> bool {
        self.roles()
            .iter()
            .any(|(_, machines, _)| !machines.is_empty())
    }

    /// Returns the provider of the nodes: servers or a libvirt daemon.
    pub fn connect(&self) -> Connect {
        match self.on_machines() {
            true => Connect::Machines,
            false => self.hypervisor.connect.clone(),
        }
    }

    /// Returns the addresses of all servers.
    pub(super) fn server_addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        let machines = self.roles().into_iter().flat_map(|(_, all, _)| all);
        machines.map(|machine| machine.address)
    }

    /// Returns why a server must be in `network.cidr`, if it must.
    fn needs_segment(&self, machine: &MachineSpec) -> Option<&'static str> {
        let balancers = match self.load_balancer.on {
            BalancerNodes::Own => &self.load_balancer.machines,
            BalancerNodes::ControlPlane => &self.control_plane.machines,
        };
        if balancers.iter().any(|it| it.address == machine.address) {
            Some(
                "regent's virtual IP moves between its load balancers by ARP, so they must be in one subnet; `loadBalancer.external` works across subnets",
            )
        } else if self.network.cni.is_bridge() {
            Some(
                "`cni: bridge` routes pods within one subnet; `cni: flannel` or the cluster's own CNI plugin works across subnets",
            )
        } else {
            None
        }
    }

    /// Returns the section name, machines and node count of each role that can run on servers.
    fn roles(&self) -> [(&'static str, Vec<&MachineSpec>, u8); 3] {
        let (balancer, control_plane, workers) =
            (&self.load_balancer, &self.control_plane, &self.workers);
        [
            (
                "loadBalancer",
                balancer.machines.iter().collect(),
                self.load_balancer_nodes(),
            ),
            (
                "controlPlane",
                control_plane
                    .adopted
                    .values()
                    .chain(&control_plane.machines)
                    .collect(),
                control_plane.count,
            ),
            (
                "workers",
                workers.adopted.values().chain(&workers.machines).collect(),
                workers.count,
            ),
        ]
    }
}

/// Checks that either all nodes or none are on servers, with one node per server.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let roles = spec.roles();
    if roles
        .iter()
        .any(|(role, ..)| at.is_wrong(&format!("{role}.count")))
    {
        return Vec::new();
    }
    if !spec.on_machines() {
        return server_keys_without_servers(spec, at).into_iter().collect();
    }
    let balanced = spec.control_plane.endpoint == Endpoint::LoadBalancer;
    if let (true, Some(span), None) = (balanced, at.of(NAME), at.of(EXTERNAL)) {
        let error = ValueError::new("`loadBalancer.name` requires an external load balancer");
        return vec![
            error
                .hint(format!(
                    "remove it, or set `{EXTERNAL}` to the load balancer's address"
                ))
                .at(span),
        ];
    }
    let both = external_conflicts(spec, at);
    if !both.is_empty() {
        return both;
    }
    let mut marks = inapplicable_keys(spec, at);
    for (role, machines, count) in roles {
        let most = match role {
            "controlPlane" => MAX_CONTROL_PLANE,
            "workers" => MAX_WORKERS,
            _ => u8::MAX,
        };
        if machines.len() > usize::from(most) {
            let message = format!(
                "{role} lists {} machines, but the maximum is {most}",
                machines.len()
            );
            let span = named(at, role).unwrap_or_default();
            marks.push(
                ValueError::new(message)
                    .hint("remove some machines")
                    .at(span),
            );
        } else if machines.len() != usize::from(count) {
            marks.push(count_mismatch(at, role, machines.len(), count));
        }
    }
    marks.extend(check_addresses(spec, at));
    marks
}

/// Refuses keys that apply only to servers in a file that lists none.
fn server_keys_without_servers(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let none = "this key applies only to servers, but the file lists no machines";
    let hint = "list them for every role, such as `controlPlane: {machines: [root@192.0.2.11]}`";
    let span = match spec.hypervisor.connect {
        Connect::Machines => at.of("hypervisor.connect"),
        _ if !spec.ssh.is_empty() => at.of("ssh"),
        _ => [ENDPOINT, EXTERNAL, NAME].iter().find_map(|key| at.of(key)),
    };
    Some(ValueError::new(none).hint(hint).at(span?))
}

/// Refuses keys that conflict with `loadBalancer.external`.
fn external_conflicts(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let Some(external) = at.of(EXTERNAL) else {
        return Vec::new();
    };
    let own = ["on", "machines", "count", "address"].map(|key| format!("loadBalancer.{key}"));
    let needless =
        (spec.control_plane.endpoint == Endpoint::None).then(|| "controlPlane.endpoint".to_owned());
    let found = own.into_iter().chain(needless).filter_map(|key| {
        let error = ValueError::new(format!("`{key}` conflicts with an external load balancer"));
        Some(error.hint("remove one of the two").at(at.of(&key)?))
    });
    found
        .map(|mark| mark.related(external.clone(), "the external load balancer"))
        .collect()
}

/// Refuses keys that do not apply to servers, and requires `network.cidr` where something needs one subnet.
fn inapplicable_keys(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let sizes = ["controlPlane", "workers", "loadBalancer"].into_iter();
    let sizes = sizes.flat_map(|role| ["memory", "cpus"].map(|key| format!("{role}.{key}")));
    let hypervisor = ["driver", "connect"].map(|key| format!("hypervisor.{key}"));
    let given = sizes.chain(hypervisor).filter_map(|path| {
        let error = ValueError::new(format!(
            "{path}: this key does not apply to existing servers"
        ));
        Some(error.hint("remove it").at(at.of(&path)?))
    });
    let external = at.of("etcd.external.count").map(|span| {
        ValueError::new("dedicated etcd nodes are not supported on servers yet")
            .hint("remove it to run stacked etcd on the control-plane nodes")
            .at(span)
    });
    let mut machines = spec.roles().into_iter().flat_map(|(_, all, _)| all);
    let needs_network =
        spec.addons.load_balancer || machines.any(|it| spec.needs_segment(it).is_some());
    let network = (needs_network && at.of(CIDR).is_none()).then(|| {
        let span = spec.roles().iter().find_map(|(role, machines, _)| {
            let span = named(at, role)?;
            (!machines.is_empty()).then_some(span)
        });
        let error = ValueError::new(format!("`{CIDR}` is missing: set it to the servers' network"));
        Some(error.hint("such as `network: {cidr: 192.0.2.0/24}`; regent's virtual IP, `cni: bridge` and `addons.loadBalancer` need one subnet").at(span?))
    });
    let labels = at.of("loadBalancer.machines.labels").map(|span| {
        let error =
            ValueError::new("a load balancer is not a Kubernetes Node, so it cannot have labels");
        error.hint("remove the labels").at(span)
    });
    given
        .chain(external)
        .chain(labels)
        .chain(network.flatten())
        .collect()
}

/// Returns the position of a role's machines.
fn named(at: &Positions, role: &str) -> Option<Range<usize>> {
    ["machines", "adopted"]
        .iter()
        .find_map(|key| at.of(&format!("{role}.{key}")))
}

fn count_mismatch(at: &Positions, role: &str, machines: usize, count: u8) -> Mark {
    let places = [
        format!("{role}.machines"),
        format!("{role}.count"),
        "controlPlane.machines".to_owned(),
        "controlPlane.adopted".to_owned(),
        "workers.machines".to_owned(),
        "workers.adopted".to_owned(),
        "loadBalancer.machines".to_owned(),
    ];
    let span = places.iter().find_map(|path| at.of(path));
    let nodes = if count == 1 { "node" } else { "nodes" };
    let listed = if machines == 1 { "machine" } else { "machines" };
    let default = match at.of(&format!("{role}.count")) {
        Some(_) => "",
        None => " by default",
    };
    let message = format!("{role} has {count} {nodes}{default}, but lists {machines} {listed}");
    let name = format!("list one machine per node in `{role}: {{machines: […]}}`");
    let hint = match role {
        "loadBalancer" => format!("{name}, or write `loadBalancer: {{on: controlPlane}}`"),
        // The control plane needs at least one node.
        "controlPlane" if machines == 0 => name,
        _ => format!("{name}, or write `count: {machines}` there"),
    };
    ValueError::new(message)
        .hint(hint)
        .at(span.unwrap_or_default())
}

/// Refuses a control-plane node and a worker of the same name.
fn duplicate_name(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let mut servers = spec.control_plane.adopted.keys();
    let name = servers.find(|name| spec.workers.adopted.contains_key(name))?;
    let error = ValueError::new(format!("two nodes have the name {name}"));
    let hint = "use the names that `kubectl get nodes` shows";
    Some(error.hint(hint).at(at.of("workers.adopted")?))
}

/// Checks that all addresses are distinct, including the endpoint's, and in the network if they must be.
fn check_addresses(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let mut marks = Vec::from_iter(duplicate_name(spec, at));
    let mut taken = BTreeSet::new();
    let cidr = spec.network.cidr;
    let known = at.of(CIDR).is_some() && !at.is_wrong(CIDR);
    for (role, machines, _) in spec.roles() {
        let Some(span) = named(at, role) else {
            continue;
        };
        for machine in machines {
            let address = &machine.address;
            if !taken.insert(*address) {
                let error = ValueError::new(format!("{address} is listed twice"));
                marks.push(
                    error
                        .hint("each server can run only one node")
                        .at(span.clone()),
                );
            } else if let Some(why) = spec.needs_segment(machine)
                && known
                && !cidr.contains(address)
            {
                let error = ValueError::new(format!("{address} is not in {CIDR} {cidr}"));
                marks.push(error.hint(why).at(span.clone()));
            }
        }
    }
    if spec.control_plane.endpoint == Endpoint::None || at.is_wrong(ENDPOINT) {
        return marks;
    }
    if let (Some(external), Some(span)) = (spec.load_balancer.external, at.of(EXTERNAL)) {
        if taken.contains(&external) {
            let error = ValueError::new(format!("{external} is the address of a node"));
            let hint = "use the address of a load balancer that survives the loss of any node";
            marks.push(error.hint(hint).at(span));
        }
        return marks;
    }
    let place = match spec.load_balancer.on {
        BalancerNodes::ControlPlane => "loadBalancer.on",
        BalancerNodes::Own => "loadBalancer.machines",
    };
    if let (BalancerNodes::ControlPlane, true, Some(span)) = (
        spec.load_balancer.on,
        spec.control_plane.machines.is_empty(),
        at.of(place),
    ) {
        let none = "all control-plane nodes are adopted, and regent runs no load balancer on adopted nodes";
        let hint = "add a server for a new control-plane node: `controlPlane: {machines: [root@192.0.2.12]}`";
        marks.push(ValueError::new(none).hint(hint).at(span));
    }
    let (problem, hint, span) = match spec.load_balancer.address {
        None => (
            format!("`{ENDPOINT}` is missing: the control plane endpoint needs a virtual IP"),
            "set it to an unused address in the servers' network",
            at.of(place).or_else(|| named(at, "controlPlane")),
        ),
        Some(address) if taken.contains(&address) => (
            format!("{address} is the address of a node"),
            "use an unused address in the same network: the virtual IP moves between load balancers",
            at.of(ENDPOINT),
        ),
        Some(address) if known && !cidr.contains(&address) => (
            format!("{address} is not in {CIDR} {cidr}"),
            "use an unused address in the servers' network",
            at.of(ENDPOINT),
        ),
        Some(address) if known && [cidr.network(), cidr.broadcast()].contains(&address) => (
            format!("{address} is the network or broadcast address of {CIDR} {cidr}"),
            "use an unused address between the first and the last",
            at.of(ENDPOINT),
        ),
        Some(_) => return marks,
    };
    let error = ValueError::new(problem).hint(hint);
    marks.extend(span.map(|span| error.at(span)));
    marks
}

#[cfg(test)]
mod tests;
