//! Runs the `regent` binary as its user would: in a directory with `cluster.yaml`, and with command lines as typed.

use std::fs;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use serde_json::Value;

use crate::harness::check::{
    Result, contains, contains_all, equal, eventually, eventually_within, expect,
};
use crate::harness::process::{
    exits_with, finish, finish_within, is_killed, printed, quote, succeeds,
};
use crate::harness::store;

/// The binary under test.
pub const REGENT: &str = env!("CARGO_BIN_EXE_regent");

/// The exit code for invalid arguments or an invalid configuration.
pub const USAGE: i32 = 2;

/// The exit code for a machine that lacks a prerequisite.
pub const LACKING: i32 = 3;

/// The exit code for an operation that was refused or failed.
pub const FAILED: i32 = 4;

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
pub const PODS: &str = "kubectl get pods --selector=app=app \
    '--output=jsonpath={range .items[*]}{.metadata.uid} {.status.containerStatuses[*].containerID} \
    {.status.containerStatuses[*].restartCount};{end}'";

/// Waits for the Deployment `app`.
pub const ROLLOUT: &str = "kubectl rollout status deployment/app --timeout=180s";

/// How long a healed cluster may take to pass every check. A started node is Ready within 30 s, and CoreDNS then rolls
/// out again. A busy machine takes several times as long.
pub const RECOVERED: Duration = Duration::from_secs(270);

/// Gives a command the user's directory and environment. `regent` in `PATH` is the binary under test.
pub fn as_user(mut command: Command, home: &Utf8Path, state: &Utf8Path) -> Command {
    let (binaries, path) = (
        Utf8Path::new(REGENT).with_file_name(""),
        std::env::var("PATH").unwrap_or_default(),
    );
    command
        .current_dir(home)
        .stdin(Stdio::null())
        .env_remove("KUBECONFIG");
    command.env("PATH", format!("{home}:{binaries}:{path}"));
    command
        .env("REGENT_STATE", state)
        .env("REGENT_STORE", store::path());
    command
}

/// A cluster's user. A `line` has regent's arguments, split as a shell would split them.
pub trait Regent {
    /// The user's working directory.
    fn directory(&self) -> &Utf8Path;

    /// Builds a command that runs a binary where the user is.
    fn program(&self, program: &str) -> Command;

    fn file(&self) -> Utf8PathBuf {
        self.directory().join("cluster.yaml")
    }

    /// The text of `cluster.yaml`.
    fn text(&self) -> Result<String> {
        Ok(fs::read_to_string(self.file())?)
    }

    /// Writes a file in the user's directory.
    fn put(&self, name: &str, content: impl AsRef<[u8]>) -> Result {
        let path = self.directory().join(name);
        fs::create_dir_all(path.with_file_name(""))?;
        Ok(fs::write(path, content)?)
    }

    /// Replaces `from` with `to` in `cluster.yaml`.
    #[track_caller]
    fn edit(&self, from: &str, to: &str) -> Result {
        self.edit_into("cluster.yaml", from, to)
    }

    /// Like `edit`, but writes the result to another file.
    #[track_caller]
    fn edit_into(&self, name: &str, from: &str, to: &str) -> Result {
        let text = self.text()?;
        contains(&text, from)?;
        self.put(name, text.replace(from, to))
    }

    /// Adds a line to `cluster.yaml`.
    fn append(&self, line: &str) -> Result {
        self.put("cluster.yaml", format!("{}{line}\n", self.text()?))
    }

    fn command(&self, line: &str) -> Result<Command> {
        self.command_of(REGENT, line)
    }

    /// Like `command`, for another binary.
    fn command_of(&self, binary: &str, line: &str) -> Result<Command> {
        let mut command = self.program(binary);
        command.args(shlex::split(line).ok_or_else(|| format!("unbalanced quotes: {line}"))?);
        Ok(command)
    }

    /// Runs a shell script in the user's directory, and returns its standard output.
    #[track_caller]
    fn shell(&self, script: &str) -> Result<String> {
        succeeds(self.command_of("sh", &format!("-euc {}", quote(script)))?)
    }

    /// Runs regent, whatever its exit code.
    fn output(&self, line: &str) -> Result<Output> {
        finish(self.command(line)?)
    }

    /// Runs regent, requires success, and returns its standard output.
    #[track_caller]
    fn run(&self, line: &str) -> Result<String> {
        succeeds(self.command(line)?)
    }

    /// Like `run`, but also returns standard error.
    #[track_caller]
    fn run_verbosely(&self, line: &str) -> Result<String> {
        self.refuses(line, 0, &[])
    }

    /// Like `run`, for a command that builds Kubernetes or waits for emulated machines.
    #[track_caller]
    fn run_for_hours(&self, line: &str) -> Result {
        let mut command = self.command(line)?;
        command.env("REGENT_KEEP_CACHES", "1");
        let output = finish_within(command, Duration::from_secs(2 * 3600))?;
        expect(output.status.success(), printed(&output))
    }

    /// Requires the exit code and the phrases. Returns all output.
    #[track_caller]
    fn refuses(&self, line: &str, code: i32, phrases: &[&str]) -> Result<String> {
        let output = printed(&exits_with(self.command(line)?, code)?);
        contains_all(&output, phrases).map(|()| output)
    }

    /// Runs regent with `--json`, and returns the result that follows the events.
    #[track_caller]
    fn json(&self, line: &str) -> Result<Value> {
        last_line(&self.run(&format!("--json {line}"))?)
    }

