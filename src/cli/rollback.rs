//! `regent rollback`

use std::time::Instant;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::lab;
use super::overrides::OverrideArgs;
use super::show::duration;
use crate::infra::lab::Record;
use crate::ops::{LockMode, Opened};
use crate::plan::Plan;
use crate::reconcile::{self, UpOptions};

/// Take back an `up` that has not come to its end: the cluster becomes again what it was before
///
/// The same as `up` with the file as it was. A cluster on its way to a control plane endpoint goes back until etcd has a
/// second member, and says so afterwards. An `up` that has ended is taken back by editing the file, as far as a running
/// cluster can.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent up                        killed, or failed, half-way
  regent rollback                  back to what the last `up` that ended well made")]
pub struct Rollback {
    #[command(flatten)]
    preflight: OverrideArgs,
}

/// What an interrupted one leaves.
const LEFT: &str = "what was begun is kept: `regent rollback` goes on, `regent up` goes forward";

impl Rollback {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let begin = Instant::now();
        let opened = context.opened(LockMode::Change)?;
        let before = before(&opened.record)?.clone();
        let opened = Opened {
            plan: before,
            ..opened
        };
        context.on_opened(opened, async |mut site| {
            site.overrides = self.preflight.overrides();
            let record = site.lab.record();
            let image = record.image_for(&site.plan);
            let image = image.ok_or_else(lab::no_image)?.clone();
            let accepted = UpOptions::default();
            let up = reconcile::up(&site, &image, &accepted);
            context.or_interrupt(LEFT, up).await.map(drop)
        })?;
        let elapsed = begin.elapsed();
        context.done(
            &format!(
                "the cluster is what it was before ({})\n",
                duration(elapsed)
            ),
            &json!({ "rollback": true, "seconds": elapsed.as_secs_f64() }),
        )
    }
}

/// What the cluster was before the `up` that has not come to its end.
fn before(record: &Record) -> Result<&Plan, Failure> {
    if record.plan.is_none() {
        return Err(
            Failure::usage("no `up` of this cluster has come to its end yet")
                .hint("`regent up` goes on, `regent down` removes what was begun"),
        );
    }
    let before = record.before().ok_or_else(|| {
        Failure::usage("there is nothing to take back: the last `up` came to its end")
            .hint("edit the file, then `regent up`")
    })?;
    Ok(before)
}
