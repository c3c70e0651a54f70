//! Resolves the Go modules of a Kubernetes release. `regent lock --update --kubernetes VERSION` adds them to a checkout
//! of regent; [`build_pins`](super::build_pins) pins them in the lock file.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::KubernetesVersion;
use regent_model::event::Events;
use regent_model::program;
use serde::Deserialize;

use super::components::Components;
use super::golang::GoToolchain;
use super::lock::Lock;
use super::node_image::ImageError;
use super::recipe::{self, ModuleRecipe};
use crate::{BuildError, FileError, at, write_atomically};

/// An error in adding a version.
#[derive(Debug, thiserror::Error)]
pub enum NewVersionError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The current directory has no recipes.
    #[error(
        "{VERSIONS} is not in the current directory: versions are compiled in, so run this in a checkout of regent"
    )]
    NoCheckout,
    /// The recipes are invalid.
    #[error(transparent)]
    Image(#[from] Box<ImageError>),
    /// The downloaded Go toolchain does not match the lock file.
    #[error(transparent)]
    Toolchain(#[from] BuildError),
    /// Go is missing or failed, for example because the version does not exist.
    #[error("`{command}` failed: {said}")]
    Go {
        /// The command.
        command: String,
        /// Its error output.
        said: String,
    },
    /// kubeadm's sources do not name a component's version.
    #[error("{path} does not define the {name} version for this Kubernetes version")]
    Unsaid {
        /// The file.
        path: Utf8PathBuf,
        /// The component.
        name: &'static str,
    },
    /// A release's kubeadm does not list its images.
    #[error("`kubeadm config images list` of Kubernetes {version} failed: {said}")]
    Kubeadm {
        /// The release.
        version: KubernetesVersion,
        /// Its error output, or what its answer lacks.
        said: String,
    },
    /// A release is not pinned, and `--locked` allows no new pins.
    #[error(
        "regent.lock does not pin the Go modules of Kubernetes {version}; run the command once without `--locked`"
    )]
    Locked {
        /// The release.
        version: KubernetesVersion,
    },
    /// The Go module proxy does not have the release.
    #[error(
        "the Go module proxy has no Kubernetes {version}{}: {said}",
        newest.map(|newest| format!(" (the newest patch release that it lists is {newest})")).unwrap_or_default()
    )]
    Unpublished {
        /// The release.
        version: KubernetesVersion,
        /// The newest release of the same minor version.
        newest: Option<KubernetesVersion>,
        /// Go's error output.
        said: String,
    },
}

/// Every version that regent builds, in a checkout of regent.
pub(super) const VERSIONS: &str = "images/versions.json";

/// The kubeadm source file that defines the versions of its images.
const CONSTANTS: &str = "cmd/kubeadm/app/constants/constants.go";
const NAMED: [(&str, &str); 3] = [
    ("coredns", "CoreDNSVersion"),
    ("etcd", "DefaultEtcdVersion"),
    ("pause", "PauseVersion"),
];

/// The output of a successful `go mod download -json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Module {
    dir: Utf8PathBuf,
    go_mod: Utf8PathBuf,
}

/// The output of a failed `go mod download -json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Refused {
    error: String,
}

/// Adds a version to the recipes in the current directory. Records the component versions that its kubeadm expects, and
/// creates a locked Go module for each new one. Returns those versions. regent must be recompiled afterwards.
///
/// # Errors
/// When this is not a checkout of regent, or Go cannot download the version.
pub fn add_version(
    version: KubernetesVersion,
    events: &Events,
) -> Result<BTreeMap<String, String>, NewVersionError> {
    let list = Utf8Path::new(VERSIONS);
    if !list.exists() {
        return Err(NewVersionError::NoCheckout);
    }
    let (lock, _) = Lock::current().map_err(|error| Box::new(ImageError::from(error)))?;
    let scratch = tempfile::tempdir().map_err(at(std::env::temp_dir()))?;
    let host_go = program::find("go").unwrap_or("go".into());
    events.note(format!("fetching Go {}", lock.go.version));
    let go = toolchain(Command::new(host_go), &GoToolchain(lock.go), scratch.path())?;
    let go = || Command::new(&go);
    let Sources {
        components,
        staging,
    } = Sources::download(version, &go)?;
    let others = components.placeholders();
    let recipe = recipe::with(version, &others).map_err(Box::new)?;
    for (directory, module) in &recipe.modules {
        let path = Utf8Path::new("images/go").join(directory);
        if !path.exists() {
            events.note(format!("locking the modules of {directory}"));
            lock_module(&path, module, &staging, &go)?;
        }
    }
    // The checkout may list more versions than this binary.
    let mut versions = recipe::versions(&read(list)?).map_err(Box::new)?;
    versions.built.insert(version, others.clone());
    write_atomically(list, versions.to_string().as_bytes())?;
    Ok(others)
}

