//! Asks the nodes and admission control for what no health check needs.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use regent_clients::etcd::ask_on_node;
use regent_clients::kubernetes::{DeadWebhook, Kubernetes};
use regent_infra::fault::MEMORY_LEFT;
use regent_infra::lab::ActiveFault;
use regent_infra::node::script_file;
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_model::redact::redact;
use regent_model::text::printable;
use serde::Deserialize;

use crate::lookup::connect_api;
use crate::{ObserveTimeouts, ObservedState, startup_error};

/// An API server waits 10 s for a webhook, unless its configuration says otherwise.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(11);

/// The most characters of a quoted message.
const MAX_QUOTE: usize = 300;

/// What the rules know beyond an observation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    /// The nodes that answered.
    pub(super) nodes: BTreeMap<NodeName, NodeEvidence>,
    pub(super) faults: Vec<ActiveFault>,
    pub(super) webhook: Option<DeadWebhook>,
    /// The controllers in `kube-system` that could not create a pod, with the reason, the latest first.
    pub(super) refused_pods: Vec<(String, String)>,
    /// When it was collected, by regent's clock.
    pub(super) at: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct NodeEvidence {
    /// How many seconds its clock is ahead of regent's.
    pub(super) clock_offset: Option<i64>,
    pub(super) forwards: Option<bool>,
    /// etcd's comes first.
    pub(super) disks: Vec<Disk>,
    /// The available memory and all of it, in MiB.
    pub(super) memory: Option<(i64, i64)>,
    /// The units that should run and do not, in the order in which they need each other.
    pub(super) units: Vec<StoppedUnit>,
    /// The static pods that have a manifest, in the same order.
    pub(super) components: Vec<Component>,
    /// Kubelet's last error about its Node or its Lease.
    pub(super) report_error: Option<String>,
    /// The components whose manifests have changed in the last two minutes.
    pub(super) edited: Vec<String>,
    /// Whether its API server, if it has one, is configured to encrypt what it stores.
    pub(super) encrypts: Option<bool>,
    /// The mean time for which etcd has waited for its disk since its start.
    pub(super) fsync_seconds: Option<f64>,
    /// The mount point of the backups' directory, if that exists.
    pub(super) backup_mount: Option<String>,
    /// The mount points in `/etc/fstab`.
    pub(super) fstab: Vec<String>,
}

/// The file system of a directory.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Disk {
    pub(super) directory: String,
    pub(super) is_read_only: bool,
    pub(super) size_bytes: u64,
    pub(super) free_bytes: u64,
    /// `None` if it has no fixed number.
    pub(super) free_inodes: Option<u64>,
}

