//! Binaries from Go modules: first fetched and checked, then built without network.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use serde::Deserialize;

use super::debian::entries;
use super::embedded;
use super::lock::LockedGo;
use crate::program;
use crate::store::{
    Build, BuildError, Builder, Derivation, Encoding, FileError, Lane, Sandboxed, Tool, at, remove,
};

/// The oldest Go tried, Debian 12's. To it a toolchain is a module as any other.
const GO: Tool = Tool {
    program: "go",
    oldest_go: Some((1, 19)),
    mend: "sudo ./setup",
};

/// The Go toolchain itself, so that the machine's Go has no part in what is built.
#[derive(Debug)]
pub(super) struct GoToolchain(pub LockedGo);

/// What `go mod download -json` says.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Downloaded {
    dir: Utf8PathBuf,
    sum: String,
}

impl GoToolchain {
    /// The module that it comes as.
    pub(super) fn module(&self) -> String {
        let version = &self.0.version;
        format!("golang.org/toolchain@v0.0.1-go{version}.linux-amd64")
    }

    /// Where it is, ready to run, given what `go mod download -json` says of its module.
    pub(super) fn unpacked(&self, said: &str) -> Result<Utf8PathBuf, BuildError> {
        let unexpected = |found: &str| BuildError::Unexpected {
            what: self.module(),
            expected: self.0.sum.clone(),
            found: found.to_owned(),
        };
        let Downloaded { dir, sum } = serde_json::from_str(said).map_err(|_| unexpected(said))?;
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
        let said = command
            .env("GOMODCACHE", build.scratch.join("modules"))
            .env("GOTOOLCHAIN", "local")
            .output()?;
        let toolchain = self.unpacked(&said)?;
        Ok(fs::rename(toolchain, &build.out).map_err(at(&build.out))?)
    }
}

/// Does what the go command does with a toolchain module on its first use: a module can hold neither executable
/// files nor nested `go.mod` files.
fn finish_toolchain(root: &Utf8Path) -> Result<(), FileError> {
    for directory in ["bin", "pkg/tool/linux_amd64"] {
        let directory = root.join(directory);
        for entry in directory.read_dir_utf8().map_err(at(&directory))? {
            let path = entry.map_err(at(&directory))?.into_path();
            fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).map_err(at(&path))?;
        }
    }
    for directory in ["src", "src/cmd"] {
        let (from, to) = (
            root.join(directory).join("_go.mod"),
            root.join(directory).join("go.mod"),
        );
        if from.exists() {
            fs::rename(&from, &to).map_err(at(&from))?;
        }
    }
    Ok(())
}

/// A module of ours and the sources of everything that it needs, each checked against its `go.sum`.
#[derive(Debug)]
pub(super) struct GoModules {
    /// The toolchain.
    pub toolchain: Arc<Derivation>,
    /// The directory below `images/`.
    pub directory: String,
}

impl Builder for GoModules {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("go-modules/1").list(
            embedded::directory(&self.directory).iter(),
            |encoding, file| {
                encoding.text(file.path).text(file.content);
            },
        );
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.toolchain)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        fs::create_dir(&build.out).map_err(at(&build.out))?;
        for file in embedded::directory(&self.directory) {
            let path = build.out.join(file.path);
            fs::write(&path, file.content).map_err(at(&path))?;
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

/// What the kernel calls this boot.
const BOOT: &str = "/proc/sys/kernel/random/boot_id";

/// Go's module cache, below the directory of caches; those of other boots are removed. Go checks what it fetches once, and does not wait for the disk:
/// where the machine has lost its power since, files are empty, and would be built so.
fn module_cache(caches: &Utf8Path) -> Result<Utf8PathBuf, FileError> {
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

/// Spares the compiler work that no program is the better for: debug information, which the linker drops, and collecting its garbage while it has less
/// than 512 MiB.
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
}

impl Builder for GoBinary {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("go-binary/3").text(&self.package);
        encoding.text(COMPILER).text(&self.tags.join(","));
        encoding.list(self.variables.iter(), |encoding, (name, value)| {
            encoding.text(name).text(value);
        });
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.toolchain), Arc::clone(&self.modules)]
    }

    fn lane(&self) -> Lane {
        Lane::Compile
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let mut linker = "-s -w -buildid=".to_owned();
        for (name, value) in &self.variables {
            linker.push_str(&format!(" -X {name}={value}"));
        }
        go(build, &self.toolchain)
            .directory(build.input(&self.modules))
            .args([
                "build",
                "-buildvcs=false",
                "-trimpath",
                COMPILER,
                &format!("-tags={}", self.tags.join(",")),
                "-ldflags",
                &linker,
                "-o",
                build.out.as_str(),
                &self.package,
            ])
            // The only thing that builds share: with these flags it changes no bit of the result.
            .env("GOCACHE", build.cache.join("go-build"))
            .env("GOENV", "off")
            .env("GOMODCACHE", build.scratch.join("modules"))
            .env("GOPROXY", "off")
            // The same instructions everywhere, whatever this machine's processor has.
            .env("CGO_ENABLED", "0")
            .env("GOOS", "linux")
            .env("GOARCH", "amd64")
            .env("GOAMD64", "v1")
            .run()
    }
}

/// The store's own Go, deaf to the machine's settings.
fn go<'a>(build: &'a Build<'_>, toolchain: &Derivation) -> Sandboxed<'a> {
    let root = build.input(toolchain);
    build
        .command(root.join("bin/go"))
        .env("GOTOOLCHAIN", "local")
        .env("GOTELEMETRY", "off")
}

#[cfg(test)]
mod tests {
    use super::super::stub::Stub;
    use super::*;
    use crate::event::Events;
    use crate::skipped;
    use crate::store::Store;

    /// In place of Go: says what the cache has, and puts something there.
    const STAND_IN: &str =
        "#!/bin/sh\nmkdir -p $GOMODCACHE\nls $GOMODCACHE >vendor\ntouch $GOMODCACHE/fetched\n";

    #[test]
    fn what_another_boot_has_left_in_the_cache_is_not_built() {
        if skipped::without_root() {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(Utf8Path::from_path(directory.path()).unwrap()).unwrap();
        let others = store.root().join(".cache/go-mod-another");
        fs::create_dir(&others).unwrap();
        let toolchain = Stub(&[("bin/go", STAND_IN)]).derivation("go");
        for (module, found) in [("bolt-canonical", ""), ("age-1.3.2", "fetched\n")] {
            let modules = GoModules {
                toolchain: Arc::clone(&toolchain),
                directory: format!("go/{module}"),
            };
            let modules = Derivation::build(module, modules).unwrap();
            let path = store.realise(&modules, &Events::none()).unwrap();
            assert_eq!(fs::read_to_string(path.join("vendor")).unwrap(), found);
        }
        assert!(!others.exists());
    }
}
