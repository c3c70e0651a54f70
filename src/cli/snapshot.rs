//! `regent snapshot`

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Instant;

use clap::{Args, Subcommand};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::show::duration;
use crate::infra::lab;
use crate::name::SnapshotName;
use crate::ops::{self, LockMode};

/// Keep the whole lab as it is now, and bring it back later
///
/// A snapshot is of every node's disk at one moment, with the lab's keys. Brought back, virtual machines go on with the memory that they had, and
/// containers start as after a power cut. `regent down` leaves it; `regent backup` is what a cluster needs that is to outlive this machine.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent snapshot save before-upgrade       the nodes stand still for some seconds
  regent snapshot restore before-upgrade    what the lab has now is gone
  regent snapshot list
  regent snapshot rm before-upgrade")]
pub struct Snapshot {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Keep the lab as it is now
    #[command(after_help = "Example:\n  regent snapshot save before-upgrade")]
    Save {
        /// What to call it
        name: SnapshotName,
    },
    /// Have the lab be as it was; what it has now is gone
    #[command(after_help = "Example:\n  regent snapshot restore before-upgrade")]
    Restore {
        /// Which
        name: SnapshotName,
    },
    /// Show what is kept of this lab
    #[command(after_help = "Example:\n  regent snapshot list --json | jq .")]
    List,
    /// Remove a snapshot
    #[command(after_help = "Example:\n  regent snapshot rm before-upgrade")]
    Rm {
        /// Which
        name: SnapshotName,
    },
}

impl Snapshot {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        match self.verb {
            Verb::Save { name } => save(context, &name),
            Verb::Restore { name } => restore(context, &name),
            Verb::List => list(context),
            Verb::Rm { name } => {
                context.need_root()?;
                let paths = context.paths(&context.name(LockMode::Look)?);
                lab::Snapshot::remove(&paths, &name)?;
                context.done(&format!("`{name}` is gone\n"), &json!({ "removed": name }))
            }
        }
    }
}

fn save(context: &Context, name: &SnapshotName) -> Result<Outcome, Failure> {
    let opened = context.opened(LockMode::Change)?;
    // An interrupt waits until the nodes go on.
    let (snapshot, still) = context.on_opened(opened, async |site| {
        Ok(ops::save(&site, &context.global.store, name).await?)
    })?;
    let text = format!(
        "`{name}` has the lab as it is now; its nodes stood still for {}\n",
        duration(still)
    );
    let value = json!({ "snapshot": snapshot, "stillSeconds": still.as_secs_f64() });
    context.done(&text, &value)
}

/// What an interrupted one leaves.
const LEFT: &str = "the snapshot is as it was: `regent snapshot restore` again, or `regent up` where the nodes have begun to start";

fn restore(context: &Context, name: &SnapshotName) -> Result<Outcome, Failure> {
    let begin = Instant::now();
    let answered = bring_back(context, name)?;
    let (api, all) = (answered.duration_since(begin), begin.elapsed());
    let text = format!(
        "the lab is as `{name}` has it: its API answered after {}, and every check held after {}\n",
        duration(api),
        duration(all)
    );
    let value =
        json!({ "restored": name, "apiSeconds": api.as_secs_f64(), "seconds": all.as_secs_f64() });
    context.done(&text, &value)
}

/// Has the lab be as a snapshot has it, until every check holds; returns when its API first answered. This thread stays in the lab's network.
pub(super) fn bring_back(context: &Context, name: &SnapshotName) -> Result<Instant, Failure> {
    context.need_root()?;
    let paths = context.paths(&context.name(LockMode::Change)?);
    let (lab, plan, image) = {
        let (store, name, events) = (context.global.store.clone(), name.clone(), context.events());
        let paths = paths.clone();
        context.blocking(LEFT, move || ops::put_back(&paths, &store, &name, &events))?
    };
    context.show.record(&paths.events());
    context.on_lab(Arc::new(lab), plan, image.parts.clone(), async |site| {
        let resumed = ops::resume(&site, &image);
        context.or_interrupt(LEFT, resumed).await
    })
}

fn list(context: &Context) -> Result<Outcome, Failure> {
    context.need_root()?;
    let (all, damaged) = lab::Snapshot::all(&context.paths(&context.name(LockMode::Look)?));
    let mut text = String::new();
    for snapshot in &all {
        let made = snapshot.made.strftime("%F %T UTC");
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{:<24} {made}  Kubernetes {}, {} nodes",
            snapshot.name, snapshot.kubernetes, snapshot.nodes
        );
    }
    context.print(&text, &all)?;
    match damaged.is_empty() {
        true => Ok(Outcome::Done),
        false => Err(Failure::several(damaged.into_iter().map(Failure::from))),
    }
}

#[cfg(test)]
mod tests {
    use camino::Utf8Path;

    use super::*;
    use crate::infra::lab::LabPaths;

    /// It said that `regent down` removes the lab, which is sound, and showed none of the others.
    #[test]
    fn case_secrets_a_damaged_snapshot_is_not_taken_for_the_lab() {
        let scratch = tempfile::tempdir().unwrap();
        let lab = Utf8Path::from_path(scratch.path()).unwrap();
        let lab = LabPaths::new(lab, &"demo".parse().unwrap());
        let name = "then".parse().unwrap();
        let kept = LabPaths::new(&lab::Snapshot::path(&lab, &name), lab.cluster());
        std::fs::create_dir_all(kept.root()).unwrap();
        for damage in [None, Some("{")] {
            if let Some(text) = damage {
                std::fs::write(kept.record(), text).unwrap();
            }
            let (all, mut damaged) = lab::Snapshot::all(&lab);
            assert_eq!((all.len(), damaged.len()), (0, 1));
            let told = Failure::from(damaged.remove(0));
            assert!(told.summary().contains(kept.record().as_str()));
            let hints = told.hints().join("; ");
            let mends = hints.contains("`regent snapshot rm then`") && !hints.contains("down");
            assert!(mends, "{hints}");
        }
        lab::Snapshot::remove(&lab, &name).unwrap();
        assert!(lab::Snapshot::all(&lab).1.is_empty());
    }
}
