//! `cluster.yaml` on the disk: read, with what it names beside it, and planned.

use std::fs::File;
use std::io::{self, Read as _};

use camino::{Utf8Path, Utf8PathBuf};

use crate::config::yaml::{self, Value};
use crate::config::{
    self, Consent, Diagnostics, Driver, DriverChoice, DriverDecision, Machine, Overrides,
};
use crate::infra::lab::LabError;
use crate::name::ClusterName;
use crate::ops::referenced_files::{self, ReferencedFileError};
use crate::plan::Plan;
use crate::plan::derive::{self, ReferencedFiles};

/// What to do about a path that leads nowhere.
const NAMED: &str = "paths are relative to this file; nothing was built or changed";

/// A file that is valid, and its plan.
#[derive(Debug)]
pub struct ClusterFile {
    /// What will be.
    pub plan: Plan,
    /// Whether commands may change its cluster.
    pub changes: Consent,
    /// Which kind of node was wished for.
    pub choice: DriverChoice,
    /// Which it is, and why.
    pub driver: DriverDecision,
    /// What the user should look at.
    pub warnings: Diagnostics,
}

/// Why there is no plan.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterFileError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// Which.
        path: Utf8PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// What stands beside it is of no use.
    #[error(transparent)]
    Beside(#[from] ReferencedFileError),
    /// What kind of node the cluster has, or would have, cannot be found out.
    #[error(transparent)]
    Lab(LabError),
    /// The file is wrong.
    #[error("the cluster's file has {}", mistakes(.0))]
    Wrong(Diagnostics),
}

impl ClusterFile {
    /// Reads the file at `path`, which must fit into `machine`. Where it leaves the driver open, `auto` decides for the
    /// cluster.
    ///
    /// # Errors
    /// When the file, a manifest or a patch cannot be read, or is wrong.
    pub fn read(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
    ) -> Result<Self, ClusterFileError> {
        Self::overridden(path, machine, auto, &Overrides::new())
    }

    /// The same as if the file said some things otherwise.
    ///
    /// # Errors
    /// Also when it would be wrong then.
    pub fn overridden(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
        overrides: &Overrides,
    ) -> Result<Self, ClusterFileError> {
        Self::read_with(path, machine, auto, overrides, true)
    }

    /// The same without what stands beside the file: neither manifests nor patches nor archives are looked at.
    ///
    /// # Errors
    /// When the file cannot be read or is wrong.
    pub fn read_alone(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
    ) -> Result<Self, ClusterFileError> {
        Self::read_with(path, machine, auto, &Overrides::new(), false)
    }

    fn read_with(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
        overrides: &Overrides,
        whole: bool,
    ) -> Result<Self, ClusterFileError> {
        let text = config::text(bytes(path)?, path.as_str()).map_err(ClusterFileError::Wrong)?;
        let loaded = config::load_with(&text, path.as_str(), machine, overrides);
        let loaded = loaded.map_err(ClusterFileError::Wrong)?;
        let beside = match whole {
            true => referenced_files::read(&loaded.spec, path).map_err(|error| match error {
                ReferencedFileError::Read { key, path, source } => {
                    let message = format!("cannot read {path}: {source}");
                    ClusterFileError::Wrong(loaded.wrong(key, message, NAMED))
                }
                error => error.into(),
            })?,
            false => ReferencedFiles::default(),
        };
        let choice = loaded.spec.hypervisor.driver;
        let mut failed = None;
        let driver = choice.resolve(&loaded.spec.connect(), || {
            auto(&loaded.spec.name).unwrap_or_else(|error| {
                failed = Some(error);
                DriverDecision {
                    driver: Driver::Lxc,
                    reason: String::new(),
                }
            })
        });
        if let Some(error) = failed {
            return Err(ClusterFileError::Lab(error));
        }
        let mut plan = derive::plan(&loaded.spec, driver.driver, beside);
        // Other commands go by the record, from any directory.
        let machines = plan
            .nodes
            .iter_mut()
            .filter_map(|node| node.machine.as_mut());
        for key in machines.filter_map(|machine| machine.login.ssh.key.as_mut()) {
            *key = crate::file::key_path(&path.with_file_name(""), key);
        }
        Ok(Self {
            changes: loaded.spec.changes,
            choice,
            plan,
            driver,
            warnings: loaded.warnings,
        })
    }
}

