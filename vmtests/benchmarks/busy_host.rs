//! How verdicts come out on a quiet host, and beside busy loops.

use std::collections::BTreeMap;
use std::process::Output;

use super::creation::runs;
use crate::harness::prelude::*;
use crate::harness::regent::{last_line, ssh_line};
use crate::harness::seed;
use crate::harness::spinners::Spinners;

/// FIRST-FAIL. Each run is the first of a new cluster, and is not repeated.
pub fn count_first_verdicts(lab: &Lab) -> Result {
    lab.write("")?;
    count("the first run of a new cluster", |_| {
        lab.run("up")?;
        let output = lab.output("--json verify")?;
        lab.down().map(|()| output)
    })
}

/// BUSY-LOOPS. The loops also run during the retries.
pub fn count_verdicts_beside_busy_loops(lab: &Lab) -> Result {
    count("a healthy cluster beside busy loops", |run| {
        beside_busy_loops(lab, "verify --retry-void 2", run, 40)
    })
}

/// The only load balancer stands still for 5 s.
pub fn count_verdicts_of_a_planted_outage(lab: &Lab) -> Result {
    let outage = ssh_line("lb1", "pkill -STOP haproxy; sleep 5; pkill -CONT haproxy");
    let line = format!("verify --during {}", quote(&format!("regent {outage}")));
    count("an outage of 5 s beside busy loops", |run| {
        beside_busy_loops(lab, &line, run, 20)
    })
}

/// Four to eight loops start within the first `seconds` of the command. The seed chooses both for each `run`.
fn beside_busy_loops(lab: &Lab, line: &str, run: usize, seconds: u64) -> Result<Output> {
    let (loops, delay) = (
        4 + seed::number(("loops", run)) % 5,
        seed::number(("delay", run)) % seconds,
    );
    println!("        {loops} loops after {delay} s");
    let verify = Background::start(lab.command(&format!("--json {line}"))?)?;
    std::thread::sleep(Duration::from_secs(delay));
    let _spinners = Spinners::of(usize::try_from(loops)?);
    verify.finish()
}

/// Prints each run's headline, and then how often each ruling came.
fn count(name: &str, verify: impl Fn(usize) -> Result<Output>) -> Result {
    let (mut rulings, mut retries) = (BTreeMap::<String, usize>::new(), 0);
    for run in 0..runs() {
        let output = verify(run)?;
        let verdict = last_line(&String::from_utf8_lossy(&output.stdout))?;
        *rulings.entry(verdict["verdict"].to_string()).or_default() += 1;
        retries += printed(&output).matches("; retry ").count();
        println!(
            "        {}",
            regent::verify::headline(&serde_json::from_value(verdict)?)
        );
    }
    let rulings = rulings
        .iter()
        .map(|(ruling, count)| format!("{count} {ruling}"));
    println!(
        "| {name} | {} | {retries} retries |",
        Vec::from_iter(rulings).join(", ")
    );
    Ok(())
}
