//! What the nodes' API proxies gain when a master fails, and what they cost while none does.

use std::fmt::Write;

use regent_verify::{Budget, Ruling, Verdict};

use super::creation::runs;
use super::{Spread, compare};
use crate::harness::prelude::*;
use crate::scenarios::unhealthy_master::FAULTS;

/// Injects each fault into etcd's leader, in turn in a stock cluster and in the default one. Prints the worst client's outage,
/// and draws it in `evidence/master-faults/faults.svg`.
pub fn time_every_fault_beside_stock_kubeadm(lab: &Lab) -> Result {
    const FILES: [&str; 2] = ["loadBalancer: {tuning: kubeadm-docs}\n", ""];
    let mut outages: [[Vec<f64>; 2]; FAULTS.len()] = Default::default();
    for at in [0, 1].repeat(runs()) {
        lab.write(FILES[at])?;
        lab.run("up")?;
        for ((name, fault), outages) in FAULTS.iter().zip(&mut outages) {
            // A machine that has lost power stays off for longer than client-go's 45 s. The other faults end sooner.
            let hold = if *fault == "power-cut" { 50 } else { 25 };
            let verdict = lab.verdict(&format!("verify --fault {fault} --hold {hold}"))?;
            let verdict: Verdict = serde_json::from_value(verdict)?;
            expect(verdict.verdict != Ruling::Void, verdict.reasons.join("; "))?;
            let seconds = worst_ms(&verdict) / 1e3;
            println!(
                "{name}, {}: {seconds:.2} s",
                ["kubeadm-docs", "default"][at]
            );
            outages[at].push(seconds);
        }
        lab.down()?;
    }
    let outages = outages.map(|both| both.map(Spread::of));
    println!("| seconds, median (range) | `kubeadm-docs` | default | ratio |");
    let mut product = 1.0;
    for ((name, _), [stock, default]) in FAULTS.iter().zip(&outages) {
        compare(name, stock, default);
        product *= default.median / stock.median;
    }
    let mean = f64::powf(product, 1.0 / FAULTS.len() as f64);
    println!("| geometric mean | | | {mean:.3} |");
    lab.put("evidence/faults.svg", chart(&outages)?)
}

/// Unlike the verdict's first line, this also counts a wait of under a second inside the cluster, so it is never zero.
fn worst_ms(verdict: &Verdict) -> f64 {
    const INSIDE: [Budget; 3] = [
        Budget::InformerStaleness,
        Budget::InformerFailover,
        Budget::KubernetesServiceSilence,
    ];
    let checks = verdict.budgets.iter();
    let inside = checks.filter(|check| INSIDE.contains(&check.budget));
    let waits = inside.map(|check| check.measured_ms);
    let all = waits.chain(verdict.worst_client().map(|worst| worst.ms));
    all.map(|ms| ms.unwrap_or(f64::INFINITY))
        .fold(0.0, f64::max)
}

/// Draws a pair of bars for each fault.
fn chart(outages: &[[Spread; 2]]) -> Result<String> {
    const HEAD: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 400" role="img"><style>
svg{background:#fff}text{font:13px system-ui,sans-serif;fill:#1f2328}.stock{fill:#8c959f}.regent{fill:#1a7f37}
@media (prefers-color-scheme:dark){svg{background:#0d1117}text{fill:#e6edf3}.regent{fill:#3fb950}}
</style>
<text x="12" y="22" font-weight="bold">The worst client's outage when etcd's leader fails</text>
<rect class="stock" x="490" y="11" width="13" height="13"/><text x="508" y="22">kubeadm's HA guide</text>
<rect class="regent" x="660" y="11" width="13" height="13"/><text x="678" y="22">regent</text>
"#;
    let medians = outages.iter().flatten().map(|spread| spread.median);
    let scale = 530.0 / medians.fold(1.0, f64::max);
    let mut svg = HEAD.to_owned();
    for (top, ((name, _), both)) in (44..).step_by(44).zip(FAULTS.iter().zip(outages)) {
        let middle = top + 20;
        writeln!(
            svg,
            r#"<text x="150" y="{middle}" text-anchor="end">{name}</text>"#
        )?;
        for ((class, y), spread) in [("stock", top), ("regent", top + 17)].into_iter().zip(both) {
            let (seconds, width) = (spread.median, spread.median * scale);
            let (label, baseline) = (166.0 + width, y + 12);
            writeln!(
                svg,
                r#"<rect class="{class}" x="160" y="{y}" width="{width:.1}" height="15"/><text x="{label:.1}" y="{baseline}">{seconds:.1} s</text>"#
            )?;
        }
    }
    Ok(svg + "</svg>\n")
}

/// Prints the CPU use of an idle lab, in turn without and with its proxies and the masters' sensors.
pub fn measure_idle_cost(lab: &Lab) -> Result {
    const UNITS: &str = "regent-api-proxy.socket regent-api-proxy.service regent-api-redirect.service $(ls /etc/systemd/system | grep regent-step-aside)";
    println!("| % of a core, median (range) | without | with | ratio |");
    for workers in [2, 20] {
        lab.write(&nodes(3, workers))?;
        lab.run_for_hours("up")?;
        let names = lab.get("nodes", ".items[*].metadata.name")?;
        let mut uses: [Vec<[f64; 3]>; 2] = Default::default();
        for (at, verb) in [(0, "stop"), (1, "start")].repeat(runs()) {
            for node in names.split_whitespace() {
                lab.ssh(node, &format!("systemctl {verb} {UNITS}"))?;
            }
            std::thread::sleep(Duration::from_secs(10));
            uses[at].push(idle_use(lab)?);
        }
        let parts = ["the lab", "m1's API server", "w1's proxy"];
        for (at, part) in parts.into_iter().enumerate() {
            let spread = |uses: &Vec<[f64; 3]>| Spread::of(uses.iter().map(|one| one[at]));
            let [without, with] = uses.each_ref().map(spread);
            compare(&format!("{workers} workers: {part}"), &without, &with);
        }
    }
    lab.down()
}

/// The use of the machine's CPUs, of m1's API server and of w1's haproxy, in percent of a core.
fn idle_use(lab: &Lab) -> Result<[f64; 3]> {
    // Both count in hundredths of a second. The idle time is exact, whereas the busy time is sampled.
    const IDLE: &str = "awk '/^cpu / { print $5 + $6 + $9 }' /proc/stat";
    let ticks = |node, program| -> Result<f64> {
        let script = format!(
            "for pid in $(pgrep -x {program}); do cat /proc/$pid/stat; done | awk '{{ sum += $14 + $15 }} END {{ print sum + 0 }}'"
        );
        Ok(lab.ssh(node, &script)?.trim().parse()?)
    };
    let idle = || -> Result<f64> { Ok(lab.shell(IDLE)?.trim().parse()?) };
    let processes =
        || -> Result<_> { Ok([ticks("m1", "kube-apiserver")?, ticks("w1", "haproxy")?]) };
    let (before, begun, idle_before) = (processes()?, Instant::now(), idle()?);
    std::thread::sleep(Duration::from_secs(20));
    let idle_share = (idle()? - idle_before) / begun.elapsed().as_secs_f64();
    let (after, seconds) = (processes()?, begun.elapsed().as_secs_f64());
    let all = 100.0 * std::thread::available_parallelism()?.get() as f64;
    let [server, proxy] = [0, 1].map(|at| (after[at] - before[at]) / seconds);
    Ok([all - idle_share, server, proxy])
}
