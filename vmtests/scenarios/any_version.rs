//! Clusters of Kubernetes releases that are not built into regent, from the test mirror.

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::mirror::Mirror;
use crate::harness::program::Program;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::Cost;
use crate::scenarios::operations::{THREE, file};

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

fn cluster(version: &str, rest: &str) -> String {
    format!("{}kubernetes: {version}\n{BUDGETS}{rest}", file(THREE))
}

/// The oldest supported minor version: etcd 3.5, and a kubeadm without the phase `etcd-join`.
pub fn mirrored_1_31_survives_a_failover(image: &NodeImage) -> Seen {
    survives(image, "1.31.4", "3.5.15")
}

pub fn mirrored_1_33_survives_a_failover(image: &NodeImage) -> Seen {
    survives(image, "1.33.4", "3.5.21")
}

/// Another patch release than the built-in one.
pub fn mirrored_1_34_survives_a_failover(image: &NodeImage) -> Seen {
    survives(image, "1.34.3", "3.6.5")
}

fn survives(image: &NodeImage, version: &str, etcd: &str) -> Seen {
    let mirror = Mirror::start(image, &[version])?;
    let program =
        Program::with(&cluster(version, &mirror.login()?))?.environment(mirror.environment());
    program.build()?;
    program.says(&["up"])?;
    runs(&program, version, etcd)?;
    let cost = Cost::of(&program.passes(&["verify", "--json"])?)?;
    program.down()?;
    Ok(cost.to_string())
}

/// `"1.33"` means the patch that `lock --update` pinned, also once the lock file is gone. The upgrade to 1.34 takes etcd
/// from 3.5.21 through a later patch release to 3.6.
pub fn mirrored_1_33_upgrades_to_1_34(image: &NodeImage) -> Seen {
    let mirror = Mirror::start(image, &["1.33.4", "1.34.3"])?;
    let in_place = &format!("upgrade: {{ strategy: in-place }}\n{}", mirror.login()?);
    let program = Program::with(&cluster("\"1.33\"", in_place))?.environment(mirror.environment());
    program.says(&["lock", "--update"])?;
    // Keep the built-in Debian packages, whose node root the store has.
    let lock = program.directory()?.join("regent.lock");
    let pins = std::fs::read_to_string(&lock)?.parse::<serde_json::Value>()?["pins"].take();
    std::fs::write(
        &lock,
        serde_json::json!({"version": 3, "pins": pins}).to_string(),
    )?;
    program.says(&["up"])?;
    runs(&program, "1.33.4", "3.5.21")?;
    program.note("before")?;

    std::fs::remove_file(&lock)?;
    program.is_as_planned()?;

    program.write(&cluster("1.34.3", in_place))?;
    let upgrade = program.regent(&["up"])?;
    let said = crate::harness::process::said(&upgrade);
    expect(upgrade.status.success(), &said)?;
    let patched = said.matches("etcd is 3.5.").count();
    expect(patched == 3, format!("three patched members: {said}"))?;
    runs(&program, "1.34.3", "3.6.5")?;
    program.is_as_planned()?;
    program.keeps(&["before".to_owned()])?;
    let path = "--output=jsonpath={.spec.trafficDistribution}";
    let dns = program.says(&[
        "kubectl",
        "get",
        "service/kube-dns",
        "--namespace=kube-system",
        path,
    ])?;
    expect(
        dns == "PreferSameNode",
        format!("DNS prefers the same node, not `{dns}`"),
    )?;
    program.down()?;
    Ok("1.33.4 to 1.34.3, etcd 3.5.21 to 3.6.5".to_owned())
}

/// Checks that the cluster is healthy, and the versions of its four kubelets and its pods.
fn runs(program: &Program, version: &str, etcd: &str) -> Result {
    program.is_healthy()?;
    let images = "--output=jsonpath={.items[*].spec.containers[0].image}";
    let pods = program.says(&["kubectl", "get", "pods", "--namespace=kube-system", images])?;
    let nodes = program.says(&["kubectl", "get", "nodes"])?;
    let (tag, etcd) = (format!("v{version}"), format!("/etcd:{etcd}-0"));
    for (seen, wanted, count) in [
        (&nodes, &tag, 4),
        (&pods, &tag, 4 + 3 * 3),
        (&pods, &etcd, 3),
    ] {
        expect(
            seen.matches(wanted).count() == count,
            format!("{count} of {wanted}: {seen}"),
        )?;
    }
    Ok(())
}
