//! Tests etcd alone on virtual machines: every acknowledged write is on every member, whatever happens to the leader's
//! machine.
//!
//! The test asserts only safety, and recovery within a generous timeout, because an emulated machine is at least ten
//! times slower than a real one.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use regent_infra::provider::Fault;
use regent_model::plan::NodePlan;
use regent_store::image::NodeImage;

use crate::harness::bare_lab::{Running, holder, planned_machines};
use crate::harness::check::Result;
use crate::harness::state::State;
use crate::harness::store;

/// Longer etcd timers, because emulated members need seconds for an election.
const TIMERS: &str = "--heartbeat-interval 500 --election-timeout 5000";

/// Longer than two elections with these timers.
const BACK: Duration = Duration::from_secs(90);

/// The timeout for a member to boot next to two busy machines and catch up.
const CAUGHT_UP: Duration = Duration::from_secs(240);

/// The pause between two writes, and between two polls.
const PAUSE: Duration = Duration::from_millis(200);

/// Three members serve a continuous writer while the leader's machine loses power, is killed, is disconnected and is
/// paused.
pub fn etcd_keeps_every_write_through_faults(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned_machines("iota", 3)?);
    let members: Vec<_> = plan.control_plane().collect();
    let running = Running::start(state.path(), &plan, image)?;
    for member in &members {
        running.switch_on(member)?;
    }
    for member in &members {
        running.answers(member)?;
        assert_eq!(
            running.run(member, "hostname")?,
            format!("{}\n", member.name)
        );
        begin(&running, member, &members)?;
    }
    let etcd = Etcd {
        program: store::part("etcdctl-")?.to_owned(),
        holder: holder(&state.lab(&plan))?,
        members: members.iter().map(|node| endpoint(node)).collect(),
    };
    let writer = Writer::start(&etcd);
    writer.more(5, CAUGHT_UP)?;

    for fault in [Fault::PowerCut, Fault::Kill, Fault::LinkDown, Fault::Pause] {
        let leader = etcd.leader(&members)?;
        running.inject(leader, fault)?;
        writer.more(5, BACK)?;
        running.heal(leader)?;
        etcd.agree(&writer)?;
    }
    let (acknowledged, unknown) = writer.stop();
    println!("        {acknowledged} writes acknowledged, {unknown} indeterminate");
    drop(running);
    state.down(&plan)?;
    state.nothing_is_left()
}

/// Installs and starts an etcd member as a service that starts at boot.
fn begin(running: &Running, node: &NodePlan, members: &[&NodePlan]) -> Result {
    let peer = |node: &NodePlan| format!("http://{}:2380", node.address);
    let cluster: Vec<_> = members
        .iter()
        .map(|node| format!("{}={}", node.name, peer(node)))
        .collect();
    let (name, client, peer) = (&node.name, endpoint(node), peer(node));
    // The script ends with `sync`, because the machine will lose power.
    running.run(
        node,
        &format!(
            "mkdir -p /run/image && cd /run\n\
             ctr -n k8s.io images mount $(ctr -n k8s.io images ls -q | grep '/etcd:' | head -n 1) /run/image >/dev/null\n\
             install $(find /run/image -name etcd -type f | head -n 1) /usr/local/bin/etcd\n\
             umount /run/image\n\
             cat >/etc/systemd/system/etcd.service <<'end'\n\
             [Unit]\n\
             StartLimitIntervalSec=0\n\
             [Service]\n\
             ExecStart=/usr/local/bin/etcd --name {name} --data-dir /var/lib/etcd/data {TIMERS} \
             --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {}\n\
             Restart=always\n\
             RestartSec=1\n\
             [Install]\n\
             WantedBy=multi-user.target\n\
             end\n\
             systemctl disable --now containerd 2>/dev/null\n\
             systemctl enable --now --no-block etcd 2>/dev/null\n\
             sync\n",
            cluster.join(",")
        ),
    )?;
    Ok(())
}

fn endpoint(node: &NodePlan) -> String {
    format!("http://{}:2379", node.address)
}

/// An `etcdctl` client for the members' client URLs.
#[derive(Debug, Clone)]
struct Etcd {
    /// It runs on the host, without emulation.
    program: Utf8PathBuf,
    holder: u64,
    members: Vec<String>,
}

