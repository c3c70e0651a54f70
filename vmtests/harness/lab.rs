//! Runs the `regent` binary with its own cluster and state directory. This tests what only a separate process can show,
//! such as the effects of SIGKILL, a umask or environment variables.

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent::infra::lab::{LabPaths, Snapshot};

use crate::harness::cluster::Seen;
use crate::harness::lab::{Result, State};
use crate::harness::outside::{self, Outside, Side};
use crate::harness::place;
use crate::harness::process::{finish, finish_within, killed, refuses, said, says};
use crate::harness::retry::Retries;
use crate::harness::runner::in_full;
use crate::scenarios::{expect, patiently};

/// The exit code for invalid arguments or an invalid configuration.
pub const USAGE: i32 = 2;

/// The exit code for a machine that lacks a prerequisite.
pub const LACKING: i32 = 3;

/// The exit code for an operation that was refused or failed.
pub const FAILED: i32 = 4;

/// The directory for evidence. It outlives the cluster, so that a failed scenario can be investigated.
const EVIDENCE: &str = "evidence";

/// Two control-plane nodes, so that one joins as etcd's second member, and a worker.
const CLUSTER: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 2 }
workers: { count: 1 }
";

/// A Deployment whose pods the scenarios observe.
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

/// Prints the UIDs, container IDs and restart counts of those pods.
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

/// The timeout for a verification. Under load, replacing a node takes up to two minutes.
const LIMIT_UNDER_LOAD: Duration = Duration::from_secs(1200);

/// The target time for deleting a cluster.
const DOWN: Duration = Duration::from_secs(5);

/// The `regent` binary with its own cluster.
pub struct Program {
    state: State,
    /// The user's working directory, which holds `cluster.yaml`.
    directory: tempfile::TempDir,
    environment: Vec<(&'static str, String)>,
    /// The directory of the [`Outside`] on whose host `regent` runs.
    outside: Option<Utf8PathBuf>,
}

impl Program {
    /// Writes the default `cluster.yaml`. Starts nothing.
    pub fn new() -> Result<Self> {
        Self::with(CLUSTER)
    }

    /// Like `new`, with a custom `cluster.yaml`.
    pub fn with(cluster: &str) -> Result<Self> {
        let program = Self {
            state: State::new()?,
            directory: tempfile::tempdir()?,
            environment: Vec::new(),
            outside: None,
        };
        evidence_stays(program.directory()?)?;
        program.write(cluster)?;
        Ok(program)
    }

    /// Makes `regent` run on a simulated host, which reaches nothing but its outside.
    pub fn on(mut self, outside: &Outside) -> Self {
        self.outside = Some(outside.directory().to_owned());
        self
    }

    /// Sets these variables for every command.
    pub fn environment(mut self, variables: Vec<(&'static str, String)>) -> Self {
        self.environment = variables;
        self
    }

    /// Deletes the cluster, whether the scenario passed or failed, and returns the scenario's result.
    pub fn down_after(&self, told: Seen) -> Seen {
        self.down()?;
        told
    }

    /// Replaces the contents of `cluster.yaml`.
    pub fn write(&self, cluster: &str) -> Result {
        Ok(std::fs::write(self.file()?, cluster)?)
    }

    /// Returns the path of `cluster.yaml`.
    pub fn file(&self) -> Result<Utf8PathBuf> {
        Ok(self.directory()?.join("cluster.yaml"))
    }

    /// Returns the directory in which `regent` runs and writes its output files.
    pub fn directory(&self) -> Result<&Utf8Path> {
        Ok(self.directory.path().try_into()?)
    }

    /// Returns the lab's paths.
    pub fn paths(&self) -> Result<LabPaths> {
        let named = regent::ops::cluster_file::head(&self.file()?).map(|head| head.name);
        let name = named.or_else(|_| "omicron".parse())?;
        Ok(LabPaths::new(self.state.path(), &name))
    }

    /// Fails if a twin of the cluster still exists.
    pub fn has_no_twin(&self) -> Result {
        let left = self.refuses(&["--twin", "status"], FAILED)?;
        expect(left.contains("no lab"), left)
    }

    /// Writes `other.yaml`: the default `cluster.yaml` with `from` replaced by `to`.
    pub fn other_file(&self, from: &str, to: &str) -> Result<Utf8PathBuf> {
        let path = self.directory()?.join("other.yaml");
        expect(CLUSTER.contains(from), format!("`{from}` in the file"))?;
        std::fs::write(&path, CLUSTER.replace(from, to))?;
        Ok(path)
    }

    /// Builds the command `regent -f FILE ARGS…`.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        self.command_with(&self.file()?, args)
    }

    /// Like `command`, with another configuration file.
    pub fn command_with(&self, file: &Utf8Path, args: &[&str]) -> Result<Command> {
        let (_, store) = place::directories();
        let regent = env!("CARGO_BIN_EXE_regent");
        let mut command = match &self.outside {
            Some(directory) => outside::command(directory, Side::Host, regent),
            None => Command::new(regent),
        };
        command
            .args(["-f", file.as_str()])
            .args(args)
            .current_dir(self.directory()?)
            .stdin(Stdio::null())
            .envs(self.environment.iter().cloned())
            .env("REGENT_STATE", self.state.path())
            .env("REGENT_STORE", store);
        Ok(command)
    }

    /// Puts everything that `cluster.yaml` needs into the store. A source build takes far longer than other commands.
    pub fn build(&self) -> Result {
        let mut build = self.command(&["store", "build"])?;
        build.env("REGENT_KEEP_CACHES", "1");
        let built = finish_within(build, Duration::from_secs(45 * 60))?;
        expect(built.status.success(), said(&built))
    }

