//! The HTML report: one self-contained page.

use std::collections::BTreeMap;
use std::time::Duration;

use camino::Utf8Path;
use minijinja::value::{Serde, Value};
use minijinja::{Environment, context};

use super::calls;
use super::impact::impact;
use super::junit::junit;
use super::lanes::{Lane, lanes};
use super::spread::{Spread, spreads};
use super::svg::draw;
use crate::clock::{Moment, millis};
use crate::error::VerifyError;
use crate::evidence::{Evidence, pretty, write_file};
use crate::in_cluster_probes::every;
use crate::judge::counted;
use crate::operation::shorten_command;
use crate::outage::Window;
use crate::subject::is_emulated;
use crate::summary::{self, facts, headline, never_started, resolution, unanswered, word};
use crate::verdict::Verdict;

const TEMPLATE: &str = include_str!("report.html");

/// Adds filtering and zooming. The page is complete without it.
const SCRIPT: &str = include_str!("report.js");

/// The style sheet of every page.
const STYLE: &str = include_str!("style.css");

/// The close-up shows this much before the fault, and at least this much after it.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(5);

/// The most bad samples listed for each probe. Browsers cope with some tens of thousands of rows.
const LISTED: usize = 2000;

/// Writes `junit.xml`, `timeline.svg`, `report.html` and, last, `verdict.json`, which marks the report as complete.
pub(crate) fn write(
    evidence: &Evidence,
    verdict: &Verdict,
    out: &Utf8Path,
) -> Result<(), VerifyError> {
    write_file(out, "junit.xml", &junit(verdict)?)?;
    write_file(
        out,
        "timeline.svg",
        &draw(&lanes(evidence), &evidence.run, full_run(evidence)),
    )?;
    write_file(out, "report.html", &page(evidence, verdict)?)?;
    write_file(out, "verdict.json", &pretty(verdict))?;
    Ok(())
}

/// Renders the HTML report.
pub(super) fn page(evidence: &Evidence, verdict: &Verdict) -> Result<String, minijinja::Error> {
    let lanes = lanes(evidence);
    let phases = evidence.run.phases;
    let timeline = draw(&lanes, &evidence.run, full_run(evidence));
    let closeup = closeup(evidence, verdict).map(|window| draw(&lanes, &evidence.run, window));
    let origin = phases.origin();
    let events: Vec<Value> = evidence
        .events
        .iter()
        .map(|event| {
            context! {
                at => format!("{:+.3}", event.at.millis_from(origin) / 1e3),
                blur => event.blur_ms,
                subject => event.what.subject(),
                what => event.what.to_string(),
            }
        })
        .collect();
    let servers = servers(evidence);
    let (bad, all_bad) = bad(&lanes, origin, &servers);
    let of_command = verdict.operation.is_some();
    let since = match phases.fault {
        None => "the start of the load",
        Some(_) if of_command => "the start of the command",
        Some(_) => "the fault",
    };
    let words = context! {
        v => Value::from(Serde(verdict)),
        word => word(verdict.verdict),
        headline => headline(verdict),
        impact => impact(verdict),
        started => !never_started(verdict),
        emulated => is_emulated(&verdict.subject),
        probes => probes(verdict),
        inside => inside(verdict),
        workloads => verdict.workloads.as_ref().map(super::workloads::section).transpose()?,
        inside_hz => format!("{:.0}", every(verdict.load).as_secs_f64().recip()),
        inside_resolution => resolution(Some(millis(every(verdict.load)))),
        client_go => super::client_go::section(verdict),
        counted => counted(of_command),
        of_command,
        since,
        budgets => budgets(verdict),
        checks => super::checks::section(verdict),
        facts => facts(verdict),
        command => command(verdict),
        events,
        bad,
        all_bad,
        spreads => spread(&lanes, evidence),
        contradictions => contradictions(verdict),
        clients => clients(&lanes),
        servers => Value::from(Serde(&servers)),
        timeline => Value::from_safe_string(timeline),
        closeup => closeup.map(Value::from_safe_string),
        script => Value::from_safe_string(SCRIPT.to_owned()),
    };
    fill_in(TEMPLATE, words)
}

/// Renders an HTML template, and escapes its values.
pub(crate) fn fill_in(template: &str, words: Value) -> Result<String, minijinja::Error> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(minijinja::UndefinedBehavior::Strict);
    environment.add_filter("s", summary::seconds);
    environment.add_filter("ms", summary::milliseconds);
    environment.add_template("style.css", STYLE)?;
    environment.add_template("checks.html", include_str!("checks.html"))?;
    environment.add_template("client_go.html", super::client_go::TEMPLATE)?;
    // A name that ends in .html turns escaping on.
    environment.add_template("page.html", template)?;
    environment.get_template("page.html")?.render(words)
}

