//! Sabotage of the user's checks, and where their results appear.

use std::time::Duration;

use super::{fails_with, grade, is_void_with};
use crate::checks::Line;
use crate::checks::fixture::{FIRST_RECORD, add, definition, failing};
use crate::fixture::{TempDir, assert_contains, assert_passes, evidence, judged, matrix_of};
use crate::{
    Baseline, CheckReport, Evidence, Grade, Matrix, Ruling, Verdict, compare, evaluate,
    format_regressions, headline, judge, report, series, series_is_within_budget, short_summary,
};

/// The verdict of a run whose check `shop` is refused for this many milliseconds from the fault.
fn out_for(ms: i64) -> Verdict {
    judged(|e| add(e, "shop", "http", failing(0..ms, "refused")))
}

fn only(verdict: &Verdict) -> &CheckReport {
    assert_eq!(verdict.checks.len(), 1);
    &verdict.checks[0]
}

/// Adds a ledger check, and changes its list.
fn ledger(evidence: &mut Evidence, change: impl Fn(&mut String, &mut Vec<u64>)) {
    add(evidence, "rows", "ledger", failing(0..1000, "exit1"));
    for line in &mut evidence.optional.checks {
        if let Line::List { attempt, records } = line {
            change(&mut attempt.outcome, records);
        }
    }
}

fn lose_one(_: &mut String, records: &mut Vec<u64>) {
    records.retain(|number| *number != FIRST_RECORD + 99);
}

#[test]
fn each_kind_of_check_fails_the_run_over_its_budget() {
    // http.
    let reason =
        "check `shop`: outage of 2.01 s, the budget is 2 s; first failure: it said <http503>";
    fails_with(reason, |e| {
        add(e, "shop", "http", failing(0..2000, "http503"));
    });
    // tcp, during the healing.
    fails_with("check `db`: outage of 5.01 s", |e| {
        add(e, "db", "tcp", failing(35_000..40_000, "refused"));
    });
    // exec, for good.
    fails_with("check `orders`: the outage did not end", |e| {
        add(e, "orders", "exec", failing(54_500..i64::MAX, "exit1"));
    });
    // Successes that hang until the healing.
    fails_with("check `shop`: outage of 30.00 s", |e| {
        add(e, "shop", "http", |_| None);
        let (fault, heal) = (e.run.phases.fault.unwrap(), e.run.phases.heal.unwrap());
        for line in &mut e.optional.checks {
            if let Line::Attempt(attempt) = line
                && (fault..heal).contains(&attempt.start)
            {
                attempt.end = heal;
            }
        }
    });
    let within = out_for(1900);
    assert_passes(&within);
    let check = only(&within);
    let figures = (check.outage_ms, check.resolution_ms, check.failed);
    assert_eq!((figures, check.held), ((Some(1910.0), 100.0, 19), true));
}

#[test]
fn a_pass_says_if_only_the_revert_ended_the_outage() {
    for (ms, is_noted) in [(12_000, false), (40_000, true)] {
        let verdict = judged(|e| {
            add(e, "db", "tcp", failing(0..ms, "refused"));
            definition(e).budget_ms = Some(60_000);
        });
        assert_eq!(verdict.verdict, Ruling::Pass);
        let note = "db: recovered only after the fault was reverted";
        assert_eq!(short_summary(&verdict).contains(note), is_noted, "{ms}");
    }
}

#[test]
fn a_recovery_before_the_lost_worker_is_ready_is_not_due_to_the_revert() {
    for (kind, ready_s, is_noted) in [
        ("power-cut", 3, false),
        ("power-cut", 1, true),
        ("link-down", 3, true),
    ] {
        // The healing starts after 30 s.
        let mut verdict = out_for(32_000);
        verdict.checks[0].held = true;
        verdict.fault.kind = kind.to_owned();
        verdict.recovery.pods_elsewhere_ms = Some(29_500.0);
        let heal = verdict.phases.heal.unwrap();
        verdict.phases.ready = Some(heal.after(Duration::from_secs(ready_s)));
        let found = short_summary(&verdict).contains("recovered only after");
        assert_eq!(found, is_noted, "{kind}, {ready_s}");
    }
}

#[test]
fn a_dead_endpoint_among_live_ones_is_a_share_of_failures() {
    let half = |ms: i64| ((0..15_000).contains(&ms) && ms % 200 == 0).then_some("timeout");
    let unlimited = judged(|e| add(e, "shop", "http", half));
    let check = only(&unlimited);
    assert_eq!(unlimited.verdict, Ruling::Pass);
    assert_eq!((check.outage_ms, check.failed_share), (Some(110.0), 0.25));
    let note = "shop: some attempts failed over 14.80 s, 25 % in the worst 30 s";
    assert_contains(&short_summary(&unlimited), note);
    assert_contains(&headline(&unlimited), "shop outage 0.11 s with 25 % failed");
    let limited = judged(|e| {
        add(e, "shop", "http", half);
        definition(e).failures = Some("20%".parse().unwrap());
    });
    assert_eq!(limited.verdict, Ruling::Fail);
    assert!(limited.reasons[0].contains("25.0 % of the attempts failed"));
}

