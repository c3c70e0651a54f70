use std::time::Duration;

use regent_model::config::{self, Machine};

use super::*;
use crate::fixture::{TempDir, assert_contains, cell_with, evidence, matrix_of, seen_grade};
use crate::judge::judge;
use crate::report::tests::snapshot;
use crate::sample::Probe;
use crate::verdict::Ruling;

fn matrix(text: &str) -> Result<Matrix, String> {
    Matrix::wanted(text, "m.yaml".into()).map_err(|error| regent_model::event::chain(&error))
}

#[test]
fn a_row_has_a_cell_for_each_fault_and_target() {
    let text = "
- {faults: [kill, pause], targets: [etcd-leader, w1], expect: survives}
- {faults: [restart], targets: [lb1], expect: 3s, hold: 5s}
";
    let mut matrix = matrix(text).unwrap();
    let words = |matrix: &Matrix| -> Vec<String> {
        let words = matrix.cells.iter().map(|cell| cell.scenario().unwrap());
        words.map(|scenario| scenario.words()).collect()
    };
    assert_eq!(
        words(&matrix),
        [
            "kill of etcd-leader",
            "kill of w1",
            "pause of etcd-leader",
            "pause of w1",
            "restart (5s) of load-balancer"
        ]
    );
    let last = matrix.cells[4].scenario().unwrap();
    assert_eq!(last.hold, Duration::from_secs(5));
    matrix.keep("2/3".parse().unwrap()).unwrap();
    assert_eq!(
        words(&matrix),
        ["kill of w1", "restart (5s) of load-balancer"]
    );
    for bad in ["0/3", "4/3", "1", "a/b"] {
        assert!(bad.parse::<Shard>().is_err(), "{bad}");
    }
}

#[test]
fn a_twin_serves_until_a_command_may_have_changed_it() {
    let text = "
- {faults: [kill], targets: [m1, m2], twin: {workers.count: 1}, expect: returns}
- {faults: [kill], targets: [m1], expect: returns}
- {faults: [kill], targets: [m1, m2], twin: {workers.count: 1}, during: regent up, after: join, expect: returns}
- {faults: [kill], targets: [m1], twin: {}, expect: returns}
- {faults: [kill], targets: [m1], twin: {kubernetes: 1.40}, expect: returns}
";
    let mut matrix = matrix(text).unwrap();
    let places = |matrix: &Matrix| -> Vec<Vec<usize>> {
        let twins = matrix.twins().into_iter();
        twins.map(|(_, places)| places).collect()
    };
    assert_eq!(matrix.own(), [2]);
    assert_eq!(places(&matrix), [&[0, 1, 3][..], &[4], &[5], &[6]]);
    assert_eq!(
        [3, 6].map(|place| matrix.cells[place].words()),
        [
            "kill of m1 during regent up after \"join\" in a twin {workers.count: 1}",
            "kill of m1 in a twin {kubernetes: 1.40}"
        ]
    );
    // No twin is created for finished cells.
    for place in [0, 2, 4] {
        matrix.cells[place].seen = Some(Seen::Missing(String::new()));
    }
    assert!(matrix.own().is_empty());
    assert_eq!(places(&matrix), [&[1, 3][..], &[5], &[6]]);
}

#[test]
fn a_cue_needs_a_command() {
    let error = matrix("- {faults: [kill], targets: [m1], after: join, expect: returns}");
    assert!(error.unwrap_err().contains("`during`"));
}

/// The hold and the argument distinguish cells, however they are written.
#[test]
fn a_fault_has_a_cell_for_each_length_and_amount() {
    let row = |fault: &str, hold: &str| {
        format!("- {{faults: [{fault}], targets: [m2], expect: returns, hold: {hold}}}\n")
    };
    let rows = [
        row("pause", "5s"),
        row("pause", "20s"),
        row("packet-loss", "30s"),
        row("packet-loss 30%", "90s"),
    ];
    let all = matrix(&rows.concat()).unwrap();
    let names = [
        "pause (5s)",
        "pause (20s)",
        "packet-loss",
        "packet-loss 30% (90s)",
    ];
    assert_eq!(all.axes().0, names);
    for twice in [row("pause", "5000ms"), row("packet-loss  20%", "30s")] {
        let error = matrix(&(rows.concat() + &twice)).unwrap_err();
        assert_contains(&error, "of m2 is listed twice");
    }
}

