//! The outages of failovers, and how well the gate notices longer ones.

use regent_verify::{Budget, Dependency, Probe, Ruling, Verdict};

use super::creation::runs;
use super::{Spread, compare};
use crate::harness::prelude::*;
use crate::harness::servers::Servers;
use crate::harness::verdicts::no_request_failed;
use crate::scenarios::baseline::gate_with_election_timeout;
use crate::scenarios::load_balancers::{SERVICE_FAILURES, passes_power_cut, passes_script};
use crate::scenarios::on_servers::{self, existing::TUNINGS};
use crate::scenarios::tuning::on_control_plane;

/// A figure's name, and its value in a run. None if it did not end while the node was off.
type Figure = (&'static str, fn(&Verdict) -> Option<f64>);

const FIGURES: [Figure; 6] = [
    ("outage of writes, ms", |run| outage(run, Probe::Write)),
    ("outage of reads, ms", |run| outage(run, Probe::Read)),
    ("outage of kept connections, ms", |run| {
        outage(run, Probe::ReusedConnection)
    }),
    ("longest hanging request, ms", |run| {
        let mut budgets = run.budgets.iter();
        budgets
            .find(|check| check.budget == Budget::HangingRequests)?
            .measured_ms
    }),
    ("time without a controller manager, ms", |run| {
        run.recovery.leases_ms
    }),
    (
        "failed requests to the `kubernetes` Service in 30 s, %",
        |run| {
            Some(
                run.inside
                    .get(&Dependency::KubernetesService)?
                    .unanswered_share
                    * 100.0,
            )
        },
    ),
];

fn outage(run: &Verdict, probe: Probe) -> Option<f64> {
    let report = run.probes.get(&probe)?;
    report.recovered.then_some(report.outage_ms)
}

/// Each run cuts the power of a node that leads etcd and runs the active controller manager. The two tunings take two turns
/// of `REGENT_RUNS` runs, each on a new cluster. The figures mean little unless every run passes, so that is required after the table.
pub fn time_fastest_beside_fast(lab: &Lab) -> Result {
    let mut verdicts: [Vec<Verdict>; 2] = Default::default();
    for (at, tuning) in [(0, "fast"), (1, "fastest")].repeat(2) {
        lab.write(&format!("loadBalancer: {{tuning: {tuning}}}\n"))?;
        lab.run("up")?;
        for _ in 0..runs() {
            lab.is_healthy()?;
            lead_etcd_next_to_the_controller_manager(lab)?;
            // The hold outlasts the 15 s leases.
            let verdict = lab.verdict("verify --target controller-manager-leader --hold 20")?;
            contains(&verdict["fault"]["words"], "etcd leader")?;
            verdicts[at].push(serde_json::from_value(verdict)?);
        }
        lab.down()?;
    }
    println!("| median (range) | `fast` | `fastest` | ratio |");
    for (name, figure) in FIGURES {
        let [fast, fastest] = verdicts
            .each_ref()
            .map(|runs| Spread::of(runs.iter().map(|run| figure(run).unwrap_or(f64::INFINITY))));
        compare(name, &fast, &fastest);
    }
    let others = verdicts
        .iter()
        .flatten()
        .filter(|run| run.verdict != Ruling::Pass);
    equal(
        others.map(|run| run.reasons.join("; ")).collect::<Vec<_>>(),
        Vec::<String>::new(),
    )
}

/// Cuts etcd's leader in a migrated cluster, in turn with kubeadm's timers and with those that `adopt` proposes. The
/// timers change under load, and that must fail no request.
pub fn time_a_migrated_clusters_failover(servers: &Servers) -> Result {
    let mut outages: [Vec<f64>; 2] = Default::default();
    for at in [0, 1].repeat(runs()) {
        servers.edit(TUNINGS[1 - at], TUNINGS[at])?;
        no_request_failed(
            &servers.keeps_serving(&on_servers::under_load(servers, "up")?)?,
            0,
        )?;
        // The hold outlasts the longer outage.
        let verdict = serde_json::from_value(on_servers::survives_for(
            servers,
            20,
            "--target etcd-leader",
        )?)?;
        outages[at].push(outage(&verdict, Probe::Write).unwrap_or(f64::INFINITY));
    }
    let [stock, fast] = outages.map(Spread::of);
    println!("| median (range) | `kubeadm-docs` | `fast` | ratio |");
    compare("outage of writes, ms", &stock, &fast);
    Ok(())
}

/// Only etcd's current leader accepts the request to move.
fn lead_etcd_next_to_the_controller_manager(lab: &Lab) -> Result {
    let script = r#"cd /etc/kubernetes/pki/etcd
        member() { etcdctl --cacert ca.crt --cert peer.crt --key peer.key --endpoints https://127.0.0.1:2379 "$@"; }
        curl -sf http://127.0.0.1:2381/metrics | grep -qx 'etcd_server_is_leader 1' || exit 0
        holder=$(kubectl -n kube-system get lease kube-controller-manager --output 'jsonpath={.spec.holderIdentity}')
        [ "${holder%%_*}" = "$(hostname)" ] || member move-leader "$(member member list | grep ", ${holder%%_*}," | cut -d , -f 1)""#;
    on_control_plane(lab, script).map(drop)
}

/// Causes each of six failures of a pair four times, and prints the outages of new and of kept connections.
pub fn time_the_loss_of_a_load_balancer(lab: &Lab) -> Result {
    lab.write(&(nodes(1, 1) + "loadBalancer: {count: 2}\n"))?;
    lab.run("up")?;
    let mut verdicts = Vec::new();
    for _ in 0..4 {
        for target in ["virtual-ip-holder", "virtual-ip-standby"] {
            verdicts.push(passes_power_cut(lab, target)?);
        }
        for script in SERVICE_FAILURES {
            verdicts.push(passes_script(lab, script)?);
        }
    }
    for probe in ["new_connection", "reused_connection"] {
        let outages = verdicts
            .iter()
            .filter_map(|verdict| verdict["probes"][probe]["outage_ms"].as_f64());
        println!("{probe}, ms: {}", Spread::of(outages));
    }
    Ok(())
}

/// Elections start about half a second later. Ten runs should find that in nine of ten tries.
pub fn try_the_gate_on_a_small_regression(lab: &Lab) -> Result {
    println!("{}", gate_with_election_timeout(lab, 1400)?);
    Ok(())
}
