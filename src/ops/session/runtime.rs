//! Runs work so that an interrupt ends it: on a thread, on a small runtime, or inside a lab's network.
//!
//! Each function takes `left`, the hint to show after an interrupt: what state remains, and how to resume.
//!
//! Threads and runtimes get their work boxed. Their code is large, and would otherwise be compiled for every caller.

use std::sync::Arc;

use camino::Utf8PathBuf;
use futures::FutureExt as _;
use regent_infra::lab::Lab;
use regent_infra::site::{Overrides, Site};
use regent_model::plan::Plan;
use tokio::runtime::Runtime;

use super::Session;
use crate::{CommandError, LockMode, NOTHING_CHANGED, Opened};

impl Session<'_> {
    /// Runs `work` on its own thread and waits for it. After an interrupt the thread runs on until the process exits.
    pub fn blocking<T: Send + 'static>(
        &self,
        left: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(sender.send(work())));
        std::thread::Builder::new()
            .name("command".into())
            .spawn(work)?;
        self.wait(left, receiver)?
            .map_err(|_| CommandError::Panicked)
    }

    /// Runs `future` on a single-threaded runtime until it ends or is interrupted.
    pub fn wait<T>(&self, left: &str, future: impl Future<Output = T>) -> Result<T, CommandError> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        block_on(
            runtime.enable_all().build()?,
            self.or_interrupt(left, future),
        )?
    }

    /// Awaits `future`, and drops it at an interrupt.
    pub async fn or_interrupt<T>(
        &self,
        left: &str,
        future: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        tokio::select! {
            output = future => Ok(output),
            () = self.interrupt.cancelled() => Err(CommandError::interrupted(left)),
        }
    }

    /// Opens the running lab and runs `work` as [`on_lab`](Self::on_lab) does. An interrupt drops `work`.
    pub(crate) fn on_site<T, E: From<CommandError>>(
        &self,
        left: &str,
        mode: LockMode,
        work: impl AsyncFnOnce(Site) -> Result<T, E>,
    ) -> Result<T, E> {
        self.on_opened(self.open(mode)?, async |site| {
            self.or_interrupt(left, work(site)).await?
        })
    }

    /// Runs `work` on an opened lab as [`on_lab`](Self::on_lab) does.
    pub(crate) fn on_opened<T, E: From<CommandError>>(
        &self,
        opened: Opened,
        work: impl AsyncFnOnce(Site) -> Result<T, E>,
    ) -> Result<T, E> {
        let parts = opened.parts();
        self.on_lab(opened.lab, opened.plan, parts, work)
    }

    /// Runs `work` on those nodes of `wanted` that an opened lab knows. An interrupt drops `work`, so it must change no node.
    pub(crate) fn on_known_nodes<T>(
        &self,
        opened: Opened,
        wanted: &Plan,
        overrides: &Overrides,
        work: impl AsyncFnOnce(Site) -> T,
    ) -> Result<T, CommandError> {
        let (known, parts) = (opened.observable_part(wanted), opened.parts());
        self.on_lab(opened.lab, known, parts, async |mut site| {
            site.overrides = overrides.clone();
            self.or_interrupt(NOTHING_CHANGED, work(site)).await
        })
    }

    /// Runs `work` on the lab's runtime; `work` handles interrupts itself.
    ///
    /// The calling thread enters the lab's network namespace and stays there. See [`on_own_thread`].
    pub(crate) fn on_lab<T, E: From<CommandError>>(
        &self,
        lab: Arc<Lab>,
        plan: Plan,
        parts: Vec<(String, Utf8PathBuf)>,
        work: impl AsyncFnOnce(Site) -> Result<T, E>,
    ) -> Result<T, E> {
        let runtime = lab.runtime().map_err(CommandError::from)?;
        lab.enter_network().map_err(CommandError::from)?;
        block_on(runtime, async {
            let site = Site::open(plan, lab, parts, self.events.clone());
            let site = self.or_interrupt(NOTHING_CHANGED, site).await?;
            let mut site = site.map_err(CommandError::from)?;
            site.interrupt = self.interrupt.clone();
            work(site).await
        })?
    }
}

/// Runs `future` to its end, and abandons the runtime's other work. A pending DNS lookup, SSH login or libvirt call must
/// not keep the command from exiting.
fn block_on<T>(runtime: Runtime, future: impl Future<Output = T>) -> Result<T, CommandError> {
    let mut output = None;
    runtime.block_on(async { output = Some(future.await) }.boxed_local());
    runtime.shutdown_background();
    output.ok_or(CommandError::Panicked)
}

/// Runs `work` on a thread that may enter a lab's network. The caller stays outside, so it can still recreate the lab.
pub(crate) fn on_own_thread<T: Send, E: From<CommandError> + Send>(
    work: impl FnOnce() -> Result<T, E> + Send,
) -> Result<T, E> {
    let mut result = None;
    on_large_stack(Box::new(|| result = Some(work())))?;
    result.ok_or(CommandError::Panicked)?
}

fn on_large_stack(work: Box<dyn FnOnce() + Send + '_>) -> Result<(), CommandError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(Lab::STACK);
        let ended = thread.spawn_scoped(scope, work)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok(())
    })
}