/// The command distinguishes cells too, and every output shows it.
#[test]
fn a_fault_has_a_cell_for_each_command_that_it_strikes() {
    let row = |during: &str| {
        format!("- {{faults: [pause], targets: [m2], expect: returns, hold: 5s{during}}}\n")
    };
    let defrag = row(", during: 'regent etcd  defrag | tail'");
    let rows = row("") + &defrag;
    let all = matrix(&rows).unwrap();
    let words: Vec<_> = all.cells.iter().map(Cell::words).collect();
    let during = "pause (5s) of m2 during regent etcd defrag | tail";
    assert_eq!(words, ["pause (5s) of m2", during]);
    let command = all.cells[1].during.as_deref();
    assert_eq!(command, Some("regent etcd  defrag | tail"));
    let row = r"| `pause (5s) during regent etcd defrag \| tail` | `m2` | not run |";
    assert_contains(&all.markdown(), row);
    let junit = report::of_matrix(&all).unwrap();
    assert_contains(&junit, during);
    let error = matrix(&(rows + &defrag)).unwrap_err();
    assert_contains(&error, &format!("{during} is listed twice"));
}

#[test]
fn errors_name_the_file_and_the_cause() {
    let refused = |text: &str, cause| {
        let error = matrix(text).unwrap_err();
        assert_contains(&error, cause);
        assert_contains(&error, "m.yaml");
    };
    refused("[]", "the matrix is empty");
    let row = "- {faults: [kill], targets: [w1], expect: survives}";
    for (right, wrong, cause) in [
        ("kill", "fire", "unknown fault `fire`: expected power-cut"),
        ("survives", "well", "unknown expectation `well`"),
        ("survives", "breaks", "`breaks` cannot be expected"),
        ("targets", "target", "target"),
        ("kill", "", "the matrix is empty"),
        ("}", ", during: ' '}", "`during` must be a command"),
    ] {
        refused(&row.replace(right, wrong), cause);
    }
    let long = "- {faults: [pause], targets: [any-worker], expect: returns, hold: 5h}";
    refused(long, "`hold: 5h`: a fault can be held for four hours");
    refused(&long.replace("5h", "10ms"), "must be held for at least 1 s");
}

#[test]
fn a_cell_is_as_expected_better_or_worse() {
    for (expect, grade, fine, word) in [
        ("survives", "survives", true, "survives"),
        (
            "survives",
            "3s",
            false,
            "back after 3.0 s, WORSE than survives",
        ),
        ("12s", "3s", true, "back after 3.0 s"),
        ("12s", "13s", false, "back after 13.0 s, WORSE than 12s"),
        ("12s", "survives", true, "survives, better than 12s"),
        ("returns", "3s", true, "back after 3.0 s"),
        ("returns", "breaks", false, "breaks, WORSE than returns"),
    ] {
        let mut cell = cell_with(&format!("expect: {expect}"));
        cell.seen = Some(seen_grade(grade));
        assert_eq!((cell.is_as_expected(), &*cell.word()), (fine, word));
    }
}

#[test]
fn the_built_in_matrix_is_valid() {
    // Containers have no disk or clock of their own, the default cluster has one load balancer, and netem is optional.
    let lacking = [
        "reset",
        "slow-disk",
        "disk-full",
        "clock-ahead",
        "clock-behind",
        "packet-delay",
    ];
    let can_be_done = |cell: &&Cell| {
        let lacks = lacking.iter().any(|fault| cell.fault.starts_with(*fault));
        !lacks && cell.target != Target::VirtualIpStandby
    };
    let mut matrix = matrix(DEFAULT).unwrap();
    let count = |matrix: &Matrix| matrix.cells.iter().filter(can_be_done).count();
    assert!(count(&matrix) >= 60, "{} cells", count(&matrix));
    matrix.shorten();
    assert_eq!((matrix.cells.len(), count(&matrix)), (20, 20));
}

/// Each twin is valid for the file that `regent init` writes, and the upgrade is by one minor version.
#[test]
fn the_built_in_twins_are_valid() {
    let load = |overrides: &Overrides| {
        let loaded = config::load_with(
            config::TEMPLATE,
            "c.yaml",
            &Machine::default(),
            overrides,
            &Default::default(),
        );
        loaded.unwrap_or_else(|wrong| panic!("{wrong}")).spec
    };
    let (own, twins) = (load(&Overrides::new()), matrix(TWINS).unwrap());
    assert!(twins.own().is_empty());
    let twins = twins.twins().into_iter();
    let twins: Vec<_> = twins.map(|(overrides, _)| load(&overrides)).collect();
    assert!(!twins.contains(&own));
    let behind = |twin: &config::ClusterSpec| own.kubernetes.minor - twin.kubernetes.minor;
    assert_eq!(twins.iter().map(behind).max(), Some(1));
}

