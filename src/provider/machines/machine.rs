//! One machine, worked on by a script that is its whole interface. Everything here blocks.

use std::fs::Permissions;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{ChildStdin, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use camino::Utf8Path;

use super::{DomainState, ProviderError};
use crate::host::network;
use crate::lab::{Login, Order, RemoteError, Ssh, as_root, root_shell};
use crate::name::LabId;
use crate::node::{KeyPair, quoted};
use crate::sha256::Sha256;
use crate::spec::MachineAddress;

type Result<T> = std::result::Result<T, ProviderError>;

/// What is done there.
pub(super) const SCRIPT: &str = include_str!("node.sh");

/// Who could not be reached is not tried again so soon.
const PAUSE: Duration = Duration::from_secs(10);

/// A machine that exists.
#[derive(Debug)]
pub(in crate::provider) struct Machine {
    login: Login,
    /// Whether somebody else has set it up as the node.
    pub(super) adopted: bool,
    /// Whether the node that it is has turned out to be another cluster's.
    pub(super) disowned: AtomicBool,
    shell: Mutex<Shell>,
}

/// The shell there.
enum Shell {
    /// Nobody has logged in yet.
    None,
    Open {
        ssh: Ssh,
        /// Who goes by its connection: a login costs both ends a sixth of a second, and one `up` would need four for each machine.
        beside: Box<Login>,
        /// Where it complains, and is found by those.
        _directory: tempfile::TempDir,
    },
    /// Since when, and why not.
    Unreached(Instant, String),
}

impl std::fmt::Debug for Shell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shell")
    }
}

/// What there is of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seen {
    /// Whose it is.
    pub(super) owner: String,
    pub(super) state: DomainState,
    /// What tells this boot from the next.
    pub(super) boot: Option<String>,
}

impl Machine {
    pub(in crate::provider) fn new(address: &MachineAddress, adopted: bool) -> Self {
        Self {
            login: Login::from(address),
            adopted,
            disowned: AtomicBool::new(false),
            shell: Mutex::new(Shell::None),
        }
    }

