//! Checks that the host of a lab's nodes has what they need, before an image is built.

use regent_infra::host_checks::{self, Finding, State};
use regent_infra::provider::{Capabilities, examine_host};
use regent_model::config::Connect;
use regent_model::plan::Plan;

use super::{Up, UpError};
use crate::{CommandError, NOTHING_CHANGED};

/// The part of the host's setup that is incomplete.
#[derive(Debug, Clone, Copy)]
pub enum HostSetup {
    /// The programs that every lab needs.
    Labs,
    /// QEMU, which is not installed by default.
    VirtualMachines,
    /// A state directory that can hold overlay mounts.
    StateDirectory,
}

pub(super) fn keeps_mounts(up: &Up) -> Result<(), CommandError> {
    require(mount_in_a_lab(up), HostSetup::StateDirectory)
}

pub(super) fn supports_overlays(up: &Up) -> Result<(), CommandError> {
    let is_needed = up.is_new && has_local_disks(&up.plan);
    let finding = is_needed.then(|| host_checks::overlay(&up.session.state));
    require(finding, HostSetup::StateDirectory)
}

/// Makes sure that container nodes can have Services. That may load a kernel module, so a dry run leaves it out.
pub(super) fn supports_services(up: &Up) -> Result<(), CommandError> {
    let is_needed = !up.dry_run && Capabilities::of(&up.plan).local_containers;
    let finding = is_needed.then(|| host_checks::for_services(true));
    require(finding, HostSetup::Labs)
}

/// Reports a mounted directory that `regent down` would delete with its lab.
fn mount_in_a_lab(Up { paths, plan, .. }: &Up) -> Option<Finding> {
    let labs = paths.root().parent()?.canonicalize_utf8().ok()?;
    let mut mounts = plan.nodes.iter().flat_map(|node| &node.mounts);
    let path = &mounts.find(|it| it.host_path.starts_with(&labs))?.host_path;
    let what = format!("cannot mount {path}: regent deletes the directories in {labs}");
    let state = host_checks::missing(what, "move the directory elsewhere");
    Some(host_checks::finding("mounts", state))
}

/// Whether the nodes' disks are overlays in the state directory.
fn has_local_disks(plan: &Plan) -> bool {
    Capabilities::of(plan).local_containers
}

pub(super) fn has_programs(Up { session, plan, .. }: &Up) -> Result<(), CommandError> {
    if Capabilities::of(plan).existing_servers {
        // `servers::check_new` has checked them.
        return Ok(());
    }
    if let Some(uri) = plan.connect.remote().cloned() {
        session.blocking(NOTHING_CHANGED, move || examine_host(&uri))??;
        return Ok(());
    }
    if plan.connect == Connect::Private {
        require(host_checks::for_labs(), HostSetup::Labs)?;
    }
    if plan.network.egress {
        require([host_checks::for_egress(true)], HostSetup::Labs)?;
    }
    let findings = host_checks::for_planned_machines(plan);
    require(findings, HostSetup::VirtualMachines)
}

/// Fails at the first finding that reports something missing.
fn require(
    findings: impl IntoIterator<Item = Finding>,
    setup: HostSetup,
) -> Result<(), CommandError> {
    for finding in findings {
        if let State::Missing { what, remedy } = finding.state {
            return Err(CommandError::Up(UpError::Host {
                what,
                remedy,
                setup,
            }));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    /// regent itself may run in a container, whose file system cannot hold an overlay.
    #[test]
    fn nodes_on_servers_need_no_local_disks() {
        let mut plan = planned(|_| {});
        assert!(has_local_disks(&plan));
        plan.connect = Connect::Machines;
        assert!(!has_local_disks(&plan));
    }
}
