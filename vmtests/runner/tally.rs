//! Prints and counts the results of steps, and writes them as JUnit XML.

use std::error::Error;
use std::fmt::Write as _;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use quick_xml::escape::escape;
use regent_cli::show::duration;
use regent_model::event::chain;

use crate::harness::check::{Result, contains_all};

/// The results of one run. Both lanes add to it.
pub struct Tally {
    junit: Option<Utf8PathBuf>,
    begun: Instant,
    entries: Mutex<Vec<Entry>>,
}

struct Entry {
    journey: &'static str,
    step: &'static str,
    took: Duration,
    outcome: Outcome,
}

enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

impl Tally {
    pub fn new(junit: Option<Utf8PathBuf>) -> Self {
        let (begun, entries) = (Instant::now(), Mutex::default());
        Self {
            junit,
            begun,
            entries,
        }
    }

    /// Runs a step, and prints its result and its time. Returns true if it passed.
    pub fn record(
        &self,
        journey: &'static str,
        step: &'static str,
        run: impl FnOnce() -> Result,
    ) -> bool {
        println!("running {journey}: {step}");
        let begun = Instant::now();
        let result = run().map_err(|error| chain(&*error));
        let (took, has_passed) = (begun.elapsed(), result.is_ok());
        let outcome = result.map_or_else(Outcome::Failed, |()| Outcome::Passed);
        self.add(Entry {
            journey,
            step,
            took,
            outcome,
        });
        has_passed
    }

    pub fn skip(&self, journey: &'static str, step: &'static str, reason: &str) {
        let (took, outcome) = (Duration::ZERO, Outcome::Skipped(reason.to_owned()));
        self.add(Entry {
            journey,
            step,
            took,
            outcome,
        });
    }

    /// Counts a run for which this machine lacks something. In CI that is a failure.
    pub fn cannot_run(&self, missing: &str) {
        let reason = format!("this machine lacks what a lab needs: {missing}");
        match regent_testing::skipped::is_failure() {
            true => self.error(&*Box::<dyn Error>::from(reason)),
            false => self.skip("runner", "all", &reason),
        }
    }

    /// Counts an error outside any step.
    pub fn error(&self, error: &dyn Error) {
        let (took, outcome) = (Duration::ZERO, Outcome::Failed(chain(error)));
        self.add(Entry {
            journey: "runner",
            step: "run",
            took,
            outcome,
        });
    }

    /// Rewrites the report each time, so that a run that is killed leaves its results.
    fn add(&self, entry: Entry) {
        let (name, took) = (
            format!("{}: {}", entry.journey, entry.step),
            duration(entry.took),
        );
        match &entry.outcome {
            Outcome::Passed => println!("ok      {name} ({took})"),
            Outcome::Failed(why) => println!("FAILED  {name} ({took}): {why}"),
            Outcome::Skipped(why) => println!("SKIPPED {name}: {why}"),
        }
        let mut entries = self.entries();
        entries.push(entry);
        if let Some(path) = &self.junit {
            let directory = std::fs::create_dir_all(path.with_file_name(""));
            if let Err(error) = directory.and_then(|()| std::fs::write(path, junit(&entries))) {
                println!("cannot write {path}: {error}");
            }
        }
    }

    /// Prints the summary and returns the exit code.
    pub fn finish(&self) -> ExitCode {
        let entries = self.entries();
        println!();
        if let Some(path) = &self.junit {
            for (journey, steps) in by_journey(&entries) {
                println!(
                    "{:>12}  {journey}",
                    duration(steps.iter().map(|it| it.took).sum())
                );
            }
            println!("\nJUnit report: {path}");
        }
        let (mut passed, mut failed, mut skipped) = (0, 0, 0);
        for entry in entries.iter() {
            match entry.outcome {
                Outcome::Passed => passed += 1,
                Outcome::Skipped(_) => skipped += 1,
                Outcome::Failed(_) => {
                    println!("failed: {}: {}", entry.journey, entry.step);
                    failed += 1;
                }
            }
        }
        println!(
            "{passed} passed, {failed} failed, {skipped} skipped in {}",
            duration(self.begun.elapsed())
        );
        ExitCode::from(u8::from(failed > 0))
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn by_journey(entries: &[Entry]) -> std::collections::BTreeMap<&str, Vec<&Entry>> {
    let mut journeys = std::collections::BTreeMap::<_, Vec<_>>::new();
    for entry in entries {
        journeys.entry(entry.journey).or_default().push(entry);
    }
    journeys
}

fn junit(entries: &[Entry]) -> String {
    // XML has no way to write a terminal's control characters.
    let text =
        |raw: &str| escape(raw.replace(|c: char| c.is_control() && c != '\n', "")).into_owned();
    let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n".to_owned();
    for (journey, steps) in by_journey(entries) {
        let failures = steps
            .iter()
            .filter(|it| matches!(it.outcome, Outcome::Failed(_)))
            .count();
        let _ = writeln!(
            xml,
            r#"<testsuite name="{journey}" tests="{}" failures="{failures}">"#,
            steps.len()
        );
        for Entry {
            step,
            took,
            outcome,
            ..
        } in steps
        {
            let detail = match outcome {
                Outcome::Passed => String::new(),
                Outcome::Failed(why) => format!("<failure>{}</failure>", text(why)),
                Outcome::Skipped(why) => format!(r#"<skipped message="{}"/>"#, text(why)),
            };
            let time = took.as_secs_f64();
            let _ = writeln!(
                xml,
                r#"<testcase classname="{journey}" name="{step}" time="{time:.1}">{detail}</testcase>"#
            );
        }
        xml.push_str("</testsuite>\n");
    }
    xml + "</testsuites>\n"
}

/// One of the runner's tests.
pub fn junit_has_every_result() -> Result {
    let outcomes = [
        Outcome::Passed,
        Outcome::Failed("<a> & \x1b[1m".into()),
        Outcome::Skipped("\"why\"".into()),
    ];
    let entry = |outcome| Entry {
        journey: "example",
        step: "step",
        took: Duration::ZERO,
        outcome,
    };
    contains_all(
        junit(&outcomes.map(entry)),
        &[
            r#"<testsuite name="example" tests="3" failures="1">"#,
            "<failure>&lt;a&gt; &amp; [1m</failure>",
            r#"<skipped message="&quot;why&quot;"/>"#,
        ],
    )
}
