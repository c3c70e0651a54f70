//! The service with which `tuning: fastest` keeps a busy node from delaying etcd's heartbeats.

use crate::config::Tuning;
use crate::plan::{NodePlan, Plan, PlannedFile};

/// The unit's file, and its script.
pub const FILES: [&str; 2] = [
    "/etc/systemd/system/regent-etcd-weight.service",
    "/etc/regent/raise-etcd-weight",
];

/// The script's text.
pub const SCRIPT: &str = include_str!("etcd_weight/raise-etcd-weight.sh");

/// Whether the node has an etcd member with the short timers.
pub fn is_needed(plan: &Plan, node: &NodePlan) -> bool {
    plan.tuning == Tuning::Fastest && node.has_member()
}

/// Returns the unit and its script.
pub(crate) fn files() -> [PlannedFile; 2] {
    let [unit_path, script_path] = FILES;
    let unit = format!(
        "[Unit]
Description=Gives etcd a higher CPU weight

[Service]
ExecStart=/bin/sh {script_path} always
Restart=on-failure

[Install]
WantedBy=multi-user.target
"
    );
    [
        PlannedFile::new(unit_path, unit),
        PlannedFile::new(script_path, SCRIPT.to_owned()),
    ]
}
