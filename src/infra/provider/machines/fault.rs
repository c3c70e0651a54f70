//! What is done to the nodes, and what to machines that are nodes themselves.

use std::time::Instant;

use super::nodes::Inner;
use super::{DomainState, Fault, Machine, ProviderError, Strength};
use crate::infra::provider::limit;
use crate::name::NodeName;

type Result<T> = std::result::Result<T, ProviderError>;

const DOING: &str = "doing a fault to its node";

/// How far a fault does what its name says: to a node of regent's own, or to a machine that somebody else has set up as one.
pub(super) fn strength(fault: Fault, adopted: bool) -> Strength {
    match fault {
        Fault::Reset if adopted => Strength::Full,
        _ if adopted => Strength::Missing(
            "the node is a server that somebody else has set up, and nobody would wake it again; take its reset, its packets or a component",
        ),
        Fault::PowerCut => Strength::Weaker(
            "the machine itself lives on: nobody hears it, and its page cache survives, so data that was written but not synced is \
             not lost",
        ),
        Fault::Kill => Strength::Weaker(
            "the node's processes are killed and its peers are told (FIN, RST); the machine and its page cache live on",
        ),
        Fault::Pause => Strength::Weaker(
            "the node's processes are frozen, while the machine's kernel goes on to answer for them",
        ),
        Fault::LinkDown => Strength::Weaker("the machine still hears whoever does this to it"),
        Fault::Reset => {
            Strength::Weaker("the node boots again, and not its machine, whose page cache survives")
        }
        Fault::Stop => Strength::Full,
        Fault::SlowDisk => {
            Strength::Missing("the node shares its server's disk, to which others write, too")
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
        if let Strength::Missing(why) = strength(fault, machine.is_adopted()) {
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
        if machine.is_adopted() {
            if machine.call(DOING, "has_reset")?.trim() != "yes" {
                return Err(missing("it is a container, or its kernel has no SysRq"));
            }
            let before = Instant::now();
            machine.call(DOING, "reset_host")?;
            return Ok(before);
        }
        let limit = limit();
        let fault_to = |what: &str| machine.call(DOING, &format!("fault {limit} {what}"));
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
            // It takes as long as its services.
            Fault::Stop => {
                machine.send(DOING, &["fault", &limit, "stop"], |_| Ok(()))?;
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
            Fault::SlowDisk => return Err(missing("nobody has taught it how")),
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

    /// Nobody gives a server back its power, or wakes it.
    #[test]
    fn a_server_is_not_done_what_it_does_not_come_back_from() {
        let done = |adopted| {
            let done = |fault: &Fault| !matches!(strength(*fault, adopted), Strength::Missing(_));
            Fault::ALL.into_iter().filter(done).collect::<Vec<_>>()
        };
        assert_eq!(done(true), [Fault::Reset]);
        assert!(!done(false).contains(&Fault::SlowDisk));
        assert_eq!(done(false).len(), Fault::ALL.len() - 1);
    }
}
