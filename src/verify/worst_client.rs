//! The client of the API that a fault cost the most.

use super::budget::Budget;
use super::clock::millis;
use super::in_cluster_probes::Dependency;
use super::sample::{Probe, SLOW};
use super::verdict::Verdict;

/// One client's outage.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClientOutage {
    /// The client's name in messages.
    pub client: &'static str,
    /// The length in milliseconds; None if it did not end.
    pub ms: Option<f64>,
}

impl Verdict {
    /// Returns the longest outage of any client of the API, outside the cluster or inside. None if there was none.
    pub fn worst_client(&self) -> Option<ClientOutage> {
        let outside = self.probes.keys().map(|probe| ClientOutage {
            client: match probe {
                Probe::Watch => "a watch",
                probe => probe.title(),
            },
            ms: self.outage_ms(*probe),
        });
        let pods = self.inside.get(&Dependency::KubernetesService);
        let pods = pods.map(|report| ClientOutage {
            client: "a pod's requests",
            ms: report.recovered.then_some(report.silence_ms),
        });
        let controllers = self.client_go.iter().flat_map(|report| report.costs());
        let controllers = controllers.map(|(budget, ms)| ClientOutage {
            client: match budget {
                Budget::TimeWithoutLeader => "a controller's Lease",
                _ => "a controller's informer",
            },
            ms,
        });
        let length = |outage: &ClientOutage| outage.ms.unwrap_or(f64::INFINITY);
        // These are gaps, which are never zero. As for a request, only a wait of over a second counts.
        let inside = pods.into_iter().chain(controllers);
        let inside = inside.filter(|outage| length(outage) > millis(SLOW));
        let all = outside.filter(|outage| length(outage) > 0.0).chain(inside);
        all.max_by(|a, b| length(a).total_cmp(&length(b)))
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::assert_contains;

    use crate::client_go::fixture::with_client_go;
    use crate::fixture::evidence;
    use crate::{headline, judge};

    #[test]
    fn a_blind_controller_outweighs_the_clients_outside() {
        assert_contains(
            &headline(&judge(&evidence())),
            "longest outage 1.22 s (reads)",
        );
        let blind = "longest outage 31.76 s (a controller's informer)";
        assert_contains(&headline(&judge(&with_client_go())), blind);
    }
}
