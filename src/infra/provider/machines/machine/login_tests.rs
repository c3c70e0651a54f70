//! Every path to a server, through OpenSSH's real client and server, with the shells, profiles and `ssh_config` that people have.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::process::Command;

use camino::Utf8PathBuf;
use regent_model::config::Destination;
use regent_model::event::chain;
use regent_model::program;
use regent_testing::{assert_contains, assert_lacks};

use super::*;
use crate::lab::test_server::TestServer;
use crate::node::{Node, NodeFile};
use crate::server_checks;

/// A script whose first argument names any program.
const CALL: &str = r#"set -eu; "$@""#;

/// Many lines, escape codes, a NUL, a line that looks like an SSH server's, and no final newline, on both streams.
const NOISE: &str = r"seq 1500
printf 'SSH-2.0-fake\n\033[1;32mWelcome\033[0m\r\000\377 no newline'
printf 'warning: no newline' >&2
";

/// A server, and the account that regent logs in to.
struct Setup {
    server: TestServer,
    to: Destination,
    keys: [KeyPair; 2],
}

impl Setup {
    fn new(shell: &str, to: &str) -> Option<Self> {
        Some(Self {
            server: TestServer::start(shell)?,
            to: to.parse().unwrap(),
            keys: ["host", "client"].map(|name| KeyPair::generate(name).unwrap()),
        })
    }

    /// Makes the profile of every shell print [`NOISE`] at its start and at its exit, and change the environment.
    fn noisy(self) -> Self {
        self.server.write("noise", NOISE);
        let noise = format!("/bin/sh {}", self.server.path("noise"));
        let posix = format!("{noise}; trap '{noise}' EXIT; umask 077; export PATH=/nowhere\n");
        let fish = format!("{noise}; function bye --on-event fish_exit; {noise}; end; umask 077\n");
        self.server.write(".bashrc", &posix);
        self.server.write(".zshenv", &posix);
        self.server.write(".config/fish/config.fish", &fish);
        self.server
            .write(".tcshrc", &format!("{noise}\numask 077\nset verbose\n"));
        self.server.write(".ssh/rc", "echo from sshrc\n");
        self
    }

    fn config(&self) -> Utf8PathBuf {
        self.server.path("ssh_config")
    }

    fn login(&self) -> Login {
        Login::to(&self.to, Some(&self.config()))
    }

    fn machine(&self) -> Machine {
        Machine {
            login: self.login(),
            ..Machine::new(
                &"127.0.0.1".parse().unwrap(),
                NodeKind::Adopted,
                String::new(),
            )
        }
    }

    fn transport(&self) -> Transport {
        let mut machine: MachineAddress = "127.0.0.1".parse().unwrap();
        machine.login = self.to.clone();
        let mut transport = way_to_host(&machine, &self.keys[0], &self.keys[1]);
        let ssh = transport
            .words
            .iter()
            .position(|word| word == "ssh")
            .unwrap();
        let config = ["-F".to_owned(), self.config().into_string()];
        transport.words.splice(ssh + 1..ssh + 1, config);
        transport
    }

    fn node(&self) -> Node {
        let ([host, client], name) = (&self.keys, "server".parse().unwrap());
        Node::through(self.transport(), &name, Ipv4Addr::LOCALHOST, client, host).unwrap()
    }

    /// Runs a script as `adopt` and the preflight do.
    async fn script(&self, script: &str) -> Result<String, String> {
        let result = server_checks::run(&self.to, Some(&self.config()), script).await;
        result.map_err(|error| error.to_string())
    }

