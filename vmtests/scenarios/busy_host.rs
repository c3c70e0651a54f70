//! Verdicts on a host whose CPUs are overloaded.

use crate::harness::prelude::*;
use crate::harness::regent::last_line;
use crate::harness::spinners::Spinners;
use crate::harness::verdicts::has;

const SHORT_RUN: &str = "verify --fault packet-loss --percent 5 --target w1 --hold 2";

/// No cluster meets this budget, so only the host decides between `void` and `fail`. But no load on the host
/// explains an outage that lasts as long as the fault.
pub fn only_a_void_run_is_repeated(lab: &Lab) -> Result {
    lab.write(&(nodes(1, 1) + "budgets: {hangingRequests: 1ms}\n"))?;
    lab.run("up")?;
    for (run, is_busy, ruling, retries) in [
        (SHORT_RUN, false, "fail", 0),
        (SHORT_RUN, true, "void", 1),
        ("verify --target lb1 --hold 5", true, "fail", 0),
    ] {
        let spinners = is_busy.then(Spinners::start);
        let output = lab.output(&format!("--json {run} --retry-void 1"))?;
        drop(spinners);
        let verdict = last_line(&String::from_utf8_lossy(&output.stdout))?;
        has(&verdict, &json!({ "verdict": ruling }))?;
        equal(printed(&output).matches("retry 1 of 1").count(), retries)?;
    }
    Ok(())
}

/// The burst's extra requests would saturate a half busy host, and cause the outage that they measure.
pub fn only_a_quiet_host_gets_a_burst(lab: &Lab) -> Result {
    let half = std::thread::available_parallelism()?.get().div_ceil(2);
    for (busy_cpus, resolution_ms) in [(0, 50.0), (half, 200.0)] {
        let _spinners = Spinners::of(busy_cpus);
        let verdict = lab.verdict(SHORT_RUN)?;
        equal(&verdict["probes"]["write"]["resolution_ms"], resolution_ms)?;
    }
    Ok(())
}

/// The containers' CPU weight is ten times the default, which is 1024 on cgroup v1 and 100 on v2.
pub fn a_lab_goes_first_only_during_a_run(lab: &Lab) -> Result {
    let weighs = |values: &str| {
        lab.shell(&format!(
            "cd /sys/fs/cgroup; grep -qsxE '{values}' cpu/machine/cpu.shares machine/cpu.weight"
        ))
    };
    let verify = Background::start(lab.command(SHORT_RUN)?)?;
    eventually(|| weighs("10240|1000"))?;
    verify.finish()?;
    weighs("1024|100").map(drop)
}
