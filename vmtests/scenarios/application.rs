//! The user's own application: what `doctor --cluster` predicts, and what the command that it prints then measures.

use std::process::Command;

use camino::Utf8Path;
use regent::store::image::NodeImage;
use serde_json::{Value, json};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{FAILED, Program, USAGE, judged};
use crate::scenarios::{expect, patiently};

const APP: &str = include_str!("application/app.yaml");
const CHECK: &str = "checks: [{name: shop, http: 'http://shop.default/', budget: 2s}]\nworkers";
const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/redis");

/// A Service loses its only pod with the only worker. `doctor` predicts that, and its command fails the user's check.
pub fn a_service_loses_its_only_pod(program: &Program) -> Seen {
    program.is_as_planned()?;
    let seen = program.deploys(APP).and_then(|()| lose_the_pod(program));
    patiently(|| program.says(&["kubectl", "delete", "-f", "app.yaml", "--ignore-not-found"]))?;
    seen
}

fn lose_the_pod(program: &Program) -> Seen {
    targets_are_resolved_before_the_load(program)?;
    let file = program.other_file("workers", CHECK)?;
    let findings = predictions(program, &file)?;
    for (risk, object) in [
        ("oneReplica", "Deployment default/app"),
        ("blockedDrain", "PodDisruptionBudget default/shop"),
        ("webhook", "ValidatingWebhookConfiguration shop"),
    ] {
        let expected = json!({"object": object, "services": ["default/shop"], "node": "w1", "state": "doubtful"});
        has(entry(&findings, "risk", risk)?, &expected)?;
    }

    let command = command_of(&findings, "oneReplica")?;
    let verdict = judged(|| pasted(program, &format!("{command} --hold 8 --json")))?;
    has(&verdict, &json!({"verdict": "fail"}))?;
    let fault = json!({"target": "pod:default/app.kubernetes.io/name=shop", "node": "w1"});
    has(&verdict["fault"], &fault)?;
    mentions(
        &verdict["run"],
        "power-cut-pod-default-app-kubernetes-io-name-shop",
    )?;
    mentions(&verdict["fault"]["weakness"], "no other node runs pods")?;
    mentions(&verdict["reasons"], "check `shop`")?;
    let waited = verdict["reasons"].to_string().contains("elsewhere");
    expect(
        !waited,
        format!("no wait for pods to move: {}", verdict["reasons"]),
    )?;
    let check = entry(&verdict["checks"], "name", "shop")?;
    let service = entry(&verdict["workloads"]["services"], "name", "default/shop")?;
    has(service, &json!({"recovered": true, "lost_nodes": ["w1"]}))?;
    let (checked, predicted) = (outage(check)?, outage(service)?);
    expect(
        checked >= 7.0 && predicted >= 7.0,
        format!("outages as long as the fault: {check} {service}"),
    )?;
    Ok(format!(
        "the Service was out for {predicted:.1} s, its check for {checked:.1} s"
    ))
}

/// A fault that the target's node does not support shows that the target was resolved, and costs no run.
fn targets_are_resolved_before_the_load(program: &Program) -> Result {
    let leases = "kubectl get leases -n kube-system -l apiserver.kubernetes.io/identity -o jsonpath={.items[0].metadata.name}";
    let api_server = program.says(&Vec::from_iter(leases.split(' ')))?;
    let api_server = format!("lease:kube-system/{api_server}");
    let (no_haproxy, no_etcd) = ("component-stop --component haproxy", "etcd-partition");
    for (target, fault, code, phrase) in [
        ("pod:default/app=typo", "kill", USAGE, "no pod has"),
        ("lease:default/typo", "kill", USAGE, "no such Lease"),
        (
            "pod:default/app.kubernetes.io/name in (shop,b)",
            no_etcd,
            FAILED,
            "cannot inject",
        ),
        ("lease:kube-node-lease/w1", no_etcd, FAILED, "cannot inject"),
        (
            "pod:kube-system/etcd-m2",
            no_haproxy,
            FAILED,
            "cannot inject",
        ),
        (
            "lease:kube-system/kube-scheduler",
            no_haproxy,
            FAILED,
            "cannot inject",
        ),
        (api_server.as_str(), no_haproxy, FAILED, "cannot inject"),
    ] {
        let mut args = vec!["verify", "--target", target, "--fault"];
        args.extend(fault.split(' '));
        let said = program.refuses(&args, code)?;
        expect(said.contains(phrase), format!("{target}: {said}"))?;
    }
    Ok(())
}

/// Follows docs/guides/test-your-application.md: one Redis pod fails and loses orders, and three with Sentinel pass.
pub fn redis_fails_alone_and_passes_replicated(_: &NodeImage) -> Seen {
    let program = Program::with("")?;
    says(pasted(
        &program,
        &format!("cp -r '{EXAMPLE}/.' . && ./build-image"),
    )?)?;
    let guide = || {
        says(pasted(&program, "regent up && regent load redis.tar")?)?;
        let (single, replicated) = (single_redis(&program)?, replicated_redis(&program)?);
        Ok(format!("{single}; {replicated}"))
    };
    program.down_after(guide())
}

