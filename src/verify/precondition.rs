//! The conditions before a fault and after its revert: every health check passes, and the nodes' generated files are
//! unmodified.

use std::future::Future;
use std::time::Duration;

use regent_clients::kubernetes::Kubernetes;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_reconcile::{self as reconcile, Check, CheckKind};
use tokio::time::{Instant, timeout_at};

/// The interval between checks. Each one queries every node.
const PAUSE: Duration = Duration::from_secs(1);

/// Outlasts the longest probation of a server in haproxy.
const PROBATION: Duration = Duration::from_secs(30);

/// Waits up to `timeout` until every health check passes, and warns whenever the set of failing checks changes. Returns
/// the checks that failed last, and the nodes whose generated files differ from the plan. It does not wait for those
/// files, because only `up` restores them.
pub async fn await_preconditions(site: &Site, timeout: Duration) -> Vec<String> {
    let warn = |missing: &[String]| {
        site.events.warn(format!(
            "waiting until the cluster is healthy: {}",
            missing.join("; ")
        ));
    };
    let observe = || async { missing(health(site).await) };
    until_nothing_is_missing(observe, warn, timeout, PAUSE).await
}

/// The failing checks, which may recover by themselves, and the modified nodes, which do not.
type Missing = (Vec<String>, Vec<String>);

/// Returns everything that would make a run void. It waits only if nothing but the load balancers' check fails, because they
/// keep a server that has just recovered on probation.
pub(super) async fn failing(site: &Site) -> Vec<String> {
    let (checks, changed) = health(site).await;
    let failed = checks.iter().filter(|check| check.problem.is_some());
    if failed.map(|check| check.kind).eq([CheckKind::LoadBalancer]) {
        return await_preconditions(site, PROBATION).await;
    }
    let (missing, changed) = missing((checks, changed));
    [missing, changed].concat()
}

async fn health(site: &Site) -> (Vec<Check>, Vec<NodeName>) {
    match Kubernetes::connect(&site.kubeconfig()).await {
        Ok(kubernetes) => reconcile::health(site, &kubernetes).await,
        Err(error) => (vec![CheckKind::Api.result(Some(chain(&error)))], Vec::new()),
    }
}

/// Describes the failing health checks and the nodes with modified files. The evidence records the hashes of the
/// planned files.
fn missing((checks, changed): (Vec<Check>, Vec<NodeName>)) -> Missing {
    let missing = checks.into_iter().filter_map(|check| check.failure_line());
    let changed = changed.into_iter().map(|node| {
        format!("generated files on {node} were modified: run `regent up` to restore them")
    });
    (missing.collect(), changed.collect())
}

/// Checks until nothing fails or `timeout` is over. A check that does not finish in time is ignored.
async fn until_nothing_is_missing<F: Future<Output = Missing>>(
    observe: impl Fn() -> F,
    warn: impl Fn(&[String]),
    timeout: Duration,
    pause: Duration,
) -> Vec<String> {
    let end = Instant::now() + node_time::on_host(timeout);
    let mut last = Vec::new();
    loop {
        let Ok((missing, changed)) = timeout_at(end, observe()).await else {
            // A cluster whose checks never finished does not count as healthy.
            if last.is_empty() {
                last.push(format!(
                    "the health checks did not finish within {timeout:?}"
                ));
            }
            return last;
        };
        if missing.is_empty() {
            return changed;
        }
        let missing = [missing, changed].concat();
        if missing != last {
            warn(&missing);
        }
        last = missing;
        if Instant::now() + node_time::on_host(pause) >= end {
            return last;
        }
        node_time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// Feeds in these check results. Returns what still fails at the end, and the warnings.
    async fn waited(results: &[&[&str]], timeout: Duration) -> (Vec<String>, Vec<String>) {
        let turn = Cell::new(0);
        let warnings = RefCell::new(Vec::new());
        let observe = || {
            let found = results[turn.get().min(results.len() - 1)];
            turn.set(turn.get() + 1);
            async { (found.iter().map(ToString::to_string).collect(), Vec::new()) }
        };
        let warn = |missing: &[String]| warnings.borrow_mut().push(missing.join("; "));
        let pause = Duration::from_millis(2);
        let missing = until_nothing_is_missing(observe, warn, timeout, pause).await;
        (missing, warnings.into_inner())
    }

    /// TIMES
    #[tokio::test]
    async fn a_run_waits_until_the_cluster_is_healthy() {
        let (long, short) = (Duration::from_secs(60), Duration::from_secs(1));
        let moving = "DNS: coredns 1 of 2";
        // A healthy cluster causes no wait and no warning.
        assert_eq!(waited(&[&[]], long).await, (vec![], vec![]));
        // The previous fault's pods are still moving: wait, and warn once.
        let (missing, warnings) = waited(&[&[moving], &[moving], &[moving], &[]], long).await;
        assert!(missing.is_empty());
        assert_eq!(warnings, [moving]);
        // After the timeout, the failing checks are returned.
        let (missing, warnings) =
            waited(&[&[moving, "nodes: w1 is not Ready"], &[moving]], short).await;
        assert_eq!(missing, [moving]);
        assert_eq!(warnings.len(), 2);
    }

    /// Both make a run void, but only a failing check can recover by itself.
    #[tokio::test]
    async fn a_node_with_other_files_is_missing_as_much_as_a_check() {
        let checks = vec![
            CheckKind::Etcd.result(None),
            CheckKind::Dns.result(Some("coredns 1 of 2".to_owned())),
        ];
        let problems = missing((checks, vec!["lb1".parse().unwrap()]));
        let files = "generated files on lb1 were modified: run `regent up` to restore them";
        assert_eq!(problems.0, ["DNS: coredns 1 of 2"]);
        assert_eq!(problems.1, [files]);
        let observe = || async { (Vec::new(), problems.1.clone()) };
        let long = Duration::from_secs(60);
        assert_eq!(
            until_nothing_is_missing(observe, |_| {}, long, long).await,
            [files]
        );
    }

    #[tokio::test]
    async fn a_check_that_hangs_times_out() {
        let observe = std::future::pending::<Missing>;
        let missing =
            until_nothing_is_missing(observe, |_| {}, Duration::from_millis(20), PAUSE).await;
        assert_eq!(missing, ["the health checks did not finish within 20ms"]);
    }
}
