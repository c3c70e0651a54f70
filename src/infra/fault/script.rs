//! What a node's own system is told: to impose something, to look at it, to lift all of it. Pure.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::{Component, Impairment, Reach};
use crate::clients::etcd;
use crate::config::layout::API_PORT;

/// What the node needs to know to lift what was imposed. It is gone with the next boot, as all of that is.
const NOTES: &str = "/run/regent-fault";

/// The tables of nftables: two that lose packets, by the way these go, one that has them be late, and two that part etcd's members.
const TABLES: [&str; 5] = [
    "regent-loss",
    "regent-outbound-loss",
    "regent-delay",
    "regent-partition",
    "regent-outbound-partition",
];

/// The handle by which queues of regent's are known from others.
const QUEUE: &str = "7e9e:";

/// Kubernetes' own ports: etcd's, the API server's, kubelet's.
const PORTS: [u16; 4] = [etcd::PORT, etcd::PEER_PORT, API_PORT, 10250];

/// Sets `data`: a directory on the disk that etcd writes to, or kubelet where etcd does not run.
const DATA: &str = "data=/var/lib/etcd; [ -d $data ] || data=/var/lib/kubelet\n";

/// Takes every free block, root's reserve too, for a file without a name: its blocks are free again when the last process ends that has it
/// open, at a boot at the latest.
const FILL: &str = "exec 3>>$data/.regent-ballast
rm $data/.regent-ballast
size=$(($(stat --file-system --format '%f * %S' $data)))
at=0
while [ $size -ge 4096 ]; do
if fallocate --offset $at --length $size /proc/self/fd/3 2>/dev/null; then at=$((at + size)); else size=$((size / 2)); fi
done
dd if=/dev/zero bs=4096 >&3 2>/dev/null
sleep infinity &
";

/// The source of the mount that covers etcd's directory, by which it is known from others.
const READ_ONLY: &str = "regent-read-only";

/// How many MiB of memory a node keeps. Below 100 kubelet calls it pressure; regent has to get in still, to lift it.
const SPARE: u32 = 64;

/// Defines `left`: how many MiB of a node's memory are left, as kubelet counts them. A container's are known to its control group.
const LEFT: &str = "left() {
cat /proc/meminfo /sys/fs/cgroup/memory.current /sys/fs/cgroup/memory.stat /sys/fs/cgroup/memory/memory.usage_in_bytes \\
/sys/fs/cgroup/memory/memory.stat 2>/dev/null | awk '
$1 == \"MemTotal:\" { total = $2 * 1024 }
$1 == \"MemFree:\" { used = total - $2 * 1024 }
NF == 1 { used = $1 }
/^(total_)?inactive_file / { idle = $2 }
END { print int((total - used + idle) / 1048576) }'
}
";

/// Holds where the system is no container, whose disk and clock are its host's; where nobody can say it, it does not.
pub(super) const ALONE: &str = "[ \"$(systemd-detect-virt --container || true)\" = none ]";

/// Imposes something. On a server that exists the node lifts it by itself after the time `limit`, should nobody come back to do it.
pub(super) fn impose(what: Impairment, reach: Reach, limit: &str) -> String {
    let switch = match reach {
        Reach::Server { .. } if what.lasts() => switch(limit),
        Reach::Server { .. } | Reach::Lab { .. } => String::new(),
    };
    let guard = match (what, reach) {
        (
            Impairment::DiskFull | Impairment::ClockAhead(_) | Impairment::ClockBehind(_),
            Reach::Server { .. },
        ) => format!(
            "{ALONE} || {{ echo 'its disk and clock are those of its host' >&2; exit 1; }}\n"
        ),
        _ => String::new(),
    };
    format!("{guard}mkdir -p {NOTES}\n{switch}{}", does(what, reach))
}

/// Has the node lift all of it after a time, whatever has become of whoever imposes it.
fn switch(limit: &str) -> String {
    format!(
        "cat >{NOTES}/revert <<'revert'\n\
         {}revert\n\
         systemctl stop regent-revert.timer 2>/dev/null || true\n\
         systemd-run --quiet --collect --unit regent-revert --on-active {limit} --timer-property AccuracySec=1s \
         /bin/sh {NOTES}/revert\n",
        lift()
    )
}