fn single_redis(program: &Program) -> Seen {
    program.says(&["kubectl", "apply", "-f", "single.yaml"])?;
    program.says(&[
        "kubectl",
        "rollout",
        "status",
        "deployment/redis",
        "--timeout=90s",
    ])?;
    let findings = predictions(program, &program.file()?)?;
    let finding = entry(&findings, "risk", "oneReplica")?;
    has(
        finding,
        &json!({"object": "Deployment default/redis", "services": ["default/redis"]}),
    )?;

    let command = command_of(&findings, "oneReplica")?;
    let verdict = judged(|| pasted(program, &format!("{command} --json")))?;
    has(&verdict, &json!({"verdict": "fail"}))?;
    has(&verdict["fault"], &json!({"node": finding["node"]}))?;
    mentions(&verdict["reasons"], "acknowledged records lost")?;
    let moved = entry(
        &verdict["workloads"]["moves"],
        "from",
        finding["node"].as_str().ok_or("a node")?,
    )?;
    mentions(&moved["pod"], "default/redis-")?;
    let (service, tcp, orders) = redis_results(&verdict)?;
    let lost = orders["ledger"]["lost"].as_u64().unwrap_or(0);
    expect(
        outage(service)? > 15.0 && outage(tcp)? > 15.0 && tcp["held"] == false && lost > 0,
        format!("an outage until the pod has moved, and lost orders: {service} {tcp} {orders}"),
    )?;
    Ok(format!(
        "one pod: out for {:.1} s, {lost} orders lost",
        outage(tcp)?
    ))
}

fn replicated_redis(program: &Program) -> Seen {
    program.says(&["kubectl", "delete", "-f", "single.yaml"])?;
    program.says(&["kubectl", "apply", "-f", "replicated.yaml"])?;
    program.says(&[
        "kubectl",
        "rollout",
        "status",
        "statefulset/redis",
        "--timeout=120s",
    ])?;
    let findings = predictions(program, &program.file()?)?;
    expect(findings == json!([]), format!("no prediction: {findings}"))?;

    let selector = [
        "kubectl",
        "get",
        "service",
        "redis",
        "-o",
        "jsonpath={.spec.selector.*}",
    ];
    // A void run may have moved the primary.
    let verdict = judged(|| {
        let primary = program.says(&selector)?;
        program.command(&[
            "verify",
            "--json",
            "--target",
            &format!("pod:default/{primary}"),
        ])
    })?;
    expect(
        verdict["verdict"] == "pass",
        format!("a pass: {}", verdict["reasons"]),
    )?;
    let (service, tcp, orders) = redis_results(&verdict)?;
    has(&orders["ledger"], &json!({"lost": 0}))?;
    let acknowledged = orders["ledger"]["acknowledged"].as_u64().unwrap_or(0);
    // Sentinel waits for 2 s, so a shorter outage would mean that the primary was not hit.
    let is_failover = |seconds: f64| (1.5..15.0).contains(&seconds);
    expect(
        is_failover(outage(service)?) && is_failover(outage(orders)?) && acknowledged > 50,
        format!("a failover: {service} {tcp} {orders}"),
    )?;
    Ok(format!(
        "three pods: out for {:.1} s, none of {acknowledged} orders lost",
        outage(orders)?
    ))
}

/// The impact on the Service, the TCP check and the ledger check.
fn redis_results(verdict: &Value) -> Result<(&Value, &Value, &Value)> {
    Ok((
        entry(&verdict["workloads"]["services"], "name", "default/redis")?,
        entry(&verdict["checks"], "name", "redis")?,
        entry(&verdict["checks"], "name", "orders")?,
    ))
}

/// The findings of `doctor --cluster` about workloads. They must leave the exit code at 0.
fn predictions(program: &Program, file: &Utf8Path) -> Result<Value> {
    let doctor =
        patiently(|| says(program.command_with(file, &["doctor", "--cluster", "--json"])?))?;
    let mut findings: Vec<Value> = serde_json::from_str(doctor.lines().last().unwrap_or_default())?;
    findings.retain(|finding| finding["risk"].is_string());
    Ok(findings.into())
}

fn command_of<'a>(findings: &'a Value, risk: &str) -> Result<&'a str> {
    let command = entry(findings, "risk", risk)?["command"].as_str();
    Ok(command.ok_or("the finding has no command")?)
}

/// A line as a user would paste it into a shell in the program's directory.
fn pasted(program: &Program, line: &str) -> Result<Command> {
    let regent = program.command(&[])?;
    let binaries = Utf8Path::new(env!("CARGO_BIN_EXE_regent")).with_file_name("");
    let variables = regent.get_envs();
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(program.directory()?);
    shell.envs(variables.filter_map(|(name, value)| Some((name, value?))));
    shell.env("PATH", format!("{binaries}:{}", std::env::var("PATH")?));
    Ok(shell)
}

/// The first object of a list whose `key` has this value.
fn entry<'a>(list: &'a Value, key: &str, value: &str) -> Result<&'a Value> {
    let mut entries = list.as_array().into_iter().flatten();
    let found = entries.find(|entry| entry[key] == value);
    Ok(found.ok_or_else(|| format!("expected: {key} {value} in {list}"))?)
}

fn has(object: &Value, expected: &Value) -> Result {
    let mut keys = expected.as_object().into_iter().flatten();
    let is_equal = keys.all(|(key, value)| object[key] == *value);
    expect(is_equal, format!("{expected} in {object}"))
}

fn mentions(value: &Value, phrase: &str) -> Result {
    expect(
        value.to_string().contains(phrase),
        format!("`{phrase}` in {value}"),
    )
}

/// The outage of a Service or a check, in seconds.
fn outage(of: &Value) -> Result<f64> {
    let millis = of["outage_ms"].as_f64();
    Ok(millis.ok_or_else(|| format!("expected: an outage that ended: {of}"))? / 1e3)
}
