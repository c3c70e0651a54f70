//! `regent up`

use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Kind, Outcome};
use super::gone::Gone;
use super::lab;
use super::overrides::OverrideArgs;
use super::preflight::{look_at_machines, take_ways};
use super::restore::{FromBackup, Lost};
use super::show::duration;
use crate::config::{Connect, Driver, DriverChoice, KubernetesVersion, Machine};
use crate::infra::host_checks::{self, Finding, State};
use crate::infra::lab::{LabPaths, Record};
use crate::infra::provider::examine_host;
use crate::infra::site::{Overrides, SkippableCheck};
use crate::ops::{self, LockMode, OpsError};
use crate::plan::{Plan, difference};
use crate::reconcile::{self, Preview, ReconcileError, ReconcileProgress, UpOptions};

/// Make the cluster exist and be healthy
///
/// Builds what the store lacks, starts the lab, and brings every node to Ready. On a healthy cluster it changes
/// nothing and says so; after an interruption it goes on where it was.
///
/// Nothing goes that etcd's quorum needs, and a member that does not answer may keep others from coming and going. One that is given up
/// by name is waited for, then its node is ended for certain, its disk is kept, and a new one takes its place.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent up                        the cluster of ./cluster.yaml
  regent up --dry-run              what it would do now, round by round
  regent up --accept-data-loss m2  m2 never answers again: a new one takes its place
  regent up --lost m2              the server of m2 has burnt, and the file names another one
  regent lock --update && regent up --renew
                                   the newest Debian packages, node by node
  regent up --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                   every machine is lost: the same cluster anew, of its last backup
  regent -f examples/ha.yaml up    another file
  regent up --json | jq -c .       one event a line")]
pub struct Up {
    /// Look, show what would be done, in order, and change nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    lost: Lost,

    #[command(flatten)]
    gone: Gone,

    /// Go on to the next version of Kubernetes although clients asked for APIs that it does not serve
    #[arg(long)]
    accept_removed_apis: bool,

    /// Make nodes anew, one after the other, that boot another image than this regent makes with its lock file: so a new Debian or
    /// containerd arrives
    #[arg(long, conflicts_with_all = ["dry_run", "from"])]
    renew: bool,

    #[command(flatten)]
    from: FromBackup,

    #[command(flatten)]
    preflight: OverrideArgs,
}

/// What an interrupted `up` leaves.
const LEFT: &str =
    "what was begun is kept: `regent up` goes on from there, `regent down` removes it";

/// The same with a backup, which may not have arrived yet.
const LEFT_FROM: &str = "what was begun is kept: the same command goes on from there, or `regent up` once etcd has a quorum; `regent down` removes it";

impl Up {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let begin = Instant::now();
        let mut file = context.file(&Machine::default())?;
        context.may_change(file.changes)?;
        self.from.check()?;
        let paths = context.paths(&file.plan.cluster);
        let first = !paths.root().exists();
        let path = &context.global.file;
        if first && !path.is_file() {
            return Err(Failure::usage(format!("{path} can be read only once"))
                .hint("`regent up` reads it again: write it into a file"));
        }
        if first {
            let open = file.choice == DriverChoice::Auto && file.plan.connect == Connect::Private;
            if open && !self.dry_run {
                context.need_root()?;
                context.try_guest()?;
            }
            // A lab that runs has its memory already.
            file = context.file(&Machine::observe())?;
        }
        context.warn(&file.warnings);
        context.need_root()?;
        let plan = file.plan;
        if !self.dry_run {
            take_ways(context, &paths, &plan)?;
        }
        let mut lost = self.lost.names(&plan)?;
        lost.extend(self.gone.forget(context, &paths, &plan)?);
        look_at_machines(context, &paths, &plan)?;
        need_programs(context, &plan)?;
        if first && has_disks_here(&plan) {
            refuse_missing(
                vec![host_checks::overlay(&context.global.state)],
                "`regent doctor` looks at what a lab needs",
            )?;
        }
        ops::check(&paths, &context.global.store, &plan)?;
        context.events().note(format!(
            "nodes are {} ({})",
            file.driver.driver, file.driver.reason
        ));
        let overrides = self.preflight.overrides();
        if self.dry_run {
            let run = ReconcileProgress {
                lost,
                backup: self.from.is_named(),
                removed_apis: self.accept_removed_apis,
                ..ReconcileProgress::default()
            };
            return preview(context, &paths, &plan, run, overrides);
        }
        let accepted = UpOptions {
            lost,
            removed_apis: self.accept_removed_apis,
            renewal: self.renew,
        };
        let left = match self.from.is_named() {
            true => LEFT_FROM,
            false => LEFT,
        };
        if !self.from.is_named() {
            screen(context, &paths, &plan, &accepted, &overrides)?;
        }
        let outcome = bring(
            context,
            &paths,
            plan,
            (&accepted, overrides),
            &self.from,
            left,
        );
        let outcome = outcome.map_err(|failure| match before(&paths) {
            Some(version) => failure.hint(format!(
                "what is of Kubernetes {version} serves on, and `regent rollback` leads back to it"
            )),
            None => failure,
        })?;
        let (word, text) = match outcome {
            reconcile::Outcome::Unchanged => (
                "unchanged",
                "the cluster is as planned, nothing was changed",
            ),
            reconcile::Outcome::Changed => ("changed", "the cluster is up"),
        };
        let elapsed = begin.elapsed();
        context.done(
            &format!("{text} ({})\n", duration(elapsed)),
            &json!({ "up": word, "seconds": elapsed.as_secs_f64() }),
        )
    }
}

