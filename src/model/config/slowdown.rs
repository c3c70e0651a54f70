//! The rule for `hypervisor.slowdown`.

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::{ClusterSpec, Driver, DriverChoice};

/// The largest factor. Joins must begin within the two real hours for which kubeadm keeps uploaded certificates.
pub(super) const MAX: u8 = 30;

/// Whether the value is the default, with which nodes run in real time.
pub(crate) fn is_real_time(slowdown: &u8) -> bool {
    *slowdown == 1
}

/// Refuses a slowdown unless the nodes are virtual machines: containers and servers have no clock of their own.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let hypervisor = &spec.hypervisor;
    let is_qemu = hypervisor.driver == DriverChoice::Fixed(Driver::Qemu)
        || hypervisor.connect.driver() == Some(Driver::Qemu);
    if is_real_time(&hypervisor.slowdown) || is_qemu || at.is_wrong("hypervisor.driver") {
        return None;
    }
    let error = ValueError::new("hypervisor.slowdown works only with virtual machines");
    let hint = "write `driver: qemu`, or remove `slowdown`";
    Some(error.hint(hint).at(at.of("hypervisor.slowdown")?))
}
