//! Runs the commands of checks: without a shell, each in its own process group, with limits on time and output.

use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::host_checks;
use regent_model::config::Limit;
use regent_model::event::plain;
use regent_model::program;
use regent_model::redact::redact_tail;
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use super::record::{Failure, UNOBSERVED};

/// The most that a command may write to either stream, in bytes. A ledger's list may be longer.
pub(super) const MAX_OUTPUT: usize = 1 << 20;

/// How long the pipes may stay open after the process group has been killed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of characters at the end of a failed command's output that are kept.
const TAIL: usize = 300;

const GUARD: &str = include_str!("../scripts/end-check-commands.sh");

/// Checks that a program can be started. regent itself provides `regent` and `kubectl`.
pub(super) fn require(program: &str, directory: &Utf8Path) -> Result<(), String> {
    if program.contains(' ') && !directory.join(program).is_file() {
        return Err("the first item must be only the program; give each argument its own".into());
    }
    if !program.contains('/') {
        if matches!(program, "regent" | "kubectl") || program::find(program).is_some() {
            return Ok(());
        }
        return Err(match directory.join(program).is_file() {
            true => format!("`{program}` is not in PATH; write `./{program}`"),
            false => format!("`{program}` is not in PATH"),
        });
    }
    let path = directory.join(program.trim_start_matches("./"));
    match (path.is_file(), access(path.as_std_path(), Access::EXEC_OK)) {
        (false, _) => Err(format!("there is no file {path}")),
        (true, Err(_)) => Err(format!("{path} is not executable; run `chmod +x` on it")),
        (true, Ok(())) => Ok(()),
    }
}

/// What all commands of a run share. They inherit the network namespace of the thread that starts them.
pub(super) struct Commands {
    directory: Utf8PathBuf,
    environment: Vec<(String, String)>,
    path: String,
    /// The input of the process that kills the remaining commands when this closes.
    guard: io::PipeWriter,
}

impl Commands {
    /// Starts the guard process. Commands run in `directory` with these variables, and find `kubectl` first in `PATH`.
    pub(super) fn start(
        directory: &Utf8Path,
        environment: Vec<(String, String)>,
        kubectl: Option<&Utf8Path>,
    ) -> io::Result<Self> {
        let links = tempfile::Builder::new().prefix("regent-checks").tempdir()?;
        if let Some(kubectl) = kubectl {
            std::os::unix::fs::symlink(kubectl, links.path().join("kubectl"))?;
        }
        let given = environment.iter().find(|(name, _)| name == "PATH");
        let inherited = || std::env::var("PATH").unwrap_or_default();
        let rest = given.map_or_else(inherited, |(_, path)| path.clone());
        let (input, guard) = io::pipe()?;
        Command::new("sh")
            .args(["-c", GUARD, "sh"])
            .arg(links.path())
            .process_group(0)
            .stdin(input)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self {
            directory: directory.to_owned(),
            environment,
            path: format!("{}:{rest}", links.keep().display()),
            guard,
        })
    }

    fn locate(&self, program: &str) -> PathBuf {
        if program.contains('/') {
            return self.directory.join(program).into();
        }
        let mut places = std::env::split_paths(&self.path).map(|place| place.join(program));
        let found = places.find(|path| path.is_absolute() && path.is_file());
        // `require` also accepts system directories that PATH lacks.
        let found = found.or_else(|| program::find(program).map(Utf8PathBuf::into_std_path_buf));
        found.unwrap_or_else(|| program.into())
    }

    /// Runs a program with more variables, and returns its standard output of at most `max_output` bytes. `$(NAME)` in an
    /// argument stands for one of these variables. No process of its group outlives the call, even if it is dropped.
    pub(super) async fn run(
        &self,
        words: &[String],
        variables: &[(String, String)],
        limit: Duration,
        max_output: usize,
    ) -> Result<Vec<u8>, Failure> {
        let Some((program, arguments)) = words.split_first() else {
            return Err(Failure::new("start", "there is no program"));
        };
        let expand = |argument: &String| {
            let variables = variables.iter();
            variables.fold(argument.clone(), |text, (name, value)| {
                text.replace(&format!("$({name})"), value)
            })
        };
        let mut command = Command::new(self.locate(program));
        for proxy in host_checks::PROXIES {
            command.env_remove(proxy);
        }
        command
            .args(arguments.iter().map(expand))
            .current_dir(&self.directory)
            .envs(self.environment.iter().chain(variables).cloned())
            .env("PATH", &self.path)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|it| not_started(program, &it))?;
        let group = Group::register(child.id(), &self.guard);
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let ending = {
            let exit = async {
                let status = child.wait().await;
                drop(group);
                status
            };
            let output = async {
                let (out, err) = (
                    read(stdout, &mut out, max_output),
                    read(stderr, &mut err, MAX_OUTPUT),
                );
                futures::future::try_join(out, err).await.map(drop)
            };
            let ending = node_time::timeout(limit, wait(exit, output)).await;
            ending.unwrap_or(Ending::TimedOut)
        };
        let (outcome, what) = match ending {
            Ending::Exited(status) if status.success() => return Ok(out),
            Ending::Exited(status) => match (status.code(), status.signal()) {
                (Some(code), _) => (format!("exit{code}"), format!("exited with status {code}")),
                (None, signal) => {
                    let signal = signal.unwrap_or_default();
                    (
                        format!("signal{signal}"),
                        format!("died of signal {signal}"),
                    )
                }
            },
            Ending::TimedOut => {
                let what = format!("was killed after its timeout of {}", Limit(limit));
                ("timeout".to_owned(), what)
            }
            Ending::Flooded(most) => {
                let what = format!("was cut off after {} MiB of output", most >> 20);
                ("output".to_owned(), what)
            }
            Ending::LeftOpen => {
                let what = "left a process in another process group that holds its output open";
                ("output".to_owned(), what.to_owned())
            }
            Ending::Unknown(error) => (UNOBSERVED.to_owned(), format!("was lost: {error}")),
        };
        let output = tail(if err.trim_ascii().is_empty() {
            &out
        } else {
            &err
        });
        Err(Failure::new(outcome, format!("`{program}` {what}{output}")))
    }
}

