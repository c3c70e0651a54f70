//! A repository of an OCI registry as a binary cache.
//!
//! Paths that are needed together travel as one [bundle](super::bundle), the only layer of an artifact. The artifact
//! has a tag for each of its paths. Nothing that the registry says is trusted: a path is used only if its tree hash is
//! the one in the lock file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufReader;

use regent_model::config::BinaryCache;
use regent_model::event::Events;
use serde_json::json;

use super::bundle::{Bundle, BundleError, Extras};
use super::fetch::Progress;
use super::oci::{Client, Descriptor, Digest, MANIFEST, Manifest, OciError, Reference};
use super::{Sha256, Store, StoreError, StorePath, at};

const ARTIFACT: &str = "application/vnd.regent.bundle.v1";
const LAYER: &str = "application/vnd.regent.bundle.v1+zstd";

/// The configuration of an artifact that has none, from the OCI image specification 1.1.
const EMPTY: &str = "application/vnd.oci.empty.v1+json";

/// The tree hash of each path.
pub(crate) type Hashes = BTreeMap<StorePath, Sha256>;

/// One cache, and the store that uses it.
pub struct Cache<'a> {
    pub address: &'a BinaryCache,
    pub client: &'a Client,
    pub store: &'a Store,
    pub events: &'a Events,
}

impl Cache<'_> {
    /// Fails unless the registry accepts uploads. A build or a bundle can take minutes, so callers ask first.
    pub fn check_write_access(&self) -> Result<(), StoreError> {
        self.push_config()?;
        Ok(())
    }

    fn push_config(&self) -> Result<Descriptor, OciError> {
        self.client.push_blob(&self.repository(), EMPTY, b"{}")
    }

    /// Uploads paths as one bundle, unless the cache has them all. Returns the bytes that were uploaded.
    pub fn push(&self, paths: &BTreeSet<StorePath>) -> Result<u64, StoreError> {
        let hashes = self.store.tree_hashes(paths)?;
        let tags = Vec::from_iter(hashes.iter().map(|(path, hash)| self.tag(path, *hash)));
        let mut is_complete = true;
        for tag in &tags {
            is_complete = is_complete && self.find(tag)?.is_some();
        }
        if is_complete {
            return Ok(0);
        }
        let (repository, config) = (&self.repository(), self.push_config()?);
        let _no_collection = self.store.hold(false, self.events)?;
        let scratch = self.store.scratch("upload", self.events)?;
        let file = scratch.path().join("bundle");
        let size = self
            .store
            .pack(paths, Extras::default(), &file, self.events)?;
        let hash = File::open(&file).and_then(|file| Sha256::of_all(BufReader::new(file)));
        let layer = Descriptor::new(LAYER, Digest(hash.map_err(at(&file))?), size);
        let progress = Progress::new("upload to the cache", size, self.events);
        let report = |bytes| progress.add(bytes);
        self.client.push_file(repository, &layer, &file, &report)?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "artifactType": ARTIFACT,
            "config": config,
            "layers": [layer],
        });
        let manifest = Manifest::parse(manifest.to_string().into_bytes())?;
        for tag in &tags {
            self.client.push_manifest(tag, &manifest)?;
        }
        Ok(size)
    }

    /// Downloads those of `wanted` that are pinned and that the cache has, in that order. Other pinned paths in the same
    /// bundles are added too.
    pub(crate) fn pull(&self, wanted: &[StorePath], pins: &Hashes) -> Result<(), StoreError> {
        let (store, events) = (self.store, self.events);
        let _no_collection = store.hold(false, events)?;
        store.sweep()?;
        let scratch = store.scratch("download", events)?;
        let (origin, mut added) = (format!("the cache {}", self.address), Vec::new());
        for (path, hash) in wanted.iter().filter_map(|it| Some((it, pins.get(it)?))) {
            if added.contains(path) || store.has(path) {
                continue;
            }
            let tag = self.tag(path, *hash);
            let Some(manifest) = self.find(&tag)? else {
                continue;
            };
            let foreign = || {
                BundleError::invalid(
                    &origin,
                    format!("has something else under the tag of {path}"),
                )
            };
            let mut layers = manifest.layers.iter();
            let layer = layers
                .find(|it| it.media_type == LAYER)
                .ok_or_else(foreign)?;
            store.require_room(&origin, layer.size)?;
            events.note(format!("downloading {} from {origin}", path.name()));
            let file = scratch.path().join("bundle");
            let progress = Progress::new("download from the cache", layer.size, events);
            let report = |bytes| progress.add(bytes);
            self.client.blob_to_file(&tag, layer, &file, &report)?;
            let bundle = Bundle::open(&file, &origin)?;
            let pinned = bundle.pinned(pins)?;
            if !pinned.contains(path) {
                return Err(foreign().into());
            }
            added.extend(bundle.unpack(store, &pinned, events)?.added);
            super::remove(&file)?;
        }
        Ok(())
    }

    /// The tag names the path and its content, so that a build with other bits does not replace one that is pinned.
    fn tag(&self, path: &StorePath, tree: Sha256) -> Reference {
        let name = path.as_str().split('-').next().unwrap_or_default();
        self.repository().with_tag(format!("{name}-{tree}"))
    }

    fn repository(&self) -> Reference {
        Reference {
            registry: self.address.host.clone(),
            repository: self.address.repository.clone(),
            tag: None,
            digest: None,
        }
    }

    fn find(&self, tag: &Reference) -> Result<Option<Manifest>, OciError> {
        match self.client.manifest(tag) {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }
}
