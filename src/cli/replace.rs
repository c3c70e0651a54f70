//! `regent replace`

use std::time::Instant;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::lab;
use super::node::NodeArg;
use super::overrides::OverrideArgs;
use super::show::duration;
use super::up;
use crate::ops::LockMode;
use crate::reconcile;

/// Recreate a node: drain it, delete it with its disk, and join a new one of the same name
///
/// The preflight runs first, and refuses if the node holds user data or could not be drained or rejoined. A control-plane
/// node is deleted only if etcd has a quorum without it. For a node that is only off, or has lost its disk, `regent up` is enough.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent replace m2                any control-plane node, also the first
  regent replace w1 --dry-run      run the preflight and show the steps
  regent replace w1 --discard-data w1:/srv/cache
                                   delete this hostPath volume's files with the node")]
pub struct Replace {
    /// The node: `m1`, `w2`; `master1` means `m1`
    node: NodeArg,

    /// Run the preflight and show the steps, without changing anything
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    preflight: OverrideArgs,
}

/// What an interrupted replacement leaves.
const LEFT: &str = "what was begun is kept: `regent up` brings the node back";

impl Replace {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let begin = Instant::now();
        let (left, hold) = match self.dry_run {
            true => ("nothing was changed", LockMode::Look),
            false => (LEFT, LockMode::Change),
        };
        let (name, preview) = context.on_site(left, hold, async |mut site| {
            let name = self.node.of(|name| site.plan.node(name).is_some());
            if site.plan.node(&name).is_none() {
                return Err(lab::no_such_node(&site.plan, &name));
            }
            site.overrides = self.preflight.overrides();
            let image = lab::boots(&site)?;
            if self.dry_run {
                let preview = reconcile::preview_replace(&site, &image, &name).await?;
                return Ok((name, Some(preview)));
            }
            reconcile::replace(&site, &image, &name).await?;
            Ok((name, None))
        })?;
        if let Some(preview) = preview {
            return up::show(context, preview);
        }
        let elapsed = begin.elapsed();
        context.done(
            &format!("{name} is a new node ({})\n", duration(elapsed)),
            &json!({ "node": name, "replaced": true, "seconds": elapsed.as_secs_f64() }),
        )
    }
}
