//! The set-up that the store's tests share.

use std::sync::{Arc, Mutex};
use std::{fs, io};

use camino::Utf8Path;
use regent_model::config::{Driver, KubernetesVersion};
use regent_model::event::{Event, Events};

use crate::image::{Lock, Parts, parts};
use crate::layout::write_file;
use crate::{Build, BuildError, Builder, Derivation, Encoding, Lane, at};

/// The built-in lock file.
pub(crate) fn lock() -> Lock {
    Lock::built_in().unwrap()
}

/// The node image of the default version.
pub(crate) fn default_parts(lock: &Lock, driver: Driver) -> Parts {
    parts(lock, KubernetesVersion::default(), driver).unwrap()
}

/// Records notes, warnings and the subjects of progress, one a line.
#[derive(Default)]
pub(crate) struct Messages(Arc<Mutex<Vec<String>>>);

impl Messages {
    pub(crate) fn events(&self) -> Events {
        let lines = Arc::clone(&self.0);
        Events::new(move |event| {
            let line = match event {
                Event::Note { text } | Event::Progress { what: text, .. } => text,
                Event::Warning { text } => format!("warning: {text}"),
                _ => return,
            };
            lines.lock().unwrap().push(line);
        })
    }

    /// Returns the messages since the last call.
    pub(crate) fn take(&self) -> String {
        std::mem::take(&mut *self.0.lock().unwrap()).join("\n")
    }
}

#[derive(derive_more::Debug)]
#[debug("Fake")]
struct Fake<F> {
    lane: Lane,
    inputs: Vec<Arc<Derivation>>,
    make: F,
}

impl<F: Fn(&Utf8Path) -> io::Result<()> + Send + Sync> Builder for Fake<F> {
    fn encode(&self, _: &mut Encoding) {}

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.inputs.clone()
    }

    fn lane(&self) -> Lane {
        self.lane
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        Ok((self.make)(&build.out).map_err(at(&build.out))?)
    }
}

/// A derivation whose output `make` creates. Only the name and the inputs decide its path, so two builds of one path
/// can differ.
pub(crate) fn fake(
    name: &str,
    lane: Lane,
    inputs: &[&Arc<Derivation>],
    make: impl Fn(&Utf8Path) -> io::Result<()> + Send + Sync + 'static,
) -> Arc<Derivation> {
    let inputs = inputs.iter().copied().cloned().collect();
    Derivation::build(name, Fake { lane, inputs, make }).unwrap()
}

/// A tree given as paths with their text. The path "" creates a single file. Texts that begin with `#!` are executable.
pub(crate) fn stub(name: &str, files: &'static [(&str, &str)]) -> Arc<Derivation> {
    fake(name, Lane::Other, &[], move |out| {
        for (path, text) in files {
            let path = match *path {
                "" => out.to_owned(),
                path => out.join(path),
            };
            fs::create_dir_all(path.parent().unwrap())?;
            match text.starts_with("#!") {
                true => regent_testing::write_scripts(&[(path, text)]),
                false => write_file(&path, text.as_bytes(), 0o644).unwrap(),
            }
        }
        Ok(())
    })
}
