//! One server, which regent controls only through the functions of its scripts. Everything here blocks.

use std::fs::Permissions;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::process::ChildStdin;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use camino::Utf8Path;
use regent_model::config::MachineAddress;
use regent_model::event::Events;
use regent_model::name::{LabId, NodeName};
use regent_model::plan::NodeKind;
use regent_model::sha256::Sha256;

use super::{DomainState, ProviderError, Result, container, outage};
use crate::lab::{self, Login, RemoteError, Session, Ssh, SshOptions};
use crate::node::{KeyPair, Transport, quoted};
use crate::os;

/// The script that observes and releases an adopted node.
pub(super) const ADOPTED: &str = concat!(os::script!(), include_str!("adopted.sh"));

/// How long a failed login is remembered before the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// An existing server.
#[derive(derive_more::Debug)]
pub(crate) struct Machine {
    login: Login,
    /// The kind of the server's node.
    pub(super) kind: NodeKind,
    /// The name under which that node claims the server.
    pub(super) owner: String,
    /// Whether the adopted server has turned out to belong to another cluster.
    pub(super) disowned: AtomicBool,
    #[debug(skip)]
    shell: Mutex<Shell>,
}

/// The state of the shell on the server.
enum Shell {
    /// No login has been attempted yet.
    None,
    Open {
        ssh: Ssh,
        /// Reuses the shell's connection: a login costs both ends a sixth of a second, and one `up` would need four per
        /// server.
        shared_login: Box<Login>,
        /// Holds the control socket.
        _directory: tempfile::TempDir,
    },
    /// The time and the message of a failed login.
    Unreached(Instant, String),
}

/// A node's status, as its server reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeStatus {
    /// The lab and node that have claimed the server.
    pub(super) owner: String,
    pub(super) state: DomainState,
    /// An identifier that changes with each boot.
    pub(super) boot: Option<String>,
}

impl Machine {
    pub(crate) fn new(address: &MachineAddress, kind: NodeKind, owner: String) -> Self {
        Self {
            login: Login::from(address),
            kind,
            owner,
            disowned: AtomicBool::new(false),
            shell: Mutex::new(Shell::None),
        }
    }

    /// Calls a function of a script whose first argument names one, and returns its output.
    pub(crate) fn call(&self, script: &str, doing: &'static str, function: &str) -> Result<String> {
        let mut shell = self.shell.lock().unwrap_or_else(PoisonError::into_inner);
        if let Shell::Unreached(since, said) = &*shell
            && since.elapsed() < RETRY_DELAY
        {
            let error = RemoteError::Login {
                host: self.login.host().to_owned(),
                said: said.clone(),
                attempt: self.login.attempt(),
            };
            return Err(error.into());
        }
        if !matches!(*shell, Shell::Open { .. }) {
            match self.log_in() {
                Ok(open) => *shell = open,
                Err(error) => {
                    let said = match &error {
                        ProviderError::Remote(RemoteError::Login { said, .. }) => said.clone(),
                        other => other.to_string(),
                    };
                    *shell = Shell::Unreached(Instant::now(), said);
                    return Err(error);
                }
            }
        }
        match &*shell {
            Shell::Open { ssh, .. } => Ok(ssh.run(doing, &with_arguments(script, function))?),
            Shell::None | Shell::Unreached(..) => Err(ProviderError::Dropped),
        }
    }

    fn log_in(&self) -> Result<Shell> {
        let host = self.login.host();
        let unmade = || ProviderError::io(&host, "creating", "a directory for ssh");
        let mut private = tempfile::Builder::new();
        private.permissions(Permissions::from_mode(0o700));
        let directory = private.tempdir().map_err(unmade())?;
        let path = <&Utf8Path>::try_from(directory.path());
        let path = path.map_err(|error| unmade()(error.into_io_error()))?;
        let (login, shared_login) = self.login.shared(path);
        let order = SshOptions {
            login,
            session: Session::Root,
            forwards: Vec::new(),
        };
        Ok(Shell::Open {
            ssh: Ssh::start(order)?,
            shared_login: Box::new(shared_login),
            _directory: directory,
        })
    }

    /// Like [`call`](Self::call), for a function that may take long. There is no timeout.
    pub(super) fn call_long(
        &self,
        script: &str,
        doing: &'static str,
        function: &[&str],
    ) -> Result<String> {
        self.send(script, doing, function, |_| Ok(()))
    }

