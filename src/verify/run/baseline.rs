//! The load before a fault: until clients are served well, within bounds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use regent_load::Probes;

use super::{Run, pace};
use crate::verify::clock::Moment;
use crate::verify::in_cluster_probes::Question;
use crate::verify::judge::SICK_SHARE;

/// A cluster that has just changed is busy for a while, more so where all nodes share two processors. Who is not served well
/// after this long is not waited for.
const BUSY: Duration = Duration::from_secs(60);

/// With more bad answers than this share a cluster is not worth a fault. With fewer the verdict decides.
const TOO_BAD: f64 = 0.1;

/// How many good and bad answers each kind of client got.
type Served = BTreeMap<String, (u64, u64)>;

/// Why there is no baseline.
pub(super) enum NoBaseline {
    /// These clients are served badly.
    Sick(String),
    /// This machine does not carry the load; it may at this rate.
    TooMuch(u32),
}

impl Run<'_> {
    /// Lets the load flow until all clients have been served well for as long as the scenario's baseline lasts. That time is the
    /// baseline; the verdict judges it once more, with every sample.
    pub(super) async fn baseline(&mut self, probes: &Probes) -> Result<(), NoBaseline> {
        let patience = Instant::now() + BUSY;
        loop {
            let (from, before) = (self.recorder.clock.now(), outside(probes));
            self.record.phases.baseline = Some(from);
            let processors = pace::processors();
            self.pause(self.scenario.baseline).await;
            if self.site.interrupt.is_cancelled() {
                return Ok(());
            }
            if let Some(rate_hz) = self.too_much(processors) {
                return Err(NoBaseline::TooMuch(rate_hz));
            }
            let mut served = since(&before, outside(probes));
            served.extend(inside(&self.asked_so_far().await, from));
            // What is bad until the fault comes on top.
            match badly(&served, SICK_SHARE / 2.0) {
                None => return Ok(()),
                Some(_) if Instant::now() >= patience => {
                    return badly(&served, TOO_BAD)
                        .map(NoBaseline::Sick)
                        .map_or(Ok(()), Err);
                }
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

/// What has come on top of `before`.
fn since(before: &Served, mut now: Served) -> Served {
    for (client, (good, bad)) in &mut now {
        let (good_before, bad_before) = before.get(client).copied().unwrap_or_default();
        *good -= good_before.min(*good);
        *bad -= bad_before.min(*bad);
    }
    now
}

fn inside(asked: &[Question], from: Moment) -> Served {
    let mut served = Served::new();
    for asked in asked.iter().filter(|asked| asked.start >= from) {
        let client = served
            .entry(format!("{} on {}", asked.of, asked.node))
            .or_default();
        match asked.good() {
            true => client.0 += 1,
            false => client.1 += 1,
        }
    }
    served
}

/// Names the clients that got no answer, or more than this share of bad ones.
fn badly(served: &Served, share: f64) -> Option<String> {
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
        assert_eq!(badly(&now, SICK_SHARE), None);
    }

    #[test]
    fn who_is_served_badly_is_named() {
        let clients = [("reads", 195, 5), ("watch", 0, 0), ("writes", 200, 0)];
        let said = badly(&served(&clients), SICK_SHARE).unwrap();
        assert_eq!(
            said,
            "5 of 200 requests (reads) failed or were slow; 0 of 0 requests (watch) failed or were slow"
        );
    }
}
