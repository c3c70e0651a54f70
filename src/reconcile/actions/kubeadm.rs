//! Runs kubeadm on a node as a transient systemd unit with its own log. If regent dies, kubeadm continues, and the next
//! run waits for it (`Action::Await`).

mod failure;

use std::net::Ipv4Addr;
use std::time::Duration;

use regent_infra::node::{KUBE_ENV, Output, quoted, script_file};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::config::yaml;
use regent_model::name::NodeName;
use serde_json::Value;

use crate::ReconcileError;
use crate::actions::etcd_data::WITHOUT_LOG;
use crate::actions::force_new_cluster::KEEP;
use crate::actions::shell;
use crate::lookup::{planned_or_leaving, run_script, script_succeeds, session};

/// Limits a whole kubeadm run. kubeadm limits each of its own waits: 2 minutes for the control plane and for each etcd
/// call, and 1 minute for the others (see `render::kubeadm`).
const KUBEADM_TIMEOUT: Duration = Duration::from_secs(600);

/// The number of log lines that are fetched after a failure.
const LOG_TAIL_LINES: u32 = 2000;

/// The `sed` arguments that strip colours, and the two dozen kernel options that kubeadm lists before an error. They
/// also drop a patch that kubeadm could not apply, which may contain secrets.
const LOG_FILTER: &str = r#"-e 's/\x1b\[[0-9;]*m//g' -e '/^[A-Z0-9_]\+: /d' -e '/^\[\?{"/d'"#;

/// A kubeadm command that changes the node.
pub(crate) struct Invocation<'a> {
    /// The command's name in messages, such as `kubeadm init`.
    pub(crate) what: &'static str,
    /// The arguments after `kubeadm`, as shell text. The configuration file is at [`CONFIG`].
    pub(crate) arguments: &'a str,
    /// Shell text that runs in the same unit if kubeadm succeeds, without `set -e`.
    pub(crate) then: Option<&'a str>,
    /// The configuration file's text, which contains secrets.
    pub(crate) config: String,
    /// The address of the node's own API server, if kubelet is about to start it and wait for it.
    pub(crate) api: Option<Ipv4Addr>,
}

impl<'a> Invocation<'a> {
    /// A command that nothing follows, and that starts no API server.
    pub(crate) fn new(what: &'static str, arguments: &'a str, config: String) -> Self {
        Self {
            what,
            arguments,
            then: None,
            config,
            api: None,
        }
    }
}

/// kubeadm's configuration file. It is in `/run`, so its secrets do not survive a reboot.
pub(crate) const CONFIG: &str = "/run/regent/kubeadm.yaml";

/// The shell command that writes a root-only file below `/run/regent`. The text appears in no process list.
pub(crate) fn write(path: &str, text: &str) -> String {
    let text = quoted([text]);
    format!("(umask 077; [ -d /run/regent ] || mkdir /run/regent; printf %s {text} >{path})\n")
}

/// Edits each document of a kubeadm configuration file. One that becomes null is left out.
pub(crate) fn edit_config(file: &str, edit: impl Fn(&mut Value)) -> Result<String, ReconcileError> {
    let documents = yaml::documents(file).map_err(|error| {
        let line = error.line;
        ReconcileError::Mismatch(format!(
            "kubeadm's configuration is not YAML at line {line}"
        ))
    })?;
    let mut written = Vec::new();
    for mut value in documents.into_iter().map(|document| document.value) {
        edit(&mut value);
        if !value.is_null() {
            written.push(yaml::to_string(&value)?);
        }
    }
    Ok(yaml::join(written))
}

/// Runs kubeadm on the node and waits for it.
pub(crate) async fn run(
    site: &Site,
    node: &NodeName,
    run: Invocation<'_>,
) -> Result<(), ReconcileError> {
    run_after(site, node, "", run).await
}

/// Like [`run`], after the shell text `first`, in the same SSH command.
pub(crate) async fn run_after(
    site: &Site,
    node: &NodeName,
    first: &str,
    run: Invocation<'_>,
) -> Result<(), ReconcileError> {
    let first = format!("{first}{}", write(CONFIG, &run.config));
    let capabilities = Capabilities::of(&site.plan);
    // A container's files are in the host's page cache, which survives the container.
    let flush = match capabilities.own_kernel {
        true => "sync",
        false => "nosync",
    };
    let port = site.plan.layout.api_port;
    let own_api = run.api.map(|address| format!("{address}:{port}"));
    let kubeadm = format!("kubeadm {}", run.arguments);
    let steps = shell::all_of([&*kubeadm].into_iter().chain(run.then));
    let body = script_file!("../scripts/run-kubeadm-steps.sh").with_arguments([
        CONFIG,
        flush,
        &own_api.unwrap_or_default(),
        &capabilities
            .timeouts
            .poll_interval
            .as_secs_f64()
            .to_string(),
    ]);
    let unit = shell::function("steps", &steps) + &body;
    in_unit(site, node, run.what, (&first, &unit)).await
}

