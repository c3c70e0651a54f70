//! Compares etcd's election timeout with the latencies that its members have measured.

use std::time::Duration;

use futures::future::join_all;
use regent_clients::etcd::ask_on_node;
use regent_infra::host_checks::{Finding, State, doubtful, finding, fine};
use regent_infra::site::Site;
use regent_model::plan::ElectionTimeout;

use crate::clock::millis;

/// Lists a member's connections to its peers, with the round trip that the kernel has measured. etcd's own histogram of
/// it has few samples on a new cluster, and those include a TLS handshake.
const PEER_CONNECTIONS: &str = "ss -Htin state established dport = :2380";

const FSYNC: &str = "etcd_disk_wal_fsync_duration_seconds";

/// Returns the finding about etcd's timers. None for a single member, or if no member shows its metrics.
pub async fn examine_etcd_timers(site: &Site) -> Option<Finding> {
    let members = site
        .plan
        .etcd_nodes()
        .filter_map(|node| site.node(&node.name));
    let script = format!(
        "{PEER_CONNECTIONS}; {} | grep ^{FSYNC}",
        ask_on_node("/metrics")
    );
    let metrics = join_all(members.map(|node| node.script(script.clone()).run())).await;
    let metrics: Vec<String> = metrics.into_iter().flatten().collect();
    Some(finding(
        "etcd timers",
        judge(&metrics, site.plan.election_timeout())?,
    ))
}

fn judge(metrics: &[String], timeout: ElectionTimeout) -> Option<State> {
    let round_trip = metrics
        .iter()
        .filter_map(|text| longest_round_trip(text))
        .max()?;
    let slowest = |share| {
        metrics
            .iter()
            .filter_map(|text| quantile(text, FSYNC, share))
            .max()
    };
    let fsync = slowest(0.5)?;
    let what = format!(
        "election timeout {} ms; round trip {:.1} ms, typical fsync up to {:.0} ms",
        timeout.ms,
        millis(round_trip),
        millis(fsync)
    );
    let needed = ElectionTimeout::for_latency(round_trip, fsync);
    // Even the slowest fsync of a hundred must fit.
    let is_short =
        |fsync| ElectionTimeout::for_latency(round_trip, fsync) == ElectionTimeout::SHORTEST;
    let has_wide_margin =
        timeout == ElectionTimeout::DEFAULT && slowest(0.99).is_some_and(is_short);
    Some(match needed > timeout {
        false if has_wide_margin => fine(format!(
            "{what}; that leaves a wide margin for the shorter elections of `loadBalancer.tuning: fastest`"
        )),
        false => fine(what),
        true => doubtful(
            format!("{what}, so a healthy leader may be replaced"),
            format!(
                "set `kubeadm.extraArgs.etcd: {}` in cluster.yaml, and run `regent up`",
                needed.as_extra_args()
            ),
        ),
    })
}

/// Returns the round trip to the farthest peer in the output of `ss`, which gives it in milliseconds.
fn longest_round_trip(connections: &str) -> Option<Duration> {
    let parse = |word: &str| {
        let ms: f64 = word.strip_prefix("minrtt:")?.parse().ok()?;
        Duration::try_from_secs_f64(ms / 1e3).ok()
    };
    connections.split_whitespace().filter_map(parse).max()
}

/// Returns the lowest bound of a Prometheus histogram that this share of its samples stays below.
fn quantile(metrics: &str, name: &str, share: f64) -> Option<Duration> {
    let bucket = |line: &str| {
        let labelled = line.strip_prefix(name)?.strip_prefix("_bucket{le=\"")?;
        let (bound, count) = labelled.split_once("\"} ")?;
        Some((bound.parse::<f64>().ok()?, count.parse::<f64>().ok()?))
    };
    // The counts are cumulative, and the last bucket has no bound.
    let buckets: Vec<(f64, f64)> = metrics.lines().filter_map(bucket).collect();
    let (_, all) = buckets.last().filter(|(_, all)| *all > 0.0)?;
    let (bound, _) = buckets.iter().find(|(_, count)| *count >= all * share)?;
    Duration::try_from_secs_f64(*bound).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A member's metrics. Most of its fsyncs take up to `fsync` seconds.
    fn metrics(fsync: &str) -> String {
        format!(
            "0 0 10.0.0.1:4711 10.0.0.2:2380\n\t cubic rtt:9.3/12 minrtt:0.02 snd_wnd:64256\n\
             0 0 10.0.0.1:4712 10.0.0.3:2380\n\t cubic rtt:7.1/3 minrtt:0.8 snd_wnd:64256\n\
             {FSYNC}_bucket{{le=\"0.001\"}} 3\n\
             {FSYNC}_bucket{{le=\"{fsync}\"}} 1.2e+06\n\
             {FSYNC}_bucket{{le=\"+Inf\"}} 1.3e+06\n\
             {FSYNC}_count 1.3e+06\n"
        )
    }

    #[test]
    fn the_slowest_member_decides() {
        let of = |fsyncs: [&str; 2]| judge(&fsyncs.map(metrics), ElectionTimeout::SHORTEST);
        let what = "election timeout 250 ms; round trip 0.8 ms, typical fsync up to 4 ms";
        assert_eq!(of(["0.002", "0.004"]), Some(fine(what)));
        let Some(State::Doubtful { remedy, .. }) = of(["0.002", "0.064"]) else {
            panic!("a slow disk goes unnoticed");
        };
        assert!(remedy.contains(r#"election-timeout: "650""#), "{remedy}");
        assert_eq!(judge(&[String::new()], ElectionTimeout::SHORTEST), None);
    }

    #[test]
    fn shorter_elections_are_suggested_only_if_nearly_every_fsync_is_quick() {
        let suggests = |metrics: String| {
            let state = judge(&[metrics], ElectionTimeout::DEFAULT);
            format!("{state:?}").contains("tuning: fastest")
        };
        let without_outliers = |fsync| metrics(fsync).replace("1.2e+06", "1.3e+06");
        assert!(suggests(without_outliers("0.004")));
        assert!(!suggests(without_outliers("0.032")));
        assert!(!suggests(metrics("0.004")));
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]
        #[test]
        fn a_median_is_a_bucket_or_nothing(bound in "NaN|-?inf|[-0-9e.\"} ]{0,8}") {
            let found = quantile(&metrics(&bound), FSYNC, 0.5).map(|time| time.as_secs_f64());
            let given = bound.parse::<f64>().ok();
            prop_assert!(found.is_none_or(|found| given.is_some_and(|given| (found - given).abs() <= 1e-9 * given.max(1.0))));
        }
    }
}