fn does(what: Impairment, reach: Reach) -> String {
    match what {
        Impairment::PacketLoss(percent) => {
            table(TABLES[0], "input", &spared(reach, false), &lost(percent))
        }
        Impairment::OutboundLoss(percent) => {
            table(TABLES[1], "output", &spared(reach, true), &lost(percent))
        }
        Impairment::EtcdPartition => {
            let others = others_than(&etcd::PEER_PORT.to_string());
            table(TABLES[3], "input", &others, "counter drop")
                + &table(TABLES[4], "output", &others, "counter drop")
        }
        Impairment::PacketDelay(delay) => late(delay, reach),
        Impairment::DiskFull => format!(
            "cat >{NOTES}/fill <<'fill'\n\
             {DATA}{FILL}fill\n\
             systemctl stop regent-ballast.service 2>/dev/null || true\n\
             systemd-run --quiet --collect --unit regent-ballast --service-type forking /bin/sh {NOTES}/fill\n"
        ),
        Impairment::DiskReadOnly => read_only(),
        Impairment::MemoryPressure => take_memory(),
        Impairment::ClockAhead(ahead) => set_clock('+', ahead),
        Impairment::ClockBehind(behind) => set_clock('-', behind),
        Impairment::ComponentKill(component) => signal(component, "KILL", "killed"),
        Impairment::ComponentPause(component) => signal(component, "STOP", "paused"),
        Impairment::ComponentStop(component) => {
            format!("echo {component} >>{NOTES}/stopped\nsystemctl stop {component}\n")
        }
    }
}

/// Covers etcd's directory with a mount that shows it and takes nothing, whatever whoever mounts that in a pod asks for. etcd has its files open
/// already, and ends, as it would at the next write.
fn read_only() -> String {
    format!(
        "mkdir -p {NOTES}/nothing\n\
         grep -q '^{READ_ONLY} ' /proc/mounts ||\n\
         mount -t overlay -o lowerdir=/var/lib/etcd:{NOTES}/nothing {READ_ONLY} /var/lib/etcd\n\
         pkill --signal KILL --exact --ns $$ --nslist net etcd || true\n"
    )
}

/// Fills a file system in memory, which no lack of memory ends, unlike a process.
fn take_memory() -> String {
    format!(
        "{LEFT}mkdir -p {NOTES}/memory\n\
         umount {NOTES}/memory 2>/dev/null || true\n\
         size=$(($(left) - {SPARE}))\n\
         [ $size -gt 0 ] || size=1\n\
         mount -t tmpfs -o size=${{size}}m regent-memory {NOTES}/memory\n\
         dd if=/dev/zero of={NOTES}/memory/taken bs=1M 2>/dev/null || true\n"
    )
}

/// Says `scarce` where the machine that a container shares with others has less than twice the memory left that would be taken.
pub(super) fn machine_memory() -> String {
    format!(
        "{LEFT}machine=$(awk '/^nr_(free_pages|(in)?active_file) / {{ pages += $2 }} END {{ print int(pages / 256) }}' /proc/vmstat)\n\
         [ $machine -gt $((2 * $(left))) ] || echo scarce\n"
    )
}

/// Whatever sets it meanwhile, the time since the boot tells what it would be.
fn set_clock(sign: char, by: Duration) -> String {
    format!(
        "[ -f {NOTES}/clock ] || awk -v now=\"$(date +%s.%N)\" '{{ printf \"%.3f\\n\", now - $1 }}' /proc/uptime >{NOTES}/clock\n\
         date --set=\"{sign}{} seconds\" >/dev/null\n",
        by.as_secs()
    )
}

/// Signals a component's processes, which are noted. Others of that name are in pods, or somebody's containers, with a network of their own.
fn signal(component: Component, signal: &str, note: &str) -> String {
    format!(
        "found=$(pgrep --exact --ns $$ --nslist net {component}) || {{ echo 'no {component} runs there' >&2; exit 1; }}\n\
         echo $found >>{NOTES}/{note}\n\
         kill -{signal} $found\n"
    )
}

fn lost(percent: u8) -> String {
    let below = percent.clamp(1, 100) - 1;
    format!("numgen random mod 100 <= {below} counter drop")
}

/// The rules that let through what is not to be hit.
fn spared(reach: Reach, outbound: bool) -> String {
    match reach {
        Reach::Lab { spared, .. } if outbound => {
            format!("ip daddr {spared} tcp sport 22 accept")
        }
        Reach::Lab { spared, .. } => format!("ip saddr {spared} tcp dport 22 accept"),
        Reach::Server { endpoint, .. } => {
            let ports: BTreeSet<_> = PORTS.into_iter().chain([endpoint]).collect();
            let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
            others_than(&ports.join(", "))
        }
    }
}

