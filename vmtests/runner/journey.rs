//! A journey: one fixture, such as a lab or a rack of servers, and the steps that run on it.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::harness::check::Result;
use crate::harness::workspace::Workspace;
use crate::journeys::capabilities::Capability;

/// When a step runs. The long suite includes CI's steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Suite {
    Ci,
    Long,
    Release,
    Bench,
}

/// How the steps of a journey relate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Each step starts from what the fixture created, whatever the others did.
    Independent,
    /// Each step builds on the earlier ones of its own and of the more frequent suites.
    Sequential,
}

/// What a journey's table says about a step, or about the creation of its fixture.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub name: &'static str,
    pub suite: Suite,
    pub proves: &'static [Capability],
    /// Whether nothing else may run meanwhile. Most such steps need a valid verdict, and even an idle cluster can void one.
    pub is_alone: bool,
}

impl Step {
    pub const fn alone(mut self) -> Self {
        self.is_alone = true;
        self
    }
}

/// What the steps of a journey run on.
pub trait Fixture: Sized {
    /// Remembers the state that independent steps start from.
    fn save(&mut self) -> Result {
        Ok(())
    }

    /// Checks what an independent step has left. Returns false if the next step needs the saved state back.
    fn is_intact(&mut self) -> Result<bool> {
        Ok(true)
    }

    /// Checks that people can work with the cluster that the last step has left, if there is one.
    fn works(&self) -> Result {
        Ok(())
    }

    /// Returns to the saved state.
    fn restore(&mut self) -> Result {
        Ok(())
    }

    /// Leaves the fixture running for `--resume`. Returns false if it cannot outlive this process.
    fn keep(self) -> Result<bool> {
        Ok(false)
    }

    /// Removes the fixture, and fails if anything is left on this machine.
    fn end(self) -> Result {
        Ok(())
    }
}

/// The runner, as a journey sees it.
pub trait Observer {
    /// Runs a step and reports its result. Returns true if it passed.
    fn run(&self, step: &Step, work: &mut dyn FnMut() -> Result) -> bool;

    /// Reports a step that does not run.
    fn skip(&self, step: &Step, reason: &str);

    fn is_interrupted(&self) -> bool;

    /// Whether a failure keeps the fixture.
    fn keeps_failures(&self) -> bool;
}

pub type Create<F> = fn(&Workspace) -> Result<F>;
pub type Work<F> = fn(&mut F) -> Result;

type Run = Box<dyn Fn(&Journey, &[usize], &Workspace, &dyn Observer) + Send + Sync>;

pub struct Journey {
    /// It also names the journey's lab, so it must be a short DNS label.
    pub name: &'static str,
    /// How long it takes in the long suite on two cores: beside another journey, unless it has a step that runs alone. For a
    /// journey outside that suite, this is an estimate.
    pub minutes: u32,
    pub order: Order,
    pub fixture: Step,
    pub steps: Vec<Step>,
    run: Run,
}

impl Journey {
    pub fn new<F: Fixture + 'static>(
        (name, minutes, order): (&'static str, u32, Order),
        (fixture, create): (Step, Create<F>),
        steps: Vec<(Step, Work<F>)>,
    ) -> Self {
        let (steps, work): (Vec<Step>, Vec<_>) = steps.into_iter().unzip();
        let suite = steps.iter().map(|step| step.suite).min();
        Self {
            name,
            minutes,
            order,
            fixture: Step {
                suite: suite.unwrap_or(fixture.suite),
                ..fixture
            },
            steps,
            run: Box::new(move |journey, chosen, workspace, observer| {
                let steps = chosen.iter().map(|at| (&journey.steps[*at], work[*at]));
                journey.travel(create, &steps.collect::<Vec<_>>(), workspace, observer);
            }),
        }
    }

    /// Creates the fixture, runs the steps with these indexes, and removes the fixture.
    pub fn run(&self, chosen: &[usize], workspace: &Workspace, observer: &dyn Observer) {
        (self.run)(self, chosen, workspace, observer);
    }

