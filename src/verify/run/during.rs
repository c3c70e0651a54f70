//! A command that runs during the fault: started before the fault, and awaited after it.

use std::io;
use std::time::{Duration, Instant};

use regent_infra::lab::Lent;
use regent_model::event::{Events, chain};
use regent_model::redact::redact;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Run;
use crate::evidence::Proof;
use crate::observation::Phase;
use crate::operation::{Ended, Operation, shorten_command};

/// The time from the command's start, or its cue, to the fault. By then a regent command is working on the cluster.
const HEAD_START: Duration = Duration::from_secs(1);

/// A running command.
pub(super) struct RunningCommand {
    operation: Operation,
    /// Cancelled once the fault is in effect.
    struck: CancellationToken,
    /// The command's result and end time.
    ended: AbortOnDropHandle<io::Result<(Ended, Instant)>>,
    /// Lets the command change the cluster.
    _lent: Lent,
}

impl RunningCommand {
    /// Signals that the fault is in effect.
    pub(super) fn fault_injected(&self) {
        self.struck.cancel();
    }

    async fn end(&mut self) -> io::Result<(Ended, Instant)> {
        (&mut self.ended).await.map_err(io::Error::other)?
    }
}

impl Run<'_> {
    /// Starts the command. Returns None, with the reason in the record, if it cannot start or ends before the fault.
    pub(super) async fn begin(&mut self, operation: &Operation) -> Option<RunningCommand> {
        let lent = match self.site.lab.lend() {
            Ok(lent) => lent,
            Err(error) => {
                self.record.trouble.push(chain(&error));
                return None;
            }
        };
        self.phase(Phase::Command);
        self.record.phases.command = Some(self.recorder.clock.now());
        let struck = CancellationToken::new();
        let mut listening = operation.clone();
        let cued = listening.listen();
        let ended = repeat_until_fault(
            listening,
            self.site.events.clone(),
            self.site.interrupt.clone(),
            struck.clone(),
        );
        let mut under_way = RunningCommand {
            operation: operation.clone(),
            struck,
            ended: AbortOnDropHandle::new(tokio::spawn(ended)),
            _lent: lent,
        };
        let head_start = async {
            cued.cancelled().await;
            node_time::sleep(HEAD_START).await;
        };
        let why = tokio::select! {
            () = head_start => return Some(under_way),
            early = under_way.end() => match early {
                Ok((ended, _)) => ended.record.failure().unwrap_or_else(|| too_early(operation)),
                Err(error) => not_run(&error),
            },
        };
        self.record.trouble.push(format!("before the fault: {why}"));
        None
    }

    /// Waits for the command, if there is one. If it failed, runs it again without the fault; that result counts.
    pub(super) async fn await_command(&mut self, under_way: Option<RunningCommand>) {
        let Some(mut under_way) = under_way else {
            return;
        };
        let began = self.step("command");
        under_way.fault_injected();
        match under_way.end().await {
            Ok((ended, at)) => self.ended(&under_way.operation, ended, at).await,
            Err(error) => self.record.trouble.push(not_run(&error)),
        }
        drop(under_way);
        self.reopen_cluster().await;
        self.done("command", began);
    }

    async fn ended(&mut self, operation: &Operation, ended: Ended, at: Instant) {
        if let Some(fault) = self.record.phases.fault {
            self.record.proofs.push(Proof {
                what: format!(
                    "`{}` was running when the fault was injected",
                    shorten_command(&ended.record.command)
                ),
                holds: self.recorder.clock.at(at) >= fault,
            });
        }
        let failure = ended.record.failure();
        self.record.during.push(ended.record);
        let (events, interrupt) = (&self.site.events, &self.site.interrupt);
        let Some(failure) = failure.filter(|_| !interrupt.is_cancelled()) else {
            return;
        };
        events.warn(format!("{failure}; running it again without the fault"));
        match operation.run(events.clone(), interrupt).await {
            Ok(again) => self.record.during.push(again.record),
            Err(error) => self.record.trouble.push(not_run(&error)),
        }
    }
}

pub(super) fn not_run(error: &io::Error) -> String {
    format!("cannot run the command: {error}")
}

fn too_early(operation: &Operation) -> String {
    let cue = redact(operation.cue.as_ref().map_or("", |cue| &cue.text));
    format!("the command exited too early: it must keep running for 1 s after it prints `{cue}`")
}

/// Repeats a command until the fault is in effect, because a short one would finish too early. A failure ends the loop.
/// A command with a cue runs only once, because it might never print the cue.
async fn repeat_until_fault(
    operation: Operation,
    events: Events,
    interrupt: CancellationToken,
    struck: CancellationToken,
) -> io::Result<(Ended, Instant)> {
    loop {
        let ended = operation.run(events.clone(), &interrupt).await?;
        if struck.is_cancelled() || operation.cue.is_some() || ended.record.failure().is_some() {
            return Ok((ended, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ran(command: &str, struck: &CancellationToken) -> Ended {
        let operation = Operation::prepare(command, &[], Duration::from_secs(60)).unwrap();
        let never = CancellationToken::new();
        let ended = repeat_until_fault(operation, Events::none(), never, struck.clone());
        ended.await.unwrap().0
    }

    /// A command that finishes before the fault is started again.
    #[tokio::test]
    async fn a_short_command_is_under_way_until_the_fault_strikes() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("turns");
        let struck = CancellationToken::new();
        let third = async {
            while std::fs::read_to_string(&file).unwrap_or_default().len() < 3 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            struck.cancel();
        };
        let command = format!("printf x >> {0}; cat {0}", file.display());
        let (ended, ()) = futures::join!(ran(&command, &struck), third);
        let turns = &ended.record.last_line;
        assert!(turns.starts_with("xxx"), "{turns}");
    }

    /// A command with a cue runs once, whether or not it prints the cue.
    #[tokio::test]
    async fn a_cue_is_heard_in_what_the_command_says() {
        for (command, is_heard) in [
            ("echo 'm2: join …' >&2", true),
            ("echo token: join", true),
            ("echo unchanged", false),
        ] {
            let operation = Operation::prepare(command, &[], Duration::from_secs(60)).unwrap();
            assert!(operation.clone().listen().is_cancelled());
            let mut operation = operation.with_cue(Some("join".to_owned()));
            let cued = operation.listen();
            assert!(!cued.is_cancelled());
            let never = CancellationToken::new;
            let ended = repeat_until_fault(operation, Events::none(), never(), never()).await;
            assert_eq!(ended.unwrap().0.record.status, Some(0));
            assert_eq!(cued.is_cancelled(), is_heard, "{command}");
        }
    }

    #[tokio::test]
    async fn a_command_that_fails_is_not_restarted() {
        let ended = ran("exit 3", &CancellationToken::new()).await;
        assert_eq!(ended.record.status, Some(3));
    }
}
