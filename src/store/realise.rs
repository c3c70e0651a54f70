//! Realises derivations: downloads or builds the missing paths.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::{Event, Events};

use super::builder::Build;
use super::derivation::How;
use super::download::{finish, partial};
use super::error::{BuildError, FetchError, FileError, StoreError, at};
use super::fetch::{Fetcher, Progress, Sources};
use super::layout::set_mode;
use super::sandbox::begin_log;
use super::substitute::Caches;
use super::{Derivation, Download, Registration, Store, StorePath, Tree, schedule, tree};

/// The part of a derivation's temporary directory that becomes the output.
const OUT: &str = "out";

impl Store {
    /// Realises a derivation, and returns the location of its output.
    ///
    /// An intact path is reused within a few milliseconds, without checking its inputs. A missing or damaged path is
    /// taken from a binary cache, or else built, inputs first.
    ///
    /// # Errors
    /// When a download or build fails. No partial output is left.
    pub fn realise(
        &self,
        top: &Arc<Derivation>,
        events: &Events,
    ) -> Result<Utf8PathBuf, StoreError> {
        self.realise_all(std::slice::from_ref(top), events)?;
        Ok(self.output(top.path()))
    }

    /// Realises several derivations.
    ///
    /// # Errors
    /// As for [`realise`](Self::realise).
    pub fn realise_all(&self, tops: &[Arc<Derivation>], events: &Events) -> Result<(), StoreError> {
        self.realise_from(tops, Sources::of_this_machine, events)
    }

    /// Like [`realise_all`](Self::realise_all). `sources` is called only if something has to be downloaded.
    pub(crate) fn realise_from(
        &self,
        tops: &[Arc<Derivation>],
        sources: impl FnOnce() -> Result<Sources, FetchError>,
        events: &Events,
    ) -> Result<(), StoreError> {
        let _no_collection = self.hold(false, events)?;
        self.sweep()?;
        let mut missing = self.missing(tops);
        if let Some(caches) = Caches::of(self).filter(|_| !missing.is_empty()) {
            // Deriving `tops` has already reported an unreadable lock file.
            let pins = super::image::Pins::current().unwrap_or_default();
            missing = caches.supply(self, tops, &pins.outputs, events)?;
        }
        if missing.is_empty() {
            return Ok(());
        }
        for tool in missing.iter().flat_map(|derivation| tools(derivation)) {
            tool.check()?;
        }
        let downloads = missing.iter().filter_map(|derivation| download(derivation));
        let bytes = downloads.map(|download| download.size).sum();
        // No mirror is needed unless something has to be downloaded.
        let fetcher = if bytes > 0 {
            Some(Fetcher::new(sources()?)?)
        } else {
            None
        };
        let progress = Progress::new("Debian packages", bytes, events);
        schedule::run(missing, |derivation| {
            match (download(derivation), &fetcher) {
                (Some(download), Some(fetcher)) => {
                    self.download(derivation, download, fetcher, &progress, events)
                }
                _ => self.make(derivation, events),
            }
        })
    }

    /// Returns the missing derivations, each once and inputs first. Skips the inputs of paths that exist.
    pub(super) fn missing(&self, tops: &[Arc<Derivation>]) -> Vec<Arc<Derivation>> {
        Derivation::closure_without(tops, &|path| self.has(path))
    }

    /// Builds one derivation whose inputs are present.
    fn make(&self, derivation: &Derivation, events: &Events) -> Result<(), StoreError> {
        let path = derivation.path();
        let _lock = self.lock(path, events)?;
        if self.is_valid(path) {
            // Another process built it first.
            return Ok(());
        }
        self.remove_damaged_path(path, events)?;
        // A download reports its own progress.
        let quiet = Events::none();
        let events = match schedule::Lane::of(derivation) {
            schedule::Lane::Download => &quiet,
            _ => events,
        };
        let (temporary, cache) = (self.temporary(path)?, self.directory(".cache"));
        reported(derivation.name(), events, || {
            let out = self.build_in(derivation, temporary.path(), cache.as_std_path(), "log")?;
            self.register(derivation, &out)
        })
    }

