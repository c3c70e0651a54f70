//! Checks for faults that leave a node running, shared by both drivers. Each fault must have an observable effect,
//! which ends when it is healed.

use std::time::{Duration, Instant};

use regent_infra::fault::{Impairment, Reach};
use regent_infra::provider::{Fault, Strength};
use regent_model::config::Driver;
use regent_model::plan::NodePlan;

use crate::harness::bare_lab::Running;
use crate::harness::check::{Result, eventually, expect};

/// The injected packet delay. It is far above the ping time on a busy machine.
const LATE: Duration = Duration::from_millis(400);

/// A disconnected node is unreachable but keeps running, and returns without a reboot.
pub fn cable(running: &Running, witness: &NodePlan, node: &NodePlan) -> Result {
    let identity = running.boot_identity(node)?;
    expect(hears(running, witness, node)?, "the cable is in")?;
    running.inject(node, Fault::LinkDown)?;
    expect(!hears(running, witness, node)?, "the cable is out")?;
    running.heal(node)?;
    expect(hears(running, witness, node)?, "the cable is in again")?;
    // `up` finds such a node unreachable and ensures that it runs, which must reconnect it.
    running.inject(node, Fault::LinkDown)?;
    expect(!running.boot(node)?, "it was not started")?;
    expect(hears(running, witness, node)?, "`up` plugs it in")?;
    expect(
        running.boot_identity(node)? == identity,
        "nothing was booted",
    )
}