    /// Runs `regent` to completion.
    pub fn regent(&self, args: &[&str]) -> Result<Output> {
        finish(self.command(args)?)
    }

    /// Runs `regent`, requires success, and returns its standard output.
    pub fn says(&self, args: &[&str]) -> Result<String> {
        says(self.command(args)?)
    }

    /// Runs `regent`, requires the exit code `code`, and returns all its output.
    pub fn refuses(&self, args: &[&str], code: i32) -> Result<String> {
        refuses(self.command(args)?, code)
    }

    /// Runs `regent` with a failpoint (`REGENT_FAILPOINT`).
    pub fn with_failpoint(&self, args: &[&str], point: &str) -> Result<Output> {
        let mut command = self.command(args)?;
        command.env("REGENT_FAILPOINT", point);
        finish(command)
    }

    /// Runs `regent` and requires that it kills itself at the failpoint.
    pub fn dies_at(&self, args: &[&str], point: &str) -> Result {
        let ended = self.with_failpoint(args, point)?;
        let told = format!("killed at {point}, not {}", said(&ended));
        expect(killed(&ended), told)
    }

    /// Creates a ConfigMap, with retries.
    pub fn note(&self, name: &str) -> Result {
        note(name, |args| self.says(args))
    }

    /// Tries once to create a ConfigMap. Returns true on success.
    pub fn stores(&self, name: &str) -> Result<bool> {
        let store = ["kubectl", "create", "configmap", name];
        let output = self.regent(&[&store[..], &["--request-timeout=3s"]].concat())?;
        Ok(output.status.success())
    }

    /// Runs a script under load and returns the verdict, which must be `pass`. In the script, `@regent` stands for
    /// `regent -f FILE`.
    pub fn passes_during(&self, file: &Utf8Path, script: &str) -> Result<serde_json::Value> {
        self.passes(&["verify", "--json", "--during", &at(file, script)])
    }

    /// Runs a verification and returns the verdict, which must be `pass`.
    pub fn passes(&self, args: &[&str]) -> Result<serde_json::Value> {
        passes(|| self.command(args))
    }

    /// Runs a verification and returns the verdict without checking it.
    pub fn judged(&self, args: &[&str]) -> Result<serde_json::Value> {
        judged(|| self.command(args))
    }

    /// Applies a manifest that has a deployment `app`, and waits until that is rolled out.
    pub fn deploys(&self, manifest: &str) -> Result {
        deploy(manifest, self.directory()?, |args| self.says(args))
    }

    /// Fails unless all these ConfigMaps exist.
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

    /// Returns the output of `status --json`.
    pub fn status(&self) -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.says(&["status", "--json"])?)?)
    }

    /// Fails unless every health check passes. Retries, because `status` gives etcd 0.7 s, then 2 s, and a busy machine
    /// sometimes needs longer.
    pub fn is_healthy(&self) -> Result {
        patiently(|| {
            let status = self.status()?;
            let checks = status["checks"].as_array().ok_or("no checks")?;
            let mut missing = checks.iter().map(|check| &check["missing"]);
            let healthy = !checks.is_empty() && missing.all(serde_json::Value::is_null);
            expect(healthy, format!("every check holds: {status}"))
        })
    }

    /// Checks that the previous scenario left nothing to repair. Creates the cluster if it does not exist.
    pub fn is_as_planned(&self) -> Result {
        let begins = !self.paths()?.root().exists();
        let up = self.says(&["up", "--json"])?;
        let unchanged = up.contains(r#""up":"unchanged""#);
        expect(
            begins || unchanged,
            format!("nothing to repair before it: {up}"),
        )
    }

    /// Deletes the cluster and checks that nothing is left. Returns how long `down` took.
    pub fn down(&self) -> Result<Duration> {
        let begun = Instant::now();
        self.says(&["down"])?;
        let took = begun.elapsed();
        self.state.nothing_is_left()?;
        Ok(took)
    }

    /// Deletes the snapshots, then the cluster. The long suite also requires `down` to finish within seconds, whatever
    /// has run on the cluster.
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

/// Replaces `@regent` in a script with `regent -f FILE`.
pub fn at(file: &Utf8Path, script: &str) -> String {
    let regent = format!("{} -f {file}", env!("CARGO_BIN_EXE_regent"));
    script.replace("@regent", &regent)
}

/// Creates a ConfigMap through `regent`, with retries. `AlreadyExists` counts as success, because an unacknowledged
/// attempt may have created it.
pub fn note(name: &str, regent: impl Fn(&[&str]) -> Result<String>) -> Result {
    let timeout = "--request-timeout=3s";
    let create = ["kubectl", timeout, "create", "configmap", name];
    patiently(|| match regent(&create) {
        Err(error) if !error.to_string().contains("AlreadyExists") => Err(error),
        _ => Ok(()),
    })
}

/// Applies a manifest through `regent`, and waits until its Deployment `app` is rolled out.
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

/// Links `evidence` in this directory to the permanent evidence directory, so that the evidence survives cleanup.
pub fn evidence_stays(directory: &Utf8Path) -> Result {
    std::fs::create_dir_all(EVIDENCE)?;
    let evidence = std::path::absolute(EVIDENCE)?;
    Ok(std::os::unix::fs::symlink(
        evidence,
        directory.join(EVIDENCE),
    )?)
}

/// Runs a verification and returns the verdict, which must be `pass`.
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