    /// Like [`call_long`](Self::call_long), with `input` writing the function's standard input.
    pub(super) fn send(
        &self,
        script: &str,
        doing: &'static str,
        function: &[&str],
        input: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<String> {
        let script = &with_arguments(script, &quoted(function));
        let failed = |message: &str| self.refused(doing, message);
        let login = match &*self.shell.lock().unwrap_or_else(PoisonError::into_inner) {
            Shell::Open { shared_login, .. } => (**shared_login).clone(),
            Shell::None | Shell::Unreached(..) => self.login.clone(),
        };
        let (output, written) = lab::Shell::upload(&login, doing, script, input)?;
        match (output.status, written) {
            (0, Ok(())) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            (0, Err(error)) => Err(failed(&error.to_string())),
            _ => Err(failed(first_error_lines(&output.stderr[..]).trim())),
        }
    }

    /// Calls a function that removes the server's node, and warns of each thing that it says it has left.
    pub(super) fn call_removal(
        &self,
        (script, function): (&str, &str),
        node: &NodeName,
        set_aside: SetAside,
        events: &Events,
    ) -> Result<()> {
        let mode = match set_aside {
            SetAside::Keep => "keep-set-aside",
            SetAside::Remove => "",
        };
        let remarks = self.call_long(script, "removing the node", &[function, mode])?;
        for remark in remarks.lines() {
            events.warn(format!("{node}: {remark}"));
        }
        Ok(())
    }

    fn refused(&self, doing: &'static str, message: &str) -> ProviderError {
        let (host, said) = (self.login.host().to_owned(), message.to_owned());
        RemoteError::Refused { host, doing, said }.into()
    }

    /// Reads the node's status.
    pub(super) fn status(&self) -> Result<NodeStatus> {
        let (script, function) = match self.kind {
            NodeKind::Host => (super::host::SCRIPT, format!("state {}", self.owner)),
            NodeKind::Adopted => (ADOPTED, "state".to_owned()),
            NodeKind::Lab | NodeKind::ServerContainer => (container::SCRIPT, "state".to_owned()),
        };
        let script = format!("{script}\n{}", outage::print_if_killed());
        let output = self.call(&script, "checking the node's state", &function)?;
        let is_killed = self.kind.is_host() && output.lines().any(|line| line == outage::KILLED);
        let output = output.lines().next().unwrap_or_default();
        let mut words = output.split_whitespace();
        let owner = words.next().unwrap_or_default().to_owned();
        let state = match words.next() {
            Some("undefined") => DomainState::Undefined,
            Some("off") => DomainState::Off,
            Some("paused") => DomainState::Paused,
            Some("running") if is_killed => DomainState::Off,
            Some("running") => DomainState::Running,
            _ => return Err(self.refused("checking the node's state", output.trim())),
        };
        let boot = words.next().filter(|_| !is_killed).map(str::to_owned);
        Ok(NodeStatus { owner, state, boot })
    }
}

/// Whether a removal keeps the copies of etcd's data that regent has set aside on the server.
#[derive(Debug, Clone, Copy)]
pub(super) enum SetAside {
    Keep,
    Remove,
}

/// Reads standard error to its end, and returns the first lines. A full disk causes one line for each file of a part.
fn first_error_lines(stderr: impl Read) -> String {
    let mut lines = BufReader::new(stderr).lines().map_while(io::Result::ok);
    let first: Vec<_> = lines.by_ref().take(10).collect();
    lines.for_each(drop);
    first.join("\n")
}

/// The owner that an unclaimed server reports.
pub(super) const NO_OWNER: &str = "nobody";

/// The owner that a server records for a lab's node.
pub(super) fn owner(lab: &LabId, node: &NodeName) -> String {
    format!("{}/{node}", lab.as_str())
}

/// Starts the SSH server for one connection to a host node or an adopted one.
const SERVE: &str = include_str!("serve.sh");

/// The connection to a host node or an adopted one. Its preamble holds the host key and the client key that the SSH
/// server is started with.
pub fn way_to_host(machine: &MachineAddress, host: &KeyPair, client: &KeyPair) -> Transport {
    let [private, public] = [&host.private, &client.public].map(|key| format!("{}\n", key.trim()));
    // Other operators of this cluster have other keys, and get another directory.
    let whose = &Sha256::of(public.as_bytes()).to_string()[..16];
    let arguments = format!("{whose} {} {}", private.len(), public.len());
    let script = with_arguments(SERVE, &arguments);
    Transport {
        preamble: [private, public].concat().into_bytes(),
        foreign_shell: true,
        ..Login::from(machine).transport(&script)
    }
}

/// Returns the script with these quoted arguments.
fn with_arguments(script: &str, arguments: &str) -> String {
    format!("set -- {arguments}\n{script}")
}

#[cfg(test)]
mod login_tests;
#[cfg(test)]
mod tests;
