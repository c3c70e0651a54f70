//! Parses the arguments, runs the command, and turns its result into an exit code.

use std::ffi::OsString;

use camino::Utf8PathBuf;
use clap::Parser;
use regent_infra::host::directories::canonical;
use regent_model::program;
use regent_ops::shared::{self, Attachment, Need};
use regent_store::image::LOCKED_VARIABLE;

use super::args::{Cli, Command, Global, TWIN};
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::interrupt;
use super::show::{OutputFormat, Show};

/// Parses `args`, runs the command, reports any error, and returns the process's exit code.
pub fn run(args: impl IntoIterator<Item = OsString>) -> u8 {
    let args: Vec<OsString> = args.into_iter().collect();
    if let Some(code) = super::lab_service::run(&args) {
        return code;
    }
    // Even a parse error must be JSON if `--json` was given.
    let json = args.iter().any(|arg| arg == "--json");
    let cli = match Cli::try_parse_from(args) {
        Ok(cli) => cli,
        Err(error) => return parse_failure(error, json),
    };
    let same_lab = cli.global.same_lab();
    let context = match context(cli.global, &same_lab) {
        Ok(context) => context,
        Err(failure) => return failure.report(json),
    };
    let result =
        attach(&cli.command, &context).and_then(|_attached| dispatch(cli.command, &context));
    context.show.flush();
    match result {
        Ok(Outcome::Done) => 0,
        Ok(Outcome::NotPassed) => 1,
        Ok(Outcome::Program(code)) => code,
        Err(failure) => failure.of_lab(&same_lab).report(context.global.json),
    }
}

/// Reports a parse error. `--help` and `--version` are not errors, and go to standard output.
fn parse_failure(error: clap::Error, json: bool) -> u8 {
    if json && error.use_stderr() {
        let text = error.render().to_string();
        return Failure::usage(text.trim_start_matches("error: ").trim_end()).report(json);
    }
    // A closed stream cannot be reported anywhere.
    let _ = error.print();
    u8::try_from(error.exit_code()).unwrap_or(2)
}

fn context(global: Global, same_lab: &str) -> Result<Context, Failure> {
    let absolute = |path: &Utf8PathBuf, name: &str| {
        camino::absolute_utf8(path)
            .map_err(|error| Failure::usage(format!("invalid path `{path}` in {name}: {error}")))
    };
    if global.twin {
        // Child commands work on the twin too. No other thread exists yet.
        program::pass_on(TWIN, "true");
    }
    if global.locked {
        // The library reads the variable, and so do the commands that regent starts.
        program::pass_on(LOCKED_VARIABLE, "true");
    }
    let context = Context {
        global: Global {
            state: canonical(&absolute(&global.state, "REGENT_STATE or --state")?),
            store: absolute(&global.store, "REGENT_STORE or --store")?,
            ..global
        },
        interrupt: interrupt::listen(global.json)?,
        show: Show::start(OutputFormat::choose(global.json))?.of_lab(same_lab),
    };
    context.show.capture_logs(context.global.verbose);
    Ok(context)
}

/// On servers, fetches the cluster's record, and takes its lock if the command changes the cluster.
fn attach(command: &Command, context: &Context) -> Result<Attachment, Failure> {
    let unless = |dry_run, need| if dry_run { Need::Read } else { need };
    let need = match command {
        Command::Up(command) => unless(command.dry_run, Need::Apply),
        Command::Replace(command) => unless(command.dry_run, Need::Change),
        Command::Reboot(command) => unless(command.dry_run, Need::Change),
        Command::Restore(command) => unless(command.dry_run, Need::Change),
        Command::Verify(_)
        | Command::Load(_)
        | Command::Node(_)
        | Command::Etcd(_)
        | Command::Rotate(_)
        | Command::Backup(_)
        | Command::Rollback(_)
        | Command::Down(_) => Need::Change,
        Command::Doctor(doctor) if doctor.reads_the_file() => Need::Read,
        Command::Rehearse(_) | Command::Ssh(_) | Command::Logs(_) => Need::Read,
        Command::Kubectl(_) | Command::Kubeconfig(_) | Command::Exec(_) => Need::Kubeconfig,
        // The first two attach by themselves, and the others never contact a cluster.yaml's servers.
        Command::Adopt(_)
        | Command::Status(_)
        | Command::Init(_)
        | Command::Doctor(_)
        | Command::Plan(_)
        | Command::Report(_)
        | Command::Probe(_)
        | Command::Snapshot(_)
        | Command::Stop(_)
        | Command::Start(_)
        | Command::List(_)
        | Command::Store(_)
        | Command::Lock(_)
        | Command::Schema(_)
        | Command::Completions(_)
        | Command::Man(_) => {
            return Ok(Attachment::default());
        }
    };
    let named = match command {
        Command::Down(down) => down.name.as_ref(),
        _ => None,
    };
    Ok(shared::attach(&context.session(), need, named)?)
}

fn dispatch(command: Command, context: &Context) -> Result<Outcome, Failure> {
    match command {
        Command::Init(command) => command.run(context),
        Command::Adopt(command) => command.run(context),
        Command::Doctor(command) => command.run(context),
        Command::Plan(command) => command.run(context),
        Command::Up(command) => command.run(context),
        Command::Status(command) => command.run(context),
        Command::Verify(command) => command.run(context),
        Command::Report(command) => command.run(context),
        Command::Rehearse(command) => command.run(context),
        Command::Probe(command) => command.run(context),
        Command::Kubectl(command) => command.run(context),
        Command::Kubeconfig(command) => command.run(context),
        Command::Exec(command) => command.run(context),
        Command::Ssh(command) => command.run(context),
        Command::Load(command) => command.run(context),
        Command::Logs(command) => command.run(context),
        Command::Node(command) => command.run(context),
        Command::Replace(command) => command.run(context),
        Command::Reboot(command) => command.run(context),
        Command::Etcd(command) => command.run(context),
        Command::Rotate(command) => command.run(context),
        Command::Snapshot(command) => command.run(context),
        Command::Backup(command) => command.run(context),
        Command::Restore(command) => command.run(context),
        Command::Rollback(command) => command.run(context),
        Command::Stop(command) => command.run(context),
        Command::Start(command) => command.run(context),
        Command::List(command) => command.run(context),
        Command::Down(command) => command.run(context),
        Command::Store(command) => command.run(context),
        Command::Lock(command) => command.run(context),
        Command::Schema(command) => command.run(context),
        Command::Completions(command) => command.run(context),
        Command::Man(command) => command.run(context),
    }
}
