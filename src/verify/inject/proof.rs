//! Checks that a fault took effect, and that it lasts.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use regent_clients::etcd;
use regent_infra::fault::{self, Effect, Impairment};
use regent_infra::node::script_file;
use regent_infra::provider::{self, DomainState};
use regent_load::get;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::NodeRole;
use regent_model::wait::Wait;

use super::{ANSWER_TIMEOUT, Injector, POLL_INTERVAL};
use crate::evidence::Proof;
use crate::sample::Outcome;
use crate::scenario::{Fault, Scenario};

/// How long a measurement on a node may take, and how long it is repeated. An emulated machine boots for a minute.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(180);

/// Identifies a boot: the kernel's boot ID, and the start time of PID 1, because a container shares its server's kernel.
pub(crate) const BOOT_ID: &str =
    "cat /proc/sys/kernel/random/boot_id; cut -d ' ' -f 22 /proc/1/stat";

/// Five synced writes take longer than this on a slowed disk, which serves ten requests per second.
const SLOW_MS: u64 = 200;

/// The provider lists its nodes in milliseconds, but a remote host is asked over SSH.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for an in-node fault to show. Packet faults show with the next packets.
const PROOF_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between handshakes that generate traffic. They send thousands of packets within [`PROOF_TIMEOUT`], so even
/// a loss of 1% shows.
const TRAFFIC_INTERVAL: Duration = Duration::from_millis(10);

/// The proof that a node is unreachable. It fails if the node was unreachable before, such as behind a firewall.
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
    /// Measures a node for a fault that leaves it running. The proof compares the values before and after.
    pub(super) async fn measure(&self, node: &NodeName, fault: provider::Fault) -> Option<String> {
        let script = match fault {
            provider::Fault::Reset => BOOT_ID.to_owned(),
            provider::Fault::SlowDisk => script_file!("../scripts/time-synced-writes.sh").plain(),
            _ => return None,
        };
        let command = self
            .site
            .node(node)?
            .script(script)
            .deadline(MEASURE_TIMEOUT);
        Some(command.run().await.unwrap_or_default())
    }

    /// Repeats the measurement until it shows the fault, or the timeout.
    pub(super) async fn await_change(
        &self,
        node: &NodeName,
        fault: provider::Fault,
        before: &str,
    ) -> Proof {
        let wait = Wait::new(MEASURE_TIMEOUT, POLL_INTERVAL);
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
            if holds || !wait.pause_for_retry().await {
                return Proof { what, holds };
            }
        }
    }

    /// Measures an in-node fault until it shows, or the timeout.
    pub(super) async fn await_proof(&self, name: &NodeName, impairment: Impairment) -> Proof {
        let end = Instant::now() + node_time::on_host(PROOF_TIMEOUT);
        loop {
            let (what, holds) = self.measure_in_node(name, impairment).await;
            if holds || Instant::now() > end {
                return Proof { what, holds };
            }
            let _ =
                node_time::timeout(POLL_INTERVAL, self.generate_traffic(name, impairment)).await;
        }
    }

    /// Sends traffic to a node forever, if the fault needs it to show. The load does not reach workers, and an idle
    /// worker gets so few packets that it may lose none.
    async fn generate_traffic(&self, name: &NodeName, impairment: Impairment) {
        loop {
            if impairment.needs_traffic() {
                self.silent(name).await;
            }
            node_time::sleep(TRAFFIC_INTERVAL).await;
        }
    }

    async fn measure_in_node(&self, name: &NodeName, impairment: Impairment) -> (String, bool) {
        let measured = fault::measure_effect(self.site, name, impairment).await;
        measured.unwrap_or_else(|error| (format!("{name} can be measured ({error})"), false))
    }

    /// Checks that the fault is still active. A slow disk is measured only `at_last`, because measuring keeps it busy.
    pub(crate) async fn check_still_active(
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
                match fault::measure_effect(self.site, node, *impairment).await {
                    Ok((_, true)) => Ok(()),
                    Ok((what, false)) => Err(format!(
                        "the fault did not last: it is no longer true that {what}"
                    )),
                    Err(error) => Err(unverified(node, &chain(&error))),
                }
            }
            fault::Fault::Outside(provider::Fault::SlowDisk) if at_last => {
                let took = self.measure(node, provider::Fault::SlowDisk).await;
                still_slow(node, &took.unwrap_or_default())
            }
            fault::Fault::Outside(_) => match fault.about().effect {
                Effect::Degraded | Effect::Momentary => Ok(()),
                Effect::Unreachable if self.silent(node).await => Ok(()),
                Effect::Unreachable => Err(revived(node)),
                Effect::Paused | Effect::Off => {
                    let result = node_time::timeout(LIST_TIMEOUT, self.site.provider.nodes()).await;
                    let result = result
                        .map_err(|_| format!("no answer within {} s", LIST_TIMEOUT.as_secs()));
                    check_still_off(
                        node,
                        result.and_then(|result| result.map_err(|error| chain(&error))),
                    )
                }
            },
        }
    }

    /// Whether the node's API server, kubelet or etcd member leaves a TLS handshake unanswered. A kernel that accepts a
    /// connection for a frozen process is not an answer, but a refused certificate is.
    pub(super) async fn silent(&self, node: &NodeName) -> bool {
        let Some(planned) = self.site.plan.node(node) else {
            return false;
        };
        let (port, path) = match planned.role {
            NodeRole::ControlPlane => (self.site.plan.layout.api_port, "/readyz"),
            NodeRole::Worker => (10250, "/healthz"),
            NodeRole::Etcd => (etcd::PORT, "/health"),
            NodeRole::LoadBalancer => (self.site.plan.layout.api_port, "/readyz"),
        };
        let endpoint = self.endpoint.at(SocketAddr::from((planned.address, port)));
        match node_time::timeout(ANSWER_TIMEOUT, get(&endpoint, path)).await {
            Err(_) | Ok(Err(Outcome::Connect)) => true,
            // A remote host's tunnel accepts the connection, and closes it when it cannot reach the node.
            Ok(Err(Outcome::Tls)) if self.site.plan.connect.remote().is_some() => {
                !self.takes_commands(node).await
            }
            Ok(_) => false,
        }
    }

    /// Whether the node runs a command over SSH.
    async fn takes_commands(&self, node: &NodeName) -> bool {
        match self.site.node(node) {
            Some(node) => node
                .command(["true"])
                .deadline(ANSWER_TIMEOUT)
                .run()
                .await
                .is_ok(),
            None => false,
        }
    }
}

