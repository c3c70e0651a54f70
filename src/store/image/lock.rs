//! `regent.lock`: every fetched input with its version and hash.

use std::collections::BTreeSet;

use camino::{Utf8Path, Utf8PathBuf};
use serde::{Deserialize, Serialize};

use super::lock_document::LockDocument;
use super::node_image::ImageError;
use super::recipe::DebianRecipe;
use super::{embedded, pins};
use crate::{FileError, Sha256, at};

/// `regent.lock`: the pinned downloads. It names no mirror, so any mirror works. The `go.sum` files below `images/go`
/// lock the Go modules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Lock {
    /// The format version of this part of the file, currently 2.
    pub version: u32,
    /// The Go toolchain.
    pub go: LockedGo,
    /// The Debian release.
    pub suite: String,
    /// Every package, in the order of their names.
    pub packages: Vec<LockedPackage>,
}

/// The Go toolchain, as the module `golang.org/toolchain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LockedGo {
    /// Its version, such as `1.26.8`.
    pub version: String,
    /// The module's hash, as in a `go.sum` file.
    pub sum: String,
}

/// The purpose of a Debian package.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Purpose {
    /// A node's root file system.
    Node,
    /// The image of kube-proxy.
    KubeProxy,
    /// A virtual machine's kernel and initrd.
    Boot,
    /// Tools that build a virtual machine's files and disk. No node runs them, but their versions affect the output.
    Tools,
    /// The C compiler and libraries that runc is built with.
    Compiler,
}

/// A Debian package.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LockedPackage {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// `amd64` or `all`.
    pub architecture: String,
    /// Its purposes.
    #[serde(rename = "for")]
    pub purposes: BTreeSet<Purpose>,
    /// Its file's path on a mirror.
    pub file: String,
    /// The file's length in bytes.
    pub size: u64,
    /// The file's hash.
    pub sha256: Sha256,
}

/// An error in reading or writing a lock file.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not a valid lock file.
    #[error("{path}: not a valid lock file for this version of regent")]
    Parse {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
}

/// A mismatch between the lock file and the recipes or mirrors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "problem", rename_all = "camelCase")]
pub enum Problem {
    /// The recipes are for another Debian release.
    #[error("the recipes are for {wanted}, but the lock file is for {locked}")]
    Suite {
        /// The recipes' release.
        wanted: String,
        /// The lock file's release.
        locked: String,
    },
    /// The recipes need a package that is not locked.
    #[error("{package} is not in the lock file")]
    Missing {
        /// Its name.
        package: String,
    },
    /// A locked package is no longer on any mirror.
    #[error("{file} is no longer on any mirror")]
    Gone {
        /// Its file's path on a mirror.
        file: String,
    },
}

/// The prefix of the kernel package's name. The release follows it.
const KERNEL: &str = "linux-image-";

/// The lock file's name, in the current directory.
pub(super) const NAME: &str = "regent.lock";

/// The name of the compiled-in lock file in errors.
pub(super) const BUILT_IN: &str = "the built-in regent.lock";

impl Lock {
    /// Returns the lock file in force, and where it is: `regent.lock` in the current directory if there is one,
    /// else the one that was compiled in. A store may replace the latter with versions of its own: see
    /// [`realise`](super::realise).
    ///
    /// # Errors
    /// When the file cannot be read or understood.
    pub fn current() -> Result<(Self, Option<Utf8PathBuf>), LockError> {
        let path = Utf8Path::new(NAME);
        match LockDocument::read(path)?.packages {
            Some(lock) => Ok((lock, Some(path.to_owned()))),
            None => Ok((Self::built_in()?, None)),
        }
    }

    /// Returns the lock file that was compiled in.
    pub(crate) fn built_in() -> Result<Self, LockError> {
        Self::parse(embedded::LOCK, Utf8Path::new(BUILT_IN))
    }

    /// Identifies the current lock file by its path (`None` if built in) and the hash of its text.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn identity() -> Result<(Option<Utf8PathBuf>, Sha256), LockError> {
        let path = Utf8Path::new(NAME);
        match regent_model::file::read_document(path) {
            Ok(text) => {
                let whole = camino::absolute_utf8(path).map_err(at(path))?;
                Ok((Some(whole), Sha256::of(&text)))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok((None, Sha256::of(embedded::LOCK.as_bytes())))
            }
            Err(error) => Err(at(path)(error).into()),
        }
    }

    /// Parses a lock file; `path` is for the error. A file that has only pins gives the built-in packages.
    ///
    /// # Errors
    /// When it is not a lock file, or of a later format.
    pub fn parse(text: &str, path: &Utf8Path) -> Result<Self, LockError> {
        let packages = LockDocument::parse(text, path)?.packages;
        packages.map_or_else(Self::built_in, Ok)
    }

    /// Writes it to `regent.lock` in the current directory.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save(&self) -> Result<Utf8PathBuf, LockError> {
        self.save_to(Utf8Path::new(NAME))?;
        Ok(NAME.into())
    }

    /// Writes the lock file to `path` atomically, and keeps the pins that it has.
    pub(super) fn save_to(&self, path: &Utf8Path) -> Result<(), LockError> {
        pins::edit(path, |document| document.packages = Some(self.clone()))?;
        Ok(())
    }

    /// Returns the mismatches with the recipe, without network access.
    pub(super) fn problems(&self, recipe: &DebianRecipe) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.suite != recipe.suite {
            problems.push(Problem::Suite {
                wanted: recipe.suite.clone(),
                locked: self.suite.clone(),
            });
        }
        let wanted = [
            (Purpose::Node, &recipe.node),
            (Purpose::KubeProxy, &recipe.kube_proxy),
            (Purpose::Boot, &recipe.boot),
            (Purpose::Tools, &recipe.tools),
        ];
        for (purpose, names) in wanted {
            let locked: BTreeSet<&str> = self.of(purpose).map(|package| &*package.name).collect();
            let missing = names.iter().filter(|name| !locked.contains(name.as_str()));
            problems.extend(missing.cloned().map(|package| Problem::Missing { package }));
        }
        if self.kernel_release(recipe).is_none() {
            problems.push(Problem::Missing {
                package: recipe.kernel.clone(),
            });
        }
        problems
    }

    /// Fails with the first mismatch with the recipe.
    pub(super) fn require(&self, recipe: &DebianRecipe) -> Result<(), ImageError> {
        let first = self.problems(recipe).into_iter().next();
        first.map_or(Ok(()), |problem| Err(ImageError::Lock { problem }))
    }

    /// The packages for a purpose, in the order of their names.
    pub(super) fn of(&self, purpose: Purpose) -> impl Iterator<Item = &LockedPackage> {
        self.packages
            .iter()
            .filter(move |package| package.purposes.contains(&purpose))
    }

    /// Returns the locked kernel's release, such as `6.12.94+deb13-cloud-amd64`. The recipe names a metapackage, and
    /// the lock file has the actual kernel package.
    pub(super) fn kernel_release(&self, recipe: &DebianRecipe) -> Option<&str> {
        let flavour = recipe.kernel.strip_prefix(KERNEL)?;
        self.of(Purpose::Boot)
            .filter_map(|package| package.name.strip_prefix(KERNEL))
            .find(|release| release.ends_with(flavour))
    }
}

