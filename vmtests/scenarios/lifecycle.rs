//! Adds and removes nodes by editing `cluster.yaml` while clients use the cluster.

use std::fmt;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{FAILED, Program, ROLLOUT, USAGE};
use crate::scenarios::expect;
use crate::scenarios::operations::file;

/// The timeout for a started node to accept SSH. It takes seconds, even on a busy machine.
const BOOTED: Duration = Duration::from_secs(60);

/// A Deployment of two pods with a PodDisruptionBudget of one, and a pod without a controller. Every node has their
/// image.
const APP: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: app}}}
      containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\"}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app, namespace: default}
spec: {minAvailable: 1, selector: {matchLabels: {app: app}}}
---
apiVersion: v1
kind: Pod
metadata: {name: alone, namespace: default}
spec:
  nodeName: w2
  containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\"}]
";

/// Adds a worker, drains and removes it with a control-plane node, adds the control-plane node back, and replaces the
/// first one. The API stays available throughout.
pub fn nodes_come_and_go(program: &Program) -> Seen {
    program.is_as_planned()?;
    let more = program.other_file("workers: { count: 1 }", "workers: { count: 2 }")?;
    says(program.command_with(&more, &["up"])?)?;
    program.deploys(APP)?;
    let names = "--output=jsonpath={.items[*].spec.nodeName}";
    let on = program.says(&["kubectl", "get", "pods", "--selector=app=app", names])?;
    expect(
        on.contains("w1") && on.contains("w2"),
        format!("a pod on each worker: {on}"),
    )?;

    let refused = program.refuses(&["up"], USAGE)?;
    expect(refused.contains("default/alone"), refused)?;
    program.says(&["kubectl", "delete", "pod", "alone", "--now"])?;
    // Cancel the removal of w2.
    says(program.command_with(&more, &["up"])?)?;
    let fewer = program.other_file("controlPlane: { count: 2 }", "controlPlane: { count: 1 }")?;

    let gone = during(program, &fewer, "@regent up")?;
    let nodes = "--output=jsonpath={.items[*].metadata.name}";
    let left = program.says(&["kubectl", "get", "nodes", nodes])?;
    expect(left == "m1 w1", format!("m1 and w1 are left: {left}"))?;
    program.says(&ROLLOUT)?;
    let status = says(program.command_with(&fewer, &["status"])?)?;
    expect(!status.contains("w2") && !status.contains("m2"), status)?;

    // Simulate the expiry of the join token and the uploaded certificates from `kubeadm init`.
    for secrets in [
        "secret/kubeadm-certs",
        "secrets --field-selector=type=bootstrap.kubernetes.io/token",
    ] {
        let words = [
            "kubectl",
            "delete",
            "--ignore-not-found",
            "--namespace=kube-system",
        ];
        program.says(&[&words[..], &secrets.split(' ').collect::<Vec<_>>()].concat())?;
    }
    let file = program.file()?;
    let back = during(program, &file, "@regent up")?;
    program.is_healthy()?;
    // Replace the first node, which created the CA.
    let new = during(program, &file, "@regent replace m1")?;
    program.is_healthy()?;
    program.says(&["kubectl", "delete", "deployment,pdb", "app"])?;
    let larger = program.other_file(
        "workers: { count: 1 }",
        "workers: { count: 1, memory: 3GiB }",
    )?;
    let sized = during(program, &larger, "@regent up")?;
    let memory = program.says(&["ssh", "w1", "free -b | awk '/Mem/ {print $2}'"])?;
    expect(
        memory.trim() == (3_u64 << 30).to_string(),
        format!("w1 has 3 GiB, not {memory}"),
    )?;
    program.says(&["up"])?;
    Ok(format!(
        "m2 and w2 gone: {gone}; m2 back: {back}; m1 replaced: {new}; w1 larger: {sized}"
    ))
}

