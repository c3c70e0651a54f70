//! `regent exec`, and what it shares with `kubectl` and `ssh`: running another program in regent's place.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};

use clap::Args;
use regent_infra::host_checks;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::interrupt;
use regent_ops::programs::{self, Program};

/// Run a program inside the lab's network, with KUBECONFIG set
///
/// The program replaces regent's process: it receives signals directly, and its exit code is the command's.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent exec -- helm list -A
  regent exec -- kubectl get --raw '/readyz?verbose'
  regent exec -- bash              open a shell in the lab's network")]
pub struct Exec {
    /// The program and its arguments
    #[arg(
        value_name = "CMD",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
    #[command(flatten)]
    _verbose: PassVerboseOn,
}

/// Shadows the global `-v` and `--verbose`, so that after the subcommand they reach the other program.
///
/// clap does not add a global option to a subcommand that has an argument of the same id.
#[derive(Debug, Args)]
pub(super) struct PassVerboseOn {
    #[arg(id = "verbose", long = "regent-verbose", hide = true)]
    _verbose: bool,
}

impl Exec {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let mut words = self.command.into_iter();
        let program = programs::exec(&context.session(), &words.next().unwrap_or_default())?;
        become_program(context, program, words)
    }
}

/// Replaces this process by the program, so that signals and the exit code need no forwarding.
///
/// Remote nodes are reached through this process, so it must stay. The program then runs as a child, and this process
/// forwards signals to it and passes its exit code on.
pub(super) fn become_program(
    context: &Context,
    Program { mut command, lab }: Program,
    args: impl IntoIterator<Item = String>,
) -> Result<Outcome, Failure> {
    let program = command.get_program().to_string_lossy().into_owned();
    let failed = |error: io::Error| Failure::operation(format!("cannot run `{program}`: {error}"));
    command.args(args);
    context.show.flush();
    // The user's program gets the user's umask.
    host_checks::restore_umask();
    if !lab.is_remote() {
        return Err(failed(command.exec()));
    }
    let mut child = command.spawn().map_err(failed)?;
    interrupt::forward_signals_to(&child);
    let status = child.wait().map_err(failed)?;
    // Like a shell, report death by a signal as 128 plus its number.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    let code = code.and_then(|code| u8::try_from(code).ok());
    Ok(Outcome::Program(code.unwrap_or(u8::MAX)))
}
