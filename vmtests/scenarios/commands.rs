//! Tests the commands under bad conditions: damaged files, signals and unusual environments.

use std::collections::BTreeSet;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent::name::NodeName;
use regent::verify::Ruling;
use rustix::process::{Pid, Signal, kill_process};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::own_cluster::{LATER, WIDGET};
use crate::harness::process::{finish, killed, refuses, said, says, under_umask, wait};
use crate::harness::program::{FAILED, Program, USAGE};
use crate::harness::retry::Retries;
use crate::harness::runner::in_full;
use crate::harness::verdicts::goes_well;
use crate::scenarios::{expect, patiently};

/// The timeout for a node to return. It boots within seconds, and kubelet takes as long again to report. The rest is
/// for a busy machine.
const BACK: Duration = Duration::from_secs(120);

/// Every command reports a damaged or missing state file by its path, and none overwrites it.
pub fn case_secrets(program: &Program) -> Seen {
    program.is_as_planned()?;
    let root = program.paths()?.root().to_owned();
    for (name, gone) in [
        ("secrets.json", false),
        ("lab.json", false),
        ("lab.json", true),
    ] {
        let path = root.join(name);
        let whole = std::fs::read(&path)?;
        let short = (!gone).then(|| whole[..whole.len() / 2].to_vec());
        match &short {
            Some(short) => std::fs::write(&path, short)?,
            None => std::fs::remove_file(&path)?,
        }
        let commands = [&["status"][..], &["up", "--dry-run"], &["up"]];
        let refused = commands.map(|command| program.refuses(command, FAILED));
        let after = std::fs::read(&path).ok();
        std::fs::write(&path, &whole)?;
        for refused in refused {
            let refused = refused?;
            expect(
                refused.contains(path.as_str()),
                format!("{path} in {refused}"),
            )?;
        }
        expect(after == short, format!("{path} is as it was"))?;
    }
    program.is_healthy()?;
    Ok("secrets.json, lab.json".to_owned())
}

/// When `cluster.yaml` has an extra node, commands still work on the running cluster and report the difference.
pub fn case_added_node(program: &Program) -> Seen {
    program.is_as_planned()?;
    let file = program.other_file("workers: { count: 1 }", "workers: { count: 2 }")?;
    let with = |args: &[&str]| says(program.command_with(&file, args)?);
    let status = with(&["status"])?;
    expect(status.contains("workers.count: 1 → 2"), status)?;
    let name = with(&["ssh", "m1", "hostname"])?;
    expect(name == "m1\n", name)?;
    let preview = with(&["up", "--dry-run"])?;
    expect(
        preview.contains("w2: start") && !preview.contains("m1: kubeadm"),
        preview,
    )?;
    // After an interrupted scale-up, the user must be able to inspect the new node.
    let mut growth = program.command_with(&file, &["up"])?;
    growth.env("REGENT_FAILPOINT", "start w2/after");
    let ended = finish(growth)?;
    expect(killed(&ended), said(&ended))?;
    let journal = with(&["logs", "w2"])?;
    expect(journal.contains("systemd"), journal)?;
    with(&["node", "pause", "w2"])?;
    with(&["node", "resume", "w2"])?;
    settled(program)?;
    Ok("status, ssh, up --dry-run, logs, node".to_owned())
}

/// `rehearse` adds a worker to a twin under load. The real cluster is unchanged, and the twin is deleted afterwards.
pub fn a_change_is_rehearsed(program: &Program) -> Seen {
    program.is_as_planned()?;
    let refused = program.refuses(&["rehearse"], USAGE)?;
    expect(
        refused.contains("already matches its cluster.yaml"),
        refused,
    )?;
    let more = program.other_file("workers: { count: 1 }", "workers: { count: 2 }")?;
    let begun = Instant::now();
    goes_well(|| program.command_with(&more, &["rehearse", "--json"]))?;
    let took = begun.elapsed();
    program.has_no_twin()?;
    program.is_as_planned()?;
    Ok(format!("{took:.1?}"))
}

/// Writes a configuration with a change that a running cluster does not support.
fn other_tuning(program: &Program) -> Result<Utf8PathBuf> {
    let other = "loadBalancer: { tuning: kubeadm-docs }\nworkers";
    program.other_file("workers", other)
}

