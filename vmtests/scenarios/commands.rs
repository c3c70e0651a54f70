//! The commands under bad conditions: damaged files, signals and unusual environments.

use std::collections::BTreeSet;

use camino::Utf8PathBuf;
use regent_verify::Ruling;
use rustix::process::Signal;

use crate::harness::prelude::*;
use crate::harness::process::finish;
use crate::harness::retry::Retries;
use crate::scenarios::settings::{LATER, WIDGET};

/// The timeout for a verification to inject its fault. It may restart its load twice.
const INJECTED: Duration = Duration::from_secs(240);

/// Every command reports a damaged or missing state file by its path, and none overwrites it.
pub fn damaged_state_files_are_named_and_kept(lab: &Lab) -> Result {
    for (name, is_gone) in [
        ("secrets.json", false),
        ("lab.json", false),
        ("lab.json", true),
    ] {
        let path = lab.paths()?.root().join(name);
        let whole = fs::read(&path)?;
        let half = (!is_gone).then(|| whole[..whole.len() / 2].to_vec());
        half.as_ref()
            .map_or_else(|| fs::remove_file(&path), |half| fs::write(&path, half))?;
        let refusals = ["status", "up --dry-run", "up"]
            .map(|line| lab.refuses(line, FAILED, &[path.as_str()]));
        let after = fs::read(&path).ok();
        fs::write(&path, &whole)?;
        refusals
            .into_iter()
            .try_for_each(|refusal| refusal.map(drop))?;
        expect(after == half, format_args!("{path} as it was"))?;
    }
    Ok(())
}

pub fn an_unsupported_change_is_refused_by_its_key(lab: &Lab) -> Result {
    lab.put(
        "other.yaml",
        lab.text()? + "network: {dnsDomain: other.example}\n",
    )?;
    lab.refuses("-f other.yaml up", USAGE, &["network.dnsDomain"])?;
    contains(
        lab.run("-f other.yaml status")?,
        "cluster.local → other.example",
    )
}

/// `up` has noted the lab's file. A copy of it works, and a different file of the same name does not.
pub fn only_its_own_file_acts_on_a_lab(lab: &Lab) -> Result {
    lab.put("checkout/cluster.yaml", lab.text()?)?;
    lab.put("other/cluster.yaml", lab.text()? + "drainTimeout: 9s\n")?;
    for command in ["down", "up"] {
        let line = format!("-f other/cluster.yaml {command}");
        lab.refuses(&line, USAGE, &["does not describe", lab.file().as_str()])?;
    }
    equal(&lab.json("-f checkout/cluster.yaml up")?["up"], "unchanged")?;
    lab.is_unchanged()
}

/// When `cluster.yaml` has an extra node, commands still work on the running cluster and report the difference.
pub fn commands_work_with_a_file_that_is_ahead(lab: &Lab) -> Result {
    lab.edit_into("more.yaml", "workers: {count: 1}", "workers: {count: 2}")?;
    contains(lab.run("-f more.yaml status")?, "workers.count: 1 → 2")?;
    equal(lab.run("-f more.yaml ssh m1 hostname")?, "m1\n")?;
    let preview = lab.run("-f more.yaml up --dry-run")?;
    contains(&preview, "w2: start").and(lacks(&preview, "m1: kubeadm"))?;
    // After an interrupted scale-up, the user must be able to inspect the new node.
    lab.dies_at("-f more.yaml up", "start w2/after")?;
    contains(lab.run("-f more.yaml logs w2")?, "systemd")?;
    lab.run("-f more.yaml node pause w2")?;
    lab.run("-f more.yaml node resume w2")?;
    lab.run("up").map(drop)
}

/// While a verification runs, other commands cannot change the cluster, and name the process that holds the lock. At
/// SIGHUP the verification reverts its fault and writes its evidence.
pub fn a_verification_holds_the_lab_until_sighup(lab: &Lab) -> Result {
    let verify = verify_until_the_cut(lab)?;
    for line in ["up", "node start w1", "down"] {
        lab.refuses(line, FAILED, &["verify", &verify.id().to_string()])?;
    }
    equal(lab.status_of("w1", "domain")?, "off")?;
    reverts_at(lab, verify, Signal::HUP)
}

pub fn sigterm_reverts_a_verifications_fault(lab: &Lab) -> Result {
    reverts_at(lab, verify_until_the_cut(lab)?, Signal::TERM)
}

/// The evidence describes the running cluster, whatever the verification's file asks for.
fn reverts_at(lab: &Lab, verify: Background, signal: Signal) -> Result {
    let before = complete_runs(lab)?;
    verify.signal(signal)?;
    equal(verify.finish()?.status.code(), Some(130))?;
    equal(lab.status_of("w1", "domain")?, "running")?;
    let after = complete_runs(lab)?;
    let [run] = Vec::from_iter(after.difference(&before))[..] else {
        return Err(format!("expected one new run in {after:?}").into());
    };
    let verdict: Value = fs::read_to_string(run.join("verdict.json"))?.parse()?;
    equal(&verdict["reasons"][0], "the run was interrupted")?;
    equal(&verdict["subject"]["versions"]["tuning"], "fastest")?;
    lab.run("up").map(drop)
}

/// A verification that is killed during the hold cannot revert its fault. `status` shows the fault from the lab's
/// record, with the command that reverts it.
pub fn a_killed_verification_leaves_a_known_fault(lab: &Lab) -> Result {
    verify_until_the_cut(lab)?.kill()?;
    contains_all(
        lab.status_with("")?,
        &["w1: power-cut", " node start w1` reverts it"],
    )?;
    lab.refuses("verify", FAILED, &["a fault is already active"])?;
    lab.run("node start w1")?;
    lab.run("up")?;
    equal(&lab.status()?["faults"], &json!([]))
}

