//! The impact on workloads, as a real cluster reports it.

use std::process::Stdio;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;
use serde_json::{Value, json};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::Program;
use crate::scenarios::expect;

const CLUSTER: &str = "\
apiVersion: regent/v1
name: impact
hypervisor: {driver: lxc}
controlPlane: {count: 1}
";

/// A controller of idle pods that prefer `w1`, and its Service. `spec` and `container` add to the pod template.
fn application(
    kind: &str,
    name: &str,
    replicas: u32,
    mut spec: Value,
    mut container: Value,
) -> [Value; 2] {
    let labels = json!({"app": name});
    container["name"] = json!("app");
    container["image"] = json!("registry.k8s.io/pause:3.10.1");
    spec["containers"] = json!([container]);
    let w1 = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["w1"]}]});
    spec["affinity"]["nodeAffinity"] = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": w1}]});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    [
        json!({
            "apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name},
            "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
        }),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"selector": labels, "ports": [{"port": 80}]}}),
    ]
}

/// `shop` can move, `web` has a second replica, `pinned` waits for its node, `files` for its volume, and `db` for its
/// old pod. The container of `sick` is killed again and again.
fn workloads() -> Vec<Value> {
    let apart = json!({"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"});
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}});
    let pinned = json!({"nodeName": "w1", "tolerations": [{"operator": "Exists"}]});
    let claim =
        json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "files"}}]});
    let fails = json!({"livenessProbe": {"tcpSocket": {"port": 1}, "periodSeconds": 10, "failureThreshold": 3}});
    let mut all = [
        application("Deployment", "shop", 1, json!({}), json!({})),
        application("Deployment", "web", 2, apart, json!({})),
        application("Deployment", "pinned", 1, pinned, json!({})),
        application("Deployment", "files", 1, claim, json!({})),
        application("Deployment", "sick", 1, json!({"nodeName": "w2"}), fails),
        application("StatefulSet", "db", 1, json!({}), json!({})),
    ]
    .concat();
    let w1 = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"]}]});
    all.extend([
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "files"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [w1]}},
        }}),
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "files"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": "files",
        }}),
    ]);
    all.reverse();
    all
}

fn create(program: &Program, items: &[Value]) -> Result {
    let file = program.directory()?.join("objects.json");
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    std::fs::write(&file, list.to_string())?;
    program.says(&[
        "kubectl",
        "create",
        "--validate=false",
        "--filename",
        file.as_str(),
    ])?;
    Ok(())
}

/// A worker loses power under six small applications. Each is reported as what happened to it.
pub fn a_lost_worker_shows_in_workloads(_: &NodeImage) -> Seen {
    let program = Program::with(CLUSTER)?;
    program.down_after(lose_a_worker(&program))
}

fn lose_a_worker(program: &Program) -> Seen {
    program.is_as_planned()?;
    create(program, &workloads())?;
    program.says(&[
        "kubectl",
        "wait",
        "--for=condition=Available",
        "--timeout=90s",
        "deployments",
        "--all",
    ])?;
    // A budget applies without `up`.
    program.write(&format!(
        "{CLUSTER}budgets: {{services: {{default/shop: 1s, default/web: 1s}}}}\n"
    ))?;
    let verdict = program.judged(&["--json", "verify", "--target", "w1"])?;
    let impact = &verdict["workloads"];
    let find = |list: &str, name: &str| {
        let mut entries = impact[list].as_array().into_iter().flatten();
        let is_named = |it: &&Value| {
            let own = it["name"].as_str().or(it["pod"].as_str());
            own.is_some_and(|own| own.starts_with(name))
        };
        entries.find(is_named).cloned().unwrap_or_default()
    };
    let [shop, web, pinned] =
        ["shop", "web", "pinned"].map(|it| find("services", &format!("default/{it}")));
    let over = |value: &Value, ms: f64| value.as_f64().is_some_and(|it| it > ms);
    let until_restart = verdict["phases"]["heal_us"]
        .as_f64()
        .zip(verdict["phases"]["fault_us"].as_f64());
    let until_restart = until_restart.map_or(f64::MAX, |(heal, fault)| (heal - fault) / 1e3);
    for (holds, what) in [
        (verdict["verdict"] == "fail", "the budget fails the run"),
        (
            shop["outages"][0]["from_ms"] == 0.0 && shop["recovered"] == true,
            "shop is out from the fault on",
        ),
        (
            web["outage_ms"] == 0.0 && over(&web["degraded_ms"], 1000.0),
            "web keeps a replica",
        ),
        (
            over(&pinned["outage_ms"], until_restart) && pinned["recovered"] == true,
            "pinned is out until after the boot",
        ),
        (find("moves", "default/shop-")["to"] == "w2", "shop moves"),
        (
            find("restarts", "default/pinned-")["with_node"] == 1,
            "pinned restarts with its node",
        ),
        (
            find("restarts", "default/sick-")["with_node"] == 0,
            "sick restarts by itself",
        ),
        (
            find("volumes", "default/files-")["cause"] == "node_affinity",
            "files waits for its volume",
        ),
        (
            find("volumes", "default/db-0")["cause"] == "terminating",
            "db waits for its old pod",
        ),
        (
            find("budgets", "default/web")["held"] == true,
            "web meets its budget",
        ),
        (
            !impact.to_string().contains("regent-verify"),
            "regent's namespace is left out",
        ),
    ] {
        expect(holds, format!("{what}: {} {impact}", verdict["reasons"]))?;
    }
    Ok(format!("shop was out for {} ms", shop["outage_ms"]))
}

