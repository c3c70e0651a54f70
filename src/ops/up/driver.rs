//! The driver of a new lab whose file says `driver: auto`.

use regent_infra::provider::Capabilities;
use regent_model::config::{Driver, DriverDecision, Machine, Memory};
use regent_model::plan::Plan;

use crate::cluster_file::ClusterFile;
use crate::{CommandError, Session};

/// Reads the file, and chooses containers if virtual machines would not fit. A twin keeps its cluster's driver.
pub(super) fn read_file(session: &Session, machine: &Machine) -> Result<ClusterFile, CommandError> {
    let file = session.read_file(machine)?;
    match containers_instead(&file.plan, machine).filter(|_| !session.twin) {
        Some(decision) => Ok(ClusterFile::read(&session.file, machine, |_| Ok(decision))?),
        None => Ok(file),
    }
}

/// A virtual machine's page cache grows to fill its memory, which the host cannot take back. A container uses only what
/// it needs.
fn containers_instead(plan: &Plan, machine: &Machine) -> Option<DriverDecision> {
    let available = Memory(machine.available_memory?);
    let needed = Memory(plan.nodes.iter().map(|node| node.memory.0).sum());
    (Capabilities::of(plan).own_kernel && needed > available).then(|| DriverDecision {
        driver: Driver::Lxc,
        reason: format!(
            "KVM works, but virtual machines would need {} of memory and {} are available; `driver: qemu` uses them anyway",
            needed.rounded(),
            available.rounded()
        ),
    })
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn virtual_machines_that_do_not_fit_become_containers() {
        let mut plan = planned(|spec| {
            spec.control_plane.memory = Memory::gib(2);
            spec.workers.memory = Memory::gib(1);
            spec.load_balancer.memory = Memory::mib(512);
        });
        let with = |mib| Machine {
            available_memory: Some(Memory::mib(mib).0),
        };
        assert!(containers_instead(&plan, &with(4096)).is_none());
        plan.driver = Driver::Qemu;
        assert!(containers_instead(&plan, &with(8704)).is_none());
        assert!(containers_instead(&plan, &Machine::default()).is_none());
        let decision = containers_instead(&plan, &with(8192)).unwrap();
        assert_eq!(decision.driver, Driver::Lxc);
        let reason = decision.reason;
        assert!(reason.contains("8.5 GiB of memory and 8.0 GiB"), "{reason}");
    }
}
