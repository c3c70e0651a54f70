//! Injects faults into regent's containers on servers. `outage` does so for host nodes.

use std::time::Instant;

use regent_model::name::NodeName;

use super::nodes::Inner;
use super::{DomainState, Fault, Machine, ProviderError, Result, Strength, outage};
use crate::provider::limit;

const OPERATION: &str = "injecting a fault into its node";

/// How fully a fault is supported on regent's own container, or on a host node.
pub(super) fn strength(fault: Fault, on_host: bool) -> Strength {
    match fault {
        _ if on_host => outage::strength(fault),
        Fault::PowerCut => Strength::Weaker(
            "the server is unreachable but keeps running, so its page cache survives and unsynced data is not lost",
        ),
        Fault::Kill => Strength::Weaker(
            "the node's processes are killed and its peers get FIN or RST; the server and its page cache survive",
        ),
        Fault::Pause => Strength::Weaker(
            "the node's processes are frozen, but the server's kernel still accepts connections for them",
        ),
        Fault::LinkDown => Strength::Weaker("the server still accepts regent's SSH connection"),
        Fault::Reset => {
            Strength::Weaker("only the node reboots; the server and its page cache survive")
        }
        Fault::Stop => Strength::Full,
        Fault::SlowDisk => {
            Strength::Missing("the node shares its server's disk with other workloads")
        }
    }
}

impl Inner {
    pub(super) fn inject(
        &self,
        machine: &Machine,
        node: &NodeName,
        fault: Fault,
    ) -> Result<Instant> {
        let missing = |why| ProviderError::unsupported(node, fault, why);
        if let Strength::Missing(why) = strength(fault, machine.kind.is_host()) {
            return Err(missing(why));
        }
        let state = self.state(machine, node)?;
        if !state.allows(fault) {
            return Err(ProviderError::in_state(fault.verb(), node, state));
        }
        if machine.kind.is_host() {
            return self.inject_into_host(machine, node, fault);
        }
        let limit = limit();
        let (function, change) = match fault {
            Fault::PowerCut => ("cut", Some(("stopped", DomainState::Off))),
            Fault::Kill => ("end", Some(("stopped", DomainState::Off))),
            Fault::Stop => ("stop", Some(("shutdown", DomainState::Off))),
            Fault::Pause => ("freeze FROZEN 1", Some(("suspended", DomainState::Paused))),
            Fault::LinkDown => ("silence", None),
            Fault::Reset => ("reset", None),
            Fault::SlowDisk => return Err(missing("it is not supported on servers")),
        };
        let before = Instant::now();
        if fault == Fault::Stop {
            // A shutdown takes as long as the node's services need to stop.
            machine.call_long(OPERATION, &["fault", &limit, function])?;
        } else {
            machine.call(OPERATION, &format!("fault {limit} {function}"))?;
        }
        if let Some((change, state)) = change {
            self.tell(node, change, state);
        }
        Ok(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// regent cannot power a server on, or resume it.
    #[test]
    fn a_host_node_gets_only_faults_that_end_by_themselves() {
        let done = |on_host| {
            let done = |fault: &Fault| !matches!(strength(*fault, on_host), Strength::Missing(_));
            Fault::ALL.into_iter().filter(done).collect::<Vec<_>>()
        };
        assert_eq!(
            done(true),
            [Fault::PowerCut, Fault::Kill, Fault::LinkDown, Fault::Reset]
        );
        assert!(!done(false).contains(&Fault::SlowDisk));
        assert_eq!(done(false).len(), Fault::ALL.len() - 1);
    }
}
