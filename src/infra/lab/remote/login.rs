//! Builds `ssh` command lines: the destination, the options and the jump hosts.

use std::io;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Destination, MachineAddress, RemoteUri};

use super::RemoteError;
use crate::host::network;
use crate::node::script::{Frame, WRONG_SERVER, for_login_shell, reason};
use crate::node::{CLEAN_ENV, Transport, quoted};

/// The options that override the user's configuration. `ssh` asks no questions, shares no connection of the user's, notices a silent host
/// after 15 s, and sets up nothing that is meant for the user's own sessions. The configuration decides all else, including host keys.
const OPTIONS: [&str; 13] = [
    "BatchMode=yes",
    // Prefer this cipher: it sends images in two thirds of the time (1 GB in 4.3 s instead of 6.0 s).
    "Ciphers=^aes128-gcm@openssh.com",
    // The user's forwards would take ports and sockets from the user's own sessions, or fail because those have them.
    "ClearAllForwardings=yes",
    "ConnectTimeout=10",
    "ControlMaster=no",
    "ControlPath=none",
    "ControlPersist=no",
    "LogLevel=ERROR",
    "PermitLocalCommand=no",
    "RemoteCommand=none",
    "ServerAliveCountMax=3",
    "ServerAliveInterval=5",
    // A socket left by an earlier `ssh` of this process would block the next.
    "StreamLocalBindUnlink=yes",
];

/// The same for the options that OpenSSH 8.7 added.
const NEWER_OPTIONS: [&str; 3] = [
    "ForkAfterAuthentication=no",
    "SessionType=default",
    "StdinNull=no",
];

/// Whether this machine's `ssh` knows [`NEWER_OPTIONS`]. An older one rejects them, and `IgnoreUnknown` would replace the user's own list.
static HAS_NEWER_OPTIONS: LazyLock<bool> = LazyLock::new(|| {
    let probe = Command::new("ssh")
        .args(["-o", "StdinNull=no", "-V"])
        .output();
    probe.is_ok_and(|probe| probe.status.success())
});

/// A socket's path has 107 bytes at most, and `ssh` adds 17 while it makes one.
const SOCKET: usize = 90;

/// An SSH destination with its options.
#[derive(Debug, Clone)]
pub(crate) struct Login {
    /// The program that stands in for `ssh`.
    program: String,
    /// Options for the user, port, key and jump host. Empty if the user's configuration sets them.
    options: Vec<String>,
    /// Options for connection sharing, which take precedence over [`OPTIONS`].
    sharing: Vec<String>,
    host: String,
    /// An address that the host must have, or it is the wrong host.
    has: Option<Ipv4Addr>,
    /// The last of the jump hosts that its options name.
    jump: Option<Box<Self>>,
    /// For a jump host, which may forbid commands: the test command that goes through it to a server.
    server_attempt: Option<String>,
}

impl From<&RemoteUri> for Login {
    fn from(uri: &RemoteUri) -> Self {
        let program = uri.command().map_or("ssh", |command| command.as_str());
        Self::by(program, Vec::new(), uri.host())
            .with("-p", uri.port())
            .with("-l", uri.user())
            .with("-i", uri.keyfile())
    }
}

impl From<&MachineAddress> for Login {
    fn from(machine: &MachineAddress) -> Self {
        Self {
            has: Some(machine.address),
            ..Self::to(&machine.login, None)
        }
    }
}

impl Login {
    fn by(program: &str, options: Vec<String>, host: &str) -> Self {
        Self {
            program: program.to_owned(),
            options,
            sharing: Vec::new(),
            host: host.to_owned(),
            has: None,
            jump: None,
            server_attempt: None,
        }
    }

    /// Adds an option if it has a value.
    fn with(mut self, letter: &str, value: Option<impl ToString>) -> Self {
        let option = value.map(|value| [letter.to_owned(), value.to_string()]);
        self.options.extend(option.into_iter().flatten());
        self
    }

    /// The login to a destination. `config` replaces the user's `~/.ssh/config`.
    pub(crate) fn to(to: &Destination, config: Option<&Utf8Path>) -> Self {
        let key = to.ssh.key.as_ref();
        let after = |jump: Option<Self>, next: &Destination| {
            let login = Self::by("ssh", Vec::new(), &next.host)
                .with("-F", config)
                .with("-p", next.ssh.port)
                .with("-l", next.ssh.user.as_ref())
                .with("-i", key)
                // An agent with many keys would exhaust the server's `MaxAuthTries`.
                .with("-o", key.map(|_| "IdentitiesOnly=yes"))
                .with("-o", jump.as_ref().map(Self::as_proxy));
            let jump = jump.map(Box::new);
            Self { jump, ..login }
        };
        let hosts = to.ssh.jump.as_ref().map(|jump| &jump.0);
        let last = hosts.into_iter().flatten();
        let last = last.fold(None, |jump, next| Some(after(jump, next)));
        after(last, to).with(
            "-o",
            hosts
                .filter(|hosts| hosts.is_empty())
                .map(|_| "ProxyJump=none"),
        )
    }