/// What counts of a file whatever else is wrong with it, and whatever it names.
#[derive(Debug)]
pub struct Head {
    /// The cluster's name.
    pub name: ClusterName,
    /// Whether commands may change it.
    pub changes: Consent,
}

/// Reads that of a file, in one go: it may be a pipe.
///
/// # Errors
/// When the file cannot be read, or the name cannot be found in it.
pub fn head(path: &Utf8Path) -> Result<Head, ClusterFileError> {
    let bytes = bytes(path)?;
    let text = String::from_utf8_lossy(&bytes);
    let name = match &*words_in(&text, "name") {
        [name] if let Ok(name) = name.parse() => name,
        _ => {
            let loaded = config::load(&text, path.as_str(), &Machine::default());
            loaded.map_err(ClusterFileError::Wrong)?.spec.name
        }
    };
    // What is mistyped, or contradicts itself, was not meant to allow them.
    let mut said = words_in(&text, "changes").into_iter();
    let changes = match said.all(|word| word == Consent::Allowed.to_string()) {
        true => Consent::Allowed,
        false => Consent::Refused,
    };
    Ok(Head { name, changes })
}

/// The values of a key at the top of a file, as often as it stands there; one that is no word is empty.
fn words_in(text: &str, wanted: &str) -> Vec<String> {
    if let Ok(Some(root)) = yaml::parse(text)
        && let Value::Mapping(entries) = root.value
    {
        let word = |value| match value {
            Value::Scalar { text, .. } => text,
            _ => String::new(),
        };
        let entries = entries.into_iter();
        let named = entries.filter_map(|(key, node)| (word(key.value) == wanted).then_some(node));
        return named.map(|node| word(node.value)).collect();
    }
    // No YAML any more: lines that say nothing else.
    let named = text.lines().filter_map(|line| {
        let said = line.strip_prefix(wanted)?.trim_start().strip_prefix(':')?;
        let said = said.split('#').next()?.trim();
        Some(said.trim_matches(['"', '\'']).to_owned())
    });
    named.collect()
}

/// What a file holds: at most one byte more than is of use, so that whoever reads `/dev/zero` comes to an end.
fn bytes(path: &Utf8Path) -> Result<Vec<u8>, ClusterFileError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| {
            file.take(config::MAX_BYTES as u64 + 1)
                .read_to_end(&mut bytes)
        })
        .map_err(unreadable(path))?;
    Ok(bytes)
}

/// How many mistakes there are, in words.
fn mistakes(diagnostics: &Diagnostics) -> String {
    match diagnostics.errors() {
        1 => "a mistake".to_owned(),
        errors => format!("{errors} mistakes"),
    }
}

