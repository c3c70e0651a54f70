//! What shows that a fault took effect, and that it lasts.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use regent_load::get;

use super::{ANSWER, Injector, PAUSE};
use crate::clients::etcd;
use crate::event::chain;
use crate::infra::fault::{self, Impairment};
use crate::infra::provider::{self, DomainState};
use crate::name::NodeName;
use crate::plan::NodeRole;
use crate::verify::evidence::Proof;
use crate::verify::sample::Outcome;
use crate::verify::scenario::{Fault, Scenario};

/// How long a measurement on a node may take, and how long it is repeated: an emulated machine takes a minute to boot.
const MEASURED: Duration = Duration::from_secs(180);

/// What tells one boot from the next: the kernel's own, and when the first process began, for a container on a server has its kernel.
pub(in crate::verify) const BOOT_ID: &str =
    "cat /proc/sys/kernel/random/boot_id; cut -d ' ' -f 22 /proc/1/stat";

/// How long five synced writes take where etcd writes, in milliseconds.
const SYNCED_WRITES: &str = "
    begun=$(date +%s%N)
    dd if=/dev/zero of=/var/lib/etcd/.regent-probe bs=4k count=5 oflag=dsync 2>/dev/null
    rm -f /var/lib/etcd/.regent-probe
    echo $((($(date +%s%N) - begun) / 1000000))";

/// Five synced writes take longer than this on a slowed disk: it answers ten requests a second.
const SLOW_MS: u64 = 200;

/// Who runs the nodes says within milliseconds which there are; other hosts are asked by SSH.
const TOLD: Duration = Duration::from_secs(10);

/// Packets that are lost, or late, are seen with the next ones that come.
const SEEN: Duration = Duration::from_secs(10);

/// Between two handshakes that are made for their packets. Of the thousands within [`SEEN`] even one in a hundred is some.
const KNOCK: Duration = Duration::from_millis(10);

/// What of a node ends with a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ends {
    /// It lives and is heard.
    Nothing,
    /// It lives, and nobody hears it.
    Link,
    /// Its domain no longer runs.
    Domain,
    /// So does the process that it booted with.
    Process,
}

pub(super) fn ends(fault: provider::Fault) -> Ends {
    match fault {
        provider::Fault::PowerCut | provider::Fault::Kill | provider::Fault::Stop => Ends::Process,
        provider::Fault::Pause => Ends::Domain,
        provider::Fault::LinkDown => Ends::Link,
        provider::Fault::Reset | provider::Fault::SlowDisk => Ends::Nothing,
    }
}

/// What the silence of a node proves: nothing, if it was silent before the fault, as behind a firewall.
pub(super) fn fell_silent(node: &NodeName, was_silent: bool, is_silent: bool) -> Proof {
    let what = match was_silent {
        true => format!("{node} answered before the fault"),
        false => format!("{node} no longer answers"),
    };
    Proof {
        what,
        holds: is_silent && !was_silent,
    }
}

