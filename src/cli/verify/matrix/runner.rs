//! The runs of a matrix, one after the other, and what is done about a cluster that one of them has left sick.

use std::sync::Arc;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use jiff::Timestamp;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::verify::{at_rest, healed_at_interrupt, reach_what_comes, target};
use crate::cli::{lab, snapshot};
use crate::event::chain;
use crate::infra::fault;
use crate::infra::site::Site;
use crate::name::SnapshotName;
use crate::ops::{LockMode, Opened};
use crate::reconcile::{self, UpOptions};
use crate::verify::{self, Matrix, Operation, Ruling, Scenario, Seen};

/// The load before a fault that follows another: the run before has just shown for as long that the cluster serves again.
const BASELINE: Duration = Duration::from_secs(5);

/// The run before, on the same cluster.
struct Before {
    /// What it was.
    words: String,
    /// How often clients asked, where that was right.
    rate_hz: Option<u32>,
    /// Whether a command was under way.
    has_command: bool,
}

impl Before {
    /// Has the next run begin sooner. Beside a command a machine carries fewer clients, so how many is kept only where as much is under way.
    fn hasten(&self, next: &mut Scenario, has_command: bool) {
        next.baseline = BASELINE;
        next.rate_hz = self.rate_hz.filter(|_| has_command == self.has_command);
    }
}

/// A matrix that is being done.
pub(super) struct Filling<'a> {
    pub(super) matrix: &'a mut Matrix,
    /// The command of each cell, where it has one.
    pub(super) during: &'a [Option<Operation>],
    pub(super) directory: &'a Utf8Path,
}

impl Filling<'_> {
    /// Does the cells in these places to a cluster, and writes each down as soon as it is known. Where one leaves it sick it is mended, or put back
    /// to the snapshot `restore`.
    pub(super) fn cells(
        &mut self,
        context: &Context,
        mut opened: Opened,
        mut places: &[usize],
        restore: Option<&SnapshotName>,
    ) -> Result<(), Failure> {
        loop {
            if places.iter().any(|&place| self.during[place].is_some()) {
                reach_what_comes(context, &mut opened)?;
            }
            let cells = async |site| self.until_scarred(context, site, places, restore).await;
            let done = lab::apart(|| context.on_opened(opened, cells))?;
            places = &places[done..];
            let Some(snapshot) = restore.filter(|_| !places.is_empty()) else {
                return Ok(());
            };
            lab::apart(|| snapshot::bring_back(context, snapshot))?;
            opened = context.opened(LockMode::Change)?;
        }
    }

    /// Does them until the lab has to be put back; how many those were.
    async fn until_scarred(
        &mut self,
        context: &Context,
        mut site: Site,
        places: &[usize],
        restore: Option<&SnapshotName>,
    ) -> Result<usize, Failure> {
        // With it would go the way to nodes on another host.
        let _entered = Arc::clone(&site.lab);
        let (events, count) = (context.events(), self.matrix.cells.len());
        let mut before = None;
        for (done, &place) in places.iter().enumerate() {
            let cell = &self.matrix.cells[place];
            let words = cell.words();
            events.note(format!("{} of {count}: {words}", place + 1));
            let scenario = cell.scenario().map_err(Failure::usage)?;
            if let Some(why) = missing(&site, &scenario, cell.during.as_deref()).await {
                self.matrix.cells[place].seen = Some(Seen::Missing(why));
            } else if is_readied(context, &site, before.as_ref(), restore).await? {
                before = Some(self.run(context, &site, place, scenario, before).await?);
            } else {
                return Ok(done);
            }
            self.write()?;
            events.note(format!("{words}: {}", self.matrix.cells[place].word()));
            if self.during[place].is_some() && done + 1 < places.len() {
                // The next cell is about the cluster that the command has left.
                site = verify::reopen(&site).await.map_err(Failure::operation)?;
            }
        }
        Ok(places.len())
    }

    /// Does the cell in a place, and notes what came of it.
    async fn run(
        &mut self,
        context: &Context,
        site: &Site,
        place: usize,
        mut scenario: Scenario,
        before: Option<Before>,
    ) -> Result<Before, Failure> {
        let (begun, during) = (Instant::now(), self.during[place].as_ref());
        if let Some(before) = before {
            before.hasten(&mut scenario, during.is_some());
        }
        let mut name = verify::run_name(Timestamp::now(), &site.plan, &scenario);
        if let Some(during) = during {
            name = format!("{name}-{}", during.scenario().slug());
        }
        let out = self.directory.join(name);
        let verdict = healed_at_interrupt(context, site, &scenario, during, &out).await?;
        let cell = &mut self.matrix.cells[place];
        cell.note(&verdict, begun.elapsed());
        Ok(Before {
            words: cell.words(),
            rate_hz: (verdict.verdict != Ruling::Void).then_some(verdict.load.rate_hz),
            has_command: during.is_some(),
        })
    }

    /// Writes down how far it is.
    pub(super) fn write(&self) -> Result<(), Failure> {
        let directory = self.directory;
        let made = std::fs::create_dir_all(directory);
        let written = made.and_then(|()| self.matrix.write(directory));
        written.map_err(|error| Failure::operation(format!("cannot write {directory}: {error}")))
    }
}

