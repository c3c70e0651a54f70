//! A user who has a stored cluster. Its servers are out of reach: `ssh` only notes that it was called.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Output;

use assert_cmd::Command;
use serde_json::Value;

/// The stored clusters below `tests/fixtures/released`.
pub(crate) const LAB: &str = "lab";
pub(crate) const HOST_NODES: &str = "97d9e291/host";
pub(crate) const CONTAINER_NODES: &str = "servers";
pub(crate) const ADOPTED: &str = "adopted";

/// `ssh -G` only prints the configuration. A command's first login to a server is for reading the cluster's record.
const SSH: &str = r#"#!/bin/sh
case " $* " in *' -G '*) exit ;; esac
server=$(echo "$*" | grep -oE '([0-9]+\.){3}[0-9]+' | head -n 1)
mkdir "$0-$PPID-$server" 2>/dev/null || touch "$0-was-called"
exit 255
"#;

pub(crate) struct StoredCluster {
    root: tempfile::TempDir,
    pub(crate) name: String,
    /// Its `cluster.yaml`, which is in the directory `a`.
    pub(crate) text: String,
}

impl StoredCluster {
    pub(crate) fn new(fixture: &str) -> Self {
        let fixture = Path::new("tests/fixtures/released").join(fixture);
        let read = |file| fs::read_to_string(fixture.join(file)).unwrap();
        let mut record: Value = read("lab.json").parse().unwrap();
        record["connection"]["holder"] = Value::Null;
        let cluster = Self {
            root: crate::scratch(),
            name: record["cluster"].as_str().unwrap().to_owned(),
            text: read("cluster.yaml"),
        };
        let lab = format!("state/labs/{}", cluster.name);
        cluster.put(&format!("{lab}/lab.json"), &record.to_string());
        cluster.put(&format!("{lab}/secrets.json"), &read("secrets.json"));
        cluster.put("a/cluster.yaml", &cluster.text);
        cluster.put("bin/ssh", SSH);
        fs::set_permissions(cluster.path("bin/ssh"), fs::Permissions::from_mode(0o755)).unwrap();
        cluster
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    pub(crate) fn put(&self, path: &str, text: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn command(&self, directory: &str, program: &str) -> Command {
        fs::create_dir_all(self.path(directory)).unwrap();
        let mut command = Command::new(program);
        let path = format!("{}:/usr/bin:/bin", self.path("bin").display());
        command
            .env_clear()
            .env("PATH", path)
            .env("REGENT_SOURCE", "build")
            .env("REGENT_STATE", self.path("state"))
            .env("REGENT_STORE", self.path("store"))
            .current_dir(self.path(directory));
        command
    }

    /// Runs `regent LINE` in a directory, without a terminal.
    pub(crate) fn run(&self, directory: &str, line: &str) -> Output {
        let mut regent = self.command(directory, env!("CARGO_BIN_EXE_regent"));
        // An answer in a pipe is no consent.
        let answer = format!("{}\n", self.name);
        regent.args(line.split(' ')).write_stdin(answer);
        regent.output().unwrap()
    }

    /// Runs `regent LINE` at a terminal, and types `keys`. Standard output has all that the terminal shows.
    pub(crate) fn run_at_terminal(&self, line: &str, keys: &str) -> Output {
        let line = format!("'{}' {line}", env!("CARGO_BIN_EXE_regent"));
        let mut script = self.command("a", "script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        script.write_stdin(keys).output().unwrap()
    }

    pub(crate) fn exists(&self) -> bool {
        let record = format!("state/labs/{}/lab.json", self.name);
        self.path(&record).exists()
    }

    /// Whether a command has wanted more of a server than the record.
    pub(crate) fn was_contacted(&self) -> bool {
        self.path("bin/ssh-was-called").exists()
    }

    pub(crate) fn is_untouched(&self) -> bool {
        self.exists() && !self.was_contacted()
    }
}
