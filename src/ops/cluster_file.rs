//! Reads `cluster.yaml` and the files that it references, and derives the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::LabError;
use regent_model::config::yaml::{self, Value};
use regent_model::config::{
    self, Consent, Diagnostics, Driver, DriverChoice, DriverDecision, Existing, KubernetesVersion,
    Machine, Overrides,
};
use regent_model::name::{ClusterName, LabId};
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_model::plan::{KUBERNETES, Plan};

use crate::referenced_files::{self, ReferencedFileError, mounts};

/// The hint for an unreadable referenced path.
const NAMED: &str = "paths are relative to this file; nothing was built or changed";

/// Stands in for `driver: auto` where the driver does not matter.
pub(super) const ANY_DRIVER: DriverDecision = DriverDecision {
    driver: Driver::Lxc,
    reason: String::new(),
};

/// A valid `cluster.yaml` and its plan.
#[derive(Debug)]
pub struct ClusterFile {
    /// The derived plan.
    pub plan: Plan,
    /// Whether commands may change its cluster.
    pub changes: Consent,
    /// The driver that the file asks for.
    pub choice: DriverChoice,
    /// The selected driver, and the reason.
    pub driver: DriverDecision,
    /// Warnings about the file.
    pub warnings: Diagnostics,
    /// Whether the file leaves the Kubernetes patch release open. The plan then has the built-in one.
    pub patch_is_open: bool,
    /// The servers whose host nodes have no name yet. The plan has their short names, such as `m1`.
    pub unnamed: BTreeSet<Ipv4Addr>,
    /// The servers whose container nodes the plan replaces by host nodes. Only a command that reads the lab knows them.
    pub converted: Vec<Ipv4Addr>,
}

/// An error in reading or validating `cluster.yaml`.
#[derive(Debug, thiserror::Error)]
pub enum ClusterFileError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A referenced file is unreadable or invalid.
    #[error(transparent)]
    Beside(#[from] ReferencedFileError),
    /// The cluster's driver cannot be determined.
    #[error(transparent)]
    Lab(LabError),
    /// The file is invalid.
    #[error("the cluster file has {}", error_count(.0))]
    Wrong(Diagnostics),
}

impl ClusterFile {
    /// Reads the file at `path` and checks it against the resources of `machine`. `auto` selects the driver if the file
    /// leaves it open.
    ///
    /// # Errors
    /// When the file, a manifest or a patch is unreadable or invalid.
    pub fn read(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
    ) -> Result<Self, ClusterFileError> {
        Self::overridden(path, machine, auto, &Overrides::new(), &Existing::default())
    }

    /// Like [`Self::read`], with overrides, for a cluster that may exist.
    ///
    /// # Errors
    /// Also when the overrides make the file invalid.
    pub fn overridden(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
        overrides: &Overrides,
        existing: &Existing,
    ) -> Result<Self, ClusterFileError> {
        Self::read_with(path, machine, auto, overrides, existing, true)
    }

    /// Like [`Self::read`], without reading manifests, patches or image archives.
    ///
    /// # Errors
    /// When the file is unreadable or invalid.
    pub fn read_alone(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
    ) -> Result<Self, ClusterFileError> {
        Self::read_with(
            path,
            machine,
            auto,
            &Overrides::new(),
            &Existing::default(),
            false,
        )
    }