#[test]
fn unobserved_attempts_between_successes_cannot_hide_a_share_of_failures() {
    let with_limit = |limit: &str| {
        judged(|e| {
            add(e, "shop", "http", |ms| {
                ((0..15_000).contains(&ms) && ms % 200 == 0).then_some("unobserved")
            });
            definition(e).failures = Some(limit.parse().unwrap());
        })
    };
    let void = with_limit("20%");
    assert_eq!(void.verdict, Ruling::Void);
    assert!(void.reasons[0].contains("25.0 % of the attempts failed or could not run"));
    assert_eq!(with_limit("30%").verdict, Ruling::Pass);
}

#[test]
fn a_check_that_fails_before_the_fault_voids_the_run() {
    // Once.
    let reason = "check `shop` failed before the fault: it said <exit1>";
    is_void_with(reason, |e| {
        add(e, "shop", "exec", failing(-500..-400, "exit1"));
    });
    // No attempts.
    is_void_with("check `shop` did not run before the fault", |e| {
        add(e, "shop", "tcp", |_| None);
        e.optional.checks.truncate(1);
    });
    let starting = judged(|e| add(e, "shop", "tcp", failing(-10_000..-9000, "refused")));
    assert_eq!(starting.verdict, Ruling::Pass);
}

#[test]
fn a_lost_vantage_point_is_neither_an_outage_nor_a_pass() {
    // Every node is hit.
    let reason =
        "check `shop` could not run for 50.10 s from -0.1 s, so its outage is unknown: it said";
    is_void_with(reason, |e| {
        add(e, "shop", "http", failing(0..50_000, "unobserved"));
    });
    // An outage may go on unseen.
    is_void_with("could not run for 2.10 s", |e| {
        add(e, "shop", "http", |ms| match ms {
            0..1000 => Some("refused"),
            1000..3000 => Some("unobserved"),
            _ => None,
        });
    });
    // The outage that was seen is too long already.
    fails_with("outage of 2.90 s", |e| {
        add(e, "shop", "http", |ms| match ms {
            0..3000 => Some("refused"),
            3000..20_000 => Some("unobserved"),
            _ => None,
        });
    });
    let moved = judged(|e| add(e, "shop", "http", failing(5000..6200, "unobserved")));
    let check = only(&moved);
    assert_eq!(moved.verdict, Ruling::Pass);
    assert_eq!((check.outage_ms, check.unobserved_ms), (Some(0.0), 1300.0));
}

#[test]
fn an_interrupted_run_blames_no_check() {
    let verdict = judged(|e| {
        add(e, "shop", "http", failing(0..50_000, "unobserved"));
        e.run.void("the run was interrupted");
    });
    assert_eq!(verdict.verdict, Ruling::Void);
    assert_eq!(verdict.reasons, ["the run was interrupted"]);
    assert!(!only(&verdict).held);
    assert!(!short_summary(&verdict).contains("could not run"));
    let lost = judged(|e| {
        ledger(e, lose_one);
        e.run.void("the run was interrupted");
    });
    assert_eq!(lost.verdict, Ruling::Fail);
}

#[test]
fn a_ledger_reports_lost_records() {
    // One is lost.
    let reason = "check `rows`: 1 of 641 acknowledged records lost (1800000000000099); the first was acknowledged at -0.1 s";
    fails_with(reason, |e| ledger(e, lose_one));
    // In a void run.
    fails_with("acknowledged records lost", |e| {
        ledger(e, lose_one);
        e.run.proofs.clear();
    });
    // The list has only an earlier run's records.
    fails_with("641 of 641 acknowledged records lost", |e| {
        ledger(e, |_, records| *records = (0..1000).collect());
    });
    // The list is cut off.
    fails_with("no write is verified", |e| {
        ledger(e, |outcome, _| *outcome = "output".to_owned());
    });
    // There is no list.
    fails_with("no write is verified", |e| {
        ledger(e, |_, _| {});
        e.optional.checks.pop();
    });
    let (mut lost, directory) = (evidence(), &TempDir::new());
    ledger(&mut lost, lose_one);
    report::write(&lost, &judge(&lost), directory).unwrap();
    let timeline = std::fs::read_to_string(directory.join("timeline.svg")).unwrap();
    assert!(timeline.contains("-0.10 s, 1 in a row: acknowledged, later lost"));
    // A failed write may or may not be stored.
    let kept = judged(|e| ledger(e, |_, records| records.push(FIRST_RECORD + 100)));
    assert_eq!(kept.verdict, Ruling::Pass);
    let found = only(&kept).ledger.clone().unwrap();
    assert_eq!((found.indeterminate, found.indeterminate_stored), (10, 1));
    assert!(short_summary(&kept).contains("cannot show a missing fsync"));
}

