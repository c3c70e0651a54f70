//! What the released version offers keeps working: its files open, and the commands and JSON keys of its manual exist.
//!
//! Additions pass and removals fail. The files are described in `tests/fixtures/released/README.md`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod command_line;
mod json_keys;
mod json_output;
mod stored;

use std::fs;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::LabPaths;
use regent_model::config::{Driver, DriverDecision, Existing, Machine};
use regent_model::plan::Plan;
use regent_ops::cluster_file::ClusterFile;

/// The prefixes of the fixtures of release 0.1.0, commit `97d9e291` and release 0.2.0.
const RELEASES: [&str; 3] = ["", "97d9e291/", "221c9aa5/"];

fn fixture(name: &str) -> Utf8PathBuf {
    Utf8Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/released"
    ))
    .join(name)
}

fn text(name: &str) -> String {
    fs::read_to_string(fixture(name)).unwrap()
}

/// The plan that the current code derives from a released `cluster.yaml`, for a new cluster.
fn plan(name: &str) -> Plan {
    plan_for(name, &Existing::default())
}

fn plan_for(name: &str, existing: &Existing) -> Plan {
    let containers = |_: &_| {
        Ok(DriverDecision {
            driver: Driver::Lxc,
            reason: "the test asks for it".to_owned(),
        })
    };
    let file = ClusterFile::overridden(
        &fixture(name),
        &Machine::default(),
        containers,
        &Default::default(),
        existing,
    );
    file.unwrap().plan
}

/// A temporary directory.
struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> &Utf8Path {
        Utf8Path::from_path(self.0.path()).unwrap()
    }

    /// Copies a released lab's files into the state directory `state`.
    fn lab(&self, state: &str, kind: &str) -> LabPaths {
        let cluster = plan(&format!("{kind}/cluster.yaml")).cluster;
        let paths = LabPaths::new(&self.path().join(state), &cluster);
        fs::create_dir_all(paths.root()).unwrap();
        for name in ["lab.json", "secrets.json"] {
            fs::copy(fixture(kind).join(name), paths.root().join(name)).unwrap();
        }
        paths
    }

    /// Unpacks a release's evidence.
    fn evidence(&self, release: &str) -> Utf8PathBuf {
        let directory = self.path().join("run");
        fs::create_dir(&directory).unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf")
            .arg(fixture(&format!("{release}evidence.tar.gz")));
        assert!(tar.current_dir(&directory).status().unwrap().success());
        directory
    }
}
