//! OpenSSH's server on loopback, for tests, with accounts whose login shell and profile the test chooses.
//!
//! Each connection gets a mount namespace with its own `/etc/passwd`, `/etc/sudoers` and `/run`, so this machine's accounts stay untouched.

use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::program;
use regent_testing::{TempDir, skipped, write_file};

use crate::node::KeyPair;

/// A server with the accounts `root`, `admin` (has `sudo`) and `guest` (has not). They share a shell and a home directory.
pub(crate) struct TestServer {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    directory: TempDir,
}

impl TestServer {
    /// Starts a server. Skips the test, and returns `None`, if this machine lacks something.
    pub(crate) fn start(shell: &str) -> Option<Self> {
        if skipped::without_root() {
            return None;
        }
        let needed = ["ssh", "sshd", "sudo", shell];
        if let Some(missing) = needed.iter().find(|name| program::find(name).is_none()) {
            skipped::because(&format!("needs {missing}"));
            return None;
        }
        let directory = TempDir::new();
        fs::set_permissions(&*directory, Permissions::from_mode(0o755)).unwrap();
        let path = directory.to_path_buf();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let server = Self {
            address: listener.local_addr().unwrap(),
            stop: Arc::clone(&stop),
            thread: Some(std::thread::spawn(move || serve(&listener, &path, &stop))),
            directory,
        };
        server.install(&program::find(shell)?);
        Some(server)
    }

    fn install(&self, shell: &Utf8Path) {
        let home = self.path("");
        let accounts = [("root", 0), ("admin", 61001), ("guest", 61002)];
        let accounts = accounts.map(|(name, id)| format!("{name}:*:{id}:{id}::{home}:{shell}\n"));
        let privsep = "sshd:*:61000:61000::/run/sshd:/bin/false\n";
        self.write("passwd", &(accounts.concat() + privsep));
        self.write("sudoers", "admin ALL=(ALL) NOPASSWD: ALL\n");
        let [host, client] = ["host", "client"].map(|name| KeyPair::generate(name).unwrap());
        for (name, key) in [("host", &host), ("key", &client)] {
            self.write(name, &key.private);
            fs::set_permissions(self.path(name), Permissions::from_mode(0o600)).unwrap();
        }
        self.write("authorized", &client.public);
        self.write("known_hosts", &format!("server {}\n", host.public));
        self.write("banner", "Authorized use only.\nNo final newline");
        self.configure_server("");
        self.configure_client("");
    }

    /// Rewrites `sshd_config` with these lines first.
    pub(crate) fn configure_server(&self, lines: &str) {
        let home = self.path("");
        let rest = format!(
            "HostKey {home}host\nAuthorizedKeysFile {home}authorized\nBanner {home}banner\nStrictModes no\nPermitRootLogin yes\nLogLevel QUIET\n"
        );
        self.write("sshd_config", &format!("{lines}\n{rest}"));
    }

    /// Rewrites `ssh_config` with these lines first. Every host name leads to this server.
    pub(crate) fn configure_client(&self, lines: &str) {
        let (home, port) = (self.path(""), self.address.port());
        let rest = format!(
            "Host *\nHostName 127.0.0.1\nPort {port}\nUser root\nHostKeyAlias server\nUserKnownHostsFile {home}known_hosts\n\
             GlobalKnownHostsFile none\nIdentityFile {home}key\nIdentityAgent none\nUpdateHostKeys no\nKexAlgorithms curve25519-sha256\n"
        );
        self.write("ssh_config", &format!("{lines}\n{rest}"));
    }

    /// The path of a file in the home directory.
    pub(crate) fn path(&self, name: &str) -> Utf8PathBuf {
        self.directory.join(name)
    }

    /// Writes a file in the home directory that every account can read.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        write_file(&path, text);
        fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts an `sshd` for each connection, as inetd does.
fn serve(listener: &TcpListener, directory: &Utf8Path, stop: &AtomicBool) {
    let mut servers: Vec<Child> = Vec::new();
    while let Ok((stream, _)) = listener.accept()
        && !stop.load(Ordering::SeqCst)
    {
        stream.set_nodelay(true).unwrap();
        let socket = OwnedFd::from(stream);
        let mut sshd = Command::new("unshare");
        sshd.args([
            "--mount",
            "--uts",
            "sh",
            "-c",
            include_str!("test_server.sh"),
        ])
        .args(["sh", directory.as_str()])
        .stdin(socket.try_clone().unwrap())
        .stdout(socket)
        .stderr(Stdio::null());
        servers.push(sshd.spawn().unwrap());
    }
    for mut server in servers {
        let _ = server.kill();
        let _ = server.wait();
    }
}
