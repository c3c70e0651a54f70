//! The rules for a node's services and static pods.

use regent_model::plan::NodeRole;
use regent_model::plan::render::balancer::Balancer;

use super::Found;
use super::node::{NodeFacts, recent_exit};
use crate::diagnosis::evidence::{Component, Exit, Process, UnitState, quote};
use crate::diagnosis::messages::{Repair, recognise};

/// No longer than the pause between two diagnoses of a wait, so that only one of them counts an exit.
const FRESH_SECONDS: i64 = 10;

/// How long after an API server's exit its node's kubelet may still suffer from that.
const RECONNECTING_SECONDS: i64 = 120;

impl NodeFacts<'_> {
    /// Whether its API server has just been restarted. An edit of the manifest leaves no record of an exit.
    fn has_new_api_server(&self) -> bool {
        const NAME: &str = "kube-apiserver";
        let server = self.components().find(|it| it.name == NAME);
        let exit = server.and_then(|it| it.last_exit.as_ref());
        let mut edited = self.evidence.into_iter().flat_map(|it| &it.edited);
        exit.is_some_and(|it| it.seconds_ago < RECONNECTING_SECONDS) || edited.any(|it| it == NAME)
    }

    /// The finding for a program that exits with a known message.
    fn known_error(&self, program: &str, message: &str) -> Option<Found> {
        let (meaning, repair) = recognise(message)?;
        let (name, problem) = (
            self.name(),
            format!("{program} cannot run, because {meaning} ({message})"),
        );
        let remedy = match repair {
            Repair::Up => return Some(Found::new(problem, "run `regent up`")),
            Repair::Run(command, effect) => format!("{} {effect}", self.ssh(command)),
            Repair::Inspect(command, then) => format!("find it with {}, and {then}", self.ssh(command)),
            Repair::Setting if self.is_replaceable() => format!(
                "correct it in cluster.yaml and run `regent up`, or undo the edit on the node; `regent replace {name}` installs the node again"
            ),
            Repair::Setting => "correct it in cluster.yaml and run `regent up`, or undo the edit on the node".to_owned(),
            Repair::Data if program != "etcd" => return None,
            Repair::Data if self.is_replaceable() => format!("the other members have all data, and `regent replace {name}` copies it"),
            Repair::Data => "`regent restore` checks every member's database, and says which one to continue from".to_owned(),
        };
        Some(Found::lasting(problem, remedy))
    }
}

fn in_parentheses(message: Option<&str>) -> String {
    message.map(|it| format!(" ({it})")).unwrap_or_default()
}

pub(super) fn stopped_unit(it: &NodeFacts<'_>) -> Option<Found> {
    let unit = it
        .evidence?
        .units
        .first()
        .filter(|_| it.node.role == NodeRole::LoadBalancer || it.has_joined())?;
    let (node, name) = (it.name(), &unit.name);
    Some(match &unit.state {
        UnitState::Paused => Found::new(
            format!("{name} is paused by SIGSTOP"),
            format!(
                "run {}",
                it.ssh(&format!("systemctl kill --signal CONT {name}"))
            ),
        ),
        UnitState::Stopped => Found::new(format!("{name} has been stopped"), "run `regent up`"),
        UnitState::Failed(error) => error
            .as_ref()
            .and_then(|error| it.known_error(name, error))
            .unwrap_or_else(|| {
                Found::new(
                    format!("{name} exits{}", in_parentheses(error.as_deref())),
                    format!("read `regent logs {node} --unit {name}`"),
                )
                .open()
            }),
    })
}

pub(super) fn closed_balancer(it: &NodeFacts<'_>) -> Option<Found> {
    let socket = Balancer::of(it.node).socket;
    let enable = it.ssh(&format!(
        "echo enable frontend kubernetes | socat - {socket}"
    ));
    it.guest?.is_closed.then(|| {
        Found::lasting(
            "haproxy's frontend has been disabled, and accepts no connection",
            format!("run {enable}"),
        )
    })
}

pub(super) fn paused_component(it: &NodeFacts<'_>) -> Option<Found> {
    let name = &it
        .components()
        .find(|it| it.process == Process::Paused)?
        .name;
    let resume = it.ssh(&format!("pkill -CONT -x {name:.15}"));
    Some(Found::new(
        format!("{name} is paused by SIGSTOP"),
        format!("run {resume}"),
    ))
}

pub(super) fn missing_manifest(it: &NodeFacts<'_>) -> Option<Found> {
    const CONTROL_PLANE: [&str; 3] = [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ];
    let files = &it.guest.filter(|_| it.has_joined())?.kubeadm.files;
    let own = CONTROL_PLANE
        .into_iter()
        .filter(|_| it.node.role == NodeRole::ControlPlane);
    let mut wanted = it
        .node
        .has_member()
        .then_some("etcd")
        .into_iter()
        .chain(own);
    let name = wanted.find(|name| !files.contains(&format!("manifests/{name}.yaml")))?;
    let remedy = match it.node.kind().is_installed_by_regent() {
        true => "run `regent up`",
        false => "put it back; regent does not generate an adopted node's manifests",
    };
    Some(Found::new(
        format!("/etc/kubernetes/manifests/{name}.yaml is missing"),
        remedy,
    ))
}

