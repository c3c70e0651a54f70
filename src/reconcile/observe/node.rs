//! Observes one node by running read-only scripts on it, and parses their output.
//!
//! The scripts print one optional `key=value` per line. They start few processes: each costs milliseconds, or a tenth
//! of a second on an emulated CPU. They also capture output whole, because the shell's `read` is as slow on a few
//! thousand characters.

use std::collections::BTreeSet;

use jiff::Timestamp;
use regent_clients::kubernetes::{control_plane_image, is_loopback};
use regent_infra::node::{CommandFailure, Node, NodeError, script_file};
use regent_model::certificate;
use regent_model::plan::render::backup::{self, id_for};
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::render::{REMOVAL, renewal, step_aside};
use regent_model::plan::{NodePlan, NodeRole, Plan, PlannedFile};

use super::ObserveTimeouts;
use super::certificates::{Certificate, Certificates, certificates};
use crate::actions::etcd_data::EXISTING;
use crate::actions::kubeadm::CUT_SHORT;
use crate::actions::load_balancer::RUNS_AS_IT_IS;
use crate::observe::haproxy::{is_closed, servers};
use crate::observe::state::kubeadm::{ETCD_CLIENT, KUBELET, all_files};
use crate::observe::state::{Backups, Kubeadm, NodeObservation};

/// The certificates to read, relative to the certificate directory. The CAs come first.
const CERTIFICATES: [&str; 10] = [
    "ca.crt",
    "front-proxy-ca.crt",
    "etcd/ca.crt",
    "apiserver.crt",
    "apiserver-etcd-client.crt",
    "apiserver-kubelet-client.crt",
    "front-proxy-client.crt",
    "etcd/healthcheck-client.crt",
    "etcd/peer.crt",
    "etcd/server.crt",
];

/// The certificates that belong to an existing etcd. regent does not renew them, so it does not read their expiry.
const OF_EXISTING_ETCD: [&str; 2] = ["etcd/ca.crt", "apiserver-etcd-client.crt"];

/// Shell text that defines `api_flag NAME`, which prints a flag of the node's API server.
pub(crate) const API_FLAG: &str = include_str!("../scripts/api-server-flags.sh");

/// Joins the scripts that apply to a node.
fn script(node: &NodePlan, plan: &Plan, timeouts: ObserveTimeouts) -> String {
    let mut script = ": observe the node\nset +e\n".to_owned();
    script += &script_file!("../scripts/observe-node.sh").plain();
    let paths: Vec<_> = node.files.iter().map(|file| file.path.as_str()).collect();
    // Paths that can be written to a node need no quotes.
    script.extend(["sha256sum ", &paths.join(" "), " 2>/dev/null\n"]);
    if node.joins() && !(plan.images.is_empty() && plan.addons.images.is_empty()) {
        // If containerd is down, `ctr` would wait ten seconds, and the whole node would count as unreachable.
        let wait = format!("{}ms", (timeouts.node / 2).as_millis());
        script += &script_file!("../scripts/observe-images.sh").with_arguments([wait]);
    }
    if let (Some(backup), NodeRole::ControlPlane) = (&plan.backup, node.role) {
        script += &id_for(&plan.layout);
        let arguments = [backup.to.to_string(), plan.cluster.to_string()];
        script += &script_file!("../scripts/observe-backups.sh").with_arguments(arguments);
    }
    let units = [
        ("regent-api-redirect", node.has_proxy()),
        ("regent-step-aside", node.has_file(step_aside::FILES[0])),
        (renewal::UNIT, node.has_file(renewal::FILES[0])),
    ];
    let units = Vec::from_iter(
        units
            .into_iter()
            .filter_map(|(unit, has)| has.then_some(unit)),
    );
    if !units.is_empty() {
        script += &script_file!("../scripts/observe-services.sh").with_arguments(units);
    }
    if node.balances() {
        script += RUNS_AS_IT_IS;
        let endpoint = plan.network.endpoint.to_string();
        let Balancer {
            ca,
            socket,
            haproxy,
            keepalived,
            ..
        } = *Balancer::of(node);
        let arguments = [endpoint.as_str(), ca, socket, haproxy, keepalived];
        script += &script_file!("../scripts/observe-load-balancer.sh").with_arguments(arguments);
    }
    if let Some(host) = plan
        .called_host()
        .filter(|_| node.joins() && node.kind().is_host())
    {
        script.extend([
            "echo \"place=$(timeout 2 getent ahostsv4 ",
            host,
            " | sed -n '1s/ .*//p')\"\n",
        ]);
    }
    if !node.kind().is_installed_by_regent() {
        script += &script_file!("../scripts/observe-other-runtime.sh").plain();
        script.extend(["[ -e ", REMOVAL, " ] && echo removable=yes\n"]);
    }
    if node.role != NodeRole::LoadBalancer {
        script += CUT_SHORT;
        let mut certificates = CERTIFICATES.to_vec();
        if node.role == NodeRole::ControlPlane && plan.existing_etcd.is_some() {
            script += &script_file!("../scripts/observe-etcd-client.sh").plain();
            if !node.kind().is_installed_by_regent() {
                script += API_FLAG;
                script += &script_file!("../scripts/observe-etcd-client-files.sh")
                    .with_arguments(ETCD_CLIENT);
            }
            certificates.retain(|file| !OF_EXISTING_ETCD.contains(file));
        }
        script += &script_file!("../scripts/observe-kubernetes.sh").with_arguments(certificates);
    }
    script + "exit 0\n"
}

