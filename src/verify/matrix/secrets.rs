//! Keeps the secrets of a user's matrix file out of the results. `--resume` reads them from that file again.

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::ReadError;
use regent_model::redact::{redact, remember};
use serde::{Deserialize, Serialize};

use super::{Cell, Matrix, MatrixError};

/// Where a redacted cell comes from.
#[derive(Clone, PartialEq, Serialize, Deserialize, derive_more::Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct Original {
    /// The matrix file; absolute.
    file: Utf8PathBuf,
    /// The cell's place among those of the file.
    index: usize,
    #[serde(skip)]
    #[debug(skip)]
    cell: Option<Box<Cell>>,
}

impl Cell {
    /// The cell with the `during`, `after` and `twin` of its file. They may hold secrets, and must not be shown.
    pub fn as_written(&self) -> &Self {
        let original = self.original.as_ref();
        original.and_then(|it| it.cell.as_deref()).unwrap_or(self)
    }

    fn redacted(&self) -> Self {
        let mut cell = self.clone();
        if let Some(command) = &self.during {
            remember(command);
        }
        for text in cell.during.iter_mut().chain(&mut cell.after) {
            *text = redact(text);
        }
        for (key, value) in cell.twin.iter_mut().flatten() {
            // The key may be all that shows the value to be a secret.
            remember(&format!("{key}: {value}"));
            *value = redact(value);
        }
        cell
    }
}

impl Matrix {
    /// Parses the text of a user's matrix file. Its cells are required, and show no secrets.
    ///
    /// # Errors
    /// If the text is not a valid matrix.
    pub fn of_user(text: &str, path: &Utf8Path) -> Result<Self, MatrixError> {
        let file = camino::absolute_utf8(path).unwrap_or_else(|_| path.to_owned());
        let mut matrix = Self::wanted(text, path)?;
        for (index, cell) in matrix.cells.iter_mut().enumerate() {
            cell.required = true;
            let redacted = cell.redacted();
            if redacted != *cell {
                let written = std::mem::replace(cell, redacted);
                cell.original = Some(Original {
                    file: file.clone(),
                    index,
                    cell: Some(Box::new(written)),
                });
            }
        }
        Ok(matrix)
    }

    /// Reads a started matrix from its directory, and the secrets of its open cells from the user's file.
    ///
    /// # Errors
    /// If either cannot be read, or the file no longer has such a cell.
    pub fn to_resume(directory: &Utf8Path) -> Result<Self, MatrixError> {
        let mut matrix = Self::begun(directory)?;
        for cell in matrix.cells.iter_mut().filter(|cell| cell.is_open()) {
            let label = cell.label();
            let Some(original) = &mut cell.original else {
                continue;
            };
            let text = std::fs::read_to_string(&original.file).map_err(|source| ReadError::Io {
                path: original.file.clone(),
                source,
            })?;
            let cells = Self::of_user(&text, &original.file)?.cells;
            let same = cells.get(original.index).filter(|it| it.label() == label);
            let same = same.ok_or_else(|| MatrixError::Unknown {
                path: original.file.clone(),
                why: format!("{label} has changed, and only this file had its secrets; start the matrix again"),
            })?;
            original.cell = Some(Box::new(same.as_written().clone()));
        }
        Ok(matrix)
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, assert_fails};

    use super::*;

    #[test]
    fn the_results_have_no_secret_and_still_resume() {
        let scratch = TempDir::new();
        let (file, results) = (scratch.join("m.yaml"), scratch.join("results"));
        let command = "curl https://ada:hunter2@h";
        let row = format!(
            "- {{faults: [kill], targets: [m1], expect: returns, during: '{command}', after: hunter2,
                twin: {{kubeadm.extraArgs.apiServer.client-secret: hunter3}}}}"
        );
        std::fs::write(&file, &row).unwrap();
        let matrix = Matrix::of_user(&row, &file).unwrap();
        matrix.write(&results).unwrap();
        let written = results.read_dir_utf8().unwrap().flatten();
        let written = written.map(|it| std::fs::read_to_string(it.path()).unwrap());
        for text in written.chain([matrix.text(), format!("{matrix:?}")]) {
            assert!(!text.contains("hunter"), "{text}");
        }
        let resumed = Matrix::to_resume(&results).unwrap();
        let cell = resumed.cells[0].as_written();
        assert_eq!(cell.during.as_deref(), Some(command));
        assert!(resumed.twins()[0].0.values().eq(["hunter3"]));
        std::fs::write(&file, row.replace("m1", "m2")).unwrap();
        assert_fails(Matrix::to_resume(&results), "has changed");
    }
}