/// `up` refuses an unsupported change and names its key.
pub fn case_other_file(program: &Program) -> Seen {
    program.is_as_planned()?;
    let file = other_tuning(program)?;
    let refused = refuses(program.command_with(&file, &["up"])?, USAGE)?;
    expect(refused.contains("loadBalancer.tuning"), refused)?;
    let status = says(program.command_with(&file, &["status"])?)?;
    expect(status.contains("fast → kubeadm-docs"), status)?;
    program.is_healthy()?;
    Ok("refused by its key".to_owned())
}

/// While a verification runs, other commands cannot change the cluster and report which process holds the lock.
///
/// SIGHUP ends the verification, as does SIGTERM in the long suite: it reverts the fault and writes its evidence. The
/// evidence describes the running cluster, whatever `cluster.yaml` asks for.
pub fn case_sighup(program: &Program) -> Seen {
    program.is_as_planned()?;
    let w1: NodeName = "w1".parse()?;
    let verify = until_cut(program, &w1)?;
    let holder = verify.0.id().to_string();
    for args in [&["up"][..], &["node", "start", "w1"], &["down"]] {
        let refused = program.refuses(args, FAILED)?;
        let named = refused.contains("verify") && refused.contains(&holder);
        expect(named, format!("who holds the lab: {refused}"))?;
    }
    expect(domain(program, &w1)? == "off", "w1 is still cut")?;
    reverts_at(program, &w1, verify, Signal::HUP)?;
    let mut signals = "SIGHUP";
    if in_full() {
        reverts_at(program, &w1, until_cut(program, &w1)?, Signal::TERM)?;
        signals = "SIGHUP and SIGTERM";
    }
    settled(program)?;
    Ok(format!(
        "up, node and down are refused; the fault ends with {signals}"
    ))
}

/// Sends a signal to a verification that has cut w1's power, and checks the revert and the evidence.
fn reverts_at(program: &Program, w1: &NodeName, mut verify: Ended, signal: Signal) -> Result {
    let before = evidence(program)?;
    kill_process(Pid::from_child(&verify.0), signal)?;
    let ended = wait(&mut verify.0)?;
    expect(ended.code() == Some(130), format!("130, not {ended}"))?;
    expect(domain(program, w1)? == "running", "w1 is started again")?;
    let written = evidence(program)?;
    let written: Vec<_> = written.difference(&before).collect();
    let [run] = written[..] else {
        return Err(format!("one run's evidence, not {written:?}").into());
    };
    let verdict = std::fs::read_to_string(run.join("verdict.json"))?;
    let verdict: serde_json::Value = serde_json::from_str(&verdict)?;
    let reason = &verdict["reasons"][0];
    expect(
        reason == "the run was interrupted",
        format!("an interrupted run, not {reason}"),
    )?;
    let tuning = &verdict["subject"]["versions"]["tuning"];
    expect(
        tuning == "fast",
        format!("`fast` was verified, not {tuning}"),
    )
}

/// Of two concurrent commands, one changes the cluster and the other reports the lock holder, whichever starts first.
pub fn two_operators_at_once(program: &Program) -> Seen {
    program.is_as_planned()?;
    for second in [&["up"][..], &["replace", "w1"]] {
        program.says(&["node", "cut", "w1"])?;
        let (first, second) = (program.command(&["up"])?, program.command(second)?);
        let first = std::thread::spawn(|| finish(first).map_err(|error| error.to_string()));
        let second = finish(second)?;
        let first = first.join().map_err(|_| "an operator panicked")??;
        let (done, told) = match first.status.success() {
            true => (first, second),
            false => (second, first),
        };
        expect(done.status.success(), said(&done))?;
        let refused = told.status.code() == Some(FAILED) && said(&told).contains("is locked by");
        expect(refused, format!("who holds the lab: {}", said(&told)))?;
        settled(program)?;
    }
    Ok("up beside up, and beside replace".to_owned())
}

/// A verification that is killed during the hold cannot revert its fault. `status` shows the fault from the lab's
/// record, with the command that reverts it.
pub fn a_killed_verification_leaves_a_known_fault(program: &Program) -> Seen {
    program.is_as_planned()?;
    let w1: NodeName = "w1".parse()?;
    let mut verify = until_cut(program, &w1)?;
    verify.0.kill()?;
    wait(&mut verify.0)?;
    let status = program.says(&["status"])?;
    let revert = " node start w1` reverts it";
    let known = status.contains("w1: power-cut") && status.contains(revert);
    expect(known, format!("the fault in force: {status}"))?;
    let refused = program.refuses(&["verify"], FAILED)?;
    expect(refused.contains("a fault is already active"), refused)?;
    program.says(&["node", "start", "w1"])?;
    settled(program)?;
    let faults = &program.status()?["faults"];
    expect(
        faults == &serde_json::json!([]),
        format!("no fault: {faults}"),
    )?;
    Ok("named by status, in the way of verify, gone with the start".to_owned())
}

