//! Prepares a source build of a Kubernetes release that is not built in: resolves its Go modules on first use, and pins
//! their `go.mod` and `go.sum` in the lock file. The same lock file then gives the same binaries.

use std::fs;
use std::process::Command;
use std::time::Duration;

use camino::Utf8Path;
use regent_model::config::{KubernetesVersion, Versions};
use regent_model::event::Events;
use regent_model::program;
use serde::{Deserialize, Serialize};

use super::components::Components;
use super::embedded;
use super::golang::module_cache;
use super::lock::LockError;
use super::new_version::{NewVersionError, Sources, lock_module, run};
use super::node_image::ImageError;
use super::parts::toolchain;
use super::pins::Pins;
use super::recipe;
use super::selection::Selector;
use crate::{Store, at};

/// The timeout of one Go command. The slowest downloads about 500 MiB.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A module's `go.mod` and `go.sum`, line by line so that a diff of the lock file shows dependencies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PinnedModule {
    #[serde(rename = "go.mod")]
    go_mod: Vec<String>,
    #[serde(rename = "go.sum")]
    go_sum: Vec<String>,
}

impl PinnedModule {
    fn read(directory: &Utf8Path) -> Result<Self, NewVersionError> {
        let lines = |name: &str| -> Result<Vec<String>, NewVersionError> {
            let path = directory.join(name);
            let text = fs::read_to_string(&path).map_err(at(&path))?;
            Ok(text.lines().map(str::to_owned).collect())
        };
        Ok(Self {
            go_mod: lines("go.mod")?,
            go_sum: lines("go.sum")?,
        })
    }

    fn files(&self) -> Vec<(String, String)> {
        let files = [("go.mod", &self.go_mod), ("go.sum", &self.go_sum)];
        let files = files.map(|(name, lines)| (name.to_owned(), lines.join("\n") + "\n"));
        files.into()
    }
}

/// The name and text of each file of a module such as `etcd-3.5.21`: built in, or else from the lock file. Empty if
/// neither has it.
pub(super) fn module_files(module: &str) -> Result<Vec<(String, String)>, LockError> {
    let built_in = embedded::directory(&format!("go/{module}"));
    if built_in.is_empty() {
        let pinned = Pins::current()?.go_modules.remove(module);
        return Ok(pinned.map(|pinned| pinned.files()).unwrap_or_default());
    }
    let files = built_in.into_iter();
    Ok(files
        .map(|file| (file.path.to_owned(), file.content.to_owned()))
        .collect())
}

