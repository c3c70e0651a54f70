//! The timers that `loadBalancer.tuning` and `podFailover` give etcd and Kubernetes' components.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{NodePlan, NodeRole, Plan};
use crate::config::{Driver, Endpoint, PodFailover, Tuning};

const HEARTBEAT_FLAG: &str = "heartbeat-interval";
const ELECTION_FLAG: &str = "election-timeout";

/// etcd's own ratio of the two timers.
const HEARTBEATS_PER_ELECTION: u64 = 10;

/// Election timeouts are multiples of this, in milliseconds.
const STEP_MS: u64 = 50;

/// etcd refuses a longer election timeout.
const LONGEST_MS: u64 = 50_000;

/// The leader election flags of the controller manager and the scheduler.
///
/// A renewal that was forwarded to a dead etcd leader is given up after half the renew deadline, which leaves time for
/// another. A successor takes over at most two retry periods after the lease has expired.
const LEADER_ELECTION: [(&str, &str); 3] = [
    ("leader-elect-lease-duration", "5s"),
    ("leader-elect-renew-deadline", "4s"),
    ("leader-elect-retry-period", "500ms"),
];

/// A cluster's choice of timers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Timers {
    pub tuning: Tuning,
    pub pod_failover: PodFailover,
}

impl Timers {
    /// Whether a node's kubelet or static pods have other settings with these timers than with the `other` ones. haproxy's
    /// timers are in a planned file instead.
    pub fn differ_on(self, other: Self, node: &NodePlan) -> bool {
        let elections = (self.tuning == Tuning::Fastest) != (other.tuning == Tuning::Fastest);
        let pods = self.pod_failover != other.pod_failover;
        match node.role {
            NodeRole::LoadBalancer => false,
            NodeRole::Etcd => elections,
            NodeRole::ControlPlane => elections || pods,
            NodeRole::Worker => pods,
        }
    }
}

/// The time after which etcd's members replace a silent leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ElectionTimeout {
    pub ms: u64,
}

impl ElectionTimeout {
    /// That of `tuning: fastest`. The limit is not the network but how long a busy host leaves etcd without a CPU.
    pub const SHORTEST: Self = Self { ms: 250 };

    /// etcd's default.
    pub const DEFAULT: Self = Self { ms: 1000 };

    /// Returns the timeout that suits these typical latencies. etcd's tuning guide asks for ten round trips, and a
    /// leader sends no heartbeat while it waits for its disk.
    pub fn for_latency(round_trip: Duration, fsync: Duration) -> Self {
        let needed = round_trip.saturating_add(fsync).saturating_mul(10);
        let ms = u64::try_from(needed.as_millis()).unwrap_or(LONGEST_MS);
        let ms = ms.clamp(Self::SHORTEST.ms, LONGEST_MS);
        Self {
            ms: ms.next_multiple_of(STEP_MS),
        }
    }

    /// Returns the value of `kubeadm.extraArgs.etcd` that sets it.
    pub fn as_extra_args(self) -> String {
        let flags = self.flags().map(|(flag, ms)| format!("{flag}: \"{ms}\""));
        format!("{{{}}}", flags.join(", "))
    }

    fn flags(self) -> [(&'static str, u64); 2] {
        let heartbeat_ms = (self.ms / HEARTBEATS_PER_ELECTION).max(1);
        [(ELECTION_FLAG, self.ms), (HEARTBEAT_FLAG, heartbeat_ms)]
    }
}

impl Plan {
    /// Returns the plan's timers.
    pub fn timers(&self) -> Timers {
        Timers {
            tuning: self.tuning,
            pod_failover: self.pod_failover,
        }
    }

    /// Whether some node of this plan needs other component settings than it has with the timers of `now`.
    pub fn changes_timers_of(&self, now: &Self) -> bool {
        let differ = |node| now.timers().differ_on(self.timers(), node);
        self.nodes.iter().any(differ)
    }

    /// Whether a node's kubelet and pods reach the API through [a haproxy of its own](super::render::node_proxy).
    pub(crate) fn gives_proxy_to(&self, node: &NodePlan) -> bool {
        self.tuning != Tuning::KubeadmDocs
            && self.endpoint == Endpoint::LoadBalancer
            && node.joins()
    }

    /// Whether a node [steps aside](super::render::step_aside) when it is half alive.
    pub(crate) fn lets_step_aside(&self, node: &NodePlan) -> bool {
        let has_relief = match node.role {
            NodeRole::ControlPlane => true,
            NodeRole::LoadBalancer => self.load_balancers().count() > 1,
            NodeRole::Etcd | NodeRole::Worker => false,
        };
        let masters = self.control_plane();
        has_relief && masters.filter(|master| self.gives_proxy_to(master)).count() > 1
    }

    /// Whether nodes and pods get regent's short timers.
    pub(crate) fn has_fast_pod_failover(&self) -> bool {
        self.pod_failover == PodFailover::Fast
    }

