//! Runs one command on a node, with quoting, a deadline and an output limit.

use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use russh::client::Msg;
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf, Sig};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout, timeout_at};

use super::error::{CommandError, CommandFailure, NodeError, tail};
use super::log::{self, CommandLog};
use super::script::{Capture, Frame, for_login_shell};
use super::session::Node;

/// Enough for any command that does not wait for something else.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(60);

/// The default output limit, so that a compromised node cannot fill this host's memory. An in-cluster client's logs have
/// 50 MB.
const MAX_OUTPUT: usize = 256 << 20;

macro_rules! kube_env {
    () => {
        "KUBECONFIG=/etc/kubernetes/admin.conf KUBERC=off"
    };
}

/// Points kubeadm and kubectl at the node's own cluster. Without it they read root's `~/.kube/config`, which may name another cluster,
/// and kubectl takes default flags from `~/.kube/kuberc`. Every command gets these variables; a systemd unit must export them itself.
pub const KUBE_ENV: &str = kube_env!();

/// Runs a program with [`KUBE_ENV`], and without the variables that a machine's owner sets for every login (`/etc/environment`,
/// `.bashrc`). With a proxy, `curl` and `kubectl` would not reach the node itself, and `etcdctl` refuses a flag whose variable is set.
pub const CLEAN_ENV: &str = concat!(r#"env -i PATH="$PATH" HOME="$HOME" "#, kube_env!());

/// A command's exit status and output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// Exit status. Death by a signal is an error of its own; on a host node or an adopted one it is the status
    /// 128 plus the signal's number.
    pub status: u32,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
}

/// A command being prepared; finish with [`Command::run`] (status must be 0) or [`Command::output`].
#[derive(derive_more::Debug)]
#[must_use = "a command runs only when `run` or `output` is awaited"]
// Not the standard input: it may hold secrets.
#[debug("Command({title} on {node:?})")]
pub struct Command {
    node: Node,
    /// The title in errors: the first line, shortened.
    title: String,
    /// The title in the debug log, which has no arguments.
    log_title: String,
    /// The command line for the node's shell, without the timeout.
    line: String,
    stdin: Input,
    deadline: Duration,
    most: usize,
}

/// A command's standard input.
enum Input {
    Bytes(Vec<u8>),
    /// Streamed, so it may be of any size.
    File(tokio::fs::File),
}

impl Command {
    pub(super) fn program<S: AsRef<str>>(node: Node, argv: impl IntoIterator<Item = S>) -> Self {
        let line = quoted(argv);
        Self {
            log_title: log::title(&line),
            ..Self::new(node, &line.clone(), line, Vec::new())
        }
    }

    pub(super) fn script(node: Node, script: &str) -> Self {
        // A shell runs what it has read so far. In braces it must read to the end first, so a script whose tail
        // got lost does nothing; and a program in it that reads standard input cannot eat the rest of the script.
        let whole = format!("{{ :\n{script}\n}} </dev/null\n");
        Self {
            log_title: log::title(script),
            ..Self::new(node, script, "sh -eu".to_owned(), whole.into_bytes())
        }
    }

    /// Prepares `line`. Errors and the debug log show `title`, so it must hold no secret.
    pub(super) fn new(node: Node, title: &str, line: String, stdin: Vec<u8>) -> Self {
        Self {
            node,
            title: headline(title),
            log_title: headline(title),
            line,
            stdin: Input::Bytes(stdin),
            deadline: DEFAULT_DEADLINE,
            most: MAX_OUTPUT,
        }
    }

    /// Sets the deadline, which includes connecting. When it passes, the channel is closed, the node kills the command,
    /// and the error shows the output so far.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Limits the output to this many bytes; more is an error. The default is 256 MiB.
    pub fn at_most(mut self, most: usize) -> Self {
        self.most = most;
        self
    }

    /// Feeds standard input (for [`Node::command`]; a script's standard input is the script).
    pub fn stdin(mut self, input: impl Into<Vec<u8>>) -> Self {
        self.stdin = Input::Bytes(input.into());
        self
    }

    /// Feeds standard input with the rest of a file.
    pub fn stdin_file(mut self, input: tokio::fs::File) -> Self {
        self.stdin = Input::File(input);
        self
    }

    #[cfg(test)]
    pub(super) fn into_stdin(self) -> Vec<u8> {
        match self.stdin {
            Input::Bytes(bytes) => bytes,
            Input::File(_) => panic!("a file"),
        }
    }

