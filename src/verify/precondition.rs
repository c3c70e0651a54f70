//! What must hold before a fault, and again after its revert: every health check of the cluster, and that its nodes have the files that `up` has
//! written.

use std::future::Future;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::clients::kubernetes::Kubernetes;
use crate::event::chain;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::reconcile::{self, Check};

/// Between two looks. One asks every node, so it is not for free.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits until every health check holds, at most for `patience`, and returns what was missing at the last look, also which nodes have other files than
/// those of the site's plan: nobody waits for these, since only `up` mends them. What is missing is said once for each change.
pub async fn await_preconditions(site: &Site, patience: Duration) -> Vec<String> {
    let say = |missing: &[String]| {
        site.events.warn(format!(
            "waiting until the cluster is healthy: {}",
            missing.join("; ")
        ));
    };
    until_nothing_is_missing(|| look(site), say, patience, PAUSE).await
}

/// What is missing and may come by itself, and what does not.
type Missing = (Vec<String>, Vec<String>);

/// Looks, and returns what keeps a run from showing anything now.
pub(super) async fn sick(site: &Site) -> Vec<String> {
    let (missing, changed) = look(site).await;
    [missing, changed].concat()
}

async fn look(site: &Site) -> Missing {
    match Kubernetes::connect(&site.kubeconfig()).await {
        Ok(kubernetes) => missing(reconcile::health(site, &kubernetes).await),
        Err(error) => (vec![format!("API: {}", chain(&error))], Vec::new()),
    }
}

/// Says which health checks do not hold, and which nodes are not what the evidence says of them: its hashes are of what was planned.
fn missing((checks, changed): (Vec<Check>, Vec<NodeName>)) -> Missing {
    let missing = checks
        .into_iter()
        .filter_map(|check| Some(format!("{}: {}", check.name, check.missing?)));
    let changed = changed.into_iter().map(|node| {
        format!("generated files on {node} were modified: run `regent up` to restore them")
    });
    (missing.collect(), changed.collect())
}

/// Looks until nothing is missing or `patience` is over. A look that does not end in time is no look.
async fn until_nothing_is_missing<F: Future<Output = Missing>>(
    look: impl Fn() -> F,
    say: impl Fn(&[String]),
    patience: Duration,
    pause: Duration,
) -> Vec<String> {
    let end = Instant::now() + patience;
    let mut last = Vec::new();
    loop {
        let Ok((missing, changed)) = timeout_at(end, look()).await else {
            // Never seen whole counts as never healthy.
            if last.is_empty() {
                last.push(format!(
                    "the health checks did not finish within {patience:?}"
                ));
            }
            return last;
        };
        if missing.is_empty() {
            return changed;
        }
        let missing = [missing, changed].concat();
        if missing != last {
            say(&missing);
        }
        last = missing;
        if Instant::now() + pause >= end {
            return last;
        }
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// What each look finds, what was said, and what was missing at the end.
    async fn waited(looks: &[&[&str]], patience: Duration) -> (Vec<String>, Vec<String>) {
        let turn = Cell::new(0);
        let said = RefCell::new(Vec::new());
        let look = || {
            let found = looks[turn.get().min(looks.len() - 1)];
            turn.set(turn.get() + 1);
            async { (found.iter().map(ToString::to_string).collect(), Vec::new()) }
        };
        let say = |missing: &[String]| said.borrow_mut().push(missing.join("; "));
        let pause = Duration::from_millis(2);
        let missing = until_nothing_is_missing(look, say, patience, pause).await;
        (missing, said.into_inner())
    }

    #[tokio::test]
    async fn case_times() {
        let (long, short) = (Duration::from_secs(60), Duration::from_secs(1));
        let moving = "DNS: coredns 1 of 2";
        // Healthy: no wait, and nothing is said.
        assert_eq!(waited(&[&[]], long).await, (vec![], vec![]));
        // The first fault's pods are still moving: it waits and says so, once.
        let (missing, said) = waited(&[&[moving], &[moving], &[moving], &[]], long).await;
        assert!(missing.is_empty());
        assert_eq!(said, [moving]);
        // The wait ends, and what is missing is known.
        let (missing, said) =
            waited(&[&[moving, "nodes: w1 is not Ready"], &[moving]], short).await;
        assert_eq!(missing, [moving]);
        assert_eq!(said.len(), 2);
    }

    /// Both keep a run from showing anything, and only one of them comes by itself.
    #[tokio::test]
    async fn a_node_with_other_files_is_missing_as_much_as_a_check() {
        let check = |name, missing: Option<&str>| Check {
            name,
            missing: missing.map(str::to_owned),
        };
        let checks = vec![check("etcd", None), check("DNS", Some("coredns 1 of 2"))];
        let told = missing((checks, vec!["lb1".parse().unwrap()]));
        let files = "generated files on lb1 were modified: run `regent up` to restore them";
        assert_eq!(told.0, ["DNS: coredns 1 of 2"]);
        assert_eq!(told.1, [files]);
        let look = || async { (Vec::new(), told.1.clone()) };
        let long = Duration::from_secs(60);
        assert_eq!(
            until_nothing_is_missing(look, |_| {}, long, long).await,
            [files]
        );
    }

    #[tokio::test]
    async fn a_look_that_hangs_is_given_up() {
        let look = std::future::pending::<Missing>;
        let missing =
            until_nothing_is_missing(look, |_| {}, Duration::from_millis(20), PAUSE).await;
        assert_eq!(missing, ["the health checks did not finish within 20ms"]);
    }
}
