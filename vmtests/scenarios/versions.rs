//! Tests every Kubernetes version that regent builds, and upgrades between them. Other scenarios use the default
//! version.

use std::collections::BTreeMap;
use std::time::Instant;

use regent::config::{KubernetesVersion, Versions};
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::said;
use crate::harness::program::Program;
use crate::harness::reports;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::{Cost, during};
use crate::scenarios::operations::{ONE, THREE, file};

/// The report of [`every_version_of_kubernetes`].
const TABLE: &str = "versions.md";

/// The nodes of a cluster for upgrade tests. Both workers are upgraded at once.
const FIVE: &str = "controlPlane: { count: 3 }\nworkers: { count: 2, maxUnavailable: 2 }\n";

/// The report's header row.
const HEAD: &str = "\
| Kubernetes | etcd | up | without, as the leader is lost | upgrade to it | without, meanwhile | requests failed for |
|---|---|---|---|---|---|---|
";

/// Builds every version, which takes about ten minutes each the first time. Each must start and survive the loss of the
/// etcd leader. Then upgrades one cluster through all versions under load, and writes a report. `REGENT_VERSIONS=TEXT`
/// selects the versions that start with one of its words, and keeps the other rows.
pub fn every_version_of_kubernetes(_: &NodeImage) -> Seen {
    let only = std::env::var("REGENT_VERSIONS").ok();
    let chosen = |version: &KubernetesVersion| {
        let mut words = only.iter().flat_map(|only| only.split_whitespace());
        only.is_none() || words.any(|word| version.to_string().starts_with(word))
    };
    let known = &Versions::known().built;
    let versions: Vec<_> = known.keys().copied().filter(chosen).collect();
    let mut rows = BTreeMap::new();
    for version in &versions {
        rows.insert(*version, survives(*version)?);
    }
    let upgraded = from_each_to_the_next(&versions, &mut rows);
    write_rows(&rows)?;
    upgraded?;
    let report = reports::path(TABLE);
    Ok(format!("{} versions, see {report}", versions.len()))
}

/// Replaces the rows of these versions in the report.
fn write_rows(rows: &BTreeMap<KubernetesVersion, String>) -> Result {
    let before = reports::read(TABLE);
    let mut table = HEAD.to_owned();
    for version in Versions::known().built.keys() {
        let begins = format!("| {version} | ");
        let old = before.lines().find(|line| line.starts_with(&begins));
        let row = rows.get(version).map(|cells| {
            let missing =
                " | not passed | - | -".repeat(usize::from(cells.matches('|').count() < 4));
            format!("{begins}{cells}{missing} |")
        });
        table.extend(row.or_else(|| old.map(str::to_owned)).map(|row| row + "\n"));
    }
    reports::write(TABLE, &table)
}

/// Returns an upgrade script that kills regent right after an action, while nodes have mixed versions, and then
/// resumes.
fn upgrade(killed_after: &str) -> String {
    format!("REGENT_FAILPOINT='{killed_after}/after' @regent up\nexec @regent up")
}

/// Upgrades one cluster through all these versions, and adds each upgrade's duration and outage to `rows`.
fn from_each_to_the_next(
    versions: &[KubernetesVersion],
    rows: &mut BTreeMap<KubernetesVersion, String>,
) -> Result {
    let of = |version| format!("{}kubernetes: {version}\n", file(FIVE));
    let (first, others) = versions.split_first().ok_or("no version is built")?;
    let program = Program::with(&of(*first))?;
    program.says(&["up"])?;
    let mut cells = |version, cells: &str| {
        rows.entry(version)
            .and_modify(|row| row.push_str(&format!(" | {cells}")));
    };
    cells(*first, "- | - | -");
    let mut longest = 0.0_f64;
    for version in others {
        program.write(&of(*version))?;
        let (cost, failed) = upgraded(&program, *version, "join control plane m2")?;
        let Cost { took, outage, .. } = cost;
        let told = format!("{took:.0} s | {outage:.2} s | {failed:.2} s");
        cells(*version, &told);
        longest = longest.max(failed);
    }
    if !others.is_empty() {
        program.write(&of(*first))?;
        let refused = program.refuses(&["up"], 2)?;
        expect(refused.contains("downgrades are not supported"), refused)?;
    }
    program.down()?;
    is_short(longest)
}

