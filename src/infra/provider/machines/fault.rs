//! Decides which faults a node on a server gets from outside. `outage` injects them.

use std::time::Instant;

use regent_model::name::NodeName;

use super::nodes::Inner;
use super::{Fault, Machine, ProviderError, Result, Strength, outage};

/// How fully a fault is supported on a host node, or else on a container node.
pub(super) fn strength(fault: Fault, on_host: bool) -> Strength {
    match on_host {
        true => outage::strength(fault),
        false => Strength::Missing(
            "it is a container node; convert it to a host node with `install: host` and `regent up`",
        ),
    }
}

impl Inner {
    pub(super) fn inject(
        &self,
        machine: &Machine,
        node: &NodeName,
        fault: Fault,
    ) -> Result<Instant> {
        if let Strength::Missing(why) = strength(fault, machine.kind.is_host()) {
            return Err(ProviderError::unsupported(node, fault, why));
        }
        let state = self.state(machine, node)?;
        if !state.allows(fault) {
            return Err(ProviderError::in_state(fault.verb(), node, state));
        }
        self.inject_into_host(machine, node, fault)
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
        assert_eq!(done(false), []);
    }
}
