//! A wrapper for the script `rack/rack`, which creates simulated servers independently of regent.

pub mod systems;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::check::{Result, eventually, expect};
use crate::harness::process::succeeds;
use crate::harness::workspace::Workspace;
use systems::System;

/// The directory of the rack script and of the scripts that run on its servers.
pub const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vmtests/rack");

/// The network that all servers are in.
pub const NETWORK: &str = "198.18.0.0/24";

/// The switch's address in `NETWORK`. It is the servers' gateway and DNS server, and has no route to pods.
pub const SWITCH: &str = "198.18.0.1";

/// A page on the switch. Its text is `lan`.
pub const LAN_PAGE: &str = "http://lan.rack.example/hello";

/// One server.
#[derive(Clone)]
pub struct Server {
    /// Its host name.
    pub name: String,
    /// The last octet of its addresses.
    pub number: u8,
    pub kind: Kind,
}

/// What a server runs in, and which subnet it is in.
#[derive(Clone, Copy)]
pub enum Kind {
    /// A system container in `NETWORK`.
    Near,
    /// A system container in 198.18.1.0/24, which the switch routes to.
    Far,
    /// An emulated virtual machine in `NETWORK`. Its system needs a kernel.
    Emulated,
    /// The same with KVM and in slowed time. It gets the directory `files` of the rack.
    Workstation,
}

impl Server {
    /// Returns the address at which the other servers reach this one.
    pub fn address(&self) -> String {
        match self.kind {
            Kind::Near | Kind::Emulated | Kind::Workstation => format!("198.18.0.{}", self.number),
            Kind::Far => format!("198.18.1.{}", self.number),
        }
    }
}

/// The file with the PID of the process that keeps a rack after its runner has ended.
const KEEPER: &str = "keeper";

/// Deletes the rack that was kept in this directory, if there is one.
pub fn release(directory: &Utf8Path) -> Result {
    let is_running = |file: &str, program: &str| {
        let pid = std::fs::read_to_string(directory.join(file)).unwrap_or_default();
        let command =
            std::fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default();
        (command.starts_with(program) && command.contains(directory.as_str()))
            .then(|| pid.trim().to_owned())
    };
    if let Some(keeper) = is_running(KEEPER, "rack-keeper") {
        Command::new("kill").arg(keeper).status()?;
    }
    eventually(|| {
        expect(
            is_running("switch/pid", "").is_none(),
            "the end of the rack",
        )
    })
}

/// A rack of servers. It is deleted when it is dropped or when this process exits, unless it is kept.
pub struct Rack {
    /// The process that holds the rack until its input ends. A kept rack has another one.
    holder: Option<Child>,
    path: Utf8PathBuf,
}

impl Rack {
    /// Creates an empty rack in the journey's directory, or uses the one that was kept there.
    pub fn new(workspace: &Workspace) -> Result<Self> {
        let path = workspace.path().to_owned();
        if workspace.is_resumed() {
            return Ok(Self { holder: None, path });
        }
        let mut hold = script("hold", &path);
        hold.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = hold.process_group(0).spawn()?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take().ok_or("no pipe")?).read_line(&mut line)?;
        let rack = Self {
            holder: Some(holder),
            path,
        };
        expect(line == "ready\n", "a rack").map(|()| rack)
    }

    /// Hands the holder's input to a process that waits for a day, so that the rack outlives this one.
    pub fn keep(mut self) -> Result {
        let Some(input) = self
            .holder
            .take()
            .and_then(|mut holder| holder.stdin.take())
        else {
            return Ok(());
        };
        let mut keeper = Command::new("sleep");
        keeper
            .arg0(format!("rack-keeper {}", self.path))
            .arg("1d")
            .process_group(0);
        let keeper = keeper
            .stdin(Stdio::null())
            .stdout(input)
            .stderr(Stdio::null())
            .spawn()?;
        Ok(std::fs::write(
            self.path.join(KEEPER),
            keeper.id().to_string(),
        )?)
    }

    /// Returns the directory that holds `key` and `known_hosts`.
    pub fn directory(&self) -> &Utf8Path {
        &self.path
    }

    /// Returns the path of the switch's network namespace.
    pub fn network(&self) -> Result<PathBuf> {
        let switch = std::fs::read_to_string(self.path.join("switch/pid"))?;
        Ok(format!("/proc/{}/ns/net", switch.trim()).into())
    }

    /// Starts a server in a container in `NETWORK`.
    pub fn boot(&self, name: &str, number: u8, system: &System) -> Result<Server> {
        let (name, kind) = (name.to_owned(), Kind::Near);
        let server = Server { name, number, kind };
        self.start(&server, system).map(|_| server)
    }

    /// Starts a server. Returns false if an earlier run has started it.
    pub fn start(&self, server: &Server, system: &System) -> Result<bool> {
        if self.path.join(&server.name).exists() {
            return Ok(false);
        }
        let (verb, bridge) = match server.kind {
            Kind::Near => ("boot", "lan"),
            Kind::Far => ("boot", "far"),
            Kind::Emulated => ("emulate", "lan"),
            Kind::Workstation => ("workstation", "lan"),
        };
        let (tree, number) = (system.installed()?, server.number.to_string());
        self.call(verb, server, &[tree.as_str(), &number, bridge])?;
        Ok(true)
    }

    /// Sets or changes a name in the switch's DNS.
    pub fn resolve(&self, name: &str, address: &str) -> Result {
        let mut command = script("resolve", &self.path);
        command.args([name, address]);
        succeeds(command).map(drop)
    }

    /// Adds a second interface to a server, which carries the default route but reaches no other server. Returns its
    /// address.
    pub fn uplink(&self, server: &Server) -> Result<String> {
        self.call("uplink", server, &[&server.number.to_string()])?;
        Ok(format!("203.0.113.{}", server.number))
    }

    /// Runs a script on a server.
    #[track_caller]
    pub fn on(&self, server: &Server, script: &str) -> Result<String> {
        self.call("on", server, &["sh", "-euc", script])
    }

    /// Copies files into a directory on a server.
    pub fn put(&self, server: &Server, directory: &str, files: &[Utf8PathBuf]) -> Result {
        let files = files.iter().map(|file| file.as_str());
        let words: Vec<_> = [directory].into_iter().chain(files).collect();
        self.call("put", server, &words).map(drop)
    }

    /// Runs a subcommand of the rack script for a server.
    #[track_caller]
    pub fn call(&self, verb: &str, server: &Server, words: &[&str]) -> Result<String> {
        let mut command = script(verb, &self.path);
        command.arg(&server.name).args(words);
        succeeds(command)
    }

    /// Builds a command that runs a local binary in the `switch` or `office` network.
    pub fn from(&self, place: &str, program: &str) -> Command {
        let mut command = script("from", &self.path);
        command.args([place, program]);
        command
    }

    /// Deletes the rack. Fails if a server's process or cgroup is left.
    pub fn end(mut self) -> Result {
        match &mut self.holder {
            Some(holder) => expect(holder.wait()?.success(), "nothing left of the rack"),
            None => release(&self.path),
        }
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        // `wait` closes the holder's standard input, which tells it to exit.
        if let Some(holder) = &mut self.holder {
            let _ = holder.wait();
        }
    }
}

fn script(verb: &str, directory: &Utf8Path) -> Command {
    let mut command = Command::new(format!("{FILES}/rack"));
    command.arg(verb).arg(directory).stdin(Stdio::null());
    command
}
