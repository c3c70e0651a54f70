//! Takes files out of Debian packages without root, and without running anything in them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::process::{Command, Stdio};
use std::sync::Arc;

use camino::Utf8Path;
use regent_model::config::Architecture;

use super::derive::recipe;
use crate::image::debian::{DPKG, entries, strip};
use crate::image::{ImageError, Lock, LockedPackage, Purpose};
use crate::layout::{create_directory, write_file};
use crate::{Build, BuildError, Builder, Derivation, Encoding, Tool, at};

/// The pinned packages of each architecture but amd64.
pub(in crate::image) type ForeignPackages = BTreeMap<Architecture, Vec<LockedPackage>>;

/// The lock file's packages that another architecture needs too: those of the tools, and of kube-proxy's image.
pub(in crate::image) fn wanted_packages(lock: &Lock) -> Result<Vec<&LockedPackage>, ImageError> {
    let names = recipe()?.packages;
    let is_wanted = |package: &&LockedPackage| {
        names.contains(&package.name) || package.purposes.contains(&Purpose::KubeProxy)
    };
    Ok(lock.packages.iter().filter(is_wanted).collect())
}

/// The files of packages, side by side. All belong to the user who builds.
#[derive(Debug)]
pub(super) struct Extracted {
    pub(super) packages: Vec<Arc<Derivation>>,
    /// Patterns of paths to remove afterwards.
    pub(super) strip: Vec<String>,
}

impl Builder for Extracted {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("extracted/1").texts(&self.strip);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.packages.clone()
    }

    fn tools(&self) -> &'static [Tool] {
        const { &[DPKG] }
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        create_directory(&build.out)?;
        for package in &self.packages {
            let package = build.input(package);
            extract(&package, &build.out).map_err(at(&package))?;
        }
        Ok(strip(&build.out, &self.strip)?)
    }
}

/// Extracts one package into a directory.
pub(in crate::image) fn extract(package: &Utf8Path, into: &Utf8Path) -> io::Result<()> {
    let mut dpkg = Command::new(DPKG.program);
    dpkg.arg("--fsys-tarfile").arg(package);
    let output = dpkg.stdin(Stdio::null()).output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(stderr.trim().to_owned()));
    }
    let mut archive = tar::Archive::new(output.stdout.as_slice());
    archive.set_preserve_permissions(true);
    archive.unpack(into)
}

/// A tree with only a CA bundle, joined from the extracted package `ca-certificates`.
#[derive(Debug)]
pub(super) struct JoinedCertificates(pub(super) Arc<Derivation>);

impl Builder for JoinedCertificates {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("joined-certificates/1");
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.0)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let directory = "usr/share/ca-certificates/mozilla";
        let mut certificates = entries(&build.input(&self.0).join(directory))?;
        certificates.sort();
        let mut bundle = String::new();
        for path in certificates {
            bundle += fs::read_to_string(&path).map_err(at(&path))?.trim_end();
            bundle.push('\n');
        }
        if bundle.is_empty() {
            return Err(BuildError::Unexpected {
                what: format!("/{directory}"),
                expected: "a directory of certificates".to_owned(),
                found: "empty".to_owned(),
            });
        }
        let mut path = build.out.clone();
        for name in ["etc", "ssl", "certs", "ca-certificates.crt"] {
            create_directory(&path)?;
            path.push(name);
        }
        Ok(write_file(&path, bundle.as_bytes(), 0o644)?)
    }
}
