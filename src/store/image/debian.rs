//! Debian trees, built from exactly the locked packages.

use std::fs;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};

use super::server::extract;
use crate::{
    Build, BuildError, Builder, Derivation, Encoding, FileError, Sandboxed, Tool, at, remove,
};

/// Installs and configures packages with `mmdebstrap`, from a repository that holds only them.
#[derive(Debug)]
pub(super) struct DebianRoot {
    /// The packages' names.
    pub names: Vec<String>,
    /// The packages.
    pub packages: Vec<Arc<Derivation>>,
    /// Patterns of paths to remove afterwards.
    pub strip: Vec<String>,
}

impl Builder for DebianRoot {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("debian-root/1")
            .texts(&self.names)
            .texts(&self.strip);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.packages.clone()
    }

    fn tools(&self) -> &'static [Tool] {
        const { &[Tool::any("mmdebstrap", "apt-get install mmdebstrap"), DPKG] }
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let repository = build.scratch.join("repository");
        fs::create_dir(&repository).map_err(at(&repository))?;
        for package in &self.packages {
            let link = repository.join(package.name());
            fs::hard_link(build.input(package), &link).map_err(at(&link))?;
        }
        build
            .command("sh")
            .directory(&repository)
            .args(["-euc", INDEX])
            .run()?;
        build
            .command("mmdebstrap")
            .args(["--mode=root", "--variant=essential", "--format=directory"])
            .arg("--aptopt=APT::Sandbox::User \"root\"")
            // The store syncs the tree before it registers it.
            .arg("--dpkgopt=force-unsafe-io")
            .arg(format!("--include={}", self.names.join(",")))
            // No suite is given, because every package in the repository is installed.
            .args([
                "",
                build.out.as_str(),
                &format!("deb [trusted=yes] copy:{repository} ./"),
            ])
            .run()?;
        Ok(strip(&build.out, &self.strip)?)
    }
}

/// Writes the index of a flat repository.
const INDEX: &str = include_str!("../scripts/index-packages.sh");

pub(super) const DPKG: Tool = Tool::any("dpkg-deb", "apt-get install dpkg");

/// Packages unpacked side by side, not configured: programs and libraries for a container image or for other builders.
#[derive(Debug)]
pub(super) struct Unpacked {
    /// The packages, in the order in which they are unpacked.
    pub packages: Vec<Arc<Derivation>>,
    /// Patterns of paths to remove afterwards.
    pub strip: Vec<String>,
}

impl Builder for Unpacked {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("unpacked/1").texts(&self.strip);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.packages.clone()
    }

    fn tools(&self) -> &'static [Tool] {
        const { &[DPKG] }
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        fs::create_dir(&build.out).map_err(at(&build.out))?;
        if !rustix::process::geteuid().is_root() {
            // dpkg would try to give files to other users.
            for package in self.packages.iter().map(|package| build.input(package)) {
                extract(&package, &build.out).map_err(at(&package))?;
            }
            return Ok(strip(&build.out, &self.strip)?);
        }
        let unpack =
            "out=$1; shift; for package; do dpkg-deb --extract \"$package\" \"$out\"; done";
        let packages = self
            .packages
            .iter()
            .map(|package| build.input(package).into_string());
        build
            .command("sh")
            .args(["-euc", unpack, "sh", build.out.as_str()])
            .args(packages)
            .run()?;
        Ok(strip(&build.out, &self.strip)?)
    }
}

/// Prepares a program from unpacked packages. It runs with the tree's own loader and libraries, so the host's cannot
/// affect its output.
pub(super) fn program<'a>(build: &'a Build<'_>, tree: &Derivation, path: &str) -> Sandboxed<'a> {
    let tree = build.input(tree);
    let libraries = tree.join("usr/lib/x86_64-linux-gnu");
    build
        .command(libraries.join("ld-linux-x86-64.so.2"))
        .args(["--inhibit-cache", "--library-path", libraries.as_str()])
        .arg(tree.join(path))
}

/// Removes the paths below `root` that match `patterns`. Any component may end with `*`.
pub(super) fn strip(root: &Utf8Path, patterns: &[String]) -> Result<(), FileError> {
    patterns.iter().try_for_each(|one| strip_below(root, one))
}

fn strip_below(directory: &Utf8Path, pattern: &str) -> Result<(), FileError> {
    let (first, rest) = pattern.split_once('/').unwrap_or((pattern, ""));
    let is_named = |name: &str| match first.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == first,
    };
    for entry in entries(directory)? {
        if !entry.file_name().is_some_and(is_named) {
            continue;
        }
        if rest.is_empty() {
            remove(&entry)?;
        // A symlink may point to the host's files.
        } else if !entry.is_symlink() && entry.is_dir() {
            strip_below(&entry, rest)?;
        }
    }
    Ok(())
}

/// Lists a directory. A missing directory is empty.
pub(super) fn entries(directory: &Utf8Path) -> Result<Vec<Utf8PathBuf>, FileError> {
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let read = || {
        directory
            .read_dir_utf8()?
            .map(|entry| Ok(entry?.into_path()))
            .collect()
    };
    let entries: std::io::Result<Vec<Utf8PathBuf>> = read();
    entries.map_err(at(directory))
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn stripping_removes_what_is_named_and_nothing_else() {
        let root = &*TempDir::new();
        for file in [
            "etc/apt/sources.list",
            "etc/ssh/ssh_host_rsa_key",
            "etc/ssh/sshd_config",
            "usr/doc/a/changelog.gz",
            "usr/doc/a/copyright",
            "usr/doc/file",
            "usr/else/changelog",
            "var/log/a/b",
            "var/log/c",
        ] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), "").unwrap();
        }
        std::os::unix::fs::symlink(root.join("usr/else"), root.join("usr/doc/link")).unwrap();
        let patterns = [
            "etc/apt",
            "etc/ssh/ssh_host_*",
            "usr/doc/*/changelog*",
            "var/log/*",
            "no/such/*",
            "none",
        ]
        .map(str::to_owned);
        strip(root, &patterns).unwrap();
        let left = |path: &str| {
            entries(&root.join(path))
                .unwrap()
                .iter()
                .map(|e| e.file_name().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(left("etc"), ["ssh"]);
        assert_eq!(left("etc/ssh"), ["sshd_config"]);
        assert_eq!(left("usr/doc/a"), ["copyright"]);
        assert_eq!(left("usr/else"), ["changelog"]);
        assert_eq!(left("var"), ["log"]);
        assert_eq!(left("var/log"), Vec::<String>::new());
    }
}