    /// Reads the file with overrides, and if `whole` also the manifests, patches and image archives that it names.
    pub(super) fn read_with(
        path: &Utf8Path,
        machine: &Machine,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
        overrides: &Overrides,
        existing: &Existing,
        whole: bool,
    ) -> Result<Self, ClusterFileError> {
        let text = config::text(&bytes(path)?, path.as_str()).map_err(ClusterFileError::Wrong)?;
        let loaded = config::load_with(&text, path.as_str(), machine, overrides, existing);
        let mut loaded = loaded.map_err(ClusterFileError::Wrong)?;
        mounts::resolve(&mut loaded.spec.mounts, path);
        if whole && let Err(problem) = mounts::check(&loaded.spec.mounts) {
            let hint = mounts::HINT;
            return Err(ClusterFileError::Wrong(
                loaded.wrong("mounts", problem, hint),
            ));
        }
        let mut beside = match whole {
            true => referenced_files::read(&loaded.spec, path).map_err(|error| match error {
                ReferencedFileError::Read { key, path, source } => {
                    let message = format!("cannot read {path}: {source}");
                    ClusterFileError::Wrong(loaded.wrong(key, message, NAMED))
                }
                error => error.into(),
            })?,
            false => ReferencedFiles::default(),
        };
        beside.image_pins = super::image_cache::lock_file_pins();
        let choice = loaded.spec.hypervisor.driver;
        let mut failed = None;
        let driver = choice.resolve(&loaded.spec.connect(), || {
            if let Some(decision) = loaded.spec.driver_for_mounts() {
                return decision;
            }
            auto(&loaded.spec.name).unwrap_or_else(|error| {
                failed = Some(error);
                ANY_DRIVER
            })
        });
        if let Some(error) = failed {
            return Err(ClusterFileError::Lab(error));
        }
        let mut plan = derive::plan(&loaded.spec, driver.driver, beside);
        // Other commands read key paths from the record, and may run in any directory.
        let machines = plan
            .nodes
            .iter_mut()
            .filter_map(|node| node.machine.as_mut());
        let keys = machines.filter_map(|machine| machine.login.ssh.key.as_mut());
        let registries = plan.registries.values_mut();
        let keys = keys.chain(&mut plan.sources.downloads.ca_file);
        for key in keys.chain(registries.flat_map(config::RegistrySpec::files_mut)) {
            *key = regent_model::file::key_path(&path.with_file_name(""), key);
        }
        let written = top_level_values(&text, KUBERNETES);
        let version = overrides.get(KUBERNETES).or(written.first());
        Ok(Self {
            patch_is_open: version
                .is_none_or(|it| it.is_empty() || KubernetesVersion::is_minor_version(it)),
            unnamed: loaded.spec.unnamed_hosts(),
            converted: Vec::new(),
            changes: loaded.spec.changes,
            choice,
            plan,
            driver,
            warnings: loaded.warnings,
        })
    }
}

/// The keys that regent reads even from a file that is otherwise invalid.
#[derive(Debug)]
pub struct Head {
    /// The cluster's name.
    pub name: ClusterName,
    /// What tells its lab from another of that name.
    pub id: Option<LabId>,
    /// Whether commands may change it.
    pub changes: Consent,
}

/// Reads a file's [`Head`].
///
/// # Errors
/// When the file cannot be read, or has no valid name.
pub fn head(path: &Utf8Path) -> Result<Head, ClusterFileError> {
    let bytes = bytes(path)?;
    let text = regent_model::text::decode_lossy(&bytes);
    let name = match &*top_level_values(&text, "name") {
        [name] if let Ok(name) = name.parse() => name,
        _ => {
            let loaded = config::load(&text, path.as_str(), &Machine::default());
            loaded.map_err(ClusterFileError::Wrong)?.spec.name
        }
    };
    // A mistyped or contradictory value counts as `refused`.
    let mut values = top_level_values(&text, "changes").into_iter();
    let changes = match values.all(|word| word == Consent::Allowed.to_string()) {
        true => Consent::Allowed,
        false => Consent::Refused,
    };
    let id = top_level_values(&text, "id").pop();
    let id = id.and_then(|id| id.try_into().ok());
    Ok(Head { name, id, changes })
}

/// Returns the value of every occurrence of a top-level key. A value that is not a scalar is empty.
fn top_level_values(text: &str, wanted: &str) -> Vec<String> {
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
    // The file is not valid YAML: fall back to matching lines.
    let named = text.lines().filter_map(|line| {
        let value = line.strip_prefix(wanted)?.trim_start().strip_prefix(':')?;
        let value = value.split('#').next()?.trim();
        Some(value.trim_matches(['"', '\'']).to_owned())
    });
    named.collect()
}