/// The limit for one probe's total outage during an upgrade, in seconds.
const SHORT: f64 = 2.0;

fn is_short(failed: f64) -> Result {
    let told = format!("requests fail for at most {SHORT} s in all, not {failed:.2} s");
    expect(failed <= SHORT, told)
}

/// Returns the worst probe's total outage, in seconds. Each bad request counts for one period of the load.
fn failing(verdict: &serde_json::Value) -> Result<f64> {
    let rate = verdict["load"]["rate_hz"].as_f64().ok_or("no rate")?;
    let probes = verdict["probes"].as_object().ok_or("no probes")?;
    let bad = probes.values().map(|probe| {
        let counts = ["failed", "slow"].map(|kind| probe[kind].as_f64());
        counts.into_iter().flatten().sum::<f64>()
    });
    Ok(bad.fold(0.0, f64::max) / rate)
}

/// Upgrades under load. Checks that every node, control-plane pod and kube-proxy has the version, and that the cluster
/// is healthy. Returns the cost and the total outage.
fn upgraded(
    program: &Program,
    version: KubernetesVersion,
    killed_after: &str,
) -> Result<(Cost, f64)> {
    let verdict = program.passes_during(&program.file()?, &upgrade(killed_after))?;
    let each = |path: &str| format!("--output=jsonpath={{range .items[*]}}{{{path}}} {{end}}");
    let kubelets = each(".status.nodeInfo.kubeletVersion");
    let images = each(".spec.containers[0].image");
    let pods = ["kubectl", "get", "pods", "--namespace=kube-system"];
    let nodes = program.says(&["kubectl", "get", "nodes", &kubelets])?;
    let pods = program.says(&[&pods[..], &[&images]].concat())?;
    for (seen, count) in [(&nodes, 5), (&pods, 5 + 3 * 3)] {
        let of_version = seen.matches(&version.tag()).count();
        expect(of_version == count, format!("{count} of {version}: {seen}"))?;
    }
    program.is_healthy()?;
    program.is_as_planned()?;
    Ok((Cost::of(&verdict)?, failing(&verdict)?))
}

/// Returns the two newest versions, the older one first.
pub fn newest() -> Result<[KubernetesVersion; 2]> {
    let mut newest = Versions::known().built.keys().rev().copied();
    match (newest.next(), newest.next()) {
        (Some(new), Some(old)) => Ok([old, new]),
        _ => Err("two versions are needed".into()),
    }
}

/// Returns a `cluster.yaml` with the in-place upgrade strategy.
pub fn in_place(nodes: &str, version: KubernetesVersion) -> String {
    let strategy = "upgrade: { strategy: in-place }";
    format!("{}kubernetes: {version}\n{strategy}\n", file(nodes))
}

/// Upgrades in place between the two newest versions under load. The nodes and the etcd members are kept.
pub fn in_place_upgrade(_: &NodeImage) -> Seen {
    let [old, new] = newest()?;
    let program = Program::with(&in_place(FIVE, old))?;
    program.build()?;
    program.says(&["up"])?;
    let members = || program.says(&["ssh", "m1", MEMBERS]);
    let before = members()?;
    program.write(&in_place(FIVE, new))?;
    let (cost, failed) = upgraded(&program, new, "upgrade m2")?;
    is_short(failed)?;
    let now = members()?;
    expect(
        now == before,
        format!("the same members, not {now}, before {before}"),
    )?;
    program.down()?;
    Ok(format!(
        "{new} in {cost}; requests failed for {failed:.2} s in all"
    ))
}

/// Upgrades a single control-plane node in place, which is its only option. Runs without load.
pub fn in_place_upgrade_of_single_node(_: &NodeImage) -> Seen {
    let [old, new] = newest()?;
    let program = Program::with(&in_place(ONE, old))?;
    program.build()?;
    program.says(&["up"])?;
    program.note("before")?;
    program.write(&in_place(ONE, new))?;
    let begun = Instant::now();
    program.says(&["up"])?;
    let took = begun.elapsed();
    program.is_healthy()?;
    program.is_as_planned()?;
    program.keeps(&["before".to_owned()])?;
    program.down()?;
    Ok(format!("{new} in {took:.1?}"))
}

