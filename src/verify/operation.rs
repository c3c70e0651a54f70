//! Runs a user's shell command as the disruption of a run.

use std::convert::Infallible;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use regent_infra::host_checks;
use regent_model::event::{Events, plain};
use regent_model::redact::{Redactor, redact, remember};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::scenario::{Fault, Scenario};

/// The time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// How long to wait for a finished command's last output, if a background process keeps the pipe open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// A shell command that can be run repeatedly. It gets the directory, environment and network namespace of the process
/// that prepared it, even after that process has entered a lab's network, unless it is [confined](Self::confined).
///
/// Its text and its output are redacted before anything else sees them.
#[derive(derive_more::Debug, Clone)]
pub struct Operation {
    #[debug(skip)]
    command: String,
    /// The command without its secrets.
    shown: String,
    environment: Vec<(String, String)>,
    limit: Duration,
    /// The text that the command must print before a fault is injected.
    pub(super) cue: Option<Cue>,
    /// A thread that has stayed in this machine's network namespace.
    host_thread: Option<mpsc::Sender<Request>>,
}

/// A text that a command is expected to print.
#[derive(Debug, Clone)]
pub(super) struct Cue {
    pub(super) text: String,
    /// Cancelled once a line has contained the text.
    heard: CancellationToken,
}

/// A request to the thread that starts commands.
struct Request {
    shell: Command,
    events: Events,
    cue: Option<Cue>,
    begun: oneshot::Sender<io::Result<u32>>,
    ended: oneshot::Sender<io::Result<(ExitStatus, String)>>,
}

/// How a command ended, as the evidence stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct OperationRecord {
    /// The command, without its secrets.
    pub command: String,
    /// Its exit status, or 128 plus the signal that killed it. `None` if regent stopped it.
    pub status: Option<i32>,
    /// The last line that it wrote, also without secrets.
    pub last_line: String,
}

/// A finished command.
pub(super) struct Ended {
    /// The instant just before it started.
    pub(super) begun: Instant,
    pub(super) record: OperationRecord,
    /// Why regent stopped it, if it did.
    pub(super) trouble: Option<String>,
}

impl Operation {
    /// Prepares a command with extra environment variables and a time limit. Call this before the calling thread enters
    /// a lab's network.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn prepare(
        command: &str,
        environment: &[(&str, String)],
        limit: Duration,
    ) -> io::Result<Self> {
        remember(command);
        let environment = environment.iter().cloned();
        Ok(Self {
            command: command.to_owned(),
            shown: redact(command),
            environment: environment
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            limit,
            cue: None,
            host_thread: Some(spawn_runner()?),
        })
    }

    /// Runs the command inside the lab's network, so that it can reach nothing else.
    #[must_use]
    pub fn confined(self) -> Self {
        Self {
            host_thread: None,
            ..self
        }
    }

    /// Delays a fault until a line of the command's output contains `cue`.
    #[must_use]
    pub fn with_cue(self, cue: Option<String>) -> Self {
        let heard = CancellationToken::new();
        let cue = cue.map(|text| Cue { text, heard });
        Self { cue, ..self }
    }

    /// Returns a token that is cancelled when this command prints its cue, or at once if it has none.
    pub(super) fn listen(&mut self) -> CancellationToken {
        let heard = CancellationToken::new();
        match &mut self.cue {
            Some(cue) => cue.heard = heard.clone(),
            None => heard.cancel(),
        }
        heard
    }

    /// The scenario of this command. Its hold is the command's time limit.
    pub fn scenario(&self) -> Scenario {
        Scenario {
            hold: self.limit,
            ..Scenario::new(Fault::Command(self.shown.clone()))
        }
    }

    /// Runs the command. On a timeout or an interrupt it gets SIGTERM, and later SIGKILL.
    pub(super) async fn run(
        &self,
        events: Events,
        interrupt: &CancellationToken,
    ) -> io::Result<Ended> {
        let ((begun, is_begun), (ended, has_ended)) = (oneshot::channel(), oneshot::channel());
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &(host_checks::callers_umask() + &self.command)])
            .envs(self.environment.clone());
        let request = Request {
            shell,
            events,
            cue: self.cue.clone(),
            begun,
            ended,
        };
        let start = Instant::now();
        let sent = self
            .host_thread
            .clone()
            .map_or_else(spawn_runner, Ok)?
            .send(request);
        sent.map_err(|_| io::Error::other("the thread that starts commands has ended"))?;
        let group = is_begun.await.map_err(io::Error::other)??;
        let mut has_ended = std::pin::pin!(has_ended);
        let mut trouble = tokio::select! {
            ended = &mut has_ended => return Ok(self.ended(start, ended.map_err(io::Error::other)??, None)),
            () = tokio::time::sleep(self.limit) => format!("it timed out after {} s", self.limit.as_secs()),
            () = interrupt.cancelled() => "it was interrupted".to_owned(),
        };
        signal(group, Signal::TERM);
        let terminated = tokio::time::timeout(GRACE_PERIOD, &mut has_ended).await;
        let ended = match terminated {
            Ok(ended) => ended,
            Err(_) => {
                trouble.push_str(", and was killed");
                signal(group, Signal::KILL);
                has_ended.await
            }
        };
        Ok(self.ended(start, ended.map_err(io::Error::other)??, Some(trouble)))
    }

    fn ended(
        &self,
        begun: Instant,
        (status, last_line): (ExitStatus, String),
        trouble: Option<String>,
    ) -> Ended {
        let code = status.code().or_else(|| Some(128 + status.signal()?));
        let record = OperationRecord {
            command: self.shown.clone(),
            status: code.filter(|_| trouble.is_none()),
            last_line,
        };
        Ended {
            begun,
            record,
            trouble,
        }
    }
}