/// Reports the time and memory of a one-second `probe` as the cluster grows to 5,000 pods, which are never scheduled.
/// At that size, a budget for a Service that does not exist must still stop `verify` before its fault.
pub fn workload_watches_by_cluster_size(_: &NodeImage) -> Seen {
    let program = Program::with(&format!("{CLUSTER}workers: {{count: 0}}\n"))?;
    program.down_after(cost_by_cluster_size(&program))
}

fn cost_by_cluster_size(program: &Program) -> Seen {
    program.is_as_planned()?;
    let mut figures = Vec::new();
    for (first, end) in [(0, 0), (0, 2500), (2500, 5000)] {
        let pods = (first..end).map(|number| {
            let spec = json!({"schedulerName": "none", "containers": [{"name": "app", "image": "app"}]});
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("app-{number}")}, "spec": spec})
        });
        if end > 0 {
            create(program, &pods.collect::<Vec<_>>())?;
        }
        let (took, peak_kib, probed) = measured_probe(program)?;
        let impact = &probed["workloads"];
        expect(
            impact["watched"]["pods"] == end,
            format!("{end} pods: {impact}"),
        )?;
        figures.push(format!("{end} pods {took:.1?} {} MiB", peak_kib / 1024));
    }
    let figures = figures.join(", ");
    program.write(&format!(
        "{CLUSTER}workers: {{count: 0}}\nbudgets: {{services: {{default/shpo: 1s}}}}\n"
    ))?;
    let output = program.regent(&["verify", "--fault", "restart-load-balancer"])?;
    let said = String::from_utf8_lossy(&output.stdout);
    expect(
        said.starts_with("VOID") && said.contains("names default/shpo, but no such Service"),
        format!(
            "a void run after {figures}: {said} {}",
            String::from_utf8_lossy(&output.stderr)
        ),
    )?;
    Ok(figures)
}

/// Returns the duration of `probe --for 1s`, its peak memory in KiB, and its output.
fn measured_probe(program: &Program) -> Result<(Duration, u64, Value)> {
    let file = program.directory()?.join("probed.json");
    // The probe is a child of `exec`, so it reports its own process ID.
    let script = format!("echo $$ >{file}.pid; exec \"$0\" probe --for 1s --json >{file}");
    let begun = Instant::now();
    let mut command = program.command(&[
        "exec",
        "--",
        "sh",
        "-c",
        &script,
        env!("CARGO_BIN_EXE_regent"),
    ])?;
    let mut child = command.stdout(Stdio::null()).spawn()?;
    let peak = || -> Option<u64> {
        let pid = std::fs::read_to_string(format!("{file}.pid")).ok()?;
        let status = std::fs::read_to_string(format!("/proc/{}/status", pid.trim())).ok()?;
        let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
        line.split_whitespace().nth(1)?.parse().ok()
    };
    let mut peak_kib = 0;
    while child.try_wait()?.is_none() {
        peak_kib = peak().unwrap_or(0).max(peak_kib);
        std::thread::sleep(Duration::from_millis(20));
    }
    // Progress events come first, one on each line.
    let output = std::fs::read_to_string(&file)?;
    let probed = serde_json::from_str(output.lines().last().unwrap_or_default())?;
    Ok((begun.elapsed(), peak_kib, probed))
}
