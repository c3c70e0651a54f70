//! Debian's programs with their own loader and libraries, so that they run on any distribution.
//!
//! ```text
//! bin/NAME        a script that starts the program
//! libexec/NAME    the program
//! loader/NAME     the dynamic loader, under the program's name
//! lib/            the libraries
//! ```

use std::fs;
use std::io;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Architecture;

use super::elf;
use crate::image::embedded;
use crate::layout::{create_directory, set_mode, write_file};
use crate::{Build, BuildError, Builder, Derivation, Encoding, FileError, at};

const SCRIPT: &str = "server/tool";

/// The options that keepalived was built with.
const KEEPALIVED_OPTIONS: &str = "keepalived.config-opts";

#[derive(Debug)]
pub(super) struct PortableTools {
    /// The extracted packages.
    pub(super) tree: Arc<Derivation>,
    pub(super) programs: Vec<String>,
    pub(super) architecture: Architecture,
}

impl Builder for PortableTools {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("portable-tools/2")
            .text(embedded::file(SCRIPT).unwrap_or_default())
            .texts(&self.programs);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.tree)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let (libraries, loader) = match self.architecture {
            Architecture::Amd64 => ("usr/lib/x86_64-linux-gnu", "ld-linux-x86-64.so.2"),
            Architecture::Arm64 => ("usr/lib/aarch64-linux-gnu", "ld-linux-aarch64.so.1"),
        };
        let (tree, out) = (build.input(&self.tree), &build.out);
        let [bin, lib, libexec, loaders] =
            ["bin", "lib", "libexec", "loader"].map(|it| out.join(it));
        for directory in [out, &bin, &lib, &libexec, &loaders] {
            create_directory(directory)?;
        }
        let mut wanted = vec![loader.to_owned()];
        for name in &self.programs {
            let program = find(&tree, &["usr/sbin", "usr/bin"], name)?;
            wanted.extend(copy(&program, &libexec.join(name))?);
            let script = embedded::file(SCRIPT).unwrap_or_default();
            write_file(&bin.join(name), script.as_bytes(), 0o755)?;
            if name == "keepalived" {
                // Debian's build exits unless this file is in /etc/keepalived or next to argv[0].
                let options = find(&tree, &["etc/keepalived"], KEEPALIVED_OPTIONS)?;
                let copy = bin.join(KEEPALIVED_OPTIONS);
                fs::copy(&options, &copy).map_err(at(&copy))?;
                set_mode(&copy, 0o644)?;
            }
        }
        while let Some(name) = wanted.pop() {
            if !lib.join(&name).exists() {
                wanted.extend(copy(&find(&tree, &[libraries], &name)?, &lib.join(name))?);
            }
        }
        for name in &self.programs {
            let link = loaders.join(name);
            fs::hard_link(lib.join(loader), &link).map_err(at(&link))?;
        }
        Ok(())
    }
}

/// Finds a file in one of the tree's directories. Follows symbolic links, but not out of the tree.
fn find(tree: &Utf8Path, directories: &[&str], name: &str) -> Result<Utf8PathBuf, BuildError> {
    let tree = tree.canonicalize_utf8().map_err(at(tree))?;
    let paths = directories.iter().map(|it| tree.join(it).join(name));
    let mut found = paths.filter_map(|path| path.canonicalize_utf8().ok());
    let found = found.find(|path| path.starts_with(&tree) && !name.contains('/'));
    found.ok_or_else(|| BuildError::Unexpected {
        what: name.to_owned(),
        expected: "in one of the packages that images/server.json lists".to_owned(),
        found: "missing".to_owned(),
    })
}

/// Copies a program or library, and returns the libraries that it needs.
fn copy(from: &Utf8Path, to: &Utf8Path) -> Result<Vec<String>, FileError> {
    let content = fs::read(from).map_err(at(from))?;
    write_file(to, &content, 0o755)?;
    elf::needed(&content).ok_or_else(|| at(from)(io::Error::other("not a 64-bit ELF file")))
}
