//! Runs the scripts of in-node faults over SSH. They are the same for containers, virtual machines and servers.

use std::time::Duration;

use regent_model::config::Driver;
use regent_model::plan::NodePlan;

use super::definition::{Measurement, Trial};
use super::{Fault, Impairment, Reach, ServerImpact, script};
use crate::node::{Node, NodeError};
use crate::provider::{self, Strength};

/// The scripts do little work, but an emulated machine is slow at everything.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);

impl Impairment {
    /// Whether the fault is unsupported on this node, or weaker than its name.
    pub fn strength(self, node: &NodePlan, reach: Reach) -> Strength {
        self.definition().strength(node, reach)
    }

    /// Whether the fault stays active until it is reverted. A killed component is restarted.
    pub fn lasts(self) -> bool {
        Fault::Within(self).lasts()
    }

    /// Whether the fault can be measured only while packets go to and from the node.
    pub fn needs_traffic(self) -> bool {
        self.definition().needs_traffic()
    }

    /// Injects the fault. regent's SSH connection is exempt, and earlier faults stay active.
    ///
    /// # Errors
    /// If the node is unreachable, or its kernel lacks a feature.
    pub async fn impose(self, node: &Node, reach: Reach) -> Result<(), NodeError> {
        run(node, script::inject(self, reach, &provider::limit())).await?;
        Ok(())
    }

    /// Measures the fault's effect. Returns a statement, and whether it holds. Packet faults show only with traffic.
    ///
    /// # Errors
    /// If the node is unreachable.
    pub async fn measure_effect(
        self,
        node: &Node,
        reach: Reach,
    ) -> Result<(String, bool), NodeError> {
        let (fault, started) = (self.definition(), jiff::Timestamp::now().as_second());
        let output = run(node, fault.measure(reach)).await?;
        Ok(fault.proof(&Measurement {
            node: node.name(),
            reach,
            value: output.trim().parse().unwrap_or(-1),
            started,
        }))
    }

    /// Tries on the node whether it can take the fault, and returns the reason if not. No answer gives `None`.
    pub async fn missing_support(self, node: &Node, reach: Reach) -> Option<&'static str> {
        let fault = self.definition();
        let needs_real_server = fault.about().on_server == ServerImpact::WholeServer;
        let real_server =
            (needs_real_server && matches!(reach, Reach::Server { .. })).then(|| Trial {
                script: format!("{} || echo hosted", script::IS_NO_CONTAINER),
                fails_with: "hosted",
                reason: "the server is a container, which shares its host's disk and clock",
            });
        for trial in real_server.into_iter().chain(fault.trial(reach)) {
            if run(node, trial.script)
                .await
                .ok()?
                .contains(trial.fails_with)
            {
                return Some(trial.reason);
            }
        }
        None
    }

    /// Reverts all in-node faults, and sets a virtual machine's clock to this machine's.
    ///
    /// # Errors
    /// If the node is unreachable.
    pub async fn lift(node: &Node, reach: Reach) -> Result<(), NodeError> {
        run(node, script::revert_all()).await?;
        match reach {
            Reach::Lab { driver, .. } => set_clock(node, driver).await,
            Reach::Server { .. } => Ok(()),
        }
    }
}

/// Sets a virtual machine's clock to this machine's, to the second. Its clock stops while it is paused.
///
/// # Errors
/// If the node is unreachable.
pub async fn set_clock(node: &Node, driver: Driver) -> Result<(), NodeError> {
    if driver == Driver::Lxc {
        return Ok(());
    }
    let now = jiff::Timestamp::now().as_second();
    run(node, format!("date --set=@{now} >/dev/null\n")).await?;
    Ok(())
}

async fn run(node: &Node, script: String) -> Result<String, NodeError> {
    node.script(script).deadline(SCRIPT_TIMEOUT).run().await
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    /// Shared disks, clocks and memory are left alone, and the etcd faults need a node with an etcd member.
    #[test]
    fn faults_on_shared_resources_are_unsupported() {
        let plan = planned(|_| {});
        let [m1, w1] = ["m1", "w1"].map(|name| plan.node(&name.parse().unwrap()).unwrap());
        let missing = |node: &NodePlan, reach: Reach| -> Vec<&'static str> {
            let is_missing = |fault: &Fault| match fault {
                Fault::Within(what) => matches!(what.strength(node, reach), Strength::Missing(_)),
                Fault::Outside(_) => false,
            };
            let missing = Fault::ALL.into_iter().filter(is_missing);
            missing.map(Fault::name).collect()
        };
        let server = |is_host| Reach::Server {
            address: m1.address,
            endpoint: 6443,
            api: 6443,
            is_host,
        };
        let lab = Reach::of(&plan, m1);
        assert_eq!(
            missing(m1, lab),
            ["disk-full", "clock-ahead", "clock-behind"]
        );
        let without = [
            "etcd-partition",
            "disk-full",
            "disk-read-only",
            "clock-ahead",
            "clock-behind",
        ];
        assert_eq!(missing(w1, lab), without);
        let shared = [
            "disk-full",
            "memory-pressure",
            "clock-ahead",
            "clock-behind",
        ];
        assert_eq!(missing(m1, server(false)), shared);
        assert_eq!(missing(m1, server(true)), ["memory-pressure"]);
    }
}