    /// Runs it and returns standard output as text; a status other than 0 is an error that carries the last lines
    /// of both streams.
    pub async fn run(self) -> Result<String, NodeError> {
        let stdout = self.succeeded(None).await?;
        Ok(String::from_utf8(stdout)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
    }

    /// [`Command::run`] for a command that prints a file. Errors omit standard output, which may be a key.
    pub async fn run_bytes(self) -> Result<Vec<u8>, NodeError> {
        self.succeeded_quietly(None).await
    }

    /// [`Command::run_bytes`] for output of any size, which is appended to a file.
    pub async fn run_into(self, file: &File) -> Result<(), NodeError> {
        self.succeeded_quietly(Some(file)).await.map(drop)
    }

    async fn succeeded_quietly(self, file: Option<&File>) -> Result<Vec<u8>, NodeError> {
        self.succeeded(file).await.map_err(|mut error| {
            if let NodeError::Command(command) = &mut error {
                command.stdout.clear();
            }
            error
        })
    }

    async fn succeeded(self, file: Option<&File>) -> Result<Vec<u8>, NodeError> {
        let node = self.node.clone();
        let title = self.title.clone();
        let output = self.logged(file).await?;
        if output.status == 0 {
            return Ok(output.stdout);
        }
        Err(NodeError::Command(Box::new(CommandError {
            node: node.name().clone(),
            command: title,
            failure: CommandFailure::Status(output.status),
            stdout: tail(&output.stdout),
            stderr: tail(&output.stderr),
        })))
    }

    /// Runs the command and returns its output, whatever its exit status.
    pub async fn output(self) -> Result<Output, NodeError> {
        self.logged(None).await
    }

    async fn logged(self, file: Option<&File>) -> Result<Output, NodeError> {
        let log = CommandLog::start(self.node.name().as_str(), &self.log_title);
        let result = self.execute(file).await;
        match &result {
            Ok(output) => log.exited(output.status),
            Err(NodeError::Command(error)) => log.failed(&error.failure),
            Err(_) => log.failed("was not started: no SSH connection"),
        }
        result
    }

    async fn execute(self, file: Option<&File>) -> Result<Output, NodeError> {
        let end = Instant::now() + node_time::on_host(self.deadline);
        let frame = self.node.has_foreign_shell().then(Frame::new);
        let mut got = Received {
            output: frame.as_ref().map(Frame::capture).unwrap_or_default(),
            ending: None,
            file,
        };
        let failure = match timeout_at(end, self.node.channel()).await {
            Err(_) => CommandFailure::Deadline(self.deadline),
            Ok(Err(error)) => return Err(error),
            Ok(Ok((channel, _permit))) => {
                let (mut read, write) = channel.split();
                // The node enforces the deadline too, in case regent or the connection dies.
                let line = format!(
                    "exec {CLEAN_ENV} {} timeout -k 5 {} {}",
                    self.node.layout().environment(),
                    node_timeout_seconds(self.deadline),
                    self.line
                );
                let line = match &frame {
                    Some(frame) => for_login_shell(&frame.wrap(&line)),
                    None => line,
                };
                let sink = (&mut got, self.most);
                match timeout_at(end, exchange(&mut read, &write, line, self.stdin, sink)).await {
                    Ok(None) => match got.finish(frame.is_some()) {
                        Ok(status) => return Ok(got.output.into_output(status)),
                        Err(failure) => failure,
                    },
                    Ok(Some(failure)) => failure,
                    Err(_) => {
                        close(&write).await;
                        CommandFailure::Deadline(self.deadline)
                    }
                }
            }
        };
        Err(NodeError::Command(Box::new(CommandError {
            node: self.node.name().clone(),
            command: self.title,
            failure,
            stdout: tail(got.output.stdout.bytes()),
            stderr: tail(got.output.stderr.bytes()),
        })))
    }
}

struct Received<'a> {
    output: Capture,
    ending: Option<Ending>,
    /// Where standard output goes, if not into memory.
    file: Option<&'a File>,
}

impl Received<'_> {
    /// Moves what has arrived into the file, if there is one.
    fn store(&mut self) -> Result<(), CommandFailure> {
        let Some(mut file) = self.file else {
            return Ok(());
        };
        let written = file.write_all(&self.output.stdout.take_settled());
        written.map_err(|error| CommandFailure::NotStored(error.kind()))
    }

    /// Stores the rest of the output, and returns the [status](Self::status).
    fn finish(&self, framed: bool) -> Result<u32, CommandFailure> {
        if let Some(mut file) = self.file {
            let written = file.write_all(self.output.stdout.bytes());
            written.map_err(|error| CommandFailure::NotStored(error.kind()))?;
        }
        self.status(framed)
    }

    /// The command's exit status. If its output is `framed`, the status of the SSH session may be that of the login shell, and does not count.
    fn status(&self, framed: bool) -> Result<u32, CommandFailure> {
        let stdout = &self.output.stdout;
        match (stdout.status(), &self.ending) {
            (Some(status), _) => Ok(status),
            (None, Some(Ending::Signal(name))) => Err(CommandFailure::Signal(name.clone())),
            (None, Some(Ending::Status(status))) if !framed => Ok(*status),
            (None, Some(_)) if !stdout.has_started() => Err(CommandFailure::NotStarted),
            (None, _) => Err(CommandFailure::LinkLost),
        }
    }

    /// Whether the session's status and both end markers have arrived.
    fn is_complete(&self) -> bool {
        let Capture { stdout, stderr } = &self.output;
        self.ending.is_some() && stdout.status().is_some() && stderr.status().is_some()
    }
}

