//! The rules for one node.

use camino::Utf8Path;
use regent_infra::provider::DomainState;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan, NodeRole};

use super::{Facts, Found};
use crate::diagnosis::evidence::{Component, Disk, Exit, NodeEvidence, Process, quote};
use crate::diagnosis::messages::{Repair, recognise};
use crate::diagnosis::why_it_may_hang;
use crate::{Inside, NodeObservation, Stage};

/// Kubelet waits for up to five minutes before it restarts a container.
const RECENT_SECONDS: i64 = 360;

/// No longer than the pause between two diagnoses of a wait, so that only one of them counts an exit.
const FRESH_SECONDS: i64 = 10;

/// etcd reserves this much for its next log file, and exits if it cannot.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// Kubelet starts to evict pods at 85 % of the images' disk.
const LOW_DISK_PERCENT: u64 = 80;

const MAX_CLOCK_SECONDS: u64 = 60;

/// etcd's documentation asks for 10 ms at the 99th percentile.
const SLOW_FSYNC_SECONDS: f64 = 0.01;

pub(super) struct NodeFacts<'a> {
    all: &'a Facts<'a>,
    node: &'a NodePlan,
    guest: Option<&'a NodeObservation>,
    evidence: Option<&'a NodeEvidence>,
}

impl<'a> NodeFacts<'a> {
    pub(super) fn of(all: &'a Facts<'a>, node: &'a NodePlan) -> Self {
        let (guest, evidence) = (
            all.observed.guest(&node.name),
            all.evidence.nodes.get(&node.name),
        );
        Self {
            all,
            node,
            guest,
            evidence,
        }
    }

    pub(super) fn name(&self) -> &NodeName {
        &self.node.name
    }

    /// A command on this node, ready to paste.
    fn ssh(&self, command: &str) -> String {
        format!("`regent ssh {} '{command}'`", self.name())
    }

    fn disks(&self) -> impl Iterator<Item = &Disk> {
        self.evidence.into_iter().flat_map(|it| &it.disks)
    }

    fn components(&self) -> impl Iterator<Item = &Component> {
        self.evidence.into_iter().flat_map(|it| &it.components)
    }

    fn disk_name(&self, disk: &Disk) -> String {
        match disk.directory == self.all.plan.layout.etcd_data_dir.as_str() {
            true => format!("etcd's disk ({})", disk.directory),
            false => format!("the disk of {}", disk.directory),
        }
    }

    /// Whether the other members have a quorum, and so every acknowledged write. `replace` checks the pods' data itself.
    fn is_replaceable(&self) -> bool {
        let etcd = &self.all.observed.etcd;
        let is_spare = etcd
            .member(self.node)
            .is_none_or(|member| etcd.can_lose(member).is_ok());
        etcd.quorum && is_spare && self.node.kind().is_installed_by_regent()
    }