/// Starts a verification and waits until it has cut w1. A run that ends void before its fault is retried.
fn until_cut(program: &Program, w1: &NodeName) -> Result<Ended> {
    let told = program.directory()?.join("verify.log");
    let mut retries = Retries::default();
    loop {
        let mut verify = verification(program, &told)?;
        let begun = Instant::now();
        while domain(program, w1)? != "off" && verify.0.try_wait()?.is_none() {
            // The verification may restart its load twice.
            expect(begun.elapsed() < 2 * BACK, "w1 is cut by `verify`")?;
            std::thread::sleep(Duration::from_millis(200));
        }
        if verify.0.try_wait()?.is_none() {
            return Ok(verify);
        }
        let told = std::fs::read_to_string(&told)?;
        let again = told.contains("VOID") && retries.again(Ruling::Void, &told);
        expect(again, format!("w1 is cut by `verify`, which says: {told}"))?;
    }
}

/// Starts `regent verify` with a power cut of w1, using a configuration with a different tuning. The output goes to
/// `log`.
fn verification(program: &Program, log: &Utf8Path) -> Result<Ended> {
    let file = other_tuning(program)?;
    let verify = program.command_with(&file, &["verify", "--target", "w1", "--hold", "120"])?;
    // A test run in the background may ignore SIGHUP, and its children would inherit that.
    let mut command = Command::new("env");
    command
        .arg("--default-signal=HUP")
        .arg(verify.get_program());
    command.args(verify.get_args());
    command.envs(
        verify
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    if let Some(directory) = verify.get_current_dir() {
        command.current_dir(directory);
    }
    let log = std::fs::File::create(log)?;
    command.stdout(log.try_clone()?).stderr(log);
    Ok(Ended(command.spawn()?))
}

/// Returns the runs with complete evidence. A run starts with an empty directory.
fn evidence(program: &Program) -> Result<BTreeSet<Utf8PathBuf>> {
    let runs = program.directory()?.join("evidence").read_dir_utf8();
    let mut whole = BTreeSet::new();
    for run in runs.into_iter().flatten() {
        whole.insert(run?.into_path());
    }
    whole.retain(|run| run.join("run.json").exists());
    Ok(whole)
}

/// A child process that is killed on drop, so that it does not outlive its scenario.
pub struct Ended(pub Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // This fails if the child has already exited, which is the normal case.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// None of two hundred commands hangs on exit while libvirt delivers domain lifecycle events.
pub fn case_exit_hang(program: &Program) -> Seen {
    program.is_as_planned()?;
    let (begun, mut longest) = (Instant::now(), Duration::ZERO);
    for _ in 0..100 {
        for verb in ["pause", "resume"] {
            let one = Instant::now();
            program.says(&["node", verb, "w1"])?;
            longest = longest.max(one.elapsed());
        }
    }
    expect(
        longest < Duration::from_secs(60),
        format!("soon, not after {longest:.1?}"),
    )?;
    let took = begun.elapsed().as_secs_f64();
    settled(program)?;
    Ok(format!(
        "200 commands in {took:.0} s, the longest {longest:.1?}"
    ))
}

/// A proxy is only for downloads. Commands do not reach the lab through it, and do not fail on a proxy URL that some
/// parsers reject.
pub fn case_proxy(program: &Program) -> Seen {
    program.is_as_planned()?;
    let names = [
        "HTTPS_PROXY",
        "https_proxy",
        "HTTP_PROXY",
        "http_proxy",
        "ALL_PROXY",
    ];
    for proxy in ["http://127.0.0.1:9", r"http://CORP\ada:pw@127.0.0.1:9"] {
        for args in [&["up"][..], &["status"], &["kubectl", "get", "nodes"]] {
            patiently(|| {
                let mut command = program.command(args)?;
                command.envs(names.map(|name| (name, proxy)));
                let output = finish(command)?;
                let text = said(&output);
                let wrong = |text: &str| text.contains("proxy") || text.contains("missing");
                let fine = output.status.success() && !wrong(&text.replace("kube-proxy", ""));
                expect(fine, format!("{args:?} as without: {text}"))
            })?;
        }
        // `exec` removes the proxy variables, so set them again with `env`.
        let proxies = names.map(|name| format!("{name}={proxy}"));
        let mut doctor = vec!["exec", "--", "env"];
        doctor.extend(proxies.iter().map(String::as_str));
        doctor.extend([env!("CARGO_BIN_EXE_regent"), "doctor", "--cluster"]);
        // Any findings about two control-plane nodes are acceptable here.
        let output = program.regent(&doctor)?;
        expect(!output.stdout.is_empty(), said(&output))?;
    }
    Ok("up, status, kubectl, doctor".to_owned())
}

/// A node that is created under umask 077 works like any other.
pub fn case_umask(program: &Program) -> Seen {
    program.is_as_planned()?;
    let w1: NodeName = "w1".parse()?;
    program.says(&["node", "cut", "w1"])?;
    std::fs::remove_dir_all(program.paths()?.node(&w1))?;
    let mut command = program.command(&["up"])?;
    under_umask(&mut command, 0o077);
    let begun = Instant::now();
    let up = finish(command)?;
    expect(up.status.success(), said(&up))?;
    program.is_healthy()?;
    Ok(format!("w1 made anew in {:.1?}", begun.elapsed()))
}

/// `regent kubectl` refuses a missing or truncated kubeconfig, because kubectl would otherwise look for a cluster on
/// this machine. `up` fetches a truncated one again.
pub fn kubectl_needs_a_kubeconfig(program: &Program) -> Seen {
    program.is_as_planned()?;
    let path = program.paths()?.kubeconfig();
    let aside = path.with_extension("aside");
    std::fs::rename(&path, &aside)?;
    let refused = program.refuses(&["kubectl", "get", "nodes"], FAILED);
    std::fs::rename(&aside, &path)?;
    let refused = refused?;
    let told = refused.contains("no kubeconfig") && refused.contains(" up`, which fetches it");
    expect(told, refused)?;
    let whole = std::fs::read(&path)?;
    std::fs::write(&path, &whole[..whole.len() - 9])?;
    let refused = program.refuses(&["kubectl", "get", "nodes"], FAILED)?;
    expect(refused.contains("is damaged"), refused)?;
    settled(program)?;
    program.says(&["kubectl", "get", "nodes"])?;
    Ok("refused without one, and with half of one".to_owned())
}

/// A valid object followed by a Pod that the API server rejects.
const MISTAKE: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: notes, namespace: default}
---
apiVersion: v1
kind: Pod
metadata: {name: empty, namespace: default}
spec: {containers: []}
";

/// One `up` applies a CRD, a custom resource, and the resource's namespace from a later file. An invalid object is
/// reported with its line number.
pub fn case_crd(program: &Program) -> Seen {
    program.is_as_planned()?;
    let apps = program.directory()?.join("apps");
    std::fs::create_dir(&apps)?;
    // A browser names a repeated download like this.
    std::fs::write(apps.join("10-widget (1).yaml"), WIDGET)?;
    std::fs::write(apps.join("20-later.yaml"), LATER)?;
    let file = program.other_file("workers", "manifests: apps\nworkers")?;
    let up = || program.command_with(&file, &["up"]);
    let begun = Instant::now();
    says(up()?)?;
    let took = begun.elapsed();
    program.says(&["kubectl", "get", "widget", "first", "--namespace", "later"])?;
    std::fs::write(apps.join("30-pod.yaml"), MISTAKE)?;
    let refused = refuses(up()?, FAILED)?;
    expect(refused.contains("manifests: 30-pod.yaml:5: "), refused)?;
    let brought = [
        "customresourcedefinition/widgets.example.com",
        "namespace/later",
        "configmap/notes",
    ];
    program.says(&[&["kubectl", "delete", "--wait=false"], &brought[..]].concat())?;
    settled(program)?;
    Ok(format!("a kind and an object of it in {took:.1?}"))
}

/// Runs `up` and waits until the cluster is healthy.
fn settled(program: &Program) -> Result {
    program.says(&["up"])?;
    program.is_healthy()
}

/// Returns the state of a node's domain as `status` reports it.
fn domain(program: &Program, name: &NodeName) -> Seen {
    let status = program.status()?;
    let nodes = status["nodes"].as_array().ok_or("no nodes")?;
    let node = nodes.iter().find(|node| node["name"] == name.as_str());
    let state = node.and_then(|node| node["domain"].as_str());
    Ok(state.ok_or("no such node")?.to_owned())
}
