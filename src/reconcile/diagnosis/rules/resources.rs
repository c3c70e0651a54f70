//! The rules for a node's disks, memory and clock.

use regent_model::config::Driver;
use regent_model::plan::{NodeKind, NodeRole};

use super::Found;
use super::node::{NodeFacts, recent_exit};
use crate::diagnosis::evidence::{Disk, quote};

/// etcd reserves this much for its next log file, and exits if it cannot.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// Kubelet starts to evict pods when under 15 % of the images' disk are free.
const LOW_DISK_PERCENT: u64 = 20;

/// A lab's containers share the host's disk, and their kubelets evict no pod for it. So its size does not matter.
const LOW_HOST_DISK_BYTES: u64 = 5 << 30;

const MAX_CLOCK_SECONDS: u64 = 60;

/// etcd's documentation asks for 10 ms at the 99th percentile.
const SLOW_FSYNC_SECONDS: f64 = 0.01;

impl NodeFacts<'_> {
    fn disks(&self) -> impl Iterator<Item = &Disk> {
        self.evidence.into_iter().flat_map(|it| &it.disks)
    }

    fn disk_name(&self, disk: &Disk) -> String {
        match disk.directory == self.all.plan.layout.etcd_data_dir.as_str() {
            true => format!("etcd's disk ({})", disk.directory),
            false => format!("the disk of {}", disk.directory),
        }
    }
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

fn space_left(it: &NodeFacts<'_>, disk: &Disk) -> String {
    format!("{} has {} % free", it.disk_name(disk), disk.percent_free())
}

pub(super) fn low_disk(it: &NodeFacts<'_>) -> Option<Found> {
    let evicts = it.node.kind() != NodeKind::Lab || it.all.plan.driver != Driver::Lxc;
    let disk = it.disks().find(|disk| {
        disk.percent_free() < LOW_DISK_PERCENT && (evicts || disk.free_bytes < LOW_HOST_DISK_BYTES)
    })?;
    Some(Found::new(
        space_left(it, disk),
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

pub(super) fn pressure(it: &NodeFacts<'_>) -> Option<Found> {
    let mut conditions = it.in_api()?.conditions.iter();
    let condition = conditions.find(|it| it.ends_with("Pressure"))?;
    let problem = format!(
        "kubelet evicts pods and accepts no new ones, because of {}",
        quote(condition)?
    );
    Some(match condition.as_str() {
        "DiskPressure" => {
            let disk = it.disks().min_by_key(|disk| disk.percent_free())?;
            Found::new(
                format!("{problem}: {}", space_left(it, disk)),
                largest_directories(it, disk),
            )
        }
        "MemoryPressure" => Found::new(problem, more_memory(it)),
        _ => Found::new(
            problem,
            format!("see {}", it.ssh("ps -eo nlwp,rss,comm --sort=-nlwp | head")),
        ),
    })
}
