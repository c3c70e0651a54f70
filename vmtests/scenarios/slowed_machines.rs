//! The full shape on virtual machines: three control-plane nodes, a worker and a load balancer, emulated in slowed time.

use std::time::{Duration, Instant};

use regent::store::image::NodeImage;
use regent::verify::{Probe, Ruling, Verdict};

use crate::harness::cluster::Seen;
use crate::harness::process::{finish_within, said};
use crate::harness::program::Program;
use crate::harness::runner::keep;
use crate::scenarios::expect;

/// It has a name of its own, because it holds that name on the host for most of an hour.
const CLUSTER: &str = "\
apiVersion: regent/v1
name: upsilon
hypervisor: { driver: qemu, slowdown: 20 }
controlPlane: { count: 3 }
workers: { count: 1 }
";

/// The limit for each command, in real time.
const LIMIT: Duration = Duration::from_secs(2 * 3600);

/// The etcd leader's virtual machine loses power under load. The other two go on, and have every acknowledged write.
pub fn three_control_plane_vms_lose_their_leader(_: &NodeImage) -> Seen {
    let program = Program::with(CLUSTER)?;
    let seen = lose_leader(&program);
    if seen.is_err() && keep() {
        let (file, state) = (program.file()?, program.paths()?.state());
        println!("REGENT_KEEP: the lab is still running: regent -f {file} --state {state} status");
        std::mem::forget(program);
        return seen;
    }
    program.down_after(seen)
}

fn lose_leader(program: &Program) -> Seen {
    let begun = Instant::now();
    let up = finish_within(program.command(&["up"])?, LIMIT)?;
    expect(up.status.success(), said(&up))?;
    let created = begun.elapsed();

    let verify = ["verify", "--json", "--no-heal", "--hold", "15"];
    let verify = finish_within(program.command(&verify)?, LIMIT)?;
    let printed = String::from_utf8_lossy(&verify.stdout);
    let verdict: Verdict = serde_json::from_str(printed.lines().last().unwrap_or_default())
        .map_err(|_| format!("no verdict: {}", said(&verify)))?;
    // Budgets are not required: they would judge the host's spare CPU time.
    let (ledger, reasons) = (&verdict.ledger, &verdict.reasons);
    let is_valid = verdict.verdict != Ruling::Void;
    expect(is_valid, format!("a valid run: {reasons:?}"))?;
    let is_checked = ledger.acknowledged > 0 && ledger.read && ledger.etcd_read;
    expect(
        is_checked && ledger.sound() && verdict.registers.sound(),
        format!("no lost write: {ledger:?}, {reasons:?}"),
    )?;
    let writes = verdict.probes.get(&Probe::Write).ok_or("no writes")?;
    expect(writes.recovered, format!("writes resume: {reasons:?}"))?;
    let versions = &verdict.subject.versions;
    for (key, value) in [("accelerator", "emulated"), ("slowdown", "20")] {
        let is_stated = versions.get(key).is_some_and(|stated| stated == value);
        expect(is_stated, format!("{key}: {value} in {versions:?}"))?;
    }
    Ok(format!(
        "up after {created:.0?}; {:?}; 0 of {} acknowledged writes lost; writes out for {:.1} s of the nodes' time",
        verdict.verdict,
        ledger.acknowledged,
        writes.outage_ms / 1e3
    ))
}