impl OperationRecord {
    /// Describes the command's failure, if it failed.
    pub(super) fn failure(&self) -> Option<String> {
        let output = match self.last_line.is_empty() {
            true => String::new(),
            false => format!(": {}", self.last_line),
        };
        let command = shorten_command(&self.command);
        match self.status {
            Some(0) => None,
            Some(status) => Some(format!("`{command}` exited with status {status}{output}")),
            None => Some(format!("`{command}` did not finish{output}")),
        }
    }
}

/// Shortens a command for a heading: its first effective line, with an ellipsis if more follows.
pub(super) fn shorten_command(command: &str) -> String {
    const LENGTH: usize = 60;
    let sets_options = |line: &str| line.starts_with("set -") && !line.contains([';', '&']);
    let mut lines = command
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#') && !sets_options(line));
    let first = lines.next().or(command.trim().lines().next());
    let words = first.unwrap_or_default().trim_end_matches('\\');
    let mut brief = words.split_whitespace().collect::<Vec<_>>().join(" ");
    if lines.next().is_some() {
        brief.push_str(" …");
    }
    match brief.chars().count() <= LENGTH {
        true => brief,
        false => brief.chars().take(LENGTH - 1).chain(['…']).collect(),
    }
}

/// Starts a thread that runs commands in the calling thread's current network namespace.
fn spawn_runner() -> io::Result<mpsc::Sender<Request>> {
    let (go, received) = mpsc::channel();
    thread::Builder::new()
        .name("operation".into())
        .spawn(move || received.into_iter().for_each(run_request))?;
    Ok(go)
}

/// Runs a command in its own process group, so that regent can signal all of it and the terminal cannot.
fn run_request(request: Request) {
    let Request {
        shell,
        events,
        cue,
        begun,
        ended,
    } = request;
    let started = start(shell);
    let (mut child, output) = match started {
        Ok(started) => started,
        Err(error) => return drop(begun.send(Err(error))),
    };
    let _ = begun.send(Ok(child.id()));
    let last_line = Arc::new(Mutex::new(String::new()));
    let (open, closed) = mpsc::channel::<Infallible>();
    let last = Arc::clone(&last_line);
    // A background process may keep the pipe open forever, and keep writing.
    let _ = thread::Builder::new()
        .name("operation output".into())
        .spawn(move || {
            let _open = open;
            let mut redactor = Redactor::default();
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                // A colour could separate a secret from the word before it.
                let line = plain(&String::from_utf8_lossy(&line));
                if let Some(cue) = cue.as_ref().filter(|cue| line.contains(&cue.text)) {
                    cue.heard.cancel();
                }
                if let Some(line) = redactor.line(line.trim_end()).filter(|it| !it.is_empty()) {
                    events.note(&line);
                    *last.lock().unwrap_or_else(PoisonError::into_inner) = line;
                }
            }
        });
    let status = child.wait();
    let _ = closed.recv_timeout(OUTPUT_TIMEOUT);
    let last_line = last_line
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
    let _ = ended.send(status.map(|status| (status, last_line)));
}

fn start(mut shell: Command) -> io::Result<(std::process::Child, io::PipeReader)> {
    let (reader, writer) = io::pipe()?;
    let child = shell
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn();
    Ok((child?, reader))
}

