//! The keys that choose between host nodes and container nodes, and that name host nodes.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::rule::{Rule, Spelling as _, optional};
use super::{Architecture, ClusterSpec, Install, MachineSpec};
use crate::name::NodeName;

impl ClusterSpec {
    /// Returns how the control-plane node or worker on this server is installed.
    pub(crate) fn install_of(&self, machine: &MachineSpec) -> Install {
        machine.install.unwrap_or(self.install)
    }

    /// Returns the servers whose host nodes get their names from the record or from the server.
    pub fn unnamed_hosts(&self) -> BTreeSet<Ipv4Addr> {
        let machines = self.control_plane.machines.iter();
        let machines = machines.chain(&self.workers.machines);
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
    if !spec.on_machines() && !spec.install.is_container() && !at.is_wrong("controlPlane.count") {
        let problem = "host nodes need servers, but the file lists no machines";
        let hint = "remove this line for a lab, or list them, such as `controlPlane: {machines: [root@192.0.2.11]}`";
        refuse("install", problem.to_owned(), hint);
    }
    let is_container = "a dedicated load balancer is always a container";
    let is_installed = "an adopted node is already installed and named";
    for (list, why) in [
        ("loadBalancer.machines", is_container),
        ("controlPlane.adopted", is_installed),
        ("workers.adopted", is_installed),
    ] {
        for key in ["install", "name"] {
            let problem = format!("`{key}` does not apply here: {why}");
            refuse(&format!("{list}.{key}"), problem, "remove it");
        }
    }
    let (control_plane, workers) = (&spec.control_plane, &spec.workers);
    let adopted = control_plane.adopted.keys().chain(workers.adopted.keys());
    let mut names: BTreeSet<_> = adopted.collect();
    for (list, machines) in [
        ("controlPlane.machines", &control_plane.machines),
        ("workers.machines", &workers.machines),
    ] {
        for machine in machines {
            let (Some(name), address) = (&machine.name, machine.address) else {
                continue;
            };
            if spec.install_of(machine).is_container() && !at.is_wrong("install") {
                let problem = format!("{address} has a `name`, but only host nodes can be named");
                refuse(list, problem, "remove the name, or set `install: host`");
            } else if !names.insert(name) {
                let problem = format!("two nodes have the name {name}");
                refuse(list, problem, &format!("give {address} another name"));
            }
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
