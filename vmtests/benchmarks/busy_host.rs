//! How `up` and `verify` fare on a quiet host, and on a busy one.

use std::collections::BTreeMap;
use std::process::Output;

use super::creation::runs;
use super::{Spread, compare, seconds};
use crate::harness::lab::HostedLab;
use crate::harness::prelude::*;
use crate::harness::regent::{last_line, ssh_line};
use crate::harness::seed;
use crate::harness::spinners::Spinners;
use crate::harness::store;
use crate::harness::verdicts::judge;
use crate::scenarios::released;

/// Each run is the first of a new cluster, and is not repeated.
pub fn count_first_verdicts(lab: &Lab) -> Result {
    lab.write("")?;
    count("the first run of a new cluster", has_not_failed, |_| {
        lab.run("up")?;
        let output = lab.output("--json verify")?;
        lab.down().map(|()| output)
    })
}

/// etcd's term counts its elections. One quiet run gives the term to compare with.
pub fn count_elections_beside_another_lab(HostedLab { lab, .. }: &HostedLab) -> Result {
    const CHURN: &str = "until [ -e enough ]; do regent up || true; regent down; done; rm enough";
    const TERM: &str = "cd /etc/kubernetes/pki/etcd
        etcdctl --cacert ca.crt --cert peer.crt --key peer.key endpoint status --write-out json";
    lab.shell("rm cluster.yaml; regent init")?;
    lab.edit("name: demo", &format!("name: {}", lab.name()))?;
    store::fill_for(lab, lab.workspace())?;
    let other = Lab::second(lab.workspace())?;
    other.write("")?;
    let term = || -> Result<f64> {
        lab.shell("KUBECONFIG=$PWD/kubeconfig regent up")?;
        let status = last_line(&lab.ssh("m1", TERM)?)?;
        lab.run("down")?;
        Ok(status[0]["Status"]["raftTerm"].as_f64().ok_or("no term")?)
    };
    let (quiet, mut busy) = ([term()?], Vec::new());
    for _ in 0..runs() {
        let churn = Background::start(other.command_of("sh", &format!("-euc {}", quote(CHURN)))?)?;
        let beside = term();
        other.put("enough", "")?;
        churn.finish()?;
        busy.push(beside?);
    }
    println!("| median (range) | quiet | beside another lab | ratio |");
    compare(
        "etcd's term after `up`",
        &Spread::of(quiet),
        &Spread::of(busy),
    );
    Ok(())
}

/// The released binary creates the lab, so that both can open it. The first turn fills the store.
pub fn time_verify_beside_the_release(lab: &Lab) -> Result {
    let released = released::binary("97d9e291")?;
    lab.write("")?;
    released::run_released(lab, "97d9e291", "up")?;
    let mut times: [Vec<f64>; 2] = Default::default();
    for _ in 0..=runs() {
        for (binary, times) in [released.as_str(), REGENT].into_iter().zip(&mut times) {
            lab.is_healthy()?;
            times.push(seconds(|| {
                judge(|| lab.command_of(binary, "--json verify"))
            })?);
        }
    }
    let [before, now] = times.map(|times| Spread::of(times.into_iter().skip(1)));
    println!("| seconds | `97d9e291` | now | ratio |");
    compare("verify", &before, &now);
    Ok(())
}

/// The loops also run during the retries.
pub fn count_verdicts_beside_busy_loops(lab: &Lab) -> Result {
    count(
        "a healthy cluster beside busy loops",
        has_not_failed,
        |run| beside_busy_loops(lab, "verify --retry-void 2", run, 40),
    )
}

/// Both load balancers stand still for 5 s, in the middle of a default run's hold.
pub fn count_verdicts_of_a_planted_outage(lab: &Lab) -> Result {
    const OUTAGE: &str = "sleep 30; pkill -STOP haproxy; sleep 5; pkill -CONT haproxy";
    count(
        "an outage of 5 s beside busy loops",
        is_not_excused,
        |run| {
            let start = |node| Background::start(lab.command(&ssh_line(node, OUTAGE))?);
            let outages = [start("lb1")?, start("lb2")?];
            let verdict = beside_busy_loops(lab, "verify", run, 30)?;
            for outage in outages {
                let outage = outage.finish()?;
                expect(outage.status.success(), printed(&outage))?;
            }
            Ok(verdict)
        },
    )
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

fn has_not_failed(verdict: &Value) -> bool {
    verdict["verdict"] != "fail"
}

/// Loops that start just before the fault may still spoil the baseline, which makes a run void.
fn is_not_excused(verdict: &Value) -> bool {
    verdict["verdict"] != "pass" && verdict["reason_kinds"][0] != "busy_host"
}

/// Prints each run's headline, and then how often each ruling came. Fails at the end unless every verdict `is_right`.
fn count(
    name: &str,
    is_right: fn(&Value) -> bool,
    verify: impl Fn(usize) -> Result<Output>,
) -> Result {
    let (mut rulings, mut retries) = (BTreeMap::<String, usize>::new(), 0);
    let mut wrong = 0;
    for run in 0..runs() {
        let output = verify(run)?;
        let verdict = last_line(&String::from_utf8_lossy(&output.stdout))?;
        *rulings.entry(verdict["verdict"].to_string()).or_default() += 1;
        wrong += usize::from(!is_right(&verdict));
        retries += printed(&output).matches("; retry ").count();
        println!(
            "        {}",
            regent_verify::headline(&serde_json::from_value(verdict)?)
        );
    }
    let rulings = rulings
        .iter()
        .map(|(ruling, count)| format!("{count} {ruling}"));
    println!(
        "| {name} | {} | {retries} retries |",
        Vec::from_iter(rulings).join(", ")
    );
    expect(wrong == 0, format_args!("no wrong verdict, not {wrong}"))
}