/// The labels of the probes' lanes.
fn clients(lanes: &[Lane]) -> Vec<String> {
    let lanes = lanes.iter().filter(|lane| lane.samples().is_some());
    lanes.map(|lane| lane.label.clone()).collect()
}

/// The API servers that samples name, by index. Empty if no sample records its server.
fn servers(evidence: &Evidence) -> BTreeMap<usize, &str> {
    let places = evidence.samples.iter().filter_map(|sample| sample.server);
    let named = places.filter_map(|place| {
        let covered = evidence.history.covered.get(place)?;
        Some((place, covered.server.as_str()))
    });
    named.collect()
}

fn probes(verdict: &Verdict) -> Vec<Value> {
    let rows = verdict.probes.iter();
    rows.map(|(probe, report)| {
        let outage_ms = verdict.outage_ms(*probe);
        let resolution = resolution(verdict.resolution_ms(*probe));
        context! { title => probe.title(), outage_ms, resolution, r => Value::from(Serde(report)) }
    })
    .collect()
}

fn inside(verdict: &Verdict) -> Vec<Value> {
    let rows = verdict.inside.iter();
    rows.map(|(of, report)| {
        let unanswered = unanswered(report);
        context! { title => of.title(), unanswered, r => Value::from(Serde(report)) }
    })
    .collect()
}

fn budgets(verdict: &Verdict) -> Vec<Value> {
    let rows = verdict.budgets.iter();
    rows.map(|check| {
        let budget = check.budget;
        context! { title => budget.title(), endless => budget.endless(), c => Value::from(Serde(check)) }
    })
    .collect()
}

/// The full text of the run's command; None if the headline already shows all of it.
fn command(verdict: &Verdict) -> Option<&str> {
    let record = verdict.operation.as_ref().or(verdict.during.first())?;
    let command = record.command.as_str();
    (shorten_command(command) != command).then_some(command)
}

/// Lists the failed and slow requests, for readers who cannot hover over the timeline. Also returns their total,
/// because the list is capped.
fn bad(lanes: &[Lane], origin: Moment, servers: &BTreeMap<usize, &str>) -> (Vec<Value>, usize) {
    let (mut listed, mut all) = (Vec::new(), 0);
    for lane in lanes {
        let samples = lane.samples().unwrap_or_default();
        let bad = samples.iter().filter(|sample| sample.bad());
        all += bad.clone().count();
        listed.extend(bad.take(LISTED).map(|sample| {
            let at = format!("{:+.3}", sample.start.millis_from(origin) / 1e3);
            let what = match sample.slow() {
                true => "slow".to_owned(),
                false => sample.outcome.to_string(),
            };
            let place = sample.server;
            let server = place.and_then(|place| servers.get(&place).copied());
            context! { at, who => &lane.label, place, server, what, ms => millis(sample.latency()) }
        }));
    }
    (listed, all)
}

fn spread(lanes: &[Lane], evidence: &Evidence) -> Vec<Value> {
    let drawn = |spread: Option<Spread>| {
        spread.map(|Spread { drawing, p99_ms }| {
            context! { drawing => Value::from_safe_string(drawing), p99_ms }
        })
    };
    let rows = spreads(lanes, &evidence.run).into_iter();
    rows.map(|(title, parts)| context! { title, parts => parts.map(drawn).to_vec() })
        .collect()
}

fn contradictions(verdict: &Verdict) -> Vec<Value> {
    let found = verdict.registers.contradictions.iter();
    found
        .map(|(name, calls)| {
            let texts: Vec<_> = calls.iter().map(ToString::to_string).collect();
            let drawing = Value::from_safe_string(calls::draw(calls));
            context! { name, drawing, calls => texts }
        })
        .collect()
}

fn full_run(evidence: &Evidence) -> Window {
    let phases = evidence.run.phases;
    Window {
        from: phases.load,
        to: phases.end.max(phases.load.after(Duration::from_secs(1))),
    }
}

/// The seconds around the fault; None if they cover most of the run.
fn closeup(evidence: &Evidence, verdict: &Verdict) -> Option<Window> {
    let phases = evidence.run.phases;
    let mut fault = phases.fault?;
    let probes = verdict.probes.values();
    let worst = probes.max_by(|one, other| one.outage_ms.total_cmp(&other.outage_ms));
    let longest = worst.map_or(0.0, |report| report.outage_ms);
    if let Some(report) = worst.filter(|_| evidence.run.operation.is_some()) {
        // A command may run for a while before it affects clients.
        let late = report.longest_gap_at_ms.max(0.0);
        fault = fault.after(Duration::from_secs_f64(late / 1e3));
    }
    let outage = Duration::from_secs_f64(longest / 1e3);
    let window = Window {
        from: fault.before(BEFORE),
        to: fault.after(AFTER.max(outage * 3 / 2)).min(phases.end),
    };
    (window.length() * 2 < phases.end.since(phases.load)).then_some(window)
}