fn revived(node: &NodeName) -> String {
    format!("the fault did not last: {node} runs or answers again")
}

fn unverified(node: &NodeName, why: &str) -> String {
    format!("cannot check whether the fault lasted on {node}: {why}")
}

/// Checks in the provider's list that a node is not running. A missing list proves nothing.
fn check_still_off(
    node: &NodeName,
    result: Result<Vec<(NodeName, DomainState)>, String>,
) -> Result<(), String> {
    let states = result.map_err(|why| unverified(node, &why))?;
    match states.contains(&(node.clone(), DomainState::Running)) {
        true => Err(revived(node)),
        false => Ok(()),
    }
}

/// Checks that a disk is still slow, from the milliseconds that five synced writes took.
fn still_slow(node: &NodeName, took: &str) -> Result<(), String> {
    match took.trim().parse::<u64>() {
        Ok(ms) if ms > SLOW_MS => Ok(()),
        Ok(ms) => Err(format!(
            "the fault did not last: five synced writes on {node} take {ms} ms again"
        )),
        Err(_) => Err(unverified(node, "its disk was not measured")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A firewall may block a worker's kubelet port, which must not count as a link that is down.
    #[test]
    fn silence_from_before_the_fault_proves_nothing() {
        let node: NodeName = "w1".parse().unwrap();
        assert!(fell_silent(&node, false, true).holds);
        assert!(!fell_silent(&node, false, false).holds);
        let result = fell_silent(&node, true, true);
        assert!(!result.holds);
        assert_eq!(result.what, "w1 answered before the fault");
    }

    /// A check that gets no answer does not show that the fault lasts.
    #[test]
    fn a_fault_lasts_only_while_a_check_confirms_it() {
        let node: NodeName = "m1".parse().unwrap();
        let off = |state| check_still_off(&node, Ok(vec![(node.clone(), state)]));
        assert_eq!(off(DomainState::Off), Ok(()));
        assert_eq!(off(DomainState::Paused), Ok(()));
        assert!(off(DomainState::Running).unwrap_err().contains("m1 runs"));
        let silent = check_still_off(&node, Err("no answer".to_owned())).unwrap_err();
        assert!(silent.contains("cannot check whether the fault lasted on m1: no answer"));

        assert_eq!(still_slow(&node, "1012\n"), Ok(()));
        assert!(still_slow(&node, "9\n").unwrap_err().contains("9 ms again"));
        let unmeasured = still_slow(&node, "").unwrap_err();
        assert!(unmeasured.contains("cannot check"));
    }
}
