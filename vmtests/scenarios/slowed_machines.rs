//! Kubernetes on emulated virtual machines.

use regent_verify::{Probe, Ruling, Verdict};

use crate::harness::prelude::*;
use crate::harness::process::finish_within;
use crate::harness::regent::last_line;

/// Unmodified kubeadm creates a control plane on a virtual machine, which comes back with its data after a power cut.
/// Emulated on two cores, it is Ready after three to seven minutes, and serves again after one or two.
pub fn a_control_plane_vm_loses_power(lab: &Lab) -> Result {
    let until = |line: &str, phrase: &str| {
        eventually_within(Duration::from_secs(900), || {
            contains(lab.run(line)?, phrase)
        })
    };
    lab.write(&nodes(1, 0))?;
    lab.edit("driver: lxc", "driver: qemu")?;
    lab.run_for_hours("store build")?;
    // The rest of `up` waits for CoreDNS, which takes as long again and tests nothing about virtual machines.
    let up = Background::start(lab.command("up")?)?;
    until("kubectl get node m1", " Ready ")?;
    drop(up);
    eventually_within(Duration::from_secs(300), || lab.store("kept"))?;
    lab.run("node power-cut m1")?;
    lab.run("node start m1")?;
    until("kubectl get configmap kept", "kept")?;
    // The API may still show a dead kubelet's last status.
    until(
        "ssh m1 'curl -sf --max-time 5 http://127.0.0.1:10248/healthz'",
        "ok",
    )?;
    until("kubectl get node m1", " Ready ")
}

/// Three control-plane nodes, a worker and a load balancer, in slowed time. The etcd leader's machine loses power under
/// load. The other two go on, and have every acknowledged write. The machine then comes back.
pub fn three_control_plane_vms_lose_their_leader(lab: &Lab) -> Result {
    lab.write(&(nodes(3, 1) + ONE_BALANCER))?;
    lab.edit("driver: lxc", "driver: qemu, slowdown: 20")?;
    lab.run_for_hours("up")?;
    let verify = finish_within(
        lab.command("verify --json --hold 15")?,
        Duration::from_secs(2 * 3600),
    )?;
    let verdict: Verdict = serde_json::from_value(last_line(&String::from_utf8(verify.stdout)?)?)?;
    // Budgets are not required: they would judge the host's spare CPU time.
    let (ledger, reasons) = (&verdict.ledger, &verdict.reasons);
    let is_valid = verdict.verdict != Ruling::Void;
    expect(is_valid, format!("a valid run: {reasons:?}"))?;
    let is_checked = ledger.acknowledged > 0 && ledger.read && ledger.etcd_read;
    expect(
        is_checked && ledger.is_sound() && verdict.registers.is_sound(),
        format!("no lost write: {ledger:?}, {reasons:?}"),
    )?;
    let writes = verdict.probes.get(&Probe::Write).ok_or("no writes")?;
    expect(writes.recovered, format!("writes resume: {reasons:?}"))?;
    let versions = &verdict.subject.versions;
    for (key, value) in [("accelerator", "emulated"), ("slowdown", "20")] {
        let is_stated = versions.get(key).is_some_and(|stated| stated == value);
        expect(is_stated, format!("{key}: {value} in {versions:?}"))?;
    }
    println!("        {}", regent_verify::headline(&verdict));
    Ok(())
}