impl Etcd {
    /// Runs etcdctl in the lab's network against some members. Returns its output and whether it succeeded.
    fn control(&self, members: &[String], args: &[&str]) -> Result<(String, bool)> {
        let output = Command::new("nsenter")
            .arg(format!("--net=/proc/{}/ns/net", self.holder))
            .arg(self.program.as_str())
            .arg(format!("--endpoints={}", members.join(",")))
            .args(["--dial-timeout=2s", "--command-timeout=4s"])
            .args(args)
            .stdin(Stdio::null())
            .output()?;
        Ok((
            String::from_utf8_lossy(&output.stdout).into_owned(),
            output.status.success(),
        ))
    }

    /// Returns the leader's node, according to the members' own status.
    fn leader<'a>(&self, nodes: &[&'a NodePlan]) -> Result<&'a NodePlan> {
        let begun = Instant::now();
        loop {
            let (said, _) = self.control(&self.members, &["endpoint", "status", "-w", "json"])?;
            let all: Vec<serde_json::Value> = serde_json::from_str(&said).unwrap_or_default();
            let leads = all.iter().find(|member| {
                let status = &member["Status"];
                status["leader"] != 0 && status["leader"] == status["header"]["member_id"]
            });
            let node = leads.and_then(|member| {
                let mut nodes = nodes.iter().copied();
                nodes.find(|node| member["Endpoint"] == endpoint(node).as_str())
            });
            match node {
                Some(node) => return Ok(node),
                None if begun.elapsed() > BACK => return Err(format!("no leader: {said}").into()),
                None => thread::sleep(PAUSE),
            }
        }
    }

    /// Waits until every member's local store has all writes acknowledged so far.
    fn agree(&self, writer: &Writer) -> Result {
        let acknowledged = writer.acknowledged();
        for member in &self.members {
            let begun = Instant::now();
            loop {
                let all = ["get", "w-", "--prefix", "--keys-only", "--consistency=s"];
                let (said, _) = self.control(std::slice::from_ref(member), &all)?;
                let stored: BTreeSet<_> = said.lines().collect();
                let missing = acknowledged
                    .iter()
                    .filter(|key| !stored.contains(key.as_str()))
                    .count();
                if missing == 0 {
                    break;
                }
                if begun.elapsed() > CAUGHT_UP {
                    return Err(format!("{member} lacks {missing} acknowledged writes").into());
                }
                thread::sleep(PAUSE);
            }
        }
        Ok(())
    }
}

/// Writes one key after the other until it is stopped.
struct Writer {
    ledger: Arc<Ledger>,
    thread: JoinHandle<()>,
}

/// The outcomes of the writes. An unacknowledged write may or may not have been stored.
#[derive(Default)]
struct Ledger {
    stop: AtomicBool,
    acknowledged: Mutex<Vec<String>>,
    unknown: Mutex<usize>,
}

impl Writer {
    fn start(etcd: &Etcd) -> Self {
        let ledger = Arc::new(Ledger::default());
        let (etcd, shared) = (etcd.clone(), Arc::clone(&ledger));
        let write = move || {
            for number in 0.. {
                if shared.stop.load(Ordering::Relaxed) {
                    return;
                }
                let key = format!("w-{number:06}");
                match etcd.control(&etcd.members, &["put", &key, "written"]) {
                    Ok((said, true)) if said.trim() == "OK" => lock(&shared.acknowledged).push(key),
                    _ => *lock(&shared.unknown) += 1,
                }
                thread::sleep(PAUSE);
            }
        };
        Self {
            ledger,
            thread: thread::spawn(write),
        }
    }

    fn acknowledged(&self) -> Vec<String> {
        lock(&self.ledger.acknowledged).clone()
    }

    /// Waits until `count` more writes are acknowledged.
    fn more(&self, count: usize, deadline: Duration) -> Result {
        let (begun, before) = (Instant::now(), self.acknowledged().len());
        while self.acknowledged().len() < before + count {
            if begun.elapsed() > deadline {
                let now = self.acknowledged().len() - before;
                return Err(format!("only {now} writes in {deadline:?}").into());
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Stops the writer. Returns the numbers of acknowledged and indeterminate writes.
    fn stop(self) -> (usize, usize) {
        self.ledger.stop.store(true, Ordering::Relaxed);
        // A writer that panicked has also stopped, and its records still count.
        let _ = self.thread.join();
        (
            lock(&self.ledger.acknowledged).len(),
            *lock(&self.ledger.unknown),
        )
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
