//! Checks what a plan's virtual machines need from this host.

use std::fs;

use regent_model::plan::Plan;
use serde::Deserialize;

use super::{Finding, finding, fine, for_machines, missing};
use crate::provider::Capabilities;

/// Where libvirt looks for descriptions of QEMU's helpers (`docs/interop/vhost-user.json` in QEMU).
const DIRECTORIES: [&str; 2] = ["/etc/qemu/vhost-user", "/usr/share/qemu/vhost-user"];

#[derive(Deserialize)]
struct Helper {
    #[serde(rename = "type")]
    kind: String,
    binary: String,
}

/// Finds nothing for a plan without virtual machines on this host.
pub fn for_planned_machines(plan: &Plan) -> Vec<Finding> {
    let capabilities = Capabilities::of(plan);
    if !capabilities.own_kernel || capabilities.existing_servers || plan.connect.remote().is_some()
    {
        return Vec::new();
    }
    let has_mounts = plan.nodes.iter().any(|node| !node.mounts.is_empty());
    let mut findings = for_machines();
    findings.extend(has_mounts.then(virtiofsd));
    findings
}

fn virtiofsd() -> Finding {
    let files = DIRECTORIES
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    let mut helpers = files
        .filter_map(|file| serde_json::from_slice::<Helper>(&fs::read(file.path()).ok()?).ok());
    let state = match helpers.find(|helper| helper.kind == "fs") {
        Some(helper) => fine(helper.binary),
        None => missing(
            "virtiofsd is not installed; `mounts` needs it on virtual machines",
            "apt-get install virtiofsd",
        ),
    };
    finding("virtiofsd", state)
}

#[cfg(test)]
mod tests {
    use regent_model::config::Driver;
    use regent_model::fixture::planned;
    use regent_model::plan::Mount;

    use super::*;

    #[test]
    fn only_machines_with_mounts_need_virtiofsd() {
        let needs = |plan: &Plan| {
            let findings = for_planned_machines(plan);
            ["qemu-img", "virtiofsd"].map(|name| findings.iter().any(|it| it.subject == name))
        };
        let mut plan = planned(|_| {});
        plan.driver = Driver::Qemu;
        assert_eq!(needs(&plan), [true, false]);
        plan.nodes[1].mounts.push(Mount {
            host_path: "/srv".into(),
            node_path: "/srv".into(),
            read_only: false,
        });
        assert_eq!(needs(&plan), [true, true]);
        plan.driver = Driver::Lxc;
        assert_eq!(needs(&plan), [false, false]);
    }
}
