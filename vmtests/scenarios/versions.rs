//! Other versions of Kubernetes than the default, built from source or downloaded from the mirror, and upgrades between them.

use regent_model::config::{KubernetesVersion, Versions};

use crate::harness::prelude::*;
use crate::harness::retry::Retries;
use crate::scenarios::operations::{ONE, THREE};

pub const IN_PLACE: &str = "upgrade: {strategy: in-place}\n";

/// The nodes of a cluster for upgrades under load. Both workers are upgraded at once.
const FIVE: &str = "controlPlane: {count: 3}\nworkers: {count: 2, maxUnavailable: 2}\n";

/// Returns the two newest versions that regent builds, the older one first.
pub fn newest() -> Result<[KubernetesVersion; 2]> {
    let mut newest = Versions::known().built.keys().rev().copied();
    match (newest.next(), newest.next()) {
        (Some(new), Some(old)) => Ok([old, new]),
        _ => Err("two versions are needed".into()),
    }
}

/// Checks that the cluster is healthy, and that every kubelet, control-plane pod and kube-proxy has the version.
#[track_caller]
fn runs(lab: &Lab, version: &str, nodes: usize) -> Result {
    lab.is_healthy()?;
    let tag = format!("v{version}");
    equal(
        lab.get("nodes", ".items[*].status.nodeInfo.kubeletVersion")?,
        vec![&*tag; nodes].join(" "),
    )?;
    let images = lab.get(
        "pods --namespace=kube-system",
        ".items[*].spec.containers[0].image",
    )?;
    expect(
        images.matches(&tag).count() == nodes + 3 * 3,
        format_args!("{tag} in {images}"),
    )
}

#[track_caller]
fn runs_etcd(lab: &Lab, version: &str) -> Result {
    let images = lab.get(
        "pods --namespace=kube-system --selector=component=etcd",
        ".items[*].spec.containers[0].image",
    )?;
    expect(
        images.matches(&format!("/etcd:{version}-0")).count() == 3,
        images,
    )
}

/// Lists etcd's members with their IDs.
fn members(lab: &Lab) -> Result<String> {
    lab.ssh("m1", "cd /etc/kubernetes/pki/etcd; etcdctl --cacert ca.crt --cert peer.crt --key peer.key member list")
}

pub fn a_mirrored_release_comes_up(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?.with_mirror(&["1.32.3", "1.33.4", "1.34.3"])?;
    let lab = lab.up(&format!("{THREE}kubernetes: 1.32.3\n"))?;
    lab.store("before").map(|()| lab)
}

/// `"1.33"` means the patch that `lock --update` pinned, also once the lock file is gone.
pub fn new_nodes_bring_the_next_minor_version(lab: &Lab) -> Result {
    lab.write(&format!("{THREE}kubernetes: \"1.33\"\n"))?;
    lab.run("lock --update")?;
    // Keep the built-in Debian packages, whose node root the store has.
    lab.shell("jq '{version: 3, pins}' regent.lock >pins; mv pins regent.lock")?;
    lab.run("up")?;
    runs(lab, "1.33.4", 4).and(runs_etcd(lab, "3.5.21"))?;
    lab.has_stored("before")?;
    lab.shell("rm regent.lock")?;
    lab.is_unchanged()
}

/// The upgrade takes etcd from 3.5.21 through a later patch release to 3.6, and keeps its members.
pub fn an_upgrade_in_place_patches_etcd_first(lab: &Lab) -> Result {
    let before = members(lab)?;
    lab.write(&format!("{THREE}kubernetes: 1.34.3\n{IN_PLACE}"))?;
    let output = lab.run_verbosely("up")?;
    expect(
        output.matches("etcd is 3.5.").count() == 3,
        format_args!("three patched members: {output}"),
    )?;
    runs(lab, "1.34.3", 4).and(runs_etcd(lab, "3.6.5"))?;
    equal(members(lab)?, before)?;
    lab.is_unchanged()?;
    lab.has_stored("before")?;
    equal(
        lab.get(
            "service/kube-dns --namespace=kube-system",
            ".spec.trafficDistribution",
        )?,
        "PreferSameNode",
    )
}

