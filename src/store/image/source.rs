//! Chooses the source of a cluster's binaries and images, and pins what comes from upstream.

mod resolved;
mod servers;

use camino::{Utf8Path, Utf8PathBuf};

use self::resolved::node_parts;
pub(super) use self::resolved::pinned_patch;
pub use self::resolved::{Resolved, pinned_paths};
use regent_model::config::{
    Architecture, Driver, KubernetesVersion, Source, SourceSettings, Versions,
};
use regent_model::event::{Events, chain};
use regent_model::plan::Plan;

use super::build_pins;
use super::components::Components;
use super::lock::LockError;
use super::node_image::{ImageError, NodeImage};
use super::parts::parts;
use super::pins::Pins;
use super::selection::Selector;
use super::server::Needs;
use super::upstream::{PROVENANCE, Release, Upstream, UpstreamPins};
use crate::{DownloadError, Store, StorePath};

/// The variable that overrides the key `source`.
const SOURCE_VARIABLE: &str = "REGENT_SOURCE";

/// Returns the source that the user asks for: that of `REGENT_SOURCE`, or else the file's.
pub fn chosen_source(settings: &SourceSettings) -> Result<Source, DownloadError> {
    let variable = std::env::var_os(SOURCE_VARIABLE).unwrap_or_default();
    overridden(settings.source, &variable.to_string_lossy())
}

fn overridden(file: Source, variable: &str) -> Result<Source, DownloadError> {
    match variable.trim().to_ascii_lowercase().as_str() {
        "" => Ok(file),
        word => word.parse().map_err(|_| DownloadError::Setting {
            name: SOURCE_VARIABLE.to_owned(),
            reason: format!("`{word}` is not upstream, build or auto"),
        }),
    }
}

/// Returns the source of the node image that has these parts: [`Source::Upstream`] or [`Source::Build`].
pub fn source_of(parts: &[(String, Utf8PathBuf)]) -> Source {
    provenance(parts).map_or(Source::Build, |_| Source::Upstream)
}

fn provenance(parts: &[(String, Utf8PathBuf)]) -> Option<&Utf8Path> {
    let found = parts.iter().find(|(name, _)| name.starts_with(PROVENANCE));
    found.map(|(_, path)| path.as_path())
}

/// The inputs that decide where a cluster's binaries and images come from.
#[derive(Debug, Clone)]
pub struct Request {
    store: Utf8PathBuf,
    /// The directory of the lock file.
    directory: Utf8PathBuf,
    version: KubernetesVersion,
    driver: Driver,
    wanted: Source,
    needs: Needs,
    /// The image of the running cluster.
    running: Option<NodeImage>,
    /// Whether upstream must not be asked for new pins.
    locked: bool,
    upstream: Upstream,
    events: Events,
}

impl Request {
    /// Reads the settings from the plan and the environment. `running` is the image of the cluster, if it exists.
    pub fn new(
        store: &Utf8Path,
        plan: &Plan,
        running: Option<NodeImage>,
        events: &Events,
    ) -> Result<Self, ImageError> {
        Ok(Self {
            store: store.to_owned(),
            directory: Utf8PathBuf::new(),
            version: plan.kubernetes,
            driver: plan.driver,
            wanted: chosen_source(&plan.sources)?,
            needs: Needs::of(plan, None),
            running,
            locked: Selector::new(store).is_locked(),
            upstream: Upstream::new(&plan.sources, &plan.registries, events)?,
            events: events.clone(),
        })
    }

    /// Changes the request to another release of Kubernetes.
    pub fn for_version(self, version: KubernetesVersion) -> Self {
        Self { version, ..self }
    }