fn signal(group: u32, signal: Signal) {
    let group = i32::try_from(group).ok().and_then(Pid::from_raw);
    // The group may have ended already, which is fine.
    let _ = group.map(|group| kill_process_group(group, signal));
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ended(command: &str, limit: Duration, interrupt: &CancellationToken) -> Ended {
        let operation = Operation::prepare(command, &[], limit).unwrap();
        operation.run(Events::none(), interrupt).await.unwrap()
    }

    #[tokio::test]
    async fn a_command_exits_or_is_stopped() {
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let received = ended("echo one; echo two >&2; exit 3", long, &never).await;
        assert_eq!(
            received.record.failure().unwrap(),
            "`echo one; echo two >&2; exit 3` exited with status 3: two"
        );
        assert_eq!(ended("true", long, &never).await.record.failure(), None);
        assert_eq!(
            ended("kill -KILL $$", long, &never).await.record.status,
            Some(137)
        );
        // A background process does not delay the result.
        let left = ended("sleep 60 & echo done", long, &never).await;
        assert_eq!(
            (left.record.status, left.record.last_line.as_str()),
            (Some(0), "done")
        );
        let begun = Instant::now();
        let talks = "for n in $(seq 200); do echo more; sleep 0.1; done & exit 4";
        assert_eq!(ended(talks, long, &never).await.record.status, Some(4));
        assert!(begun.elapsed() < Duration::from_secs(10));
        // The output need not be UTF-8.
        let bytes = ended("printf '\\377\\n'; sleep 0.2; echo after", long, &never).await;
        assert_eq!(
            (bytes.record.status, bytes.record.last_line.as_str()),
            (Some(0), "after")
        );

        let late = ended("sleep 60", Duration::from_millis(50), &never).await;
        assert_eq!(late.trouble.as_deref(), Some("it timed out after 0 s"));
        assert_eq!(late.record.status, None);
        let interrupt = CancellationToken::new();
        interrupt.cancel();
        let ended = ended("sleep 60", long, &interrupt).await;
        assert_eq!(ended.trouble.as_deref(), Some("it was interrupted"));
    }

    #[tokio::test]
    async fn a_command_s_secrets_are_in_neither_its_record_nor_its_name_nor_its_output() {
        let command =
            "true https://ada:hunter2@h; echo hunter2 \"$PLANTED\" $(printenv UNNAMED); false";
        let operation = Operation::prepare(command, &[], Duration::from_secs(60)).unwrap();
        let (sender, notes) = mpsc::channel();
        let events = Events::new(move |event| drop(sender.send(format!("{event:?}"))));
        let ended = operation.run(events, &CancellationToken::new()).await;
        let (record, scenario) = (ended.unwrap().record, operation.scenario());
        let notes = Vec::from_iter(notes.try_iter());
        let kept = format!("{record:?} {scenario:?} {} {notes:?}", scenario.slug());
        assert!(notes.len() == 1 && !kept.contains("hunter"), "{kept}");
    }

    #[test]
    fn the_environment_s_secrets_are_not_either() {
        let test = "operation::tests::a_command_s_secrets_are_in_neither_its_record_nor_its_name_nor_its_output";
        crate::fixture::passes_in_shell("export PLANTED=hunterB UNNAMED=hunter345", test);
    }

    #[test]
    fn a_heading_has_one_short_line_of_a_command() {
        for (command, brief) in [
            ("regent up", "regent up"),
            (
                "set -eu\n# The first node.\n\n  regent  replace m1\n",
                "regent replace m1",
            ),
            ("regent replace m1\nregent up", "regent replace m1 …"),
            ("kubectl apply \\\n  -f web.yaml", "kubectl apply …"),
            ("set -e; regent up", "set -e; regent up"),
            ("# nothing", "# nothing"),
            ("", ""),
        ] {
            assert_eq!(shorten_command(command), brief);
        }
        let long = shorten_command(&"é ".repeat(100));
        assert!(long.chars().count() == 60 && long.ends_with('…'), "{long}");
    }

    #[tokio::test]
    async fn a_command_has_the_caller_s_umask() {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let callers = status.lines().find_map(|line| line.strip_prefix("Umask:"));
        host_checks::set_umask();
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let received = ended("umask", long, &never).await.record.last_line;
        assert_eq!(Some(received.as_str()), callers.map(str::trim));
    }

    /// The same with a strict umask. It runs in another process, so that the other tests are not affected.
    #[test]
    fn a_command_keeps_a_strict_umask() {
        let test = "operation::tests::a_command_has_the_caller_s_umask";
        crate::fixture::passes_in_shell("umask 077", test);
    }

    #[tokio::test]
    async fn a_command_can_run_repeatedly() {
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let received = [("TOLD", "as before".to_owned())];
        let operation = Operation::prepare("echo $TOLD", &received, long).unwrap();
        for _ in 0..2 {
            let ended = operation.run(Events::none(), &never).await.unwrap();
            assert_eq!(ended.record.last_line, "as before");
        }
    }

    /// A child inherits a thread's priority like its network namespace, and changing it needs no root.
    #[tokio::test]
    async fn a_confined_command_inherits_from_the_thread_that_runs_it() {
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let operation = Operation::prepare("nice", &[], long).unwrap();
        let [before, now] = [0, 1].map(|more| rustix::process::nice(more).unwrap());
        for (operation, has) in [(operation.clone(), before), (operation.confined(), now)] {
            let ended = operation.run(Events::none(), &never).await.unwrap();
            assert_eq!(ended.record.last_line, has.to_string());
        }
    }
}
