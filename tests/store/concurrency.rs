//! Tests concurrent processes on one store, including one that is killed.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use regent_model::event::{Event, Events};
use regent_store::{Build, BuildError, Builder, Derivation, Encoding, Store};

use crate::{Bench, Diarist, Then, recorded};

/// Not a test of its own: the process that `a_killed_build_leaves_nothing_that_passes_for_whole` kills.
#[test]
fn hang_when_told_to() {
    if let Ok(directory) = std::env::var("REGENT_TEST_HANG_IN") {
        let directory = Utf8PathBuf::from(directory);
        let builder = Diarist {
            diary: directory.join("diary"),
            then: Then::Hang,
            inputs: Vec::new(),
        };
        let output = Derivation::build("output", builder).unwrap();
        Store::open(&directory.join("store"))
            .unwrap()
            .realise(&output, &Events::none())
            .unwrap();
    }
}

#[test]
fn a_killed_build_leaves_nothing_that_passes_for_whole() {
    let bench = Bench::new();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "concurrency::hang_when_told_to",
            "--test-threads=1",
        ])
        .env("REGENT_TEST_HANG_IN", bench.path(""))
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    wait_until("the child builds", || bench.built() == 1);
    let builder = Diarist {
        diary: bench.path("diary"),
        then: Then::Hang,
        inputs: Vec::new(),
    };
    let path = Derivation::build("output", builder.clone())
        .unwrap()
        .path()
        .clone();

    // A second user of the path waits for the child and reports that. Then the child is killed.
    let (events, kept) = recorded();
    let store = bench.store();
    let other = Derivation::build("output", Waiter(builder)).unwrap();
    assert_eq!(*other.path(), path);
    let waiting = thread::spawn(move || store.realise(&other, &events).unwrap());
    wait_until("the other waits", || {
        kept.lock()
            .unwrap()
            .iter()
            .any(|event| matches!(event, Event::Note { .. }))
    });
    assert_eq!(
        bench.outputs(),
        Vec::<String>::new(),
        "half a path must not be seen"
    );
    child.kill().unwrap();
    child.wait().unwrap();

    let output = waiting.join().unwrap();
    assert_eq!(bench.built(), 2);
    assert_eq!(fs::read_to_string(output.join("b")).unwrap(), "second half");
    bench.store().realise_all(&[], &Events::none()).unwrap();
    assert_eq!(bench.leftovers(), 0, "the next run sweeps");
}

/// The same derivation as the diarist that it holds, but it finishes.
#[derive(Debug)]
struct Waiter(Diarist);

impl Builder for Waiter {
    fn encode(&self, encoding: &mut Encoding) {
        self.0.encode(encoding);
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        Diarist {
            then: Then::Finish,
            ..self.0.clone()
        }
        .build(build)
    }
}

#[test]
fn many_at_once_build_each_path_once() {
    let bench = Bench::new();
    let input = bench.derivation("input", Then::Finish, &[]);
    let output = bench.derivation("output", Then::Finish, &[&input]);
    let barrier = Barrier::new(4);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let store = bench.store();
                barrier.wait();
                store.realise(&output, &Events::none()).unwrap();
            });
        }
    });
    assert_eq!(bench.built(), 2);
    assert_eq!(bench.leftovers(), 0);
}

fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "still waiting until {what}"
        );
        thread::sleep(Duration::from_millis(5));
    }
}
