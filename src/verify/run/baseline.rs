//! The baseline phase: runs the load before the fault until requests succeed, up to a deadline.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use regent_load::Probes;

use super::Run;
use crate::clock::Moment;
use crate::in_cluster_probes::Question;
use crate::judge::UNHEALTHY_SHARE;

/// How long to wait for a stable baseline. A cluster is busy for a while after a change, especially if all nodes share
/// two CPUs.
const STABILIZE_TIMEOUT: Duration = Duration::from_secs(60);

/// Above this share of bad responses no fault is injected. Below it, the judge decides.
const TOO_BAD: f64 = 0.1;

/// The number of good and bad responses of each probe.
type Served = BTreeMap<String, (u64, u64)>;

impl Run<'_> {
    /// Runs the load until every probe has been stable for the scenario's baseline duration. The judge checks that
    /// period again, with every sample. Returns a description of the probes that stay too bad for a fault.
    pub(super) async fn baseline(&mut self, probes: &Probes) -> Option<String> {
        let deadline = Instant::now() + node_time::on_host(STABILIZE_TIMEOUT);
        loop {
            let (from, before) = (self.recorder.clock.now(), outside(probes));
            self.record.phases.baseline = Some(from);
            self.pause(self.scenario.baseline).await;
            if self.site.interrupt.is_cancelled() {
                return None;
            }
            let mut served = since(&before, outside(probes));
            served.extend(inside(&self.pod_requests_so_far().await, from));
            // Half the share leaves room for bad samples between now and the fault.
            match unstable_probes(&served, UNHEALTHY_SHARE / 2.0) {
                None => return None,
                Some(_) if Instant::now() >= deadline => return unstable_probes(&served, TOO_BAD),
                Some(bad) => {
                    let waits = format!("waiting for a stable baseline: {bad}");
                    self.site.events.warn(waits);
                }
            }
        }
    }
}

fn outside(probes: &Probes) -> Served {
    let counts = probes.counts().into_iter();
    counts
        .map(|(probe, count)| (probe.title().to_owned(), count))
        .collect()
}

/// The counts added since `before`.
fn since(before: &Served, mut now: Served) -> Served {
    for (client, (good, bad)) in &mut now {
        let (good_before, bad_before) = before.get(client).copied().unwrap_or_default();
        *good -= good_before.min(*good);
        *bad -= bad_before.min(*bad);
    }
    now
}

fn inside(requests: &[Question], from: Moment) -> Served {
    let mut served = Served::new();
    for request in requests.iter().filter(|request| request.start >= from) {
        let client = served
            .entry(format!("{} on {}", request.of, request.node))
            .or_default();
        match request.good() {
            true => client.0 += 1,
            false => client.1 += 1,
        }
    }
    served
}

/// Describes the probes without a good response, or with more than this share of bad ones.
fn unstable_probes(served: &Served, share: f64) -> Option<String> {
    let bad = served.iter().filter(|(_, (good, bad))| {
        let all = (good + bad) as f64;
        *good == 0 || *bad as f64 > share * all
    });
    let bad: Vec<_> = bad
        .map(|(client, (good, bad))| {
            format!(
                "{bad} of {} requests ({client}) failed or were slow",
                good + bad
            )
        })
        .collect();
    (!bad.is_empty()).then(|| bad.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn served(of: &[(&str, u64, u64)]) -> Served {
        let each = of
            .iter()
            .map(|(client, good, bad)| ((*client).to_owned(), (*good, *bad)));
        each.collect()
    }

    #[test]
    fn only_what_came_since_counts() {
        let before = served(&[("reads", 100, 90)]);
        let now = since(&before, served(&[("reads", 296, 94)]));
        assert_eq!(now, served(&[("reads", 196, 4)]));
        assert_eq!(unstable_probes(&now, UNHEALTHY_SHARE), None);
    }

    #[test]
    fn unstable_probes_are_named() {
        let clients = [("reads", 195, 5), ("watch", 0, 0), ("writes", 200, 0)];
        let text = unstable_probes(&served(&clients), UNHEALTHY_SHARE).unwrap();
        assert_eq!(
            text,
            "5 of 200 requests (reads) failed or were slow; 0 of 0 requests (watch) failed or were slow"
        );
    }
}
