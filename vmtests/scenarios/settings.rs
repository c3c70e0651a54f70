//! Changes to labels, taints, certificate names and flags in `cluster.yaml` reach a running cluster.

use std::time::Instant;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::Program;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::during;

const WORKER: &str = "workers: { count: 1 }\n";

/// Changes that affect only Node objects and the API servers' certificates.
const NAMED: &str = "\
workers: { count: 1, labels: { disk: ssd }, taints: ['dedicated=batch:NoSchedule'] }
network: { extraSans: [api.example.com] }
";

const FLAGGED: &str = "\
workers: { count: 1 }
kubeadm: { extraArgs: { apiServer: { profiling: \"false\" } } }
";

/// Labels, taints and certificate names are applied without recreating nodes. Labels and taints can be removed again.
pub fn labels_and_names_reach_a_running_cluster(program: &Program) -> Seen {
    program.is_as_planned()?;
    let started = || program.says(&["ssh", "m1", "cut -d ' ' -f 22 /proc/1/stat"]);
    let before = started()?;
    let begun = Instant::now();
    let named = program.other_file(WORKER, NAMED)?;
    says(program.command_with(&named, &["up"])?)?;
    let took = begun.elapsed().as_secs_f32();
    let shown = "--output=jsonpath={.metadata.labels.disk} {.spec.taints[*].key}";
    let node = || program.says(&["kubectl", "get", "node", "w1", shown]);
    expect(node()? == "ssd dedicated", node()?)?;
    let names = "openssl x509 -noout -ext subjectAltName -in /etc/kubernetes/pki/apiserver.crt";
    let names = program.says(&["ssh", "m1", names])?;
    expect(names.contains("api.example.com"), names)?;
    program.says(&["up"])?;
    expect(node()?.trim().is_empty(), node()?)?;
    expect(before == started()?, "m1 is the same machine")?;
    program.is_healthy()?;
    Ok(format!("{took:.1} s"))
}

/// A rolling change without load: the control-plane nodes are recreated one by one, as in an upgrade by new nodes.
/// The cluster keeps the flag, so this has to be the last `Commands` scenario.
pub fn a_changed_flag_recreates_the_control_plane(program: &Program) -> Seen {
    const HAS_FLAG: &str =
        "grep -q -e --profiling=false /etc/kubernetes/manifests/kube-apiserver.yaml";
    program.is_as_planned()?;
    program.note("before-the-flag")?;
    let flagged = program.other_file(WORKER, FLAGGED)?;
    let begun = Instant::now();
    says(program.command_with(&flagged, &["up"])?)?;
    let took = begun.elapsed();
    for node in ["m1", "m2"] {
        program.says(&["ssh", node, HAS_FLAG])?;
    }
    program.is_healthy()?;
    program.keeps(&["before-the-flag".to_owned()])?;
    Ok(format!("both API servers have it after {took:.1?}"))
}

/// Adding or removing an API server flag recreates the control-plane nodes one at a time. It is added under load. An
/// unknown flag is refused up front.
pub fn a_flag_reaches_a_running_cluster(program: &Program) -> Seen {
    program.is_as_planned()?;
    let misspelt = program.other_file(WORKER, &FLAGGED.replace("profiling", "profilling"))?;
    let refused = refuses(program.command_with(&misspelt, &["up"])?, 2)?;
    expect(
        refused.contains("apiServer: unknown flag: --profilling"),
        refused,
    )?;
    let flagged = program.other_file(WORKER, FLAGGED)?;
    let took = during(program, &flagged, "@regent up")?;
    let pods = "grep -c -e --profiling=false /etc/kubernetes/manifests/kube-apiserver.yaml || true";
    let flags = || -> Result<_> {
        let on = |node| program.says(&["ssh", node, pods]);
        Ok((on("m1")?, on("m2")?))
    };
    expect(flags()? == ("1\n".into(), "1\n".into()), "both have it")?;
    program.says(&["up"])?;
    expect(flags()? == ("0\n".into(), "0\n".into()), "none has it")?;
    program.is_healthy()?;
    Ok(took.to_string())
}
