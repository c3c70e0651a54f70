use std::time::Duration;

use super::impact::impact;
use super::junit::junit;
use super::lanes::lanes;
use super::page::{page, write};
use super::svg::draw;
use crate::clock::Moment;
use crate::evidence::{Evidence, FaultRecord, pretty};
use crate::fixture::{
    FAULT, HEAL, TempDir, assert_contains, changed, evidence, exited, stall_host,
};
use crate::history::{Answer, Ask};
use crate::in_cluster_probes::Dependency;
use crate::judge::judge;
use crate::outage::Window;
use crate::sample::{Outcome, Probe, Sample};
use crate::scenario::{Fault, Scenario};
use crate::summary::{headline, short_summary, summary};
use crate::verdict::Verdict;

pub(crate) fn snapshot(name: &str, text: &str) {
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../snapshots/verify"
    ));
    settings.set_prepend_module_to_snapshot(false);
    settings.bind(|| insta::assert_snapshot!(name, text));
}

pub(super) fn html(evidence: &Evidence) -> String {
    page(evidence, &judge(evidence)).unwrap()
}

/// The good run, with a write outage over budget and a lost write.
fn failed() -> Evidence {
    let mut evidence = evidence();
    evidence
        .run
        .budgets_ms
        .insert(crate::Budget::WriteOutage, 500);
    evidence.history.stored.as_mut().unwrap().remove(3);
    evidence
}

fn void() -> Evidence {
    changed(|evidence| evidence.run.proofs[2].holds = false)
}

#[test]
fn the_report_of_a_fixed_run() {
    snapshot("report.html", &html(&evidence()));
}

#[test]
fn the_verdict_of_a_fixed_run() {
    snapshot("verdict.json", &pretty(&judge(&evidence())));
}

#[test]
fn junit_of_every_ruling() {
    for (name, evidence) in [("pass", evidence()), ("fail", failed()), ("void", void())] {
        snapshot(
            &format!("junit-{name}.xml"),
            &junit(&judge(&evidence)).unwrap(),
        );
    }
}