/// The facts that a release's sources give.
pub(super) struct Sources {
    pub(super) components: Components,
    /// The `replace` directives for Kubernetes' staging modules.
    pub(super) staging: String,
}

impl Sources {
    /// Downloads a release with the Go command that `go` prepares.
    pub(super) fn download(
        version: KubernetesVersion,
        go: &dyn Fn() -> Command,
    ) -> Result<Self, NewVersionError> {
        let name = format!("k8s.io/kubernetes@{}", version.tag());
        let stdout = run(&mut go(), &["mod", "download", "-json", &name])?;
        let kubernetes: Module =
            serde_json::from_str(&stdout).map_err(|_| NewVersionError::Go {
                command: format!("go mod download -json {name}"),
                said: stdout,
            })?;
        let path = kubernetes.dir.join(CONSTANTS);
        let components = components(&read(&path)?);
        Ok(Self {
            components: components.map_err(|name| NewVersionError::Unsaid { path, name })?,
            staging: staging(&read(&kubernetes.go_mod)?, version),
        })
    }
}

/// Returns the lock file's Go, which will compile the modules. The host's Go may be too old for `tool` directives, as
/// Debian 12's is, or so new that it accepts code that the pinned one cannot compile.
fn toolchain(
    mut host_go: Command,
    locked: &GoToolchain,
    scratch: &Path,
) -> Result<Utf8PathBuf, NewVersionError> {
    host_go.env("GOMODCACHE", scratch);
    let module = locked.module();
    let stdout = run(
        &mut host_go,
        &["mod", "download", "-modcacherw", "-json", &module],
    )?;
    Ok(locked.unpacked(&stdout)?.join("bin/go"))
}

/// Creates the Go module for some binaries atomically.
pub(super) fn lock_module(
    path: &Utf8Path,
    module: &ModuleRecipe,
    staging: &str,
    go: &dyn Fn() -> Command,
) -> Result<(), NewVersionError> {
    let parent = path.parent().unwrap_or(path);
    let directory = tempfile::tempdir_in(parent).map_err(at(parent))?;
    let name = path.file_name().unwrap_or_default();
    let scratch = Utf8Path::from_path(directory.path())
        .unwrap_or(parent)
        .join(name);
    fs::create_dir(&scratch).map_err(at(&scratch))?;
    let name = name.rsplit_once('-').map_or(name, |(name, _)| name);
    // The oldest Go with `tool` directives. `go get` raises it as needed.
    let mut text = format!("module regent/images/{name}\n\ngo 1.24.0\n");
    let mut get = vec!["get".to_owned(), "-tool".to_owned()];
    for package in module.binaries.values() {
        get.push(format!("{package}@v{}", module.version));
    }
    if get.iter().any(|package| package.starts_with("k8s.io/")) {
        text.push_str(staging);
    }
    let file = scratch.join("go.mod");
    fs::write(&file, text).map_err(at(&file))?;
    run(go().current_dir(&scratch), &get)?;
    run(go().current_dir(&scratch), &["mod", "tidy"])?;
    Ok(fs::rename(&scratch, path).map_err(at(path))?)
}

/// Runs Go with automatic toolchain downloads disabled.
pub(super) fn run(
    go: &mut Command,
    arguments: &[impl AsRef<str>],
) -> Result<String, NewVersionError> {
    let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
    let failed = |said: String| NewVersionError::Go {
        command: format!("go {}", arguments.join(" ")),
        said,
    };
    let output = go
        .args(&arguments)
        .env("GOFLAGS", "-mod=mod -modcacherw")
        .env("GOTOOLCHAIN", "local")
        .output()
        .map_err(|error| failed(error.to_string()))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(failed(match serde_json::from_slice(&output.stdout) {
            Ok(Refused { error }) => error,
            Err(_) => text(&output.stderr),
        })),
    }
}

