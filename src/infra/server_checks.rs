//! What machines lack that are to become the nodes of a cluster, whoever sets that up. They are looked at with the `ssh` that is here, so that the
//! user's own configuration says how each is reached. Nothing on them is changed, but by [`fix()`].

mod describe;
mod fix;
mod interface;
mod look;
mod machine;
mod obstacles;
mod reached;
mod visit;

pub use describe::{DescribeError, describe};
pub use fix::fix;
pub use interface::Interface;
pub(crate) use look::LOG_IN;
pub use look::{LookError, Seen, is_taken, look, look_at_nodes};
pub use machine::{Machine, Peer};
pub use obstacles::obstacles;
pub use reached::{answers, lets_in};
pub(crate) use visit::run;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::infra::host_checks::{Finding, State, doubtful, finding, fine, missing};

/// What kubeadm asks of a control-plane node (`ControlPlaneNumCPU` and `ControlPlaneMem` in its `app/preflight`).
const PROCESSORS: u64 = 2;
/// The same, in MiB, as it counts them.
const MEMORY: u64 = 1700;

/// etcd's documentation ("What does the etcd warning … mean") wants 99 of 100 writes on the disk by then.
const SYNC: Duration = Duration::from_millis(10);

/// Clocks that differ by more confuse leases and certificates that have just been made.
const SKEW: Duration = Duration::from_secs(1);

/// What `stat` calls version 2 of cgroups.
const CGROUP: &str = "cgroup2fs";

/// Where kubeadm has etcd keep its data.
const ETCD: &str = "/var/lib/etcd/member";

/// Images, logs and etcd's data need so much at the least, in MiB.
const FREE: u64 = 10 << 10;

/// What is wrong with each machine, and with all of them together. A machine with which all is well is one finding.
pub fn examine(seen: &Seen) -> Vec<Finding> {
    let machines = &seen.machines;
    let mut findings = closed(seen);
    for machine in machines {
        let mut wrong = system(machine);
        wrong.extend(containers(machine));
        wrong.extend(hardware(machine));
        wrong.extend(room(machine));
        wrong.extend(occupied(machine));
        wrong.extend(clock(machine));
        wrong.extend(network(machine, machines));
        wrong.extend(names(machine));
        let named = |state| finding(machine.host.to_string(), state);
        match wrong.is_empty() {
            true => findings.push(named(fine(described(machine)))),
            false => findings.extend(wrong.into_iter().map(named)),
        }
    }
    findings.extend(twins(machines));
    findings
}

fn closed(seen: &Seen) -> Vec<Finding> {
    let closed = seen.closed.iter().map(|(host, said)| {
        let what = format!("it cannot be looked at: {said}");
        finding(&**host, missing(what, LOG_IN))
    });
    closed.collect()
}

fn described(machine: &Machine) -> String {
    let sync = machine.sync.map_or(String::new(), |sync| {
        format!(
            ", writes on its disk after {:.1} ms",
            sync.as_secs_f64() * 1e3
        )
    });
    format!(
        "{}, {} processors, {} MiB, {}, up for {}{sync}",
        machine.system,
        machine.processors,
        machine.memory_mib,
        machine.address,
        uptime(machine)
    )
}

fn uptime(machine: &Machine) -> String {
    match machine.uptime.as_secs() / 60 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1440),
    }
}

fn system(machine: &Machine) -> Vec<State> {
    const KNOWN: [&str; 4] = ["debian 12", "debian 13", "ubuntu 24.04", "ubuntu 26.04"];
    let mut wrong = Vec::new();
    if !KNOWN.contains(&&*machine.system) {
        wrong.push(missing(
            format!("it has {}, which regent is not made for", machine.system),
            format!("take one of {}", KNOWN.join(", ")),
        ));
    }
    if machine.architecture != "x86_64" {
        wrong.push(missing(
            format!(
                "its processors are {}, on which regent's nodes do not run",
                machine.architecture
            ),
            "take one with x86-64",
        ));
    }
    if machine.cgroup != CGROUP {
        wrong.push(doubtful(
            "it has cgroup v1, with which kubelet 1.35 and later do not start",
            "boot it with `systemd.unified_cgroup_hierarchy=1`, or give kubelet `failCgroupV1: false`",
        ));
    }
    if !machine.swaps.is_empty() {
        wrong.push(missing(
            format!(
                "it swaps ({}), and kubelet does not start then",
                machine.swaps.join(", ")
            ),
            r"swapoff --all && sed -i '/\sswap\s/s/^/#/' /etc/fstab",
        ));
    }
    for module in &machine.modules {
        wrong.push(missing(
            format!("its kernel has no {module}, which pods need"),
            format!("install the kernel's modules, then `modprobe {module}`"),
        ));
    }
    if !machine.forwards {
        wrong.push(missing(
            "it does not hand on packets, as pods need it",
            fix::FORWARD,
        ));
    }
    if machine.outdated {
        wrong.push(doubtful(
            format!(
                "it waits for a boot since an update, and has run for {}",
                uptime(machine)
            ),
            "boot it before it is a node: `reboot`",
        ));
    }
    wrong
}

/// What kubelet needs of a runtime that is there already.
fn containers(machine: &Machine) -> Vec<State> {
    let mut wrong = Vec::new();
    let version = machine.containerd.as_deref();
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    if let (Some(version), Some(..2)) = (version, major) {
        wrong.push(doubtful(
            format!("it has containerd {version}, which kubelet 1.37 and later do not take"),
            "install containerd 2, or an earlier Kubernetes",
        ));
    }
    if !machine.cri {
        wrong.push(missing(
            "its containerd has `cri` switched off, as Docker's packages have it, and kubelet asks for that",
            "containerd config default >/etc/containerd/config.toml && systemctl restart containerd",
        ));
    }
    wrong
}