    /// Runs a command as `regent ssh` does, for a user whose own shell is `shell`.
    fn interactive(&self, shell: &str, command: &str) -> std::process::Output {
        let ([host, client], transport) = (&self.keys, self.transport());
        let [preamble, key, known] =
            ["preamble", "inner", "inner_hosts"].map(|name| self.server.path(name));
        fs::write(&preamble, &transport.preamble).unwrap();
        regent_model::file::write_whole(&key, client.private.as_bytes(), 0o600).unwrap();
        fs::write(&known, format!("inner {}\n", host.public)).unwrap();
        let proxy = transport.proxy_command(Some(&preamble)).replace('%', "%%");
        let mut ssh = Command::new("timeout");
        ssh.args([
            "60",
            "ssh",
            "-F",
            "none",
            "-oBatchMode=yes",
            "-oIdentityAgent=none",
            "-i",
            key.as_str(),
        ])
        .arg(format!("-oUserKnownHostsFile={known}"))
        .arg(format!("-oProxyCommand={proxy}"))
        .args(["root@inner", command])
        .env("HOME", self.server.path("local"))
        .env("SHELL", program::find(shell).unwrap());
        let output = ssh.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        // A profile that echoes commands shows the marker too, but not as a line of its own.
        let marker = transport.frame.start_line();
        assert!(stderr.lines().all(|line| line != marker), "{stderr}");
        output
    }

    async fn scripts_work(&self) {
        let script = "printf '%s\\n' \"it's $(id -u)!\"\numask; printf 'a\\\\b'";
        assert_eq!(self.script(script).await.unwrap(), "it's 0!\n0022\na\\b");
        let failed = self.script("echo why >&2; exit 3").await.unwrap_err();
        assert_eq!(failed, format!("{}: why", self.to));
    }

    /// The first upload logs in by itself; the second shares the shell's connection.
    fn calls_and_uploads_work(&self) {
        let (machine, path) = (self.machine(), self.server.path("it's uploaded"));
        for size in [1000, 300_000] {
            let data: Vec<_> = (0..=255).cycle().take(size).collect();
            let write = |mut stdin: ChildStdin| stdin.write_all(&data);
            machine
                .send(CALL, "uploading", &["dd", &format!("of={path}")], write)
                .unwrap();
            assert!(fs::read(&path).unwrap() == data);
            assert_eq!(machine.call(CALL, "asking", "id -u").unwrap(), "0\n");
        }
        let failing = ["eval", "echo disk full >&2; exit 1"];
        let failed = machine
            .send(CALL, "uploading", &failing, |_| Ok(()))
            .unwrap_err();
        assert_eq!(failed.to_string(), "uploading on server: disk full");
    }

    async fn node_commands_work(&self) {
        let node = self.node();
        let script = node.script("printf out; printf err >&2; exit 7");
        let output = script.output().await.unwrap();
        assert_eq!(
            (output.status, &*output.stdout, &*output.stderr),
            (7, &b"out"[..], &b"err"[..])
        );
        let odd = "it's \\ \\' !! $HOME `id` \"\n* ä";
        assert_eq!(
            node.command(["printf", "%s", odd]).run().await.unwrap(),
            odd
        );
        let files = [NodeFile {
            path: self.server.path("pushed"),
            mode: 0o600,
            content: (0..=255).cycle().take(300_000).collect(),
        }];
        node.push(&files).await.unwrap();
        assert!(node.read(files[0].path.as_str()).await.unwrap() == files[0].content);
    }

    /// Uses the server as a jump host to a listener on loopback.
    fn tunnels_work(&self) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let SocketAddr::V4(address) = listener.local_addr().unwrap() else {
            unreachable!()
        };
        std::thread::spawn(move || listener.accept().unwrap().0.write_all(b"hello"));
        let heard = lab::heard(self.login(), &[address], Duration::from_secs(20));
        assert!(heard.unwrap().contains(&address));
    }

    async fn everything_works(&self) {
        self.scripts_work().await;
        self.calls_and_uploads_work();
        self.node_commands_work().await;
        self.tunnels_work();
    }
}