/// Has the cluster be fit for a run, unless the snapshot `restore` is to. The run `before` began with a healthy one: what is missing now it has left.
async fn is_readied(
    context: &Context,
    site: &Site,
    before: Option<&Before>,
    restore: Option<&SnapshotName>,
) -> Result<bool, Failure> {
    let missing = at_rest(context, site).await?;
    // Of a fault that could not be reverted health checks may see nothing.
    if missing.is_empty() && site.lab.record().faults.is_empty() {
        return Ok(true);
    }
    let Some(Before { words, .. }) = before else {
        let what = format!("the cluster is sick already: {}", missing.join("; "));
        return Err(Failure::operation(what).hint("`regent up` mends it"));
    };
    if let Some(snapshot) = restore {
        let note = format!("{words} has left the cluster sick: back to `{snapshot}`");
        context.events().note(note);
    } else {
        let mended = mend(context, site).await;
        mended.map_err(|failure| failure.hint(format!("{words} has left the cluster so")))?;
    }
    Ok(restore.is_none())
}

/// Why a cell cannot be done to this cluster, with its command if it has one; none if it can.
async fn missing(site: &Site, scenario: &Scenario, command: Option<&str>) -> Option<String> {
    let nobody = target::nobody(&site.plan, scenario);
    match nobody.or_else(|| target::nobody_to_replace(&site.plan, command?)) {
        Some(failure) => Some(failure.summary()),
        None => target::missing(site, scenario).await.map(str::to_owned),
    }
}

/// What an interrupt leaves of it.
const LEFT: &str = "the cluster is not mended: `regent up` does that";

/// Brings the cluster back to what it was, as `regent up` does.
async fn mend(context: &Context, site: &Site) -> Result<(), Failure> {
    for active in site.lab.record().faults {
        // What cannot be reverted on a node that is gone is gone with it.
        if let Err(error) = fault::revert(site, &active.node).await {
            context.events().warn(chain(&error));
        }
    }
    let image = lab::boots(site)?;
    let accepted = UpOptions::default();
    let up = reconcile::up(site, &image, &accepted);
    context.or_interrupt(LEFT, up).await?;
    match at_rest(context, site).await? {
        missing if missing.is_empty() => Ok(()),
        missing => Err(Failure::operation(missing.join("; "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Twenty requests a second that were right without a command are too many beside one.
    #[test]
    fn clients_ask_as_often_as_before_where_as_much_is_under_way() {
        let kept = |before: bool, now: bool| {
            let before = Before {
                words: String::new(),
                rate_hz: Some(20),
                has_command: before,
            };
            let mut next = Scenario::default();
            before.hasten(&mut next, now);
            assert_eq!(next.baseline, BASELINE);
            next.rate_hz
        };
        assert_eq!([kept(false, false), kept(true, true)], [Some(20); 2]);
        assert_eq!([kept(false, true), kept(true, false)], [None; 2]);
    }
}