pub(super) fn failed_component(it: &NodeFacts<'_>) -> Option<Found> {
    let observed = it.all.observed;
    let is_api_ready = observed.api.observation().is_some_and(|api| api.ready)
        && it.all.evidence.webhook.is_none()
        && !it.all.lacks_api_server();
    let explain = |component: &Component| {
        let (name, exit) = (&component.name, recent_exit(component));
        let Process::Absent(kubelet) = &component.process else {
            return None;
        };
        let messages = [exit.and_then(|it| it.message.as_ref()), kubelet.as_ref()];
        if let Some(known) = messages
            .into_iter()
            .flatten()
            .find_map(|message| it.known_error(name, message))
        {
            // An older cause may have been repaired, while kubelet waits before its next try.
            let lasts = known.lasts && exit.is_none_or(|it| it.seconds_ago < FRESH_SECONDS);
            return Some(Found { lasts, ..known });
        }
        // These exit whenever what they need is down.
        let is_own_fault = match name.as_str() {
            "etcd" => true,
            "kube-apiserver" => {
                observed.etcd.quorum
                    && (!it.node.has_member() || observed.etcd.is_healthy_on(it.node))
            }
            _ => is_api_ready && !observed.etcd.is_full(),
        };
        let is_replaced = it.evidence?.edited.contains(name) && messages == [None, None];
        is_own_fault.then(|| match exit {
            _ if is_replaced => Found::new(
                format!("{name} is down, and its manifest has changed in the last two minutes"),
                format!(
                    "kubelet takes up to a minute to start it again; if a check still fails then, suspect that change, and read {}",
                    it.ssh(&format!("tail -n 20 /var/log/containers/{name}-*"))
                ),
            )
            .open(),
            Some(Exit {
                code, message, log, ..
            }) => Found::new(
                format!(
                    "{name} has exited with status {code}{}",
                    in_parentheses(message.as_deref())
                ),
                format!("read {}", it.ssh(&format!("tail -n 50 {log}"))),
            )
            .open(),
            None => Found::new(
                format!(
                    "kubelet has not started {name}{}",
                    in_parentheses(kubelet.as_deref())
                ),
                format!("read `regent logs {} --unit kubelet`", it.name()),
            )
            .open(),
        })
    };
    it.components().find_map(explain)
}

/// Such a server stays ready until it restarts, and the obvious way to make the nodes alike would lose the key.
pub(super) fn missing_encryption(it: &NodeFacts<'_>) -> Option<Found> {
    let mut nodes = it.all.evidence.nodes.iter();
    let (other, _) = nodes.find(|(_, node)| node.encrypts == Some(true))?;
    (!it.evidence?.encrypts?).then(|| {
        Found::new(
            format!("kube-apiserver lacks --encryption-provider-config, so it cannot read what {other} encrypts"),
            format!("unless an operation is under way, copy that flag and its file from {other}; do not remove them there, since that file has the key"),
        )
    })
}

/// Kubelet registers its Node only when it starts.
pub(super) fn missing_node(it: &NodeFacts<'_>) -> Option<Found> {
    let is_missing = it.node.joins()
        && it.guest?.kubelet
        && it.has_joined()
        && it.all.observed.api.observation().is_some()
        && it.in_api().is_none()
        && !it.all.lacks_api_server();
    let error = in_parentheses(it.evidence?.report_error.as_deref());
    is_missing.then(|| {
        Found::new(
            format!("kubelet runs, but the cluster has no Node of that name{error}"),
            "`regent up` restarts kubelet, which registers a deleted Node again",
        )
        .open()
    })
}

/// A missing CNI plugin is left to the health check, which names it.
pub(super) fn unready_kubelet(it: &NodeFacts<'_>) -> Option<Found> {
    let node = it
        .in_api()
        .filter(|node| !node.ready && !node.without_network)?;
    // No kubelet can report then.
    if it.all.evidence.webhook.is_some() || it.all.observed.etcd.is_full() {
        return None;
    }
    let evidence = it.evidence?;
    let problem = match node.reason.as_deref()? {
        "KubeletNotReady" => format!(
            "kubelet reports that the node is not ready ({})",
            quote(node.message.as_ref()?)?
        ),
        // It reports to its own node's API server.
        _ if it.node.role == NodeRole::ControlPlane && it.all.lacks_api_server() => return None,
        _ if it.has_new_api_server() => return None,
        _ => format!(
            "kubelet runs, but a report to the API has failed in the last 20 s ({})",
            evidence.report_error.as_ref()?
        ),
    };
    Some(
        Found::new(
            problem,
            format!("read `regent logs {} --unit kubelet`", it.name()),
        )
        .open(),
    )
}
