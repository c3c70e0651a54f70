//! The program itself on a cluster of its own, and with its own state directory: what only a process can show, such as
//! being killed, a umask, an environment.

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent::infra::lab::{LabPaths, Snapshot};

use crate::harness::cluster::Seen;
use crate::harness::lab::{Result, State};
use crate::harness::place;
use crate::harness::process::{finish, finish_within, killed, refuses, said, says};
use crate::harness::retry::Retries;
use crate::harness::runner::in_full;
use crate::scenarios::{expect, patiently};

/// What `regent` exits with when it is called in a wrong way, or refuses what a file says.
pub const USAGE: i32 = 2;

/// The same when a machine lacks something.
pub const LACKING: i32 = 3;

/// The same when it refuses an operation, or one has failed.
pub const FAILED: i32 = 4;

/// What its verifications leave outlives the cluster: whoever sees a scenario fail wants to know why.
const EVIDENCE: &str = "evidence";

/// Two control-plane nodes, so that one joins as etcd's second member, and a worker.
const CLUSTER: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 2 }
workers: { count: 1 }
";

/// Pods whose fate is looked at.
pub const APP: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  replicas: 4
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec: {containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\"}]}
";

/// Shows them, their containers, and how often those have started.
pub const PODS: [&str; 5] = [
    "kubectl",
    "get",
    "pods",
    "--selector=app=app",
    "--output=jsonpath={range .items[*]}{.metadata.uid} {.status.containerStatuses[*].containerID} \
     {.status.containerStatuses[*].restartCount};{end}",
];

/// Waits for the deployment `app`.
pub const ROLLOUT: [&str; 5] = [
    "kubectl",
    "rollout",
    "status",
    "deployment/app",
    "--timeout=180s",
];

/// Under load every node of a cluster takes up to two minutes to be another one.
const LIMIT_UNDER_LOAD: Duration = Duration::from_secs(1200);

/// The aim for an end of a cluster.
const DOWN: Duration = Duration::from_secs(5);

/// The program on its cluster.
pub struct Program {
    state: State,
    /// What a user has: the file.
    directory: tempfile::TempDir,
}

impl Program {
    /// Nothing runs yet.
    pub fn new() -> Result<Self> {
        Self::with(CLUSTER)
    }

    /// The same with another file; its cluster has the same name.
    pub fn with(cluster: &str) -> Result<Self> {
        let program = Self {
            state: State::new()?,
            directory: tempfile::tempdir()?,
        };
        evidence_stays(program.directory()?)?;
        program.write(cluster)?;
        Ok(program)
    }

    /// Takes the cluster down, however what was done with it has ended.
    pub fn down_after(&self, told: Seen) -> Seen {
        self.down()?;
        told
    }

    /// Edits the cluster's file.
    pub fn write(&self, cluster: &str) -> Result {
        Ok(std::fs::write(self.file()?, cluster)?)
    }

    /// The cluster's file.
    pub fn file(&self) -> Result<Utf8PathBuf> {
        Ok(self.directory()?.join("cluster.yaml"))
    }

    /// Where the program is run, and leaves what it makes for its user.
    pub fn directory(&self) -> Result<&Utf8Path> {
        Ok(self.directory.path().try_into()?)
    }

    /// The lab.
    pub fn paths(&self) -> Result<LabPaths> {
        Ok(LabPaths::new(self.state.path(), &"omicron".parse()?))
    }

    /// Fails where a twin of the cluster is left.
    pub fn has_no_twin(&self) -> Result {
        let left = self.refuses(&["--twin", "status"], FAILED)?;
        expect(left.contains("no lab"), left)
    }

    /// Another file for the same cluster: this one with something replaced.
    pub fn other_file(&self, from: &str, to: &str) -> Result<Utf8PathBuf> {
        let path = self.directory()?.join("other.yaml");
        expect(CLUSTER.contains(from), format!("`{from}` in the file"))?;
        std::fs::write(&path, CLUSTER.replace(from, to))?;
        Ok(path)
    }

    /// `regent -f FILE ARGS…`, to be run.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        self.command_with(&self.file()?, args)
    }

    /// The same with another file.
    pub fn command_with(&self, file: &Utf8Path, args: &[&str]) -> Result<Command> {
        let (_, store) = place::directories();
        let mut command = Command::new(env!("CARGO_BIN_EXE_regent"));
        command
            .args(["-f", file.as_str()])
            .args(args)
            .current_dir(self.directory()?)
            .stdin(Stdio::null())
            .env("REGENT_STATE", self.state.path())
            .env("REGENT_STORE", store);
        Ok(command)
    }

    /// Runs it to its end.
    pub fn regent(&self, args: &[&str]) -> Result<Output> {
        finish(self.command(args)?)
    }

    /// Runs it; its standard output if it ends well.
    pub fn says(&self, args: &[&str]) -> Result<String> {
        says(self.command(args)?)
    }

    /// Runs it; what it says if it ends with `code`.
    pub fn refuses(&self, args: &[&str], code: i32) -> Result<String> {
        refuses(self.command(args)?, code)
    }

    /// Runs it with a failpoint (`REGENT_FAILPOINT`).
    pub fn with_failpoint(&self, args: &[&str], point: &str) -> Result<Output> {
        let mut command = self.command(args)?;
        command.env("REGENT_FAILPOINT", point);
        finish(command)
    }

    /// Runs it until it kills itself at a point.
    pub fn dies_at(&self, args: &[&str], point: &str) -> Result {
        let ended = self.with_failpoint(args, point)?;
        let told = format!("killed at {point}, not {}", said(&ended));
        expect(killed(&ended), told)
    }

    /// Has the cluster store a ConfigMap.
    pub fn note(&self, name: &str) -> Result {
        note(name, |args| self.says(args))
    }

    /// Stores a ConfigMap, if the API can be reached; whether it is stored.
    pub fn stores(&self, name: &str) -> Result<bool> {
        let store = ["kubectl", "create", "configmap", name];
        let output = self.regent(&[&store[..], &["--request-timeout=3s"]].concat())?;
        Ok(output.status.success())
    }

    /// Runs a script, in which `@regent` stands for the program with a file, under load. The verdict, which is a pass.
    pub fn passes_during(&self, file: &Utf8Path, script: &str) -> Result<serde_json::Value> {
        self.passes(&["verify", "--json", "--during", &at(file, script)])
    }

    /// Runs a verification. The verdict, which is a pass.
    pub fn passes(&self, args: &[&str]) -> Result<serde_json::Value> {
        passes(|| self.command(args))
    }

    /// Runs a verification. The verdict, whatever it is.
    pub fn judged(&self, args: &[&str]) -> Result<serde_json::Value> {
        judged(|| self.command(args))
    }

    /// Applies a manifest that has a deployment `app`, and waits until that is rolled out.
    pub fn deploys(&self, manifest: &str) -> Result {
        deploy(manifest, self.directory()?, |args| self.says(args))
    }

    /// Fails unless every one of these ConfigMaps is there.
    pub fn keeps(&self, names: &[String]) -> Result {
        let there = self.says(&["kubectl", "get", "configmaps", "--output", "name"])?;
        let missing = |name: &&String| {
            !there
                .lines()
                .any(|line| line.ends_with(&format!("/{name}")))
        };
        let missing: Vec<_> = names.iter().filter(missing).collect();
        expect(missing.is_empty(), format!("{missing:?} in {there}"))
    }

    /// What `status` shows.
    pub fn status(&self) -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.says(&["status", "--json"])?)?)
    }

    /// Fails unless every check holds. `status` gives etcd 0.7 s, then 2 s, and a busy machine needs longer now and then.
    pub fn is_healthy(&self) -> Result {
        patiently(|| {
            let status = self.status()?;
            let checks = status["checks"].as_array().ok_or("no checks")?;
            let mut missing = checks.iter().map(|check| &check["missing"]);
            let healthy = !checks.is_empty() && missing.all(serde_json::Value::is_null);
            expect(healthy, format!("every check holds: {status}"))
        })
    }

    /// Looks that the scenario before left nothing to repair. Makes the cluster where there is none.
    pub fn is_as_planned(&self) -> Result {
        let begins = !self.paths()?.root().exists();
        let up = self.says(&["up", "--json"])?;
        let unchanged = up.contains(r#""up":"unchanged""#);
        expect(
            begins || unchanged,
            format!("nothing to repair before it: {up}"),
        )
    }

    /// Takes the cluster down; returns how long that took. Nothing is left.
    pub fn down(&self) -> Result<Duration> {
        let begun = Instant::now();
        self.says(&["down"])?;
        let took = begun.elapsed();
        self.state.nothing_is_left()?;
        Ok(took)
    }

    /// The same, in full within seconds, whatever ran there for however long. Its snapshots go first.
    pub fn down_at_once(&self) -> Seen {
        let paths = self.paths()?;
        for snapshot in Snapshot::all(&paths).0 {
            Snapshot::remove(&paths, &snapshot.name)?;
        }
        let took = self.down()?;
        expect(
            took < DOWN || !in_full(),
            format!("within {DOWN:?}, not {took:.1?}"),
        )?;
        Ok(format!("{took:.1?}"))
    }
}