/// The rules that let through what neither comes from one of these ports nor goes to it.
fn others_than(ports: &str) -> String {
    format!(
        "meta l4proto != tcp accept\ntcp sport != {{ {ports} }} tcp dport != {{ {ports} }} accept"
    )
}

/// Makes a table anew, in which all packets of a hook but those of the node with itself are `spared` or meet a rule.
fn table(name: &str, hook: &str, spared: &str, rule: &str) -> String {
    let link = if hook == "input" { "iif" } else { "oif" };
    format!(
        "nft -f - <<'end'\n\
         table inet {name}\n\
         delete table inet {name}\n\
         table inet {name} {{\n\
         chain packets {{\n\
         type filter hook {hook} priority -300;\n\
         {link} lo accept\n\
         {spared}\n\
         {rule}\n\
         }}\n\
         }}\n\
         end\n"
    )
}

/// Has packets wait. Those that are spared pass through a queue without netem.
fn late(delay: Duration, reach: Reach) -> String {
    let delay = delay.as_millis();
    let link = match reach {
        Reach::Lab { spared, .. } => {
            format!("link=$(ip -o route get {spared} | sed 's/.* dev \\([^ ]*\\).*/\\1/')\n")
        }
        Reach::Server { address, .. } => link_of(address),
    };
    let queued = table(
        TABLES[2],
        "postrouting",
        &spared(reach, true),
        &format!("meta priority set {QUEUE}4"),
    );
    // The kernel puts the queue that it has chosen by itself (handle 0) back, and no other.
    format!(
        "{link}tc qdisc delete dev \"$link\" root handle {QUEUE} 2>/dev/null || true\n\
         tc qdisc show dev \"$link\" | grep -q ' 0: root' || {{ echo \"somebody has set up a queue for $link\" >&2; exit 1; }}\n\
         tc qdisc add dev \"$link\" root handle {QUEUE} prio bands 4\n\
         tc qdisc add dev \"$link\" parent {QUEUE}4 netem delay {delay}ms limit 100000\n{queued}"
    )
}

/// Sets `link`: the one that has an address.
fn link_of(address: Ipv4Addr) -> String {
    format!("link=$(ip -o -4 address show to {address}/32 | awk '{{ print $2; exit }}')\n")
}

/// Prints the figure that shows whether something is in force.
pub(super) fn look(what: Impairment, reach: Reach) -> String {
    let dropped = |table| {
        format!(
            "nft list table inet {table} 2>/dev/null | sed -n 's/.*counter packets \\([0-9]*\\).*/\\1/p'"
        )
    };
    match (what, reach) {
        (Impairment::PacketLoss(_), _) => dropped(TABLES[0]),
        (Impairment::OutboundLoss(_), _) => dropped(TABLES[1]),
        (Impairment::EtcdPartition, _) => dropped(TABLES[3]),
        (Impairment::PacketDelay(_), Reach::Lab { spared, .. }) => {
            format!("ping -c 1 -W 10 {spared} | sed -n 's/.*time=\\([0-9]*\\).*/\\1/p'")
        }
        (Impairment::PacketDelay(_), Reach::Server { address, .. }) => format!(
            "{}tc -s qdisc show dev \"$link\" | sed -n '/ netem /{{n;s/.* \\([0-9]*\\) pkt.*/\\1/p}}'",
            link_of(address)
        ),
        (Impairment::DiskFull, _) => {
            format!("{DATA}df --output=avail -B 4096 $data | tail -n 1")
        }
        // Who can write there: the node, and etcd in its pod.
        (Impairment::DiskReadOnly, _) => {
            "for root in '' $(pgrep --exact --ns $$ --nslist net etcd | sed 's|.*|/proc/&/root|'); do\n\
             file=$root/var/lib/etcd/.regent-probe\n\
             ! touch $file 2>/dev/null || { rm -f $file; echo $root; }\n\
             done | wc -l"
                .to_owned()
        }
        (Impairment::MemoryPressure, _) => {
            format!("df --output=avail -B 4096 {NOTES}/memory 2>/dev/null | tail -n 1")
        }
        (Impairment::ClockAhead(_) | Impairment::ClockBehind(_), _) => "date +%s".to_owned(),
        (Impairment::ComponentKill(_), _) => count("killed", "[ ! -e /proc/$process ]"),
        (Impairment::ComponentPause(_), _) => {
            count("paused", "grep -qs '^State:.T' /proc/$process/status")
        }
        (Impairment::ComponentStop(component), _) => {
            format!("systemctl is-active -q {component} && echo 1 || echo 0")
        }
    }
}

