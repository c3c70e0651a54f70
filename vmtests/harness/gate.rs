//! The way into a network that has no other: an SSH server in a private lab's namespaces, at an address that this machine reaches.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::image::NodeImage;

use crate::harness::lab::Result;

/// This machine's and the server's end of the cable between them (RFC 5737, for documentation).
const ENDS: [(&str, &str); 2] = [("rg-here", "203.0.113.1"), ("rg-there", "203.0.113.2")];

/// What the SSH server is told: keys only.
const SERVER: &str = "ListenAddress 203.0.113.2
HostKey /run/sshd-test/host_key
AuthorizedKeysFile /run/sshd-test/key.pub
StrictModes no
PidFile none
PasswordAuthentication no
KbdInteractiveAuthentication no
ForceCommand ";

/// A server takes some ms to listen; the rest is for a busy machine.
const LISTEN: Duration = Duration::from_secs(10);

/// The server, which ends with its lab.
pub struct Gate {
    /// Its keys, and what it says.
    directory: Utf8PathBuf,
    server: Child,
}

impl Gate {
    /// Where it listens.
    pub const ADDRESS: &str = ENDS[1].1;

    /// Starts it in the namespaces of a lab's holder. It lets in as root who has the `key` of which the public one is in `directory`, and
    /// runs `command` whatever is asked for.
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

    /// Its line of `known_hosts`.
    pub fn known(&self) -> Result<String> {
        let key = fs::read_to_string(self.directory.join("host_key.pub"))?;
        Ok(format!("{} {key}", Self::ADDRESS))
    }

    /// Waits for its end, once its lab is down.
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
    /// The kernel keeps a network namespace as long as it tries to tell a dead node that a connection has ended: a minute
    /// or two. The cable need not stay that long.
    fn drop(&mut self) {
        let _ = run(&[], &["ip", "link", "delete", ENDS[0].0]);
    }
}

/// Lays the cable from this machine to a lab's network.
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

/// Makes a key, and the public one beside it.
pub fn make_key(file: &Utf8Path) -> Result {
    let make = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f"];
    run(&[], &[&make[..], &[file.as_str()]].concat())
}

/// How a command begins that runs in the namespaces of a holder.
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
