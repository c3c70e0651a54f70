//! The load balancers' own life: a second one comes and goes by editing the file, and whoever has the control plane endpoint's address
//! may be lost, with all of it or a part.

use regent::store::image::NodeImage;
use serde_json::Value;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{Program, at};
use crate::scenarios::expect;

/// The smallest cluster that has clients inside.
const ONE: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 1 }
workers: { count: 1 }
loadBalancer: { count: 1 }
";

/// Three control-plane nodes that are the load balancers.
const BESIDE: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 3 }
workers: { count: 1 }
loadBalancer: { on: controlPlane }
";

/// haproxy ends beside a living API server, where the address is.
const HAPROXY_ENDS: &str =
    r#"@regent ssh "$now" 'systemctl kill --signal=KILL haproxy' && sleep 3"#;

/// Who has the address leaves, and comes back as one that has to hear the others before it takes it.
const HOLDER_REPLACED: &str = r#"@regent replace "$now""#;

/// How long a lost load balancer stays lost: longer than the load's clients wait for one that is silent.
const HOLD: &str = "14";

/// Defines a wait until one node has the address, `$now`: on a machine that stalls it may move more than once. It says what it last saw.
const SETTLE: &str = r#"
holder() { @regent status | sed -n 's/^endpoint .* which \(.*\) has$/\1/p'; }
settle() {
    tries=0
    until now=$(holder) && case $now in '' | *' '*) false ;; esac; do
        tries=$((tries + 1))
        [ $tries -lt 40 ] || { echo "one is to have the address after $1, not '$now'" >&2; exit 1; }
        sleep 0.5
    done
}
"#;

