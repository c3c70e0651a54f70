//! Binaries from Go modules: first fetched and checked, then built without network.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Architecture;
use regent_model::program;
use serde::Deserialize;

use super::build_pins::module_files;
use super::debian::entries;
use super::lock::{LockError, LockedGo};
use super::parts::encode_architecture;
use crate::layout::set_mode;
use crate::{
    Build, BuildError, Builder, Derivation, Encoding, FileError, Lane, Sandboxed, Tool, at, remove,
};

/// The oldest tested host Go is Debian 12's. It downloads a toolchain like any other module.
const GO: Tool = Tool {
    program: "go",
    oldest_go: Some((1, 19)),
    remedy: "apt-get install golang-go",
};

/// The pinned Go toolchain, so that the host's Go cannot affect the output.
#[derive(Debug)]
pub(super) struct GoToolchain(pub LockedGo);

/// The output of `go mod download -json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Downloaded {
    dir: Utf8PathBuf,
    sum: String,
}

impl GoToolchain {
    /// Returns the toolchain's module path and version.
    pub(super) fn module(&self) -> String {
        let version = &self.0.version;
        format!("golang.org/toolchain@v0.0.1-go{version}.linux-amd64")
    }

    /// Returns the directory of the runnable toolchain, given the output of `go mod download -json`.
    pub(super) fn unpacked(&self, stdout: &str) -> Result<Utf8PathBuf, BuildError> {
        let unexpected = |found: &str| BuildError::Unexpected {
            what: self.module(),
            expected: self.0.sum.clone(),
            found: found.to_owned(),
        };
        let Downloaded { dir, sum } =
            serde_json::from_str(stdout).map_err(|_| unexpected(stdout))?;
        if sum != self.0.sum {
            return Err(unexpected(&sum));
        }
        finish_toolchain(&dir)?;
        Ok(dir)
    }
}

impl Builder for GoToolchain {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("go-toolchain/1")
            .text(&self.0.version)
            .text(&self.0.sum);
    }

    fn tools(&self) -> &'static [Tool] {
        const { &[GO] }
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let go = program::find(GO.program).unwrap_or(GO.program.into());
        let command = build
            .command(go)
            .args(["mod", "download", "-modcacherw", "-json", &self.module()])
            .network();
        let stdout = command
            .env("GOMODCACHE", build.scratch.join("modules"))
            .env("GOTOOLCHAIN", "local")
            .output()?;
        let toolchain = self.unpacked(&stdout)?;
        Ok(fs::rename(toolchain, &build.out).map_err(at(&build.out))?)
    }
}

/// Finishes a toolchain module as the go command does on first use. A module can contain neither executable files nor
/// nested `go.mod` files.
fn finish_toolchain(root: &Utf8Path) -> Result<(), FileError> {
    for directory in ["bin", "pkg/tool/linux_amd64"] {
        let directory = root.join(directory);
        for entry in directory.read_dir_utf8().map_err(at(&directory))? {
            let path = entry.map_err(at(&directory))?.into_path();
            set_mode(&path, 0o755)?;
        }
    }
    for directory in ["src", "src/cmd"] {
        let [from, to] = ["_go.mod", "go.mod"].map(|name| root.join(directory).join(name));
        if from.exists() {
            fs::rename(&from, &to).map_err(at(&from))?;
        }
    }
    Ok(())
}

/// One of regent's Go modules and its dependencies, each checked against `go.sum`.
#[derive(Debug)]
pub(super) struct GoModules {
    /// The toolchain.
    pub toolchain: Arc<Derivation>,
    /// The name and text of each of the module's own files.
    files: Vec<(String, String)>,
}

impl GoModules {
    /// The module of this name below `images/go`, or in the lock file.
    pub(super) fn new(toolchain: &Arc<Derivation>, module: &str) -> Result<Self, LockError> {
        Ok(Self {
            toolchain: Arc::clone(toolchain),
            files: module_files(module)?,
        })
    }
}

impl Builder for GoModules {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("go-modules/1")
            .list(self.files.iter(), |encoding, (name, text)| {
                encoding.text(name).text(text);
            });
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.toolchain)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        fs::create_dir(&build.out).map_err(at(&build.out))?;
        for (name, text) in &self.files {
            let path = build.out.join(name);
            fs::write(&path, text).map_err(at(&path))?;
        }
        if build.out.join("go.sum").exists() {
            let command = go(build, &self.toolchain)
                .network()
                .directory(&build.out)
                .args(["mod", "vendor"]);
            command
                .env("GOMODCACHE", module_cache(&build.cache)?)
                .env("GOCACHE", build.cache.join("go-build"))
                .env("GOFLAGS", "-modcacherw")
                .run()?;
        }
        Ok(())
    }
}

/// The kernel's identifier of the current boot.
const BOOT: &str = "/proc/sys/kernel/random/boot_id";