    /// Chooses the source, and pins what it lacks. Uses the network only for missing pins.
    pub fn resolve(self) -> Result<Resolved, ImageError> {
        let version = self.version;
        let mut known = self.running_pins();
        let (source, why) = match (self.wanted, &self.running) {
            (Source::Auto, Some(image)) => (source_of(&image.parts), None),
            (Source::Auto, None) if self.needs.requires_upstream() => {
                (Source::Upstream, Some("only upstream has runc for arm64"))
            }
            (Source::Auto, None) => self.source_already_present(&mut known)?,
            (source, _) => (source, None),
        };
        let mut why = why.map(str::to_owned);
        let release = match source {
            Source::Build => None,
            Source::Upstream => Some(self.pin_node(&self.upstream, &known)?),
            Source::Auto => match self.pin_node(&self.upstream.quick(), &known) {
                Ok(release) => {
                    why = Some("its servers answer (`source: build` compiles it)".to_owned());
                    Some(release)
                }
                Err(error) if error.is_unreachable() => {
                    why = Some(format!("upstream is unreachable ({})", chain(&error)));
                    None
                }
                Err(error) => return Err(error),
            },
        };
        if let Some(why) = why {
            let how = match release {
                Some(_) => "comes from upstream",
                None => "is built from source",
            };
            self.events
                .note(format!("Kubernetes {version} {how}: {why}"));
        }
        if release.is_none() && self.needs.requires_upstream() {
            return Err(ImageError::no_runc(Architecture::Arm64));
        }
        if release.is_none() && self.needs.has_release() {
            build_pins::ensure(&self.store, version, &self.events)?;
        }
        self.pin_foreign_packages(release.is_none())?;
        Ok(Resolved {
            request: self,
            release,
        })
    }

    /// Returns the source that the lock file or the store already has, and the reason; else [`Source::Auto`]. Adds the
    /// store's pins to `known`.
    fn source_already_present(
        &self,
        known: &mut UpstreamPins,
    ) -> Result<(Source, Option<&'static str>), ImageError> {
        const PINNED: Option<&str> = Some("regent.lock pins it");
        const STORED: Option<&str> = Some("the store has it");
        let version = self.version;
        let pins = Pins::of(&self.directory)?;
        if pins.upstream.versions().any(|pinned| pinned == version) {
            return Ok((Source::Upstream, PINNED));
        }
        let kubelet = self.built_kubelet()?;
        let is_built_in = Versions::known().built.contains_key(&version);
        let is_pinned = |path: &StorePath| !is_built_in || pins.outputs.contains_key(path);
        if kubelet.as_ref().is_some_and(is_pinned) {
            return Ok((Source::Build, PINNED));
        }
        let store = Store::open(&self.store)?;
        let name = format!("{PROVENANCE}{version}.json");
        let mut paths = store.list()?.into_iter().map(|stored| stored.path);
        let stored = paths.find(|path| path.name() == name && store.is_valid(path));
        let stored = stored.filter(|_| !self.locked);
        if let Some(pins) = stored.and_then(|path| UpstreamPins::read(&store.output(&path))) {
            known.complete(&pins);
            return Ok((Source::Upstream, STORED));
        }
        if kubelet.is_some_and(|path| store.is_valid(&path)) {
            return Ok((Source::Build, STORED));
        }
        Ok(match self.locked {
            true => (Source::Build, Some("`--locked` allows no new pins")),
            false => (Source::Auto, None),
        })
    }

    /// The path of the kubelet that a build gives, if its Go modules are built in or pinned. It stands for the whole
    /// build, and does not change with Debian's packages.
    fn built_kubelet(&self) -> Result<Option<StorePath>, ImageError> {
        if !build_pins::is_pinned(self.version)? {
            return Ok(None);
        }
        let lock = Selector::new(&self.store).select()?.lock;
        let mut built = parts(&lock, self.version, self.driver)?.names().into_iter();
        let kubelet = built.find(|(name, _)| name.starts_with("kubelet-"));
        Ok(kubelet.map(|(_, path)| path))
    }