fn not_started(program: &str, error: &io::Error) -> Failure {
    use rustix::io::Errno;
    let (outcome, advice) = match Errno::from_io_error(error) {
        // The application is not at fault if this host runs out of something.
        Some(Errno::AGAIN | Errno::NOMEM | Errno::MFILE | Errno::NFILE) => (UNOBSERVED, ""),
        Some(Errno::NOENT | Errno::NOEXEC) => (
            "start",
            "; a script needs a `#!` line that names an existing program, and Unix line ends",
        ),
        _ => ("start", ""),
    };
    Failure::new(outcome, format!("cannot run `{program}`: {error}{advice}"))
}

/// How a command ended.
enum Ending {
    Exited(ExitStatus),
    TimedOut,
    /// It wrote more than this many bytes.
    Flooded(usize),
    /// It succeeded, but its output may be incomplete.
    LeftOpen,
    Unknown(io::Error),
}

/// Waits for a command's exit and for the end of its output.
async fn wait(
    exit: impl Future<Output = io::Result<ExitStatus>>,
    output: impl Future<Output = Result<(), Ending>>,
) -> Ending {
    let (mut exit, mut output) = (std::pin::pin!(exit), std::pin::pin!(output));
    let (status, read) = tokio::select! {
        status = &mut exit => {
            let read = tokio::time::timeout(CLOSE_TIMEOUT, output).await;
            (status, read.unwrap_or(Err(Ending::LeftOpen)))
        }
        read = &mut output => match read {
            Ok(()) => (exit.await, Ok(())),
            Err(ending) => return ending,
        },
    };
    match (status, read) {
        (Err(error), _) => Ending::Unknown(error),
        (Ok(status), Err(ending)) if status.success() => ending,
        (Ok(status), _) => Ending::Exited(status),
    }
}

/// Reads a pipe to its end, or until it has given more than `most` bytes.
async fn read<R: AsyncRead + Unpin>(
    pipe: Option<R>,
    bytes: &mut Vec<u8>,
    most: usize,
) -> Result<(), Ending> {
    let Some(mut pipe) = pipe else {
        return Ok(());
    };
    while pipe.read_buf(bytes).await.map_err(Ending::Unknown)? > 0 {
        if bytes.len() > most {
            return Err(Ending::Flooded(most));
        }
    }
    Ok(())
}

/// The end of a command's output, for a message. Secrets are removed before the text is cut.
fn tail(output: &[u8]) -> String {
    let text = redact_tail(plain(&String::from_utf8_lossy(output)).as_bytes(), 16 << 10);
    let text = text.trim();
    match text.char_indices().rev().nth(TAIL) {
        _ if text.is_empty() => String::new(),
        Some((start, _)) => format!(": …{}", &text[start..]),
        None => format!(": {text}"),
    }
}

/// A command's process group. Dropping it kills every process in it.
struct Group<'a> {
    id: Option<Pid>,
    guard: &'a io::PipeWriter,
}

impl<'a> Group<'a> {
    fn register(leader: Option<u32>, guard: &'a io::PipeWriter) -> Self {
        let id = leader.and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let group = Self { id, guard };
        group.tell('+');
        group
    }

    fn tell(&self, change: char) {
        if let Some(id) = self.id {
            let (mut guard, line) = (self.guard, format!("{change} {}\n", id.as_raw_nonzero()));
            // A short write to a pipe is atomic. Without the guard, only a SIGKILL of regent leaves commands behind.
            let _ = guard.write_all(line.as_bytes());
        }
    }
}

impl Drop for Group<'_> {
    fn drop(&mut self) {
        // The group is usually gone already.
        let _ = self.id.map(|id| kill_process_group(id, Signal::KILL));
        self.tell('-');
    }
}