#[cfg(test)]
mod tests {
    use super::super::lock_document::PACKAGES_ONLY;
    use super::*;

    fn to_text(lock: Lock) -> String {
        let document = LockDocument {
            packages: Some(lock),
            ..LockDocument::default()
        };
        document.to_text().unwrap()
    }

    fn package(name: &str) -> LockedPackage {
        LockedPackage {
            name: name.into(),
            version: "1:2.0-1".into(),
            architecture: "amd64".into(),
            purposes: [Purpose::Node].into(),
            file: format!("pool/main/x/{name}_2.0-1_amd64.deb"),
            size: 5,
            sha256: Sha256::of(name.as_bytes()),
        }
    }

    fn lock() -> Lock {
        let go = LockedGo {
            version: "1.26.8".into(),
            sum: "h1:x=".into(),
        };
        Lock {
            version: PACKAGES_ONLY,
            go,
            suite: "trixie".into(),
            packages: vec![package("a"), package("b")],
        }
    }

    #[test]
    fn a_lock_file_reads_back_and_has_one_package_a_line() {
        let text = to_text(lock());
        assert_eq!(Lock::parse(&text, Utf8Path::new("x")).unwrap(), lock());
        assert_eq!(
            text.lines().filter(|line| line.contains("sha256")).count(),
            2
        );
    }

    #[test]
    fn invalid_lock_files_are_refused() {
        let good = to_text(lock());
        for bad in [
            "",
            "{}",
            "{\"version\": 2}",
            &good.replace("\"suite\": \"trixie\",", ""),
            &good.replace("\"version\": 2", "\"version\": 1"),
            &good.replace("size", "length"),
            &good.replace("\"node\"", "\"nobody\""),
        ] {
            assert!(
                matches!(
                    Lock::parse(bad, Utf8Path::new("x")),
                    Err(LockError::Parse { .. })
                ),
                "{bad}"
            );
        }
    }

    #[test]
    fn packages_must_be_locked_for_the_right_purpose() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let recipe = DebianRecipe {
            suite: "trixie".into(),
            component: "main".into(),
            architecture: "amd64".into(),
            node: names(&["a"]),
            kube_proxy: names(&["b"]),
            kernel: "linux-image-cloud-amd64".into(),
            boot: names(&[]),
            tools: names(&["b"]),
            compiler: names(&[]),
            strip: names(&[]),
        };
        let mut lock = lock();
        let missing = |lock: &Lock| {
            let problems = lock.problems(&recipe);
            problems.iter().map(Problem::to_string).collect::<Vec<_>>()
        };
        let lacks = |package: &str| format!("{package} is not in the lock file");
        // There is a package `b`, but for nodes only.
        let kernel = lacks("linux-image-cloud-amd64");
        assert_eq!(missing(&lock), [lacks("b"), lacks("b"), kernel.clone()]);
        lock.packages[1].purposes = [Purpose::KubeProxy, Purpose::Tools].into();
        assert_eq!(missing(&lock), [kernel.as_str()]);
        lock.packages
            .push(package("linux-image-6.12.1+deb13-cloud-amd64"));
        assert_eq!(missing(&lock), [kernel.as_str()]);
        lock.packages[2].purposes = [Purpose::Boot].into();
        assert_eq!(missing(&lock), [""; 0]);
        assert_eq!(
            lock.kernel_release(&recipe),
            Some("6.12.1+deb13-cloud-amd64")
        );
    }

    #[test]
    fn the_committed_lock_fits_the_recipes_and_names_no_host() {
        let lock = Lock::parse(embedded::LOCK, Utf8Path::new("regent.lock")).unwrap();
        assert_eq!(lock.problems(&super::super::recipe::debian().unwrap()), []);
        assert!(!embedded::LOCK.contains("://"));
        let document = LockDocument::parse(embedded::LOCK, NAME.into()).unwrap();
        assert_eq!(document.to_text().unwrap(), embedded::LOCK);
    }
}