fn names(machine: &Machine) -> Option<State> {
    (!machine.resolves).then(|| {
        doubtful(
            "it finds no address for registry.k8s.io, from where kubeadm has its images",
            "`resolvectl status`, or /etc/resolv.conf, says whom it asks; kubeadm's `imageRepository` names another place",
        )
    })
}

fn hardware(machine: &Machine) -> Vec<State> {
    let mut wrong = Vec::new();
    if machine.processors < PROCESSORS || machine.memory_mib < MEMORY {
        wrong.push(doubtful(
            format!(
                "{} processors and {} MiB are too little for a control-plane node",
                machine.processors, machine.memory_mib
            ),
            format!("have it be a worker, or give it {PROCESSORS} processors and {MEMORY} MiB"),
        ));
    }
    if let Some(sync) = machine.sync.filter(|sync| *sync > SYNC) {
        wrong.push(doubtful(
            format!(
                "1 of 100 small writes takes {:.0} ms until its disk has it: etcd wants {} ms, and loses its leader beyond",
                sync.as_secs_f64() * 1e3,
                SYNC.as_millis()
            ),
            "have it be a worker, or put /var/lib/etcd on another disk",
        ));
    }
    wrong
}

fn room(machine: &Machine) -> Option<State> {
    (machine.free_mib < FREE).then(|| {
        doubtful(
            format!("there are {} MiB left for /var/lib", machine.free_mib),
            "kubelet throws pods out when a tenth is left: make room",
        )
    })
}

fn occupied(machine: &Machine) -> Vec<State> {
    let mut wrong = Vec::new();
    if let Some(path) = machine.kubernetes.first() {
        let mend = match path.as_str() {
            // Without the rest of its node `kubeadm reset` does not find it.
            ETCD => {
                "if nobody needs that, which has every Secret of the cluster: `rm -r /var/lib/etcd/member`"
            }
            _ => "if nobody needs that: `kubeadm reset`",
        };
        wrong.push(missing(
            format!("it has been a node of a cluster, or is one: {path} is there"),
            mend,
        ));
    } else if !machine.ports.is_empty() {
        wrong.push(missing(
            format!("somebody listens on port {}", machine.ports.join(", ")),
            "`ss -ltnp` says who: Kubernetes needs these",
        ));
    }
    wrong
}

fn clock(machine: &Machine) -> Option<State> {
    (machine.skew > SKEW).then(|| {
        missing(
            format!(
                "its clock and this machine's differ by {:.0} s or more",
                machine.skew.as_secs_f64()
            ),
            "timedatectl set-ntp true",
        )
    })
}

fn network(machine: &Machine, machines: &[Machine]) -> Vec<State> {
    let named = |address: &String| {
        let peer = machines.iter().find(|other| other.address == *address);
        peer.map_or_else(|| address.clone(), |peer| peer.host.to_string())
    };
    let mut wrong = Vec::new();
    if !machine.routed {
        wrong.push(doubtful(
            "it has no default route, by which kubeadm finds its address, and its own processes Services",
            "ip route add default via …, and the same in the configuration of its network",
        ));
    }
    for Peer {
        address,
        ports,
        packets,
    } in &machine.lost
    {
        let peer = named(address);
        if !ports.is_empty() {
            wrong.push(missing(
                format!("it does not reach {peer} on port {}", ports.join(", ")),
                format!(
                    "a firewall is in the way, or there is no way there: let {} through",
                    machine.address
                ),
            ));
        } else if *packets {
            wrong.push(missing(
                format!("packets of {} bytes do not reach {peer} whole", machine.mtu),
                "have all machines, and what is between them, take the same size: `ip link set dev … mtu …`",
            ));
        }
    }
    let is_reached = |address: &&String| {
        let mut lost = machine.lost.iter();
        !lost.any(|peer| peer.address == **address && !peer.ports.is_empty())
    };
    let unpinged = machine.unpinged.iter().filter(is_reached);
    let unpinged: Vec<_> = unpinged.map(named).collect();
    if !unpinged.is_empty() {
        wrong.push(doubtful(
            format!(
                "whether large packets reach {} is not known: no ping is answered",
                unpinged.join(", ")
            ),
            "`apt-get install iputils-ping`, and have firewalls let ICMP through",
        ));
    }
    wrong
}

/// What no two machines may share: kubeadm, kubelet and the network tell them apart by it.
fn twins(machines: &[Machine]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut alike = |what: &str, value: fn(&Machine) -> &str, mend: &str| {
        let mut hosts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for machine in machines {
            hosts
                .entry(value(machine))
                .or_default()
                .push(machine.host.to_string());
        }
        hosts.retain(|value, hosts| !value.is_empty() && hosts.len() > 1);
        for (value, hosts) in hosts {
            let told = format!("{} have the same {what}, {value}", hosts.join(" and "));
            findings.push(finding("all", missing(told, mend)));
        }
    };
    alike(
        "host name",
        |machine| &machine.name,
        "hostnamectl set-hostname …",
    );
    let id = "rm /etc/machine-id && systemd-machine-id-setup";
    alike("machine-id", |machine| &machine.id, id);
    let product = "give each virtual machine its own";
    alike("product UUID", |machine| &machine.product, product);
    findings
}

#[cfg(test)]
mod tests;
