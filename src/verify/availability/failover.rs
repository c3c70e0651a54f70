//! Says how long the loss of a control-plane node interrupts clients with the plan's timers.

use regent_infra::host_checks::{Finding, doubtful, finding, fine};
use regent_model::config::{Endpoint, Tuning};
use regent_model::plan::Plan;

/// In seconds, as measured with `tuning: kubeadm-docs`, and with an external etcd (`docs/reference/tuning.md`).
const SLOW_OUTAGE: u8 = 11;

/// Returns the finding about the outage. None for a cluster that cannot fail over, which other findings report.
pub fn examine_failover(plan: &Plan) -> Option<Finding> {
    if plan.endpoint == Endpoint::None || plan.control_plane().count() < 2 {
        return None;
    }
    let timeout = plan.election_timeout().ms as f64 / 1e3;
    let election = match plan.control_plane().any(|node| node.external_etcd) {
        true => format!(
            "a lost member of the external etcd interrupts clients for about {SLOW_OUTAGE} s, whatever the timers"
        ),
        false => format!(
            "the loss of etcd's leader stops writes for {timeout} to {} s",
            timeout * 2.0
        ),
    };
    let state = match plan.tuning {
        _ if plan.external_balancer() => fine(format!(
            "{election}; the external load balancer's timers come on top, and `regent verify` measures them"
        )),
        Tuning::Fast | Tuning::Fastest => fine(election),
        Tuning::KubeadmDocs => doubtful(
            format!(
                "the loss of a control-plane node interrupts clients for about {SLOW_OUTAGE} s, because haproxy has the timers of kubeadm's guide"
            ),
            "set `loadBalancer.tuning: fast` in cluster.yaml, and run `regent up`, which adds a proxy to every node",
        ),
    };
    Some(finding("failover", state))
}

#[cfg(test)]
mod tests {
    use regent_infra::host_checks::State;
    use regent_model::config::ClusterSpec;
    use regent_model::fixture::planned;

    use super::*;

    fn state(change: impl FnOnce(&mut ClusterSpec)) -> Option<State> {
        examine_failover(&planned(change)).map(|it| it.state)
    }

    #[test]
    fn the_outage_follows_the_election_timeout() {
        let expected = |times| {
            Some(fine(format!(
                "the loss of etcd's leader stops writes for {times} s"
            )))
        };
        assert_eq!(state(|_| {}), expected("1 to 2"));
        let fastest = state(|spec| spec.load_balancer.tuning = Tuning::Fastest);
        assert_eq!(fastest, expected("0.25 to 0.5"));
        assert_eq!(state(|spec| spec.control_plane.count = 1), None);
    }

    #[test]
    fn the_fix_for_slow_load_balancers_keeps_the_timers_of_pods() {
        let slow = state(|spec| spec.load_balancer.tuning = Tuning::KubeadmDocs);
        let Some(State::Doubtful { what, remedy }) = slow else {
            panic!("{slow:?}");
        };
        assert!(what.contains("about 11 s"), "{what}");
        assert!(
            remedy.contains("`loadBalancer.tuning: fast` in cluster.yaml"),
            "{remedy}"
        );
    }
}
