//! A cluster by plain `kubeadm init` becomes highly available in place, while somebody uses it.

use std::process::Command;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use regent::store::image::NodeImage;
use serde_json::Value;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{APP, PODS, Program};
use crate::scenarios::expect;
use crate::scenarios::leader_lost::leader;
use crate::scenarios::operations::{ONE, THREE, file, lose_disks};

/// The aims.
pub const MOVED: Duration = Duration::from_secs(60);
const REPLACED: Duration = Duration::from_secs(30);

/// A load balancer finds a silent node within two seconds, on a busy machine later.
const FOUND: Duration = Duration::from_secs(30);

/// How many requests may meet the end of their connection as a healthy API server ends: it closes kept ones on which it has read none, and
/// HTTP/1.1 has no word to say so before. Kubernetes' own clients speak HTTP/2, which has.
const CROSSED: u64 = 2;

/// Asks an API server, twenty times a second on a connection each, from its first answer until a file is there.
const ASK: &str = r#"
sed -n 's/^ *certificate-authority-data: //p' "$KUBECONFIG" | base64 -d >"$2"
until curl -s -m 5 --fail --cacert "$2" -o /dev/null "https://$1:6443/readyz" || [ -e "$3" ]; do sleep 0.05; done
curl -s -m 5 --cacert "$2" --http1.1 --no-sessionid -H 'Connection: close' --rate 20/s \
    -o /dev/null -w '%{stderr}%{http_code}\n' "https://$1:6443/readyz?[1-100000]" 2>"$3-codes" &
until [ -e "$3" ]; do sleep 0.5; done
kill $!
echo "$(wc -l <"$3-codes") $(grep -cv '^200$' "$3-codes")"
"#;

/// What of kubeadm's names the API server's old place.
const NAMES: &str = "grep -rlF 198.18.0.21:6443 /etc/kubernetes /root/.kube /var/lib/kubelet/config.yaml 2>/dev/null | sort | xargs";

/// It is stopped half-way and goes back; it goes through while clients ask the old and the new place and no question fails;
/// the node that was the only one is lost like any other. Then another one dies and is replaced, and the first one is, which is well.
pub fn one_becomes_three(_: &NodeImage) -> Seen {
    let program = Program::with(&file(ONE))?;
    program.down_after(moves(&program))
}

fn moves(program: &Program) -> Seen {
    program.says(&["up"])?;
    program.deploys(APP)?;
    let before = program.says(&PODS)?;

    program.write(&file(THREE))?;
    program.dies_at(&["up"], "endpoint/after")?;
    program.says(&["rollback"])?;
    program.write(&file(ONE))?;
    program.is_as_planned()?;
    let status = program.says(&["status"])?;
    expect(
        !status.contains("lb1"),
        format!("nothing is left of it: {status}"),
    )?;

    program.write(&file(THREE))?;
    let stop = program.directory()?.join("stop");
    let (new, verdict) = std::thread::scope(|scope| {
        let ask = scope.spawn(|| ask(program, "198.18.0.10").map_err(|error| error.to_string()));
        let verdict = program.passes_during(&program.file()?, "exec @regent up");
        std::fs::write(&stop, "")?;
        let new = ask.join().map_err(|_| "the asker panicked")??;
        Ok::<_, Box<dyn std::error::Error>>((new, verdict?))
    })?;
    let old = none_failed(&verdict, 0)?;
    let (moved, two) = (span(&verdict)?, two_members(&verdict)?);
    expect(moved < MOVED, format!("within {MOVED:?}, not {moved:.1?}"))?;
    program.is_healthy()?;
    let now = program.says(&PODS)?;
    expect(
        now == before,
        format!("the same pods, not {now}, before {before}"),
    )?;
    names(program)?;

    let verdict = program.says(&["verify", "--target", "m1"])?;
    let first = verdict.lines().next().unwrap_or_default();
    let dead = a_dead_node_is_replaced(program)?;
    let well = a_healthy_node_is_replaced(program)?;
    Ok(format!(
        "{moved:.1?}; no request failed of {old} at the old place and {new} at the new; {two}; then {first}; a dead node replaced: {dead}; \
         m1, which was well: {well}"
    ))
}

/// A control-plane node has died with its disk, and another one takes its place. What its death costs others show, and it is none that leads:
/// clients begin when it is over.
fn a_dead_node_is_replaced(program: &Program) -> Seen {
    let dead = match &*leader(program)? {
        "m2" => "m3",
        _ => "m2",
    };
    lose_disks(program, &[dead])?;
    is_missed_by_nobody(program, dead)?;
    // More than the leader's stream to the dead member holds.
    let large = format!("--from-literal=large={}", "x".repeat(100_000));
    program.says(&["kubectl", "create", "configmap", "large", &large])?;
    let (clients, took) = up_amid_clients(program.directory()?, |args| program.command(args))?;
    let told = replaced(program, &clients, took, 0)?;
    program.is_as_planned()?;
    Ok(told)
}