pub fn a_downgrade_is_refused(lab: &Lab) -> Result {
    lab.edit_into("older.yaml", "1.34.3", "1.33.4")?;
    lab.refuses("-f older.yaml up", USAGE, &["downgrades are not supported"])
        .map(drop)
}

pub fn the_mirror_has_three_releases(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?.with_mirror(&["1.31.4", "1.33.4", "1.34.3"])?;
    lab.write("").map(|()| lab)
}

/// 1.31 is the oldest supported version: etcd 3.5, and a kubeadm without the phase `etcd-join`. The budgets are wide, because
/// this judges that the cluster recovers and loses no write.
pub fn mirrored_releases_survive_a_failover(lab: &Lab) -> Result {
    /// These scenarios judge that the cluster recovers and loses no write. Other scenarios judge the time that it takes.
    const BUDGETS: &str = "\
budgets:
  newConnectionOutage: 30s
  reusedConnectionOutage: 30s
  readOutage: 30s
  writeOutage: 30s
  watchGap: 45s
  hangingRequests: 30s
  clusterDnsSilence: 45s
  kubernetesServiceSilence: 45s
  podServiceSilence: 45s
  nodeReady: 3m
  nodeServing: 4m
";
    for (version, etcd) in [
        ("1.31.4", "3.5.15"),
        ("1.33.4", "3.5.21"),
        ("1.34.3", "3.6.5"),
    ] {
        lab.write(&format!("{THREE}kubernetes: {version}\n{BUDGETS}"))?;
        lab.run_for_hours("up")?;
        runs(lab, version, 4).and(runs_etcd(lab, etcd))?;
        lab.passes("verify")?;
        lab.down()?;
    }
    Ok(())
}

/// Building a version takes about ten minutes the first time.
pub fn every_built_version_survives_a_failover(lab: &Lab) -> Result {
    for version in Versions::known().built.keys() {
        lab.write(&format!("{THREE}kubernetes: {version}\n"))?;
        lab.run_for_hours("up")?;
        runs(lab, &version.to_string(), 4)?;
        lab.passes("verify")?;
        lab.down()?;
    }
    Ok(())
}

pub fn one_cluster_is_upgraded_through_every_built_version(lab: &Lab) -> Result {
    let versions = Vec::from_iter(Versions::known().built.keys().copied());
    let oldest = versions.first().ok_or("no built version")?;
    lab.write(&format!("{FIVE}kubernetes: {oldest}\n"))?;
    lab.run_for_hours("up")?;
    for (old, new) in versions.iter().zip(&versions[1..]) {
        upgrade_under_load(lab, [*old, *new], "join control plane m2")?;
    }
    lab.down()
}

/// The nodes and the etcd members are kept.
pub fn an_upgrade_in_place_passes_under_load(lab: &Lab) -> Result {
    let [old, new] = newest()?;
    lab.write(&format!("{FIVE}kubernetes: {old}\n{IN_PLACE}"))?;
    lab.run_for_hours("up")?;
    let before = members(lab)?;
    upgrade_under_load(lab, [old, new], "upgrade m2")?;
    equal(members(lab)?, before)?;
    lab.down()
}

