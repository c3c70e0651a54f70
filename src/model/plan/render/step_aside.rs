//! The service with which a node that is half alive sends its clients away, and hands over etcd's leadership and the virtual IP.

use super::haproxy::PROBE_PORTS;
use crate::config::layout::TOOLS_FIRST_PATH;
use crate::plan::{NodePlan, NodeRole, Plan, PlannedFile};

const UNIT_PATH: &str = "/etc/systemd/system/regent-step-aside.service";
const SCRIPT_PATH: &str = "/etc/regent/step-aside";

/// The unit's file, and its script.
pub const FILES: [&str; 2] = [UNIT_PATH, SCRIPT_PATH];

/// keepalived gives up the virtual IP while this file has a 1.
pub(super) const YIELD_FILE: &str = "/run/regent-endpoint.yielded";

const SCRIPT: &str = include_str!("step_aside/step-aside.sh");

pub(crate) fn files(plan: &Plan, node: &NodePlan) -> [PlannedFile; 2] {
    let (own, port, slowdown) = (node.address, plan.layout.api_port, plan.slowdown);
    let pki = &plan.layout.certificates_dir;
    let role = match node.role {
        NodeRole::LoadBalancer => "balancer",
        _ if node.has_member() => "stacked",
        _ => "external",
    };
    let others = |nodes: &mut dyn Iterator<Item = &NodePlan>| {
        let others = nodes.filter(|other| other.name != node.name);
        Vec::from_iter(others.map(|other| other.address.to_string())).join(" ")
    };
    let masters = others(&mut plan.control_plane());
    let balancers = others(&mut plan.load_balancers().filter(|_| node.balances()));
    let unit = format!(
        "[Unit]
Description=Sends the Kubernetes API's clients away while this node is half alive
After=network.target

[Service]
Environment=PATH={TOOLS_FIRST_PATH}
ExecStart=/bin/sh {SCRIPT_PATH} {own} {port} {PROBE_PORTS} {pki} {YIELD_FILE} {role} '{masters}' '{balancers}' {slowdown}
ExecStopPost=-/bin/sh -c '[ ! -e {YIELD_FILE} ] || echo 0 >{YIELD_FILE}; nft delete table ip regent-step-aside'
# curl must end when its reader does.
IgnoreSIGPIPE=no
Restart=always
RestartSec=1
RuntimeDirectory=regent-step-aside
OOMScoreAdjust=-999
SyslogIdentifier=regent-step-aside

[Install]
WantedBy=multi-user.target
"
    );
    [
        PlannedFile::new(UNIT_PATH, unit),
        PlannedFile::new(SCRIPT_PATH, SCRIPT.to_owned()),
    ]
}

#[cfg(test)]
mod tests;
