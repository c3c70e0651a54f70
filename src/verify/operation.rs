//! A user's command as the thing that happens to a cluster.

use std::convert::Infallible;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::scenario::{Fault, Scenario};
use crate::event::Events;
use crate::infra::host_checks;

/// How long a command that is asked to end has, before it is killed.
const WIND_UP: Duration = Duration::from_secs(15);

/// How long the last words of a command that has ended may be on their way, where what it leaves running keeps its output open.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// A command that is run as the user's shell would run it, as often as is asked for: in the directory, the environment and the network of the
/// process that prepared it, whatever network its threads have entered since; unless it is [confined](Self::confined).
#[derive(Debug, Clone)]
pub struct Operation {
    command: String,
    environment: Vec<(String, String)>,
    limit: Duration,
    /// What it has to have said before a fault strikes.
    pub(super) cue: Option<String>,
    /// A thread that has stayed in this machine's network.
    at_home: Option<mpsc::Sender<Order>>,
}

/// What the thread that runs it is told.
struct Order {
    shell: Command,
    events: Events,
    begun: oneshot::Sender<io::Result<u32>>,
    ended: oneshot::Sender<io::Result<(ExitStatus, String)>>,
}

/// How a command ended, as it stands in the evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct OperationRecord {
    /// The command.
    pub command: String,
    /// Its exit status; 128 and the signal's number for one that died of a signal, none for one that was not run to its end.
    pub status: Option<i32>,
    /// The last line that it wrote.
    pub last_line: String,
}

/// A command that ended.
pub(super) struct Ended {
    /// Just before it began.
    pub(super) begun: Instant,
    pub(super) record: OperationRecord,
    /// Why it was not run to its end by itself.
    pub(super) trouble: Option<String>,
}

impl Operation {
    /// Prepares a command, with some variables more in its environment, which may take so long. Call it before this process's threads enter a
    /// lab's network.
    ///
    /// # Errors
    /// When there is no thread to be had.
    pub fn prepare(
        command: &str,
        environment: &[(&str, String)],
        limit: Duration,
    ) -> io::Result<Self> {
        let environment = environment.iter().cloned();
        Ok(Self {
            command: command.to_owned(),
            environment: environment
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            limit,
            cue: None,
            at_home: Some(performer()?),
        })
    }

    /// Has it run in the network of the lab that it happens to, and reach nothing else.
    #[must_use]
    pub fn confined(self) -> Self {
        Self {
            at_home: None,
            ..self
        }
    }

    /// Has a fault wait until a line of its output has these words, if there are any.
    #[must_use]
    pub fn with_cue(self, cue: Option<String>) -> Self {
        Self { cue, ..self }
    }

    /// It as what happens to a cluster: it lasts as long as it may take.
    pub fn scenario(&self) -> Scenario {
        Scenario {
            hold: self.limit,
            ..Scenario::new(Fault::Command(self.command.clone()))
        }
    }

