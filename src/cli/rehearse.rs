//! `regent rehearse`

use camino::Utf8PathBuf;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::args::spelt;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::restore::FromBackup;
use super::twin::{self, Twin};
use super::verify;
use crate::derive;
use crate::kubernetes::Kubernetes;
use crate::lab::Record;
use crate::ops::{self, OpsError};
use crate::plan::{Plan, difference};
use crate::recipe::{self, RecipeError};
use crate::site::Site;
use crate::spec::{Limit, Machine};

/// Do it to the cluster's twin first, and see what it costs
///
/// The twin is a lab of this machine that is what the cluster is now: the same nodes, addresses, versions, flags and manifests, in containers. There
/// the command runs under load, as with `verify --during`, and every `regent` in it is about the twin. Then the twin is removed. The cluster itself
/// is not touched, and need not even run.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent rehearse                          what does it cost clients to bring the cluster to what the file says now?
  regent rehearse 'regent replace m2'      or anything else
  regent rehearse --keep                   then look around: `regent --twin kubectl get pods -A`, `regent --twin verify`
  regent rehearse --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                           with the cluster's own data, of a backup")]
pub struct Rehearse {
    /// The command, run by `sh` in this directory; without one `regent up`
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    command: Option<String>,
    /// How long any client may be without the cluster; with `0s` no request may fail
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = spelt::<Limit>)]
    budget: Limit,
    /// How long the command may take
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = spelt::<Limit>)]
    timeout: Limit,
    /// Where the evidence goes
    #[arg(long, value_name = "DIR", default_value = "evidence")]
    out: Utf8PathBuf,
    /// Leave the twin as it is then; `regent --twin down` removes it
    #[arg(long)]
    keep: bool,
    /// Delete the backup's Secrets in the twin, before the command runs; pods that need one do not start then
    #[arg(long, requires = "from")]
    without_secrets: bool,

    #[command(flatten)]
    from: FromBackup,
}

impl Rehearse {
    pub(super) fn run(mut self, context: &Context) -> Result<Outcome, Failure> {
        context.need_root()?;
        twin::check_is_none(context)?;
        // It needs room beside whatever runs here.
        let wanted = context.file(&Machine::observe())?.plan;
        let paths = context.paths(&wanted.cluster);
        let record = Record::read(&paths)?;
        let Some(now) = record.as_ref().and_then(Record::running) else {
            return Err(Failure::from(OpsError::NotRunning(wanted.cluster))
                .hint("there is nothing to rehearse on yet: `regent up` makes the cluster"));
        };
        if self.command.is_none() {
            if difference(now, &wanted).is_empty() {
                return Err(Failure::usage("the cluster is what the file says").hint(
                    "change the file, or name a command: `regent rehearse 'regent replace m2'`",
                ));
            }
            // What it refuses the twin might not.
            ops::check(&paths, &context.global.store, &wanted)?;
        }
        let plan = derive::twin(&with_archives(now, &wanted))?;
        self.from.check()?;
        self.from.must_be_of(paths.kubeconfig());
        let command = self.command.as_deref().unwrap_or("regent up");
        let operation = twin::operation(context, command, self.timeout)?;
        let twin = Twin {
            plan,
            from: &self.from,
            keep: self.keep,
        };
        twin.work(context, |context, opened| {
            context.on_opened(opened, async |site| {
                if self.without_secrets {
                    context
                        .or_interrupt(twin::LEFT, drop_secrets(&site))
                        .await?;
                }
                verify::judge_operation(context, &site, &operation, self.budget, &self.out).await
            })
        })
    }
}

/// Deletes them, and has etcd forget what they were.
async fn drop_secrets(site: &Site) -> Result<(), RecipeError> {
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    let deleted = kubernetes.delete_secrets().await?;
    site.events
        .note(format!("Secrets deleted in the twin: {deleted}"));
    recipe::defragment(site).await.map(drop)
}

/// A recorded plan with those archives of images that the file still names: the others may be gone.
fn with_archives(now: &Plan, file: &Plan) -> Plan {
    let mut images = file.images.clone();
    images.retain(|archive| {
        let mut recorded = now.images.iter();
        recorded.any(|known| known.sha256 == archive.sha256)
    });
    Plan {
        images,
        ..now.clone()
    }
}
