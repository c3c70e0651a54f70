//! What every command shares: the global flags, the output, the wish to stop.

use std::io::{self, ErrorKind, Write};

use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::args::{FILE_VARIABLE, Global};
use super::failure::{Failure, Outcome};
use super::show::{Show, colours};
use crate::config::{Diagnostics, KubernetesVersion, Limit, Machine};
use crate::event::{Events, plain};
use crate::name::ClusterName;
use crate::ops::LockMode;
use crate::ops::cluster_file::{self, ClusterFile, ClusterFileError, Head};
use crate::ops::referenced_files::ReferencedFileError;
use crate::plan::derive;
use crate::plan::{KUBERNETES, Plan};
use crate::verify::Operation;

/// What every command shares.
#[derive(Debug)]
pub struct Context {
    /// The flags that every command takes; paths are absolute.
    pub global: Global,
    /// Cancelled by the first signal that asks for an end.
    pub interrupt: CancellationToken,
    /// What shows events.
    pub show: Show,
}

impl Context {
    /// Reads the command's file, which must fit into `machine`.
    ///
    /// # Errors
    /// When it cannot be read or is wrong.
    pub fn file(&self, machine: &Machine) -> Result<ClusterFile, Failure> {
        let version = self.global.twin_kubernetes.filter(|_| self.global.twin);
        self.file_with(machine, version)
    }

    /// The same as if it had this version of Kubernetes, where one is given.
    pub(super) fn file_with(
        &self,
        machine: &Machine,
        version: Option<KubernetesVersion>,
    ) -> Result<ClusterFile, Failure> {
        let version = version.map(|version| (KUBERNETES.to_owned(), version.to_string()));
        let auto = |cluster: &_| self.auto(cluster);
        let read = ClusterFile::overridden(
            &self.global.file,
            machine,
            auto,
            &version.into_iter().collect(),
        );
        self.meant(read.map_err(Self::no_file)?)
    }

    /// Reads the command's file without what stands beside it.
    pub(super) fn file_alone(&self) -> Result<ClusterFile, Failure> {
        let auto = |cluster: &_| self.auto(cluster);
        let read = ClusterFile::read_alone(&self.global.file, &Machine::default(), auto);
        self.meant(read.map_err(Self::no_file)?)
    }

    /// What a file says of the cluster that the command is about: it, or its twin.
    ///
    /// # Errors
    /// When it cannot have a twin.
    pub(super) fn meant(&self, mut file: ClusterFile) -> Result<ClusterFile, Failure> {
        if self.global.twin {
            file.plan = derive::twin(&file.plan)?;
        }
        Ok(file)
    }

    /// The name of the cluster of the command's file, whatever else is wrong with that, for a command that will hold its lab so.
    ///
    /// # Errors
    /// When the file cannot be read, has no name, or only describes a cluster that is to be changed.
    pub fn name(&self, hold: LockMode) -> Result<ClusterName, Failure> {
        let head = self.head()?;
        if hold == LockMode::Change {
            self.may_change(head.changes)?;
        }
        Ok(self.meant_name(head.name))
    }

    /// What can be read of the command's file, whatever else is wrong with it.
    pub(super) fn head(&self) -> Result<Head, Failure> {
        cluster_file::head(&self.global.file).map_err(Self::no_file)
    }

    /// The name of the cluster that the command is about: this one, or its twin's.
    pub(super) fn meant_name(&self, name: ClusterName) -> ClusterName {
        match self.global.twin {
            true => name.twin(),
            false => name,
        }
    }

    fn no_file(error: ClusterFileError) -> Failure {
        match error {
            ClusterFileError::Wrong(diagnostics) => Failure::wrong_file(diagnostics),
            ClusterFileError::Lab(error) => error.into(),
            ClusterFileError::Beside(ReferencedFileError::Own(_)) => Failure::usage(error)
                .hint("give them a directory of their own beside it, such as `manifests`"),
            ClusterFileError::Beside(_) => {
                Failure::usage(error).hint("nothing was built or changed")
            }
            ClusterFileError::Read { ref source, .. } if source.kind() == ErrorKind::NotFound => {
                Failure::usage(error).hint("`regent init` writes a cluster's file")
            }
            ClusterFileError::Read { .. } => Failure::usage(error),
        }
    }

    /// The plan of the command's file, wherever it would run.
    ///
    /// # Errors
    /// As for [`file`](Self::file).
    pub fn plan(&self) -> Result<Plan, Failure> {
        Ok(self.file(&Machine::default())?.plan)
    }

    /// Labs need root from the first step on; better said before an image is built.
    ///
    /// # Errors
    /// When the process is not root's.
    pub fn need_root(&self) -> Result<(), Failure> {
        if rustix::process::geteuid().is_root() {
            Ok(())
        } else {
            Err(Failure::machine("labs are root's, and this process is not")
                .hint("run it with sudo"))
        }
    }