    /// The option that routes another `ssh` through this host. `-J` would not pass the key on, and might prompt.
    fn as_proxy(&self) -> String {
        let options: Vec<_> = self
            .options
            .iter()
            .map(|word| quote_for_any_shell(word))
            .collect();
        let options = options.join(" ").replace('%', "%%");
        format!(
            "ProxyCommand=ssh -o BatchMode=yes -o LogLevel=ERROR -o PermitLocalCommand=no {options} -W \"[%h]:%p\" {}",
            self.host
        )
    }

    /// The last jump host before this host, from its options or else from its [configuration](Self::configuration).
    pub(super) fn jump(&self, configuration: &str) -> Option<Self> {
        let explicit = self.jump.as_deref().cloned();
        Some(Self {
            server_attempt: Some(self.attempt()),
            ..explicit.or_else(|| Self::of_jump(configuration))?
        })
    }

    /// The host, as `ssh` takes it.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Returns a master login and a client login that share a connection through a socket in the private `directory`. A
    /// client logs in by itself if the master is gone or the host allows no more sessions.
    pub(crate) fn shared(&self, directory: &Utf8Path) -> (Self, Self) {
        let socket = directory.join("socket");
        // `ssh` interprets spaces, quotes, `%` and `$` in the path.
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
        if socket.as_str().len() > SOCKET || !socket.as_str().chars().all(is_plain) {
            return (self.clone(), self.clone());
        }
        let with = |master: &str| Self {
            sharing: vec![
                format!("ControlMaster={master}"),
                format!("ControlPath={socket}"),
            ],
            ..self.clone()
        };
        // With `yes`, the socket of a killed master would block the next.
        (with("auto"), with("no"))
    }

    /// Returns the `ssh` command line up to the host. Of two values for an option `ssh` takes the first, so `overrides` win.
    fn ssh(&self, overrides: &[&str]) -> Vec<String> {
        // Make `ssh` die with regent, even on SIGKILL. Otherwise it would keep waiting for connections.
        let killed = ["setpriv", "--pdeathsig", "KILL", "--"];
        let program = [&*self.program, "-T", "-a", "-x", "-e", "none"];
        let newer = NEWER_OPTIONS.into_iter().filter(|_| *HAS_NEWER_OPTIONS);
        let options = self
            .sharing
            .iter()
            .map(String::as_str)
            .chain(OPTIONS)
            .chain(newer);
        let options = options.flat_map(|option| ["-o", option]);
        let words = killed
            .into_iter()
            .chain(program)
            .chain(overrides.iter().copied())
            .chain(options);
        let words = words.chain(self.options.iter().map(String::as_str));
        words.chain(["--", &self.host]).map(str::to_owned).collect()
    }

    /// Returns the command line that logs in and runs a POSIX script, whatever the account's login shell is.
    fn command_line(&self, script: &str) -> Vec<String> {
        let mut words = self.ssh(&[]);
        // The empty line separates an error of `sudo` from a profile's unfinished line.
        words.push(for_login_shell(&format!(
            "echo >&2; {}",
            self.guard_by_address(script)
        )));
        words
    }

    /// [`Self::command_line`] as a command.
    pub(super) fn command(&self, script: &str) -> Command {
        command(&self.command_line(script))
    }

    /// Returns the command that logs in, runs nothing there, and prints the line `ready` itself.
    pub(super) fn command_without_session(&self, ready: &str) -> Command {
        let print = format!("LocalCommand=echo; echo {ready}");
        command(&self.ssh(&["-N", "-o", "PermitLocalCommand=yes", "-o", &print]))
    }

    /// Returns the connection to an SSH server that `script` starts as root on its standard input and output.
    pub(crate) fn transport(&self, script: &str) -> Transport {
        let frame = Frame::new();
        Transport {
            words: self.command_line(&as_root(&frame.open(script))),
            frame,
            preamble: Vec::new(),
            foreign_shell: false,
        }
    }