/// Counts the noted processes of which something does not hold.
fn count(note: &str, holds: &str) -> String {
    format!(
        "found=$(cat {NOTES}/{note})\n\
         for process in $found; do {holds} || echo $process; done | wc -l"
    )
}

/// Lifts all that was imposed; where nothing was, it changes nothing.
pub(super) fn lift() -> String {
    let tables = TABLES.join(" ");
    format!(
        "systemctl stop regent-revert.timer regent-ballast.service 2>/dev/null || true\n\
         for table in {tables}; do nft delete table inet $table 2>/dev/null || true; done\n\
         for link in $(ls /sys/class/net); do tc qdisc delete dev \"$link\" root handle {QUEUE} 2>/dev/null || true; done\n\
         [ ! -f {NOTES}/paused ] || kill -CONT $(cat {NOTES}/paused) 2>/dev/null || true\n\
         [ ! -f {NOTES}/clock ] ||\n\
         date --set=\"@$(awk -v boot=\"$(cat {NOTES}/clock)\" '{{ printf \"%.3f\", boot + $1 }}' /proc/uptime)\" >/dev/null\n\
         ! grep -q '^{READ_ONLY} ' /proc/mounts || umount --lazy /var/lib/etcd\n\
         [ ! -d {NOTES}/memory ] || {{ rm -f {NOTES}/memory/taken; umount --lazy {NOTES}/memory 2>/dev/null || true; }}\n\
         [ ! -f {NOTES}/stopped ] || systemctl start $(cat {NOTES}/stopped)\n\
         rm -rf {NOTES}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Driver;
    use crate::infra::fault::Fault;

    const LAB: Reach = Reach::Lab {
        driver: Driver::Qemu,
        spared: Ipv4Addr::new(198, 18, 0, 1),
    };
    const SERVER: Reach = Reach::Server {
        address: Ipv4Addr::new(192, 0, 2, 11),
        endpoint: 8443,
        adopted: true,
    };

    /// All that nodes are told, where a server is told to lift it by itself in one line.
    fn told(reach: Reach) -> String {
        let within = Fault::ALL.into_iter().filter_map(|fault| match fault {
            Fault::Within(what) => Some((fault, what)),
            Fault::Outside(_) => None,
        });
        let told = within.map(|(fault, what)| {
            let does = impose(what, reach, "1800s").replace(&switch("1800s"), "SWITCH\n");
            let (name, seen) = (fault.name(), look(what, reach));
            format!("=== {name}\n{does}--- is seen by\n{seen}\n")
        });
        told.collect()
    }

    #[test]
    fn what_nodes_are_told() {
        insta::with_settings!({
            snapshot_path => concat!(env!("CARGO_MANIFEST_DIR"), "/snapshots/fault"),
            prepend_module_to_snapshot => false,
            omit_expression => true,
        }, {
            insta::assert_snapshot!("lab", told(LAB));
            insta::assert_snapshot!("server", format!("{}=== SWITCH\n{}", told(SERVER), switch("1800s")));
        });
    }

    /// The clients that a verification measures ask from the same address; on a server there are others, and somebody's `ssh`. Nobody could lift a
    /// delay of half a second, which had regent's own connections wait, too.
    #[test]
    fn only_what_is_not_the_nodes_is_spared() {
        let accepted = |what, reach| -> Vec<String> {
            let script = impose(what, reach, "10s");
            let accepted = script.lines().filter(|line| line.ends_with("accept"));
            accepted.map(str::to_owned).collect()
        };
        let lost = Impairment::PacketLoss(20);
        let way_in = "ip saddr 198.18.0.1 tcp dport 22 accept";
        assert_eq!(accepted(lost, LAB), ["iif lo accept", way_in]);
        let late = Impairment::PacketDelay(Duration::from_millis(500));
        let way_out = "ip daddr 198.18.0.1 tcp sport 22 accept";
        assert_eq!(accepted(late, LAB), ["oif lo accept", way_out]);
        let ports = "{ 2379, 2380, 6443, 8443, 10250 }";
        let others = format!("tcp sport != {ports} tcp dport != {ports} accept");
        let tcp = "meta l4proto != tcp accept";
        assert_eq!(accepted(lost, SERVER), ["iif lo accept", tcp, &others]);
    }

    /// A node that ends with a fault in force cannot lift what that has made of its server's network.
    #[test]
    fn a_server_knows_what_a_node_has_left() {
        let server = include_str!("../provider/machines/node.sh");
        for left in TABLES.iter().chain([&QUEUE]) {
            assert!(server.contains(left), "{left}");
        }
    }
}