fn unreadable(path: &Utf8Path) -> impl FnOnce(io::Error) -> ClusterFileError {
    let path = path.to_owned();
    move |source| ClusterFileError::Read { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auto(_: &ClusterName) -> Result<DriverDecision, LabError> {
        Ok(DriverDecision {
            driver: Driver::Lxc,
            reason: String::new(),
        })
    }

    fn write(directory: &Utf8Path, name: &str, text: &str) -> Utf8PathBuf {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn manifests_stand_beside_the_file() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = Utf8Path::from_path(scratch.path()).unwrap();
        let text = "apiVersion: regent/v1\nname: demo\nmanifests: apps\n";
        let file = write(directory, "cluster.yaml", text);
        let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
        write(directory, "apps/a.yaml", map);
        let read = ClusterFile::read(&file, &Machine::default(), auto).unwrap();
        assert_eq!(read.plan.manifests, [("a.yaml".to_owned(), map.to_owned())]);
    }

    /// `down` and `status` need the name and nothing else.
    #[test]
    fn a_name_is_found_in_a_file_that_is_broken_elsewhere() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = Utf8Path::from_path(scratch.path()).unwrap();
        for text in [
            "apiVersion: regent/v1\nname: demo\n",
            "name: demo\nmanifests: nowhere\ncontrolPlane: {count: 99}\n",
            "name: \"demo\" # mine\nworkers: [\n",
            "workers:\n\tcount: 2\nname: demo\n",
            "{name: demo}",
        ] {
            let file = write(directory, "cluster.yaml", text);
            assert_eq!(head(&file).unwrap().name.as_str(), "demo", "{text}");
        }
        for text in [
            "",
            "name: Demo\n",
            "name: a\nname: b\n",
            "workers: [\n",
            "- name: demo\n",
        ] {
            let file = write(directory, "cluster.yaml", text);
            head(&file).unwrap_err();
        }
    }

    #[test]
    fn a_file_can_be_read_without_its_manifests() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = Utf8Path::from_path(scratch.path()).unwrap();
        let text = "apiVersion: regent/v1\nname: demo\nmanifests: nowhere\n";
        let file = write(directory, "cluster.yaml", text);
        let read = ClusterFile::read_alone(&file, &Machine::default(), auto).unwrap();
        assert_eq!(read.plan.manifests, []);
        ClusterFile::read(&file, &Machine::default(), auto).unwrap_err();
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = Utf8Path::from_path(scratch.path()).unwrap();
        let absent = directory.join("cluster.yaml");
        let error = ClusterFile::read(&absent, &Machine::default(), auto).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot read {absent}"));
        let endless = Utf8Path::new("/dev/zero");
        let error = ClusterFile::read(endless, &Machine::default(), auto).unwrap_err();
        assert!(matches!(error, ClusterFileError::Wrong(_)), "{error}");
    }

    #[test]
    fn no_mistake_in_a_file_allows_changes() {
        let scratch = tempfile::tempdir().unwrap();
        let file = Utf8Path::from_path(scratch.path())
            .unwrap()
            .join("cluster.yaml");
        for (rest, refuses) in [
            ("", false),
            ("changes: allowed\n", false),
            ("# changes: refused\n", false),
            ("changes: refused\nworkers: {count: many}\n", true),
            ("changes: refused\nworkers: {\n", true),
            ("changes: refuse\n", true),
            ("changes: [refused]\n", true),
            ("changes: refused\nchanges: refused\n", true),
            ("changes: allowed\nchanges : refused\nworkers: {\n", true),
        ] {
            std::fs::write(&file, format!("name: demo\n{rest}")).unwrap();
            assert_ne!(head(&file).unwrap().changes.is_allowed(), refuses, "{rest}");
        }
    }

    /// What is wrong with what a key names, or with the file's encoding, has a line and a column.
    #[test]
    fn what_is_wrong_beyond_the_yaml_is_at_its_place() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = Utf8Path::from_path(scratch.path()).unwrap();
        let begin = "apiVersion: regent/v1\nname: demo\n";
        for (rest, expected) in [
            (
                &b"manifests: apps\n"[..],
                "3:12: error: manifests: cannot read",
            ),
            (b"images: [a.tar]\n", "3:9: error: images: cannot read"),
            (
                b"kubeadm: {patches: p}\n",
                "3:20: error: kubeadm.patches: cannot read",
            ),
            (b"# caf\xe9\n", "3:6: error: this is not UTF-8"),
        ] {
            let file = directory.join("cluster.yaml");
            std::fs::write(&file, [begin.as_bytes(), rest].concat()).unwrap();
            let error = ClusterFile::read(&file, &Machine::default(), auto).unwrap_err();
            let ClusterFileError::Wrong(said) = error else {
                panic!("{error}");
            };
            let said = said.iter().next().unwrap().to_string();
            assert!(said.contains(expected), "{expected} in {said}");
            assert_eq!(head(&file).unwrap().name.as_str(), "demo");
        }
    }
}
