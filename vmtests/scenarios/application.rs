//! The user's own application: what `doctor --cluster` predicts, and what the command that it prints then measures.

use crate::harness::prelude::*;
use crate::harness::regent::last_line;
use crate::harness::verdicts::{entry, has, judge};

/// A Service loses its only pod with the only worker. `doctor` predicts that, and its command fails the user's check.
pub fn a_service_loses_its_only_pod(lab: &Lab) -> Result {
    lab.deploy(include_str!("application/app.yaml"))?;
    targets_are_resolved_before_the_load(lab)?;
    lab.put(
        "checked.yaml",
        lab.text()? + "checks: [{name: shop, http: 'http://shop.default/', budget: 2s}]\n",
    )?;
    let findings = predictions(lab, "checked.yaml")?;
    for (risk, object) in [
        ("oneReplica", "Deployment default/app"),
        ("blockedDrain", "PodDisruptionBudget default/shop"),
        ("webhook", "ValidatingWebhookConfiguration shop"),
    ] {
        let expected = json!({"object": object, "services": ["default/shop"], "node": "w1", "state": "doubtful"});
        has(entry(&findings, "risk", risk)?, &expected)?;
    }

    let verdict = paste_the_command(lab, entry(&findings, "risk", "oneReplica")?, "--hold 8")?;
    has(&verdict, &json!({"verdict": "fail"}))?;
    has(
        &verdict["fault"],
        &json!({"target": "pod:default/app.kubernetes.io/name=shop", "node": "w1"}),
    )?;
    contains(
        &verdict["run"],
        "power-cut-pod-default-app-kubernetes-io-name-shop",
    )?;
    contains(&verdict["fault"]["weakness"], "no other node runs pods")?;
    contains(&verdict["reasons"], "check `shop`").and(lacks(&verdict["reasons"], "elsewhere"))?;
    let check = entry(&verdict["checks"], "name", "shop")?;
    let service = entry(&verdict["workloads"]["services"], "name", "default/shop")?;
    has(service, &json!({"recovered": true, "lost_nodes": ["w1"]}))?;
    let is_out = outage(check)? >= 7.0 && outage(service)? >= 7.0;
    expect(
        is_out,
        format_args!("outages as long as the fault: {check} {service}"),
    )?;
    eventually(|| lab.run("kubectl delete -f app.yaml --ignore-not-found")).map(drop)
}

/// A fault that the target's node does not support shows that the target was resolved, and costs no run.
fn targets_are_resolved_before_the_load(lab: &Lab) -> Result {
    lab.refuses(
        "verify --fault kill --target pod:default/app=typo",
        USAGE,
        &["no pod has"],
    )?;
    lab.refuses(
        "verify --fault kill --target lease:default/typo",
        USAGE,
        &["no such Lease"],
    )?;
    let api_server = lab.get(
        "leases -n kube-system -l apiserver.kubernetes.io/identity",
        ".items[0].metadata.name",
    )?;
    let (no_haproxy, no_etcd) = ("component-stop --component haproxy", "etcd-partition");
    for (target, fault) in [
        ("'pod:default/app.kubernetes.io/name in (shop,b)'", no_etcd),
        ("lease:kube-node-lease/w1", no_etcd),
        ("pod:kube-system/etcd-m2", no_haproxy),
        ("lease:kube-system/kube-scheduler", no_haproxy),
        (&format!("lease:kube-system/{api_server}"), no_haproxy),
    ] {
        lab.refuses(
            &format!("verify --target {target} --fault {fault}"),
            FAILED,
            &["cannot inject"],
        )?;
    }
    Ok(())
}

/// The start of docs/guides/test-your-application.md.
pub fn the_redis_example_comes_up(workspace: &Workspace) -> Result<Lab> {
    let (lab, example) = (
        Lab::new(workspace)?,
        concat!(env!("CARGO_MANIFEST_DIR"), "/examples/redis/."),
    );
    workspace.once("up", || {
        lab.shell(&format!("cp -r {} . && ./build-image", quote(example)))?;
        lab.edit("name: shop\n", &format!("name: {}\n", lab.name()))?;
        lab.shell("regent up && regent load redis.tar").map(drop)
    })?;
    Ok(lab)
}

