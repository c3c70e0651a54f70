//! The checks that send requests through each API server.

use std::fs;
use std::sync::atomic::Ordering;

use super::{assert_healthy, kill_when, on_cluster, poll_every};
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::kubelets::LAST_WITHOUT_BINDING;
use crate::fixture::assert_contains;
use crate::lookup::connect_api;
use crate::{Check, status};

/// The problems that `status` reports.
async fn problems(bench: &Bench) -> Vec<String> {
    let site = bench.site();
    let kubernetes = connect_api(&site).await.unwrap();
    let status = Box::pin(status(&site, Some(&kubernetes))).await;
    status
        .checks
        .iter()
        .filter_map(Check::failure_line)
        .collect()
}

#[test]
fn status_names_each_api_server_that_cannot_do_its_job() {
    on_cluster(3, 1, async |bench| {
        assert_eq!(problems(&bench).await, [""; 0]);
        for (file, text, expected) in [
            (
                "no-pod-network",
                "m2",
                "pod network: calls to webhooks would fail through m2 for pods on m1, m3, w1: ",
            ),
            (
                LAST_WITHOUT_BINDING,
                "v1.0.0",
                "kubelets: `kubectl logs` and `exec` fail through m1, m2, m3 for pods on at least m1, m2, m3, w1: ",
            ),
            ("starting-m3", "", "API servers: not ready: m3"),
        ] {
            fs::write(bench.shared(file), text).unwrap();
            let problems = problems(&bench).await;
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert_contains(&problems[0], expected);
            fs::remove_file(bench.shared(file)).unwrap();
        }
    });
}

#[test]
fn up_ends_only_once_every_api_server_reaches_pods() {
    on_cluster(2, 0, async |bench| {
        fs::write(bench.shared("no-pod-network"), "m2").unwrap();
        let tries = || bench.truth.traffic.unreached_pods.load(Ordering::Relaxed);
        kill_when(poll_every(10, || tries() >= 3), bench.up()).await;
        // A NetworkPolicy may have that effect on purpose.
        fs::write(bench.shared("policy"), "").unwrap();
        assert_healthy(&bench, "a policy").await;
    });
}