impl Injector<'_> {
    /// What is measured of a node before a fault that leaves it alive, to see the difference.
    pub(super) async fn measure(&self, node: &NodeName, fault: provider::Fault) -> Option<String> {
        let script = match fault {
            provider::Fault::Reset => BOOT_ID,
            provider::Fault::SlowDisk => SYNCED_WRITES,
            _ => return None,
        };
        let asked = self.site.node(node)?.script(script).deadline(MEASURED);
        Some(asked.run().await.unwrap_or_default())
    }

    /// Measures the same again, until it has changed or its time is over.
    pub(super) async fn changed(
        &self,
        node: &NodeName,
        fault: provider::Fault,
        before: &str,
    ) -> Proof {
        let end = Instant::now() + MEASURED;
        loop {
            let now = self.measure(node, fault).await.unwrap_or_default();
            let (before, now) = (before.trim(), now.trim());
            let number = |text: &str| text.parse::<u64>().ok();
            let (what, holds) = match (fault, number(before), number(now)) {
                (provider::Fault::SlowDisk, was, is) => (
                    format!("five synced writes on {node} take {now} ms, {before} before"),
                    matches!((was, is), (Some(was), Some(is)) if is > SLOW_MS && is > 2 * was),
                ),
                _ => (
                    format!("{node} has booted again"),
                    !before.is_empty() && !now.is_empty() && now != before,
                ),
            };
            if holds || Instant::now() > end {
                return Proof { what, holds };
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Looks until what the node's own system does is seen, or its time is over.
    pub(super) async fn seen(&self, name: &NodeName, impairment: Impairment) -> Proof {
        let end = Instant::now() + SEEN;
        loop {
            let (what, holds) = self.look(name, impairment).await;
            if holds || Instant::now() > end {
                return Proof { what, holds };
            }
            let _ = tokio::time::timeout(PAUSE, self.knock(name, impairment)).await;
        }
    }

    /// Has packets go to a node and back without end, where they are what shows an impairment. The load does not ask a worker, and one that is left alone
    /// gets so few that it may lose none.
    async fn knock(&self, name: &NodeName, impairment: Impairment) {
        use Impairment::{OutboundLoss, PacketDelay, PacketLoss};
        loop {
            if matches!(impairment, PacketLoss(_) | OutboundLoss(_) | PacketDelay(_)) {
                self.silent(name).await;
            }
            tokio::time::sleep(KNOCK).await;
        }
    }

    async fn look(&self, name: &NodeName, impairment: Impairment) -> (String, bool) {
        let seen = fault::seen(self.site, name, impairment).await;
        seen.unwrap_or_else(|error| (format!("{name} can be asked ({error})"), false))
    }

    /// Whether the node is still as the fault left it; what it is otherwise. A disk is measured `at_last` only, for that keeps it busy.
    pub(in crate::verify) async fn lasts(
        &self,
        scenario: &Scenario,
        node: &NodeName,
        at_last: bool,
    ) -> Result<(), String> {
        let (Fault::Node { fault, .. }, Some(_)) = (&scenario.fault, self.site.node(node)) else {
            return Ok(());
        };
        match fault {
            fault::Fault::Within(impairment) => {
                match fault::seen(self.site, node, *impairment).await {
                    Ok((_, true)) => Ok(()),
                    Ok((what, false)) => Err(format!(
                        "the fault did not last: not so any more that {what}"
                    )),
                    Err(error) => Err(unseen(node, &chain(&error))),
                }
            }
            fault::Fault::Outside(provider::Fault::SlowDisk) if at_last => {
                let took = self.measure(node, provider::Fault::SlowDisk).await;
                still_slow(node, &took.unwrap_or_default())
            }
            fault::Fault::Outside(outside) => match ends(*outside) {
                Ends::Nothing => Ok(()),
                Ends::Link if self.silent(node).await => Ok(()),
                Ends::Link => Err(revived(node)),
                Ends::Domain | Ends::Process => {
                    let told = tokio::time::timeout(TOLD, self.site.provider.nodes()).await;
                    let told = told.map_err(|_| format!("no answer within {} s", TOLD.as_secs()));
                    still_off(
                        node,
                        told.and_then(|told| told.map_err(|error| chain(&error))),
                    )
                }
            },
        }
    }

    /// Whether the node leaves a TLS handshake unanswered: at its API server, its kubelet, or its etcd member. A kernel that accepts
    /// a connection for a frozen process is no answer; a refused certificate is one.
    pub(super) async fn silent(&self, node: &NodeName) -> bool {
        let Some(planned) = self.site.plan.node(node) else {
            return false;
        };
        let (port, path) = match planned.role {
            NodeRole::ControlPlane => (6443, "/readyz"),
            NodeRole::Worker => (10250, "/healthz"),
            NodeRole::Etcd => (etcd::PORT, "/health"),
            NodeRole::LoadBalancer => (6443, "/readyz"),
        };
        let endpoint = self.endpoint.at(SocketAddr::from((planned.address, port)));
        match tokio::time::timeout(ANSWER, get(&endpoint, path)).await {
            Err(_) | Ok(Err(Outcome::Connect)) => true,
            // Another host takes the connection here, and ends it once it no longer finds the node in its own network.
            Ok(Err(Outcome::Tls)) if self.site.plan.connect.remote().is_some() => {
                !self.takes_commands(node).await
            }
            Ok(_) => false,
        }
    }

    /// Whether the node does what it is told by SSH.
    async fn takes_commands(&self, node: &NodeName) -> bool {
        match self.site.node(node) {
            Some(node) => node.command(["true"]).deadline(ANSWER).run().await.is_ok(),
            None => false,
        }
    }
}

fn revived(node: &NodeName) -> String {
    format!("the fault did not last: {node} runs or answers again")
}

fn unseen(node: &NodeName, why: &str) -> String {
    format!("whether the fault lasted could not be looked at on {node}: {why}")
}

/// Whether a node does not run, by the states of all of them; silence is no proof of it.
fn still_off(
    node: &NodeName,
    told: Result<Vec<(NodeName, DomainState)>, String>,
) -> Result<(), String> {
    let states = told.map_err(|why| unseen(node, &why))?;
    match states.contains(&(node.clone(), DomainState::Running)) {
        true => Err(revived(node)),
        false => Ok(()),
    }
}

/// Whether a disk is still slow, by the milliseconds that [`SYNCED_WRITES`] printed.
fn still_slow(node: &NodeName, took: &str) -> Result<(), String> {
    match took.trim().parse::<u64>() {
        Ok(ms) if ms > SLOW_MS => Ok(()),
        Ok(ms) => Err(format!(
            "the fault did not last: five synced writes on {node} take {ms} ms again"
        )),
        Err(_) => Err(unseen(node, "its disk was not measured")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A firewall kept regent from a worker's kubelet, and its link counted as down before it was.
    #[test]
    fn who_was_silent_before_a_fault_proves_nothing() {
        let node: NodeName = "w1".parse().unwrap();
        assert!(fell_silent(&node, false, true).holds);
        assert!(!fell_silent(&node, false, false).holds);
        let told = fell_silent(&node, true, true);
        assert!(!told.holds);
        assert_eq!(told.what, "w1 answered before the fault");
    }

    /// Who says nothing has not said that the fault lasts.
    #[test]
    fn a_fault_lasts_only_as_long_as_somebody_says_so() {
        let node: NodeName = "m1".parse().unwrap();
        let off = |state| still_off(&node, Ok(vec![(node.clone(), state)]));
        assert_eq!(off(DomainState::Off), Ok(()));
        assert_eq!(off(DomainState::Paused), Ok(()));
        assert!(off(DomainState::Running).unwrap_err().contains("m1 runs"));
        let silent = still_off(&node, Err("no answer".to_owned())).unwrap_err();
        assert!(silent.contains("could not be looked at on m1: no answer"));

        assert_eq!(still_slow(&node, "1012\n"), Ok(()));
        assert!(still_slow(&node, "9\n").unwrap_err().contains("9 ms again"));
        let unmeasured = still_slow(&node, "").unwrap_err();
        assert!(unmeasured.contains("could not be looked at"));
    }
}
