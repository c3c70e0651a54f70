//! Caches that keep the simulation fast. They reuse clusters that another case created, skip kills that leave a known
//! state, and stop an `up` at a state from which another has already finished.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use regent_model::sha256::Sha256;

use super::model::{Kill, Model, State, dead};
use super::{assert_healthy, driven};
use crate::control_loop::{self, Outcome, ReconcileTarget};
use crate::observe::state::{ObservedState, ReconcileProgress};
use crate::{Action, ReconcileError};

/// Returns the cached value for a key, or computes it.
pub(super) fn once<K: Clone + PartialEq, V: Clone>(
    made: &Mutex<Vec<(K, V)>>,
    of: &K,
    make: impl FnOnce() -> V,
) -> V {
    if let Some((_, value)) = made.lock().unwrap().iter().find(|(key, _)| key == of) {
        return value.clone();
    }
    let value = make();
    made.lock().unwrap().push((of.clone(), value.clone()));
    value
}

/// The state without its history.
fn present(state: &State) -> String {
    let state = State {
        acted: 0,
        kills: Vec::new(),
        trace: String::new(),
        ..state.clone()
    };
    format!("{state:?}")
}

/// Runs `up` to its end, and collects the state that a kill at each point would leave.
struct Killed<'a> {
    model: &'a Model,
    kills: Cell<usize>,
    states: RefCell<BTreeSet<Sha256>>,
    left: RefCell<Vec<(String, Model)>>,
}

impl ReconcileTarget for Killed<'_> {
    fn begun(&self) -> ReconcileProgress {
        self.model.begun()
    }

    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        self.model.observe().await
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        for stage in 0..=self.model.stages(action).len().max(1) {
            for node in [false, true] {
                let killed = self.model.clone();
                killed.kill(vec![Kill {
                    action: 0,
                    stage,
                    node,
                }]);
                // A killed regent's result is never seen.
                let _ = killed.run_until_killed(action);
                assert!(killed.revive());
                self.kills.set(self.kills.get() + 1);
                let state = Sha256::of(present(&killed.state.borrow()).as_bytes());
                if self.states.borrow_mut().insert(state) {
                    let place = format!("{action}, stage {stage}, node {node}");
                    self.left.borrow_mut().push((place, killed));
                }
            }
        }
        self.model.act(action).await
    }
}

/// Runs `up` on a model. Returns each distinct state that a kill would leave, with or without the action's node, and
/// the first point that leaves it.
pub(super) fn killed_anywhere(begun: &Model) -> Vec<(String, Model)> {
    let undisturbed = begun.clone();
    let killed = Killed {
        model: &undisturbed,
        kills: Cell::default(),
        states: RefCell::default(),
        left: RefCell::default(),
    };
    assert_eq!(driven(&undisturbed, &killed).unwrap(), Outcome::Changed);
    assert_healthy(&undisturbed);
    let left = killed.left.into_inner();
    println!("{} kills leave {} states", killed.kills.get(), left.len());
    left
}

/// States from which an `up` has finished, and how many rounds that took.
static KNOWN: Mutex<BTreeMap<Sha256, usize>> = Mutex::new(BTreeMap::new());

/// An `up` that stops at the first state whose outcome is known.
struct CachedRun<'a> {
    model: &'a Model,
    /// A hash of the inputs that do not change during the run.
    constant: Sha256,
    /// A copy of the control loop's progress.
    run: RefCell<ReconcileProgress>,
    passed: RefCell<Vec<Sha256>>,
    /// The rounds that remained at the known state.
    left: Cell<Option<usize>>,
}

impl<'a> CachedRun<'a> {
    fn new(model: &'a Model) -> Self {
        let Model {
            plan,
            recorded,
            target,
            lost,
            backup,
            state: _,
        } = model;
        let constant = format!("{plan:?}{recorded:?}{target:?}{lost:?}{backup}");
        Self {
            model,
            constant: Sha256::of(constant.as_bytes()),
            run: RefCell::new(model.begun()),
            passed: RefCell::default(),
            left: Cell::default(),
        }
    }

    /// A hash of everything that determines the next step.
    fn place(&self) -> Sha256 {
        let (run, state) = (self.run.borrow(), self.model.state.borrow());
        let all = format!("{}{run:?}{}", self.constant, present(&state));
        Sha256::of(all.as_bytes())
    }
}

impl ReconcileTarget for CachedRun<'_> {
    fn begun(&self) -> ReconcileProgress {
        self.model.begun()
    }

    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        let place = self.place();
        // A kill may still come.
        if self.model.state.borrow().kills.is_empty() {
            let known = KNOWN.lock().unwrap().get(&place).copied();
            self.left.set(known);
            if known.is_some() {
                return Err(dead());
            }
        }
        self.passed.borrow_mut().push(place);
        self.model.observe().await
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let result = self.model.act(action).await;
        let mut run = self.run.borrow_mut();
        match result {
            Ok(_) => run.record_success(action),
            Err(_) => run.given_up.extend(action.node().cloned()),
        }
        result
    }
}

/// Runs `up` until it is no longer killed, and asserts that a successful run leaves a healthy cluster. It may stop
/// early at a state from which another run has finished.
pub(super) fn resume(model: &Model) -> Result<(), ReconcileError> {
    let mut attempt = CachedRun::new(model);
    let mut result = driven(model, &attempt);
    while model.revive() {
        attempt = CachedRun::new(model);
        result = driven(model, &attempt);
    }
    let left = attempt.left.get();
    if left.is_none() {
        result?;
        assert_healthy(model);
    }
    let passed = attempt.passed.into_inner();
    let rounds = passed.len() + left.unwrap_or_default();
    let most = control_loop::rounds(&model.plan, model.recorded.as_ref());
    assert!(rounds <= most, "{rounds}\n{}", model.trace());
    let known = passed.into_iter().zip((1..=rounds).rev());
    KNOWN.lock().unwrap().extend(known);
    Ok(())
}
