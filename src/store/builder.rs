//! The [`Builder`] trait, and the environment of one build.

use std::fmt;
use std::process::Command;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::program;

use super::error::BuildError;
use super::{Derivation, Encoding, Lane, Sandboxed, StoreError};

/// How to build an output. Pure data: equal encodings build equal outputs.
pub trait Builder: fmt::Debug + Send + Sync {
    /// Appends the builder's kind, version and arguments. Raise the version whenever `build` changes, or old outputs
    /// will be reused.
    fn encode(&self, encoding: &mut Encoding);

    /// The derivations whose outputs it reads.
    fn inputs(&self) -> Vec<Arc<Derivation>> {
        Vec::new()
    }

    /// The host programs that it runs.
    fn tools(&self) -> &'static [Tool] {
        &[]
    }

    /// The resource that limits it.
    fn lane(&self) -> Lane {
        Lane::Other
    }

    /// Creates `build.out`: a file or a directory.
    fn build(&self, build: &Build<'_>) -> Result<(), BuildError>;
}

/// The paths that one build reads and writes.
#[derive(Debug)]
pub struct Build<'a> {
    pub(super) root: &'a Utf8Path,
    pub(super) name: &'a str,
    /// The output path. It does not exist yet.
    pub out: Utf8PathBuf,
    /// An empty directory on the same file system, removed afterwards.
    pub scratch: Utf8PathBuf,
    /// A cache that persists between builds. It must never affect the output.
    pub cache: Utf8PathBuf,
    /// The log of the builder's programs.
    pub log: Utf8PathBuf,
}

impl Build<'_> {
    /// Returns the path of an input's output.
    pub fn input(&self, derivation: &Derivation) -> Utf8PathBuf {
        self.root.join(derivation.path().as_str())
    }

    /// Returns the derivation's name.
    pub fn name(&self) -> &str {
        self.name
    }

    /// Prepares a sandboxed command: private namespaces, no network and a clean environment.
    pub fn command(&self, program: impl Into<String>) -> Sandboxed<'_> {
        Sandboxed::new(&self.log, &self.scratch, program.into())
    }
}

/// A host program that a builder needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tool {
    /// Its name.
    pub program: &'static str,
    /// The minimum Go version, as `PROGRAM version` prints it. `None` accepts any version.
    pub oldest_go: Option<(u32, u32)>,
    /// The command that installs it.
    pub remedy: &'static str,
}

impl Tool {
    /// Creates a tool without a minimum version.
    pub const fn any(program: &'static str, remedy: &'static str) -> Self {
        Self {
            program,
            oldest_go: None,
            remedy,
        }
    }

    /// Checks that the program is installed and recent enough.
    pub(super) fn check(&self) -> Result<(), StoreError> {
        let missing = |found: String| StoreError::Tool {
            program: self.program,
            found,
            remedy: self.remedy,
        };
        let Some(path) = program::find(self.program) else {
            return Err(missing("is not installed".into()));
        };
        let Some(oldest) = self.oldest_go else {
            return Ok(());
        };
        let output = Command::new(path)
            .env("GOTOOLCHAIN", "local")
            .arg("version")
            .output();
        let text = output
            .map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
            .unwrap_or_default();
        match program::go_version(&text) {
            Some(version) if version >= oldest => Ok(()),
            _ => Err(missing(format!(
                "is {text:?}, older than {}.{}",
                oldest.0, oldest.1
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_tool_error_names_the_install_command() {
        let error = Tool::any("no-such-program", "apt-get install it")
            .check()
            .unwrap_err();
        assert!(
            matches!(
                error,
                StoreError::Tool {
                    remedy: "apt-get install it",
                    ..
                }
            ),
            "{error:?}"
        );
    }
}