/// Kills regent right after an action, while nodes have mixed versions, and then resumes. Besides each outage, their sum
/// must stay within the budget of 2 s: each bad request of a probe counts for one period of the load.
///
/// An upgrade cannot be run twice, so a void run is repeated from a snapshot.
fn upgrade_under_load(lab: &Lab, versions: [KubernetesVersion; 2], action: &str) -> Result {
    let [old, new] = versions.map(|it| it.to_string());
    let script = format!("REGENT_FAILPOINT='{action}/after' regent up\nexec regent up");
    let mut retries = Retries::default();
    lab.run("snapshot save old")?;
    let verdict = loop {
        lab.edit(&old, &new)?;
        lab.run_for_hours("store build")?;
        let verdict = lab.verdict(&format!("verify --during {}", quote(&script)))?;
        let ruling = serde_json::from_value(verdict["verdict"].clone())?;
        if !retries.again(ruling, &verdict["reasons"]) {
            break verdict;
        }
        lab.edit(&new, &old)?;
        lab.run("snapshot restore old")?;
    };
    lab.run("snapshot rm old")?;
    expect(
        verdict["verdict"] == "pass",
        format_args!("a pass: {}", verdict["reasons"]),
    )?;
    let rate = verdict["load"]["rate_hz"].as_f64().ok_or("no rate")?;
    for probe in verdict["probes"].as_object().ok_or("no probes")?.values() {
        let bad: f64 = ["failed", "slow"]
            .iter()
            .filter_map(|kind| probe[kind].as_f64())
            .sum();
        expect(
            bad / rate <= 2.0,
            format_args!("at most 2 s of bad requests: {probe}"),
        )?;
    }
    runs(lab, &new, 5)?;
    lab.is_unchanged()
}

/// In place is a single control-plane node's only option.
pub fn a_single_node_is_upgraded_in_place(lab: &Lab) -> Result {
    let [old, new] = newest()?;
    lab.write(&format!("{ONE}kubernetes: {old}\n{IN_PLACE}"))?;
    lab.run_for_hours("up")?;
    lab.store("before")?;
    lab.edit(&old.to_string(), &new.to_string())?;
    lab.run_for_hours("up")?;
    lab.is_healthy()?;
    lab.is_unchanged()?;
    lab.has_stored("before")?;
    lab.down()
}

/// Only the older API server knows this API version. The kubelet and the other components accept their settings.
pub fn a_labs_upgrade_that_would_not_start_is_refused(lab: &Lab) -> Result {
    let flag = "runtime-config: scheduling.k8s.io/v1alpha1=true";
    let settings = format!("kubeadm: {{extraArgs: {{apiServer: {{{flag}}}}}}}\n");
    lab.write(&format!("{ONE}{settings}kubernetes: 1.35.4\n{IN_PLACE}"))?;
    lab.run_for_hours("up")?;
    lab.edit("1.35.4", "1.36.3")?;
    lab.run_for_hours("store build")?;
    let output = lab.refuses(
        "up",
        FAILED,
        &["would not start", "has not been registered"],
    )?;
    lacks(output, "cannot try")?;
    lab.edit("1.36.3", "1.35.4")?;
    lab.is_unchanged()?;
    lab.down()
}

/// The first node of the new version fails to start. The other nodes keep serving, and the error suggests `rollback`,
/// which works. Only the older API server accepts the feature gate. It is in a variable, which regent's trial leaves out.
pub fn a_version_that_does_not_start_is_rolled_back(lab: &Lab) -> Result {
    let gate = "- {op: add, path: /spec/containers/0/command/-, value: --feature-gates=$(GATES)}\n\
        - {op: add, path: /spec/containers/0/env, value: [{name: GATES, value: HonorPVReclaimPolicy=true}]}\n";
    lab.put("patches/kube-apiserver+json.yaml", gate)?;
    lab.write(&format!(
        "{THREE}kubeadm: {{patches: patches}}\nkubernetes: 1.35.4\n"
    ))?;
    lab.run_for_hours("up")?;
    lab.edit("1.35.4", "1.36.3")?;
    lab.run_for_hours("store build")?;
    lab.refuses("up", FAILED, &[" rollback` to return"])?;
    lab.store("meanwhile")?;
    lab.run("rollback")?;
    lab.edit("1.36.3", "1.35.4")?;
    runs(lab, "1.35.4", 4)?;
    lab.is_unchanged()?;
    lab.has_stored("meanwhile")?;
    lab.down()
}
