//! Faults that take a host node out of its cluster while its server keeps running. Everything here blocks.

use std::time::Instant;

use regent_model::name::NodeName;

use super::nodes::Inner;
use super::{DomainState, Fault, Machine, ProviderError, Result, Strength};
use crate::node::quoted;
use crate::provider::limit;

const SCRIPT: &str = include_str!("outage.sh");

const OPERATION: &str = "injecting a fault into its node";

/// The directory that a server has during an outage.
pub const OUTAGE_DIR: &str = "/run/regent-outage";

/// The line that [`print_if_killed`] prints.
pub(super) const KILLED: &str = "killed";

/// Returns a command that prints [`KILLED`] while an outage keeps the node off.
pub(super) fn print_if_killed() -> String {
    format!("[ ! -e {OUTAGE_DIR}/off ] || systemctl is-active --quiet kubelet || echo {KILLED}")
}

/// How fully a host node supports a fault.
pub(super) fn strength(fault: Fault) -> Strength {
    match fault {
        Fault::PowerCut => Strength::Weaker(
            "the server is unreachable and its kubelet and pods are killed, but its page cache survives, so unsynced data is not lost",
        ),
        Fault::Kill => Strength::Weaker(
            "the kubelet and the pods are killed and their peers get FIN or RST; the server and its page cache survive",
        ),
        Fault::LinkDown => Strength::Weaker("the server still accepts regent's SSH connection"),
        Fault::Reset => Strength::Full,
        Fault::Stop | Fault::Pause => Strength::Missing(
            "the node is the server itself, which regent could not start again; use `power-cut`, `kill` or `reset`",
        ),
        Fault::SlowDisk => {
            Strength::Missing("the node shares its server's disk with other workloads")
        }
    }
}

impl Inner {
    /// Injects a fault that a running host node supports. Returns the instant just before.
    pub(super) fn inject_into_host(
        &self,
        machine: &Machine,
        node: &NodeName,
        fault: Fault,
    ) -> Result<Instant> {
        let missing = |why| ProviderError::unsupported(node, fault, why);
        let call = |function: &str| machine.call(SCRIPT, OPERATION, function);
        let (function, silences, kills) = match fault {
            Fault::PowerCut => ("cut_power", true, true),
            Fault::Kill => ("kill_node", false, true),
            Fault::LinkDown => ("silence", true, false),
            Fault::Reset if call("can_reset")?.trim() == "yes" => {
                let before = Instant::now();
                return call("reset_server").map(|_| before);
            }
            Fault::Reset => {
                return Err(missing(
                    "the server is a container, or its kernel has no SysRq",
                ));
            }
            Fault::Stop | Fault::Pause | Fault::SlowDisk => {
                return Err(missing("it is not supported on host nodes"));
            }
        };
        if silences && call("can_silence")?.trim() != "yes" {
            return Err(missing(
                "the server has no working `nft`; install nftables there, or use `kill` or `reset`",
            ));
        }
        call(&quoted(["prepare", SCRIPT]))?;
        let before = Instant::now();
        call(function)?;
        call(&format!("confirm {}", limit()))?;
        if kills {
            self.broadcast_change(node, "stopped", DomainState::Off);
        }
        Ok(before)
    }

    /// Ends a host node's outage, if it has one. Returns whether that has started the node.
    pub(super) fn end_outage(&self, machine: &Machine, node: &NodeName) -> Result<bool> {
        let output = machine.call(SCRIPT, "reverting the node's fault", "revert")?;
        let started = output.trim() == "off";
        if started {
            self.broadcast_change(node, "started", DomainState::Running);
        }
        Ok(started)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::eval;

    /// Calls functions of the script with stand-ins for everything that would change this machine. Returns their output
    /// and the calls of the stand-ins. `running` lists the active units.
    fn calls(running: &str, functions: &str) -> String {
        let scratch = tempfile::tempdir().unwrap();
        let stand_ins = include_str!("fixtures/outage-stand-ins.sh");
        let output = eval(SCRIPT, &format!("{stand_ins}\n{functions}; cat calls"))
            .current_dir(scratch.path())
            .env("RUNNING", running)
            .env("SSH_CONNECTION", "198.18.0.1 50000 198.18.0.21 2222")
            .output()
            .unwrap();
        [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8(bytes).unwrap())
            .concat()
    }

    #[test]
    fn a_power_cut_is_silent_and_its_revert_starts_what_ran() {
        let running = "docker containerd kubelet keepalived";
        let output = calls(
            running,
            "prepare text; cut_power; confirm 1800s; revert; revert",
        );
        let in_order = [
            "off\nrevert after 60s\n",
            "ip saddr 198.18.0.1 tcp dport 2222 accept; drop;",
            "arp daddr ip != 198.18.0.21 drop;",
            "chain link2 { type filter hook egress device \"eth0\"",
            // Docker needs containerd.
            "kill -KILL pid-of-kubelet pid-of-pod\n",
            "systemctl stop kubelet keepalived\nrevert after 1800s\n",
            "nft delete table inet regent-silence\n",
            "nft delete table netdev regent-silence\n",
            "systemctl start kubelet keepalived\n",
        ];
        let rest = in_order.iter().try_fold(output.as_str(), |rest, next| {
            rest.split_once(next).map(|(_, rest)| rest)
        });
        assert_eq!(
            rest,
            Some("systemctl stop regent-outage.timer\n"),
            "{output}"
        );
    }

    #[test]
    fn an_outage_that_has_reverted_itself_is_not_confirmed() {
        let output = calls("kubelet", "prepare text; silence; revert; confirm 1800s");
        assert_eq!(
            output,
            "the fault cut regent's own connection, and has reverted itself\n"
        );
    }
}