/// A matrix with every kind of result.
fn filled() -> Matrix {
    let text = "
- {faults: [power-cut], targets: [etcd-leader, w1], expect: survives}
- {faults: [pause, link-down], targets: [etcd-leader], expect: 12s}
- {faults: [slow-disk, reset], targets: [w1], expect: survives}
";
    let mut matrix = matrix(text).unwrap();
    let grade = |word: &str, reasons: &[&str]| Seen::Grade {
        grade: word.parse().unwrap(),
        run: format!("run-{word}"),
        reasons: reasons.iter().map(ToString::to_string).collect(),
    };
    let seen = [
        grade("survives", &[]),
        grade("3s", &["writes were out for <3 s>"]),
        grade("4s", &["as expected"]),
        grade("needs-help", &["it never came back"]),
        Seen::Missing("the disk of a container cannot be slowed".to_owned()),
    ];
    for (cell, seen) in matrix.cells.iter_mut().zip(seen) {
        cell.seen = Some(seen);
    }
    let figures = |outage_ms, p50_ms, p95_ms| Figures {
        outage_ms,
        p50_ms,
        p95_ms,
        took_s: 60.0,
    };
    matrix.cells[0].figures = Some(figures(Some(1850.0), 9.5, 120.5));
    matrix.cells[3].figures = Some(figures(None, 5000.0, 10_000.0));
    matrix
}

#[test]
fn the_markdown_table_has_results_and_figures() {
    let table = filled().markdown();
    let rows = [
        "| `power-cut` | `etcd-leader` | survives | 1.85 s | 9.5 ms | 120.5 ms |",
        "| `link-down` | `etcd-leader` | needs-help, WORSE than 12s | no end | 5.00 s | 10.00 s |",
        "| `slow-disk` | `w1` | unsupported |  |  |  |",
    ];
    for row in rows {
        assert!(table.lines().any(|line| line == row), "{row} in {table}");
    }
}

#[test]
fn a_cell_names_the_worst_service_as_text() {
    use crate::workload_impact::fixture::{affected, rename};
    let (mut matrix, mut evidence) = (filled(), affected(""));
    rename(&mut evidence, "shop", "<b>|[a](b)");
    matrix.cells[0].note(&crate::judge(&evidence), std::time::Duration::ZERO);
    let expected =
        r"| survives; Service default/\<b\>\|\[a\](b) had no reachable endpoint for 40.00 s |";
    assert_contains(&matrix.markdown(), expected);
    let html = super::page::page(&matrix).unwrap();
    assert!(html.contains("&lt;b&gt;") && !html.contains("<b>"));
}

#[test]
fn a_matrix_of_only_unsupported_cells_does_not_pass() {
    let text = "- {faults: [disk-full, clock-ahead], targets: [etcd-leader], expect: returns}";
    let mut matrix = matrix(text).unwrap();
    for cell in &mut matrix.cells {
        cell.seen = Some(Seen::Missing("the disk is the host's".to_owned()));
    }
    assert!(!matrix.is_as_expected());
    matrix.cells[0].seen = Some(seen_grade("returns"));
    assert!(matrix.is_as_expected());
    matrix.cells.clear();
    assert!(!matrix.is_as_expected());
}