/// Whether everything that a source build of `version` needs is built in or pinned.
pub(crate) fn is_pinned(version: KubernetesVersion) -> Result<bool, ImageError> {
    let recipe = match recipe::kubernetes(version) {
        Err(ImageError::Version { .. }) => return Ok(false),
        recipe => recipe?,
    };
    for module in recipe.modules.keys() {
        if module_files(module)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Every release that can be built without new pins.
pub fn pinned_releases() -> Result<Vec<KubernetesVersion>, ImageError> {
    let mut releases = Vec::from_iter(Versions::known().built.keys().copied());
    for version in Pins::current()?.components.into_keys() {
        if is_pinned(version)? {
            releases.push(version);
        }
    }
    Ok(releases)
}

/// Pins what a source build of `version` needs, unless it [is pinned](is_pinned). Writes all pins or none.
pub(crate) fn ensure(
    store: &Utf8Path,
    version: KubernetesVersion,
    events: &Events,
) -> Result<(), ImageError> {
    if is_pinned(version)? {
        return Ok(());
    }
    if Selector::new(store).is_locked() {
        return Err(Box::new(NewVersionError::Locked { version }).into());
    }
    // This needs no toolchain, so a mistyped version fails at once.
    check_published(version).map_err(Box::new)?;
    let lock = Selector::new(store).select()?.lock;
    let store = Store::open(store)?;
    let toolchain = store.realise(&toolchain(&lock)?, events)?;
    let _no_collection = store.hold(false, events)?;
    resolve(version, &toolchain, &store.root().join(".cache"), events).map_err(Box::new)?;
    events.note(format!("pinned Kubernetes {version} in regent.lock"));
    Ok(())
}

fn resolve(
    version: KubernetesVersion,
    toolchain: &Utf8Path,
    caches: &Utf8Path,
    events: &Events,
) -> Result<(), NewVersionError> {
    let image_error = |error: LockError| Box::new(ImageError::from(error));
    let scratch = tempfile::tempdir().map_err(at(std::env::temp_dir()))?;
    let scratch_path = Utf8Path::from_path(scratch.path()).unwrap_or(caches);
    // The build's own cache, so that no module is downloaded twice.
    let modules = module_cache(caches)?;
    let go = || {
        let mut go = go(&toolchain.join("bin/go"), TIMEOUT);
        go.env("GOMODCACHE", &modules)
            .env("GOCACHE", caches.join("go-build"))
            .current_dir(scratch_path);
        go
    };
    events.note(format!("fetching the sources of Kubernetes {version}"));
    let sources = Sources::download(version, &go)?;
    let components = Components::of(version).unwrap_or(sources.components);
    let recipe = recipe::with(version, &components.placeholders()).map_err(Box::new)?;
    let mut pinned = Vec::new();
    for (name, module) in &recipe.modules {
        if module_files(name).map_err(image_error)?.is_empty() {
            events.note(format!("locking the modules of {name}"));
            let directory = scratch_path.join(name);
            lock_module(&directory, module, &sources.staging, &go)?;
            pinned.push((name.clone(), PinnedModule::read(&directory)?));
        }
    }
    let pin = |pins: &mut Pins| {
        pins.components.insert(version, components);
        pins.go_modules.extend(pinned);
    };
    Pins::update(pin).map_err(image_error)?;
    Ok(())
}

/// Fails unless the Go module proxy has the release. The error names the newest patch that it lists.
fn check_published(version: KubernetesVersion) -> Result<(), NewVersionError> {
    const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
    let module = format!("k8s.io/kubernetes@{}", version.tag());
    let said = match run(&mut host_go(QUERY_TIMEOUT), &["list", "-m", &module]) {
        Ok(_) => return Ok(()),
        Err(NewVersionError::Go { said, .. }) if is_not_found(&said) => said,
        Err(error) => return Err(error),
    };
    let newest = newest_published(version.minor, QUERY_TIMEOUT)
        .ok()
        .flatten();
    Err(NewVersionError::Unpublished {
        version,
        newest,
        said,
    })
}

/// A proxy answers 404 or 410 for a version that does not exist (<https://go.dev/ref/mod#goproxy-protocol>).
fn is_not_found(stderr: &str) -> bool {
    let words = [": 404", ": 410", "unknown revision", "no such file"];
    words.iter().any(|words| stderr.contains(words))
}

/// The newest patch release of a minor version that the Go module proxy lists.
pub fn newest_published(
    minor: u16,
    timeout: Duration,
) -> Result<Option<KubernetesVersion>, NewVersionError> {
    let arguments = ["list", "-m", "-versions", "k8s.io/kubernetes"];
    Ok(newest_in(&run(&mut host_go(timeout), &arguments)?, minor))
}

fn newest_in(list: &str, minor: u16) -> Option<KubernetesVersion> {
    let releases = list.split_whitespace().filter_map(KubernetesVersion::any);
    releases
        .filter(|release| (release.major, release.minor) == (1, minor))
        .max()
}

/// The host's Go, outside any module.
fn host_go(timeout: Duration) -> Command {
    let mut go = go(&program::find("go").unwrap_or("go".into()), timeout);
    go.current_dir("/");
    go
}

/// Prepares a Go command that ends after `timeout` and uses the configured module proxies.
fn go(program: &Utf8Path, timeout: Duration) -> Command {
    let mut go = Command::new("timeout");
    go.args(["--foreground", "--verbose", &timeout.as_secs().to_string()])
        .arg(program);
    let configured = run(&mut Command::new(program), &["env", "GOPROXY"]);
    if let Some(proxies) = configured.ok().as_deref().and_then(without_direct) {
        go.env("GOPROXY", proxies);
    }
    go
}

/// Removes the fallback `direct` from `GOPROXY`. With it, a mistyped version makes Go clone Kubernetes' repository.
fn without_direct(proxies: &str) -> Option<&str> {
    proxies.strip_suffix("direct")?.strip_suffix([',', '|'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_patch_is_a_release_of_the_minor_version() {
        let list =
            "k8s.io/kubernetes v0.36.99 v1.36.10 v1.36.9 v1.36.11-rc.0 v1.37.0 v1.38.0-alpha.1";
        assert_eq!(newest_in(list, 36).unwrap().to_string(), "1.36.10");
        assert_eq!(newest_in(list, 38), None);
    }

    #[test]
    fn only_a_fallback_to_version_control_is_removed() {
        assert_eq!(
            without_direct("https://a,https://b|direct"),
            Some("https://a,https://b")
        );
        for kept in ["direct", "off", "https://a/direct", ""] {
            assert_eq!(without_direct(kept), None, "{kept}");
        }
    }

    /// A release has the same derivations, whether its modules are built in or pinned.
    #[test]
    fn a_pinned_module_gives_its_files_back_unchanged() {
        let directory = Utf8Path::new(env!("CARGO_MANIFEST_DIR")).join("images/go/etcd-3.6.8");
        let pin = serde_json::to_string(&PinnedModule::read(&directory).unwrap()).unwrap();
        let pinned: PinnedModule = serde_json::from_str(&pin).unwrap();
        assert_eq!(pinned.files(), module_files("etcd-3.6.8").unwrap());
    }

    /// Pins a release that is not built in, and builds its kubeadm.
    #[test]
    #[ignore = "needs root and the Go module proxy, takes minutes, and changes the working directory"]
    fn a_pinned_release_builds() {
        let scratch = tempfile::tempdir().unwrap();
        std::env::set_current_dir(&scratch).unwrap();
        let (store, events) = (Utf8Path::new("/var/lib/regent/store"), Events::none());
        let version: KubernetesVersion = "1.37.3".parse().unwrap();
        ensure(store, version, &events).unwrap();
        assert!(is_pinned(version).unwrap());
        let lock = Selector::new(store).select().unwrap().lock;
        let parts = super::super::parts(&lock, version, regent_model::config::Driver::Lxc)
            .unwrap()
            .named();
        let kubeadm = parts
            .iter()
            .find(|part| part.name() == "kubeadm-1.37.3")
            .unwrap();
        let store = Store::open(store).unwrap();
        let binary = store.realise(kubeadm, &events).unwrap();
        let output = Command::new(&binary)
            .args(["version", "-o", "short"])
            .output()
            .unwrap();
        assert_eq!(output.stdout, b"v1.37.3\n");

        // The binary names the same components as its sources.
        let from_sources = Components::of(version).unwrap();
        fs::remove_file("regent.lock").unwrap();
        assert_eq!(
            Components::learn_from_kubeadm(version, &binary).unwrap(),
            from_sources
        );
    }

    #[test]
    fn built_in_releases_need_no_pins() {
        for version in Versions::known().built.keys() {
            ensure("/nonexistent/store".into(), *version, &Events::none()).unwrap();
        }
        assert!(!is_pinned("1.33.4".parse().unwrap()).unwrap());
    }
}