/// Waits until the load balancer sends nobody to a dead node any more, and the API answers through it.
fn is_missed_by_nobody(program: &Program, dead: &str) -> Result {
    let (begun, out) = (Instant::now(), format!("server not up: {dead}"));
    let ask = ["kubectl", "get", "--raw=/readyz", "--request-timeout=3s"];
    loop {
        let status = program.status()?["checks"].to_string();
        if status.contains(&out) && program.regent(&ask)?.status.success() {
            return Ok(());
        }
        expect(begun.elapsed() < FOUND, format!("{out}, not {status}"))?;
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn a_healthy_node_is_replaced(program: &Program) -> Seen {
    let verdict = program.passes_during(&program.file()?, "exec @regent replace m1")?;
    replaced(program, &verdict, span(&verdict)?, CROSSED)
}

/// What a replacement cost clients, which is next to nothing, and how long it took.
fn replaced(program: &Program, clients: &Value, took: Duration, crossed: u64) -> Seen {
    program.is_healthy()?;
    let asked = none_failed(clients, crossed)?;
    expect(
        took < REPLACED,
        format!("within {REPLACED:?}, not {took:.1?}"),
    )?;
    let but = match failures(clients, "closed")? {
        0 => String::new(),
        closed => format!(" but {closed}, whose connection ended"),
    };
    Ok(format!("{took:.1?}, no request failed of {asked}{but}"))
}

/// `up` while clients use the cluster, which need not be healthy for them as for a verification; what they went through, and how long it took.
pub fn up_amid_clients(
    directory: &Utf8Path,
    regent: impl Fn(&[&str]) -> Result<Command>,
) -> Result<(Value, Duration)> {
    let (begun, done) = (directory.join("clients-ask"), directory.join("done"));
    let until = format!(": >{begun}; until [ -e {done} ]; do sleep 0.1; done");
    let words = [
        "exec",
        "--",
        env!("CARGO_BIN_EXE_regent"),
        "probe",
        "--json",
        "--budget=2s",
        // Who may have that long asks five times a second, as a verification does where two processors have all nodes.
        "--timeout=2h",
        "--during",
        &until,
    ];
    let (clients, up) = (regent(&words)?, regent(&["up"])?);
    std::thread::scope(|scope| {
        let clients = scope.spawn(|| says(clients).map_err(|error| error.to_string()));
        while !begun.exists() && !clients.is_finished() {
            std::thread::sleep(Duration::from_millis(50));
        }
        let began = Instant::now();
        let did = says(up);
        let took = began.elapsed();
        std::fs::write(&done, "")?;
        let seen = clients.join().map_err(|_| "the clients panicked")??;
        did?;
        let seen: Value = serde_json::from_str(seen.lines().last().unwrap_or_default())?;
        Ok::<_, Box<dyn std::error::Error>>((seen, took))
    })
}

/// How long a command took.
fn span(verdict: &Value) -> Result<Duration> {
    let at = |phase: &str| verdict["phases"][phase].as_u64().ok_or("no such phase");
    Ok(Duration::from_micros(at("applied_us")? - at("fault_us")?))
}

/// How long every write needed both of two etcd members, and how long writes took then.
fn two_members(verdict: &Value) -> Seen {
    let two = &verdict["two_members"];
    let of = |what: &Value| {
        what.as_f64()
            .ok_or("the verdict says nothing of the time in which etcd had two voting members")
    };
    let (length, writes) = (of(&two["length_ms"])? / 1e3, &two["writes"]);
    let (half, most) = (of(&writes["p50_ms"])?, of(&writes["max_ms"])?);
    Ok(format!(
        "etcd had two voting members for {length:.1} s, and writes then took {half:.0} ms, the longest {most:.0} ms"
    ))
}

/// No request of any kind of client may have failed, but for so many that met the end of their connection; how many there were.
pub fn none_failed(clients: &Value, crossed: u64) -> Result<u64> {
    let sum = |what: &str| -> Result<u64> {
        let probes = clients["probes"].as_object().ok_or("no probes")?;
        Ok(probes
            .values()
            .filter_map(|probe| probe[what].as_u64())
            .sum())
    };
    let closed = failures(clients, "closed")?;
    expect(
        sum("failed")? == closed.min(crossed),
        format!("no request fails: {}", clients["probes"]),
    )?;
    sum("samples")
}

/// How many requests failed in one way.
fn failures(clients: &Value, way: &str) -> Result<u64> {
    let probes = clients["probes"].as_object().ok_or("no probes")?;
    let counts = probes
        .values()
        .filter_map(|probe| probe["failures"][way].as_u64());
    Ok(counts.sum())
}

/// Asks at an address until the file `stop` is there; how often. Every question must be answered.
fn ask(program: &Program, at: &str) -> Result<u32> {
    let directory = program.directory()?;
    let (ca, stop) = (directory.join(format!("ca-{at}")), directory.join("stop"));
    let words = [
        "exec",
        "--",
        "sh",
        "-c",
        ASK,
        "ask",
        at,
        ca.as_str(),
        stop.as_str(),
    ];
    let counts = program.says(&words)?;
    let (asked, failed) = counts.trim().split_once(' ').ok_or("no counts")?;
    expect(
        failed == "0",
        format!("no question fails at {at}, not {failed} of {asked}"),
    )?;
    Ok(asked.parse()?)
}

/// The old place is named where a control-plane node means itself, and nowhere else.
fn names(program: &Program) -> Result {
    let of = |node: &str| program.says(&["ssh", node, NAMES]);
    let own = [
        "/etc/kubernetes/controller-manager.conf",
        "/etc/kubernetes/kubelet.conf",
        "/etc/kubernetes/manifests/kube-apiserver.yaml",
        "/etc/kubernetes/scheduler.conf",
    ];
    for (node, wanted) in [
        ("m1", own.join(" ")),
        ("m2", String::new()),
        ("m3", String::new()),
        ("w1", String::new()),
    ] {
        let named = of(node)?;
        expect(
            named.trim() == wanted,
            format!("{node} names it in {wanted:?}, not {named}"),
        )?;
    }
    for (namespace, name) in [
        ("kube-system", "kubeadm-config"),
        ("kube-system", "kube-proxy"),
        ("kube-public", "cluster-info"),
    ] {
        let namespace = format!("--namespace={namespace}");
        let show = [
            "kubectl",
            "get",
            "configmap",
            name,
            &namespace,
            "--output=yaml",
        ];
        let text = program.says(&show)?;
        expect(!text.contains("198.18.0.21"), text)?;
    }
    Ok(())
}
