//! The time from an empty store to the first verdict, through a bundle and through a binary cache.

use std::fs;
use std::path::Path;
use std::process::Command;

use regent::store::image::NodeImage;
use regent_testing::registry::{Options, Registry};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::scenarios::expect;

const REGENT: &str = env!("CARGO_BIN_EXE_regent");
const SCRIPT: &str = include_str!("first_verdict.sh");

/// The default cluster, in containers.
const CLUSTER: &str = "apiVersion: regent/v1\nname: first-verdict\nhypervisor: {driver: lxc}\n";

/// A machine without a network, Go or a lock file gets a bundle and `cluster.yaml`.
pub fn first_verdict_from_a_bundle(image: &NodeImage) -> Seen {
    let (online, offline) = (directory(image, CLUSTER)?, directory(image, CLUSTER)?);
    let bundle = online.path().join("cluster.bundle");
    let mut export = store_command(image, online.path(), "export")?;
    export.arg(&bundle);
    says(export)?;
    let laps = first_verdict(offline.path(), "http://127.0.0.1", Some(&bundle))?;
    let size = fs::metadata(bundle)?.len() >> 20;
    Ok(format!("{laps}; the bundle has {size} MiB"))
}

/// A fresh CI runner gets `cluster.yaml` and the lock file, and reaches a registry with TLS, tokens and redirects.
pub fn first_verdict_from_a_cache(image: &NodeImage) -> Seen {
    let registry = Registry::start(Options {
        tls: true,
        login: Some(("ci", "password")),
        redirect: true,
        ..Options::default()
    })?;
    let (registries, host) = (registry.registries::<serde_json::Value>(), registry.host());
    let file = format!("{CLUSTER}registries: {registries}\ncaches: [\"{host}/cache\"]\n");
    let (developer, runner) = (directory(image, &file)?, directory(image, &file)?);
    says(store_command(image, developer.path(), "push")?)?;
    let [from, to] = [&developer, &runner].map(|it| it.path().join("regent.lock"));
    fs::copy(from, to)?;
    first_verdict(runner.path(), &registry.url(), None)
}

fn store(image: &NodeImage) -> Result<&Path> {
    Ok(image.root.parent().ok_or("no store")?.as_std_path())
}

/// Creates a directory with `cluster.yaml` next to the store, where overlays work.
fn directory(image: &NodeImage, file: &str) -> Result<tempfile::TempDir> {
    let directory = tempfile::tempdir_in(store(image)?.parent().ok_or("no parent")?)?;
    fs::write(directory.path().join("cluster.yaml"), file)?;
    Ok(directory)
}

fn store_command(image: &NodeImage, directory: &Path, verb: &str) -> Result<Command> {
    let mut regent = Command::new(REGENT);
    regent.current_dir(directory).args(["store", verb]);
    regent.env("REGENT_STORE", store(image)?);
    regent.env("REGENT_STATE", directory.join("state"));
    regent.env("REGENT_SOURCE", "build");
    Ok(regent)
}

/// Runs the script, and returns the time at the end of each step.
fn first_verdict(directory: &Path, mirror: &str, bundle: Option<&Path>) -> Seen {
    let mut script = Command::new("unshare");
    script.current_dir(directory).arg("--mount");
    script.args(bundle.map(|_| "--net"));
    script
        .args(["sh", "-c", SCRIPT, "sh", REGENT, mirror])
        .args(bundle);
    let said = says(script)?;
    let doctor = fs::read_to_string(directory.join("doctor.json"))?;
    let demands = ["golang", "install mmdebstrap", "a first build"];
    expect(!demands.iter().any(|it| doctor.contains(it)), doctor)?;
    let store = regent::store::Store::open(directory.join("store").as_path().try_into()?)?;
    let is_input = |name: &str| name.starts_with("go-") || name.ends_with(".deb");
    let inputs = store.list()?.iter().any(|it| is_input(it.path.name()));
    expect(!inputs, "the store has build inputs")?;
    let laps = said
        .lines()
        .filter_map(|it| it.strip_prefix("lap ")?.split_once(' '));
    let laps = Vec::from_iter(laps.map(|(step, seconds)| format!("{step} after {seconds} s")));
    Ok(laps.join(", "))
}