pub fn one_redis_pod_fails_and_loses_orders(lab: &Lab) -> Result {
    lab.run("kubectl apply -f single.yaml")?;
    lab.run("kubectl rollout status deployment/redis --timeout=90s")?;
    let findings = predictions(lab, "cluster.yaml")?;
    let finding = entry(&findings, "risk", "oneReplica")?;
    has(
        finding,
        &json!({"object": "Deployment default/redis", "services": ["default/redis"]}),
    )?;

    let verdict = paste_the_command(lab, finding, "")?;
    has(&verdict, &json!({"verdict": "fail"}))?;
    has(&verdict["fault"], &json!({"node": finding["node"]}))?;
    contains(&verdict["reasons"], "acknowledged records lost")?;
    let moved = entry(
        &verdict["workloads"]["moves"],
        "from",
        finding["node"].as_str().ok_or("no node")?,
    )?;
    contains(&moved["pod"], "default/redis-")?;
    let [service, tcp, orders] = redis_results(&verdict)?;
    let has_lost = orders["ledger"]["lost"].as_u64() > Some(0);
    expect(
        outage(service)? > 15.0 && outage(tcp)? > 15.0 && tcp["held"] == false && has_lost,
        format_args!(
            "an outage until the pod has moved, and lost orders: {service} {tcp} {orders}"
        ),
    )
}

pub fn redis_with_sentinel_passes(lab: &Lab) -> Result {
    lab.run("kubectl delete -f single.yaml")?;
    lab.run("kubectl apply -f replicated.yaml")?;
    lab.run("kubectl rollout status statefulset/redis --timeout=120s")?;
    equal(predictions(lab, "cluster.yaml")?, json!([]))?;

    // A void run may have moved the primary.
    let primary = || lab.get("service redis", ".spec.selector.*");
    let verdict = judge(|| {
        lab.command(&format!(
            "verify --json --target pod:default/{}",
            primary()?
        ))
    })?;
    expect(verdict["verdict"] == "pass", &verdict["reasons"])?;
    let [service, tcp, orders] = redis_results(&verdict)?;
    has(&orders["ledger"], &json!({"lost": 0}))?;
    // Sentinel waits for 2 s, so a shorter outage would mean that the primary was not hit.
    let is_failover = |seconds: f64| (1.5..15.0).contains(&seconds);
    expect(
        is_failover(outage(service)?)
            && is_failover(outage(orders)?)
            && orders["ledger"]["acknowledged"].as_u64() > Some(50),
        format_args!("a failover: {service} {tcp} {orders}"),
    )
}

/// The impact on the Service, the TCP check and the ledger check.
fn redis_results(verdict: &Value) -> Result<[&Value; 3]> {
    let check = |name| entry(&verdict["checks"], "name", name);
    let mut services = verdict["workloads"]["services"]
        .as_array()
        .into_iter()
        .flatten();
    let service = services
        .find(|it| it["name"] == "default/redis")
        .ok_or("no impact on the Service")?;
    Ok([service, check("redis")?, check("orders")?])
}

/// The findings of `doctor --cluster` about workloads. Only the single load balancer may be `missing`.
fn predictions(lab: &Lab, file: &str) -> Result<Value> {
    let mut findings = eventually(|| {
        let output = lab.output(&format!("--json -f {file} doctor --cluster"))?;
        let all = last_line(&String::from_utf8_lossy(&output.stdout))?;
        let findings: Vec<Value> = serde_json::from_value(all)?;
        let is_expected = |it: &Value| it["state"] != "missing" || it["subject"] == "endpoint";
        expect(findings.iter().all(is_expected), printed(&output))?;
        Ok(findings)
    })?;
    findings.retain(|finding| finding["risk"].is_string());
    Ok(findings.into())
}

/// Pastes a finding's command into a shell, and returns the verdict.
fn paste_the_command(lab: &Lab, finding: &Value, more: &str) -> Result<Value> {
    let command = finding["command"]
        .as_str()
        .ok_or("the finding has no command")?;
    judge(|| {
        lab.command_of(
            "sh",
            &format!("-c {}", quote(&format!("{command} {more} --json"))),
        )
    })
}

/// The outage of a Service or a check, in seconds.
fn outage(of: &Value) -> Result<f64> {
    let millis = of["outage_ms"].as_f64();
    Ok(millis.ok_or_else(|| format!("expected: an outage that ended: {of}"))? / 1e3)
}
