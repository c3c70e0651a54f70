//! A persistent `ssh` to another host. It carries a shell, and the forwarded connections to libvirt and the nodes.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;

use super::RemoteError;
use super::login::Login;
use super::shell::{Session, Shell};
use crate::host::network;
use crate::host::process::ProcessId;

/// A script takes milliseconds, or waits some seconds for a process to die. SSH notices a silent host sooner than this.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(25);

/// How often an idle shell is checked for a dead `ssh`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The first and the longest delay between login attempts. The delay doubles after each failure.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A shell on another host that reconnects when it dies. It ends on drop, or with this process.
pub(crate) struct Ssh {
    /// None only in `drop`.
    requests: Option<Sender<Request>>,
    alive: Arc<Mutex<Option<ProcessId>>>,
    thread: Option<JoinHandle<()>>,
    host: String,
}

/// A script to run on the host.
struct Request {
    script: String,
    doing: &'static str,
    answer: Sender<Result<String, RemoteError>>,
}

/// The parameters of an [`Ssh`].
pub(crate) struct SshOptions {
    /// The destination.
    pub(crate) login: Login,
    /// The kind of shell to start.
    pub(crate) session: Session,
    /// Pairs of a remote address or socket and the local Unix socket that leads to it. They need a login that
    /// [shares](Login::shared) its connection.
    pub(crate) forwards: Vec<(String, Utf8PathBuf)>,
}

impl Ssh {
    /// Logs in, from this process's original network namespace.
    pub(crate) fn start(options: SshOptions) -> Result<Self, RemoteError> {
        let (requests, received) = mpsc::channel();
        let (ready, begun) = mpsc::channel();
        let alive = Arc::new(Mutex::new(None));
        let host = options.login.host().to_owned();
        let mut worker = Worker {
            options,
            last_error: String::new(),
            alive: Arc::clone(&alive),
        };
        // `ssh` dies with the thread that started it, so one long-lived thread starts them all.
        let thread = std::thread::Builder::new()
            .name("regent-ssh".to_owned())
            .spawn(move || {
                // The caller may be in a lab's namespace, which has no route to the host.
                let left = network::leave_namespace()
                    .map_err(RemoteError::relay("leaving a lab's network"));
                match left.and_then(|()| worker.log_in()) {
                    Ok(shell) => {
                        let _ = ready.send(Ok(()));
                        worker.serve(shell, &received);
                    }
                    Err(error) => drop(ready.send(Err(error))),
                }
            })
            .map_err(RemoteError::relay("starting a thread for SSH"))?;
        let ssh = Self {
            requests: Some(requests),
            alive,
            thread: Some(thread),
            host,
        };
        match begun.recv() {
            Ok(begun) => begun.map(|()| ssh),
            Err(_) => Err(ssh.ended()),
        }
    }

    /// Runs a script with `sh`, and returns its output. The script must hold no secret. Errors and the debug log show
    /// `doing`.
    pub(crate) fn run(&self, doing: &'static str, script: &str) -> Result<String, RemoteError> {
        let (answer, answered) = mpsc::channel();
        let request = Request {
            script: script.to_owned(),
            doing,
            answer,
        };
        let requests = self.requests.as_ref().ok_or_else(|| self.ended())?;
        requests.send(request).map_err(|_| self.ended())?;
        answered.recv().unwrap_or_else(|_| Err(self.ended()))
    }

