//! The service with which a control-plane node renews its certificates while nobody runs regent (ADR 70).

use crate::config::layout::TOOLS_FIRST_PATH;
use crate::plan::{NodePlan, NodeRole, Plan, PlannedFile};

/// The service's name, and that of its directory in `/run`.
pub const UNIT: &str = "regent-renewal";

/// The paths of its unit, of its script, and of [`RENEWER`].
pub const FILES: [&str; 3] = [
    "/etc/systemd/system/regent-renewal.service",
    "/etc/regent/renew-in-time",
    "/etc/regent/certificates",
];

/// The script that renews a node's certificates at once.
pub const RENEWER: &str = include_str!("renewal/certificates.sh");

/// Whether a node renews its certificates. An adopted one does so only if `cluster.yaml` asks for it.
pub(crate) fn runs_on(plan: &Plan, node: &NodePlan) -> bool {
    let by_default = node.kind().is_installed_by_regent();
    node.role == NodeRole::ControlPlane && plan.renews_certificates.unwrap_or(by_default)
}

pub(crate) fn files(plan: &Plan, node: &NodePlan) -> [PlannedFile; 3] {
    let [unit_path, script, renewer] = FILES;
    let (own, pki) = (plan.api_server(node), &plan.layout.certificates_dir);
    let others = plan.control_plane().filter(|other| other.name != node.name);
    let others: String = others
        .map(|other| format!(" {}", plan.api_server(other)))
        .collect();
    let unit = format!(
        "[Unit]
Description=Renews the control plane's certificates before they expire
Before=kubelet.service

[Service]
Environment=PATH={TOOLS_FIRST_PATH} REGENT_PKI={pki} HOME=/root
UnsetEnvironment=http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
ExecStart=/bin/sh {script} {renewer} {own}{others}
Restart=always
RestartSec=10
RuntimeDirectory={UNIT}
SyslogIdentifier={UNIT}
Nice=10

[Install]
WantedBy=multi-user.target
"
    );
    [
        PlannedFile::new(unit_path, unit),
        PlannedFile::new(script, include_str!("renewal/renew-in-time.sh").to_owned()),
        PlannedFile::new(renewer, RENEWER.to_owned()),
    ]
}

#[cfg(test)]
mod tests;
