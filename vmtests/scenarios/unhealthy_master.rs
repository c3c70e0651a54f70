//! Every client leaves a master that is dead or half alive, and no client leaves a healthy one.

use regent_verify::{Budget, Dependency, Occurrence, Verdict};

use crate::harness::prelude::*;
use crate::harness::regent::ssh_line;
use crate::scenarios::tuning::no_server_was_left;

/// The ways in which one master fails: a name, and the arguments of `verify --fault`.
pub const FAULTS: [(&str, &str); 8] = [
    ("Power cut", "power-cut"),
    ("Link down", "link-down"),
    ("Node paused", "pause"),
    (
        "API server paused",
        "component-pause --component kube-apiserver",
    ),
    ("etcd paused", "component-pause --component etcd"),
    ("etcd killed", "component-kill --component etcd"),
    ("etcd partitioned", "etcd-partition"),
    ("20% packet loss", "packet-loss --percent 20"),
];

/// Requires a pass under the budgets of pods that use their node's proxy.
#[track_caller]
pub fn no_client_notices(cluster: &impl Verify, line: &str) -> Result<Verdict> {
    let verdict = serde_json::from_value(cluster.passes(line)?)?;
    had_tight_budgets(&verdict).map(|()| verdict)
}

#[track_caller]
pub fn had_tight_budgets(verdict: &Verdict) -> Result {
    let limit = |budget| {
        let check = verdict.budgets.iter().find(|check| check.budget == budget);
        check.map(|check| check.limit_ms)
    };
    let controllers = [Budget::InformerStaleness, Budget::TimeWithoutLeader].map(limit);
    equal(controllers, [Some(3000), Some(0)])?;
    let pods = verdict.inside.get(&Dependency::KubernetesService);
    equal(pods.and_then(|pods| pods.unanswered_limit), Some(0.02))
}

/// Requires that no load balancer has closed the connections of a master that the fault did not hit.
#[track_caller]
pub fn left_only_the_target(verdict: &Verdict) -> Result {
    const CLOSING: [&str; 2] = ["no answer", "it has stepped aside"];
    let target = verdict.fault.node.as_ref().ok_or("no target")?;
    let others = verdict.events.iter().filter(|event| {
        matches!(&event.what, Occurrence::Server { server, reason, .. }
            if server != target.as_str() && CLOSING.contains(&reason.as_str()))
    });
    let others = Vec::from_iter(others);
    expect(
        others.is_empty(),
        format_args!("no other master to be left: {others:?}"),
    )
}

/// The hold outlasts the controllers' Leases.
fn passes(lab: &Lab, fault: &str, target: &str) -> Result<Verdict> {
    no_client_notices(
        lab,
        &format!("verify --fault {fault} --target {target} --hold 20"),
    )
}

pub fn every_fault_of_the_leader_passes(lab: &Lab) -> Result {
    let mut faults = FAULTS.iter();
    faults.try_for_each(|(_, fault)| passes(lab, fault, "etcd-leader").map(drop))
}

pub fn every_fault_of_a_follower_passes(lab: &Lab) -> Result {
    let mut faults = FAULTS.iter();
    faults.try_for_each(|(_, fault)| passes(lab, fault, "etcd-follower").map(drop))
}

/// A pod must have sent 50 requests before 2 % allows for the one that was in flight.
pub fn a_short_fault_is_judged_on_enough_requests(lab: &Lab) -> Result {
    let verdict = no_client_notices(lab, "verify --fault pause --target m3 --hold 2")?;
    let fault = verdict.phases.fault.ok_or("no fault")?;
    let watched = verdict.phases.end.since(fault);
    expect(
        watched >= 50 * Duration::from_millis(250),
        format_args!("50 requests in {watched:?}"),
    )
}

/// The API server stays up, and only its own node can tell what is wrong.
pub fn a_paused_etcd_costs_no_client_its_budget(lab: &Lab) -> Result {
    passes(lab, "component-pause --component etcd", "etcd-leader").map(drop)
}

pub fn a_lossy_leader_hands_over(lab: &Lab) -> Result {
    let leader = lab.leader()?;
    passes(lab, "packet-loss --percent 20", &leader)?;
    expect(lab.leader()? != leader, "another leader")
}

