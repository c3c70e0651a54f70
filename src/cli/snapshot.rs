//! `regent snapshot`

use std::fmt::Write as _;
use std::time::Instant;

use clap::{Args, Subcommand};
use regent_model::name::SnapshotName;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::show::duration;
use regent_ops::snapshot;

/// Save and restore the state of a whole lab
///
/// A snapshot holds every node's disk at one moment, and the lab's keys. After a restore, VMs resume with their saved
/// memory, and containers boot as after a power cut. Snapshots survive `regent down`, but stay on this host: to survive
/// its loss, use `regent backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent snapshot save before-upgrade       pauses the nodes for a few seconds
  regent snapshot restore before-upgrade    discards the lab's current state
  regent snapshot list
  regent snapshot rm before-upgrade")]
pub struct Snapshot {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Save the lab's current state
    #[command(after_help = "Example:\n  regent snapshot save before-upgrade")]
    Save {
        /// A name for the new snapshot
        name: SnapshotName,
    },
    /// Restore a snapshot, discarding the lab's current state
    #[command(after_help = "Example:\n  regent snapshot restore before-upgrade")]
    Restore {
        /// The snapshot to restore
        name: SnapshotName,
    },
    /// List the lab's snapshots
    #[command(after_help = "Example:\n  regent snapshot list --json | jq .")]
    List,
    /// Remove a snapshot
    #[command(after_help = "Example:\n  regent snapshot rm before-upgrade")]
    Rm {
        /// The snapshot to remove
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
                snapshot::remove(&context.session(), &name)?;
                context.done(
                    &format!("removed snapshot `{name}`\n"),
                    &json!({ "removed": name }),
                )
            }
        }
    }
}

fn save(context: &Context, name: &SnapshotName) -> Result<Outcome, Failure> {
    let (snapshot, paused) = snapshot::create(&context.session(), name)?;
    let text = format!(
        "saved snapshot `{name}`; the nodes were paused for {}\n",
        duration(paused)
    );
    let value = json!({ "snapshot": snapshot, "stillSeconds": paused.as_secs_f64() });
    context.done(&text, &value)
}

fn restore(context: &Context, name: &SnapshotName) -> Result<Outcome, Failure> {
    let start = Instant::now();
    let answered = snapshot::restore(&context.session(), name)?;
    let (api, all) = (answered.duration_since(start), start.elapsed());
    let text = format!(
        "restored snapshot `{name}`: the API answered after {}, and the cluster was healthy after {}\n",
        duration(api),
        duration(all)
    );
    let value =
        json!({ "restored": name, "apiSeconds": api.as_secs_f64(), "seconds": all.as_secs_f64() });
    context.done(&text, &value)
}

fn list(context: &Context) -> Result<Outcome, Failure> {
    let (all, damaged) = snapshot::list(&context.session())?;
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
    use regent_infra::lab::{self, LabPaths};

    use super::*;

    /// The hint for a damaged snapshot must not advise `regent down`: the lab itself is intact.
    #[test]
    fn a_damaged_snapshot_is_not_taken_for_the_lab() {
        let (_directory, lab) = lab::fixture::scratch();
        let name = "then".parse().unwrap();
        let kept = LabPaths::new(&lab::Snapshot::path(&lab, &name), lab.cluster());
        std::fs::create_dir_all(kept.root()).unwrap();
        for damage in [None, Some("{")] {
            if let Some(text) = damage {
                std::fs::write(kept.record(), text).unwrap();
            }
            let (all, mut damaged) = lab::Snapshot::all(&lab);
            assert_eq!((all.len(), damaged.len()), (0, 1));
            let failure = Failure::from(damaged.remove(0));
            assert!(failure.summary().contains(kept.record().as_str()));
            let hints = failure.hints().join("; ");
            let is_right = hints.contains("`regent snapshot rm then`") && !hints.contains("down");
            assert!(is_right, "{hints}");
        }
        lab::Snapshot::remove(&lab, &name).unwrap();
        assert!(lab::Snapshot::all(&lab).1.is_empty());
    }
}
