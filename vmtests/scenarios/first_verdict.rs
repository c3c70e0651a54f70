//! From an empty store to a verdict, on a host without Go: through a bundle and through a binary cache.

use regent_testing::registry::{Options, Registry};

use crate::harness::prelude::*;

const SCRIPT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/vmtests/scenarios/first_verdict.sh"
);

/// A machine without a network or a lock file gets a bundle and `cluster.yaml`.
pub fn a_bundle_gives_the_first_verdict(lab: &Lab) -> Result {
    lab.write(&nodes(1, 1))?;
    lab.run("store export cluster.bundle")?;
    reach_a_verdict(
        lab,
        "cluster.yaml",
        "--net",
        "http://127.0.0.1 ../cluster.bundle",
    )
}

/// A fresh CI runner gets `cluster.yaml` and the lock file, and reaches a registry with TLS, tokens and redirects.
pub fn a_cache_gives_the_first_verdict(lab: &Lab) -> Result {
    let options = Options {
        tls: true,
        login: Some(("ci", "password")),
        redirect: true,
        ..Options::default()
    };
    let registry = Registry::start(options)?;
    let (registries, host) = (registry.registries::<Value>(), registry.host());
    lab.write(&format!(
        "{}registries: {registries}\ncaches: [\"{host}/cache\"]\n",
        nodes(1, 1)
    ))?;
    lab.run("store push")?;
    reach_a_verdict(lab, "cluster.yaml regent.lock", "", &registry.url())
}

/// Runs the script in a new directory with these files. The verdict may be any, but its run must have the client-go probe.
fn reach_a_verdict(lab: &Lab, files: &str, namespaces: &str, arguments: &str) -> Result {
    lab.shell(&format!(
        "rm -rf new; mkdir new; cp {files} new; cd new
        VERIFY='--target w1 --hold 5' unshare --mount {namespaces} sh {SCRIPT} {REGENT} {arguments}
        test -s evidence/*/verdict.json; test -s evidence/*/client-go.jsonl"
    ))?;
    let doctor = lab.shell("cat new/doctor.json")?;
    ["golang", "install mmdebstrap", "a first build"]
        .into_iter()
        .try_for_each(|demand| lacks(&doctor, demand))?;
    let store = regent_store::Store::open(&lab.directory().join("new/store"))?;
    let is_input = |name: &str| name.starts_with("go-") || name.ends_with(".deb");
    expect(
        !store.list()?.iter().any(|it| is_input(it.path.name())),
        "no build inputs in the store",
    )
}