    /// Prepares a command of the user's, in which `regent` is this program, and about the same cluster. Call it before this process's threads enter
    /// a lab's network.
    ///
    /// # Errors
    /// When there is no thread to be had.
    pub(super) fn operation(
        &self,
        command: &str,
        more: &[(&str, String)],
        limit: Limit,
    ) -> Result<Operation, Failure> {
        let own = std::env::current_exe()?;
        let own = own.parent().unwrap_or(&own).to_string_lossy();
        let path = std::env::var("PATH").unwrap_or_default();
        let Global {
            file, state, store, ..
        } = &self.global;
        let environment = [
            (FILE_VARIABLE, camino::absolute_utf8(file)?.into_string()),
            ("REGENT_STATE", state.to_string()),
            ("REGENT_STORE", store.to_string()),
            ("PATH", format!("{own}:{path}")),
        ];
        let environment = [&environment[..], more].concat();
        Ok(Operation::prepare(command, &environment, limit.0)?)
    }

    /// Shows what the user should look at in the command's file.
    pub fn warn(&self, warnings: &Diagnostics) {
        if self.global.json {
            for warning in warnings {
                self.events().warn(warning.to_string());
            }
        } else if !warnings.is_empty() {
            self.show.flush();
            let text = warnings.render(colours());
            // Nobody is left to tell when standard error is closed.
            let _ = writeln!(io::stderr(), "{text}\n");
        }
    }

    /// Where the library's events go.
    pub fn events(&self) -> Events {
        self.show.events()
    }

    /// Writes a result to standard output: `text` without what a terminal would take for a command, or with `--json` `value` on one line.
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

    /// Prints what a command has to say at its end.
    ///
    /// # Errors
    /// As for [`print`](Self::print).
    pub fn done(&self, text: &str, value: &impl Serialize) -> Result<Outcome, Failure> {
        self.print(text, value)?;
        Ok(Outcome::Done)
    }

    /// Writes to standard output what has one form only, such as a schema.
    ///
    /// # Errors
    /// As for [`print`](Self::print).
    pub fn print_raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        self.show.flush();
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes)?;
        Ok(stdout.flush()?)
    }

    /// Runs `work` on a thread of its own and waits for it, or for an interrupt: then the thread is left behind,
    /// to end with the process, and the failure's hint is `left`.
    ///
    /// # Errors
    /// What `work` returns, or [`Kind::Interrupted`](super::failure::Kind).
    pub fn blocking<T, E>(
        &self,
        left: &str,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        E: Into<Failure> + Send + 'static,
    {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::Builder::new()
            .name("command".into())
            .spawn(move || drop(sender.send(work())))?;
        self.wait(left, async move {
            match receiver.await {
                Ok(result) => result.map_err(Into::into),
                Err(_) => Err(Failure::operation("the command's thread panicked")),
            }
        })
    }

    /// Waits for `future` on a small runtime, or for an interrupt.
    ///
    /// # Errors
    /// What `future` returns, or [`Kind::Interrupted`](super::failure::Kind).
    pub fn wait<T>(
        &self,
        left: &str,
        future: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        let done = runtime.block_on(self.or_interrupt(left, future));
        // A name that is looked up, or a login, must not keep the command from ending.
        runtime.shutdown_background();
        done
    }

    /// Drops `future` at an interrupt; the failure's hint is then `left`.
    ///
    /// # Errors
    /// What `future` returns, or [`Kind::Interrupted`](super::failure::Kind).
    pub async fn or_interrupt<T, E: Into<Failure>>(
        &self,
        left: &str,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            result = future => result.map_err(Into::into),
            () = self.interrupt.cancelled() => Err(Failure::interrupted(left)),
        }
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

    /// `regent doctor --cluster` went on for as long as nobody knew the name of the cluster's server.
    #[test]
    fn an_interrupt_waits_for_nothing_that_blocks() {
        let context = Context {
            global: Cli::try_parse_from(["regent", "schema"]).unwrap().global,
            interrupt: CancellationToken::new(),
            show: Show::start(OutputFormat::Plain).unwrap(),
        };
        let begun = Instant::now();
        let told = context.wait("nothing was changed", async {
            let (begins, blocks) = oneshot::channel();
            let blocking = tokio::task::spawn_blocking(|| {
                let _ = begins.send(());
                std::thread::sleep(Duration::from_secs(30));
            });
            let _ = blocks.await;
            context.interrupt.cancel();
            let _ = blocking.await;
            Ok(())
        });
        assert_eq!(told.unwrap_err().kind(), Kind::Interrupted);
        assert!(begun.elapsed() < Duration::from_secs(20));
    }
}