    /// Runs the builder in the directory `temporary`, and returns where its normalised output is.
    pub(super) fn build_in(
        &self,
        derivation: &Derivation,
        temporary: &Path,
        cache: &Path,
        log: &str,
    ) -> Result<Utf8PathBuf, StoreError> {
        let temporary = utf8(temporary.to_path_buf())?;
        let build = Build {
            root: self.root(),
            name: derivation.name(),
            out: temporary.join(OUT),
            scratch: temporary.join("scratch"),
            cache: utf8(cache.to_path_buf())?,
            log: self
                .directory(".logs")
                .join(format!("{}.{log}", derivation.path())),
        };
        let How::Build(builder) = &derivation.how else {
            return Ok(self.output(derivation.path()));
        };
        let run = || {
            // Unprivileged users within a build must be able to traverse it.
            set_mode(&temporary, 0o755)?;
            fs::create_dir(&build.scratch).map_err(at(&build.scratch))?;
            begin_log(&build.log)?;
            builder.build(&build)?;
            tree::normalise(build.out.as_std_path()).map_err(at(&build.out))?;
            Ok(())
        };
        run().map_err(|source| match source {
            BuildError::Download(error) => StoreError::Download(error),
            BuildError::Oci(error) => StoreError::Oci(error),
            source => StoreError::Build {
                derivation: derivation.name().to_owned(),
                source,
            },
        })?;
        Ok(build.out)
    }

    /// Registers a finished output and moves it to its place: from then on the path exists.
    fn register(&self, derivation: &Derivation, out: &Utf8Path) -> Result<(), StoreError> {
        let path = derivation.path();
        let tree = Tree::read(out.as_std_path()).map_err(at(out))?;
        let registration = Registration {
            path: path.clone(),
            tree: tree.hash(),
            fingerprint: tree::fingerprint(out.as_std_path()).map_err(at(out))?,
            entries: tree.entries(),
            bytes: tree.bytes(),
            inputs: derivation
                .inputs()
                .iter()
                .map(|input| input.path().clone())
                .collect(),
        };
        persist(out)?;
        self.publish(&registration, out)
    }

    /// Moves an output that is on the disk to its place.
    pub(super) fn publish(
        &self,
        registration: &Registration,
        out: &Utf8Path,
    ) -> Result<(), StoreError> {
        let path = &registration.path;
        registration.save(&self.registry_file(path))?;
        let output = self.output(path);
        fs::rename(out, &output).map_err(at(&output))?;
        File::open(self.root())
            .and_then(|root| root.sync_all())
            .map_err(at(self.root()))?;
        Ok(())
    }

    /// Removes a damaged path before it is rebuilt, and emits a warning.
    fn remove_damaged_path(&self, path: &StorePath, events: &Events) -> Result<(), StoreError> {
        if fs::symlink_metadata(self.output(path)).is_ok() {
            events.warn(format!(
                "{} in the store is damaged; rebuilding it",
                path.name()
            ));
        }
        self.discard(path)
    }

    fn download(
        &self,
        derivation: &Derivation,
        download: &Download,
        fetcher: &Fetcher,
        progress: &Progress<'_>,
        events: &Events,
    ) -> Result<(), StoreError> {
        let path = derivation.path();
        let _lock = self.lock(path, events)?;
        if self.is_valid(path) {
            progress.add(download.size);
            return Ok(());
        }
        self.remove_damaged_path(path, events)?;
        let temporary = self.temporary(path)?;
        let out = utf8(temporary.path().join(OUT))?;
        let part = partial(&self.directory(".cache"), path.as_str())?;
        fetcher.fetch(download, &part, progress)?;
        finish(&part, &out)?;
        tree::normalise(out.as_std_path()).map_err(at(&out))?;
        self.register(derivation, &out)
    }
}

/// Runs a build between the events for its start and its success.
pub(super) fn reported<T>(
    name: &str,
    events: &Events,
    build: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let (begun, derivation) = (Instant::now(), name.to_owned());
    events.emit(Event::BuildStarted { derivation });
    let built = build()?;
    events.emit(Event::BuildFinished {
        derivation: name.to_owned(),
        elapsed: begun.elapsed(),
    });
    Ok(built)
}

fn download(derivation: &Derivation) -> Option<&Download> {
    match &derivation.how {
        How::Fetch(download) => Some(download),
        How::Build(_) => None,
    }
}

fn tools(derivation: &Derivation) -> &'static [super::Tool] {
    match &derivation.how {
        How::Build(builder) => builder.tools(),
        How::Fetch(_) => &[],
    }
}

/// A path below the store's root, which is UTF-8.
pub(super) fn utf8(path: PathBuf) -> Result<Utf8PathBuf, FileError> {
    Utf8PathBuf::try_from(path).map_err(|error| {
        let path = error.as_path().to_path_buf();
        at(path)(error.into_io_error())
    })
}

/// Syncs a file or tree to disk.
pub(super) fn persist(out: &Utf8Path) -> Result<(), FileError> {
    let sync = || {
        let file = File::open(out)?;
        // One call for a tree of thousands of files, instead of one for each.
        if file.metadata()?.is_dir() {
            Ok(rustix::fs::syncfs(&file)?)
        } else {
            file.sync_all()
        }
    };
    sync().map_err(at(out))
}