/// Why a node counts as unreachable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ObserveError {
    #[error("the observation script {0}")]
    Script(CommandFailure),
    #[error(transparent)]
    Node(NodeError),
    #[error("no answer")]
    NoAnswer,
}

/// Observes a node.
pub(crate) async fn observe_node(
    session: &Node,
    node: &NodePlan,
    plan: &Plan,
    timeouts: ObserveTimeouts,
) -> Result<NodeObservation, ObserveError> {
    let running = session
        .script(script(node, plan, timeouts))
        .deadline(timeouts.node)
        .run();
    let answer = match node.kind().is_on_server() {
        false => {
            timeouts
                .answer_within(node.address, timeouts.node, running)
                .await
        }
        // A server's firewall may drop the probe of its kernel, so only the script's answer counts.
        true => node_time::timeout(timeouts.node, running).await.ok(),
    };
    match answer {
        Some(Ok(text)) => Ok(parse_observation(&text, node, Timestamp::now())),
        // The script and its partial output would not help a user.
        Some(Err(NodeError::Command(error))) => Err(ObserveError::Script(error.failure)),
        Some(Err(error)) => Err(ObserveError::Node(error)),
        None => Err(ObserveError::NoAnswer),
    }
}

/// etcd's static pod.
const POD: &str = "manifests/etcd.yaml";

