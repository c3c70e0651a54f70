//! What every command shares: the global options, the output and the interrupt token.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use camino::Utf8Path;
use regent_model::config::Diagnostics;
use regent_model::event::{Events, plain};
use regent_reconcile::{Preview, ReconcileError};
use serde::Serialize;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::args::Global;
use super::failure::{Failure, Outcome};
use super::prompt;
use super::show::{Show, colours, duration};
use regent_ops::{CommandError, Frontend, NOTHING_CHANGED, Session};

/// What every command shares.
#[derive(Debug)]
pub struct Context {
    /// The global options, with absolute paths for the state directory and the store.
    pub global: Global,
    /// Cancelled by the first signal that asks the command to stop.
    pub interrupt: CancellationToken,
    /// The display of events.
    pub show: Show,
}

impl Context {
    /// The environment that the use cases in `ops` take.
    pub(super) fn session(&self) -> Session<'_> {
        Session {
            file: self.global.file.clone(),
            state: self.global.state.clone(),
            store: self.global.store.clone(),
            twin: self.global.twin,
            twin_kubernetes: self.global.twin_kubernetes,
            json: self.global.json,
            events: self.events(),
            interrupt: self.interrupt.clone(),
            frontend: self,
            checks: Arc::default(),
        }
    }

    /// Shows the warnings about `cluster.yaml`.
    pub fn warn(&self, warnings: &Diagnostics) {
        if self.global.json {
            for warning in warnings {
                self.events().warn(warning.to_string());
            }
        } else if !warnings.is_empty() {
            self.show.flush();
            let text = warnings.render(colours());
            // A closed standard error cannot be reported anywhere.
            let _ = writeln!(io::stderr(), "{text}\n");
        }
    }

    /// The sink for the lower layers' events.
    pub fn events(&self) -> Events {
        self.show.events()
    }

    /// Writes a result to standard output: `text` without terminal control codes, or with `--json` `value` on one line.
    ///
    /// # Errors
    /// When standard output cannot be written; [`Kind::BrokenPipe`](super::failure::Kind) when its reader has gone.
    pub fn print(&self, text: &str, value: &impl Serialize) -> Result<(), Failure> {
        self.show.flush();
        let mut stdout = io::stdout().lock();
        if self.global.json {
            serde_json::to_writer(&mut stdout, value).map_err(io::Error::from)?;
            writeln!(stdout)?;
        } else {
            stdout.write_all(plain(text).as_bytes())?;
        }
        Ok(stdout.flush()?)
    }

    /// Prints the result of a command that succeeded.
    ///
    /// # Errors
    /// As for [`print`](Self::print).
    pub fn done(&self, text: &str, value: &impl Serialize) -> Result<Outcome, Failure> {
        self.print(text, value)?;
        Ok(Outcome::Done)
    }

    /// Like [`done`](Self::done), with the time since `start`: after the `line`, or as the object's `seconds`.
    pub(super) fn done_since(
        &self,
        start: Instant,
        line: &str,
        mut object: Value,
    ) -> Result<Outcome, Failure> {
        let elapsed = start.elapsed();
        object["seconds"] = elapsed.as_secs_f64().into();
        self.done(&format!("{line} ({})\n", duration(elapsed)), &object)
    }

    /// Writes output that is the same with and without `--json`, such as a schema.
    ///
    /// # Errors
    /// As for [`print`](Self::print).
    pub fn print_raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        self.show.flush();
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes)?;
        Ok(stdout.flush()?)
    }

    /// Prints the steps of a dry run. Fails if the preview contains refusals.
    pub(super) fn print_preview(&self, preview: Preview) -> Result<Outcome, Failure> {
        self.print_preview_within(&preview, &preview)
    }

    /// Like [`print_preview`](Self::print_preview), with a larger `result` as the JSON output.
    pub(super) fn print_preview_within(
        &self,
        preview: &Preview,
        result: &impl serde::Serialize,
    ) -> Result<Outcome, Failure> {
        self.print(&self.show.add_flags(&preview.to_string()), result)?;
        match preview.refusals.is_empty() {
            true => Ok(Outcome::Done),
            false => Err(ReconcileError::Refused(preview.refusals.clone()).into()),
        }
    }
}

impl Frontend for Context {
    fn file_warnings(&self, warnings: &Diagnostics) {
        self.warn(warnings);
    }

    fn record_events(&self, path: &Utf8Path) {
        self.show.record(path);
    }

    fn flush(&self) {
        self.show.flush();
    }

    fn twin_events(&self) -> Events {
        self.show.of_lab(" --twin").events()
    }

    fn ask(&self, question: &str) -> Result<Option<String>, CommandError> {
        if self.global.json {
            return Ok(None);
        }
        self.show.flush();
        let question = question.to_owned();
        let ask = move || prompt::ask(&question);
        Ok(self.session().blocking(NOTHING_CHANGED, ask)??)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use clap::Parser as _;
    use tokio::sync::oneshot;

    use super::super::args::Cli;
    use super::super::failure::Kind;
    use super::super::show::OutputFormat;
    use super::*;

    /// A DNS lookup blocks a thread, and must not delay the exit.
    #[test]
    fn an_interrupt_does_not_wait_for_blocking_tasks() {
        let context = Context {
            global: Cli::try_parse_from(["regent", "schema"]).unwrap().global,
            interrupt: CancellationToken::new(),
            show: Show::start(OutputFormat::Plain).unwrap(),
        };
        let begun = Instant::now();
        let result = context.session().wait("nothing was changed", async {
            let (begins, blocks) = oneshot::channel();
            let blocking = tokio::task::spawn_blocking(|| {
                let _ = begins.send(());
                std::thread::sleep(Duration::from_secs(30));
            });
            let _ = blocks.await;
            context.interrupt.cancel();
            let _ = blocking.await;
        });
        assert_eq!(Failure::from(result.unwrap_err()).kind(), Kind::Interrupted);
        assert!(begun.elapsed() < Duration::from_secs(20));
    }
}
