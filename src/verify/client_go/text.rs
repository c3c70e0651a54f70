//! Words the probe's measurements for the terminal, the report and a series of runs.

use serde::Serialize;

use super::{ClientGoFigure, ClientGoReport, worst};
use crate::sample::SLOW;
use crate::summary::{resolution, seconds};
use crate::table::{Table, indented};
use crate::verdict::Verdict;

/// One figure in words.
#[derive(Debug, Serialize)]
pub(crate) struct Cell {
    length: String,
    resolution: String,
    /// When the period began and where the client went, if it lasted for over a second.
    course: String,
}

/// The informer and the election of the controllers on one API server, or on a group of them.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    server: String,
    cells: [Cell; 2],
}

fn is_long(figure: &ClientGoFigure) -> bool {
    figure.length_ms > SLOW.as_secs_f64() * 1e3
}

/// Formats a figure's length, as a lower bound if it did not end.
pub(crate) fn length(figure: &ClientGoFigure) -> String {
    match figure.ended {
        true => seconds(figure.length_ms),
        false => format!("over {}", seconds(figure.length_ms)),
    }
}

fn cell(figure: Option<&ClientGoFigure>) -> Cell {
    let Some(figure) = figure else {
        return Cell {
            length: "-".to_owned(),
            resolution: resolution(None),
            course: String::new(),
        };
    };
    let from = format!("from {:+.2} s", figure.at_ms / 1e3);
    Cell {
        length: length(figure),
        resolution: resolution(Some(figure.resolution_ms)),
        course: match &figure.moved_to {
            _ if !is_long(figure) => String::new(),
            _ if !figure.ended => format!("{from} to the end of the run"),
            Some(server) => format!("{from}, then on {server}"),
            None => from,
        },
    }
}

/// Returns one row for each controller.
pub(crate) fn rows(report: &ClientGoReport) -> Vec<Row> {
    let both = report.informers.iter().zip(&report.elections);
    let row = |(informer, election): (&ClientGoFigure, &ClientGoFigure)| {
        let name = |it: &ClientGoFigure| match it.hit {
            true => format!("{} (hit)", it.server),
            false => it.server.to_string(),
        };
        Row {
            server: match informer.server == election.server {
                true => name(informer),
                false => format!("{}, leader on {}", name(informer), name(election)),
            },
            cells: [cell(Some(informer)), cell(Some(election))],
        }
    };
    both.map(row).collect()
}

/// Returns a row for the API servers that were hit and one for the others, each with the worst figures.
fn groups(report: &ClientGoReport) -> Vec<Row> {
    let mut all = report.informers.iter().chain(&report.elections);
    let any_hit = all.any(|figure| figure.hit);
    let row = |hit| {
        let figures = [&report.informers, &report.elections].map(|all| worst(all, hit));
        let server = &figures.iter().flatten().next()?.server;
        Some(Row {
            server: match hit {
                true => format!("{server} (hit)"),
                false if any_hit => "another API server".to_owned(),
                false => "any API server".to_owned(),
            },
            cells: figures.map(cell),
        })
    };
    [true, false].into_iter().filter_map(row).collect()
}

/// Returns the table for a terminal, which starts with an empty line. Empty if nothing was measured.
pub(crate) fn table(verdict: &Verdict) -> String {
    let rows = verdict.client_go.as_ref().map(groups).unwrap_or_default();
    if rows.is_empty() {
        return String::new();
    }
    let table = Table::of(&rows)
        .left("client-go on", 18, |row| &row.server)
        .right_aligned("informer stale", 14, |row| &row.cells[0].length)
        .right_aligned("resolution", 10, |row| &row.cells[0].resolution)
        .right_aligned("no leader", 13, |row| &row.cells[1].length)
        .right_aligned("resolution", 10, |row| &row.cells[1].resolution);
    let advice = advice(verdict).unwrap_or_default();
    format!("\n{}{}", table.text(), indented(advice.lines()))
}

/// Explains an informer that stayed stale for longer than the run could show, and what shortens that.
pub(crate) fn advice(verdict: &Verdict) -> Option<String> {
    let figure = worst(&verdict.client_go.as_ref()?.informers, true)?;
    let until = match (figure.outlasted_fault, figure.ended) {
        _ if verdict.operation.is_some() => return None,
        (true, _) => "the fault ended",
        (false, false) => "the run ended",
        (false, true) => return None,
    };
    Some(format!(
        "note: the informer on {} was still stale when {until}; a longer `--hold` shows more. client-go drops a silent\n\
         connection after 45 s; HTTP2_READ_IDLE_TIMEOUT_SECONDS and HTTP2_PING_TIMEOUT_SECONDS in a pod shorten that.",
        figure.server
    ))
}

