//! Injects faults into regent's containers on servers, and into adopted servers.

use std::time::Instant;

use super::nodes::Inner;
use super::{DomainState, Fault, Machine, ProviderError, Strength};
use crate::infra::provider::limit;
use crate::name::NodeName;

type Result<T> = std::result::Result<T, ProviderError>;

const OPERATION: &str = "injecting a fault into its node";

/// How fully a fault is supported on regent's own container, or on an `adopted` server.
pub(super) fn strength(fault: Fault, adopted: bool) -> Strength {
    match fault {
        Fault::Reset if adopted => Strength::Full,
        _ if adopted => Strength::Missing(
            "regent could not start an adopted server again; use `reset`, a packet fault or a component fault",
        ),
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
        let missing = |why| ProviderError::Missing {
            node: node.clone(),
            action: fault.verb(),
            why,
        };
        if let Strength::Missing(why) = strength(fault, machine.kind.is_host()) {
            return Err(missing(why));
        }
        let state = self.state(machine, node)?;
        let alive = state == DomainState::Running
            || (state == DomainState::Paused && fault == Fault::PowerCut);
        if !alive {
            return Err(ProviderError::State {
                node: node.clone(),
                state,
                action: fault.verb(),
            });
        }
        if machine.kind.is_host() {
            if machine.call(OPERATION, "has_reset")?.trim() != "yes" {
                return Err(missing(
                    "the server is a container, or its kernel has no SysRq",
                ));
            }
            let before = Instant::now();
            machine.call(OPERATION, "reset_host")?;
            return Ok(before);
        }
        let limit = limit();
        let fault_to = |what: &str| machine.call(OPERATION, &format!("fault {limit} {what}"));
        let before = Instant::now();
        let change = match fault {
            Fault::PowerCut => {
                fault_to("cut")?;
                Some(("stopped", DomainState::Off))
            }
            Fault::Kill => {
                fault_to("end")?;
                Some(("stopped", DomainState::Off))
            }
            // A shutdown takes as long as the node's services need to stop.
            Fault::Stop => {
                machine.send(OPERATION, &["fault", &limit, "stop"], |_| Ok(()))?;
                Some(("shutdown", DomainState::Off))
            }
            Fault::Pause => {
                fault_to("freeze FROZEN 1")?;
                Some(("suspended", DomainState::Paused))
            }
            Fault::LinkDown => {
                fault_to("silence")?;
                None
            }
            Fault::Reset => {
                fault_to("reset")?;
                None
            }
            Fault::SlowDisk => return Err(missing("it is not supported on servers")),
        };
        if let Some((change, state)) = change {
            self.tell(node, change, state);
        }
        Ok(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// regent cannot power an adopted server on, or resume it.
    #[test]
    fn an_adopted_server_gets_only_faults_that_end_by_themselves() {
        let done = |adopted| {
            let done = |fault: &Fault| !matches!(strength(*fault, adopted), Strength::Missing(_));
            Fault::ALL.into_iter().filter(done).collect::<Vec<_>>()
        };
        assert_eq!(done(true), [Fault::Reset]);
        assert!(!done(false).contains(&Fault::SlowDisk));
        assert_eq!(done(false).len(), Fault::ALL.len() - 1);
    }
}
