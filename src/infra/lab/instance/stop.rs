//! Stops a lab and keeps its data, and enters it again.
//!
//! The file [`LabPaths::stopped`] is written before the first node shuts down, and removed when the lab is entered. So
//! a lab whose `stop` was killed counts as stopped, and the next `stop` or `start` finishes the work.

use std::fs;
use std::io::ErrorKind;
use std::sync::Arc;

use regent_model::event::Events;
use regent_model::file::{ignore_missing, write_whole};
use regent_model::plan::Plan;

use super::{Lab, lock_or_borrow};
use crate::lab::host::Host;
use crate::lab::{LabError, LabPaths, Record, down, holder, snapshot};

impl Lab {
    /// Lets `shut_down` power off the nodes, then ends the lab's processes and restores the host's settings. Returns
    /// whether anything ran. Idempotent.
    pub fn stop<E: From<LabError>>(
        paths: &LabPaths,
        events: &Events,
        shut_down: impl FnOnce(Arc<Self>) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let (lock, host) = (Arc::new(lock_or_borrow(paths)?), Host::of(&paths.state()));
        let Some(mut record) = Record::read(paths)? else {
            return Ok(false);
        };
        record.refuse_copy(paths)?;
        // Before the mark, so that a lab on an unreachable host does not count as stopped.
        let found = Self::find(paths)?;
        let mark = paths.stopped();
        write_whole(&mark, b"", 0o600).map_err(LabError::io("writing", &mark))?;
        let mut was_running = false;
        if let Some(mut lab) = found {
            if let Some(holder) = lab.place.holder {
                holder.ensure_daemons(&lab.place.uri)?;
                was_running = true;
            }
            lab.lock = Some(Arc::clone(&lock));
            was_running |= shut_down(Arc::new(lab))?;
        }
        down::end_processes(paths, &host, record.connection.holder, events)?;
        if record.connection.holder.take().is_some() {
            record.write(paths)?;
            // Containers do not sync the host's file system, and the host may be switched off next.
            snapshot::sync(paths.root())?;
        }
        host.unregister(paths, events)?;
        Ok(was_running)
    }

    /// Like [`enter`](Self::enter), with the plan that `choose` takes from the record while the lab is locked.
    pub fn enter_again<E: From<LabError>>(
        paths: &LabPaths,
        events: &Events,
        choose: impl FnOnce(Option<Record>) -> Result<Plan, E>,
    ) -> Result<(Self, Plan), E> {
        let lock = lock_or_borrow(paths)?;
        let plan = choose(Record::read(paths)?)?;
        Ok((Self::enter_locked(paths, lock, &plan, events)?, plan))
    }

    /// Whether `stop` has begun since the lab was last entered.
    pub fn is_marked_stopped(paths: &LabPaths) -> bool {
        paths.stopped().exists()
    }
}

/// Records that the lab is no longer stopped.
pub(super) fn unmark(paths: &LabPaths) -> Result<(), LabError> {
    let mark = paths.stopped();
    ignore_missing(fs::remove_file(&mark)).map_err(LabError::io("removing", &mark))
}

/// Whether a lab's nodes run, as far as this host can tell without contacting anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Running,
    /// `stop` is running, or was interrupted.
    Stopping,
    /// By `stop`, or by a reboot of the host.
    Stopped,
    /// The nodes are on servers or on another host.
    Remote,
}

impl Presence {
    pub fn of(paths: &LabPaths, record: &Record) -> Self {
        let connection = &record.connection;
        let is_marked = Lab::is_marked_stopped(paths);
        let is_up = match connection.uri {
            None => holder::find_running(connection.holder, paths.root()).is_some(),
            Some(_) if !connection.reachable.is_empty() && !is_marked => return Self::Remote,
            // `stop` and a reboot both remove the registration.
            Some(_) => !matches!(Host::of(&paths.state()).registered(paths), Ok(None)),
        };
        match (is_up, is_marked) {
            (true, false) => Self::Running,
            (true, true) => Self::Stopping,
            (false, _) => Self::Stopped,
        }
    }
}

/// Returns the labs of a state directory, and the running labs of others, sorted by name.
pub fn all(state: &camino::Utf8Path) -> Result<Vec<LabPaths>, LabError> {
    let directory = state.join("labs");
    let entries = match directory.read_dir_utf8() {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        entries => Some(entries.map_err(LabError::io("reading", &directory))?),
    };
    let here = entries.into_iter().flatten().flatten();
    let here =
        here.filter_map(|entry| Some(LabPaths::new(state, &entry.file_name().parse().ok()?)));
    let elsewhere = Host::of(state).labs_of_other_states(&directory).into_iter();
    let elsewhere = elsewhere
        .filter_map(|(cluster, root)| Some(LabPaths::new(root.parent()?.parent()?, &cluster)));
    let mut all: Vec<_> = here.chain(elsewhere).collect();
    all.retain(|lab| lab.root().is_dir());
    all.sort_by(|a, b| (a.cluster(), a.root()).cmp(&(b.cluster(), b.root())));
    Ok(all)
}