/// Runs the preflight of a changed plan before an image is built for it, which can take minutes.
fn screen(
    context: &Context,
    paths: &LabPaths,
    wanted: &Plan,
    accepted: &UpOptions,
    overrides: &Overrides,
) -> Result<(), Failure> {
    let Some(record) = Record::read(paths)? else {
        let mut refusals = reconcile::preflight::check_new_cluster(wanted);
        refusals.retain(|_| !overrides.skip.contains(&SkippableCheck::Flags));
        return match refusals.is_empty() {
            true => Ok(()),
            false => Err(ReconcileError::Refused(refusals).into()),
        };
    };
    if record
        .plan
        .is_none_or(|now| difference(&now, wanted).is_empty())
    {
        return Ok(());
    }
    lab::apart(|| {
        // A lab that is stopped or busy is for `bring` to start or to report.
        let Ok(opened) = ops::open(paths, LockMode::Change) else {
            return Ok(());
        };
        let (known, parts) = (opened.known(wanted), opened.parts());
        let screened = context.on_lab(opened.lab, known, parts, async |mut site| {
            site.overrides = overrides.clone();
            let screened =
                async { Ok::<_, Failure>(reconcile::screen(&site, wanted, accepted).await) };
            context.or_interrupt("nothing was changed", screened).await
        });
        match screened {
            Ok(Err(error @ (ReconcileError::Refused(_) | ReconcileError::DataAtRisk(_)))) => {
                Err(error.into())
            }
            Err(failure) if failure.kind() == Kind::Interrupted => Err(failure),
            // The lab's libvirt may be dead. `bring` starts it again, and then runs the preflight itself.
            _ => Ok(()),
        }
    })
}

/// Brings the cluster at `paths` to a plan, of a backup where one is named and nobody has data. An interrupt leaves what `left` says. This thread
/// is in the lab's network from then on.
pub(super) fn bring(
    context: &Context,
    paths: &LabPaths,
    plan: Plan,
    (accepted, overrides): (&UpOptions, Overrides),
    from: &FromBackup,
    left: &str,
) -> Result<reconcile::Outcome, Failure> {
    let kept = match accepted.renewal {
        true => None,
        false => ops::kept_image(paths, &context.global.store, &plan, &context.events())?,
    };
    let image = kept.map_or_else(|| context.image(&plan), Ok)?;
    let backup = from.open(&image, &plan, &paths.kubeconfig())?;
    if plan.connect.remote().is_none() {
        context.warn_of_emulation(&image)?;
    }
    context.show.record(&paths.events());
    let lab = {
        let (plan, image, events) = (plan.clone(), image.clone(), context.events());
        let (paths, store) = (paths.clone(), context.global.store.clone());
        context.blocking(left, move || {
            ops::enter(&paths, &store, &plan, &image, &events)
        })?
    };
    context.on_lab(
        Arc::new(lab),
        plan,
        image.parts.clone(),
        async |mut site| {
            site.overrides = overrides;
            let up = async {
                match backup {
                    None => reconcile::up(&site, &image, accepted).await,
                    backup => {
                        let restored =
                            reconcile::restore(&site, &image, &accepted.lost, backup).await;
                        restored.map(|restored| restored.outcome)
                    }
                }
            };
            context.or_interrupt(left, up).await
        },
    )
}

