//! A matrix as an HTML page. Each cell is coloured by its result, and links to its run's report.

use minijinja::context;
use minijinja::value::Value;

use super::{Cell, Grade, Matrix, Seen};
use crate::report;

const TEMPLATE: &str = include_str!("page.html");

/// Renders the page. Its links assume that it is next to the runs' directories.
pub(super) fn page(matrix: &Matrix) -> Result<String, minijinja::Error> {
    let (all, targets) = matrix.axes();
    let rows = all.iter().map(|what| {
        let cells = targets.iter().map(|target| {
            let cell = matrix.cell(what, target);
            cell.map_or(Value::from(()), |cell| {
                let figures = cell.figures.map(|figures| figures.words().join(" · "));
                context! { class => class(cell), word => cell.word(), run => run(cell), checks => cell.check_words(), workloads => cell.workloads.as_deref(), figures }
            })
        });
        context! { what, cells => cells.collect::<Vec<_>>() }
    });
    let reasons = matrix.cells.iter().flat_map(|cell| {
        let reasons = cell.reasons().iter();
        reasons.map(move |why| {
            context! { cell => cell.label(), why }
        })
    });
    let words = context! {
        headline => matrix.headline(),
        targets => targets.iter().map(ToString::to_string).collect::<Vec<_>>(),
        rows => rows.collect::<Vec<_>>(),
        reasons => reasons.collect::<Vec<_>>(),
    };
    report::fill_in(TEMPLATE, words)
}

fn run(cell: &Cell) -> Option<&str> {
    match &cell.seen {
        Some(Seen::Grade { run, .. } | Seen::Void { run, .. }) => Some(run),
        Some(Seen::Missing(_)) | None => None,
    }
}

fn class(cell: &Cell) -> String {
    let grade = match &cell.seen {
        Some(Seen::Grade { grade, .. }) => match grade {
            Grade::Outage(_) => "outage".to_owned(),
            grade => grade.to_string(),
        },
        _ => "nothing".to_owned(),
    };
    let worse = !cell.is_open() && !cell.is_as_expected();
    if worse { grade + " worse" } else { grade }
}
