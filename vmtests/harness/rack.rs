//! The script `rack/rack`, which makes servers and knows nothing of regent.

pub mod systems;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::scenarios::expect;
use systems::System;

/// Where the script is, and what is done on its servers.
pub const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vmtests/rack");

/// The network that all servers are in.
pub const NETWORK: &str = "198.18.0.0/24";

/// The address of a number there. The first is the switch's.
pub fn address(number: u8) -> String {
    format!("198.18.0.{number}")
}

/// One server.
#[derive(Clone)]
pub struct Server {
    /// Its host name.
    pub name: String,
    /// What its addresses end with.
    pub number: u8,
}

impl Server {
    /// Where the others reach it.
    pub fn address(&self) -> String {
        address(self.number)
    }
}

/// A rack, which is gone when it is dropped, or when this process is.
pub struct Rack {
    holder: Child,
    path: Utf8PathBuf,
    _directory: tempfile::TempDir,
}

impl Rack {
    /// Makes an empty one.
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

    /// Where it has `key` and `known_hosts`.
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

    /// Gives it a second interface, with its default route, by which no other server is reached; its address there.
    pub fn uplink(&self, server: &Server) -> Result<String> {
        self.call("uplink", server, &[&server.number.to_string()])?;
        Ok(format!("203.0.113.{}", server.number))
    }

    /// Runs a script on it.
    pub fn on(&self, server: &Server, script: &str) -> Result<String> {
        self.call("on", server, &["sh", "-euc", script])
    }

    /// Copies files into a directory there.
    pub fn put(&self, server: &Server, directory: &str, files: &[Utf8PathBuf]) -> Result {
        let files = files.iter().map(|file| file.as_str());
        let words: Vec<_> = [directory].into_iter().chain(files).collect();
        self.call("put", server, &words).map(drop)
    }

    /// Has the script do something to it.
    pub fn call(&self, verb: &str, server: &Server, words: &[&str]) -> Result<String> {
        let mut command = script(verb, &self.path);
        command.arg(&server.name).args(words);
        says(command)
    }

    /// A program of this machine in the network of the `switch` or of the `office`.
    pub fn from(&self, place: &str, program: &str) -> Command {
        let mut command = script("from", &self.path);
        command.args([place, program]);
        command
    }

    /// Takes it away; fails where a process or a cgroup of a server is left.
    pub fn end(mut self) -> Result {
        expect(self.holder.wait()?.success(), "nothing is left of the rack")
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        // This ends its input.
        let _ = self.holder.wait();
    }
}

fn script(verb: &str, directory: &Utf8Path) -> Command {
    let mut command = Command::new(format!("{FILES}/rack"));
    command.arg(verb).arg(directory).stdin(Stdio::null());
    command
}
