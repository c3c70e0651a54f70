//! A wrapper for the script `rack/rack`, which creates simulated servers independently of regent.

pub mod systems;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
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
}

impl Server {
    /// Returns the address at which the other servers reach this one.
    pub fn address(&self) -> String {
        address(self.number)
    }
}

/// A rack of servers. It is deleted when it is dropped or when this process exits.
pub struct Rack {
    holder: Child,
    path: Utf8PathBuf,
    _directory: tempfile::TempDir,
}

impl Rack {
    /// Creates an empty rack.
    pub fn new() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let path = Utf8PathBuf::try_from(directory.path().to_owned())?;
        let mut hold = script("hold", &path);
        hold.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = hold.process_group(0).spawn()?;
        let mut said = String::new();
        BufReader::new(holder.stdout.take().ok_or("no pipe")?).read_line(&mut said)?;
        let rack = Self {
            holder,
            path,
            _directory: directory,
        };
        expect(said == "ready\n", "a rack").map(|()| rack)
    }

    /// Returns the directory that holds `key` and `known_hosts`.
    pub fn directory(&self) -> &Utf8Path {
        &self.path
    }

    /// Starts a server.
    pub fn boot(&self, name: &str, number: u8, system: &System) -> Result<Server> {
        let name = name.to_owned();
        let server = Server { name, number };
        let tree = system.installed()?;
        self.call("boot", &server, &[tree.as_str(), &number.to_string()])?;
        Ok(server)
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
        expect(self.holder.wait()?.success(), "nothing is left of the rack")
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        // `wait` closes the holder's standard input, which tells it to exit.
        let _ = self.holder.wait();
    }
}

fn script(verb: &str, directory: &Utf8Path) -> Command {
    let mut command = Command::new(format!("{FILES}/rack"));
    command.arg(verb).arg(directory).stdin(Stdio::null());
    command
}