fn read(path: &Utf8Path) -> Result<String, FileError> {
    fs::read_to_string(path).map_err(at(path))
}

/// Reads the image tags from kubeadm's constants. Fails with the name of a component that has none.
fn components(constants: &str) -> Result<Components, &'static str> {
    Components::from_tags(|component| {
        let (_, constant) = NAMED.iter().find(|(name, _)| *name == component)?;
        constant_of(constants, constant)
    })
}

/// The string in Go's `NAME = "v1.14.6"`, unless it is empty.
fn constant_of(source: &str, name: &str) -> Option<String> {
    let line = source.lines().find_map(|line| {
        let (constant, value) = line.split_once('=')?;
        (constant.trim() == name).then_some(value)
    });
    let value = line?.split('"').nth(1)?;
    (!value.is_empty()).then(|| value.to_owned())
}

/// Pins Kubernetes' staging modules. Kubernetes takes them from its source tree; other modules need the published ones,
/// `v0.MINOR.PATCH`.
fn staging(go_mod: &str, version: KubernetesVersion) -> String {
    let mut text = "\nreplace (\n".to_owned();
    for line in go_mod.lines().filter(|line| line.contains("=> ./staging/")) {
        let name = line.trim_start_matches("replace").trim();
        let name = name.split(' ').next().unwrap_or_default();
        let (minor, patch) = (version.minor, version.patch);
        let _ = writeln!(text, "\t{name} => {name} v0.{minor}.{patch}");
    }
    text + ")\n"
}

#[cfg(test)]
mod tests {
    use super::super::lock::LockedGo;
    use super::*;

    /// Imitates Debian 12's Go: it has no `tool` directives, and unpacks a toolchain without executable bits.
    const OLD: &str = include_str!("../fixtures/old-go.sh");

    #[test]
    fn an_old_go_is_enough() {
        let scratch = tempfile::tempdir().unwrap();
        let fetched = |sum: &str| {
            let mut old = Command::new("sh");
            old.args(["-euc", OLD, "go"]);
            let locked = LockedGo {
                version: "1.26.8".into(),
                sum: sum.into(),
            };
            toolchain(old, &GoToolchain(locked), scratch.path())
        };
        let go = fetched("h1:x=").unwrap();
        let stdout = run(&mut Command::new(go), &["get", "-tool"]).unwrap();
        assert_eq!(stdout, "local get -tool");
        let error = fetched("h1:y=").unwrap_err();
        assert!(matches!(error, NewVersionError::Toolchain(_)), "{error}");
    }

    #[test]
    fn component_versions_come_from_kubeadm_constants() {
        let source = "\t// CoreDNSVersion is the version of CoreDNS\n\tCoreDNSVersion = \"v1.14.6\"\n\
                      \tDefaultEtcdVersion = \"3.7.0-0\"\n\tPauseVersion = \"3.10.2\"\n\tEmpty = \"\"\n";
        let found = components(source).unwrap().placeholders();
        assert_eq!(
            Vec::from_iter(found.into_values()),
            ["1.14.6", "3.7.0", "3.10.2"]
        );
        assert_eq!(constant_of(source, "Version"), None);
        assert_eq!(constant_of(source, "Empty"), None);
    }

    #[test]
    fn staging_modules_follow_the_kubernetes_version() {
        let go_mod = "require k8s.io/utils v0.0.0\nreplace (\n\tk8s.io/api => ./staging/src/k8s.io/api\n)\n\
                      replace k8s.io/kms => ./staging/src/k8s.io/kms\n";
        let version = KubernetesVersion::any("1.37.2").unwrap();
        assert_eq!(
            staging(go_mod, version),
            "\nreplace (\n\tk8s.io/api => k8s.io/api v0.37.2\n\tk8s.io/kms => k8s.io/kms v0.37.2\n)\n"
        );
    }
}