fn parse_observation(text: &str, node: &NodePlan, clock: Timestamp) -> NodeObservation {
    let (values, pem) = text.split_once("--- certificates\n").unwrap_or((text, ""));
    let of_key = |key: &'static str| {
        let lines = values.lines();
        lines.filter_map(move |line| line.strip_prefix(key)?.strip_prefix('='))
    };
    let all = |key| of_key(key).map(str::to_owned);
    let value = |key| of_key(key).next();
    let word = |key| Some(value(key)?.split_whitespace().next()?.to_owned());
    // `HASH  PATH`, as `sha256sum` prints it.
    let hash = |file: &PlannedFile| {
        let suffix = format!("  {}", file.path);
        let hash = values.lines().find_map(|line| line.strip_suffix(&suffix));
        (file.path.clone(), hash.unwrap_or_default().to_owned())
    };
    let mut units = value("units").unwrap_or_default().split_whitespace();
    let mut active = || matches!(units.next(), Some("active" | "activating"));
    let [busy, kubelet, runtime] = [active(), active(), active()];
    let backup_failed = units.next() == Some("failed");
    // At a boot, timers start before kubelet.
    let timer_stopped = kubelet && units.next().is_some_and(|state| state != "active");
    let now = value("now").and_then(seconds);
    // `FILE:    server: URL`, as `grep` prints it. The first server of a file counts.
    let server = |line: &str| {
        let (file, named) = line.split_once(':')?;
        let server = named.trim_start().strip_prefix("server: ")?;
        // A control-plane node's kubelet uses its own API server. On a worker, any other kubeconfig is a user's copy.
        let counts = (node.role == NodeRole::ControlPlane) != (file == "kubelet.conf");
        let counts = counts && !(node.kind().is_host() && is_loopback(server.trim()));
        counts.then(|| (file.to_owned(), server.trim().to_owned()))
    };
    // `FILE:--initial-cluster-state=existing`.
    let existing = values
        .lines()
        .any(|line| line.starts_with(POD) && line.ends_with(EXISTING));
    // `FILE:    image: REFERENCE`.
    let static_pod_version = |line: &str| {
        let (_, image) = line.strip_prefix("manifests/")?.split_once("image: ")?;
        let image = image.split_whitespace().next()?.trim_matches(['"', '\'']);
        control_plane_image(image).map(|(_, version)| version)
    };
    // If there is no backup, the name is the unexpanded pattern.
    let backup = value("backup");
    let mut files: BTreeSet<_> = all("file").collect();
    if node.kind().is_host() {
        // The server's own static pods and certificates say nothing about how far it has joined.
        files.retain(|file| all_files().any(|known| known == file));
    }
    // In regent's image kubelet starts only with its configuration. So that file, and maybe all others, was removed
    // since.
    let config_removed =
        kubelet && node.joins() && node.kind().has_regent_image() && !files.contains(KUBELET);
    let Certificates {
        authorities,
        others,
    } = certificates(pem, node.role);
    let ends = |all: Vec<Certificate>| {
        let all = all.into_iter();
        all.map(|one| (one.subject, one.end)).collect()
    };
    let statistics = Vec::from_iter(of_key("servers")).join("\n");
    NodeObservation {
        configured: word("configured"),
        files: node.files.iter().map(hash).collect(),
        ca: certificate::fingerprint(of_file(pem, "ca.crt").as_bytes()),
        rotating: value("rotating").is_some(),
        pinned: value("pinned").is_some(),
        etcd_client: word("client"),
        kubeadm: Kubeadm {
            busy,
            data: value("data").is_some(),
            // A host node's static pod stays as kubeadm wrote it, because plain `kubeadm upgrade` rewrites it so.
            founds: files.contains(POD) && !existing && node.kind().has_regent_image(),
            files,
            emptied: value("emptied").is_some() || config_removed,
        },
        // kubelet can do nothing without its runtime.
        kubelet: kubelet && (runtime || value("runtime").is_some()),
        control_plane: values.lines().filter_map(static_pod_version).min(),
        containers: all("task").collect(),
        archives: all("archive").collect(),
        images: all("image").collect(),
        has_removable_services: value("removable").is_some(),
        // At a boot they start before kubelet.
        stopped_units: all("stopped")
            .filter(|_| kubelet || value("balancing").is_some())
            .collect(),
        // The script joins the CA's lines with commas.
        balancing: value("balancing")
            .and_then(|pem| certificate::fingerprint(pem.replace(',', "\n").as_bytes())),
        endpoint: value("endpoint").is_some(),
        servers: servers(&statistics),
        is_closed: is_closed(&statistics),
        booted: now.and_then(|now| booted(now, value("uptime")?, value("init")?)),
        now,
        earlier_clock: now.map(|now| now.min(clock)),
        backups: Backups {
            newest: backup
                .filter(|name| !name.is_empty() && !name.contains('?'))
                .map(str::to_owned),
            failed: backup.is_some() && backup_failed,
            is_stopped: timer_stopped && node.has_file(backup::FILES[2]),
        },
        kubeconfigs: values.lines().rev().filter_map(server).collect(),
        place: value("place").and_then(|place| place.parse().ok()),
        sans: others.iter().find_map(|one| one.sans.clone()),
        certificates: ends(others),
        authorities: ends(authorities),
    }
}

/// Extracts the certificates that follow a file's name. File names contain a dot, and PEM lines do not.
fn of_file(text: &str, name: &str) -> String {
    let lines = text.lines().skip_while(|line| *line != name).skip(1);
    let lines: Vec<_> = lines.take_while(|line| !line.contains('.')).collect();
    lines.join("\n")
}

fn seconds(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let nanoseconds = fraction.get(..9).unwrap_or(fraction).parse().ok()?;
    Timestamp::new(seconds.parse().ok()?, nanoseconds).ok()
}

/// The start time of PID 1. In a container that differs from the kernel's boot, which `/proc/uptime` counts from. Field
/// 22 of a process's `stat` counts from the same moment, in hundredths of a second.
fn booted(now: Timestamp, uptime: &str, init: &str) -> Option<Timestamp> {
    let uptime: f64 = uptime.split_whitespace().next()?.parse().ok()?;
    // Field 2 is a name in parentheses, which may contain spaces.
    let (_, values) = init.rsplit_once(')')?;
    let started: f64 = values.split_whitespace().nth(19)?.parse().ok()?;
    let age = (uptime - started / 100.0).max(0.0) * f64::from(node_time::slowdown());
    now.checked_sub(jiff::SignedDuration::try_from_secs_f64(age).ok()?)
        .ok()
}

#[cfg(test)]
mod tests;