    /// Whether kubeadm has finished here. Until then, kubelet exits again and again.
    fn has_joined(&self) -> bool {
        !matches!(
            self.all.observed.stage(self.node),
            Some(Stage::Blank | Stage::Busy)
        )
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

fn recent_exit(component: &Component) -> Option<&Exit> {
    component
        .last_exit
        .as_ref()
        .filter(|it| it.seconds_ago < RECENT_SECONDS)
}

pub(super) fn fault(it: &NodeFacts<'_>) -> Option<Found> {
    let active = it
        .all
        .evidence
        .faults
        .iter()
        .find(|fault| fault.node == *it.name())?;
    Some(Found::new(
        format!("the fault {} is active", active.fault),
        format!("run `{}`", active.revert),
    ))
}

pub(super) fn down(it: &NodeFacts<'_>) -> Option<Found> {
    let name = it.name();
    match it.all.observed.domain(name) {
        DomainState::Running => None,
        _ if it.node.kind().is_host() => Some(Found::new(
            "the server does not answer on SSH",
            format!(
                "check its power and network; if it is gone for good, list another in cluster.yaml and run `regent up --lost {name}`"
            ),
        )),
        DomainState::Undefined => Some(Found::new("the node does not exist", "run `regent up`")),
        state => Some(Found::new(
            format!("the node is {state}"),
            "run `regent up`",
        )),
    }
}

pub(super) fn silent(it: &NodeFacts<'_>) -> Option<Found> {
    let Inside::Silent(why) = it.all.observed.nodes.get(it.name())? else {
        return None;
    };
    let (why, is_in_lab) = (quote(why)?, it.node.kind() == NodeKind::Lab);
    // A container has no reset button.
    let restart = format!(
        "restart it with `regent node power-cut {} && regent up`",
        it.name()
    );
    if it.evidence.is_some() {
        let mut remedy = why_it_may_hang(it.name());
        if is_in_lab {
            remedy += &format!(", and if it stays so, {restart}");
        }
        return Some(Found::new(
            format!("the node answers on SSH, but regent cannot read its state ({why})"),
            remedy,
        ));
    }
    let remedy = match is_in_lab {
        true => format!("if this host is not overloaded, {restart}"),
        false => "check the server's load and network".to_owned(),
    };
    Some(Found::new(
        format!("the node runs, but does not answer ({why})"),
        remedy,
    ))
}

pub(super) fn read_only_disk(it: &NodeFacts<'_>) -> Option<Found> {
    let disk = it.disks().find(|disk| disk.is_read_only)?;
    let remedy = format!(
        "a kernel does that after a disk error, so read {} before you mount it again",
        it.ssh("dmesg | tail -n 50")
    );
    Some(Found::lasting(
        format!("{} is mounted read-only", it.disk_name(disk)),
        remedy,
    ))
}

fn largest_directories(it: &NodeFacts<'_>, disk: &Disk) -> String {
    let list = format!(
        "du -xh -d 3 $(stat -c %m {}) | sort -h | tail",
        disk.directory
    );
    format!(
        "enlarge it, or free space; {} lists the largest directories",
        it.ssh(&list)
    )
}

pub(super) fn full_disk(it: &NodeFacts<'_>) -> Option<Found> {
    let is_full = |disk: &&Disk| {
        disk.free_bytes < MIN_FREE_BYTES || disk.free_inodes.is_some_and(|free| free < 100)
    };
    let disk = it.disks().find(is_full)?;
    let how = if disk.free_bytes < MIN_FREE_BYTES {
        "is full"
    } else {
        "has no free inodes"
    };
    let mut remedy = largest_directories(it, disk);
    // A new container would get the same full disk of the host.
    let nodes = it.all.evidence.nodes.values();
    let is_alone = nodes
        .filter(|node| node.disks.iter().any(|disk| is_full(&disk)))
        .count()
        == 1;
    if is_alone && it.node.kind().is_recreatable() && it.is_replaceable() {
        remedy += &format!(
            ", and `regent replace {}` gives the node an empty disk",
            it.name()
        );
    }
    Some(Found::lasting(
        format!("{} {how}", it.disk_name(disk)),
        remedy,
    ))
}

pub(super) fn low_disk(it: &NodeFacts<'_>) -> Option<Found> {
    let percent = |disk: &Disk| {
        disk.used_bytes
            .saturating_mul(100)
            .checked_div(disk.used_bytes.saturating_add(disk.free_bytes))
    };
    let (disk, percent) = it
        .disks()
        .find_map(|disk| Some((disk, percent(disk).filter(|it| *it >= LOW_DISK_PERCENT)?)))?;
    Some(Found::new(
        format!("{} is {percent} % full", it.disk_name(disk)),
        largest_directories(it, disk),
    ))
}

fn more_memory(it: &NodeFacts<'_>) -> String {
    let section = match it.node.role {
        NodeRole::ControlPlane => "controlPlane",
        NodeRole::Worker => "workers",
        NodeRole::Etcd => "etcd",
        NodeRole::LoadBalancer => "loadBalancer",
    };
    match it.node.kind() {
        NodeKind::Lab => format!("raise `{section}.memory` in cluster.yaml, and run `regent up`"),
        _ => format!(
            "add memory, or stop what takes it; {} lists the largest processes",
            it.ssh("ps -eo rss,comm --sort=-rss | head")
        ),
    }
}

pub(super) fn out_of_memory(it: &NodeFacts<'_>) -> Option<Found> {
    let mut components = it.components();
    let killed = components.find(|it| recent_exit(it).is_some_and(|exit| exit.is_out_of_memory))?;
    Some(Found::new(
        format!("out of memory: the kernel has killed {}", killed.name),
        more_memory(it),
    ))
}

pub(super) fn low_memory(it: &NodeFacts<'_>) -> Option<Found> {
    let (left, all) = it.evidence?.memory?;
    (left.saturating_mul(10) < all).then(|| {
        Found::new(
            format!("only {left} of {all} MiB of memory are available"),
            more_memory(it),
        )
    })
}

/// The nodes' median is the reference, because regent's own clock may be the wrong one.
pub(super) fn wrong_clock(it: &NodeFacts<'_>) -> Option<Found> {
    let mut offsets = Vec::from_iter(
        it.all
            .evidence
            .nodes
            .values()
            .filter_map(|it| it.clock_offset),
    );
    // regent's clock decides between two nodes.
    offsets.push(0);
    offsets.sort_unstable();
    let skew = it
        .evidence?
        .clock_offset?
        .saturating_sub(*offsets.get(offsets.len() / 2)?);
    let direction = if skew > 0 { "ahead of" } else { "behind" };
    let remedy = match it.node.kind() {
        NodeKind::Lab => format!("restart it with `regent reboot {}`", it.name()),
        _ => format!("run {}", it.ssh("timedatectl set-ntp true")),
    };
    (skew.unsigned_abs() > MAX_CLOCK_SECONDS).then(|| {
        Found::new(
            format!(
                "its clock is {} s {direction} the other nodes'",
                skew.unsigned_abs()
            ),
            remedy,
        )
    })
}

pub(super) fn expired_certificates(it: &NodeFacts<'_>) -> Option<Found> {
    let first = it.guest?.expired_certificates().map(|(_, end)| end).min()?;
    Some(Found::new(
        format!(
            "certificates have expired, the first on {}",
            first.strftime("%F")
        ),
        "run `regent up`",
    ))
}

pub(super) fn stopped_unit(it: &NodeFacts<'_>) -> Option<Found> {
    let unit = it
        .evidence?
        .units
        .first()
        .filter(|_| it.node.role == NodeRole::LoadBalancer || it.has_joined())?;
    let (node, name) = (it.name(), &unit.name);
    Some(match (unit.has_failed, &unit.last_error) {
        (false, _) => Found::new(format!("{name} has been stopped"), "run `regent up`"),
        (true, error) => error
            .as_ref()
            .and_then(|error| it.known_error(name, error))
            .unwrap_or_else(|| {
                let error = error
                    .as_ref()
                    .map(|error| format!(" ({error})"))
                    .unwrap_or_default();
                Found::new(
                    format!("{name} exits{error}"),
                    format!("read `regent logs {node} --unit {name}`"),
                )
            }),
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
        && it.all.evidence.webhook.is_none();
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
            "kube-apiserver" => observed.etcd.quorum,
            _ => is_api_ready && !observed.etcd.is_full(),
        };
        let said = |message: &Option<String>| {
            message
                .as_ref()
                .map(|it| format!(" ({it})"))
                .unwrap_or_default()
        };
        is_own_fault.then(|| match exit {
            Some(Exit {
                code, message, log, ..
            }) => Found::new(
                format!("{name} has exited with status {code}{}", said(message)),
                format!("read {}", it.ssh(&format!("tail -n 50 {log}"))),
            ),
            None => Found::new(
                format!("kubelet has not started {name}{}", said(kubelet)),
                format!("read `regent logs {} --unit kubelet`", it.name()),
            ),
        })
    };
    it.components().find_map(explain)
}

pub(super) fn cut_off_member(it: &NodeFacts<'_>) -> Option<Found> {
    let etcd = &it.all.observed.etcd;
    let status = etcd.statuses.get(it.name())?;
    let remedy = format!(
        "allow TCP port 2380 between the members; {} shows this node's firewall",
        it.ssh("nft list ruleset")
    );
    (etcd.quorum && status.leader == 0 && !status.learner).then(|| {
        Found::new(
            "its etcd member runs, but does not hear the others' leader",
            remedy,
        )
    })
}

pub(super) fn no_forwarding(it: &NodeFacts<'_>) -> Option<Found> {
    let remedy = format!("run {}", it.ssh("sysctl -w net.ipv4.ip_forward=1"));
    let is_off = it.node.joins() && it.has_joined() && !it.evidence?.forwards?;
    is_off.then(|| {
        Found::lasting(
            "IP forwarding is off, so its pods reach no other node",
            remedy,
        )
    })
}

pub(super) fn slow_member(it: &NodeFacts<'_>) -> Option<Found> {
    let own = it.evidence?.fsync_seconds?;
    let peers = it
        .all
        .evidence
        .nodes
        .iter()
        .filter(|(name, _)| *name != it.name());
    let slowest = peers
        .filter_map(|(_, peer)| peer.fsync_seconds)
        .reduce(f64::max)?;
    let problem = format!(
        "etcd waits {:.0} ms for each write to its disk, and its peers at most {:.1} ms",
        own * 1e3,
        slowest * 1e3
    );
    let remedy = "move other work off that disk, or give etcd a faster one";
    (own > SLOW_FSYNC_SECONDS && own > 5.0 * slowest).then(|| Found::new(problem, remedy))
}

pub(super) fn stopped_backups(it: &NodeFacts<'_>) -> Option<Found> {
    it.guest?
        .backups
        .is_stopped
        .then(|| Found::new("the timer for backups does not run", "run `regent up`"))
}

pub(super) fn unmounted_backups(it: &NodeFacts<'_>) -> Option<Found> {
    let (to, evidence) = (&it.all.plan.backup.as_ref()?.to, it.evidence?);
    let actual = Utf8Path::new(evidence.backup_mount.as_ref()?);
    let is_absent = |point: &&str| to.starts_with(point) && !actual.starts_with(point);
    // These two are for mount points by convention.
    let mut points = evidence
        .fstab
        .iter()
        .map(String::as_str)
        .chain(["/mnt", "/media"]);
    let point = points.find(is_absent)?;
    let problem = format!(
        "backups go to {to}, but nothing is mounted at or below {point}, so they are on the disk of {actual}"
    );
    Some(Found::new(
        problem,
        format!("mount it, as with {}", it.ssh("mount -a")),
    ))
}
