//! A cluster's twin for as long as some work takes: made, worked in, removed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::{Duration, Instant};

use super::args::{TWIN, TWIN_KUBERNETES};
use super::context::Context;
use super::failure::Failure;
use super::restore::FromBackup;
use super::{lab, up};
use crate::config::{Connect, KubernetesVersion, Limit};
use crate::event::Events;
use crate::infra::lab::{Lab, LabPaths};
use crate::ops::{self, LockMode, Opened};
use crate::plan::Plan;
use crate::reconcile::UpOptions;
use crate::verify::Operation;

/// What an interrupt leaves.
pub(super) const LEFT: &str = "the cluster itself was not touched";

/// How long what was interrupted may go on in the twin before that can be removed.
const WIND_UP: Duration = Duration::from_secs(20);

/// A twin that is to be made.
pub(super) struct Twin<'a> {
    /// What it is: see [`twin`](crate::plan::derive::twin).
    pub(super) plan: Plan,
    /// The backup that has its data, where one is named.
    pub(super) from: &'a FromBackup,
    /// Whether it stays when the work is done.
    pub(super) keep: bool,
}

impl Twin<'_> {
    /// Makes it, and does `work` in it, whose context is about the twin. One that is there already is somebody's, and is refused.
    pub(super) fn work<T: Send>(
        self,
        context: &Context,
        work: impl FnOnce(&Context, Opened) -> Result<T, Failure> + Send,
    ) -> Result<T, Failure> {
        let paths = context.paths(&self.plan.cluster);
        if paths.root().exists() {
            let there = format!("`{}` has a twin already", context.name(LockMode::Look)?);
            return Err(Failure::operation(there).hint("`regent --twin down` removes it"));
        }
        // A command that escapes from the twin finds the cluster held.
        let _held = Lab::hold(&context.paths(&context.name(LockMode::Look)?))?;
        let mut twins = Context {
            global: context.global.clone(),
            interrupt: context.interrupt.clone(),
            show: context.show.of_lab(" --twin"),
        };
        twins.global.twin = true;
        let made_and_worked = || {
            twins.events().note("making the cluster's twin");
            let defaults = (&UpOptions::default(), Default::default());
            up::bring(&twins, &paths, self.plan, defaults, self.from, LEFT)?;
            work(&twins, ops::open(&paths, LockMode::Change)?)
        };
        // Whoever works in a lab stays in its network; and the twin goes whatever becomes of him.
        let outcome = catch_unwind(AssertUnwindSafe(|| lab::apart(made_and_worked)));
        let outcome =
            outcome.unwrap_or_else(|_| Err(Failure::operation("the work in the twin panicked")));
        if !self.keep {
            remove(&paths, &context.events())?;
        }
        outcome.map_err(|failure| failure.of_lab(" --twin"))
    }
}

/// Refuses what takes a twin where the command is about one already.
pub(super) fn check_is_none(context: &Context) -> Result<(), Failure> {
    match context.global.twin {
        true => Err(Failure::usage("a twin has none itself").hint("without `--twin`")),
        false => Ok(()),
    }
}

/// Prepares a command of the user's, in which `regent` is about the twin, and reads its file with this version of Kubernetes, if one is given.
/// `cluster` is how the cluster itself is reached.
pub(super) fn operation(
    context: &Context,
    cluster: &Connect,
    command: &str,
    version: Option<KubernetesVersion>,
    limit: Limit,
) -> Result<Operation, Failure> {
    if command.split_whitespace().any(|word| word == "sudo") {
        return Err(Failure::usage(
            "`sudo` forgets that the command is about the twin, not the cluster",
        )
        .hint("leave it out: the command is root's already"));
    }
    let mut twins = vec![
        (TWIN, "true".to_owned()),
        // The user's may lead to the cluster itself; `regent kubectl` has the twin's.
        ("KUBECONFIG", "/dev/null".to_owned()),
    ];
    twins.extend(version.map(|version| (TWIN_KUBERNETES, version.to_string())));
    let operation = context.operation(command, &twins, limit)?;
    Ok(match cluster {
        Connect::Private => operation,
        // From this machine the twin's addresses lead to the cluster itself.
        Connect::Uri(_) | Connect::Remote(_) | Connect::Machines => operation.confined(),
    })
}

/// Removes the twin, also after an interrupt: what that left behind may hold it for a while yet, or go on writing.
fn remove(paths: &LabPaths, events: &Events) -> Result<(), Failure> {
    let end = Instant::now() + WIND_UP;
    loop {
        let removed = Lab::down(paths, events);
        if Instant::now() > end || (removed.is_ok() && !paths.root().exists()) {
            return Ok(removed?);
        }
        thread::sleep(Duration::from_millis(200));
    }
}