    fn travel<F: Fixture>(
        &self,
        create: Create<F>,
        steps: &[(&Step, Work<F>)],
        workspace: &Workspace,
        observer: &dyn Observer,
    ) {
        let is_independent = self.order == Order::Independent;
        let mut created = None;
        observer.run(&self.fixture, &mut || {
            let mut fixture = guarded(|| create(workspace))?;
            if is_independent {
                workspace.once("save", || fixture.save())?;
            }
            created = Some(fixture);
            Ok(())
        });
        let Some(mut fixture) = created else {
            return steps
                .iter()
                .for_each(|(step, _)| observer.skip(step, "the fixture failed"));
        };

        let (mut has_failed, mut is_intact) = (false, !workspace.is_resumed());
        for (step, work) in steps {
            if workspace.has_done(step.name) {
                observer.skip(step, "it passed before this resume");
            } else if observer.is_interrupted() {
                observer.skip(step, "interrupted");
            } else if has_failed && (!is_independent || observer.keeps_failures()) {
                observer.skip(step, "an earlier step failed");
            } else {
                has_failed |= !observer.run(step, &mut || {
                    if is_independent && !std::mem::take(&mut is_intact) {
                        fixture.restore()?;
                    }
                    workspace.once(step.name, || {
                        guarded(|| work(&mut fixture))?;
                        is_intact = is_independent && fixture.is_intact()?;
                        Ok(())
                    })
                });
            }
        }
        if !has_failed && !observer.is_interrupted() && (is_intact || !is_independent) {
            has_failed = !observer.run(&self.last_step("the_cluster_works"), &mut || {
                fixture.works()
            });
        }
        self.finish(fixture, has_failed, workspace, observer);
    }

    /// A step with which every journey ends.
    const fn last_step(&self, name: &'static str) -> Step {
        Step {
            name,
            is_alone: false,
            ..self.fixture
        }
    }

    fn finish(
        &self,
        fixture: impl Fixture,
        has_failed: bool,
        workspace: &Workspace,
        observer: &dyn Observer,
    ) {
        if has_failed && observer.keeps_failures() {
            if fixture.keep().is_ok_and(|is_kept| is_kept)
                && fs::write(workspace.kept(), "").is_ok()
            {
                println!(
                    "        kept in {}; `--resume {}` continues",
                    workspace.path(),
                    self.name
                );
            }
        } else if !has_failed && !observer.is_interrupted() {
            let step = self.last_step("nothing_is_left");
            let mut fixture = Some(fixture);
            observer.run(&step, &mut || fixture.take().map_or(Ok(()), Fixture::end));
        }
    }
}

/// Turns a panic into a failure, so that the other steps still run.
fn guarded<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err("an assertion failed, see above".into()))
}

/// Declares a journey. A step is `Suite(function, Capability…)`, with `.alone()` if it needs that. The steps and the fixture
/// take their functions' names.
macro_rules! journey {
    (@name $name:ident) => { stringify!($name) };
    (@name $module:ident::$($rest:ident)::+) => { journey!(@name $($rest)::+) };
    (@step $suite:ident $($path:ident)::+ $(, $capability:ident)*) => {
        $crate::runner::journey::Step {
            name: journey!(@name $($path)::+),
            suite: $crate::runner::journey::Suite::$suite,
            proves: &[$($crate::journeys::capabilities::Capability::$capability),*],
            is_alone: false,
        }
    };
    (
        $name:literal, $minutes:literal minutes, $order:ident,
        Fixture($($create:ident)::+ $(, $created:ident)*),
        $($suite:ident($($work:ident)::+ $(, $capability:ident)*) $(.$modifier:ident())?,)+
    ) => {
        $crate::runner::journey::Journey::new(
            ($name, $minutes, $crate::runner::journey::Order::$order),
            (journey!(@step Ci $($create)::+ $(, $created)*), $($create)::+),
            vec![$((journey!(@step $suite $($work)::+ $(, $capability)*)$(.$modifier())?, |fixture| $($work)::+(fixture))),+],
        )
    };
}
pub(crate) use journey;
