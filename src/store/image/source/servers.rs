//! Realises host parts, and adds them to an image that exists.

use std::sync::Arc;

use regent_model::config::{Architecture, Source};

use super::{Request, Resolved};
use crate::image::resolve::resolve_foreign;
use crate::image::server::{HostPart, Needs, ServerSources, wanted_packages};
use crate::image::{ImageError, Lock, NodeImage, Pins, Selector};
use crate::{Derivation, Store};

impl Request {
    /// Changes what the request realises.
    pub fn with_needs(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    /// Returns `image` with the needed parts that it lacks, from its own source. Without an image, realises them all.
    pub fn complete(self, image: Option<NodeImage>) -> Result<NodeImage, ImageError> {
        // Nothing on a host node refers to the store, so its parts follow the wanted source at once.
        let is_wanted = |image: &NodeImage| {
            [Source::Auto, image.source()].contains(&self.wanted)
                && image.version() == Some(self.version)
        };
        let is_usable = |it: &NodeImage| it.has_root() || (it.is_in_store() && is_wanted(it));
        let Some(image) = image.filter(is_usable) else {
            return self.resolve()?.realise();
        };
        let needs = self.needs.clone().without(&image);
        if needs.is_empty() {
            return Ok(image);
        }
        let request = Self {
            needs,
            wanted: Source::Auto,
            running: Some(image.clone()),
            ..self
        };
        Ok(image.completed_by(&request.resolve()?.realise()?))
    }

    /// Pins Debian's packages for each architecture but amd64 that needs some, and has none yet.
    pub(super) fn pin_foreign_packages(&self, is_build: bool) -> Result<(), ImageError> {
        for &(part, architecture) in &self.needs.parts {
            let has_packages = matches!(part, HostPart::Tools | HostPart::Balancer)
                || (is_build && part == HostPart::NodeImages);
            if architecture == Architecture::Amd64 || !has_packages || self.locked {
                continue;
            }
            let lock = Selector::new(&self.store).select()?.lock;
            let pinned = Pins::of(&self.directory)?.packages.remove(&architecture);
            let (pinned, mut wanted) = (pinned.unwrap_or_default(), wanted_packages(&lock)?);
            wanted.retain(|package| pinned.iter().all(|it| it.name != package.name));
            if wanted.is_empty() {
                continue;
            }
            let resolved = resolve_foreign(&wanted, architecture, &self.events);
            let resolved = resolved.map_err(|source| ImageError::Packages {
                architecture,
                source: Box::new(source),
            })?;
            let add = |pins: &mut Pins| {
                let pinned = pins.packages.entry(architecture).or_default();
                pinned.extend(resolved);
                pinned.sort_by(|a, b| a.name.cmp(&b.name));
                pinned.dedup_by(|a, b| a.name == b.name);
            };
            if let Some(path) = Pins::update_in(&self.directory, add)? {
                self.events.note(format!(
                    "pinned Debian's packages for {architecture} in {path}"
                ));
            }
        }
        Ok(())
    }
}

impl Resolved {
    /// Returns the marker of an image without a root, followed by the needed host parts, each with its name.
    pub(super) fn host_parts(
        &self,
        lock: &Lock,
    ) -> Result<Vec<(String, Arc<Derivation>)>, ImageError> {
        let sources = ServerSources {
            lock,
            foreign: &Pins::of(&self.request.directory)?.packages,
            release: self.release.as_ref(),
            version: self.request.version,
        };
        let marker = sources.marker()?;
        let mut parts = vec![(marker.name().to_owned(), marker)];
        for &(part, architecture) in &self.request.needs.parts {
            parts.push((part.name(architecture), sources.part(part, architecture)?));
        }
        Ok(parts)
    }

    /// Downloads and builds the host parts, and returns an image that has only them.
    pub(super) fn realise_host_parts(&self) -> Result<NodeImage, ImageError> {
        let Request { store, events, .. } = &self.request;
        let mut parts = Selector::new(store).build(events, |lock| {
            let (parts, store) = (self.host_parts(lock)?, Store::open(store)?);
            let tops: Vec<_> = parts.iter().map(|(_, part)| Arc::clone(part)).collect();
            store.realise_all(&tops, events)?;
            let located = |(name, part): (_, Arc<Derivation>)| (name, store.output(part.path()));
            Ok(Vec::from_iter(parts.into_iter().map(located)))
        })?;
        let marker = parts.first().map(|(_, path)| path.clone());
        if let Some((_, others)) = parts.split_first_mut() {
            others.sort();
        }
        let marker = marker.unwrap_or_default();
        Ok(NodeImage {
            root: marker.clone(),
            containerd: marker,
            machine: None,
            parts,
        })
    }
}
