//! The impact on workloads, as a real cluster reports it.

use crate::harness::prelude::*;
use crate::harness::verdicts::{entry, has, judge};
use crate::scenarios::safety::create_all;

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
/// old pod. The container of `crashing` is killed again and again.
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
        application(
            "Deployment",
            "crashing",
            1,
            json!({"nodeName": "w2"}),
            fails,
        ),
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

/// A worker loses power under six small applications. Each is reported as what happened to it.
pub fn a_lost_worker_shows_in_workloads(lab: &Lab) -> Result {
    create_all(lab, &workloads())?;
    // A budget applies without `up`.
    lab.append("budgets: {services: {default/shop: 1s, default/web: 1s}}")?;
    let verdict = judge(|| {
        // A void run may have moved it.
        lab.run("kubectl delete pods --selector=app=shop --field-selector=spec.nodeName=w2")?;
        lab.run("kubectl wait --for=condition=Available --timeout=90s deployments --all")?;
        lab.command("--json verify --target w1")
    })?;
    expect(verdict["verdict"] == "fail", &verdict["reasons"])?;
    let impact = &verdict["workloads"];
    let service = |name| entry(&impact["services"], "name", name);
    let (shop, web, pinned) = (
        service("default/shop")?,
        service("default/web")?,
        service("default/pinned")?,
    );
    let is_over = |value: &Value, ms: f64| value.as_f64().is_some_and(|it| it > ms);
    let at = |phase: &str| verdict["phases"][phase].as_f64().ok_or("no such phase");
    let until_restart = (at("heal_us")? - at("fault_us")?) / 1e3;

    expect(
        shop["outages"][0]["from_ms"] == 0.0 && shop["recovered"] == true,
        format_args!("an outage from the fault on: {shop}"),
    )?;
    expect(
        web["outage_ms"] == 0.0 && is_over(&web["degraded_ms"], 1000.0),
        format_args!("one replica left: {web}"),
    )?;
    let is_out = is_over(&pinned["outage_ms"], until_restart) && pinned["recovered"] == true;
    expect(
        is_out,
        format_args!("an outage until after the boot: {pinned}"),
    )?;
    for (list, key, name, expected) in [
        ("moves", "pod", "default/shop-", json!({"to": "w2"})),
        (
            "restarts",
            "pod",
            "default/pinned-",
            json!({"with_node": 1}),
        ),
        (
            "restarts",
            "pod",
            "default/crashing-",
            json!({"with_node": 0}),
        ),
        (
            "volumes",
            "pod",
            "default/files-",
            json!({"cause": "node_affinity"}),
        ),
        (
            "volumes",
            "pod",
            "default/db-0",
            json!({"cause": "terminating"}),
        ),
        ("budgets", "name", "default/web", json!({"held": true})),
    ] {
        has(entry(&impact[list], key, name)?, &expected)?;
    }
    lacks(impact, "regent-verify")
}

pub fn two_workers_come_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&nodes(1, 2))
}