#[test]
fn a_cell_of_the_user_s_file_fails_if_it_cannot_run() {
    let scratch = regent_testing::TempDir::new();
    let row = "- {faults: [kill, disk-full], targets: [m1], expect: returns}";
    let mut matrix = Matrix::of_user(row, "m.yaml".into()).unwrap();
    matrix.cells[0].seen = Some(seen_grade("returns"));
    matrix.cells[1].seen = Some(Seen::Missing("the disk is the host's".to_owned()));
    matrix.write(&scratch).unwrap();
    let matrix = Matrix::to_resume(&scratch).unwrap();
    assert!(!matrix.is_as_expected());
    assert_eq!(matrix.headline(), "1 of 2 as expected");
    let junit = report::of_matrix(&matrix).unwrap();
    assert!(junit.contains(r#"failures="1" skipped="0""#), "{junit}");
}

/// A void run leaves no figures.
#[test]
fn a_cell_has_the_figures_of_its_run() {
    let mut cell = matrix(DEFAULT).unwrap().cells.remove(0);
    let mut verdict = judge(&evidence());
    let took = Duration::from_millis(60_400);
    cell.note(&verdict, took);
    let figures = cell.figures.unwrap();
    assert_eq!((figures.p95_ms, figures.took_s), (9.5, 60.0));
    let longest = verdict.probes[&Probe::Read].outage_ms;
    assert_eq!(figures.outage_ms, Some(longest));
    verdict.probes.get_mut(&Probe::Write).unwrap().recovered = false;
    cell.note(&verdict, took);
    assert_eq!(cell.figures.unwrap().outage_ms, None);
    verdict.verdict = Ruling::Void;
    cell.note(&verdict, took);
    assert!(cell.is_open() && cell.figures.is_none());
}

#[test]
fn a_matrix_is_a_page_that_leads_to_its_runs() {
    snapshot("matrix.html", &page::page(&filled()).unwrap());
}

/// A cell that is as expected passes, even if its run's verdict is `fail`.
#[test]
fn a_matrix_has_a_test_case_for_each_cell() {
    snapshot("junit-matrix.xml", &report::of_matrix(&filled()).unwrap());
}

#[test]
fn every_attempt_of_a_cell_is_in_junit_and_in_the_table() {
    let mut matrix = crate::fixture::matrix_of("faults: [pause], targets: [m2], expect: survives");
    let void = crate::fixture::judged(|evidence| evidence.run.proofs.clear());
    let passed = crate::fixture::judged(|_| {});
    for verdict in [&void, &void, &passed] {
        matrix.cells[0].note(verdict, Duration::ZERO);
    }
    let junit = report::of_matrix(&matrix).unwrap();
    assert_contains(&junit, r#"tests="3" failures="0" skipped="2""#);
    assert_contains(&junit, "void, and repeated: the fault did not take effect");
    assert_contains(&matrix.markdown(), "survives at attempt 3");
}

#[test]
fn a_matrix_of_a_newer_format_is_not_resumed() {
    let directory = &TempDir::new();
    let mut matrix = filled();
    // Older files do not name their cluster.
    for cluster in [None, Some("demo".parse().unwrap())] {
        matrix.cluster = cluster;
        matrix.write(directory).unwrap();
        assert_eq!(Matrix::begun(directory).unwrap(), matrix);
    }
    let path = directory.join("matrix.json");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("matrix/v1", "matrix/v2")).unwrap();
    let error = regent_model::event::chain(&Matrix::begun(directory).unwrap_err());
    assert_contains(&error, "regent/matrix/v2");
}

#[test]
fn the_restart_has_one_name_for_users_and_its_released_name_in_files() {
    let read = |name| {
        matrix_of(&format!(
            "faults: [{name}], targets: [lb1], expect: survives"
        ))
    };
    let named = read("restart-load-balancer");
    assert_eq!(named, read("restart"));
    assert_eq!(named.cells[0].fault, "restart");
    assert_eq!(named.cells[0].words(), "restart of lb1");
    assert!(named.text().starts_with("restart-load-balancer lb1"));
}

#[test]
fn values_are_read_as_in_cluster_yaml() {
    let row = |rest: &str| matrix(&format!("- {{targets: [m2], {rest}}}"));
    let typed = row(
        r#"faults: [packet-delay 0.5s], expect: 1.5s, hold: 1m30s, short: "true", twin: {workers.count: 1}"#,
    );
    let released = row(
        r#"faults: [packet-delay 500ms], expect: 1500ms, hold: 90s, short: true, twin: {workers.count: "1"}"#,
    );
    let read = |matrix: Result<Matrix, String>| {
        let cell = matrix.unwrap().cells.remove(0);
        (cell.words(), cell.expect, cell.hold, cell.short)
    };
    assert_eq!(read(typed), read(released));
    let error = row("faults: [pause], expect: returns, hold: 30").unwrap_err();
    assert_contains(&error, "write `30s`");
}

#[test]
fn a_pasted_matrix_is_read_or_its_mistake_is_named() {
    let row = "- faults: [kill]\n  targets: [m1]\n  expect: survives\n";
    assert_eq!(matrix(&format!("---\n{row}---\n")), matrix(row));
    for (text, cause) in [
        (
            format!("```yaml\n{row}```\n"),
            "line 1: a Markdown code fence",
        ),
        (
            row.replace("s: [m", "s:\u{a0}[m"),
            "line 2: YAML needs a space",
        ),
        (row.replace("survives", ""), "null is not allowed here"),
        (format!("{row}---\n{row}"), "more than one document"),
    ] {
        let error = matrix(&text).unwrap_err();
        assert_contains(&error, cause);
    }
}

#[test]
fn with_two_load_balancers_the_built_in_matrix_expects_to_survive_the_loss_of_one() {
    for (count, expected) in [(1, Grade::Returns), (2, Grade::Survives)] {
        let plan = regent_model::fixture::planned(|spec| spec.load_balancer.count = count);
        let mut cells = matrix(DEFAULT).unwrap().cells;
        cells.retain(|cell| cell.target == Target::VirtualIpHolder);
        for fault in [
            "power-cut",
            "kill",
            "stop",
            "link-down",
            "component-stop haproxy",
        ] {
            let cell = cells.iter_mut().find(|cell| cell.fault == fault).unwrap();
            cell.adapt_to(&plan);
            assert_eq!(cell.expect, expected, "{fault}");
        }
    }
}