/// A script in which `@regent` stands for the program with a file.
pub fn at(file: &Utf8Path, script: &str) -> String {
    let regent = format!("{} -f {file}", env!("CARGO_BIN_EXE_regent"));
    script.replace("@regent", &regent)
}

/// Has `regent` store a ConfigMap. A try that nobody has acknowledged may have done so.
pub fn note(name: &str, regent: impl Fn(&[&str]) -> Result<String>) -> Result {
    let timeout = "--request-timeout=3s";
    let create = ["kubectl", timeout, "create", "configmap", name];
    patiently(|| match regent(&create) {
        Err(error) if !error.to_string().contains("AlreadyExists") => Err(error),
        _ => Ok(()),
    })
}

/// Has `regent` apply a manifest that has a deployment `app`, and waits until that is rolled out.
pub fn deploy(
    manifest: &str,
    directory: &Utf8Path,
    regent: impl Fn(&[&str]) -> Result<String>,
) -> Result {
    let path = directory.join("app.yaml");
    std::fs::write(&path, manifest)?;
    regent(&["kubectl", "apply", "--filename", path.as_str()])?;
    regent(&ROLLOUT).map(drop)
}

/// Has the runs that begin in this directory leave their evidence where the directory's end does not take it away.
pub fn evidence_stays(directory: &Utf8Path) -> Result {
    std::fs::create_dir_all(EVIDENCE)?;
    let evidence = std::path::absolute(EVIDENCE)?;
    Ok(std::os::unix::fs::symlink(
        evidence,
        directory.join(EVIDENCE),
    )?)
}

