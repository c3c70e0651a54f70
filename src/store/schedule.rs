//! Schedules builds: inputs first, and in parallel if they use different resources.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ScopedJoinHandle};

use super::derivation::How;
use super::{Derivation, StoreError, StorePath};

/// The resource that limits a build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// A mirror.
    Download,
    /// All CPUs. Parallel compilers would also duplicate each other's work in the shared cache.
    Compile,
    /// The disk, one processor, or the network.
    Other,
}

/// The workers per lane. Four downloads hide a mirror's latency without overloading it.
const WORKERS: [(Lane, usize); 3] = [(Lane::Download, 4), (Lane::Compile, 1), (Lane::Other, 1)];

impl Lane {
    pub(super) fn of(derivation: &Derivation) -> Self {
        match &derivation.how {
            How::Fetch(_) => Self::Download,
            How::Build(builder) => builder.lane(),
        }
    }
}

/// The remaining builds.
struct Schedule {
    /// Not yet started, inputs first.
    waiting: Vec<Arc<Derivation>>,
    /// Not yet finished.
    unfinished: BTreeSet<StorePath>,
    failure: Option<StoreError>,
}

/// A worker's next step.
enum Next {
    Make(Arc<Derivation>),
    /// Every build in its lane is waiting for inputs.
    Wait,
    /// No work is left for this lane.
    Leave,
}

impl Schedule {
    fn new(missing: Vec<Arc<Derivation>>) -> Self {
        let unfinished = missing
            .iter()
            .map(|derivation| derivation.path().clone())
            .collect();
        Self {
            waiting: missing,
            unfinished,
            failure: None,
        }
    }

    fn next(&mut self, lane: Lane) -> Next {
        let mut own = (0..self.waiting.len())
            .filter(|&i| Lane::of(&self.waiting[i]) == lane)
            .peekable();
        if self.failure.is_some() || own.peek().is_none() {
            return Next::Leave;
        }
        let ready = |derivation: &Derivation| {
            derivation
                .inputs()
                .iter()
                .all(|input| !self.unfinished.contains(input.path()))
        };
        match own.find(|&i| ready(&self.waiting[i])) {
            Some(i) => Next::Make(self.waiting.remove(i)),
            None => Next::Wait,
        }
    }

    fn finish(&mut self, derivation: &Derivation, result: Result<(), StoreError>) {
        self.unfinished.remove(derivation.path());
        if let Err(error) = result {
            self.failure.get_or_insert(error);
        }
    }
}

/// Builds every derivation in `missing`, which lists inputs first. Starts nothing after a failure, and returns the
/// first one.
pub(super) fn run(
    missing: Vec<Arc<Derivation>>,
    make: impl Fn(&Derivation) -> Result<(), StoreError> + Sync,
) -> Result<(), StoreError> {
    let schedule = Mutex::new(Schedule::new(missing));
    let changed = Condvar::new();
    let work = |lane| {
        let mut guard = lock(&schedule);
        loop {
            match guard.next(lane) {
                Next::Leave => return,
                Next::Wait => guard = changed.wait(guard).unwrap_or_else(PoisonError::into_inner),
                Next::Make(derivation) => {
                    drop(guard);
                    let result = make(&derivation);
                    guard = lock(&schedule);
                    guard.finish(&derivation, result);
                    changed.notify_all();
                }
            }
        }
    };
    thread::scope(|scope| {
        for (lane, workers) in WORKERS {
            (0..workers).for_each(|_| drop(scope.spawn(move || work(lane))));
        }
    });
    lock(&schedule).failure.take().map_or(Ok(()), Err)
}

/// Starts all threads, and then returns their results in order. Passes a panic on.
pub(super) fn join_all<'s, T>(threads: impl Iterator<Item = ScopedJoinHandle<'s, T>>) -> Vec<T> {
    let started: Vec<_> = threads.collect();
    let results: Result<_, _> = started.into_iter().map(ScopedJoinHandle::join).collect();
    results.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn lock(schedule: &Mutex<Schedule>) -> MutexGuard<'_, Schedule> {
    // The schedule stays consistent even if a holder of the lock panics.
    schedule.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::fake;

    /// Two chains that meet: sources, binary; tree; image of both.
    fn diamond() -> Vec<Arc<Derivation>> {
        let sources = fake("sources", Lane::Other, &[], |_| Ok(()));
        let binary = fake("binary", Lane::Compile, &[&sources], |_| Ok(()));
        let tree = fake("tree", Lane::Other, &[], |_| Ok(()));
        let image = fake("image", Lane::Other, &[&binary, &tree], |_| Ok(()));
        vec![sources, binary, tree, image]
    }

    #[test]
    fn inputs_are_made_first_and_lanes_run_side_by_side() {
        let made = Mutex::new(Vec::new());
        // The binary ends only after the tree has been made: it must not wait for the compiler.
        let tree_made = (Mutex::new(false), Condvar::new());
        run(diamond(), |derivation| {
            if derivation.name() == "binary" {
                let guard = tree_made.0.lock().unwrap();
                drop(tree_made.1.wait_while(guard, |made| !*made).unwrap());
            }
            made.lock().unwrap().push(derivation.name().to_owned());
            if derivation.name() == "tree" {
                *tree_made.0.lock().unwrap() = true;
                tree_made.1.notify_all();
            }
            Ok(())
        })
        .unwrap();
        assert_eq!(
            made.into_inner().unwrap(),
            ["sources", "tree", "binary", "image"]
        );
    }

    #[test]
    fn after_a_failure_nothing_more_begins() {
        let made = Mutex::new(Vec::new());
        let error = run(diamond(), |derivation| {
            made.lock().unwrap().push(derivation.name().to_owned());
            let tool = StoreError::Tool {
                program: "p",
                found: "f".into(),
                remedy: "m",
            };
            if derivation.name() == "sources" {
                Err(tool)
            } else {
                Ok(())
            }
        })
        .unwrap_err();
        assert!(matches!(error, StoreError::Tool { .. }));
        assert_eq!(made.into_inner().unwrap(), ["sources"]);
    }
}
