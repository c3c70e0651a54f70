//! Tables and lists for people.

use std::fmt::{Display, Write as _};
use std::iter::once;

/// A table that grows by columns, so that each title stands next to its width and its content. Nothing is cut off.
pub(crate) struct Table<R> {
    rows: Vec<R>,
    /// The titles, and then one line for each row.
    lines: Vec<String>,
}

impl<R: Copy> Table<R> {
    pub(crate) fn of(rows: impl IntoIterator<Item = R>) -> Self {
        let rows = Vec::from_iter(rows);
        let lines = vec![String::new(); rows.len() + 1];
        Self { rows, lines }
    }

    /// Adds a left-aligned column, after two spaces.
    pub(crate) fn left<T: Display>(self, title: &str, width: usize, cell: impl Fn(R) -> T) -> Self {
        let padded = |text: &str| format!(" {text:<width$}");
        self.right_aligned(&padded(title), 0, |row| padded(&cell(row).to_string()))
    }

    /// Adds a right-aligned column, after one space.
    pub(crate) fn right_aligned<T: Display>(
        mut self,
        title: &str,
        width: usize,
        cell: impl Fn(R) -> T,
    ) -> Self {
        let cells = self.rows.iter().map(|row| cell(*row).to_string());
        let cells = once(title.to_owned()).chain(cells);
        for (line, cell) in self.lines.iter_mut().zip(cells) {
            let _ = write!(line, " {cell:>width$}");
        }
        self
    }

    pub(crate) fn text(self) -> String {
        self.lines.join("\n") + "\n"
    }
}

/// Indents lines like the rows of a table.
pub(crate) fn indented(lines: impl IntoIterator<Item = impl Display>) -> String {
    lines.into_iter().map(|it| format!("  {it}\n")).collect()
}

/// Returns each item once, in the order of first appearance.
pub(crate) fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut distinct = Vec::new();
    for item in items {
        if !distinct.contains(&item) {
            distinct.push(item);
        }
    }
    distinct
}