/// Runs a verification. The verdict, which is a pass.
pub fn passes(command: impl Fn() -> Result<Command>) -> Result<serde_json::Value> {
    let verdict = judged(command)?;
    let passed = verdict["verdict"] == "pass";
    expect(passed, format!("a pass: {}", verdict["reasons"]))?;
    Ok(verdict)
}

/// Runs a verification and returns its verdict. A void run is retried, unless its command has already changed the cluster:
/// a second run would find nothing to do, and prove nothing.
pub fn judged(command: impl Fn() -> Result<Command>) -> Result<serde_json::Value> {
    let mut retries = Retries::default();
    loop {
        let verify = finish_within(command()?, LIMIT_UNDER_LOAD)?;
        let said = String::from_utf8_lossy(&verify.stdout);
        let verdict = match said.lines().last().map(str::parse::<serde_json::Value>) {
            Some(Ok(verdict)) if verdict["verdict"].is_string() => verdict,
            _ => return Err(format!("no verdict: {}", self::said(&verify)).into()),
        };
        let ruling = serde_json::from_value(verdict["verdict"].clone())?;
        let repeatable = verdict["phases"]["fault_us"].is_null() || verdict["operation"].is_null();
        if !(repeatable && retries.again(ruling, &verdict["reasons"])) {
            return Ok(verdict);
        }
    }
}