/// After a Debian package is added to the node image, nodes stay unchanged until `up --renew` recreates them. Clients
/// barely notice.
pub fn rolling_debian_renewal(_: &NodeImage) -> Seen {
    let program = Program::with(&file(THREE))?;
    program.says(&["up"])?;
    let mut lock: serde_json::Value = serde_json::from_str(include_str!("../../regent.lock"))?;
    let mut packages = lock["packages"].as_array_mut().into_iter().flatten();
    let busybox = packages.find(|package| package["name"] == "busybox-static");
    busybox.ok_or("machines boot with busybox")?["for"] = serde_json::json!(["node", "boot"]);
    std::fs::write(program.directory()?.join("regent.lock"), lock.to_string())?;
    let told = program.regent(&["up"])?;
    let named = said(&told).contains(" up --renew`") && said(&told).contains("nothing was changed");
    expect(named, said(&told))?;
    program.build()?;
    let cost = during(&program, &program.file()?, "exec @regent up --renew")?;
    for node in ["m1", "m2", "m3", "w1"] {
        program.says(&["ssh", node, "busybox true"])?;
    }
    program.is_healthy()?;
    program.is_as_planned()?;
    program.down()?;
    Ok(cost.to_string())
}

/// Lists etcd's members with their IDs.
const MEMBERS: &str = "
cd /etc/kubernetes/pki/etcd
etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key --endpoints https://127.0.0.1:2379 member list
";

/// Two consecutive versions, and a feature gate that only the older API server accepts. The flag is in a patch, because
/// regent would refuse it in `extraArgs` but does not check patches.
const OLD: &str = "1.35";
const NEW: &str = "1.36";
const OLD_FLAG: &str = "\
- op: add
  path: /spec/containers/0/command/-
  value: --feature-gates=HonorPVReclaimPolicy=true
";

/// The first node of the new version fails to start. The other nodes keep serving, and the error suggests `rollback`,
/// which works.
pub fn a_version_that_does_not_start(_: &NodeImage) -> Seen {
    let patched = "kubeadm: { patches: patches }";
    let of = |version| format!("{}{patched}\nkubernetes: {version}\n", file(THREE));
    let program = Program::with(&of(NEW))?;
    let patches = program.directory()?.join("patches");
    std::fs::create_dir(&patches)?;
    std::fs::write(patches.join("kube-apiserver+json.yaml"), OLD_FLAG)?;
    program.build()?;
    program.write(&of(OLD))?;
    program.build()?;
    program.says(&["up"])?;
    program.write(&of(NEW))?;
    program.down_after(goes_back(&program, &of(OLD)))
}

fn goes_back(program: &Program, before: &str) -> Seen {
    let refused = program.refuses(&["up"], 4)?;
    expect(refused.contains(" rollback` to return"), refused)?;
    // The other nodes still accept writes.
    program.note("meanwhile")?;
    let begun = Instant::now();
    program.says(&["rollback"])?;
    let back = begun.elapsed();
    program.write(before)?;
    program.is_healthy()?;
    program.is_as_planned()?;
    program.keeps(&["meanwhile".to_owned()])?;
    let version = "--output=jsonpath={.items[*].status.nodeInfo.kubeletVersion}";
    let nodes = program.says(&["kubectl", "get", "nodes", version])?;
    let old = OLD.parse::<KubernetesVersion>()?.tag();
    expect(nodes.split(' ').all(|node| node == old), &nodes)?;
    Ok(format!("back in {back:.1?}"))
}

/// Creates a cluster of this version and cuts the etcd leader's power. Returns the first cells of the version's row.
fn survives(version: KubernetesVersion) -> Result<String> {
    let program = Program::with(&format!("{}kubernetes: {version}\n", file(THREE)))?;
    program.build()?;
    let begun = Instant::now();
    program.says(&["up"])?;
    let up = begun.elapsed().as_secs_f64();
    let nodes = program.says(&["kubectl", "get", "nodes"])?;
    let named = nodes.matches(&version.tag()).count();
    expect(named > 3, format!("{version} on every node: {nodes}"))?;
    let cost = Cost::of(&program.passes(&["verify", "--json"])?)?;
    program.down()?;
    let etcd = &Versions::known().built[&version]["etcd"];
    Ok(format!("{etcd} | {up:.0} s | {:.2} s", cost.outage))
}
