//! Checks that servers can become Kubernetes nodes, whether regent or another tool sets them up. It uses the local
//! `ssh`, so the user's configuration applies. Only [`fix()`] changes a server.

mod describe;
mod fix;
mod host;
mod interface;
mod look;
mod machine;
mod obstacles;
mod platform;
mod reached;
mod ssh_session;
mod virtual_ip;

pub use describe::{DescribeError, describe, describe_with};
pub use fix::fix;
pub use host::{host_obstacles, minimum_containerd};
pub use interface::Interface;
pub use look::{InspectedServers, InspectionError, LOG_IN, inspect_nodes, inspect_servers};
pub use machine::{Machine, Peer};
pub use obstacles::obstacles;
pub use reached::{answers, check_login, host_name, installed_node};
pub use ssh_session::run;
pub use virtual_ip::{is_taken, unreached_holders};

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::host_checks::{Finding, State, doubtful, finding, fine, missing};

/// kubeadm's minimum for a control-plane node (`ControlPlaneNumCPU` in its `app/preflight`).
const MIN_CPUS: u64 = 2;
/// kubeadm's minimum memory (`ControlPlaneMem`), in MiB.
const MIN_MEMORY_MIB: u64 = 1700;

/// etcd's limit for the 99th percentile of disk syncs (its documentation, "What does the etcd warning … mean").
const MAX_SYNC: Duration = Duration::from_millis(10);

/// A larger clock skew breaks leases and newly issued certificates.
const MAX_SKEW: Duration = Duration::from_secs(1);

/// The file system type of cgroup v2, as `stat` prints it.
const CGROUP: &str = "cgroup2fs";

/// The minimum space for images, logs and etcd's data, in MiB.
const MIN_FREE_MIB: u64 = 10 << 10;

/// Returns the problems of each server, and those between servers. A healthy server gets one finding.
pub fn examine(servers: &InspectedServers) -> Vec<Finding> {
    let machines = &servers.machines;
    let mut findings = closed(servers);
    for machine in machines {
        let mut problems = platform::for_host(machine, None);
        problems.extend(system(machine));
        problems.extend(containers(machine));
        problems.extend(hardware(machine));
        problems.extend(disk_space(machine));
        problems.extend(leftovers(machine));
        problems.extend(clock(machine));
        problems.extend(network(machine, machines));
        problems.extend(names(machine));
        let named = |state| finding(machine.host.to_string(), state);
        match problems.is_empty() {
            true => findings.push(named(fine(described(machine)))),
            false => findings.extend(problems.into_iter().map(named)),
        }
    }
    findings.extend(duplicate_identities(machines));
    findings.extend(subnets(machines));
    findings
}

fn closed(servers: &InspectedServers) -> Vec<Finding> {
    let closed = servers.closed.iter().map(|(host, reason)| {
        let what = format!("cannot check the server: {reason}");
        finding(&**host, missing(what, LOG_IN))
    });
    closed.collect()
}

