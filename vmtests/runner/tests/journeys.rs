//! How journeys are chosen and run, and that their tables agree with the docs.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;

use camino::Utf8Path;

use crate::harness::check::{Result, equal, expect};
use crate::harness::workspace::Workspace;
use crate::journeys::capabilities::{self, Basis, ROWS};
use crate::runner::journey::{Fixture, Journey, Observer, Order, Step, Suite, journey};
use crate::runner::selection::{Part, choose, take_longest_tail};

thread_local! {
    static LOG: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn log(event: impl Into<String>) {
    LOG.with_borrow_mut(|log| log.push(event.into()));
}

/// A fixture that only logs. Its step `second` fails unless the journey is resumed.
struct Fake {
    is_resumed: bool,
}

impl Fixture for Fake {
    fn restore(&mut self) -> Result {
        log("restored");
        Ok(())
    }

    fn keep(self) -> Result<bool> {
        Ok(true)
    }
}

#[expect(clippy::unnecessary_wraps, reason = "a fixture's signature")]
fn created(workspace: &Workspace) -> Result<Fake> {
    Ok(Fake {
        is_resumed: workspace.is_resumed(),
    })
}

#[expect(clippy::unnecessary_wraps, reason = "a step's signature")]
const fn first(_: &Fake) -> Result {
    Ok(())
}

fn second(fake: &Fake) -> Result {
    expect(fake.is_resumed, "a resume")
}

use self::{first as third, first as fourth};

fn example(order: Order) -> Journey {
    let mut journey = journey! { "example", 1 minutes, Sequential,
        Fixture(created),
        Ci(first),
        Long(second),
        Release(third),
        Ci(fourth),
    };
    journey.order = order;
    journey
}

struct Logger {
    keeps_failures: bool,
}

impl Observer for Logger {
    fn run(&self, step: &Step, work: &mut dyn FnMut() -> Result) -> bool {
        let has_passed = work().is_ok();
        log(format!(
            "{}{}",
            step.name,
            if has_passed { "" } else { " failed" }
        ));
        has_passed
    }

    fn skip(&self, step: &Step, _: &str) {
        log(format!("{} skipped", step.name));
    }

    fn is_interrupted(&self) -> bool {
        false
    }

    fn keeps_failures(&self) -> bool {
        self.keeps_failures
    }
}

/// Runs the example's first three steps as `--resume` would, or without it. Returns what happened.
fn travel(order: Order, directory: &tempfile::TempDir, resume: bool) -> Result<String> {
    let workspace = Workspace::open_in(directory.path().try_into()?, "example", resume)?;
    example(order).run(
        &[0, 1, 2],
        &workspace,
        &Logger {
            keeps_failures: resume,
        },
    );
    workspace.close()?;
    Ok(LOG.take().join(", "))
}

pub fn a_failure_ends_a_sequential_journey() -> Result {
    equal(
        travel(Order::Sequential, &tempfile::tempdir()?, false)?,
        "created, first, second failed, third skipped",
    )
}

pub fn an_independent_step_starts_from_the_saved_state() -> Result {
    equal(
        travel(Order::Independent, &tempfile::tempdir()?, false)?,
        "created, first, second failed, restored, third",
    )
}

pub fn a_kept_journey_resumes_at_its_failure() -> Result {
    let directory = tempfile::tempdir()?;
    travel(Order::Sequential, &directory, true)?;
    equal(
        travel(Order::Sequential, &directory, true)?,
        "created, first skipped, second, third, the_cluster_works, nothing_is_left",
    )?;
    expect(!directory.path().join("example").exists(), "no workspace")
}

pub fn a_step_brings_the_steps_that_it_builds_on() -> Result {
    for (order, suite, word, expected) in [
        (Order::Sequential, Suite::Ci, "example", vec![0, 3]),
        (Order::Sequential, Suite::Ci, "fourth", vec![0, 3]),
        (Order::Sequential, Suite::Release, "example", vec![0, 1, 2]),
        (Order::Independent, Suite::Release, "thi", vec![2]),
        (Order::Sequential, Suite::Ci, "second", vec![]),
    ] {
        let all = [example(order)];
        let chosen = choose(&all, &[suite], &[word.to_owned()]);
        equal(
            Vec::from_iter(chosen.into_iter().flat_map(|it| it.steps)),
            expected,
        )?;
    }
    Ok(())
}

pub fn a_journeys_name_selects_no_other_step() -> Result {
    let mut all = [example(Order::Sequential), example(Order::Sequential)];
    all[1].name = "first";
    let chosen = choose(&all, &[Suite::Ci], &["first".to_owned()]);
    equal(
        Vec::from_iter(chosen.iter().map(|it| it.journey.name)),
        ["first"],
    )
}

pub fn the_second_lane_starts_beside_the_longest_tail() -> Result {
    let mut all = [example(Order::Sequential), example(Order::Sequential)];
    all[1].name = "short";
    all[0].steps[0].is_alone = true;
    all[1].steps[1].is_alone = true;
    let mut alone = choose(&all, &[Suite::Ci, Suite::Long], &[]);
    let last = take_longest_tail(&mut alone).ok_or("no journey")?;
    equal((last.journey.name, alone.len()), ("example", 1))
}

/// A journey's name is its lab's, which is host-wide, and a step's name marks it as done.
pub fn names_are_unique(all: &[Journey]) -> Result {
    equal(
        BTreeSet::from_iter(all.iter().map(|it| it.name)).len(),
        all.len(),
    )?;
    all.iter().try_for_each(|journey| {
        // Its second lab's twin has the longest name.
        format!("{}-2-twin", journey.name).parse::<regent_model::name::ClusterName>()?;
        equal(
            BTreeSet::from_iter(journey.steps.iter().map(|it| it.name)).len(),
            journey.steps.len(),
        )
    })
}

pub fn the_long_suite_splits_into_half_hours(all: &[Journey]) -> Result {
    /// As `docs/contributing/testing.md` says.
    const PARTS: usize = 8;
    let suite = || choose(all, &[Suite::Ci, Suite::Long], &[]);
    let mut names = Vec::new();
    for number in 1..=PARTS {
        let part = Part { number, of: PARTS }.select(suite());
        let seconds: u32 = part.iter().map(|it| it.cost()).sum();
        expect(
            seconds <= 30 * 60,
            format_args!("half an hour for part {number}, not {seconds} s"),
        )?;
        names.extend(part.iter().map(|it| it.journey.name));
    }
    equal(names.len(), suite().len())?;
    equal(
        BTreeSet::from_iter(names),
        BTreeSet::from_iter(suite().iter().map(|it| it.journey.name)),
    )
}

pub fn every_capability_has_its_proof(all: &[Journey]) -> Result {
    ROWS.iter().try_for_each(|row| {
        let is_proven = capabilities::proof(row.capability, all).is_some();
        let agrees = row.basis == Basis::StandIn || is_proven == (row.basis == Basis::Real);
        expect(
            agrees,
            format_args!("a step for {:?} exactly if it is tested", row.capability),
        )
    })
}

pub fn the_page_of_what_is_tested_is_current(all: &[Journey]) -> Result {
    let path = Utf8Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/tested.md");
    let page = capabilities::page(all);
    if std::env::var_os("REGENT_BLESS").is_some() {
        fs::write(&path, &page)?;
    }
    expect(
        fs::read_to_string(&path)? == page,
        "a current page; run `REGENT_BLESS=1 cargo test --test vmtests`",
    )
}
