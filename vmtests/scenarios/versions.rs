//! Every version of Kubernetes that regent builds, besides the one that all other scenarios run on.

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

/// The nodes of a cluster that goes from one version to the next: its workers go together.
const FIVE: &str = "controlPlane: { count: 3 }\nworkers: { count: 2, maxUnavailable: 2 }\n";

/// The table's head.
const HEAD: &str = "\
| Kubernetes | etcd | up | without, as the leader is lost | upgrade to it | without, meanwhile | requests failed for |
|---|---|---|---|---|---|---|
";

/// Every version is built, some ten minutes each the first time, comes up and survives the loss of etcd's leader. Then a cluster goes from
/// the first to the last, one after the other, while clients ask, store and watch. Writes a report. With `REGENT_VERSIONS=TEXT` only
/// the versions that begin with one of its words; the others' rows stay.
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

/// How a cluster comes to the next version: regent dies right after an action, with nodes of both, and goes on.
fn upgrade(killed_after: &str) -> String {
    format!("REGENT_FAILPOINT='{killed_after}/after' @regent up\nexec @regent up")
}

/// One cluster from the first of them to the last; what that took and cost goes into their rows.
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

/// Has what nodes of a file's version are made of be in the store.
pub fn build(program: &Program) -> Result {
    let built = program.command(&["store", "build"])?.output()?;
    expect(built.status.success(), said(&built))
}

/// For how long the requests of a kind of client may fail during an upgrade, in seconds, all its outages together.
const SHORT: f64 = 2.0;

fn is_short(failed: f64) -> Result {
    let told = format!("requests fail for at most {SHORT} s in all, not {failed:.2} s");
    expect(failed <= SHORT, told)
}

/// For how long the requests of a kind of client failed in all, in seconds: each bad one stands for the time until the next is begun.
fn failing(verdict: &serde_json::Value) -> Result<f64> {
    let rate = verdict["load"]["rate_hz"].as_f64().ok_or("no rate")?;
    let probes = verdict["probes"].as_object().ok_or("no probes")?;
    let bad = probes.values().map(|probe| {
        let counts = ["failed", "slow"].map(|kind| probe[kind].as_f64());
        counts.into_iter().flatten().sum::<f64>()
    });
    Ok(bad.fold(0.0, f64::max) / rate)
}

/// Every node, and what kubeadm runs on all of them, is of the version; the cluster is whole. What that cost, and for how long requests
/// failed in all.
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

/// The last version but one, and the last.
pub fn newest() -> Result<[KubernetesVersion; 2]> {
    let mut newest = Versions::known().built.keys().rev().copied();
    match (newest.next(), newest.next()) {
        (Some(new), Some(old)) => Ok([old, new]),
        _ => Err("two versions are needed".into()),
    }
}

/// A file whose nodes stay when their version changes.
pub fn in_place(nodes: &str, version: KubernetesVersion) -> String {
    let strategy = "upgrade: { strategy: in-place }";
    format!("{}kubernetes: {version}\n{strategy}\n", file(nodes))
}

/// From the last version but one to the last, while clients ask, store and watch: the nodes stay, and so do etcd's members.
pub fn in_place_upgrade(_: &NodeImage) -> Seen {
    let [old, new] = newest()?;
    let program = Program::with(&in_place(FIVE, old))?;
    build(&program)?;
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

/// The same with a single control-plane node, which has no other way, and without the clients.
pub fn in_place_upgrade_of_single_node(_: &NodeImage) -> Seen {
    let [old, new] = newest()?;
    let program = Program::with(&in_place(ONE, old))?;
    build(&program)?;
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

/// The nodes' Debian gets another package: they stay as they are until they are asked to be made anew, which clients hardly notice.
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
    build(&program)?;
    let cost = during(&program, &program.file()?, "exec @regent up --renew")?;
    for node in ["m1", "m2", "m3", "w1"] {
        program.says(&["ssh", node, "busybox true"])?;
    }
    program.is_healthy()?;
    program.is_as_planned()?;
    program.down()?;
    Ok(cost.to_string())
}

/// etcd's members by their identifiers.
const MEMBERS: &str = "
cd /etc/kubernetes/pki/etcd
etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key --endpoints https://127.0.0.1:2379 member list
";

/// A version, the next one, and a flag that only API servers of the first take: the next one's feature gates are fewer. In the file's flags it would
/// be refused, in a patch nobody looks for it.
const OLD: &str = "1.35";
const NEW: &str = "1.36";
const OLD_FLAG: &str = "\
- op: add
  path: /spec/containers/0/command/-
  value: --feature-gates=HonorPVReclaimPolicy=true
";

/// The first node of the next version does not come up: the others serve on, and the way back is said and works.
pub fn a_version_that_does_not_start(_: &NodeImage) -> Seen {
    let patched = "kubeadm: { patches: patches }";
    let of = |version| format!("{}{patched}\nkubernetes: {version}\n", file(THREE));
    let program = Program::with(&of(NEW))?;
    let patches = program.directory()?.join("patches");
    std::fs::create_dir(&patches)?;
    std::fs::write(patches.join("kube-apiserver+json.yaml"), OLD_FLAG)?;
    build(&program)?;
    program.write(&of(OLD))?;
    build(&program)?;
    program.says(&["up"])?;
    program.write(&of(NEW))?;
    program.down_after(goes_back(&program, &of(OLD)))
}

fn goes_back(program: &Program, before: &str) -> Seen {
    let refused = program.refuses(&["up"], 4)?;
    expect(refused.contains(" rollback` to return"), refused)?;
    // The others serve on.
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

/// A version from nothing, and without the node of etcd's leader: the first cells of its row.
fn survives(version: KubernetesVersion) -> Result<String> {
    let program = Program::with(&format!("{}kubernetes: {version}\n", file(THREE)))?;
    build(&program)?;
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