#[test]
fn a_repeated_run_stays_in_junit_without_failing() {
    let (directory, verdict) = (&crate::fixture::TempDir::new(), judge(&void()));
    super::mark_repeated(&verdict, directory).unwrap();
    let junit = std::fs::read_to_string(directory.join("junit.xml")).unwrap();
    assert_contains(&junit, r#"tests="1" failures="0" skipped="1""#);
    assert_contains(&junit, &verdict.reasons[0]);
}

#[test]
fn terminal_output() {
    snapshot("brief-pass.txt", &short_summary(&judge(&evidence())));
    snapshot("brief-fail.txt", &short_summary(&judge(&failed())));
    snapshot("summary-pass.txt", &summary(&judge(&evidence())));
    snapshot("summary-fail.txt", &summary(&judge(&failed())));
    assert_eq!(
        headline(&judge(&void())),
        "VOID etcd leader m2 lost power: the fault did not take effect: could not confirm that the init process that m2 booted with is gone"
    );
}

/// The good run with a failed health check, and with `logged` as the reason in every line of haproxy's.
fn with_cluster_text(sick: &str, logged: &str) -> Evidence {
    let mut evidence = evidence();
    evidence.run.sick.push(sick.to_owned());
    for event in &mut evidence.events {
        if let crate::Occurrence::Server { reason, .. } = &mut event.what {
            logged.clone_into(reason);
        }
    }
    evidence
}

#[test]
fn text_from_the_cluster_is_escaped_in_html() {
    let evidence = with_cluster_text("<script>alert(1)</script>", "<b>&");
    let html = html(&evidence);
    assert!(!html.contains("<script>alert") && !html.contains("<b>"));
    assert!(html.contains("&lt;b&gt;&amp;"));
}

/// The page's explanations match the kind of run and its request rate.
#[test]
fn a_command_on_a_busy_machine_is_described_as_such() {
    let mut evidence = evidence();
    evidence.run.load.rate_hz = 5;
    evidence.run.operation = Some(exited("regent up", 0, ""));
    let html = html(&evidence);
    assert_contains(&html, "Around the longest gap");
    assert_contains(&html, "Seconds from the start of the command");
    assert_contains(&html, "4 requests per second to each");
    assert_contains(&html, "took over 1 s in the worst 30 s of the command");
    assert_contains(&html, "Outage: the longest time without a good response");
}

#[test]
fn a_script_stands_below_the_heading() {
    let script = "set -eu\nregent replace m1\nregent up";
    let scenario = Scenario::new(Fault::Command(script.to_owned()));
    let mut evidence = evidence();
    evidence.run.fault = FaultRecord::of(&scenario, scenario.words());
    evidence.run.operation = Some(exited(script, 0, ""));
    let verdict = judge(&evidence);
    let heading = headline(&verdict);
    assert_contains(&heading, " `regent replace m1 …`: ");
    assert_eq!(heading.lines().count(), 1, "{heading}");
    let html = page(&evidence, &verdict).unwrap();
    assert_contains(&html, &format!("<pre>{script}</pre>"));
}

/// The drawing and the list give an event the same time.
#[test]
fn without_a_fault_time_begins_with_the_load() {
    let mut evidence = evidence();
    let phases = &mut evidence.run.phases;
    (phases.load, phases.fault, phases.heal) = (FAULT, None, None);
    let html = html(&evidence);
    for expected in [
        "Seconds from the start of the load",
        "<title>+1.40 s (at most 500 ms earlier): m3 is the leader in term 5</title>",
        "<td>+1.400",
    ] {
        assert_contains(&html, expected);
    }
}

#[test]
fn an_axis_has_a_plain_zero() {
    let from = Moment(FAULT.0 - 1_000_000);
    let to = from.after(Duration::from_secs(40));
    let drawn = draw(&[], &evidence().run, Window { from, to });
    assert_contains(&drawn, ">0 s<");
}

/// A browser cannot show a mark and a row for each sample of a 30-minute outage.
#[test]
fn a_page_stays_small_however_long_an_outage_is() {
    let mut evidence = evidence();
    let (from, bad) = (evidence.run.phases.end, 36_000_u64);
    evidence.run.phases.end = Moment(from.0 + bad * 50_000);
    let dead = (0..bad).map(|turn| {
        let start = Moment(from.0 + turn * 50_000);
        Sample {
            probe: Probe::Read,
            scheduled: start,
            start,
            end: start.after(Duration::from_secs(10)),
            outcome: Outcome::Timeout,
            server: Some(1),
            resent: false,
        }
    });
    let verdict = judge(&evidence);
    evidence.samples.extend(dead);
    let html = page(&evidence, &verdict).unwrap();
    let bars = html.matches("timeout after 10000 ms").count();
    assert!((500..5000).contains(&bars), "{bars}");
    assert!(html.contains("the first of each probe; samples.jsonl"));
    assert_eq!(html.matches("timeout<td>10000.0 ms").count(), 2000 - 11);
}

/// The list of runs links to the page of every run that has a verdict.
#[test]
fn a_run_has_its_page_before_its_verdict() {
    let out = &TempDir::new();
    std::fs::create_dir(out.join("report.html")).unwrap();
    let evidence = evidence();
    write(&evidence, &judge(&evidence), out).unwrap_err();
    assert!(out.join("junit.xml").exists() && !out.join("verdict.json").exists());
}

/// The report draws the calls that a reason lists.
#[test]
fn a_contradiction_is_drawn() {
    let mut evidence = evidence();
    let calls = evidence.history.calls.iter_mut();
    let mut late = calls.filter(|call| call.start > HEAL);
    let read = late.find(|call| call.ask == Ask::Read).unwrap();
    read.answer = Answer::Holds(1);
    let verdict = judge(&evidence);
    let (name, calls) = verdict.registers.contradictions.iter().next().unwrap();
    let html = page(&evidence, &verdict).unwrap();
    let head = format!("Calls are not linearizable on register {name}");
    assert!(html.contains(&head) && html.contains("class=\"down\""));
    for call in calls {
        assert_contains(&html, &format!("<li>{call}</li>"));
    }
}

#[test]
fn the_report_needs_nothing_else() {
    let html = html(&evidence());
    for reference in ["src=", "href=", "url(", "@import", "import(", "fetch("] {
        assert!(!html.contains(reference), "{reference}");
    }
    assert_eq!(html.matches("<script").count(), 1);
}

/// One node had the longest DNS gap, and another the highest share of bad requests.
#[test]
fn measurements_of_two_nodes_name_both() {
    let mut evidence = evidence();
    for request in &mut evidence.inside {
        let turn = request.start.0.saturating_sub(FAULT.0) / 100_000;
        let fails = match request.node.as_str() {
            "m1" => (20..25).contains(&turn),
            "w2" => (1..100).contains(&turn) && turn % 2 == 1,
            _ => false,
        };
        if fails && request.of == Dependency::ClusterDns {
            "refused".clone_into(&mut request.outcome);
        }
    }
    let verdict = judge(&evidence);
    let text = summary(&verdict);
    let row = text.lines().find(|line| line.contains("cluster DNS  "));
    let row: Vec<_> = row.unwrap().split_whitespace().collect();
    assert_eq!(
        row[5..],
        ["s", "100", "ms", "17", "%", "on", "w2", "m1"],
        "{text}"
    );
    let html = page(&evidence, &verdict).unwrap();
    assert_contains(&html, "<td>17 % on w2</tr>");
}

/// The good run's verdict, with another entry among its versions.
fn with_version(of: &str, version: &str) -> Verdict {
    let mut verdict = judge(&evidence());
    verdict.subject.versions.insert(of.into(), version.into());
    verdict
}

#[test]
fn clients_that_came_through_ssh_are_told() {
    let expected = "the probes connected through ssh";
    assert!(!summary(&judge(&evidence())).contains(expected));
    let verdict = with_version("clients", "through ssh");
    assert!(summary(&verdict).contains(expected));
    assert!(page(&evidence(), &verdict).unwrap().contains(expected));
}

#[test]
fn emulated_times_are_called_so() {
    let real = headline(&judge(&evidence()));
    let verdict = with_version("accelerator", "emulated");
    let expected = "(emulated CPUs: times differ on real hardware)";
    assert_eq!(headline(&verdict), format!("{real} {expected}"));
    let page = page(&evidence(), &verdict).unwrap();
    assert_eq!(page.matches("(emulated CPUs)").count(), 7);
    assert!(page.contains(expected));
}

#[test]
fn slowed_time_is_stated() {
    let verdict = with_version("slowdown", "20");
    let expected = "time slowed 20 times";
    assert!(headline(&verdict).contains(expected));
    assert!(page(&evidence(), &verdict).unwrap().contains(expected));
}

#[test]
fn the_timeline_shows_when_the_host_was_stalled() {
    let mut run = evidence();
    assert!(!html(&run).contains("steal"));
    stall_host(&mut run, &[5000..9000, 20_000..21_000]);
    let page = html(&run);
    for title in [
        "100 % busy (20 % by the nodes), pressure 98 %",
        "50 % busy (25 % by the nodes), pressure 20 %",
    ] {
        let title = format!("<title>{title}, steal 0 %, timer 1 % late</title>");
        assert_contains(&page, &title);
    }
}

#[test]
fn a_saturated_host_is_noted_with_the_reasons_of_a_void_run() {
    for (mut run, busy, is_noted) in [
        (void(), 0.99, true),
        (void(), 0.6, false),
        (failed(), 0.99, false),
        (evidence(), 0.99, false),
    ] {
        run.run.tester.busy_share = Some(busy);
        let text = summary(&judge(&run));
        let (reasons, _) = text.split_once("\n\n").unwrap();
        assert_eq!(reasons.contains("CPUs were saturated"), is_noted, "{text}");
    }
}

#[test]
fn stolen_time_is_noted_with_a_failure_that_it_does_not_excuse() {
    for (mut run, stolen, is_noted) in [
        (failed(), 0.35, true),
        (failed(), 0.05, false),
        (evidence(), 0.35, false),
    ] {
        run.run.tester.busy_share = Some(0.99);
        run.run.tester.stolen_share = stolen;
        let verdict = judge(&run);
        for text in [summary(&verdict), short_summary(&verdict)] {
            let note = format!("note: the hypervisor withheld {:.0} %", stolen * 100.0);
            assert_eq!(text.contains(&note), is_noted, "{text}");
        }
    }
}

/// In the fixture one request in five from pods to a Service fails, and each hangs for 5 s.
#[test]
fn a_lane_is_red_only_by_the_share_of_requests_that_failed() {
    let evidence = evidence();
    let mut lanes = lanes(&evidence);
    lanes.retain(|lane| lane.label.ends_with(Dependency::PodService.title()));
    let (from, to) = (evidence.run.phases.load, evidence.run.phases.end);
    let drawn = draw(&lanes, &evidence.run, Window { from, to });
    let red = drawn
        .lines()
        .filter(|line| line.starts_with("<rect class=\"bad\""));
    let heights = red.map(|line| {
        let (_, rest) = line.split_once("height=\"").unwrap();
        rest.split_once('"').unwrap().0.parse().unwrap()
    });
    let tallest = heights.fold(0.0, f64::max);
    assert_eq!(tallest, 5.2, "a fifth of a full column of 26");
    assert_contains(&drawn, "+0.00 to +0.50 s: 4 of 20 requests failed (20 %)");
    assert!(drawn.contains("share that failed (full height is 100 %)"));
}

#[test]
fn the_report_says_what_users_would_have_noticed() {
    let passed = "API clients had an outage of up to 1.22 s (25 of 5200 API requests failed or took over 1 s); \
        up to 17 % of a pod's requests (kubernetes Service) failed or were slow in the worst 30 s; \
        no acknowledged write was lost.";
    assert_eq!(impact(&judge(&evidence())).unwrap(), passed);
    let lost = impact(&judge(&failed())).unwrap();
    assert!(lost.ends_with("; 1 acknowledged write was lost."), "{lost}");

    let mut verdict = judge(&evidence());
    verdict.probes.get_mut(&Probe::Read).unwrap().recovered = false;
    verdict.inside.clear();
    verdict.ledger.read = false;
    let unknown = impact(&verdict).unwrap();
    assert_contains(&unknown, "did not end");
    assert_contains(&unknown, "pods was not measured");
    assert_contains(&unknown, "could not be checked");
}

#[test]
fn a_run_that_never_started_shows_its_reason_and_no_measurements() {
    let mut evidence = evidence();
    (evidence.samples, evidence.inside) = (Vec::new(), Vec::new());
    evidence.history = crate::History::default();
    evidence.run.phases.fault = None;
    evidence.run.trouble.push("denied by <policy>".to_owned());
    let verdict = judge(&evidence);
    let html = page(&evidence, &verdict).unwrap();
    assert!(html.contains("<li class=\"broken\">denied by &lt;policy&gt;</li>"));
    for absent in ["0.00 s", "<svg", "<script", "would have noticed"] {
        assert!(!html.contains(absent), "{absent}");
    }
    assert_eq!(short_summary(&verdict).lines().count(), 2);
}

#[test]
fn text_from_the_cluster_stays_text_in_xml() {
    let hostile = "<b>&\u{1b}[31m\u{ffff}";
    let evidence = with_cluster_text(hostile, hostile);
    let (from, to) = (evidence.run.phases.load, evidence.run.phases.end);
    let drawn = draw(&lanes(&evidence), &evidence.run, Window { from, to });
    for xml in [drawn, junit(&judge(&evidence)).unwrap()] {
        assert!(xml.contains("&amp;[31m") && !xml.contains("<b>"), "{xml}");
        assert!(!xml.contains(['\u{1b}', '\u{ffff}']));
    }
}
