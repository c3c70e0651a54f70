//! Machines that exist and become nodes: how they are written, and the rules between them and the rest of the file.

mod machine;

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::str::FromStr;

use serde_json::json;

use super::diagnostic::{Mark, ValueError};
use super::layout::API_PORT;
use super::lists::san;
use super::reader::Positions;
use super::rule::{Rule, serde_as_spelt};
use super::types::{MAX_CONTROL_PLANE, MAX_WORKERS};
use super::{BalancerNodes, ClusterSpec, Connect, Endpoint};

pub(super) use machine::{MACHINE, adopted, machines};
pub use machine::{MachineAddress, MachineSpec};

/// What a cluster calls its control plane endpoint, written `HOST[:PORT]`: a name or an address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointName {
    /// As it stands in certificates.
    pub host: String,
    /// Where the load balancer listens.
    pub port: u16,
}

impl fmt::Display for EndpointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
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
            None => Err(ValueError::new(format!("`{text}` is no host with a port"))
                .hint("write it as kubeadm has it: `api.example.org:6443`")),
        }
    }
}

serde_as_spelt!(EndpointName, "a host with a port");

/// What the cluster calls a load balancer that is there already.
pub(super) fn endpoint_name() -> Rule<Option<EndpointName>> {
    let schema = json!({"type": "string", "examples": ["api.example.org:6443"]});
    Rule::scalar(schema, |scalar| scalar.text.parse().map(Some))
}

/// How many nodes a role has that is given machines: as many, else what there is by default. [`check`] refuses more than there may be.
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
            ValueError::new(format!("`{}` is no IPv4 address", scalar.text))
                .hint("such as `192.0.2.10`"),
        ),
    })
}

const CIDR: &str = "network.cidr";
const ENDPOINT: &str = "loadBalancer.address";
const EXTERNAL: &str = "loadBalancer.external";
const NAME: &str = "loadBalancer.name";

impl ClusterSpec {
    /// Whether the nodes are on machines that exist.
    pub fn on_machines(&self) -> bool {
        self.roles()
            .iter()
            .any(|(_, machines, _)| !machines.is_empty())
    }

    /// What runs the nodes.
    pub fn connect(&self) -> Connect {
        match self.on_machines() {
            true => Connect::Machines,
            false => self.hypervisor.connect.clone(),
        }
    }

    /// The roles that can be given machines: section, machines, and how many nodes there are.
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

/// Either every node is on a machine that exists or none, each on its own, and all in one network.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let roles = spec.roles();
    if roles
        .iter()
        .any(|(role, ..)| at.is_wrong(&format!("{role}.count")))
    {
        return Vec::new();
    }
    if !spec.on_machines() {
        return without(spec, at).into_iter().collect();
    }
    let balanced = spec.control_plane.endpoint == Endpoint::LoadBalancer;
    if let (true, Some(span), None) = (balanced, at.of(NAME), at.of(EXTERNAL)) {
        let error =
            ValueError::new("only a load balancer that is there already has a name of its own");
        return vec![
            error
                .hint(format!("take that out, or say where it is: `{EXTERNAL}`"))
                .at(span),
        ];
    }
    let both = own_beside_external(spec, at);
    if !both.is_empty() {
        return both;
    }
    let mut marks = settled(spec, at);
    for (role, machines, count) in roles {
        let most = match role {
            "controlPlane" => MAX_CONTROL_PLANE,
            "workers" => MAX_WORKERS,
            _ => u8::MAX,
        };
        if machines.len() > usize::from(most) {
            let message = format!(
                "{role} has {} machines, and at most {most} nodes",
                machines.len()
            );
            let span = named(at, role).unwrap_or_default();
            marks.push(ValueError::new(message).hint("name fewer").at(span));
        } else if machines.len() != usize::from(count) {
            marks.push(missing(at, role, machines.len(), count));
        }
    }
    marks.extend(places(spec, at));
    marks
}

/// What is only for machines, without any.
fn without(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let none = "no machine is named";
    let hint = "name them: `controlPlane: {machines: [root@192.0.2.11]}`, and so for every role";
    let span = match spec.hypervisor.connect {
        Connect::Machines => at.of("hypervisor.connect"),
        _ if !spec.ssh.is_empty() => at.of("ssh"),
        _ => [ENDPOINT, EXTERNAL, NAME].iter().find_map(|key| at.of(key)),
    };
    Some(ValueError::new(none).hint(hint).at(span?))
}

/// What is of load balancers that regent makes, or of a cluster that needs none, beside one that is there already.
fn own_beside_external(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let Some(external) = at.of(EXTERNAL) else {
        return Vec::new();
    };
    let own = ["on", "machines", "count", "address"].map(|key| format!("loadBalancer.{key}"));
    let needless =
        (spec.control_plane.endpoint == Endpoint::None).then(|| "controlPlane.endpoint".to_owned());
    let found = own.into_iter().chain(needless).filter_map(|key| {
        let error = ValueError::new(format!(
            "`{key}` does not go with a load balancer that is there already"
        ));
        Some(error.hint("take one of the two out").at(at.of(&key)?))
    });
    found
        .map(|mark| mark.related(external.clone(), "it is there already"))
        .collect()
}