/// Packet loss and delay affect all traffic, including clients on this machine, except regent's own SSH connection.
pub fn packets(running: &Running, witness: &NodePlan, node: &NodePlan, driver: Driver) -> Result {
    running.impair(node, Impairment::PacketLoss(100))?;
    expect(!hears(running, witness, node)?, "every packet is lost")?;
    // Nothing listens on this port, so any packet that got through would cause a refusal.
    let knock = tokio::net::TcpStream::connect((node.address, 9));
    expect(running.within(knock)?.is_none(), "this machine's too")?;
    running.lift(node)?;
    expect(hears(running, witness, node)?, "no packet is lost any more")?;

    // A container uses the host's kernel, which may not support packet delay.
    let late = Impairment::PacketDelay(LATE);
    let lacking = running.lacking(node, late)?;
    match running.impair(node, late) {
        Ok(()) => {
            expect(lacking.is_none(), format!("it can: {lacking:?}"))?;
            expect(
                round_trip(running, witness, node)? >= LATE,
                "it answers late",
            )?;
            running.lift(node)?;
            eventually(|| {
                expect(
                    round_trip(running, witness, node)? < LATE,
                    "it answers in time",
                )
            })
        }
        Err(_) if driver == Driver::Lxc && lacking.is_some() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Checks that faults take away etcd's peers, its writable disk and its memory, and that healing restores each.
pub fn needs_of_etcd(running: &Running, node: &NodePlan) -> Result {
    // Nothing listens on either port, so a refused connection proves that the port is reachable.
    let is_heard = |port: u16| -> Result<bool> {
        let knock = tokio::net::TcpStream::connect((node.address, port));
        Ok(running.within(knock)?.is_some())
    };
    running.impair(node, Impairment::EtcdPartition)?;
    expect(!is_heard(2380)?, "no member reaches it")?;
    expect(is_heard(2379)?, "clients do")?;
    let parted = running.shows(node, Impairment::EtcdPartition)?;
    expect(parted, "it has dropped packets of members")?;
    running.lift(node)?;
    expect(is_heard(2380)?, "members reach it again")?;

    for need in [Impairment::DiskReadOnly, Impairment::MemoryPressure] {
        let lacks = || running.shows(node, need);
        expect(!lacks()?, format!("no {need:?} before"))?;
        running.impair(node, need)?;
        expect(lacks()?, format!("{need:?}"))?;
        running.lift(node)?;
        expect(!lacks()?, format!("no {need:?} afterwards"))?;
    }
    Ok(())
}

/// Checks the faults that need a virtual machine: clock skew, a full or slow disk, and a reset.
pub fn machine(running: &Running, node: &NodePlan) -> Result {
    let hour = Duration::from_secs(3600);
    running.impair(node, Impairment::ClockAhead(hour))?;
    let clock = || -> Result<i64> {
        let said = running.run(node, "date +%s")?;
        Ok(said.trim().parse::<i64>()? - jiff::Timestamp::now().as_second())
    };
    expect(clock()? > 3000, "the clock is ahead")?;
    running.lift(node)?;
    expect(clock()?.abs() < 600, "the clock is right")?;
    running.impair(node, Impairment::ClockBehind(hour))?;
    expect(clock()? < -3000, "the clock is behind")?;
    running.lift(node)?;
    expect(clock()?.abs() < 600, "the clock is right again")?;

    let write = "echo x > /var/lib/etcd/one-more && echo written || echo full";
    running.impair(node, Impairment::DiskFull)?;
    expect(running.run(node, write)? == "full\n", "the disk is full")?;
    running.lift(node)?;
    expect(
        running.run(node, write)? == "written\n",
        "the disk has room",
    )?;

    let quick = synced_writes(running, node)?;
    running.inject(node, Fault::SlowDisk)?;
    let slow = synced_writes(running, node)?;
    expect(
        slow > Duration::from_secs(1),
        format!("ten synced writes take {slow:.1?}"),
    )?;
    running.on(running.provider.heal(&node.name))?;
    eventually(|| {
        let again = synced_writes(running, node)?;
        expect(
            again < slow,
            format!("{quick:.1?}, slowed {slow:.1?}, healed {again:.1?}"),
        )
    })?;

    let boot = || running.run(node, "cat /proc/sys/kernel/random/boot_id");
    let (before, identity) = (boot()?, running.boot_identity(node)?);
    running.inject(node, Fault::Reset)?;
    running.answers_anew(node, &before)?;
    expect(running.boot_identity(node)? == identity, "QEMU lives on")
}

/// Tests the server faults that a rack cannot, because its servers share this machine's kernel. Each fault is applied
/// to a virtual machine as if it were a server, observed, and ended by the revert service that runs if regent never
/// returns.
pub fn as_a_server(running: &mut Running, node: &NodePlan) -> Result {
    const FIRES: &str =
        "systemctl is-active regent-revert.timer && systemctl start --wait regent-revert.service";
    running.reach = Reach::Server {
        api: 6443,
        address: node.address,
        endpoint: 6443,
        is_host: true,
    };
    let hour = Duration::from_secs(3600);
    for what in [
        Impairment::ClockAhead(hour),
        Impairment::ClockBehind(hour),
        Impairment::DiskFull,
        Impairment::PacketDelay(LATE),
    ] {
        let shows = || -> Result<bool> {
            // On a server only Kubernetes' own packets are delayed, so send one.
            running.within(tokio::net::TcpStream::connect((node.address, 6443)))?;
            running.shows(node, what)
        };
        running.impair(node, what)?;
        expect(shows()?, format!("{what:?}"))?;
        running.run(node, FIRES)?;
        eventually(|| expect(!shows()?, format!("no {what:?} afterwards")))?;
    }
    let before = running.run(node, "cat /proc/sys/kernel/random/boot_id")?;
    let script = include_str!("../../src/infra/provider/machines/outage.sh");
    // An emulated machine may reset before it responds.
    let asked = running.run(node, &format!("set -- reset_server\n{script}"));
    running
        .answers_anew(node, &before)
        .map_err(|error| format!("{error}, after {asked:?}").into())
}

/// A fault that the driver does not support is refused with the reason.
pub fn nothing_missing_is_tried(running: &Running, node: &NodePlan) -> Result {
    for fault in Fault::ALL {
        if let Strength::Missing(why) = running.provider.strength(&node.name, fault) {
            match running.on(running.provider.inject(&node.name, fault)) {
                Err(error) => expect(error.to_string().contains(why), error.to_string())?,
                Ok(_) => return Err(format!("{fault:?} was done, although {why}").into()),
            }
        }
    }
    Ok(())
}

/// Returns true if the node answers a ping from `witness`.
pub fn hears(running: &Running, witness: &NodePlan, node: &NodePlan) -> Result<bool> {
    let ping = format!(
        "ping -c 1 -w 5 {} >/dev/null && echo heard || echo silent",
        node.address
    );
    Ok(running.run(witness, &ping)? == "heard\n")
}

fn round_trip(running: &Running, witness: &NodePlan, node: &NodePlan) -> Result<Duration> {
    let ping = format!(
        "ping -c 1 -W 5 {} | sed -n 's/.*time=\\([0-9.]*\\) ms/\\1/p'",
        node.address
    );
    let milliseconds: f64 = running.run(witness, &ping)?.trim().parse()?;
    Ok(Duration::from_secs_f64(milliseconds / 1000.0))
}

fn synced_writes(running: &Running, node: &NodePlan) -> Result<Duration> {
    let begun = Instant::now();
    running.run(
        node,
        "dd if=/dev/zero of=/var/lib/etcd/synced bs=4k count=10 oflag=dsync 2>/dev/null",
    )?;
    Ok(begun.elapsed())
}
