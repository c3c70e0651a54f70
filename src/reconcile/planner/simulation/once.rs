//! What need not be done twice: to make a cluster that another case has made, to go on from what another kill has left, and to go the rest of
//! a way that another `up` has gone.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use super::model::{Kill, Model, State, dead};
use super::{assert_healthy, driven};
use crate::reconcile::control_loop::{self, Outcome, Worked};
use crate::reconcile::observe::state::{ObservedState, ReconcileProgress};
use crate::reconcile::{Action, ReconcileError};
use crate::sha256::Sha256;

/// Returns what was made of this before, or makes it.
pub(super) fn once<K: Clone + PartialEq, V: Clone>(
    made: &Mutex<Vec<(K, V)>>,
    of: &K,
    make: impl FnOnce() -> V,
) -> V {
    let known = made
        .lock()
        .unwrap()
        .iter()
        .find(|(known, _)| known == of)
        .cloned();
    if let Some((_, value)) = known {
        return value;
    }
    let value = make();
    made.lock().unwrap().push((of.clone(), value.clone()));
    value
}

/// All that there is, whatever has led there.
fn present(state: &State) -> String {
    let state = State {
        acted: 0,
        kills: Vec::new(),
        trace: String::new(),
        ..state.clone()
    };
    format!("{state:?}")
}

/// An `up` to its end, and what it would have left behind wherever it had been killed.
struct Killed<'a> {
    model: &'a Model,
    kills: Cell<usize>,
    states: RefCell<BTreeSet<Sha256>>,
    left: RefCell<Vec<(String, Model)>>,
}

impl Worked for Killed<'_> {
    fn begun(&self) -> ReconcileProgress {
        self.model.begun()
    }

    async fn look(&self) -> Result<ObservedState, ReconcileError> {
        self.model.look().await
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
                // What it says nobody hears.
                let _ = killed.carry_out(action);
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

/// Runs `up` on a model to its end; returns what is left where it is killed, alone or with the node that it works on, with the first such place.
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

/// Where an `up` has been that came to its end, and how many rounds it took from there.
static KNOWN: Mutex<BTreeMap<Sha256, usize>> = Mutex::new(BTreeMap::new());

/// An `up` that stops where it is known how it ends.
struct Way<'a> {
    model: &'a Model,
    /// What does not change on the way.
    constant: Sha256,
    /// What it has learnt, as its loop has it.
    run: RefCell<ReconcileProgress>,
    passed: RefCell<Vec<Sha256>>,
    /// How many rounds were left where it has stopped.
    left: Cell<Option<usize>>,
}

impl<'a> Way<'a> {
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

    /// All that decides what comes next.
    fn place(&self) -> Sha256 {
        let (run, state) = (self.run.borrow(), self.model.state.borrow());
        let all = format!("{}{run:?}{}", self.constant, present(&state));
        Sha256::of(all.as_bytes())
    }
}

impl Worked for Way<'_> {
    fn begun(&self) -> ReconcileProgress {
        self.model.begun()
    }

    async fn look(&self) -> Result<ObservedState, ReconcileError> {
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
        self.model.look().await
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        let told = self.model.act(action).await;
        let mut run = self.run.borrow_mut();
        match told {
            Ok(_) => run.after(action),
            Err(_) => run.given_up.extend(action.node().cloned()),
        }
        told
    }
}

/// Runs `up` until nothing kills it. Where it comes to its end the cluster is healthy; the model may be left before that, where another `up` has shown
/// the rest.
pub(super) fn goes_on(model: &Model) -> Result<(), ReconcileError> {
    let mut way = Way::new(model);
    let mut told = driven(model, &way);
    while model.revive() {
        way = Way::new(model);
        told = driven(model, &way);
    }
    let left = way.left.get();
    if left.is_none() {
        told?;
        assert_healthy(model);
    }
    let passed = way.passed.into_inner();
    let rounds = passed.len() + left.unwrap_or_default();
    let most = control_loop::rounds(&model.plan, model.recorded.as_ref());
    assert!(rounds <= most, "{rounds}\n{}", model.trace());
    let known = passed.into_iter().zip((1..=rounds).rev());
    KNOWN.lock().unwrap().extend(known);
    Ok(())
}