enum Ending {
    Status(u32),
    Signal(String),
}

/// Closes a command's channel. The wait is short, because the session's task may be stuck on a dead connection.
async fn close(write: &ChannelWriteHalf<Msg>) {
    let _ = timeout(Duration::from_millis(200), write.close()).await;
}

/// Starts the command, feeds it, and reads until the channel closes or the output limit is exceeded. EOF and the exit
/// status are not the end: they come in either order, and data may follow both.
async fn exchange(
    read: &mut ChannelReadHalf,
    write: &ChannelWriteHalf<Msg>,
    line: String,
    stdin: Input,
    (got, most): (&mut Received<'_>, usize),
) -> Option<CommandFailure> {
    if write.exec(true, line).await.is_err() {
        return Some(CommandFailure::LinkLost);
    }
    let feed = async {
        // A failure shows in what is read: the command ended without reading, or the link died.
        let fed = match stdin {
            Input::Bytes(bytes) => write.data_bytes(bytes).await,
            Input::File(file) => send_file(file, write).await,
        };
        if fed.is_ok() {
            let _ = write.eof().await;
        }
    };
    tokio::pin!(feed);
    let mut feeding = true;
    loop {
        let message = tokio::select! {
            () = &mut feed, if feeding => {
                feeding = false;
                continue;
            }
            message = read.wait() => message,
        };
        match message {
            None | Some(ChannelMsg::Close) => return None,
            Some(ChannelMsg::Failure) => return Some(CommandFailure::NotStarted),
            Some(ChannelMsg::Data { data }) => got.output.stdout.feed(&data),
            // 1 is standard error, the only extended stream there is.
            Some(ChannelMsg::ExtendedData { data, ext: 1 }) => got.output.stderr.feed(&data),
            Some(ChannelMsg::ExitStatus { exit_status }) => {
                got.ending = Some(Ending::Status(exit_status));
            }
            Some(ChannelMsg::ExitSignal { signal_name, .. }) => {
                got.ending = Some(Ending::Signal(match signal_name {
                    Sig::Custom(name) => name,
                    known => format!("{known:?}"),
                }));
            }
            Some(_) => {}
        }
        if got.is_complete() {
            // A background job of root's profile may keep the channel open.
            close(write).await;
            return None;
        }
        if let Err(failure) = got.store() {
            close(write).await;
            return Some(failure);
        }
        if got.output.size() > most {
            close(write).await;
            return Some(CommandFailure::TooMuch(most));
        }
    }
}

/// How much of a file is read at a time, in bytes.
const CHUNK_SIZE: usize = 1 << 20;

/// Sends the rest of a file in packets as large as the node takes them: `data` would make them of 8 KiB.
async fn send_file(
    mut file: tokio::fs::File,
    write: &ChannelWriteHalf<Msg>,
) -> Result<(), russh::Error> {
    loop {
        let mut piece = Vec::with_capacity(CHUNK_SIZE);
        if file.read_buf(&mut piece).await? == 0 {
            return Ok(());
        }
        write.data_bytes(piece).await?;
    }
}

/// The node's timeout is later than regent's deadline, so that regent reports the failure.
fn node_timeout_seconds(deadline: Duration) -> u64 {
    deadline.as_secs() + 2
}

/// Returns the first line that is neither blank nor a comment, shortened to fit a terminal.
fn headline(text: &str) -> String {
    const LENGTH: usize = 100;
    let line = text
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('#'))
        .unwrap_or_default();
    // A script file is named by a no-op command.
    let line = line.strip_prefix(": ").unwrap_or(line);
    if line.chars().count() <= LENGTH {
        return line.to_owned();
    }
    line.chars().take(LENGTH).chain(['…']).collect()
}

/// A command line of these words for a POSIX shell.
pub fn quoted<S: AsRef<str>>(words: impl IntoIterator<Item = S>) -> String {
    let words = words.into_iter().map(|word| quote(word.as_ref()));
    words.collect::<Vec<_>>().join(" ")
}

/// Quotes a word for a POSIX shell.
pub(super) fn quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@%+,".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