/// Returns this boot's Go module cache, and removes those of earlier boots. Go verifies a download only once and does
/// not sync it, so after a power loss it would build from empty files.
pub(super) fn module_cache(caches: &Utf8Path) -> Result<Utf8PathBuf, FileError> {
    let boot = fs::read_to_string(BOOT).map_err(at(BOOT))?;
    let cache = caches.join(format!("go-mod-{}", boot.trim()));
    for other in entries(caches)? {
        let name = other.file_name().unwrap_or_default();
        if other != cache && name.starts_with("go-mod") {
            remove(&other)?;
        }
    }
    Ok(cache)
}

/// Speeds up the compiler: it skips debug information, which the linker drops anyway, and does not collect garbage
/// below 512 MiB.
const COMPILER: &str = "-gcflags=all=-dwarf=false -d=gcstart=512";

/// One binary.
#[derive(Debug)]
pub(super) struct GoBinary {
    /// The toolchain.
    pub toolchain: Arc<Derivation>,
    /// The sources.
    pub modules: Arc<Derivation>,
    /// The package of its `main` function.
    pub package: String,
    /// Its build tags.
    pub tags: Vec<String>,
    /// Go variables that the linker sets.
    pub variables: BTreeMap<String, String>,
    pub architecture: Architecture,
}

impl GoBinary {
    /// Returns the flags of `go build`. `more_linker_flags` is empty or starts with a space.
    pub(super) fn flags(&self, more_linker_flags: &str) -> [String; 6] {
        let mut linker = format!("-s -w -buildid={more_linker_flags}");
        for (name, value) in &self.variables {
            linker.push_str(&format!(" -X {name}={value}"));
        }
        [
            "-buildvcs=false".to_owned(),
            "-trimpath".to_owned(),
            COMPILER.to_owned(),
            format!("-tags={}", self.tags.join(",")),
            "-ldflags".to_owned(),
            linker,
        ]
    }
}

impl Builder for GoBinary {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("go-binary/3").text(&self.package);
        encoding.text(COMPILER).text(&self.tags.join(","));
        encoding.list(self.variables.iter(), |encoding, (name, value)| {
            encoding.text(name).text(value);
        });
        encode_architecture(encoding, self.architecture);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.toolchain), Arc::clone(&self.modules)]
    }

    fn lane(&self) -> Lane {
        Lane::Compile
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        // A module's overlay replaces files of its dependencies, such as those that need cgo.
        let has_overlay = build.input(&self.modules).join("overlay.json").exists();
        go(build, &self.toolchain)
            .directory(build.input(&self.modules))
            .arg("build")
            .args(has_overlay.then_some("-overlay=overlay.json"))
            .args(self.flags(""))
            .args(["-o", build.out.as_str(), &self.package])
            // The only state that builds share. With these flags it does not affect the output.
            .env("GOCACHE", build.cache.join("go-build"))
            .env("GOENV", "off")
            .env("GOMODCACHE", build.scratch.join("modules"))
            .env("GOPROXY", "off")
            // Generate the same instructions on every host CPU.
            .env("CGO_ENABLED", "0")
            .env("GOOS", "linux")
            .env("GOARCH", self.architecture.to_string())
            .env("GOAMD64", "v1")
            .run()
    }
}

/// Prepares the store's Go, isolated from the host's settings.
fn go<'a>(build: &'a Build<'_>, toolchain: &Derivation) -> Sandboxed<'a> {
    let root = build.input(toolchain);
    build
        .command(root.join("bin/go"))
        .env("GOTOOLCHAIN", "local")
        .env("GOTELEMETRY", "off")
}

#[cfg(test)]
mod tests {
    use regent_model::event::Events;
    use regent_testing::{TempDir, skipped};

    use super::*;
    use crate::Store;
    use crate::fixture::stub;

    /// A fake Go that prints the cache's content and adds a file to it.
    const STAND_IN: &str =
        "#!/bin/sh\nmkdir -p $GOMODCACHE\nls $GOMODCACHE >vendor\ntouch $GOMODCACHE/fetched\n";

    #[test]
    fn module_cache_of_an_earlier_boot_is_not_used() {
        if skipped::without_root() {
            return;
        }
        let directory = TempDir::new();
        let store = Store::open(&directory).unwrap();
        let others = store.root().join(".cache/go-mod-another");
        fs::create_dir(&others).unwrap();
        let toolchain = stub("go", &[("bin/go", STAND_IN)]);
        for (module, found) in [("bolt-canonical", ""), ("age-1.3.2", "fetched\n")] {
            let modules = GoModules::new(&toolchain, module).unwrap();
            let modules = Derivation::build(module, modules).unwrap();
            let path = store.realise(&modules, &Events::none()).unwrap();
            assert_eq!(fs::read_to_string(path.join("vendor")).unwrap(), found);
        }
        assert!(!others.exists());
    }
}