async fn shell_works(shell: &str, to: &str) {
    let Some(setup) = Setup::new(shell, to).map(Setup::noisy) else {
        return;
    };
    setup.everything_works().await;
    let output = setup.interactive(shell, "echo; echo inside");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        stdout.contains("\ninside\n"),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[tokio::test]
async fn bash_works_with_a_noisy_profile() {
    shell_works("bash", "server").await;
}

/// FISH.
#[tokio::test]
async fn fish_works() {
    shell_works("fish", "server").await;
}

#[tokio::test]
async fn zsh_works_through_sudo() {
    shell_works("zsh", "admin@server").await;
}

#[tokio::test]
async fn tcsh_works_through_sudo() {
    shell_works("tcsh", "admin@server").await;
}

#[tokio::test]
async fn root_needs_no_shell_behind_sudo() {
    let Some(setup) = Setup::new("bash", "admin@server") else {
        return;
    };
    let passwd = fs::read_to_string(setup.server.path("passwd")).unwrap();
    let bash = program::find("bash").unwrap();
    // Root is the first account.
    let passwd = passwd.replacen(bash.as_str(), "/usr/sbin/nologin", 1);
    setup.server.write("passwd", &passwd);
    setup.node_commands_work().await;
    assert_eq!(
        setup.node().read("/etc/passwd").await.unwrap(),
        passwd.as_bytes()
    );
}

/// Session recorders wrap every command like this.
#[tokio::test]
async fn a_forced_command_may_print_before_and_after() {
    let Some(setup) = Setup::new("dash", "server") else {
        return;
    };
    setup.server.write("noise", NOISE);
    let noise = format!("sh {}", setup.server.path("noise"));
    let wrapper =
        format!(r#"ForceCommand {noise}; sh -c "$SSH_ORIGINAL_COMMAND"; {noise}; exit 1"#);
    setup.server.configure_server(&wrapper);
    setup.everything_works().await;
}

#[tokio::test]
async fn a_profile_may_leave_a_job_running_and_discard_errors() {
    let Some(setup) = Setup::new("bash", "server") else {
        return;
    };
    // The job holds the session open until the test's directory is removed.
    let job = "while [ -e ~/.bashrc ]; do sleep 0.2; done &\n";
    setup.server.write(".bashrc", job);
    setup.node_commands_work().await;
    setup.server.write(".bashrc", "exec 2>/dev/null\n");
    assert_eq!(setup.node().script("echo a").run().await.unwrap(), "a\n");
    let failed = setup.script("exit 3").await.unwrap_err();
    assert_eq!(failed, "server: a script exited with status 3");
}

#[tokio::test]
async fn options_for_interactive_sessions_do_not_apply() {
    let Some(setup) = Setup::new("dash", "server") else {
        return;
    };
    // The user's own session holds this port and this socket.
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let (taken, home) = (port.local_addr().unwrap(), setup.server.path(""));
    let socket = UnixListener::bind(home.join("forwarded")).unwrap();
    let options = format!(
        "RequestTTY force\nRemoteCommand tmux attach\nSessionType none\nForkAfterAuthentication yes\nStdinNull yes\n\
         ControlMaster auto\nControlPath {home}master\nControlPersist 5\nLogLevel DEBUG3\nVisualHostKey yes\nEscapeChar a\n\
         PermitLocalCommand yes\nLocalCommand touch {home}local-command\nExitOnForwardFailure yes\n\
         LocalForward {taken} {taken}\nRemoteForward {taken} {taken}\nDynamicForward {taken}\nLocalForward {home}forwarded {taken}\n"
    );
    setup.server.write("included", &options);
    setup.server.configure_client(&format!(
        "IgnoreUnknown UseKeychain\nUseKeychain yes\nMatch originalhost server exec \"echo matched\"\nInclude {home}included"
    ));
    setup.everything_works().await;
    assert!(!home.join("master").exists() && !home.join("local-command").exists());
    socket.set_nonblocking(true).unwrap();
    std::os::unix::net::UnixStream::connect(home.join("forwarded")).unwrap();
    socket.accept().unwrap();
}

#[tokio::test]
async fn jump_hosts_of_ssh_config_work() {
    let Some(setup) = Setup::new("bash", "server").map(Setup::noisy) else {
        return;
    };
    let gate = "Host gate\nRequestTTY force\nRemoteCommand tmux attach\nVisualHostKey yes";
    let command = format!("ProxyCommand ssh -F {} -W %h:%p gate", setup.config());
    for proxy in ["ProxyJump gate", &command] {
        setup
            .server
            .configure_client(&format!("Host server\n{proxy}\n{gate}"));
        setup.everything_works().await;
    }
}

/// `ssh` runs each `ProxyCommand` with the user's own shell, and each further jump host adds a level of quotes.
#[test]
fn jump_hosts_of_the_file_work_from_any_local_shell() {
    let Some(mut setup) = Setup::new("dash", "server") else {
        return;
    };
    setup.to.ssh.jump = Some("one,two,three".parse().unwrap());
    let config = setup.server.path("it's a config!");
    fs::copy(setup.config(), &config).unwrap();
    let transport = Login::to(&setup.to, Some(&config)).transport("echo inside");
    for shell in ["sh", "fish", "tcsh"].into_iter().filter_map(program::find) {
        let mut ssh = Command::new(&transport.words[0]);
        ssh.args(&transport.words[1..])
            .env("HOME", setup.server.path("local"));
        let output = ssh.env("SHELL", &shell).output().unwrap();
        assert!(
            output.stdout.ends_with(b"\ninside\n"),
            "{shell}: {output:?}"
        );
    }
}

#[tokio::test]
async fn a_failed_login_reports_its_cause_and_no_noise() {
    let Some(setup) = Setup::new("bash", "guest@server").map(Setup::noisy) else {
        return;
    };
    let cause = r#"sudo: a password is required; log in there, and run `echo "$USER ALL=(ALL) NOPASSWD: ALL" | sudo tee /etc/sudoers.d/regent`"#;
    assert_eq!(
        setup.script("true").await.unwrap_err(),
        format!("guest@server: {cause}")
    );
    let upload = setup
        .machine()
        .send(CALL, "uploading", &["true"], |_| Ok(()));
    assert_eq!(
        chain(&upload.unwrap_err()),
        format!("cannot log in to server by SSH: {cause}")
    );
    let command = chain(&setup.node().script("true").run().await.unwrap_err());
    assert_contains(&command, cause);
    assert_lacks(&command, "newline");
    assert_eq!(setup.interactive("sh", "true").status.code(), Some(255));

    setup
        .server
        .write(".bashrc", "echo Please log in as ubuntu.; exit 0\n");
    assert_eq!(
        setup.script("true").await.unwrap_err(),
        "guest@server: Please log in as ubuntu."
    );
}

#[tokio::test]
async fn root_s_own_kubeconfig_is_ignored() {
    let Some(setup) = Setup::new("bash", "server") else {
        return;
    };
    setup
        .server
        .write(".bashrc", "export KUBECONFIG=~/other KUBERC=~/kuberc\n");
    // The files that kubeadm and kubectl read.
    let files = r#"echo "${KUBECONFIG:-$HOME/.kube/config} ${KUBERC:-$HOME/.kube/kuberc}""#;
    let expected = "/etc/kubernetes/admin.conf off\n";
    assert_eq!(setup.node().script(files).run().await.unwrap(), expected);
    assert_eq!(setup.script(files).await.unwrap(), expected);
    let (machine, call) = (setup.machine(), quoted(["eval", files]));
    assert_eq!(machine.call(CALL, "asking", &call).unwrap(), expected);
    let failing = format!("{files} >&2; exit 1");
    let upload = machine.send(CALL, "uploading", &["eval", &failing], |_| Ok(()));
    assert!(upload.unwrap_err().to_string().ends_with(expected.trim()));
}
