//! Compares `tuning: fastest` with `fast`. Run it with `just bench-tuning`.
//!
//! Each run cuts the power of a node that leads etcd and runs the active controller manager. The two tunings take turns,
//! each time on a new cluster.

use std::fmt::Write as _;
use std::time::Duration;

use futures::FutureExt as _;
use regent::config::Tuning;
use regent::store::image::NodeImage;
use regent::verify::{self, Budget, Dependency, Probe, Ruling, Scenario, Target, Verdict};

use super::{KUBECTL, on_control_plane, plan};
use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::lab::Result;
use crate::harness::{own_cluster, reports};
use crate::scenarios::expect;

/// How often each tuning has its turn.
const TURNS: usize = 2;

const RUNS_PER_TURN: usize = 10;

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

/// Writes the medians and their ratios to `tuning.md`. It judges no time, only that no run lost data.
pub fn fastest_is_timed_beside_fast(image: &NodeImage) -> Seen {
    let mut runs: [Vec<Verdict>; 2] = Default::default();
    for _ in 0..TURNS {
        for (tuning, runs) in [Tuning::Fast, Tuning::Fastest].into_iter().zip(&mut runs) {
            let verdicts =
                own_cluster::run(&plan(tuning)?, image, |cluster| turn(cluster).boxed_local())?;
            runs.extend(serde_json::from_str::<Vec<Verdict>>(&verdicts)?);
        }
    }
    let mut table =
        "| median (range) | `fast` | `fastest` | ratio |\n|---|---|---|---|\n".to_owned();
    for (name, figure) in FIGURES {
        let [(fast, of_fast), (fastest, of_fastest)] = runs.each_ref().map(|runs| {
            median_and_range(
                runs.iter()
                    .map(|run| figure(run).unwrap_or(f64::INFINITY))
                    .collect(),
            )
        });
        let ratio = fastest / fast;
        writeln!(
            table,
            "| {name} | {fast:.0} ({of_fast}) | {fastest:.0} ({of_fastest}) | {ratio:.2} |"
        )?;
    }
    let passed = |runs: &Vec<Verdict>| {
        runs.iter()
            .filter(|run| run.verdict == Ruling::Pass)
            .count()
    };
    let [fast, fastest] = runs.each_ref().map(passed);
    writeln!(
        table,
        "| runs within all budgets, of {} | {fast} | {fastest} | |",
        TURNS * RUNS_PER_TURN
    )?;
    println!("{table}");
    reports::write("tuning.md", &table)?;
    Ok(reports::path("tuning.md").into_string())
}

fn median_and_range(mut values: Vec<f64>) -> (f64, String) {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
    (median, format!("{:.0} to {:.0}", values[0], values[last]))
}

/// Creates the cluster and makes one turn's runs. Returns their verdicts as JSON.
async fn turn(cluster: &Cluster) -> Seen {
    cluster.up().await?;
    // The hold outlasts the 15 s leases. Both tunings get the same load.
    let scenario = Scenario {
        baseline: Duration::from_secs(4),
        hold: Duration::from_secs(20),
        settle: Duration::from_secs(3),
        rate_hz: Some(5),
        ..Scenario::power_cut(Target::ControllerManagerLeader)
    };
    let mut verdicts = Vec::new();
    for _ in 0..RUNS_PER_TURN {
        cluster.healthy(RECOVERED).await?;
        lead_etcd_next_to_the_controller_manager(cluster).await?;
        let run = cluster.verdict(&scenario).await?;
        println!(
            "        {}: {}",
            cluster.site.plan.tuning,
            verify::headline(&run)
        );
        let is_valid = run.verdict != Ruling::Void && run.fault.words.starts_with("etcd leader");
        expect(is_valid && run.ledger.sound(), verify::summary(&run))?;
        verdicts.push(run);
    }
    Ok(serde_json::to_string(&verdicts)?)
}

/// Moves etcd's leadership to the node of the active controller manager. Only the current leader accepts that request.
async fn lead_etcd_next_to_the_controller_manager(cluster: &Cluster) -> Result {
    let script = format!(
        r#"cd /etc/kubernetes/pki/etcd
        member() {{ etcdctl --cacert ca.crt --cert peer.crt --key peer.key --endpoints https://127.0.0.1:2379 "$@"; }}
        curl -sf http://127.0.0.1:2381/metrics | grep -qx 'etcd_server_is_leader 1' || exit 0
        holder=$({KUBECTL} get lease kube-controller-manager --output 'jsonpath={{.spec.holderIdentity}}')
        [ "${{holder%%_*}}" = "$(hostname)" ] || member move-leader "$(member member list | grep ", ${{holder%%_*}}," | cut -d , -f 1)""#
    );
    on_control_plane(cluster, &script).await.map(drop)
}
