//! A state directory, and the check that its labs leave this machine as it was.

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::residue::Snapshot;
use regent_infra::lab::{Lab, LabPaths};
use regent_model::event::Events;
use regent_model::plan::Plan;

use crate::harness::check::{Result, eventually, expect};

/// A state directory, and a record of the host's state from before it had a lab.
pub struct State {
    path: Utf8PathBuf,
    before: Snapshot,
    /// The directory, if it is temporary.
    _directory: Option<tempfile::TempDir>,
}

impl State {
    /// A temporary state directory.
    pub fn new() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut state = Self::at(directory.path().try_into()?)?;
        state._directory = Some(directory);
        Ok(state)
    }

    pub fn at(path: &Utf8Path) -> Result<Self> {
        let before = Snapshot::take(path)?;
        Ok(Self {
            path: path.to_owned(),
            before,
            _directory: None,
        })
    }

    pub fn path(&self) -> &Utf8Path {
        &self.path
    }

    pub fn lab(&self, plan: &Plan) -> LabPaths {
        LabPaths::new(self.path(), &plan.cluster)
    }

    pub fn down(&self, plan: &Plan) -> Result {
        Ok(Lab::down(&self.lab(plan), &Events::none())?)
    }

    /// Fails if the host differs from its recorded state. The kernel removes a network namespace some time after its last
    /// process exits, and gives no notification.
    pub fn nothing_is_left(&self) -> Result {
        eventually(|| {
            let left = self.before.difference(&Snapshot::take(self.path())?);
            expect(
                left.is_empty(),
                format_args!("the host as before, not:\n{}", left.join("\n")),
            )
        })
    }
}

impl Drop for State {
    /// Deletes the labs that a failed scenario left.
    fn drop(&mut self) {
        if let Err(error) = remove_labs(&self.path) {
            println!("a lab in {} stays behind: {error}", self.path);
        }
    }
}

/// Deletes the labs of a state directory that run on this machine. Clusters on servers go with their rack.
pub fn remove_labs(state: &Utf8Path) -> Result {
    for lab in state
        .join("labs")
        .read_dir_utf8()
        .into_iter()
        .flatten()
        .flatten()
    {
        let Ok(cluster) = lab.file_name().parse() else {
            continue;
        };
        let paths = LabPaths::new(state, &cluster);
        if paths.libvirt().exists() {
            Lab::down(&paths, &Events::none())?;
        }
    }
    Ok(())
}