/// Describes the controller with the stalest informer in one sentence. None if no informer was stale for over a second.
pub(crate) fn sentence(verdict: &Verdict) -> Option<String> {
    let report = verdict.client_go.as_ref()?;
    let both = report.informers.iter().zip(&report.elections);
    let (informer, election) = both.max_by(|a, b| a.0.order(b.0))?;
    let leaderless = match is_long(election) {
        true => format!(" and no leader for {}", length(election)),
        false => String::new(),
    };
    let (server, stale) = (&informer.server, length(informer));
    is_long(informer).then(|| {
        format!("A controller connected to {server} had a stale cache for {stale}{leaderless}.")
    })
}

/// Says why the probe measured nothing.
pub(crate) fn missing(verdict: &Verdict) -> Option<String> {
    let why = verdict.client_go.as_ref()?.unavailable.as_ref()?;
    Some(format!("note: the client-go probe measured nothing: {why}"))
}

/// Returns the figures for a series or a comparison, with None for those that did not end.
pub(crate) fn figures(verdict: &Verdict) -> Vec<(String, Option<f64>)> {
    let Some(report) = &verdict.client_go else {
        return Vec::new();
    };
    let groups = [
        ("informer stale: server hit", &report.informers, true),
        ("informer stale: server not hit", &report.informers, false),
        ("no leader: server hit", &report.elections, true),
        ("no leader: server not hit", &report.elections, false),
    ];
    let figure = |(what, all, hit): (&str, &Vec<ClientGoFigure>, bool)| {
        Some((what.to_owned(), worst(all, hit)?.measured_ms()))
    };
    groups.into_iter().filter_map(figure).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_go::Record;
    use crate::client_go::fixture::{edit, with_client_go};
    use crate::fixture::{FAULT, evidence};
    use crate::{Baseline, judge, series, short_summary, summary};

    #[test]
    fn the_terminal_shows_both_groups_with_their_resolution() {
        let verdict = judge(&with_client_go());
        let text = table(&verdict);
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines: Vec<_> = text.lines().map(words).collect();
        assert_eq!(lines[2], "m2 (hit) 31.76 s 50 ms 16.00 s 3 ms");
        assert!(lines[3].starts_with("another API server 0.00 s"), "{text}");
        assert!(lines[4].contains("still stale when the fault ended"));
        assert!(short_summary(&verdict).contains(&text) && summary(&verdict).contains(&text));
    }

    #[test]
    fn a_period_without_an_end_is_not_shown_as_its_length() {
        let mut evidence = with_client_go();
        edit(&mut evidence, "m2", |event| event.at < FAULT);
        let verdict = judge(&evidence);
        assert!(table(&verdict).contains("over 54.76 s"));
        assert_eq!(figures(&verdict)[0].1, None);
    }

    #[test]
    fn a_missing_probe_has_a_note_instead_of_a_table() {
        let mut evidence = evidence();
        assert_eq!(missing(&judge(&evidence)), None);
        let why = "no image".to_owned();
        evidence.optional.client_go = vec![Record::Unavailable { why }];
        let verdict = judge(&evidence);
        assert_eq!(table(&verdict), "");
        assert!(summary(&verdict).contains("client-go probe measured nothing: no image"));
    }

    /// Staleness on the lost server mostly measures the hold, so a baseline has it only with a budget.
    #[test]
    fn a_series_has_every_figure_and_a_baseline_the_time_without_a_leader() {
        let verdicts = [judge(&with_client_go())];
        let all = series(&verdicts).figures;
        let longest = |what| all.iter().find(|it| it.what == what).unwrap().max_ms;
        assert_eq!(longest("informer stale: server hit"), Some(31_755.7));
        assert_eq!(longest("no leader: server hit"), Some(16_000.0));
        assert_eq!(longest("no leader: server not hit"), Some(0.0));
        let baseline = Baseline::of(String::new(), &verdicts, &[]);
        let figures = &serde_json::to_value(baseline).unwrap()["figures"];
        assert_eq!(figures["time_without_leader"][0], 16_000.0);
        assert!(figures["informer_failover"].is_null());
    }
}