    /// Runs it to its end. One that takes too long, or is interrupted, is asked to end, and killed if it does not.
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
        let order = Order {
            shell,
            events,
            begun,
            ended,
        };
        let start = Instant::now();
        let sent = self.at_home.clone().map_or_else(performer, Ok)?.send(order);
        sent.map_err(|_| io::Error::other("its thread has ended"))?;
        let group = is_begun.await.map_err(io::Error::other)??;
        let mut has_ended = std::pin::pin!(has_ended);
        let mut trouble = tokio::select! {
            ended = &mut has_ended => return Ok(self.ended(start, ended.map_err(io::Error::other)??, None)),
            () = tokio::time::sleep(self.limit) => format!("it had not ended after {} s", self.limit.as_secs()),
            () = interrupt.cancelled() => "it was interrupted".to_owned(),
        };
        signal(group, Signal::TERM);
        let wound_up = tokio::time::timeout(WIND_UP, &mut has_ended).await;
        let ended = match wound_up {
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
            command: self.command.clone(),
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
    /// What was wrong with it, if anything.
    pub(super) fn failure(&self) -> Option<String> {
        let said = match self.last_line.is_empty() {
            true => String::new(),
            false => format!(": {}", self.last_line),
        };
        let command = in_brief(&self.command);
        match self.status {
            Some(0) => None,
            Some(status) => Some(format!("`{command}` ended with {status}{said}")),
            None => Some(format!("`{command}` did not come to its end{said}")),
        }
    }
}

/// Returns a command as headings have it: of a script the first line that does something, and an ellipsis if more follows.
pub(super) fn in_brief(command: &str) -> String {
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

/// A thread that performs what it is sent, in the network that the calling one has now.
fn performer() -> io::Result<mpsc::Sender<Order>> {
    let (go, told) = mpsc::channel();
    thread::Builder::new()
        .name("operation".into())
        .spawn(move || told.into_iter().for_each(perform))?;
    Ok(go)
}

/// In a group of its own, so that all of it can be ended, and nothing of it gets the terminal's signals.
fn perform(order: Order) {
    let Order {
        shell,
        events,
        begun,
        ended,
    } = order;
    let started = start(shell);
    let (mut child, output) = match started {
        Ok(started) => started,
        Err(error) => return drop(begun.send(Err(error))),
    };
    let _ = begun.send(Ok(child.id()));
    let last_line = Arc::new(Mutex::new(String::new()));
    let (open, closed) = mpsc::channel::<Infallible>();
    let last = Arc::clone(&last_line);
    // What it leaves running may hold its output open for ever, and go on writing.
    let _ = thread::Builder::new()
        .name("operation output".into())
        .spawn(move || {
            let _open = open;
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line);
                let line = line.trim_end();
                if !line.is_empty() {
                    events.note(line);
                    line.clone_into(&mut last.lock().unwrap_or_else(PoisonError::into_inner));
                }
            }
        });
    let status = child.wait();
    let _ = closed.recv_timeout(LAST_WORDS);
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
    // One that has ended meanwhile is what was wanted.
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
    async fn a_command_ends_by_itself_or_is_ended() {
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let told = ended("echo one; echo two >&2; exit 3", long, &never).await;
        assert_eq!(
            told.record.failure().unwrap(),
            "`echo one; echo two >&2; exit 3` ended with 3: two"
        );
        assert_eq!(ended("true", long, &never).await.record.failure(), None);
        assert_eq!(
            ended("kill -KILL $$", long, &never).await.record.status,
            Some(137)
        );
        // What it leaves behind keeps nobody waiting.
        let left = ended("sleep 60 & echo done", long, &never).await;
        assert_eq!(
            (left.record.status, left.record.last_line.as_str()),
            (Some(0), "done")
        );
        let begun = Instant::now();
        let talks = "for n in $(seq 200); do echo more; sleep 0.1; done & exit 4";
        assert_eq!(ended(talks, long, &never).await.record.status, Some(4));
        assert!(begun.elapsed() < Duration::from_secs(10));
        // Not everything that is written is text.
        let bytes = ended("printf '\\377\\n'; sleep 0.2; echo after", long, &never).await;
        assert_eq!(
            (bytes.record.status, bytes.record.last_line.as_str()),
            (Some(0), "after")
        );

        let late = ended("sleep 60", Duration::from_millis(50), &never).await;
        assert_eq!(late.trouble.as_deref(), Some("it had not ended after 0 s"));
        assert_eq!(late.record.status, None);
        let interrupt = CancellationToken::new();
        interrupt.cancel();
        let ended = ended("sleep 60", long, &interrupt).await;
        assert_eq!(ended.trouble.as_deref(), Some("it was interrupted"));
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
            assert_eq!(in_brief(command), brief);
        }
        let long = in_brief(&"é ".repeat(100));
        assert!(long.chars().count() == 60 && long.ends_with('…'), "{long}");
    }

    #[tokio::test]
    async fn a_command_has_the_caller_s_umask() {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let callers = status.lines().find_map(|line| line.strip_prefix("Umask:"));
        host_checks::set_umask();
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let told = ended("umask", long, &never).await.record.last_line;
        assert_eq!(Some(told.as_str()), callers.map(str::trim));
    }

    /// The same where the caller keeps to himself what he writes, which only another process can do without the other tests.
    #[test]
    fn case_umask_of_a_command() {
        let test = "verify::operation::tests::a_command_has_the_caller_s_umask";
        let again = Command::new("sh")
            .args(["-c", r#"umask 077; exec "$0" --exact "$1""#])
            .arg(std::env::current_exe().unwrap())
            .arg(test)
            .output()
            .unwrap();
        let said = String::from_utf8(again.stdout).unwrap();
        assert!(said.contains("1 passed"), "{said}");
    }

    #[tokio::test]
    async fn a_command_is_run_as_often_as_is_asked_for() {
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let told = [("TOLD", "as before".to_owned())];
        let operation = Operation::prepare("echo $TOLD", &told, long).unwrap();
        for _ in 0..2 {
            let ended = operation.run(Events::none(), &never).await.unwrap();
            assert_eq!(ended.record.last_line, "as before");
        }
    }

    /// A thread's priority is handed down as its network is, and takes no root to change.
    #[tokio::test]
    async fn a_confined_command_is_begun_where_it_is_run() {
        let (long, never) = (Duration::from_secs(60), CancellationToken::new());
        let operation = Operation::prepare("nice", &[], long).unwrap();
        let [before, now] = [0, 1].map(|more| rustix::process::nice(more).unwrap());
        for (operation, has) in [(operation.clone(), before), (operation.confined(), now)] {
            let ended = operation.run(Events::none(), &never).await.unwrap();
            assert_eq!(ended.record.last_line, has.to_string());
        }
    }
}
