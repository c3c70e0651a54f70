//! Creates clusters, with and without kills on the way.

mod authorities;
mod backup_history;
mod certificates;
mod damage;
mod end_to_end;
mod etcd_path;
mod faults;
mod layout;
mod nodes;
mod peers;
mod preflight;
mod quorum;
mod reconfiguration;
mod replacement;
mod role_labels;
mod scale;
mod secrets;
mod settings;
mod token_lifetime;
mod tokens;
mod versions;

use std::fmt::Debug;
use std::time::Duration;

use futures::future::ready;
use futures::{StreamExt as _, stream};
use regent_infra::lab::Lab;

use super::bench::Bench;
use crate::{Action, Outcome};

/// Runs a test on a small runtime, because tests share the CPUs.
fn on_threads(test: impl AsyncFnOnce() + Send) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(Lab::STACK);
        let thread = thread.spawn_scoped(scope, || runtime.block_on(test()));
        if let Err(panic) = thread.unwrap().join() {
            std::panic::resume_unwind(panic);
        }
    });
}

/// Runs a test on a running cluster of this size.
fn on_cluster(control_plane: u8, workers: u8, test: impl AsyncFnOnce(Bench) + Send) {
    on_threads(async move || {
        let bench = Bench::new(control_plane, workers).founded().await;
        Box::pin(test(bench)).await;
    });
}

/// Returns once a condition holds, checking it every `millis` milliseconds.
async fn poll_every(millis: u64, holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }
}

/// Runs an operation, and kills it at a moment that must come before its end.
async fn kill_when(moment: impl Future<Output = ()>, regent: impl Future<Output: Debug>) {
    tokio::select! {
        result = regent => panic!("it ended before it was killed: {result:?}"),
        () = moment => {}
    }
}

async fn assert_healthy(bench: &Bench, after: &str) {
    bench.steps();
    let result = bench.up().await;
    assert!(
        matches!(result, Ok(Outcome::Unchanged)),
        "after {after}: {result:?}: {:?}",
        bench.steps()
    );
}

#[test]
fn from_nothing_to_a_cluster() {
    on_threads(async || {
        let bench = Bench::new(3, 1);
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_healthy(&bench, "up").await;
        assert_eq!(bench.truth.members().len(), 3);
        assert_eq!(bench.truth.nodes().len(), 4);
        // An action that was chosen from an old observation does nothing to a node that has joined since.
        let w1 = || "w1".parse().unwrap();
        for action in [Action::Reset(w1()), Action::DeleteNode(w1())] {
            bench.act(action).await.unwrap();
            assert_healthy(&bench, "a late action").await;
        }
        // Starting a running node only waits for it.
        let start = || bench.act(Action::Start("w1".parse().unwrap()));
        assert_eq!(start().await.unwrap(), Outcome::Unchanged);
        bench.cut("w1").await;
        assert_eq!(start().await.unwrap(), Outcome::Changed);
    });
}

/// The number of commands between two kill points, and the number of clusters tested at once.
const KILL_INTERVAL: usize = 13;
const AT_A_TIME: usize = 3;

/// regent is killed with SIGKILL while a node runs a command, whichever it is.
#[test]
fn up_resumes_after_a_kill_anywhere() {
    on_threads(async || {
        let points = stream::iter((1..).step_by(KILL_INTERVAL));
        let killed = points.map(killed_at).buffered(AT_A_TIME);
        let kills = killed.take_while(|killed| ready(*killed)).count().await;
        assert!(kills > 6, "only {kills} kills");
    });
}

/// Kills the first `up` at this command and resumes it. Returns false if it finished earlier.
async fn killed_at(command: usize) -> bool {
    let bench = Bench::new(2, 1);
    if bench.killed_at(command, bench.up()).await.is_some() {
        return false;
    }
    let result = bench.up().await;
    assert!(result.is_ok(), "killed at command {command}: {result:?}");
    assert_healthy(&bench, &format!("a kill at command {command}")).await;
    true
}
