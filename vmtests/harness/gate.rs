//! A gateway into an isolated network: an SSH server in a private lab's namespaces, at an address that this machine can
//! reach.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent_store::image::NodeImage;

use crate::harness::check::Result;

/// The two ends of the veth pair: this machine's, then the server's. The addresses are from a documentation range (RFC
/// 5737).
const ENDS: [(&str, &str); 2] = [("rg-here", "203.0.113.1"), ("rg-there", "203.0.113.2")];

/// The SSH server's configuration. It accepts only keys.
const SERVER: &str = "ListenAddress 203.0.113.2
HostKey /run/sshd-test/host_key
AuthorizedKeysFile /run/sshd-test/key.pub
StrictModes no
PidFile none
PasswordAuthentication no
KbdInteractiveAuthentication no
ForceCommand ";

/// The server starts listening within milliseconds. The rest of the timeout is for a busy machine.
const LISTEN: Duration = Duration::from_secs(10);

/// The SSH server, which exits when its lab is deleted.
pub struct Gate {
    /// The directory with the server's keys and log.
    directory: Utf8PathBuf,
    server: Child,
}

impl Gate {
    /// The server's address.
    pub const ADDRESS: &str = ENDS[1].1;

    /// Starts the server in the namespaces of a lab's holder process. It accepts root logins with the key `key.pub` in
    /// `directory`, and always runs `command`, whatever the client requests.
    pub fn open(
        holder: u64,
        image: &NodeImage,
        directory: &Utf8Path,
        command: &str,
    ) -> Result<Self> {
        make_key(&directory.join("host_key"))?;
        fs::write(
            directory.join("sshd_config"),
            format!("{SERVER}{command}\n"),
        )?;
        plug(holder)?;
        let mut server = Command::new("nsenter");
        server
            .args(&inside(holder)[1..])
            .args(["unshare", "--mount", "--propagation", "private"]);
        server.args(["sh", "-euc", include_str!("../gate.sh"), "sh"]);
        server.args([
            format!("/run/host{}", image.root).as_str(),
            directory.as_str(),
        ]);
        let log = fs::File::create(directory.join("log"))?;
        let server = server
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        let gate = Self {
            directory: directory.to_owned(),
            server,
        };
        gate.listens()?;
        Ok(gate)
    }

    /// Returns the server's `known_hosts` entry.
    pub fn known(&self) -> Result<String> {
        let key = fs::read_to_string(self.directory.join("host_key.pub"))?;
        Ok(format!("{} {key}", Self::ADDRESS))
    }

    /// Waits for the server to exit. Call this after the lab is deleted.
    pub fn close(mut self) -> Result {
        self.server.wait()?;
        Ok(())
    }

    fn listens(&self) -> Result {
        let deadline = Instant::now() + LISTEN;
        while std::net::TcpStream::connect((Self::ADDRESS, 22)).is_err() {
            if Instant::now() > deadline {
                let log = fs::read_to_string(self.directory.join("log"))?;
                return Err(format!("the lab's sshd does not listen: {log}").into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Drop for Gate {
    /// Deletes the veth pair now. The kernel keeps the network namespace for a minute or two, while it tries to close
    /// connections to dead nodes.
    fn drop(&mut self) {
        let _ = run(&[], &["ip", "link", "delete", ENDS[0].0]);
    }
}

/// Connects this machine to a lab's network with a veth pair.
fn plug(holder: u64) -> Result {
    let [(here, near), (there, far)] = ENDS;
    let namespace = holder.to_string();
    let [near, far] = [near, far].map(|address| format!("{address}/30"));
    run(
        &[],
        &[
            "ip", "link", "add", here, "type", "veth", "peer", "name", there, "netns", &namespace,
        ],
    )?;
    for (prefix, end, address) in [(vec![], here, near), (inside(holder), there, far)] {
        run(&prefix, &["ip", "address", "add", &address, "dev", end])?;
        run(&prefix, &["ip", "link", "set", end, "up"])?;
    }
    Ok(())
}

/// Generates an SSH key pair: `file` and `file.pub`.
pub fn make_key(file: &Utf8Path) -> Result {
    let make = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f"];
    run(&[], &[&make[..], &[file.as_str()]].concat())
}

/// Returns the prefix that runs a command in a holder process's namespaces.
pub fn inside(holder: u64) -> Vec<String> {
    let target = format!("--target={holder}");
    ["nsenter", &target, "--net", "--mount", "--pid", "--"]
        .map(str::to_owned)
        .into()
}

pub fn run(prefix: &[String], command: &[&str]) -> Result {
    let words: Vec<_> = prefix
        .iter()
        .map(String::as_str)
        .chain(command.iter().copied())
        .collect();
    let output = Command::new(words[0]).args(&words[1..]).output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{words:?}: {}", String::from_utf8_lossy(&output.stderr)).into()),
    }
}
