//! The faults that a provider injects from outside the node. Each provider implements them, and reports their strength.

use regent_model::config::Driver;

use crate::fault::definition::{About, Effect, ServerImpact};
use crate::provider::Fault;

const ALL_DRIVERS: &[Driver] = &[Driver::Lxc, Driver::Qemu];

pub(super) struct OutsideFault {
    pub(super) about: About,
    /// Follows the node's name to describe it after the injection. Evidence stores this text.
    pub(super) result: &'static str,
    /// The drivers with which the node's peers get no FIN or RST.
    pub(super) silent_on: &'static [Driver],
}

pub(super) fn definition(fault: Fault) -> OutsideFault {
    match fault {
        Fault::PowerCut => OutsideFault {
            about: About {
                name: "power-cut",
                help: "Cut the power: the node stops at once, and its peers get no FIN or RST",
                parameter: None,
                effect: Effect::Off,
                on_server: ServerImpact::Unreachable,
            },
            result: "has lost power",
            silent_on: ALL_DRIVERS,
        },
        Fault::Kill => OutsideFault {
            about: About {
                name: "kill",
                help: "Kill the node; a container's peers see their connections close",
                parameter: None,
                effect: Effect::Off,
                on_server: ServerImpact::NodeOnly,
            },
            result: "was killed",
            silent_on: &[Driver::Qemu],
        },
        Fault::Stop => OutsideFault {
            about: About {
                name: "stop",
                help: "Shut the node down cleanly",
                parameter: None,
                effect: Effect::Off,
                on_server: ServerImpact::NodeOnly,
            },
            result: "was shut down",
            silent_on: &[],
        },
        Fault::Pause => OutsideFault {
            about: About {
                name: "pause",
                help: "Freeze the node; it keeps its memory",
                parameter: None,
                effect: Effect::Paused,
                on_server: ServerImpact::NodeOnly,
            },
            result: "is paused",
            silent_on: ALL_DRIVERS,
        },
        Fault::LinkDown => OutsideFault {
            about: About {
                name: "link-down",
                help: "Take the network link down; the node keeps running",
                parameter: None,
                effect: Effect::Unreachable,
                on_server: ServerImpact::Unreachable,
            },
            result: "is unplugged",
            silent_on: ALL_DRIVERS,
        },
        Fault::Reset => OutsideFault {
            about: About {
                name: "reset",
                help: "Reboot the node without a shutdown (not in container labs)",
                parameter: None,
                effect: Effect::Momentary,
                on_server: ServerImpact::WholeServer,
            },
            result: "was reset",
            silent_on: ALL_DRIVERS,
        },
        Fault::SlowDisk => OutsideFault {
            about: About {
                name: "slow-disk",
                help: "Limit the disk to ten requests per second (virtual machines)",
                parameter: None,
                effect: Effect::Degraded,
                on_server: ServerImpact::NodeOnly,
            },
            result: "has a slow disk",
            silent_on: &[],
        },
    }
}