    /// Runs a script on a node with `sh -eu` and the administrator's kubeconfig. Returns its standard output.
    #[track_caller]
    fn ssh(&self, node: &str, script: &str) -> Result<String> {
        self.run(&ssh_line(node, script))
    }

    /// Runs regent with `REGENT_FAILPOINT`.
    fn with_failpoint(&self, line: &str, point: &str) -> Result<Output> {
        let mut command = self.command(line)?;
        command.env("REGENT_FAILPOINT", point);
        finish(command)
    }

    /// Requires that regent kills itself at the failpoint. Returns all output.
    #[track_caller]
    fn dies_at(&self, line: &str, point: &str) -> Result<String> {
        let output = self.with_failpoint(line, point)?;
        expect(
            is_killed(&output),
            format_args!("a kill at {point}, not {}", printed(&output)),
        )?;
        Ok(printed(&output))
    }

    /// Requires that `up` has nothing to do.
    #[track_caller]
    fn is_unchanged(&self) -> Result {
        contains(self.run("up --json")?, r#""up":"unchanged""#)
    }

    /// Requires that `up` has something to do, and does it.
    #[track_caller]
    fn up_changes_it(&self) -> Result {
        equal(&self.json("up")?["up"], "changed")
    }

    /// Runs `status` with these flags, and requires the exit code 1 exactly if a check fails. Returns its output.
    #[track_caller]
    fn status_with(&self, flags: &str) -> Result<String> {
        let output = self.output(&format!("status {flags}"))?;
        let text = String::from_utf8(output.stdout.clone())?;
        let fails = text.contains("\nmissing  ") || text.contains(r#""missing":""#);
        expect(output.status.code() == Some(fails.into()), printed(&output)).map(|()| text)
    }

    /// The result of `status --json`.
    #[track_caller]
    fn status(&self) -> Result<Value> {
        last_line(&self.status_with("--json")?)
    }

    /// Waits until every check of `status` passes.
    fn is_healthy(&self) -> Result {
        eventually_within(RECOVERED, || {
            let status = self.status()?;
            let checks = status["checks"].as_array().ok_or("no checks")?;
            let is_healthy =
                !checks.is_empty() && checks.iter().all(|check| check["missing"].is_null());
            expect(
                is_healthy,
                format_args!("a healthy cluster: {}", status["checks"]),
            )
        })
    }

    /// If there is a cluster, requires that it is healthy and that `kubectl logs` works on every node with a DNS pod.
    fn works_if_it_exists(&self) -> Result {
        let is_absent = |status| printed(&status).contains("no lab or cluster");
        if !self.file().exists() || is_absent(self.output("status")?) {
            return Ok(());
        }
        self.is_healthy()?;
        let logs = "kubectl logs --namespace=kube-system --selector=k8s-app=kube-dns --tail=20";
        eventually(|| contains(self.run(logs)?, "CoreDNS"))
    }

    /// Creates a ConfigMap, with retries. An attempt that was not acknowledged may have created it.
    fn store(&self, name: &str) -> Result {
        eventually(|| {
            match self.run(&format!(
                "kubectl --request-timeout=3s create configmap {name}"
            )) {
                Err(error) if !error.to_string().contains("already exists") => Err(error),
                _ => Ok(()),
            }
        })
    }

    /// Tries once to create a ConfigMap. Returns true on success.
    fn try_to_store(&self, name: &str) -> Result<bool> {
        let output = self.output(&format!(
            "kubectl --request-timeout=3s create configmap {name}"
        ))?;
        Ok(output.status.success())
    }

    /// Requires the ConfigMaps with these names, which spaces separate.
    #[track_caller]
    fn has_stored(&self, names: &str) -> Result {
        self.run(&format!("kubectl get configmaps {names}"))
            .map(drop)
    }

    /// Requires exactly these Nodes, which spaces separate.
    #[track_caller]
    fn has_nodes(&self, names: &str) -> Result {
        equal(self.get("nodes", ".items[*].metadata.name")?, names)
    }

    /// Returns a field of Kubernetes objects.
    #[track_caller]
    fn get(&self, objects: &str, path: &str) -> Result<String> {
        self.run(&format!(
            "kubectl get {objects} {}",
            quote(&format!("--output=jsonpath={{{path}}}"))
        ))
    }

    #[track_caller]
    fn apply(&self, manifest: &str) -> Result {
        self.put("app.yaml", manifest)?;
        self.run("kubectl apply --filename app.yaml").map(drop)
    }

    /// Applies a manifest that has a Deployment `app`, and waits until that is rolled out.
    #[track_caller]
    fn deploy(&self, manifest: &str) -> Result {
        self.apply(manifest)?;
        self.run(ROLLOUT).map(drop)
    }

    /// Creates the age key `key.txt` unless it exists, and returns its recipient.
    fn age_recipient(&self) -> Result<String> {
        let recipient =
            self.shell("[ -e key.txt ] || age-keygen -o key.txt; age-keygen -y key.txt")?;
        Ok(recipient.trim().to_owned())
    }
}

/// The arguments with which [`Regent::ssh`] runs a script.
pub fn ssh_line(node: &str, script: &str) -> String {
    let script = quote(&format!(
        "export KUBECONFIG=/etc/kubernetes/admin.conf\n{script}"
    ));
    format!("ssh {node} {}", quote(&format!("sh -euc {script}")))
}

/// Parses the last line of a command's output as JSON.
pub fn last_line(output: &str) -> Result<Value> {
    let line = output.lines().last().unwrap_or_default();
    Ok(line
        .parse()
        .map_err(|_| format!("no JSON result in: {output}"))?)
}
