//! The service with which `tuning: fastest` takes a dead API server out of the `kubernetes` Service.

use crate::config::Tuning;
use crate::plan::{NodePlan, NodeRole, Plan, PlannedFile};

const UNIT_PATH: &str = "/etc/systemd/system/regent-evict.service";
const SCRIPT_PATH: &str = "/etc/regent/evict-api-servers";

/// The unit's file, and its script.
pub const FILES: [&str; 2] = [UNIT_PATH, SCRIPT_PATH];

const SCRIPT: &str = include_str!("eviction/evict-api-servers.sh");

/// Returns the script and its unit, or nothing if the node does not run the service. Without peers, it exits at once.
pub(crate) fn files(plan: &Plan, node: &NodePlan) -> Vec<PlannedFile> {
    if plan.tuning != Tuning::Fastest || node.role != NodeRole::ControlPlane {
        return Vec::new();
    }
    let peers = plan.control_plane().filter(|peer| peer.name != node.name);
    let peers = peers.map(|peer| peer.address.to_string());
    let paths = ["manifests/kube-apiserver.yaml", "admin.conf"];
    let paths = paths.map(|path| format!("/etc/kubernetes/{path}"));
    let arguments = Vec::from_iter(paths.into_iter().chain(peers));
    let unit = format!(
        "[Unit]
Description=Takes dead API servers out of the kubernetes Service
After=network.target

[Service]
ExecStart=/bin/sh {SCRIPT_PATH} {}
# ping must end when its reader does.
IgnoreSIGPIPE=no
Restart=on-failure
RuntimeDirectory=regent-evict
SyslogIdentifier=regent-evict

[Install]
WantedBy=multi-user.target
",
        arguments.join(" ")
    );
    vec![
        PlannedFile::new(SCRIPT_PATH, SCRIPT.to_owned()),
        PlannedFile::new(UNIT_PATH, unit),
    ]
}

#[cfg(test)]
mod tests;