    /// Makes the running `ssh` of a [shared](Self::shared) login forward local sockets to these addresses or sockets.
    ///
    /// The request goes through the control socket, because `ClearAllForwardings` also clears the forwards of the command line.
    pub(super) fn forward(&self, forwards: &[(String, Utf8PathBuf)]) -> Result<(), RemoteError> {
        let mut command = Command::new("timeout");
        command.args(["10", &self.program, "-F", "/dev/null", "-O", "forward"]);
        for option in &self.sharing {
            command.args(["-o", option]);
        }
        for (to, socket) in forwards {
            command.arg("-L").arg(format!("{socket}:{to}"));
        }
        let output = command.args(["--", &self.host]).process_group(0).output();
        let output = output.map_err(RemoteError::relay("asking ssh to forward connections"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(RemoteError::Refused {
            host: self.host.clone(),
            doing: "forwarding connections",
            said: reason(&output.stderr).unwrap_or_else(|| output.status.to_string()),
        })
    }

    /// Guards a command so that it fails on a server without the expected address. Otherwise a mistyped or reassigned
    /// host name would make a node seem gone, and regent would change the wrong server.
    pub(crate) fn guard_by_address(&self, command: &str) -> String {
        let Some(address) = self.has else {
            return command.to_owned();
        };
        let ends = format!("echo {WRONG_SERVER}: no interface has {address} >&2; exit 255");
        format!(r#"[ -n "$(ip -o address show to {address}/32)" ] || {{ {ends}; }}; {command}"#)
    }

    /// Starts `ssh -G`, which prints the effective configuration.
    pub(super) fn configuration(&self) -> io::Result<Child> {
        // `Match exec` runs arbitrary commands, hence the timeout.
        let mut command = Command::new("timeout");
        command
            .args(["--foreground", "10", &self.program, "-G"])
            .args(&self.options)
            .args(["--", &self.host])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        // The configuration may test the network, so leave the lab's namespace.
        network::outside(|| command.spawn())
    }

    /// Parses the last jump host from the output of `ssh -G`. A `ProxyCommand` counts only if it is `ssh -W`; other
    /// commands lead to a single port.
    fn of_jump(configuration: &str) -> Option<Self> {
        let value = |key: &str| {
            let mut lines = configuration.lines();
            lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))
        };
        if let Some(jumps) = value("proxyjump") {
            let (before, last) = match jumps.rsplit_once(',') {
                Some((before, last)) => (Some(before), last),
                None => (None, jumps),
            };
            let last = Self::by("ssh", Vec::new(), &format!("ssh://{last}"));
            return Some(last.with("-J", before));
        }
        let mut words: Vec<_> = value("proxycommand")?.split_whitespace().collect();
        words.retain(|word| *word != "exec" && !word.starts_with("2>"));
        let at = words.iter().position(|word| *word == "-W")?;
        let handed_on: Vec<_> = words.drain(at..words.len().min(at + 2)).collect();
        let all = ["%h:%p", "[%h]:%p", "'[%h]:%p'", "\"[%h]:%p\""];
        // Do not guess how a shell would expand the other words.
        let is_plain = |word: &&str| !word.contains(['%', '\'', '"', '$', '`', '\\']);
        let is_ssh = matches!(&*handed_on, [_, to] if all.contains(to))
            && words.first()?.rsplit('/').next() == Some("ssh")
            && words.iter().all(is_plain);
        let mut words: Vec<_> = words.into_iter().map(str::to_owned).collect();
        // The host comes before all options or after them.
        let place = match words.get(1)?.starts_with('-') {
            true => words.len() - 1,
            false => 1,
        };
        let (host, program) = (words.remove(place), words.remove(0));
        is_ssh.then(|| Self::by(&program, words, &host))
    }

    /// A command that must succeed without a prompt when the user runs it.
    pub(crate) fn attempt(&self) -> String {
        if let Some(server_attempt) = &self.server_attempt {
            return server_attempt.clone();
        }
        let mut words = vec![self.program.clone(), "-o".into(), "BatchMode=yes".into()];
        words.extend(self.options.clone());
        words.extend([self.host.clone(), "true".to_owned()]);
        quoted(words)
    }
}

fn command(words: &[String]) -> Command {
    let mut words = words.iter();
    let mut command = Command::new(words.next().map_or("", String::as_str));
    // Ctrl-C is for regent, which may have to clean up on the host before it exits.
    command.args(words).process_group(0);
    command
}

/// Quotes a word without line breaks for a `ProxyCommand`, which `ssh` runs with the user's own shell. fish and csh treat `\` and `!`
/// specially even inside single quotes.
fn quote_for_any_shell(word: &str) -> String {
    if !word.contains(['\'', '\\', '!']) {
        return quoted([word]);
    }
    let escape = |c: char| match c {
        '\'' | '\\' | '!' => format!("'\\{c}'"),
        other => other.to_string(),
    };
    let escaped: String = word.chars().map(escape).collect();
    format!("'{escaped}'")
}

/// Returns a script that runs `script` as root, through `sudo` unless root has logged in. Of the login's variables it keeps `SSH_CONNECTION`,
/// which `sudo` drops.
pub(super) fn as_root(script: &str) -> String {
    let clean = format!(r#"umask 022; exec {CLEAN_ENV} SSH_CONNECTION="$0" sh -c "$1""#);
    format!(
        r#"set -- sh -c {} "$SSH_CONNECTION" {}; [ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@""#,
        quoted([clean]),
        quoted([script])
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `ssh -G` prints it.
    #[test]
    fn a_jump_host_is_known_by_the_user_s_configuration() {
        let route = |line: &str| {
            let configuration = format!("user root\nhostname 192.0.2.11\nport 22\n{line}\n");
            let jump = Login::of_jump(&configuration)?;
            Some(jump.attempt())
        };
        let ssh = |rest: &str| Some(format!("ssh -o BatchMode=yes {rest} true"));
        for (line, rest) in [
            ("proxyjump bastion", "ssh://bastion"),
            ("proxyjump [10.0.0.1]", "'ssh://[10.0.0.1]'"),
            (
                "proxyjump a,b,ops@bastion:2222",
                "-J a,b ssh://ops@bastion:2222",
            ),
            ("proxycommand ssh -W %h:%p bastion", "bastion"),
            ("proxycommand ssh bastion -W %h:%p", "bastion"),
            (
                "proxycommand ssh ops@bastion -p 2222 -W %h:%p 2>/dev/null",
                "-p 2222 ops@bastion",
            ),
            (
                "proxycommand exec ssh -q -i ~/.ssh/jump -W '[%h]:%p' ops@bastion",
                "-q -i '~/.ssh/jump' ops@bastion",
            ),
        ] {
            assert_eq!(route(line), ssh(rest), "{line}");
        }
        for line in [
            "proxyusefdpass no",
            "proxycommand nc -X 5 -x 127.0.0.1:1080 %h %p",
            "proxycommand ssh bastion nc %h %p",
            "proxycommand ssh -W",
            "proxycommand ssh -W %h:%p",
            "proxycommand ssh -W %h:%p %r@bastion",
            "proxycommand corkscrew -W %h:%p bastion",
        ] {
            assert_eq!(route(line), None, "{line}");
        }
    }

    #[test]
    fn nothing_is_run_on_a_host_that_lacks_the_machine_s_address() {
        for (address, runs) in [("127.0.0.1", true), ("198.51.100.77", false)] {
            // The user's configuration may lead elsewhere, whatever the file says.
            let machine: MachineAddress = address.parse().unwrap();
            let mut words = Login::from(&machine).command_line("echo ran");
            let there = Command::new("sh").arg("-c").args(words.pop()).output();
            assert_eq!(there.unwrap().stdout == b"ran\n", runs, "{address}");
        }
    }

    /// Of two values for one option `ssh` takes the first.
    #[test]
    fn a_connection_is_shared_where_ssh_can_be_told_so() {
        let login = Login::from(&"192.0.2.11".parse::<MachineAddress>().unwrap());
        let first = |login: &Login| {
            let words = login.command_line("true");
            ["ControlMaster=", "ControlPath="].map(|option| {
                let mut values = words.iter().filter_map(|word| word.strip_prefix(option));
                values.next().unwrap().to_owned()
            })
        };
        let (master, others) = login.shared("/tmp/a".into());
        assert_eq!(first(&master), ["auto", "/tmp/a/socket"]);
        assert_eq!(first(&others), ["no", "/tmp/a/socket"]);
        for directory in ["/my files", "/100%d", &"/long".repeat(20)] {
            let (master, others) = login.shared(directory.into());
            assert_eq!([first(&master), first(&others)], [["no", "none"]; 2]);
        }
    }

    /// A jump host's account may forbid commands, so `ssh bastion true` can fail on a working setup.
    #[test]
    fn a_jump_host_is_tested_by_connecting_through_it() {
        let server: MachineAddress = "root@192.0.2.11".parse().unwrap();
        let jump = Login::from(&server)
            .jump("proxyjump ops@bastion\n")
            .unwrap();
        assert_eq!(jump.host(), "ssh://ops@bastion");
        assert_eq!(
            jump.attempt(),
            "ssh -o BatchMode=yes -l root 192.0.2.11 true"
        );
    }
}