/// Runs any shell text under `sh -eu` in kubeadm's unit: it continues if regent dies, and the next run waits for it.
pub(crate) async fn run_detached(
    site: &Site,
    node: &NodeName,
    what: &'static str,
    script: &str,
) -> Result<(), ReconcileError> {
    let unit = format!("exec >/var/log/regent/kubeadm.log 2>&1\nset -eu\n{script}\nsync");
    in_unit(site, node, what, ("", &unit)).await
}

/// Runs the shell text `first` directly, and then `unit` in the unit `regent-kubeadm`. Neither appears in a process list.
async fn in_unit(
    site: &Site,
    node: &NodeName,
    what: &'static str,
    (first, unit): (&str, &str),
) -> Result<(), ReconcileError> {
    let clear_log = script_file!("../scripts/clear-kubeadm-log.sh").plain();
    let unit = format!(
        "export {KUBE_ENV} {}\n{unit}",
        site.plan.layout.environment()
    );
    let run = script_file!("../scripts/run-in-kubeadm-unit.sh").with_arguments([unit]);
    // The first line is all that logs and errors show of the script.
    let script = format!(": {}\n{clear_log}{first}{run}", quoted(what.split(' ')));
    let script = session(site, node)?
        .script(script)
        .deadline(KUBEADM_TIMEOUT);
    check_status(site, node, what, &script.output().await?).await
}

/// Turns a failed unit into an error with its cause, and keeps its log in the lab's directory.
async fn check_status(
    site: &Site,
    node: &NodeName,
    what: &'static str,
    output: &Output,
) -> Result<(), ReconcileError> {
    if output.status == 0 {
        return Ok(());
    }
    let tail = format!(
        "sed {LOG_FILTER} /var/log/regent/kubeadm.log 2>/dev/null | tail -n {LOG_TAIL_LINES}"
    );
    let mut log = run_script(site, node, tail).await?;
    log.push_str(&String::from_utf8_lossy(&output.stderr));
    let path = site.lab.paths().failures();
    let whole = match failure::keep(&path, &format!("{node}: {what}"), &log) {
        Ok(()) => format!("the full output is in {path}"),
        Err(_) => "the full output is in /var/log/regent/kubeadm.log on the node".to_owned(),
    };
    Err(ReconcileError::Kubeadm {
        node: node.clone(),
        what,
        log: format!("{}{whole}", failure::cause(&log)),
    })
}

/// Waits for a kubeadm that an earlier run started.
pub(crate) async fn wait(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let script = "while systemctl is-active -q regent-kubeadm; do sleep 0.2; done";
    run_long(site, node, script).await
}

/// The files that [`reset`] keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Spare {
    /// Nothing, because the cluster has everything elsewhere.
    Nothing,
    /// The cluster's CA. The reset is refused if the node's member has data.
    Authority,
}

/// Removes what an unfinished kubeadm left on the node: files, containers and its member's data. That member must
/// already be out of etcd.
pub(crate) async fn reset(
    site: &Site,
    node: &NodeName,
    spare: Spare,
) -> Result<(), ReconcileError> {
    let mode = match spare {
        Spare::Nothing => "all",
        Spare::Authority => "keep-ca",
    };
    let etcd = match planned_or_leaving(site, node)?.has_member() {
        true => "member",
        false => "no-member",
    };
    let script = shell::with_prelude(
        &[
            &shell::function("archive_data_without_wal", WITHOUT_LOG),
            &shell::function("clear_interrupted_restore", KEEP),
        ],
        &script_file!("../scripts/reset-kubeadm-node.sh").with_arguments([mode, etcd]),
    );
    let script = match site.lab.place().kind(node).is_host() {
        true => super::host_kubeadm::keeping_owners_files(&site.plan, &script),
        false => script,
    };
    run_long(site, node, &script).await
}

/// Shell text that sets `cut` to the names of truncated kubeconfigs, each between two spaces.
pub(crate) const CUT_SHORT: &str = concat!(
    "\n",
    include_str!("../scripts/find-truncated-kubeconfigs.sh")
);

/// Shell text that succeeds if the node has an etcd write-ahead log.
pub(crate) const HAS_DATA: &str = r#"set -- "$REGENT_ETCD_DATA"/member/wal/*.wal; [ -e "$1" ]"#;

/// Whether the node has an etcd write-ahead log.
pub(crate) async fn has_data(site: &Site, node: &NodeName) -> Result<bool, ReconcileError> {
    script_succeeds(site, node, HAS_DATA).await
}

/// Runs a script with kubeadm's timeout.
async fn run_long(site: &Site, node: &NodeName, script: &str) -> Result<(), ReconcileError> {
    let script = session(site, node)?.script(script);
    script.deadline(KUBEADM_TIMEOUT).run().await?;
    Ok(())
}