/// Reads at most one byte more than the size limit, so that reading `/dev/zero` terminates. A pipe gives its
/// content only once, so that is kept for later calls.
pub(super) fn bytes(path: &Utf8Path) -> Result<Vec<u8>, ClusterFileError> {
    static PIPES: Mutex<BTreeMap<Utf8PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());
    let pipes = || PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(bytes) = pipes().get(path) {
        return Ok(bytes.clone());
    }
    let mut bytes = Vec::new();
    let limit = config::MAX_BYTES as u64 + 1;
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(|source| ClusterFileError::Read {
            path: path.to_owned(),
            source,
        })?;
    if !path.is_file() {
        pipes().insert(path.to_owned(), bytes.clone());
    }
    Ok(bytes)
}

/// Formats the number of errors.
fn error_count(diagnostics: &Diagnostics) -> String {
    match diagnostics.errors() {
        1 => "1 error".to_owned(),
        errors => format!("{errors} errors"),
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, assert_contains};

    use super::*;

    fn read(file: &Utf8Path) -> Result<ClusterFile, ClusterFileError> {
        ClusterFile::read(file, &Machine::default(), |_| Ok(ANY_DRIVER))
    }

    fn head_of(text: &str) -> Result<Head, ClusterFileError> {
        let directory = TempDir::with(&[("cluster.yaml", text)]);
        head(&directory.join("cluster.yaml"))
    }

    #[test]
    fn manifests_are_relative_to_the_file() {
        let text = "apiVersion: regent/v1\nname: demo\nmanifests: apps\n";
        let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
        let directory = TempDir::with(&[("cluster.yaml", text), ("apps/a.yaml", map)]);
        let read = read(&directory.join("cluster.yaml")).unwrap();
        assert_eq!(read.plan.manifests, [("a.yaml".to_owned(), map.to_owned())]);
    }

    /// `down` and `status` need the name and nothing else.
    #[test]
    fn a_name_is_found_in_a_file_that_is_broken_elsewhere() {
        for text in [
            "apiVersion: regent/v1\nname: demo\n",
            "name: demo\nmanifests: nowhere\ncontrolPlane: {count: 99}\n",
            "name: \"demo\" # mine\nworkers: [\n",
            "workers:\n\tcount: 2\nname: demo\n",
            "{name: demo}",
        ] {
            assert_eq!(head_of(text).unwrap().name.as_str(), "demo", "{text}");
        }
        for text in [
            "",
            "name: Demo\n",
            "name: a\nname: b\n",
            "workers: [\n",
            "- name: demo\n",
        ] {
            head_of(text).unwrap_err();
        }
    }

    #[test]
    fn a_file_can_be_read_without_its_manifests() {
        let text = "apiVersion: regent/v1\nname: demo\nmanifests: nowhere\n";
        let directory = TempDir::with(&[("cluster.yaml", text)]);
        let file = directory.join("cluster.yaml");
        let alone = ClusterFile::read_alone(&file, &Machine::default(), |_| Ok(ANY_DRIVER));
        assert_eq!(alone.unwrap().plan.manifests, []);
        read(&file).unwrap_err();
    }

    #[test]
    fn unreadable_files_are_named() {
        let directory = TempDir::new();
        let absent = directory.join("cluster.yaml");
        let error = read(&absent).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot read {absent}"));
        let endless = Utf8Path::new("/dev/zero");
        let error = read(endless).unwrap_err();
        assert!(matches!(error, ClusterFileError::Wrong(_)), "{error}");
    }

    #[test]
    fn no_mistake_in_a_file_allows_changes() {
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
            let head = head_of(&format!("name: demo\n{rest}")).unwrap();
            assert_ne!(head.changes.is_allowed(), refuses, "{rest}");
        }
    }

    /// Errors in a referenced path or in the file's encoding have a line and a column.
    #[test]
    fn path_and_encoding_errors_have_a_position() {
        let directory = TempDir::new();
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
            let error = read(&file).unwrap_err();
            let ClusterFileError::Wrong(diagnostics) = error else {
                panic!("{error}");
            };
            let message = diagnostics.iter().next().unwrap().to_string();
            assert_contains(&message, expected);
            assert_eq!(head(&file).unwrap().name.as_str(), "demo");
        }
    }
}