    /// The pins that the running cluster's image was made from. They stand in for a lost lock file.
    fn running_pins(&self) -> UpstreamPins {
        let path = self.running.as_ref().and_then(|it| provenance(&it.parts));
        path.and_then(UpstreamPins::read).unwrap_or_default()
    }

    /// Returns upstream's release at the lock file's pins, and at those of `known` where the lock file has none.
    fn release(&self, known: &UpstreamPins) -> Result<Release, ImageError> {
        let mut pins = Pins::of(&self.directory)?.upstream;
        pins.complete(known);
        Ok(Release::new(self.upstream.clone(), pins))
    }

    /// Upstream, unless it must not be asked for new pins.
    fn pin_source(&self) -> Option<&Upstream> {
        (!self.locked).then_some(&self.upstream)
    }

    /// Asks `first` for kubeadm. Once that has answered, the other servers are worth waiting for.
    fn pin_node(&self, first: &Upstream, known: &UpstreamPins) -> Result<Release, ImageError> {
        let (mut release, version) = (self.release(known)?, self.version);
        let mut from = (!self.locked).then_some(first);
        // A cluster that is too old for regent can still be backed up.
        if version.is_supported() || self.needs.has_release() {
            let kubeadm = release.pin_kubeadm(from, version)?;
            from = self.pin_source();
            if let Err(ImageError::Version { .. }) = Components::of(version) {
                let kubeadm = Store::open(&self.store)?.realise(&kubeadm, &self.events)?;
                Components::learn_from_kubeadm(version, &kubeadm)?;
            }
        }
        if self.needs.root {
            release.pin_node(from, version)?;
        }
        release.pin_host_parts(from, version, &self.needs.parts)?;
        self.record(&release)?;
        Ok(release)
    }

    /// Writes new pins to the lock file. A read-only directory does not stop the command.
    fn record(&self, release: &Release) -> Result<(), ImageError> {
        let add = |pins: &mut Pins| pins.upstream.complete(&release.pins);
        let (events, name) = (&self.events, "upstream's hashes and digests");
        match Pins::update_in(&self.directory, add) {
            Ok(Some(path)) => events.note(format!("pinned {name} in {path}")),
            Ok(None) => {}
            Err(LockError::File(error)) if is_read_only(&error.source) => {
                events.warn(format!("cannot pin {name}: {error}"));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Returns the names and paths of the image that the running cluster's source would give now, or `None` if that
    /// needs new pins. Changes nothing.
    pub fn running_names(&self) -> Result<Option<Vec<(String, Utf8PathBuf)>>, ImageError> {
        let source = self.running.as_ref().map(|image| source_of(&image.parts));
        let release = match source {
            Some(Source::Upstream) => Some(self.release(&self.running_pins())?),
            _ => None,
        };
        let lock = Selector::new(&self.store).select()?.lock;
        let names = match node_parts(&lock, self.version, self.driver, release.as_ref()) {
            Err(ImageError::Version { .. } | ImageError::Unpinned { .. }) => return Ok(None),
            parts => parts?.names().into_iter(),
        };
        let located = names.map(|(name, path)| (name, self.store.join(path.as_str())));
        Ok(Some(located.collect()))
    }

    /// Returns the source that the user asks for, if the running cluster has the other one.
    pub fn pending_source(&self) -> Option<Source> {
        let running = source_of(&self.running.as_ref()?.parts);
        Some(self.wanted).filter(|wanted| ![running, Source::Auto].contains(wanted))
    }

    /// Takes the source of an existing node image, for the images that go with it.
    pub fn following(self, image: &NodeImage) -> Result<Resolved, ImageError> {
        let release = match (source_of(&image.parts), self.wanted) {
            (Source::Upstream, Source::Upstream | Source::Auto) => {
                Some(self.release(&UpstreamPins::default())?)
            }
            _ => None,
        };
        Ok(Resolved {
            request: self,
            release,
        })
    }
}

fn is_read_only(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem)
}

#[cfg(test)]
mod tests;