/// What a machine that exists has already, or cannot have yet.
fn settled(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let sizes = ["controlPlane", "workers", "loadBalancer"].into_iter();
    let sizes = sizes.flat_map(|role| ["memory", "cpus"].map(|key| format!("{role}.{key}")));
    let hypervisor = ["driver", "connect"].map(|key| format!("hypervisor.{key}"));
    let given = sizes.chain(hypervisor).filter_map(|path| {
        let error = ValueError::new(format!("{path}: a machine that exists has its own"));
        Some(error.hint("take that out").at(at.of(&path)?))
    });
    let external = at.of("etcd.external.count").map(|span| {
        ValueError::new("on machines that exist etcd has no nodes of its own yet")
            .hint("take that out: every control-plane node then has a member")
            .at(span)
    });
    let network = at.of(CIDR).is_none().then(|| {
        let span = spec.roles().iter().find_map(|(role, machines, _)| {
            let span = named(at, role)?;
            (!machines.is_empty()).then_some(span)
        });
        let error = ValueError::new(format!("`{CIDR}` is missing: the network of the machines"));
        Some(error.hint("such as `network: {cidr: 192.0.2.0/24}`; they reach one another without a router").at(span?))
    });
    let labels = at.of("loadBalancer.machines.labels").map(|span| {
        let error = ValueError::new("a load balancer is no Node, and has no labels");
        error.hint("take them out").at(span)
    });
    given
        .chain(external)
        .chain(labels)
        .chain(network.flatten())
        .collect()
}

/// Where the machines of a role are named.
fn named(at: &Positions, role: &str) -> Option<Range<usize>> {
    ["machines", "adopted"]
        .iter()
        .find_map(|key| at.of(&format!("{role}.{key}")))
}

fn missing(at: &Positions, role: &str, machines: usize, count: u8) -> Mark {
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
    let message = format!("{role} has {count} nodes, and {machines} machines are named for them");
    let name = format!("name as many in `{role}: {{machines: […]}}`");
    let hint = match role {
        "loadBalancer" => format!("{name}, or have `loadBalancer: {{on: controlPlane}}`"),
        // It has one at least.
        "controlPlane" if machines == 0 => name,
        _ => format!("{name}, or write `count: {machines}` there"),
    };
    ValueError::new(message)
        .hint(hint)
        .at(span.unwrap_or_default())
}

/// Nodes of regent's own are called `m1`, `w1`, `lb1`, `e1` and so on.
fn taken_name(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let roles = [
        ("controlPlane", &spec.control_plane.adopted),
        ("workers", &spec.workers.adopted),
    ];
    let [(_, masters), (workers, others)] = roles;
    if let Some(name) = masters.keys().find(|name| others.contains_key(name)) {
        let error = ValueError::new(format!("two nodes have the name {name}"));
        let hint = "write each as `kubectl get nodes` has it";
        return Some(error.hint(hint).at(at.of(&format!("{workers}.adopted"))?));
    }
    roles.into_iter().find_map(|(role, adopted)| {
        let name = adopted.keys().find(|name| name.is_regents())?;
        let error = ValueError::new(format!("regent calls a node of its own {name}"));
        let hint =
            "a Node cannot be renamed: have it join anew under another host name, then adopt it";
        Some(error.hint(hint).at(at.of(&format!("{role}.adopted"))?))
    })
}

/// Every machine is one node, and in the network; so is the endpoint, which is nobody's own address.
fn places(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let mut marks = Vec::from_iter(taken_name(spec, at));
    let mut taken = BTreeSet::new();
    let cidr = spec.network.cidr;
    let known = at.of(CIDR).is_some() && !at.is_wrong(CIDR);
    for (role, machines, _) in spec.roles() {
        let Some(span) = named(at, role) else {
            continue;
        };
        for MachineSpec { address, .. } in machines {
            if !taken.insert(*address) {
                let error = ValueError::new(format!("{address} is named twice"));
                marks.push(error.hint("a machine is one node").at(span.clone()));
            } else if known && !cidr.contains(address) {
                let error = ValueError::new(format!("{address} is not in {CIDR} {cidr}"));
                marks.push(
                    error
                        .hint("all machines are in one network")
                        .at(span.clone()),
                );
            }
        }
    }
    if spec.control_plane.endpoint == Endpoint::None || at.is_wrong(ENDPOINT) {
        return marks;
    }
    if let (Some(external), Some(span)) = (spec.load_balancer.external, at.of(EXTERNAL)) {
        if taken.contains(&external) {
            let error = ValueError::new(format!("{external} is a machine's own address"));
            let hint = "clients need a load balancer that outlives each node";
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
        let none = "no control-plane node is regent's own, and so none is a load balancer";
        let hint = "name a machine for one: `controlPlane: {machines: [root@192.0.2.12]}`";
        marks.push(ValueError::new(none).hint(hint).at(span));
    }
    let (problem, hint, span) = match spec.load_balancer.address {
        None => (
            format!("`{ENDPOINT}` is missing: where the API servers are reached"),
            "a free address of the machines' network, which a load balancer takes",
            at.of(place).or_else(|| named(at, "controlPlane")),
        ),
        Some(address) if taken.contains(&address) => (
            format!("{address} is a machine's own address"),
            "take a free one of the same network: it moves between load balancers",
            at.of(ENDPOINT),
        ),
        Some(address) if known && !cidr.contains(&address) => (
            format!("{address} is not in {CIDR} {cidr}"),
            "take a free address of the machines' network",
            at.of(ENDPOINT),
        ),
        Some(address) if known && [cidr.network(), cidr.broadcast()].contains(&address) => (
            format!("{address} is no machine's in {CIDR} {cidr}, but the network's own"),
            "take a free address between the first and the last",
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
