//! Migrates a single-node control plane from plain `kubeadm init` to high availability in place, while clients use it.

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

/// The target durations of the migration and of a node replacement.
pub const MOVED: Duration = Duration::from_secs(60);
const REPLACED: Duration = Duration::from_secs(30);

/// The timeout for a load balancer to detect a dead node. It takes two seconds, or longer on a busy machine.
const FOUND: Duration = Duration::from_secs(30);

/// How many requests may fail on a closed connection when a healthy API server shuts down. The server closes idle
/// connections, and HTTP/1.1 cannot announce that in advance. Kubernetes' own clients use HTTP/2, which can.
const CROSSED: u64 = 2;

/// Polls an API server twenty times a second, on a new connection each time, from its first response until a stop file
/// exists.
const ASK: &str = r#"
sed -n 's/^ *certificate-authority-data: //p' "$KUBECONFIG" | base64 -d >"$2"
until curl -s -m 5 --fail --cacert "$2" -o /dev/null "https://$1:6443/readyz" || [ -e "$3" ]; do sleep 0.05; done
curl -s -m 5 --cacert "$2" --http1.1 --no-sessionid -H 'Connection: close' --rate 20/s \
    -o /dev/null -w '%{stderr}%{http_code}\n' "https://$1:6443/readyz?[1-100000]" 2>"$3-codes" &
until [ -e "$3" ]; do sleep 0.5; done
kill $!
echo "$(wc -l <"$3-codes") $(grep -cv '^200$' "$3-codes")"
"#;

/// Lists the kubeadm files that contain the API server's old address.
const NAMES: &str = "grep -rlF 198.18.0.21:6443 /etc/kubernetes /root/.kube /var/lib/kubelet/config.yaml 2>/dev/null | sort | xargs";

/// An interrupted migration is rolled back. A complete one fails no request at the old or the new endpoint, and the
/// cluster then survives the loss of the original node. Finally a dead node and the healthy original node are replaced.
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

/// Replaces a control-plane node that died with its disk. Other scenarios measure the failure itself, so the node is
/// not the etcd leader and the clients start after the failure.
fn a_dead_node_is_replaced(program: &Program) -> Seen {
    let dead = match &*leader(program)? {
        "m2" => "m3",
        _ => "m2",
    };
    lose_disks(program, &[dead])?;
    is_missed_by_nobody(program, dead)?;
    // Write more data than the leader's stream to the dead member can buffer.
    let large = format!("--from-literal=large={}", "x".repeat(100_000));
    program.says(&["kubectl", "create", "configmap", "large", &large])?;
    let (clients, took) = up_amid_clients(program.directory()?, |args| program.command(args))?;
    let told = replaced(program, &clients, took, 0)?;
    program.is_as_planned()?;
    Ok(told)
}

/// Waits until the load balancer has marked the dead node as down and the API responds through it.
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

/// Checks that a replacement was fast and failed no request, except up to `crossed` on closed connections. Returns a
/// summary.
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

/// Runs `up` while `regent probe` uses the cluster. Unlike `verify`, this needs no healthy cluster at the start.
/// Returns the clients' results and the duration of `up`.
pub fn up_amid_clients(
    directory: &Utf8Path,
    regent: impl Fn(&[&str]) -> Result<Command>,
) -> Result<(Value, Duration)> {
    let (begun, done) = (directory.join("clients-ask"), directory.join("done"));
    for earlier in [&begun, &done].into_iter().filter(|file| file.exists()) {
        std::fs::remove_file(earlier)?;
    }
    let until = format!(": >{begun}; until [ -e {done} ]; do sleep 0.1; done");
    let words = [
        "exec",
        "--",
        env!("CARGO_BIN_EXE_regent"),
        "probe",
        "--json",
        "--budget=2s",
        // This timeout lowers the rate to five requests a second, which a verification also uses when all nodes share
        // two processors.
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

/// Returns the duration of the command that a verification ran.
fn span(verdict: &Value) -> Result<Duration> {
    let at = |phase: &str| verdict["phases"][phase].as_u64().ok_or("no such phase");
    Ok(Duration::from_micros(at("applied_us")? - at("fault_us")?))
}

/// Describes how long etcd had two voting members, so that every write needed both, and the write latency in that
/// period.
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

/// Checks that no request failed, except up to `crossed` on closed connections. Returns the total number of requests.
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

/// Counts the requests that failed with this outcome.
fn failures(clients: &Value, way: &str) -> Result<u64> {
    let probes = clients["probes"].as_object().ok_or("no probes")?;
    let counts = probes
        .values()
        .filter_map(|probe| probe["failures"][way].as_u64());
    Ok(counts.sum())
}

/// Polls an address until the file `stop` exists. Every request must succeed. Returns the number of requests.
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

/// Checks that the old address remains only where its control-plane node refers to itself.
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