/// Whether a node's proxy gives new connections to the master.
fn gets_clients(lab: &Lab, master: &str) -> Result<bool> {
    let ask = format!(
        "echo get weight control-plane/{master} | socat - UNIX-CONNECT:/run/regent-api-proxy/admin.sock"
    );
    Ok(lab.ssh("w1", &ask)?.starts_with("1 "))
}

/// Runs a script on a master again and again, until `meanwhile` has returned.
fn repeating(lab: &Lab, master: &str, script: &str, meanwhile: impl FnOnce() -> Result) -> Result {
    let script = format!(
        ": >/run/repeat; for _ in $(seq 400); do [ -e /run/repeat ] || break; {script}; done"
    );
    let running = Background::start(lab.command(&ssh_line(master, &script))?)?;
    let result = meanwhile();
    eventually(|| lab.ssh(master, "rm /run/repeat"))?;
    let output = running.finish()?;
    result?;
    expect(output.status.success(), printed(&output))?;
    lab.is_healthy()
}

/// Each stall is shorter than the election timeout of 250 ms.
pub fn a_stalling_leader_hands_over(lab: &Lab) -> Result {
    let leader = lab.leader()?;
    let stall = "etcd=${etcd:-$(pgrep -x etcd)}; kill -STOP $etcd; sleep 0.18; kill -CONT $etcd; sleep 0.05";
    repeating(lab, &leader, stall, || {
        eventually(|| {
            let journal = lab.ssh(
                &leader,
                "journalctl --unit regent-step-aside --since '-1 min'",
            )?;
            contains(journal, "its etcd stalls")?;
            expect(lab.leader()? != leader, "another leader")?;
            expect(!gets_clients(lab, &leader)?, "no clients")
        })
    })
}

/// The link works for 7 s at a time, which is longer than a first probation.
pub fn a_flapping_master_gets_no_clients(lab: &Lab) -> Result {
    let flap = "nft 'table ip flap { chain in { type filter hook input priority 0; iif != lo tcp dport != 22 drop; }; }'
        sleep 3; nft delete table ip flap; sleep 7";
    let begun = Instant::now();
    let after =
        |seconds| std::thread::sleep(Duration::from_secs(seconds).saturating_sub(begun.elapsed()));
    repeating(lab, "m3", flap, || {
        after(24);
        while begun.elapsed() < Duration::from_secs(42) {
            expect(
                !gets_clients(lab, "m3")?,
                "no clients after the second flap",
            )?;
            expect(
                lab.current_leader()?.as_deref() != Some("m3"),
                "another leader",
            )?;
        }
        Ok(())
    })
}

/// Two API servers hang, and the third master steps aside.
pub fn the_last_working_server_keeps_its_clients(lab: &Lab) -> Result {
    const REFUSE: &str = "nft 'table ip aside { chain in { type filter hook input priority 0; tcp sport 61000-61099 reject with tcp reset; }; }'";
    const WATCH: &str = "exec kubectl --request-timeout 12s get --raw '/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=10'";
    lab.ssh("m1", "pkill -STOP kube-apiserver")?;
    lab.ssh("m2", "pkill -STOP kube-apiserver")?;
    let kept = (|| {
        eventually(|| expect(!gets_clients(lab, "m2")?, "no clients for m2"))?;
        let begun = Instant::now();
        let watch = Background::start(lab.command(&ssh_line("m3", WATCH))?)?;
        lab.ssh("m3", &format!("sleep 2; {REFUSE}"))?;
        let output = watch.finish()?;
        expect(output.status.success(), printed(&output))?;
        expect(
            begun.elapsed() >= Duration::from_secs(10),
            "a watch that runs to its end",
        )
    })();
    lab.ssh("m1", "pkill -CONT kube-apiserver")?;
    lab.ssh("m2", "pkill -CONT kube-apiserver")?;
    lab.ssh("m3", "nft destroy table ip aside")?;
    kept.and_then(|()| lab.is_healthy())
}

pub fn an_hour_under_load_closes_no_connection(lab: &Lab) -> Result {
    let begun = Instant::now();
    lab.run_for_hours("exec -- regent probe --for 1h")?;
    no_server_was_left(lab, begun)
}