impl Disk {
    /// As kubelet counts it. `df` leaves reserved blocks out of the size.
    pub(super) fn percent_free(&self) -> u64 {
        self.free_bytes
            .saturating_mul(100)
            .checked_div(self.size_bytes)
            .unwrap_or(100)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct StoppedUnit {
    pub(super) name: String,
    pub(super) state: UnitState,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum UnitState {
    Stopped,
    /// By SIGSTOP, which systemd does not notice.
    Paused,
    /// It exits, with this last error.
    Failed(Option<String>),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Component {
    pub(super) name: String,
    pub(super) process: Process,
    pub(super) last_exit: Option<Exit>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Process {
    Running,
    /// By SIGSTOP.
    Paused,
    /// With kubelet's last error about it.
    Absent(Option<String>),
}

/// The end of a container.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Exit {
    pub(super) seconds_ago: i64,
    pub(super) code: i32,
    pub(super) is_out_of_memory: bool,
    pub(super) message: Option<String>,
    /// The path of its log on the node.
    pub(super) log: String,
}

/// containerd's file `status` of a container.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerStatus {
    /// In nanoseconds.
    finished_at: i64,
    exit_code: i32,
    reason: String,
    message: String,
}

impl Evidence {
    /// Asks every running node, and admission control if a check fails while the API answers.
    pub(crate) async fn collect(site: &Site, observed: &ObservedState) -> Self {
        let nodes = site.plan.nodes.iter();
        let running = nodes.filter(|node| observed.domain(&node.name) == DomainState::Running);
        let asked = running.map(async |node| Some((node.name.clone(), examine(site, node).await?)));
        let webhook = async {
            observed.api.observation().filter(|_| !observed.healthy())?;
            let kubeconfig = site.kubeconfig();
            let asked = node_time::timeout(WEBHOOK_TIMEOUT, Kubernetes::dead_webhook(&kubeconfig));
            asked.await.ok()?.ok()?
        };
        let refused_pods = async {
            observed.api.observation().filter(|_| !observed.healthy())?;
            let asked = async { connect_api(site).await?.refused_system_pods().await };
            node_time::timeout(ObserveTimeouts::for_status(&site.plan).node, asked)
                .await
                .ok()?
                .ok()
        };
        let (nodes, webhook, refused_pods) =
            futures::join!(on_nodes(asked), Box::pin(webhook), Box::pin(refused_pods));
        Self {
            nodes: nodes.into_iter().flatten().collect(),
            faults: site.lab.with_record(|it| it.faults.clone()),
            webhook,
            refused_pods: refused_pods.unwrap_or_default(),
            at: Timestamp::now(),
        }
    }
}

async fn examine(site: &Site, node: &NodePlan) -> Option<NodeEvidence> {
    let timeouts = ObserveTimeouts::for_status(&site.plan);
    // A node without free memory answers slowly, and that is the answer that matters.
    let limit = 2 * timeouts.node;
    let run = site
        .node(&node.name)?
        .script(script(&site.plan, node))
        .deadline(limit)
        .run();
    let asked = Timestamp::now();
    let text = match node.kind().is_on_server() {
        true => run.await,
        false => timeouts.answer_within(node.address, limit, run).await?,
    };
    Some(parse(&text.ok()?, asked))
}

fn script(plan: &Plan, node: &NodePlan) -> String {
    let backup = plan
        .backup
        .as_ref()
        .filter(|_| node.role == NodeRole::ControlPlane);
    let mut arguments = vec![backup.map_or("", |it| it.to.as_str())];
    if node.role != NodeRole::LoadBalancer {
        // An adopted node may have another runtime beside an unused containerd.
        arguments.extend(node.kind().is_installed_by_regent().then_some("containerd"));
        arguments.push("kubelet");
    }
    if node.balances() {
        arguments.extend([Balancer::of(node).haproxy, Balancer::of(node).keepalived]);
    }
    let mut script = ": examine the node\nset +e\n".to_owned();
    if !node.has_member() {
        // The image has that directory on every node.
        script += "REGENT_ETCD_DATA=\n";
    }
    script += &script_file!("examine-node.sh").with_arguments(arguments);
    script += MEMORY_LEFT;
    script += "echo \"memory=$(left) $(awk '$1 == \"MemTotal:\" { print int($2 / 1024) }' /proc/meminfo)\"\n";
    if node.has_member() {
        // A paused member accepts the connection, and never answers.
        script += "pgrep -x --runstates T --ns $$ --nslist net etcd >/dev/null ||\n";
        script += &ask_on_node("/metrics");
        script +=
            " | sed -n 's/^etcd_disk_wal_fsync_duration_seconds_\\(sum\\|count\\) /fsync-\\1=/p'\n";
    }
    script + "exit 0\n"
}

/// Makes a program's message fit for one line. Without backticks, it cannot pass for one of regent's commands.
pub(super) fn quote(message: &str) -> Option<String> {
    let message = printable(&redact(message).replace('`', "'"), MAX_QUOTE);
    (!message.is_empty()).then_some(message)
}

/// Quotes a line of a log, without its header.
fn quote_log(line: &str) -> Option<String> {
    let marked =
        startup_error(line).filter(|reason| !line.trim().starts_with(reason.trim_end_matches('…')));
    let plain = ["] ", " msg="]
        .iter()
        .find_map(|end| Some(line.split_once(end)?.1));
    quote(marked.as_deref().or(plain).unwrap_or(line))
}

/// `asked` is when the script started, by regent's clock.
pub(super) fn parse(text: &str, asked: Timestamp) -> NodeEvidence {
    let lines = Vec::from_iter(text.lines().filter_map(|line| line.split_once('=')));
    let all = |key: &'static str| lines.iter().filter(move |it| it.0 == key).map(|it| it.1);
    let now = all("now").find_map(|it| it.parse::<i64>().ok());
    let number = |key| all(key).find_map(|it| it.parse::<f64>().ok());
    let mut components = Vec::from_iter(all("process").filter_map(component));
    for (at, (_, line)) in lines.iter().enumerate().filter(|(_, it)| it.0 == "exit") {
        let said = lines.iter().skip(at + 1).take_while(|it| it.0 == "said");
        let Some((name, exit)) =
            now.and_then(|now| exit(line, &Vec::from_iter(said.map(|it| it.1)), now))
        else {
            continue;
        };
        let is_later = |it: &&mut Component| {
            it.last_exit
                .as_ref()
                .is_none_or(|last| exit.seconds_ago < last.seconds_ago)
        };
        if let Some(component) = components
            .iter_mut()
            .find(|it| it.name == name)
            .filter(is_later)
        {
            component.last_exit = Some(exit);
        }
    }
    let memory = |line: &str| {
        let (left, all) = line.split_once(' ')?;
        left.parse().ok().zip(all.parse().ok())
    };
    // A few slow writes at its start say little.
    let fsyncs = number("fsync-count").filter(|count| *count >= 100.0);
    NodeEvidence {
        clock_offset: now.map(|now| now.saturating_sub(asked.as_second())),
        forwards: all("forwarding").next().map(|it| it == "1"),
        disks: all("disk").filter_map(disk).collect(),
        memory: all("memory").find_map(memory),
        units: all("unit").filter_map(unit).collect(),
        components,
        report_error: all("report-error").find_map(quote_log),
        edited: all("edited").map(str::to_owned).collect(),
        encrypts: all("encrypts").next().map(|it| it != "0"),
        fsync_seconds: number("fsync-sum")
            .zip(fsyncs)
            .map(|(sum, count)| sum / count),
        backup_mount: all("backup-mount").find_map(quote),
        fstab: all("fstab").filter_map(quote).collect(),
    }
}

/// A path that can stand in a command as it is.
fn plain_path(path: &str) -> Option<String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    (path.starts_with('/') && path.chars().all(is_plain)).then(|| path.to_owned())
}

/// `ro|rw SIZE FREE INODES FREE-INODES DIRECTORY`
fn disk(line: &str) -> Option<Disk> {
    let [mode, size, free, inodes, free_inodes, directory] =
        *Vec::from_iter(line.split_whitespace())
    else {
        return None;
    };
    Some(Disk {
        directory: plain_path(directory)?,
        is_read_only: mode == "ro",
        size_bytes: size.parse().ok()?,
        free_bytes: free.parse().ok()?,
        free_inodes: free_inodes.parse().ok().filter(|_| inodes != "0"),
    })
}

/// `NAME STATE [MESSAGE]`, where the name is one that regent has passed.
fn named(line: &str) -> Option<(String, &str, Option<String>)> {
    let mut words = line.splitn(3, ' ');
    let is_name = |name: &&str| {
        name.chars()
            .all(|letter| letter.is_ascii_lowercase() || "-.".contains(letter))
    };
    Some((
        words.next().filter(is_name)?.to_owned(),
        words.next()?,
        words.next().and_then(quote_log),
    ))
}

fn unit(line: &str) -> Option<StoppedUnit> {
    let (name, state, last_error) = named(line)?;
    let state = match state {
        "paused" => UnitState::Paused,
        // systemd calls a unit activating while it waits to restart it.
        "failed" | "activating" => UnitState::Failed(last_error),
        _ => UnitState::Stopped,
    };
    Some(StoppedUnit { name, state })
}

fn component(line: &str) -> Option<Component> {
    let (name, state, error) = named(line)?;
    let process = match state {
        "none" => Process::Absent(error),
        "T" => Process::Paused,
        _ => Process::Running,
    };
    Some(Component {
        name,
        process,
        last_exit: None,
    })
}

/// `COMPONENT LOG STATUS`, and the lines of that log that may have the reason.
fn exit<'a>(line: &'a str, said: &[&str], now: i64) -> Option<(&'a str, Exit)> {
    let mut words = line.splitn(3, ' ');
    let (name, log) = (words.next()?, plain_path(words.next()?)?);
    let status: ContainerStatus = serde_json::from_str(words.next()?).ok()?;
    let exit = Exit {
        seconds_ago: now.saturating_sub(status.finished_at / 1_000_000_000),
        code: status.exit_code,
        is_out_of_memory: status.reason == "OOMKilled",
        message: quote(&startup_error(&said.join("\n")).unwrap_or(status.message)),
        log,
    };
    Some((name, exit))
}
