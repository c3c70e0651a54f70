//! Faults under load on the default cluster. Each must stay within the default budgets.

use crate::harness::prelude::*;
use crate::harness::regent::ssh_line;
use crate::harness::verdicts::has;
use crate::scenarios::unhealthy_master::no_client_notices;

/// Cuts the power of the etcd leader's node while clients read, write and watch. The controller on that server moves to
/// another one within its budgets.
pub fn failover_of_the_etcd_leader(lab: &Lab) -> Result {
    let verdict = no_client_notices(lab, "verify")?;
    let report = verdict.client_go.as_ref().ok_or("no client-go report")?;
    let check = |holds: bool, what: &str| expect(holds, format!("{what} in {report:#?}"));
    let (lost, others): (Vec<_>, Vec<_>) = report.informers.iter().partition(|it| it.hit);
    let ([informer], [_, _]) = (&lost[..], &others[..]) else {
        return Err(format!("not one controller for each API server: {report:#?}").into());
    };
    let is_target = Some(&informer.server) == verdict.fault.node.as_ref();
    check(is_target, "an informer on the lost server")?;
    let interval_ms = match verdict.dense_samples {
        0 => verdict.load.period().as_secs_f64() * 1000.0,
        _ => 50.0,
    };
    check(
        informer.resolution_ms <= interval_ms,
        "the writes' resolution",
    )
}

/// There is no etcd election, but one API server is lost.
pub fn failover_of_an_etcd_follower(lab: &Lab) -> Result {
    lab.passes("verify --target etcd-follower --hold 10")
        .map(drop)
}

/// Unlike in a power cut, the node's peers see their connections close.
pub fn soft_kill_of_the_etcd_leader(lab: &Lab) -> Result {
    lab.passes("verify --fault kill --hold 10").map(drop)
}

/// No pod is Ready elsewhere until Kubernetes has given up on the lost worker.
pub fn pods_leave_a_lost_worker(lab: &Lab) -> Result {
    let verdict = lab.passes("verify --target any-worker")?;
    let [not_ready, elsewhere] =
        ["not_ready_ms", "pods_elsewhere_ms"].map(|it| verdict["recovery"][it].as_f64());
    expect(
        not_ready.is_some() && not_ready < elsewhere,
        &verdict["recovery"],
    )
}

/// Restarting haproxy closes every connection, and the clients reconnect.
pub fn the_load_balancer_restarts(lab: &Lab) -> Result {
    lab.passes("verify --fault restart-load-balancer").map(drop)
}

/// A worker drops a fifth of its incoming packets, as its own counters prove.
pub fn a_worker_loses_packets(lab: &Lab) -> Result {
    lab.passes("verify --fault packet-loss --target w1 --hold 10")
        .map(drop)
}

pub fn ten_leaders_are_lost_in_a_row(lab: &Lab) -> Result {
    (0..10).try_for_each(|_| lab.passes("verify").map(drop))
}

/// Deletes an acknowledged write and scales CoreDNS to zero during a run. The verdict must be `fail` and name both.
///
/// The run's own fault is 1 % packet loss on a worker, which passes on its own and can be proven with few packets. The
/// sabotage waits for the fault, however long a busy machine takes, because failing clients would delay the fault.
pub fn a_sabotaged_cluster_fails(lab: &Lab) -> Result {
    // Namespaces may remain from earlier runs.
    const SABOTAGE: &str = "
        export KUBECONFIG=/etc/kubernetes/admin.conf
        turns=40
        until load=$(kubectl get namespaces --output name | grep -Fvx 'BEFORE' | tail -n 1) &&
            load=${load#namespace/} && kubectl --namespace \"$load\" get configmap w-000100; do
            turns=$((turns - 1))
            [ $turns -gt 0 ] || { echo 'the load did not come so far' >&2; exit 1; }
            sleep 0.5
        done
        kubectl --namespace \"$load\" delete configmap w-000100
        kubectl --namespace kube-system scale deployment coredns --replicas=0
        sleep 12
        kubectl --namespace kube-system scale deployment coredns --replicas=5";
    const UNTIL_IMPAIRED: &str =
        "timeout 240 sh -c 'until nft list tables | grep -q regent-loss; do sleep 0.5; done'";
    let before = lab.run("kubectl get namespaces --output name")?;
    let sabotage = [
        ("w1", UNTIL_IMPAIRED),
        ("m1", &SABOTAGE.replace("BEFORE", before.trim())),
    ];
    let sabotage = sabotage
        .map(|(node, script)| format!("regent {}", ssh_line(node, script)))
        .join(" && ");
    let saboteur = Background::start(lab.command_of("sh", &format!("-c {}", quote(&sabotage)))?)?;
    let verdict = lab.verdict("verify --fault packet-loss --percent 1 --target w1")?;
    let sabotaged = saboteur.finish()?;
    expect(sabotaged.status.success(), printed(&sabotaged))?;

    has(&verdict, &json!({"verdict": "fail"}))?;
    contains_all(
        &verdict["reasons"],
        &["acknowledged writes lost: 1 (w-000100)", "cluster DNS"],
    )?;
    let run = verdict["run"].as_str().ok_or("no run")?;
    let etcd = fs::read_to_string(
        lab.directory()
            .join(format!("evidence/{run}/bundle/m1/etcd.txt")),
    )?;
    contains_all(etcd, &["\"msg\":", "\netcd_server_has_leader "])
}