    /// Returns etcd's election timeout: the user's, else one that suits the user's heartbeat, else the tuning's.
    pub fn election_timeout(&self) -> ElectionTimeout {
        let ms = |flag| self.extra_args.etcd.get(flag)?.parse::<u64>().ok();
        match (ms(ELECTION_FLAG), ms(HEARTBEAT_FLAG)) {
            (Some(ms), _) => ElectionTimeout { ms },
            _ if self.tuning != Tuning::Fastest => ElectionTimeout::DEFAULT,
            (None, heartbeat) => {
                let ms = heartbeat
                    .unwrap_or(0)
                    .saturating_mul(HEARTBEATS_PER_ELECTION);
                ElectionTimeout::SHORTEST.max(ElectionTimeout { ms })
            }
        }
    }

    /// Returns etcd's flags: the user's, and the tuning's timers where the user sets none.
    pub(crate) fn etcd_flags(&self) -> BTreeMap<String, String> {
        let mut flags = self.extra_args.etcd.clone();
        if self.tuning == Tuning::Fastest {
            for (flag, ms) in self.election_timeout().flags() {
                flags.entry(flag.to_owned()).or_insert(ms.to_string());
            }
        }
        flags
    }

    /// Returns `own`, the user's flags for the controller manager or the scheduler, with the tuning's leader election
    /// timers. Those must fit together, so a user who sets one gets none.
    ///
    /// Virtual machines get none either. A plan does not know whether they are emulated, and an emulated API server
    /// can take longer than the renew deadline to answer.
    pub(crate) fn with_leader_election(
        &self,
        own: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let mut flags = own.clone();
        let is_set = LEADER_ELECTION
            .iter()
            .any(|(flag, _)| own.contains_key(*flag));
        if self.tuning == Tuning::Fastest && self.driver == Driver::Lxc && !is_set {
            flags.extend(LEADER_ELECTION.map(|(flag, value)| (flag.to_owned(), value.to_owned())));
        }
        flags
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::planned;

    fn flags(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let owned = |(flag, value): &(&str, &str)| ((*flag).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    fn plan(tuning: Tuning, etcd: &[(&str, &str)]) -> Plan {
        let mut plan = planned(|_| {});
        (plan.tuning, plan.extra_args.etcd) = (tuning, flags(etcd));
        plan
    }

    /// etcd does not start if the election timeout is less than five heartbeats.
    #[test]
    fn a_timer_that_the_user_sets_takes_the_other_one_along() {
        for (own, election, heartbeat) in [
            (&[][..], "250", "25"),
            (&[(ELECTION_FLAG, "2500")], "2500", "250"),
            (&[(HEARTBEAT_FLAG, "100")], "1000", "100"),
            (&[(HEARTBEAT_FLAG, "10")], "250", "10"),
            (
                &[(ELECTION_FLAG, "500"), (HEARTBEAT_FLAG, "70")],
                "500",
                "70",
            ),
        ] {
            let expected = flags(&[(ELECTION_FLAG, election), (HEARTBEAT_FLAG, heartbeat)]);
            assert_eq!(plan(Tuning::Fastest, own).etcd_flags(), expected);
            assert_eq!(plan(Tuning::Fast, own).etcd_flags(), flags(own));
        }
        assert_eq!(plan(Tuning::Fast, &[]).election_timeout().ms, 1000);
    }

    #[test]
    fn a_change_of_timers_reaches_only_the_nodes_that_have_them() {
        use {PodFailover as Pods, Tuning::*};
        let plan = planned(|spec| {
            (spec.control_plane.count, spec.workers.count) = (1, 1);
            spec.etcd.external.count = Some(1);
        });
        for (tuning, pod_failover, changed) in [
            (KubeadmDocs, Pods::Fast, ""),
            (KubeadmDocs, Pods::Stock, "m1 w1"),
            (Fast, Pods::Stock, "m1 w1"),
            (Fastest, Pods::Fast, "e1 m1"),
        ] {
            let mut wanted = plan.clone();
            (wanted.tuning, wanted.pod_failover) = (tuning, pod_failover);
            let nodes = plan.nodes.iter();
            let nodes = nodes.filter(|it| plan.timers().differ_on(wanted.timers(), it));
            let names: Vec<_> = nodes.map(|node| node.name.as_str()).collect();
            assert_eq!(names.join(" "), changed, "{tuning} {pod_failover:?}");
        }
    }

    #[test]
    fn leader_election_timers_come_all_or_none() {
        let (mut fastest, none) = (plan(Tuning::Fastest, &[]), flags(&[]));
        assert_eq!(fastest.with_leader_election(&none), flags(&LEADER_ELECTION));
        let own = flags(&[("leader-elect-renew-deadline", "12s")]);
        assert_eq!(fastest.with_leader_election(&own), own);
        assert_eq!(plan(Tuning::Fast, &[]).with_leader_election(&none), none);
        fastest.driver = Driver::Qemu;
        assert_eq!(fastest.with_leader_election(&none), none);
    }

    #[test]
    fn slow_disks_and_networks_get_a_longer_timeout() {
        let timeout = |round_trip, fsync| {
            ElectionTimeout::for_latency(
                Duration::from_millis(round_trip),
                Duration::from_millis(fsync),
            )
        };
        assert_eq!(timeout(0, 2), ElectionTimeout::SHORTEST);
        assert_eq!(timeout(30, 8).ms, 400);
        assert_eq!(timeout(u64::MAX, u64::MAX).ms, LONGEST_MS);
        let written = r#"{election-timeout: "400", heartbeat-interval: "40"}"#;
        assert_eq!(timeout(0, 40).as_extra_args(), written);
    }
}
