//! The timers with which Kubernetes reacts to a lost node, and those that a run's fault did not outlast.

use jiff::SignedDuration;
use regent_clients::kubernetes::Kubernetes;
use regent_infra::site::Site;
use serde::{Deserialize, Serialize};

use super::evidence::RunRecord;
use super::recovery::Recovery;

/// A controller looks at its timers at least this often, in seconds.
const PERIOD: u32 = 5;

/// A cluster's timers, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTimers {
    /// The duration of the controller manager's Lease. Zero if the fault hits no control-plane node.
    pub lease_s: u32,
    /// The silence after which a node is NotReady.
    pub grace_period_s: u32,
    /// The time from then until its pods are evicted.
    pub toleration_s: u32,
}

/// The timers that had not run out when a fault ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("the hold ended before {}; `--hold {hold_s}` outlasts that", timers.join(", and before "))]
pub struct UnreachedTimers {
    /// What each would have done, and after what time.
    pub timers: Vec<String>,
    /// A hold that outlasts them all.
    pub hold_s: u32,
}

impl NodeTimers {
    /// The timers of an API server and a controller manager with these flags. Missing ones have Kubernetes' defaults.
    pub(crate) fn of(flags: &[String]) -> Self {
        let seconds = |flag: &str| {
            let mut words = flags.iter().rev();
            let value = words.find_map(|word| word.strip_prefix(flag)?.strip_prefix('='))?;
            let duration = || {
                value
                    .parse::<SignedDuration>()
                    .ok()?
                    .as_secs()
                    .try_into()
                    .ok()
            };
            value.parse().ok().or_else(duration)
        };
        Self {
            lease_s: seconds("--leader-elect-lease-duration").unwrap_or(15),
            grace_period_s: seconds("--node-monitor-grace-period").unwrap_or(50),
            toleration_s: seconds("--default-unreachable-toleration-seconds").unwrap_or(300),
        }
    }

    /// Reads those of the running cluster. None if its API does not answer.
    pub(crate) async fn read(site: &Site) -> Option<Self> {
        let api = Kubernetes::connect(&site.kubeconfig()).await.ok()?;
        let components = ["kube-apiserver", "kube-controller-manager"].map(|it| api.flags(it));
        let all = futures::future::try_join_all(components).await.ok()?;
        let one_of_each = all.into_iter().filter_map(|it| it.into_values().next());
        Some(Self::of(&Vec::from_iter(one_of_each.flatten())))
    }

    /// The time until a lost node's pods are evicted.
    pub(crate) fn eviction_s(self) -> u32 {
        self.grace_period_s.saturating_add(self.toleration_s)
    }
}

/// Returns the timers that a run did not reach. A lost worker is held until its pods have moved, and reaches them all.
pub(super) fn unreached(run: &RunRecord, recovery: &Recovery) -> Option<UnreachedTimers> {
    let timers = run.timers.filter(|_| run.workload.is_none())?;
    let held = run.over().since(run.phases.fault?).as_secs_f64();
    let NodeTimers {
        lease_s,
        grace_period_s,
        toleration_s,
    } = timers;
    // A controller manager that takes over starts the grace period again.
    let latest = lease_s
        .saturating_add(grace_period_s)
        .saturating_add(PERIOD);
    let not_ready = recovery.not_ready_ms.map_or(latest.into(), |ms| ms / 1e3);
    let eviction_s = timers.eviction_s();
    let all = [
        (
            lease_s.into(),
            format!("the node's Leases would expire ({lease_s} s)"),
        ),
        (
            not_ready,
            format!("the node would be NotReady ({grace_period_s} s)"),
        ),
        (
            not_ready + f64::from(toleration_s),
            format!("its pods would be evicted ({eviction_s} s)"),
        ),
    ];
    let unreached = all.into_iter().filter(|(due, _)| held < *due);
    let timers = Vec::from_iter(unreached.map(|(_, words)| words));
    (!timers.is_empty()).then(|| UnreachedTimers {
        timers,
        hold_s: latest.saturating_add(toleration_s).saturating_add(PERIOD),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{assert_contains, judged};
    use crate::observation::Occurrence;
    use crate::summary::{short_summary, summary};

    #[test]
    fn a_verdict_names_the_timers_that_its_fault_did_not_outlast() {
        let stock = judged(|evidence| {
            evidence.run.timers = Some(NodeTimers::of(&[]));
            let events = &mut evidence.events;
            events.retain(|event| !matches!(event.what, Occurrence::Node { .. }));
        });
        let note = "note: the hold ended before the node would be NotReady (50 s), and before its pods would be \
                    evicted (350 s); `--hold 375` outlasts that";
        assert_contains(&short_summary(&stock), note);
        assert_contains(&summary(&stock), note);
    }

    /// The node is NotReady after 21 s, and back after 30 s.
    #[test]
    fn the_clusters_own_flags_decide_which_timers_ran_out() {
        for (lease, toleration, expected) in [
            ("15s", 9, ""),
            ("15s", 10, "its pods would be evicted (30 s)"),
            ("1m", 9, "the node's Leases would expire (60 s)"),
        ] {
            let flags = [
                "--node-monitor-grace-period=20s".to_owned(),
                format!("--leader-elect-lease-duration={lease}"),
                format!("--default-unreachable-toleration-seconds={toleration}"),
            ];
            let verdict = judged(|evidence| evidence.run.timers = Some(NodeTimers::of(&flags)));
            let timers = verdict.unreached.map(|it| it.timers).unwrap_or_default();
            assert_eq!(timers.concat(), expected);
        }
    }
}