#[test]
fn next_to_a_ledger_the_writes_of_the_api_are_named() {
    let mut lost = evidence();
    ledger(&mut lost, lose_one);
    let (verdict, directory) = (judge(&lost), &TempDir::new());
    report::write(&lost, &verdict, directory).unwrap();
    let page = std::fs::read_to_string(directory.join("report.html")).unwrap();
    assert!(page.contains("no acknowledged API write was lost"));
    assert!(page.contains("also covers the longest gap during healing"));
    assert!(short_summary(&verdict).contains("acknowledged API writes lost"));
    assert!(short_summary(&out_for(0)).contains("acknowledged writes lost"));
}

#[test]
fn checks_appear_in_every_output_as_text() {
    let mut evidence = evidence();
    add(
        &mut evidence,
        "<b>&|\u{1b}[2J",
        "http",
        failing(0..3000, "x"),
    );
    let verdict = judge(&evidence);
    let directory = &TempDir::new();
    evidence.write(directory).unwrap();
    report::write(&evidence, &verdict, directory).unwrap();
    assert_eq!(evaluate(directory).unwrap(), verdict);
    for (file, expected) in [
        ("report.html", "<h2>Your checks</h2>"),
        ("timeline.svg", ">check &lt;b&gt;&amp;|"),
        ("junit.xml", "name=\"check &lt;b"),
    ] {
        let text = std::fs::read_to_string(directory.join(file)).unwrap();
        assert!(text.contains(expected), "{file}: {text}");
        let is_raw = text.contains("<b>") || text.contains("<x>") || text.contains('\u{1b}');
        assert!(!is_raw, "{file}");
    }
    let text = short_summary(&verdict);
    assert_contains(
        &text,
        "lost power: check `<b>&|\\u{1b}[2J`: outage of 3.01 s",
    );

    let mut matrix = one_cell();
    matrix.cells[0].note(&verdict, Duration::ZERO);
    matrix.write(directory).unwrap();
    assert_eq!(Matrix::begun(directory).unwrap(), matrix);
    let page = std::fs::read_to_string(directory.join("matrix.html")).unwrap();
    assert_contains(&page, "checks: &lt;b&gt;");
    assert!(matrix.markdown().contains(r"checks: \<b\>\&\|"));
    assert!(matrix.text().contains("3.01 s (not held)"));

    let compared = compare([&out_for(500), &out_for(1500)]).text();
    let line = compared
        .lines()
        .find(|it| it.contains("check shop: outage"));
    assert!(line.unwrap().ends_with("0.51 s    1.51 s"), "{compared}");
    assert_contains(&series(&[out_for(500)]).text(), "check shop: outage");
}

fn one_cell() -> Matrix {
    matrix_of("faults: [kill], targets: [m1], expect: survives")
}

#[test]
fn a_matrix_grades_checks_and_resumes_only_with_the_same_ones() {
    assert_eq!(grade(&out_for(1000)), Grade::Survives);
    assert_eq!(grade(&out_for(12_000)), "12010ms".parse().unwrap());
    assert_eq!(grade(&out_for(40_000)), Grade::Returns);
    assert_eq!(grade(&out_for(i64::MAX)), Grade::NeedsHelp);
    assert_eq!(grade(&judged(|e| ledger(e, lose_one))), Grade::Breaks);

    let mut matrix = one_cell();
    let checks = |hash: &str| [("shop".to_owned(), hash.to_owned())].into();
    // Without results, nothing is mixed.
    assert_eq!(matrix.bind_checks(checks("a")), Ok(()));
    assert_eq!(matrix.bind_checks(checks("b")), Ok(()));
    matrix.cells[0].note(&out_for(0), Duration::ZERO);
    assert_eq!(matrix.bind_checks(checks("b")), Ok(()));
    for other in [checks("c"), [].into()] {
        assert_eq!(matrix.bind_checks(other), Err(vec!["shop".to_owned()]));
    }
}

#[test]
fn a_baseline_shows_a_longer_outage_and_a_missing_check() {
    let baseline = |ms| Baseline::of("kill m1".to_owned(), &vec![out_for(ms); 8], &[]);
    let (before, now) = (baseline(300), baseline(1500));
    assert!(before.worse_checks(&before, 1.0).is_empty());
    let worse = before.worse_checks(&now, 1.0);
    let text = format_regressions(&[], &worse, 1.0);
    let expected = "worse than the baseline:\n  check shop: outage: 0.31 s → 1.51 s";
    assert!(text.starts_with(expected), "{text}");
    assert_eq!(serde_json::json!(worse)[0]["figure"], "check");

    assert!(before.unmatched_checks(&["shop"]).is_empty());
    let renamed = before.unmatched_checks(&["store"]);
    assert!(renamed[0].contains("`shop` is in the baseline but no longer"));
    assert!(renamed[1].contains("`store` is not in the baseline"));
    let with = |ms| [vec![out_for(0); 4], vec![out_for(ms)]].concat();
    assert!(series_is_within_budget(&with(1900)) && !series_is_within_budget(&with(2100)));
}
