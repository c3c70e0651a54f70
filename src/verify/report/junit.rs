//! Formats a verdict or a matrix as JUnit XML, for CI systems.

use camino::Utf8Path;
use regent_model::xml::{self, XmlError};
use serde::Serialize;

use super::svg::is_invalid_in_xml;
use crate::error::VerifyError;
use crate::evidence::write_file;
use crate::verdict::{Ruling, Verdict};
use crate::{Cell, Matrix, Seen};

#[derive(Serialize)]
struct Suites {
    testsuite: Suite,
}

#[derive(Serialize)]
struct Suite {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@tests")]
    tests: usize,
    #[serde(rename = "@failures")]
    failures: usize,
    #[serde(rename = "@skipped")]
    skipped: usize,
    #[serde(rename = "@timestamp", skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
    #[serde(rename = "@time", skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    testcase: Vec<Case>,
}

#[derive(Serialize)]
struct Case {
    #[serde(rename = "@classname")]
    class: String,
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@time", skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Message>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<Message>,
}

#[derive(Serialize)]
struct Message {
    #[serde(rename = "@message")]
    message: String,
}

/// Returns one test case for the run, and one each for the budgets, the ledger, the watch and the registers. In a void
/// run the first fails, so that the pipeline does not turn green, and the others are skipped.
pub(super) fn junit(verdict: &Verdict) -> Result<String, XmlError> {
    let void = verdict.verdict == Ruling::Void;
    let seconds = |ms: f64| format!("{:.3}", ms / 1e3);
    let case = |name: String, time: f64, broken: Option<String>| {
        let message = |message| Message { message };
        Case {
            class: format!("regent.{}", verdict.cluster),
            name,
            time: Some(seconds(time)),
            failure: broken.filter(|_| !void).map(message),
            skipped: void.then(|| message("the run is void".to_owned())),
        }
    };
    let length = verdict.phases.end.since(verdict.phases.load).as_secs_f64() * 1e3;
    let whole = (verdict.verdict != Ruling::Pass).then(|| verdict.reasons.join("; "));
    let mut cases = vec![Case {
        skipped: None,
        failure: whole.map(|message| Message { message }),
        ..case(verdict.fault.words.clone(), length, None)
    }];
    for check in &verdict.budgets {
        let measured = check.measured_ms.unwrap_or(0.0);
        let took = match check.measured_ms {
            Some(ms) => format!("{} s", seconds(ms)),
            None => check.budget.endless().to_owned(),
        };
        let limit = seconds(check.limit_ms as f64);
        let broken = (!check.held).then(|| format!("{took}, the budget is {limit} s"));
        cases.push(case(check.budget.junit_name().to_owned(), measured, broken));
    }
    for check in verdict.workloads.iter().flat_map(|it| &it.budgets) {
        let measured = check.measured_ms().unwrap_or(0.0);
        cases.push(case(check.title(), measured, check.failure()));
    }
    for check in &verdict.checks {
        let broken = (!check.held).then(|| check.reasons.join("; "));
        let outage = check.outage_ms.unwrap_or(0.0);
        cases.push(case(format!("check {}", check.name), outage, broken));
    }
    let mut guarantee = |name: &str, key: &str, is_sound: bool| {
        let broken = (!is_sound).then(|| format!("see verdict.json, {key}"));
        cases.push(case(name.to_owned(), 0.0, broken));
    };
    let durable = "no acknowledged write is lost";
    guarantee(durable, "ledger", verdict.ledger.is_sound());
    let ordered = "the watch delivers each write once and in order";
    guarantee(ordered, "watch", verdict.watch.is_sound());
    let linearizable = "calls to the same object are linearizable";
    guarantee(linearizable, "registers", verdict.registers.is_sound());
    let suite = Suite {
        timestamp: Some(verdict.started.to_string()),
        time: Some(seconds(length)),
        ..Suite::of(verdict.run.clone(), cases)
    };
    document(suite)
}

/// Rewrites the `junit.xml` of a run that is repeated, so that a CI system shows the attempt but does not count it as failed.
pub fn mark_repeated(verdict: &Verdict, directory: &Utf8Path) -> Result<(), VerifyError> {
    let class = format!("regent.{}", verdict.cluster);
    let case = Case::repeated(class, &verdict.fault.words, &verdict.run, &verdict.reasons);
    let text = document(Suite::of(verdict.run.clone(), vec![case]))?;
    Ok(write_file(directory, "junit.xml", &text)?)
}

impl Case {
    /// A void run that another one has replaced. It has a name of its own, because CI systems keep one result for each.
    fn repeated(class: String, name: &str, run: &str, reasons: &[String]) -> Self {
        let message = format!("void, and repeated: {}", reasons.join("; "));
        Self {
            class,
            name: format!("{name} (attempt {run})"),
            time: None,
            failure: None,
            skipped: Some(Message { message }),
        }
    }
}

/// Returns one test case for each cell of a matrix, after one for each of its repeated runs. A cell fails if it is
/// worse than expected, void, or required but unsupported. It is skipped if it need not run or has not run yet.
pub(crate) fn of_matrix(matrix: &Matrix) -> Result<String, XmlError> {
    let case = |cell: &Cell| {
        let message = match cell.reasons() {
            [] => cell.word(),
            reasons => format!("{}: {}", cell.word(), reasons.join("; ")),
        };
        let message = Some(Message { message });
        let (failure, skipped) = match &cell.seen {
            None => (None, message),
            Some(_) if cell.is_skipped() => (None, message),
            Some(_) if cell.is_as_expected() => (None, None),
            Some(_) => (message, None),
        };
        Case {
            class: "regent.matrix".to_owned(),
            name: cell.words(),
            time: None,
            failure,
            skipped,
        }
    };
    let mut cases = Vec::new();
    for cell in &matrix.cells {
        let last = case(cell);
        for seen in &cell.repeated {
            if let Seen::Void { run, reasons } = seen {
                cases.push(Case::repeated(last.class.clone(), &last.name, run, reasons));
            }
        }
        cases.push(last);
    }
    document(Suite::of("matrix".to_owned(), cases))
}

impl Suite {
    fn of(name: String, cases: Vec<Case>) -> Self {
        Self {
            name,
            tests: cases.len(),
            failures: cases.iter().filter(|case| case.failure.is_some()).count(),
            skipped: cases.iter().filter(|case| case.skipped.is_some()).count(),
            timestamp: None,
            time: None,
            testcase: cases,
        }
    }
}

fn document(suite: Suite) -> Result<String, XmlError> {
    let mut text = xml::to_string("testsuites", &Suites { testsuite: suite })?;
    text.retain(|character| !is_invalid_in_xml(character));
    Ok(text)
}