    fn ended(&self) -> RemoteError {
        RemoteError::Lost {
            host: self.host.clone(),
            said: "regent's SSH thread has stopped".to_owned(),
        }
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        self.requests = None;
        // Do not wait for a running script.
        let alive = self.alive.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(process) = *alive {
            let _ = process.kill();
        }
        drop(alive);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The thread that starts `ssh` and talks to the shell.
struct Worker {
    options: SshOptions,
    /// The message of the last `ssh` that failed.
    last_error: String,
    alive: Arc<Mutex<Option<ProcessId>>>,
}

impl Worker {
    /// Runs requests, and reconnects when `ssh` has died, until the [`Ssh`] is dropped.
    fn serve(&mut self, shell: Shell, received: &Receiver<Request>) {
        let mut shell = Some(shell);
        let (mut wait, mut tried) = (RETRY.0, Instant::now());
        loop {
            let request = match received.recv_timeout(POLL_INTERVAL) {
                Ok(request) => Some(request),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if let Some(message) = shell.as_mut().and_then(Shell::exit_message) {
                self.last_error = message;
                shell = None;
            }
            let mut trouble = None;
            if shell.is_none() && tried.elapsed() >= wait {
                match self.log_in() {
                    Ok(again) => (shell, wait) = (Some(again), RETRY.0),
                    Err(error) => {
                        wait = (wait * 2).min(RETRY.1);
                        self.remember(&error);
                        trouble = Some(error);
                    }
                }
                tried = Instant::now();
            }
            let Some(request) = request else { continue };
            let answer = match &mut shell {
                Some(shell) => shell.run(
                    request.doing,
                    &format!("exec 2>&1\n{}", request.script),
                    SCRIPT_TIMEOUT,
                ),
                None => Err(trouble.unwrap_or_else(|| self.lost())),
            };
            let answer = match answer {
                Ok(output) if output.status == 0 => {
                    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
                }
                Ok(output) => Err(RemoteError::Refused {
                    host: self.options.login.host().to_owned(),
                    doing: request.doing,
                    said: String::from_utf8_lossy(&output.stdout).trim().to_owned(),
                }),
                Err(error) => {
                    // The shell's next output would belong to the failed script.
                    self.remember(&error);
                    shell = None;
                    Err(error)
                }
            };
            let _ = request.answer.send(answer);
        }
    }

    /// Logs in and sets up the forwards.
    fn log_in(&mut self) -> Result<Shell, RemoteError> {
        let SshOptions {
            login,
            session,
            forwards,
        } = &self.options;
        let mut shell = Shell::start(login, *session)?;
        *self.alive.lock().unwrap_or_else(PoisonError::into_inner) = shell.process();
        shell.wait_for_login()?;
        if !forwards.is_empty() {
            login.forward(forwards)?;
        }
        Ok(shell)
    }

    fn remember(&mut self, error: &RemoteError) {
        self.last_error = match error {
            RemoteError::Login { said, .. } | RemoteError::Lost { said, .. } => said.clone(),
            other => other.to_string(),
        };
    }

    fn lost(&self) -> RemoteError {
        RemoteError::Lost {
            host: self.options.login.host().to_owned(),
            said: self.last_error.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::RemoteUri;
    use regent_testing::{TempDir, assert_contains};

    use super::*;
    use camino::Utf8Path;
    use regent_model::wait::Wait;
    use std::fs;

    /// Runs the last argument, as an SSH server does with the command.
    const RUN: &str = r#"for command; do :; done; exec sh -c "$command""#;

    /// Options with a fake `ssh` that runs a local shell.
    fn options(directory: &Utf8Path, script: &str) -> SshOptions {
        let program = directory.join("ssh");
        let forward = format!(
            r#"case "$*" in *"-O forward"*) echo "$@" >{directory}/forwards; exit ;; esac"#
        );
        regent_testing::write_scripts(&[(&program, format!("#!/bin/sh\n{forward}\n{script}\n"))]);
        let uri = format!("qemu+ssh://root@host:2222/system?command={program}&keyfile=/key");
        SshOptions {
            login: Login::from(&uri.parse::<RemoteUri>().unwrap()),
            session: Session::User,
            forwards: vec![("198.18.0.21:22".to_owned(), "/run/a".into())],
        }
    }

    #[test]
    fn ssh_is_told_all_that_the_uri_says() {
        let directory: &Utf8Path = &TempDir::new();
        let script = format!("echo \"$@\" >{directory}/arguments; echo Welcome; {RUN}");
        let ssh = Ssh::start(options(directory, &script)).unwrap();
        assert_eq!(ssh.run("asking", "echo a; echo b >&2").unwrap(), "a\nb\n");
        let arguments = fs::read_to_string(directory.join("arguments")).unwrap();
        let end = "-p 2222 -l root -i /key -- host exec /bin/sh -c ";
        assert_contains(&arguments, end);
        let forwards = fs::read_to_string(directory.join("forwards")).unwrap();
        assert!(
            forwards.ends_with("-L /run/a:198.18.0.21:22 -- host\n"),
            "{forwards}"
        );
        assert!(arguments.contains("-o BatchMode=yes"));
        match ssh.run("asking", "echo no; exit 3") {
            Err(RemoteError::Refused { said, .. }) => assert_eq!(said, "no"),
            other => panic!("{other:?}"),
        }
        // A script can neither end the shell nor read its input.
        assert_eq!(ssh.run("asking", "cat").unwrap(), "");
        // Endless output is cut off.
        let endless = ssh.run("asking", "cat /dev/zero");
        assert!(matches!(endless, Err(RemoteError::Endless { .. })));
    }

    /// A jump host may forbid commands.
    #[test]
    fn without_a_shell_ssh_itself_says_that_it_listens() {
        let directory: &Utf8Path = &TempDir::new();
        let script = "for option; do case $option in LocalCommand=*) eval \"${option#*=}\" ;; esac; done; exec sleep 60";
        let ssh = Ssh::start(SshOptions {
            session: Session::None,
            ..options(directory, script)
        });
        ssh.unwrap();
    }

    #[test]
    fn a_failed_login_has_its_cause_and_a_test_command() {
        let directory: &Utf8Path = &TempDir::new();
        let script = "echo banner >&2; echo 'Permission denied (publickey).' >&2; exit 255";
        match Ssh::start(options(directory, script)).map(drop) {
            Err(RemoteError::Login { said, attempt, .. }) => {
                assert_eq!(said, "Permission denied (publickey).");
                assert!(attempt.ends_with("-o BatchMode=yes -p 2222 -l root -i /key host true"));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_shell_that_died_is_opened_again_and_ends_with_its_owner() {
        let directory: &Utf8Path = &TempDir::new();
        let ssh = Ssh::start(options(directory, RUN)).unwrap();
        let first = ssh.run("asking", "echo $PPID; kill $$ && sleep 1");
        assert!(matches!(first, Err(RemoteError::Lost { .. })), "{first:?}");
        let wait = Wait::new(Duration::from_secs(10), Duration::from_millis(50));
        let pid = loop {
            match ssh.run("asking", "echo $$") {
                Ok(pid) => break pid.trim().parse().unwrap(),
                Err(error) => assert!(wait.pause_for_retry_blocking(), "{error}"),
            }
        };
        let process = ProcessId::of(pid).unwrap();
        drop(ssh);
        assert!(!process.is_alive());
    }
}
