//! A wrapper for the script `rack/rack`, which creates simulated servers independently of regent.

pub mod systems;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::scenarios::expect;
use systems::System;

/// The directory of the rack script and of the scripts that run on its servers.
pub const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vmtests/rack");

/// The network that all servers are in.
pub const NETWORK: &str = "198.18.0.0/24";

/// The switch's address in `NETWORK`. It is the servers' gateway and DNS server, and has no route to pods.
pub const SWITCH: &str = "198.18.0.1";

/// The switch's name in its own DNS.
pub const LAN_NAME: &str = "lan.rack.example";

/// A page on the switch. Its text is `lan`.
pub const LAN_PAGE: &str = "http://lan.rack.example/hello";

/// Returns the address with this host number in `NETWORK`. Number 1 is the switch.
pub fn address(number: u8) -> String {
    format!("198.18.0.{number}")
}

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
}

impl Server {
    /// Returns the address at which the other servers reach this one.
    pub fn address(&self) -> String {
        match self.kind {
            Kind::Near | Kind::Emulated => address(self.number),
            Kind::Far => format!("198.18.1.{}", self.number),
        }
    }
}

/// A rack of servers. It is deleted when it is dropped or when this process exits.
pub struct Rack {
    /// The process that holds the rack, and its directory. A rack from `REGENT_RACK` has another holder, and stays.
    holder: Option<(Child, tempfile::TempDir)>,
    path: Utf8PathBuf,
}

impl Rack {
    /// Creates an empty rack, or uses the one in the directory `REGENT_RACK`.
    pub fn new() -> Result<Self> {
        if let Ok(path) = std::env::var("REGENT_RACK") {
            let path = Utf8PathBuf::from(path);
            let is_held = path.is_absolute() && path.join("office/pid").exists();
            let wanted = format!("an absolute path with a running `rack hold`, not {path}");
            return expect(is_held, wanted).map(|()| Self { holder: None, path });
        }
        let directory = tempfile::tempdir()?;
        let path = Utf8PathBuf::try_from(directory.path().to_owned())?;
        let mut hold = script("hold", &path);
        hold.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = hold.process_group(0).spawn()?;
        let mut said = String::new();
        BufReader::new(holder.stdout.take().ok_or("no pipe")?).read_line(&mut said)?;
        let rack = Self {
            holder: Some((holder, directory)),
            path,
        };
        expect(said == "ready\n", "a rack").map(|()| rack)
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
        };
        let (tree, number) = (system.installed()?, server.number.to_string());
        self.call(verb, server, &[tree.as_str(), &number, bridge])?;
        Ok(true)
    }

    /// Sets or changes a name in the switch's DNS.
    pub fn resolve(&self, name: &str, address: &str) -> Result {
        let mut command = script("resolve", &self.path);
        command.args([name, address]);
        says(command).map(drop)
    }

    /// Adds a second interface to a server, which carries the default route but reaches no other server. Returns its
    /// address.
    pub fn uplink(&self, server: &Server) -> Result<String> {
        self.call("uplink", server, &[&server.number.to_string()])?;
        Ok(format!("203.0.113.{}", server.number))
    }

    /// Runs a script on a server.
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
    pub fn call(&self, verb: &str, server: &Server, words: &[&str]) -> Result<String> {
        let mut command = script(verb, &self.path);
        command.arg(&server.name).args(words);
        says(command)
    }

    /// Builds a command that runs a local binary in the `switch` or `office` network.
    pub fn from(&self, place: &str, program: &str) -> Command {
        let mut command = script("from", &self.path);
        command.args([place, program]);
        command
    }

    /// Deletes the rack. Fails if a server's process or cgroup is left.
    pub fn end(mut self) -> Result {
        let Some((holder, _)) = &mut self.holder else {
            return Ok(());
        };
        expect(holder.wait()?.success(), "nothing is left of the rack")
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        // `wait` closes the holder's standard input, which tells it to exit.
        if let Some((holder, _)) = &mut self.holder {
            let _ = holder.wait();
        }
    }
}

fn script(verb: &str, directory: &Utf8Path) -> Command {
    let mut command = Command::new(format!("{FILES}/rack"));
    command.arg(verb).arg(directory).stdin(Stdio::null());
    command
}