/// What somebody does to a load balancer.
enum Loss {
    /// This target of a verification loses power.
    Power(&'static str),
    /// A script beside which there is load, after which one of them has the address again.
    Part(&'static str),
}

impl Loss {
    /// Has it come to pass under load; the verdict, which is a pass.
    fn happens(&self, program: &Program, what: &str, budget: &str) -> Result<Value> {
        let verdict = match self {
            Self::Power(target) => {
                program.passes(&["verify", "--json", "--target", target, "--hold", HOLD])
            }
            Self::Part(script) => {
                let script = format!("{{ {script}\n}} || exit 1");
                let script = format!("{SETTLE}settle 'what was before'\n{script}\nsettle '{what}'");
                let script = at(&program.file()?, &script);
                program.passes(&["verify", "--json", "--budget", budget, "--during", &script])
            }
        };
        verdict.map_err(|error| format!("{what}: {error}").into())
    }
}

/// What a cluster with several load balancers can lose of them.
const LOSSES: [(&str, Loss); 6] = [
    ("the holder loses power", Loss::Power("virtual-ip-holder")),
    ("the other one does", Loss::Power("virtual-ip-standby")),
    (
        "the haproxy of the holder is killed",
        Loss::Part(HAPROXY_ENDS),
    ),
    (
        "its keepalived is",
        Loss::Part(r#"@regent ssh "$now" 'systemctl kill --signal=KILL keepalived' && sleep 3"#),
    ),
    (
        "its haproxy is stopped, and mended",
        Loss::Part(
            r#"@regent ssh "$now" 'systemctl stop haproxy' && sleep 3 && @regent up && sleep 3"#,
        ),
    ),
    ("both have the address", Loss::Part(DEAF)),
];

/// One that has not the address hears nothing of the others, and takes it beside who has.
const DEAF: &str = r#"
deaf=${now%?}1
[ "$deaf" != "$now" ] || deaf=${now%?}2
@regent ssh "$deaf" 'nft "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; add rule ip deaf in ip protocol vrrp drop"' &&
    sleep 3 && @regent ssh "$deaf" 'nft delete table ip deaf' && sleep 3
"#;

/// How often a pair loses each of them: a percentile needs many.
const ROUNDS: usize = 4;

/// What any client may be without three control-plane nodes that balance. It keeps six connections to them, and where the address has moved while
/// its former holder lives, it finds out one after the other, which takes 1.2 s at five requests a second.
const FOUND_OUT: &str = "3s";

/// What 95 of 100 losses of a pair cost at most, in seconds: new connections, and those that are kept.
const AIM: (f64, f64) = (1.0, 2.0);

/// Clients hardly notice any of it.
pub fn load_balancers_are_lost(_: &NodeImage) -> Seen {
    let program = Program::with(ONE)?;
    program.down_after(lives(&program))
}

/// The same of control-plane nodes that are the load balancers, each loss once: the budgets alone judge it.
pub fn control_plane_nodes_balance(_: &NodeImage) -> Seen {
    let program = Program::with(BESIDE)?;
    program.down_after(beside(&program))
}

fn beside(program: &Program) -> Seen {
    program.says(&["up"])?;
    let worst = lost_in_turn(program, 1, FOUND_OUT)?;
    let what = "the holder is replaced";
    let replaced = Loss::Part(HOLDER_REPLACED).happens(program, what, FOUND_OUT)?;
    Ok(format!(
        "{}; {} losses cost at most {}",
        told(&[(what, replaced)])?,
        LOSSES.len(),
        shown(worst)
    ))
}

fn lives(program: &Program) -> Seen {
    program.says(&["up"])?;
    let status = program.says(&["status"])?;
    expect(
        status.contains("the only load balancer is a single point of failure"),
        status,
    )?;

    let file = program.file()?;
    program.write(&ONE.replace("loadBalancer: { count: 1 }", "loadBalancer: { count: 2 }"))?;
    let comes = program.passes_during(&file, "@regent up")?;
    let cost = lost_in_turn(program, ROUNDS, "2s")?;
    let lost = format!("95 of 100 losses cost at most {}", shown(cost));
    expect(cost.0 <= AIM.0 && cost.1 <= AIM.1, &lost)?;
    program.write(ONE)?;
    let goes = program.passes_during(&file, "@regent up")?;
    let status = program.says(&["status"])?;
    expect(!status.contains("lb2"), format!("lb2 is gone: {status}"))?;

    let came_and_went = told(&[("a second one comes", comes), ("the second one goes", goes)])?;
    Ok(format!("{came_and_went}; {lost}"))
}

/// Has every loss come to pass so many times; what 95 of 100 cost at most.
fn lost_in_turn(program: &Program, rounds: usize, budget: &str) -> Result<(f64, f64)> {
    let (mut new, mut kept) = (Vec::new(), Vec::new());
    for round in 1..=rounds {
        for (what, loss) in &LOSSES {
            let cost = outages(&loss.happens(program, what, budget)?)?;
            println!("        {round} of {rounds}, {what}: {}", shown(cost));
            new.push(cost.0);
            kept.push(cost.1);
        }
    }
    Ok((p95(new), p95(kept)))
}

/// The value that at least 95 of 100 do not exceed.
fn p95(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() * 95).div_ceil(100) - 1]
}

/// What each loss cost, in a line.
fn told(verdicts: &[(&str, Value)]) -> Seen {
    let told: Result<Vec<_>> = verdicts
        .iter()
        .map(|(what, verdict)| Ok(format!("{what}: {}", shown(outages(verdict)?))))
        .collect();
    Ok(told?.join("; "))
}

/// How long new and kept connections were without the cluster, in seconds.
fn outages(verdict: &Value) -> Result<(f64, f64)> {
    let of = |probe: &str| {
        let outage = verdict["probes"][probe]["outage_ms"].as_f64();
        Ok::<_, &str>(outage.ok_or("no such probe")? / 1e3)
    };
    Ok((of("new_connection")?, of("reused_connection")?))
}

fn shown((new, kept): (f64, f64)) -> String {
    format!("{new:.2}/{kept:.2} s")
}
