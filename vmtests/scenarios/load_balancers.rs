//! Load balancer scenarios: adding and removing a second one by editing `cluster.yaml`, and failures of the node or the
//! services that hold the endpoint's virtual IP.

use regent::store::image::NodeImage;
use serde_json::Value;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{Program, at};
use crate::scenarios::expect;

/// The smallest cluster that has in-cluster clients.
const ONE: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 1 }
workers: { count: 1 }
loadBalancer: { count: 1 }
";

/// Three control-plane nodes that also act as the load balancers.
const BESIDE: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 3 }
workers: { count: 1 }
loadBalancer: { on: controlPlane }
";

/// Kills haproxy on the node that holds the virtual IP. An API server on that node keeps running.
const HAPROXY_ENDS: &str =
    r#"@regent ssh "$now" 'systemctl kill --signal=KILL haproxy' && sleep 3"#;

/// Replaces the node that holds the virtual IP. The new node must listen for its peers before it claims the address.
const HOLDER_REPLACED: &str = r#"@regent replace "$now""#;

/// How long a load balancer stays off, in seconds. This exceeds the timeout of the load's clients.
const HOLD: &str = "14";

/// Defines `settle`, which waits until exactly one node holds the virtual IP and stores its name in `$now`. On a
/// stalling machine the address may move more than once. On timeout it prints what it last saw.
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

/// A failure of a load balancer.
enum Loss {
    /// A power cut of this verification target.
    Power(&'static str),
    /// A script that runs under load. Afterwards exactly one load balancer must hold the virtual IP.
    Part(&'static str),
}

impl Loss {
    /// Causes the failure under load and returns the verdict, which must be `pass`.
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

/// The failures that a cluster with several load balancers must survive.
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

/// Causes a split brain: a standby drops VRRP packets, and so claims the virtual IP too.
const DEAF: &str = r#"
deaf=${now%?}1
[ "$deaf" != "$now" ] || deaf=${now%?}2
@regent ssh "$deaf" 'nft "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; }; add rule ip deaf in ip protocol vrrp drop"' &&
    sleep 3 && @regent ssh "$deaf" 'nft delete table ip deaf' && sleep 3
"#;

/// How often each failure is repeated on a pair. A percentile needs many samples.
const ROUNDS: usize = 4;

/// The outage budget when three control-plane nodes are the load balancers. Each client keeps six connections. If the
/// virtual IP moves while its old holder still runs, the client finds them broken one by one, which takes 1.2 s at five
/// requests a second.
const FOUND_OUT: &str = "3s";

/// The target for a pair's 95th-percentile outage, in seconds: for new connections and for persistent ones.
const AIM: (f64, f64) = (1.0, 2.0);

/// Clients barely notice when a load balancer is added, fails or is removed.
pub fn load_balancers_are_lost(_: &NodeImage) -> Seen {
    let program = Program::with(ONE)?;
    program.down_after(lives(&program))
}

/// Causes each failure once on control-plane nodes that are also the load balancers. Only the budgets judge the result.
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

/// Causes every failure `rounds` times and returns the 95th-percentile outages.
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

/// Returns the 95th percentile.
fn p95(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() * 95).div_ceil(100) - 1]
}

/// Formats the outages of these verdicts as one line.
fn told(verdicts: &[(&str, Value)]) -> Seen {
    let told: Result<Vec<_>> = verdicts
        .iter()
        .map(|(what, verdict)| Ok(format!("{what}: {}", shown(outages(verdict)?))))
        .collect();
    Ok(told?.join("; "))
}

/// Returns the outages of new and of persistent connections, in seconds.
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