fn described(machine: &Machine) -> String {
    let sync = machine.sync.map_or(String::new(), |sync| {
        format!(", disk sync latency {:.1} ms", sync.as_secs_f64() * 1e3)
    });
    format!(
        "{}, {} CPUs, {} MiB, {}, up for {}{sync}",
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
    let mut problems = Vec::new();
    if machine.cgroup != CGROUP {
        problems.push(doubtful(
            "the server uses cgroup v1, on which kubelet 1.35 and later do not start",
            "boot with `systemd.unified_cgroup_hierarchy=1`, or set `failCgroupV1: false` for the kubelet",
        ));
    }
    if !machine.swaps.is_empty() {
        problems.push(missing(
            format!(
                "swap is enabled ({}), so the kubelet does not start",
                machine.swaps.join(", ")
            ),
            r"swapoff --all && sed -i '/\sswap\s/s/^/#/' /etc/fstab",
        ));
    }
    for module in &machine.modules {
        problems.push(missing(
            format!("the kernel module {module}, which pods need, is missing"),
            format!("install the kernel's modules, then `modprobe {module}`"),
        ));
    }
    if !machine.forwards {
        problems.push(doubtful(
            "IP forwarding is disabled; `regent up` enables it, but plain kubeadm does not",
            fix::FORWARD,
        ));
    }
    if machine.outdated {
        problems.push(doubtful(
            format!(
                "an update requires a reboot; the server has been up for {}",
                uptime(machine)
            ),
            "run `reboot` before the server becomes a node",
        ));
    }
    problems
}

/// Checks that an installed containerd suits the kubelet.
fn containers(machine: &Machine) -> Vec<State> {
    let mut problems = Vec::new();
    let version = machine.containerd.as_deref();
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    if let (Some(version), Some(..2)) = (version, major) {
        problems.push(doubtful(
            format!(
                "containerd {version} is installed, which kubelet 1.38 and later do not support"
            ),
            "install containerd 2, or use an earlier Kubernetes",
        ));
    }
    if !machine.cri {
        problems.push(missing(
            "containerd's `cri` plugin is disabled, as in Docker's packages, and the kubelet needs it",
            "containerd config default >/etc/containerd/config.toml && systemctl restart containerd",
        ));
    }
    problems
}

fn names(machine: &Machine) -> Option<State> {
    (!machine.resolves).then(|| {
        doubtful(
            "cannot resolve registry.k8s.io, from which kubeadm pulls its images",
            "check the name servers with `resolvectl status` or in /etc/resolv.conf, or set kubeadm's \
             `imageRepository` to another registry; a node that regent adds to an adopted cluster can copy its peer's images instead",
        )
    })
}

fn hardware(machine: &Machine) -> Vec<State> {
    let mut problems = Vec::new();
    if machine.processors < MIN_CPUS || machine.memory_mib < MIN_MEMORY_MIB {
        problems.push(doubtful(
            format!(
                "{} CPUs and {} MiB are not enough for a control-plane node",
                machine.processors, machine.memory_mib
            ),
            format!(
                "use the server as a worker, or give it {MIN_CPUS} CPUs and {MIN_MEMORY_MIB} MiB"
            ),
        ));
    }
    if let Some(sync) = machine.sync.filter(|sync| *sync > MAX_SYNC) {
        problems.push(doubtful(
            format!(
                "a disk sync takes {:.0} ms at the 99th percentile; above {} ms, etcd can lose its leader",
                sync.as_secs_f64() * 1e3,
                MAX_SYNC.as_millis()
            ),
            "use the server as a worker, or put /var/lib/etcd on a faster disk",
        ));
    }
    problems
}

fn disk_space(machine: &Machine) -> Option<State> {
    (machine.free_mib < MIN_FREE_MIB).then(|| {
        doubtful(
            format!("only {} MiB left for /var/lib", machine.free_mib),
            "free some disk space: the kubelet evicts pods when less than 10% is free",
        )
    })
}

fn leftovers(machine: &Machine) -> Vec<State> {
    let mut problems = Vec::new();
    if let Some(path) = machine.kubernetes.first() {
        let remedy = match path.ends_with("/member") {
            // `kubeadm reset` does not find this directory without the rest of its node.
            true => format!(
                "if you no longer need this data, which includes every Secret of that cluster: `rm -r {path}`"
            ),
            false => "if you no longer need that node: `kubeadm reset`".to_owned(),
        };
        problems.push(missing(
            format!("the server is or was a Kubernetes node: {path} exists"),
            remedy,
        ));
    } else if !machine.ports.is_empty() {
        problems.push(missing(
            format!(
                "another process listens on port {}",
                machine.ports.join(", ")
            ),
            "Kubernetes needs these ports: find the process with `ss -ltnp`, and stop it",
        ));
    }
    problems
}

fn clock(machine: &Machine) -> Option<State> {
    (machine.skew > MAX_SKEW).then(|| {
        missing(
            format!(
                "the server's clock and this host's differ by {:.0} s or more",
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
    let mut problems = Vec::new();
    if !machine.routed {
        problems.push(doubtful(
            "there is no default route, which kubeadm needs to find the node's address, and host processes need to \
             reach Services",
            "run `ip route add default via …`, and add the route to the server's network configuration",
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
            problems.push(missing(
                format!("cannot reach {peer} on port {}", ports.join(", ")),
                format!(
                    "check the route, and allow traffic from {} in the firewall",
                    machine.address
                ),
            ));
        } else if *packets {
            problems.push(missing(
                format!("packets of {} bytes do not reach {peer} unfragmented", machine.mtu),
                "set the same MTU on all servers and on the network between them: `ip link set dev … mtu …`",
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
        problems.push(doubtful(
            format!(
                "cannot test the MTU to {}: ping gets no answer",
                unpinged.join(", ")
            ),
            "run `apt-get install iputils-ping`, and allow ICMP in the firewalls",
        ));
    }
    problems
}

/// Says what servers in several subnets need.
fn subnets(machines: &[Machine]) -> Option<Finding> {
    let interfaces = machines.iter().filter_map(|it| it.interface.as_ref());
    let subnets: BTreeSet<_> = interfaces
        .map(|it| it.address.trunc().to_string())
        .collect();
    let names = Vec::from_iter(subnets);
    let state = doubtful(
        format!("the servers are in several subnets: {}", names.join(", ")),
        "use a CNI plugin that crosses routers, such as Flannel, and an external load balancer unless the control \
         plane is in one subnet",
    );
    (names.len() > 1).then(|| finding("all", state))
}

/// Finds identities that two servers share. kubeadm, the kubelet and the network need them to be unique.
fn duplicate_identities(machines: &[Machine]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut alike = |what: &str, value: fn(&Machine) -> &str, remedy: &str| {
        let mut hosts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for machine in machines {
            hosts
                .entry(value(machine))
                .or_default()
                .push(machine.host.to_string());
        }
        hosts.retain(|value, hosts| !value.is_empty() && hosts.len() > 1);
        for (value, hosts) in hosts {
            let problem = format!("{} have the same {what}, {value}", hosts.join(" and "));
            findings.push(finding("all", missing(problem, remedy)));
        }
    };
    alike(
        "host name",
        |machine| &machine.name,
        "hostnamectl set-hostname …",
    );
    let id = "rm /etc/machine-id && systemd-machine-id-setup";
    alike("machine-id", |machine| &machine.id, id);
    let product = "give each virtual machine its own product UUID";
    alike("product UUID", |machine| &machine.product, product);
    findings
}

#[cfg(test)]
mod tests;