    /// Calls a function of the script; what it said.
    pub(super) fn call(&self, doing: &'static str, function: &str) -> Result<String> {
        let mut shell = self.shell.lock().unwrap_or_else(PoisonError::into_inner);
        if let Shell::Unreached(since, said) = &*shell
            && since.elapsed() < PAUSE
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
            Shell::Open { ssh, .. } => Ok(ssh.run(doing, &format!("set -- {function}\n{SCRIPT}"))?),
            Shell::None | Shell::Unreached(..) => Err(ProviderError::Dropped),
        }
    }

    fn log_in(&self) -> Result<Shell> {
        let host = self.login.host();
        let unmade = || ProviderError::io(&host, "making", "a directory for ssh".into());
        let mut private = tempfile::Builder::new();
        private.permissions(Permissions::from_mode(0o700));
        let directory = private.tempdir().map_err(unmade())?;
        let path = <&Utf8Path>::try_from(directory.path());
        let path = path.map_err(|error| unmade()(error.into_io_error()))?;
        let (login, beside) = self.login.shared(path);
        let order = Order {
            login,
            shell: Some(root_shell("")),
            forwards: Vec::new(),
            log: path.join("log"),
        };
        Ok(Shell::Open {
            ssh: Ssh::start(order)?,
            beside: Box::new(beside),
            _directory: directory,
        })
    }

    /// Calls a function of the script that reads what `input` writes. It takes as long as that.
    pub(super) fn send(
        &self,
        doing: &'static str,
        function: &[&str],
        input: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<()> {
        let call = root_shell(&format!(r#"-c "$script" sh {}"#, quoted(function)));
        let there = format!("script={}; {call}", quoted([SCRIPT]));
        let failed = |said: String| {
            let host = self.login.host().to_owned();
            ProviderError::from(RemoteError::Refused { host, doing, said })
        };
        let mut command = match &*self.shell.lock().unwrap_or_else(PoisonError::into_inner) {
            Shell::Open { beside, .. } => beside.command(&[], &there),
            Shell::None | Shell::Unreached(..) => self.login.command(&[], &there),
        };
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        // In the lab's network its machine may be reached, but no jump host.
        let begun = network::outside(|| command.spawn());
        let mut child = begun.map_err(|error| failed(error.to_string()))?;
        let (stdin, stderr) = (child.stdin.take(), child.stderr.take());
        let (fed, said) = std::thread::scope(|scope| {
            // Meanwhile: who is not heard reads no more.
            let said = scope.spawn(|| stderr.map(complaint).unwrap_or_default());
            let fed = stdin.map_or(Ok(()), input);
            (fed, said.join().unwrap_or_default())
        });
        let ended = child.wait().map_err(|error| failed(error.to_string()))?;
        match (ended.success(), fed) {
            (true, Ok(())) => Ok(()),
            (true, Err(error)) => Err(failed(error.to_string())),
            (false, _) => Err(failed(said.trim().to_owned())),
        }
    }

    /// Looks at what there is of a node.
    pub(super) fn look(&self) -> Result<Seen> {
        let function = if self.adopted { "host" } else { "state" };
        let said = self.call("looking at its node", function)?;
        let mut words = said.split_whitespace();
        let owner = words.next().unwrap_or_default().to_owned();
        let state = match words.next() {
            Some("undefined") => DomainState::Undefined,
            Some("off") => DomainState::Off,
            Some("paused") => DomainState::Paused,
            Some("running") => DomainState::Running,
            _ => {
                return Err(RemoteError::Refused {
                    host: self.login.host().to_owned(),
                    doing: "looking at its node",
                    said: said.trim().to_owned(),
                }
                .into());
            }
        };
        let boot = words.next().map(str::to_owned);
        Ok(Seen { owner, state, boot })
    }
}

/// The first lines of what a machine complains of, which is read to its end: whose disk is full does so for each file of an image.
fn complaint(stderr: impl Read) -> String {
    let mut lines = BufReader::new(stderr).lines().map_while(io::Result::ok);
    let first: Vec<_> = lines.by_ref().take(10).collect();
    lines.for_each(drop);
    first.join("\n")
}

/// What a machine says of its owner that has nothing of regent's.
pub(super) const NOBODY: &str = "nobody";

/// The owner that a node's machine has on record.
pub(super) fn owner(lab: &LabId, node: &crate::name::NodeName) -> String {
    format!("{}/{node}", lab.as_str())
}

/// The words of a command whose standard input and output are an SSH server's in the node on a machine.
pub(crate) fn way_in(machine: &MachineAddress) -> Vec<String> {
    let there = as_root("sh /var/lib/regent-node/node/node.sh enter");
    Login::from(machine).words(&[], &there)
}

/// What begins an SSH server for one connection on a machine, with keys that are told it first, which are gone with the next boot.
const SERVE: &str = r#"umask 077
keys=/run/regent/ssh-$1
mkdir -p $keys /run/sshd
new=$(mktemp -d $keys/XXXXXX)
head -c "$2" >$new/host
head -c "$3" >$new/authorized
mv -f $new/host $new/authorized $keys
rmdir $new
exec /usr/sbin/sshd -i -f /dev/null -h $keys/host -o AuthorizedKeysFile=$keys/authorized -o StrictModes=no -o PermitRootLogin=yes \
    -o UsePAM=yes -o UseDNS=no -o PidFile=none"#;

/// The same of a machine that somebody else has set up as the node, and what that command is told before the connection begins: the key by
/// which it is known, and whom it lets in.
pub(crate) fn way_to_host(
    machine: &MachineAddress,
    host: &KeyPair,
    client: &KeyPair,
) -> (Vec<String>, Vec<u8>) {
    let [private, public] = [&host.private, &client.public].map(|key| format!("{}\n", key.trim()));
    // Whoever else works on this cluster has other keys.
    let whose = &Sha256::of(public.as_bytes()).to_string()[..16];
    let (private_length, public_length) = (private.len().to_string(), public.len().to_string());
    let words = [
        "sh",
        "-c",
        SERVE,
        "sh",
        whose,
        &private_length,
        &public_length,
    ];
    let words = Login::from(machine).words(&[], &as_root(&quoted(words)));
    (words, [private, public].concat().into_bytes())
}

#[cfg(test)]
mod tests;
