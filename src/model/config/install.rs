//! The keys that convert container nodes to host nodes, and that name host nodes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::rule::{Rule, Spelling as _, optional};
use super::{Architecture, ClusterSpec, Install, MachineSpec};
use crate::name::NodeName;

impl ClusterSpec {
    /// Returns how the node on this server is installed.
    pub(crate) fn install_of(&self, machine: &MachineSpec) -> Install {
        self.given_install(machine).unwrap_or(Install::Host)
    }

    /// The top-level key leaves load balancers out: files have it beside load balancers that are containers.
    fn given_install(&self, machine: &MachineSpec) -> Option<Install> {
        let is_balancer = self.load_balancer.machines.contains(machine);
        machine.install.or(self.install.filter(|_| !is_balancer))
    }

    /// Leaves these servers their container nodes, unless the file says how they are installed.
    pub(super) fn keep_containers(&mut self, containers: &BTreeSet<Ipv4Addr>) {
        let kept = self
            .own_machines()
            .filter(|machine| self.given_install(machine).is_none());
        let kept = &kept.map(|machine| machine.address).collect::<BTreeSet<_>>() & containers;
        let lists = [
            &mut self.load_balancer.machines,
            &mut self.control_plane.machines,
            &mut self.workers.machines,
        ];
        for machine in lists.into_iter().flatten() {
            if kept.contains(&machine.address) {
                machine.install = Some(Install::Container);
            }
        }
    }

    /// Returns the servers that are not adopted, each with the key that lists it.
    fn listed_machines(&self) -> impl Iterator<Item = (&'static str, &MachineSpec)> {
        let lists = [
            ("loadBalancer.machines", &self.load_balancer.machines),
            ("controlPlane.machines", &self.control_plane.machines),
            ("workers.machines", &self.workers.machines),
        ];
        let lists = lists.into_iter();
        lists.flat_map(|(key, machines)| machines.iter().map(move |machine| (key, machine)))
    }

    fn own_machines(&self) -> impl Iterator<Item = &MachineSpec> {
        self.listed_machines().map(|(_, machine)| machine)
    }

    /// Returns the servers whose host nodes get their names from the record or from the server.
    pub fn unnamed_hosts(&self) -> BTreeSet<Ipv4Addr> {
        let machines = self.own_machines();
        let unnamed =
            machines.filter(|it| it.name.is_none() && !self.install_of(it).is_container());
        unnamed.map(|machine| machine.address).collect()
    }
}

/// Refuses `install` and `name` where they would have no effect, and two nodes with one name.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let mut marks = Vec::new();
    let mut refuse = |path: &str, problem: String, hint: &str| {
        let error = ValueError::new(problem).hint(hint);
        marks.extend(at.of(path).map(|span| error.at(span)));
    };
    if !spec.on_machines()
        && spec.install == Some(Install::Host)
        && !at.is_wrong("controlPlane.count")
    {
        let problem = "host nodes need servers, but the file lists no machines";
        let hint = "remove this line for a lab, or list them, such as `controlPlane: {machines: [root@192.0.2.11]}`";
        refuse("install", problem.to_owned(), hint);
    }
    for list in ["controlPlane.adopted", "workers.adopted"] {
        for key in ["install", "name"] {
            let problem = format!(
                "`{key}` does not apply here: an adopted node is already installed and named"
            );
            refuse(&format!("{list}.{key}"), problem, "remove it");
        }
    }
    let (control_plane, workers) = (&spec.control_plane, &spec.workers);
    let adopted = control_plane.adopted.keys().chain(workers.adopted.keys());
    let mut names: BTreeSet<_> = adopted.collect();
    for (list, machine) in spec.listed_machines() {
        let (Some(name), address) = (&machine.name, machine.address) else {
            continue;
        };
        if spec.install_of(machine).is_container() && !at.is_wrong("install") {
            let problem = format!("{address} has a `name`, but only host nodes can be named");
            refuse(
                list,
                problem,
                "remove the name, or convert the node with `install: host` in its entry",
            );
        } else if !names.insert(name) {
            let problem = format!("two nodes have the name {name}");
            refuse(list, problem, &format!("give {address} another name"));
        }
    }
    marks
}

/// A machine's `architecture`. It also accepts the names that `uname -m` prints.
pub(super) fn architecture() -> Rule<Architecture> {
    Rule::scalar(Architecture::schema(), |scalar| {
        Architecture::from_uname(scalar.text).map_or_else(|| scalar.text.parse(), Ok)
    })
}

/// A machine's `name`. Like the kubelet, it accepts a host name with capital letters.
pub(super) fn node_name() -> Rule<Option<NodeName>> {
    optional("server1", |text| {
        NodeName::of_host(text).map_err(|error| ValueError::new(error.to_string()))
    })
}
