//! Static Go binaries that contain C code, such as runc. They are built with a pinned C compiler.

use std::fs;
use std::sync::Arc;

use super::debian::Unpacked;
use super::embedded;
use super::golang::GoBinary;
use super::lock::{Lock, Purpose};
use super::node_image::ImageError;
use super::parts::packages;
use crate::sandbox::has_namespaces;
use crate::{Build, BuildError, Builder, Derivation, Encoding, Lane, at};

const SCRIPT: &str = "cgo/build";

/// Derives the tree of the C compiler and its libraries. A lock file without them gets the built-in versions.
pub(super) fn compiler(lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
    let mut pinned = packages(lock, Purpose::Compiler)?;
    if pinned.is_empty() {
        pinned = packages(&Lock::built_in()?, Purpose::Compiler)?;
    }
    let tree = Unpacked {
        packages: pinned,
        strip: vec!["usr/share/doc".into(), "usr/share/locale".into()],
    };
    Ok(Derivation::build("c-compiler", tree)?)
}

/// A Go binary that is linked statically with C code.
#[derive(Debug)]
pub(super) struct CgoBinary {
    pub binary: GoBinary,
    /// The output of [`compiler`].
    pub compiler: Arc<Derivation>,
}

impl Builder for CgoBinary {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("cgo-binary/1")
            .text(embedded::file(SCRIPT).unwrap_or_default());
        self.binary.encode(encoding);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        let mut inputs = self.binary.inputs();
        inputs.push(Arc::clone(&self.compiler));
        inputs
    }

    fn lane(&self) -> Lane {
        Lane::Compile
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        if !has_namespaces() {
            return Err(BuildError::NoNamespace);
        }
        let script = build.scratch.join("build");
        fs::write(&script, embedded::file(SCRIPT).unwrap_or_default()).map_err(at(&script))?;
        let inputs = [&self.compiler, &self.binary.toolchain, &self.binary.modules];
        let linker = " -linkmode external -extldflags -static-pie";
        build
            .command("sh")
            .arg(script)
            .args(inputs.map(|input| build.input(input)))
            .args([build.cache.join("go-build"), build.out.clone()])
            .arg("-buildmode=pie")
            .args(self.binary.flags(linker))
            .arg(&self.binary.package)
            .run()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_file_without_a_compiler_gets_the_built_in_one() {
        let built_in = Lock::built_in().unwrap();
        let mut released = built_in.clone();
        for package in &mut released.packages {
            package.purposes.remove(&Purpose::Compiler);
        }
        let tree = compiler(&released).unwrap();
        assert_eq!(tree.path(), compiler(&built_in).unwrap().path());
        let closure = Derivation::closure([&tree]);
        assert!(closure.iter().any(|part| part.name().starts_with("gcc_")));
    }
}