/// Scales the control plane from one node to three, to five, and back to three. There are no workers, because five
/// nodes are enough for two processors.
pub fn the_control_plane_grows_and_shrinks(_: &NodeImage) -> Seen {
    let program = Program::with(&control_plane(1))?;
    program.down_after(grows_and_shrinks(&program))
}

fn control_plane(count: u8) -> String {
    file(&format!(
        "controlPlane: {{ count: {count} }}\nworkers: {{ count: 0 }}\n"
    ))
}

fn grows_and_shrinks(program: &Program) -> Seen {
    program.says(&["up"])?;
    let mut told = Vec::new();
    for count in [3, 5, 3] {
        program.write(&control_plane(count))?;
        let cost = during(program, &program.file()?, "exec @regent up")?;
        program.is_healthy()?;
        told.push(format!("{count} control-plane nodes: {cost}"));
    }
    Ok(told.join("; "))
}

/// Stops etcd on a joining node as it starts, so that its member stays a learner that never starts. The cluster keeps
/// working and `up` reports what it waited for. The next `up` removes the member and joins the node.
pub fn a_learner_never_starts(program: &Program) -> Seen {
    program.is_as_planned()?;
    let fewer = program.other_file("controlPlane: { count: 2 }", "controlPlane: { count: 1 }")?;
    says(program.command_with(&fewer, &["up"])?)?;
    let stop = "until pkill -STOP -x etcd; do sleep 0.02; done";
    let (told, stopped) = std::thread::scope(|scope| {
        let up = scope.spawn(|| refuses_of(program, &["up"]));
        let begun = Instant::now();
        // Retry until the node has booted.
        let stopped = loop {
            match program.says(&["ssh", "m2", stop]) {
                Ok(_) => break Ok(()),
                Err(error) if begun.elapsed() > BOOTED => break Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(200)),
            }
        };
        (up.join(), stopped)
    });
    stopped?;
    let told = told.map_err(|_| "the operator panicked")??;
    expect(
        told.contains("kubeadm join") && told.contains("not started"),
        told,
    )?;
    // The cluster still accepts writes.
    program.note("beside-a-learner")?;
    let begun = Instant::now();
    program.says(&["up"])?;
    let took = begun.elapsed();
    program.is_healthy()?;
    program.keeps(&["beside-a-learner".to_owned()])?;
    Ok(format!(
        "named, and a voter {took:.1?} after `up` was begun again"
    ))
}

/// Like `Program::refuses`, with an error type that can cross threads.
fn refuses_of(program: &Program, args: &[&str]) -> std::result::Result<String, String> {
    program
        .refuses(args, FAILED)
        .map_err(|error| error.to_string())
}

/// The duration, outage and data loss of an operation under load.
pub struct Cost {
    /// The operation's duration, in seconds.
    pub took: f64,
    /// The longest outage of any probe, in seconds.
    pub outage: f64,
    /// The number of acknowledged writes, and how many of them were lost.
    writes: [u64; 2],
}

impl Cost {
    /// Extracts the figures from a verdict.
    pub fn of(verdict: &serde_json::Value) -> Result<Self> {
        let at = |phase: &str| verdict["phases"][phase].as_f64().ok_or("no such phase");
        let probes = verdict["probes"].as_object().ok_or("no probes")?;
        let outages = probes
            .values()
            .filter_map(|probe| probe["outage_ms"].as_f64());
        let writes = ["acknowledged", "lost"].map(|of| verdict["ledger"][of].as_u64());
        Ok(Self {
            took: (at("applied_us")? - at("fault_us")?) / 1e6,
            outage: outages.fold(0.0, f64::max) / 1e3,
            writes: writes.map(Option::unwrap_or_default),
        })
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            took,
            outage,
            writes: [of, lost],
        } = self;
        write!(
            f,
            "{took:.1} s, without the cluster {outage:.2} s at most, {lost} of {of} acknowledged writes lost"
        )
    }
}

/// Runs a script under load, requires the verdict `pass`, and returns its cost.
pub fn during(program: &Program, file: &Utf8Path, script: &str) -> Result<Cost> {
    Cost::of(&program.passes_during(file, script)?)
}
