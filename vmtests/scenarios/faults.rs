//! Faults that leave a node alive: each is seen by somebody, and gone after healing. The same for both drivers.

use std::error::Error;
use std::time::{Duration, Instant};

use regent::config::Driver;
use regent::infra::fault::{Impairment, Reach};
use regent::infra::provider::{Fault, Strength};
use regent::plan::NodePlan;

use crate::harness::lab::Running;
use crate::harness::runner::in_full;
use crate::scenarios::{expect, patiently};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// How late packets are made: far above what a busy machine makes of a ping.
const LATE: Duration = Duration::from_millis(400);

/// An unplugged node lives on and is not heard; it needs no new boot to be back.
pub fn cable(running: &Running, witness: &NodePlan, node: &NodePlan) -> Result {
    let identity = running.boot_identity(node)?;
    expect(hears(running, witness, node)?, "the cable is in")?;
    running.inject(node, Fault::LinkDown)?;
    expect(!hears(running, witness, node)?, "the cable is out")?;
    running.heal(node)?;
    expect(hears(running, witness, node)?, "the cable is in again")?;
    // `up` finds such a node silent, and makes sure that it runs.
    running.inject(node, Fault::LinkDown)?;
    expect(!running.boot(node)?, "it was not started")?;
    expect(hears(running, witness, node)?, "`up` plugs it in")?;
    expect(
        running.boot_identity(node)? == identity,
        "nothing was booted",
    )
}

/// Packets are lost and late, also those of clients on this machine, but for regent's way in.
pub fn packets(running: &Running, witness: &NodePlan, node: &NodePlan, driver: Driver) -> Result {
    running.impair(node, Impairment::PacketLoss(100))?;
    expect(!hears(running, witness, node)?, "every packet is lost")?;
    // Nothing listens there, and to be refused would be an answer.
    let knock = tokio::net::TcpStream::connect((node.address, 9));
    expect(running.within(knock)?.is_none(), "this machine's too")?;
    running.lift(node)?;
    expect(hears(running, witness, node)?, "no packet is lost any more")?;

    // A container has the host's kernel, which need not know how.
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
            patiently(|| {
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

/// What etcd lives on: the other members, a disk that it can write to, memory. Each is seen to be gone, and to be back.
pub fn needs_of_etcd(running: &Running, node: &NodePlan) -> Result {
    // Nothing listens on either port, and to be refused is an answer.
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

/// What only a machine of its own has: a clock, a disk, in full also a reset button, after which an emulated one boots for half a minute.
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
    patiently(|| {
        let again = synced_writes(running, node)?;
        expect(
            again < slow,
            format!("{quick:.1?}, slowed {slow:.1?}, healed {again:.1?}"),
        )
    })?;
    if !in_full() {
        return Ok(());
    }

    let boot = || running.run(node, "cat /proc/sys/kernel/random/boot_id");
    let (before, identity) = (boot()?, running.boot_identity(node)?);
    running.inject(node, Fault::Reset)?;
    running.answers_anew(node, &before)?;
    expect(running.boot_identity(node)? == identity, "QEMU lives on")
}

/// What no server of a rack can suffer, which has this machine's kernel, is done to a virtual machine as to somebody's server. Each is proven, and ended by what the
/// server would run if nobody came back.
pub fn as_a_server(running: &mut Running, node: &NodePlan) -> Result {
    const FIRES: &str =
        "systemctl is-active regent-revert.timer && systemctl start --wait regent-revert.service";
    running.reach = Reach::Server {
        address: node.address,
        endpoint: 6443,
        adopted: true,
    };
    let hour = Duration::from_secs(3600);
    for what in [
        Impairment::ClockAhead(hour),
        Impairment::ClockBehind(hour),
        Impairment::DiskFull,
        Impairment::PacketDelay(LATE),
    ] {
        let shows = || -> Result<bool> {
            // Of a server only Kubernetes' own packets are late.
            running.within(tokio::net::TcpStream::connect((node.address, 6443)))?;
            running.shows(node, what)
        };
        running.impair(node, what)?;
        expect(shows()?, format!("{what:?}"))?;
        running.run(node, FIRES)?;
        patiently(|| expect(!shows()?, format!("no {what:?} afterwards")))?;
    }
    let before = running.run(node, "cat /proc/sys/kernel/random/boot_id")?;
    let script = include_str!("../../src/infra/provider/machines/node.sh");
    // An emulated machine may be gone before its answer is.
    let asked = running.run(node, &format!("set -- reset_host\n{script}"));
    running
        .answers_anew(node, &before)
        .map_err(|error| format!("{error}, after {asked:?}").into())
}

/// What a driver lacks is said before anything is done.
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

/// Whether a ping from `witness` is answered.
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