/// Starts a verification and waits until it has cut w1. A run that ends void before its fault is retried.
fn verify_until_the_cut(lab: &Lab) -> Result<Background> {
    lab.put(
        "tuned.yaml",
        lab.text()? + "loadBalancer: {tuning: kubeadm-docs}\n",
    )?;
    let mut retries = Retries::default();
    loop {
        // A test run in the background may ignore SIGHUP, and its children would inherit that.
        let line = "--default-signal=HUP regent -f tuned.yaml verify --target w1 --hold 120";
        let mut verify = Background::start(lab.command_of("env", line)?)?;
        eventually_within(INJECTED, || {
            expect(
                !verify.is_running() || lab.status_of("w1", "domain")? == "off",
                "the cut",
            )
        })?;
        if verify.is_running() {
            return Ok(verify);
        }
        let output = verify.printed()?;
        expect(
            output.contains("VOID") && retries.again(Ruling::Void, &output),
            &output,
        )?;
    }
}

/// Returns the runs with complete evidence. A run starts with an empty directory.
fn complete_runs(lab: &Lab) -> Result<BTreeSet<Utf8PathBuf>> {
    let runs = lab.directory().join("evidence").read_dir_utf8()?.flatten();
    Ok(runs
        .map(|run| run.into_path())
        .filter(|run| run.join("run.json").exists())
        .collect())
}

/// One command changes the cluster and the other reports the lock holder, whichever starts first.
pub fn one_of_two_operators_is_refused(lab: &Lab) -> Result {
    for second in ["up", "replace w1"] {
        lab.run("node power-cut w1")?;
        let first = Background::start(lab.command("up")?)?;
        let mut outputs = [lab.output(second)?, first.finish()?];
        outputs.sort_by_key(|output| output.status.code());
        let [done, refused] = outputs;
        expect(done.status.success(), printed(&done))?;
        expect(refused.status.code() == Some(FAILED), printed(&refused))?;
        contains(printed(&refused), "is locked by")?;
        lab.run("up")?;
    }
    Ok(())
}

/// libvirt's client can deadlock on closing while it delivers a domain's event.
pub fn no_command_hangs_on_exit(lab: &Lab) -> Result {
    for verb in ["pause", "resume"].repeat(100) {
        let command = lab.command(&format!("node {verb} w1"))?;
        let output = crate::harness::process::finish_within(command, Duration::from_secs(60))?;
        expect(output.status.success(), printed(&output))?;
    }
    lab.run("up").map(drop)
}

/// Commands do not reach the lab through a proxy, and do not fail on a proxy URL that some parsers reject.
pub fn a_proxy_is_only_for_downloads(lab: &Lab) -> Result {
    let names = [
        "HTTPS_PROXY",
        "https_proxy",
        "HTTP_PROXY",
        "http_proxy",
        "ALL_PROXY",
    ];
    for proxy in ["http://127.0.0.1:9", r"http://CORP\ada:pw@127.0.0.1:9"] {
        let variables = names
            .map(|name| quote(&format!("{name}={proxy}")))
            .join(" ");
        for line in ["up", "status", "kubectl get nodes"] {
            eventually(|| {
                let output = finish(lab.command_of("env", &format!("{variables} regent {line}"))?)?;
                let text = printed(&output).replace("kube-proxy", "");
                expect(
                    output.status.success() && !text.contains("proxy") && !text.contains("missing"),
                    text,
                )
            })?;
        }
        // `exec` removes the proxy variables. Any findings about two control-plane nodes are acceptable here.
        let output = lab.output(&format!("exec -- env {variables} regent doctor --cluster"))?;
        expect(!output.stdout.is_empty(), printed(&output))?;
    }
    Ok(())
}

pub fn a_node_is_created_under_umask_077(lab: &Lab) -> Result {
    lab.lose_disks(&["w1"])?;
    lab.shell("umask 077; regent up").map(drop)
}

/// `regent kubectl` refuses a missing or truncated kubeconfig, because kubectl would otherwise look for a cluster on
/// this machine. `up` fetches a truncated one again.
pub fn kubectl_needs_a_kubeconfig(lab: &Lab) -> Result {
    let path = lab.paths()?.kubeconfig();
    let whole = fs::read(&path)?;
    fs::rename(&path, path.with_extension("aside"))?;
    lab.refuses(
        "kubectl get nodes",
        FAILED,
        &["no kubeconfig", " up`, which fetches it"],
    )?;
    fs::rename(path.with_extension("aside"), &path)?;
    fs::write(&path, &whole[..whole.len() - 9])?;
    lab.refuses("kubectl get nodes", FAILED, &["is damaged"])?;
    lab.run("up")?;
    lab.run("kubectl get nodes").map(drop)
}

/// One `up` applies a CRD, a custom resource, and the resource's namespace from a later file. An invalid object is
/// reported with its line number.
pub fn manifests_are_added_in_any_order(lab: &Lab) -> Result {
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
    // A browser names a repeated download like this.
    lab.put("apps/10-widget (1).yaml", WIDGET)?;
    lab.put("apps/20-later.yaml", LATER)?;
    lab.put("apps.yaml", lab.text()? + "manifests: apps\n")?;
    lab.run("-f apps.yaml up")?;
    lab.run("kubectl get widget first --namespace later")?;
    lab.put("apps/30-pod.yaml", MISTAKE)?;
    lab.refuses("-f apps.yaml up", FAILED, &["manifests: 30-pod.yaml:5: "])?;
    lab.run("kubectl delete --wait=false customresourcedefinition/widgets.example.com namespace/later configmap/notes")?;
    lab.run("up").map(drop)
}
