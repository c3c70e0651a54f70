//! The clocks of a virtual machine whose time is slowed (`hypervisor.slowdown`).

use crate::plan::NodePlan;

/// The unit that keeps the node's date right, and its path.
pub const UNIT: &str = "regent-clock.service";
pub(crate) const PATH: &str = "/etc/systemd/system/regent-clock.service";

/// The unit's text.
pub(crate) const SERVICE: &str = include_str!("regent-clock.service");

/// A typical frequency of a host's time stamp counter. With another one, the guests' slowdown differs in proportion.
const HOST_TSC_KHZ: u32 = 2_500_000;

/// Returns the kernel arguments that make an emulated guest's clocks and timers run `slowdown` times slower.
///
/// The guest counts the host's time stamp counter, and is told that it ticks that much faster. The kernel calibrates
/// its APIC timer against real time, so a one-shot timer would fire early, again and again. A periodic tick avoids that.
pub(crate) fn kernel_arguments(slowdown: u8) -> String {
    let khz = HOST_TSC_KHZ * u32::from(slowdown);
    format!("tsc_early_khz={khz} highres=off nohz=off")
}

/// Whether the node has the unit.
pub fn runs_on(node: &NodePlan) -> bool {
    node.has_file(PATH)
}