/// The version of Kubernetes that a cluster is on its way from.
fn before(paths: &LabPaths) -> Option<KubernetesVersion> {
    let record = Record::read(paths).ok()??;
    let before = record.before()?;
    let open = record.is_upgraded_by(before) && reconcile::check_reachable(paths, before).is_ok();
    open.then_some(before.kubernetes)
}

/// Shows what `up` would do for `wanted`.
fn preview(
    context: &Context,
    paths: &LabPaths,
    wanted: &Plan,
    run: ReconcileProgress,
    overrides: Overrides,
) -> Result<Outcome, Failure> {
    let preview = match ops::open(paths, LockMode::Look) {
        Ok(opened) => {
            let known = opened.known(wanted);
            let parts = opened.parts();
            context.on_lab(opened.lab, known, parts, async |mut site| {
                site.overrides = overrides;
                let preview = reconcile::preview(&site, wanted, run);
                context.or_interrupt("nothing was changed", preview).await
            })?
        }
        Err(OpsError::NotRunning(_)) => {
            let record = Record::read(paths)?;
            match record.as_ref().and_then(Record::running) {
                None => Preview::of_first(wanted, run),
                Some(_) => {
                    let events = context.events();
                    events.note(
                        "the nodes do not run; what else there is to do is seen once they do",
                    );
                    Preview::of_stopped(wanted)
                }
            }
        }
        Err(error) => return Err(error.into()),
    };
    show(context, preview)
}

/// Shows a preview; what it has refusals in is a failure.
pub(super) fn show(context: &Context, preview: Preview) -> Result<Outcome, Failure> {
    context.print(&context.show.led(&preview.to_string()), &preview)?;
    match preview.refusals.is_empty() {
        true => Ok(Outcome::Done),
        false => Err(ReconcileError::Refused(preview.refusals).into()),
    }
}

/// Whether nodes' disks will be overlays in the state directory. On servers that exist they are there.
fn has_disks_here(plan: &Plan) -> bool {
    plan.driver == Driver::Lxc && plan.connect != Connect::Machines
}

/// Better said before an image is built: what such a lab needs, here or on the host that will have its nodes.
fn need_programs(context: &Context, plan: &Plan) -> Result<(), Failure> {
    match &plan.connect {
        Connect::Private => {
            refuse_missing(
                host_checks::for_labs(),
                "`./setup` installs all that a lab needs",
            )?;
        }
        Connect::Uri(_) => {}
        // Whoever cannot be logged in to is named by then.
        Connect::Machines => return Ok(()),
        Connect::Remote(uri) => {
            let uri = uri.clone();
            context.blocking("nothing was done yet", move || examine_host(&uri))?;
            return Ok(());
        }
    }
    match plan.driver {
        Driver::Lxc => Ok(()),
        // Not installed by default.
        Driver::Qemu => refuse_missing(
            host_checks::for_machines(),
            "`REGENT_QEMU=1 ./setup` installs all that virtual machines need",
        ),
    }
}

fn refuse_missing(findings: Vec<Finding>, hint: &str) -> Result<(), Failure> {
    let missing = findings
        .into_iter()
        .find_map(|finding| match finding.state {
            State::Missing { what, mend } => Some(Failure::machine(what).hint(mend)),
            State::Fine { .. } | State::Doubtful { .. } => None,
        });
    missing.map_or(Ok(()), |failure| Err(failure.hint(hint)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::derive::tests::planned;

    /// regent itself may run in a container, whose own disk can hold no overlay.
    #[test]
    fn nodes_on_servers_need_no_disks_here() {
        let mut plan = planned(|_| {});
        assert!(has_disks_here(&plan));
        plan.connect = Connect::Machines;
        assert!(!has_disks_here(&plan));
    }
}
