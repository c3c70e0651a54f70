//! The container images that labs have pulled. The program in `images/go/image-cache` fills and serves them; this
//! module lists, exports and cleans them.
//!
//! ```text
//! STORE/.images/docker/registry/v2/   the layout of CNCF Distribution's filesystem driver
//!     blobs/sha256/AB/ABCD…/data      every manifest, configuration and layer
//!     repositories/SCOPE/REGISTRY/…   tags; SCOPE is `public`, or `login-HASH` for images pulled with a login
//! STORE/.images/labs/HASH.json        a lab that uses the cache
//! ```
//!
//! Writers hold a shared `flock` on `.images`, and garbage collection holds an exclusive one.

mod maintenance;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;
use regent_model::file::{Locked, PARTIAL, create_private_directory, read_json};
use regent_model::sha256::Sha256Writer;
use serde::Serialize;

use super::error::{FileError, StoreError, at};
use super::layout::hold;
use super::oci::{Client, Descriptor, Digest, Manifest, Reference};

/// The cache's directory in the store. Created on first use.
pub(super) const DIRECTORY: &str = ".images";

/// The file in a lab's image directory that has the digest of each image that the lab has pulled.
pub const USED: &str = "used.json";

/// The size limit of a manifest, as in containerd.
const MAX_MANIFEST: u64 = 4 << 20;

/// The digest of each image, by its fully qualified name.
pub type ImageDigests = BTreeMap<Reference, Digest>;

/// An error about the cache's content.
#[derive(Debug, thiserror::Error)]
pub enum ImageCacheError {
    /// The cache lacks a part of an image.
    #[error(
        "the image cache lacks {missing}, a part of {image}; pull the image in a lab that can reach its registry"
    )]
    Incomplete {
        /// The image's name.
        image: String,
        /// The digest of the missing manifest or layer.
        missing: Digest,
    },
    /// Content does not match its digest, and was not stored.
    #[error("a file of a container image should be {expected}, but is {found}")]
    WrongDigest {
        /// The digest that names the file.
        expected: Digest,
        /// The digest of its content.
        found: Digest,
    },
}

/// A cached tag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CachedImage {
    pub image: String,
    pub digest: Digest,
    /// The size of its files, including layers that other images share.
    pub bytes: u64,
    /// Whether it was pulled with a login.
    pub private: bool,
}

/// The files that nodes need for one image.
#[derive(Debug, Default)]
struct Files {
    /// The cached files and their sizes.
    present: BTreeMap<Digest, u64>,
    missing_manifests: Vec<Digest>,
    missing_blobs: Vec<Descriptor>,
}

impl Files {
    fn first_missing(&self) -> Option<Digest> {
        let blob = || self.missing_blobs.first().map(|blob| blob.digest);
        self.missing_manifests.first().copied().or_else(blob)
    }
}

/// The image cache of a store. Any number of processes may use it at once.
#[derive(Debug, Clone)]
pub struct ImageCache {
    directory: Utf8PathBuf,
}

impl ImageCache {
    /// The cache of the store at `store`. Creates nothing.
    pub fn of(store: &Utf8Path) -> Self {
        Self {
            directory: store.join(DIRECTORY),
        }
    }

    pub fn directory(&self) -> &Utf8Path {
        &self.directory
    }

    /// Reads the images that a lab has pulled. `lab_images` is the lab's image directory.
    pub fn used_by(lab_images: &Utf8Path) -> Result<ImageDigests, StoreError> {
        Ok(read_json(&lab_images.join(USED))?.unwrap_or_default())
    }

    /// Returns every file of the pinned images once. Fails if an image is incomplete.
    pub fn pinned_files(
        &self,
        pins: &ImageDigests,
    ) -> Result<Vec<(Digest, Utf8PathBuf)>, StoreError> {
        let mut all = BTreeSet::new();
        for (image, digest) in pins {
            let files = self.files(*digest);
            if let Some(missing) = files.first_missing() {
                let image = image.to_string();
                return Err(ImageCacheError::Incomplete { image, missing }.into());
            }
            all.extend(files.present.into_keys());
        }
        Ok(all.into_iter().map(|it| (it, self.blob(it))).collect())
    }

    /// Downloads the files that the pinned images lack. Contacts no registry for a complete image.
    pub fn fill(
        &self,
        pins: &ImageDigests,
        client: &Client,
        events: &Events,
    ) -> Result<(), StoreError> {
        for (image, digest) in pins {
            let mut files = self.files(*digest);
            if files.first_missing().is_some() {
                events.note(format!("downloading {image}"));
            }
            while let Some(missing) = files.missing_manifests.first().copied() {
                let manifest = client.manifest(&image.with_digest(missing))?;
                self.add(missing, manifest.bytes.as_slice())?;
                files = self.files(*digest);
                if files.missing_manifests.contains(&missing) {
                    let image = image.to_string();
                    return Err(ImageCacheError::Incomplete { image, missing }.into());
                }
            }
            for blob in &files.missing_blobs {
                let _writing = self.lock(false, events)?;
                let partial = self.partial()?.into_temp_path();
                let path = self.directory.join(file_name(&partial));
                client.blob_to_file(image, blob, &path, &|_| ())?;
                self.commit(blob.digest, &path)?;
            }
        }
        Ok(())
    }

    /// Stores one file if it matches its digest.
    pub fn add(&self, expected: Digest, mut content: impl Read) -> Result<(), StoreError> {
        let _writing = self.lock(false, &Events::none())?;
        let mut partial = self.partial()?;
        let path = self.directory.join(file_name(partial.path()));
        let mut writer = Sha256Writer::new(partial.as_file_mut());
        io::copy(&mut content, &mut writer).map_err(at(&path))?;
        let found = Digest(writer.finish().1);
        if found != expected {
            return Err(ImageCacheError::WrongDigest { expected, found }.into());
        }
        Ok(self.commit(expected, &path)?)
    }

    /// Creates a file that is removed on drop, or by garbage collection after a kill.
    fn partial(&self) -> Result<tempfile::NamedTempFile, FileError> {
        let mut builder = tempfile::Builder::new();
        let created = builder.prefix(PARTIAL).tempfile_in(&self.directory);
        created.map_err(at(&self.directory))
    }

    /// Moves a verified file to its place.
    fn commit(&self, digest: Digest, partial: &Utf8Path) -> Result<(), FileError> {
        let blob = self.blob(digest);
        File::open(partial)
            .and_then(|file| file.sync_all())
            .and_then(|()| fs::create_dir_all(blob.parent().unwrap_or(&self.directory)))
            .and_then(|()| fs::rename(partial, &blob))
            .map_err(at(&blob))
    }

    /// Creates the cache if necessary, and locks it.
    fn lock(&self, exclusive: bool, events: &Events) -> Result<Locked, StoreError> {
        let directory = &self.directory;
        let created = create_private_directory(directory);
        let handle = created.and_then(|()| File::open(directory));
        let waiting = || events.note("the image cache is in use; waiting for it");
        hold(
            &handle.map_err(at(directory))?,
            directory,
            exclusive,
            waiting,
        )
    }

    fn blobs(&self) -> Utf8PathBuf {
        self.directory.join("docker/registry/v2/blobs/sha256")
    }

    fn blob(&self, digest: Digest) -> Utf8PathBuf {
        let hex = digest.0.to_string();
        self.blobs().join(&hex[..2]).join(&hex).join("data")
    }

    /// Reads a manifest. A damaged one counts as missing.
    fn manifest(&self, digest: Digest) -> Option<Manifest> {
        let mut bytes = Vec::new();
        let file = File::open(self.blob(digest)).ok()?;
        file.take(MAX_MANIFEST).read_to_end(&mut bytes).ok()?;
        Manifest::parse(bytes)
            .ok()
            .filter(|manifest| manifest.digest == digest)
    }

    /// Follows an image's manifests for linux/amd64, as `walk` does in `images/go/image-cache/cache.go`.
    fn files(&self, top: Digest) -> Files {
        let mut files = Files::default();
        let mut pending = vec![top];
        while let Some(digest) = pending.pop() {
            let Some(manifest) = self.manifest(digest) else {
                files.missing_manifests.push(digest);
                continue;
            };
            let size = manifest.bytes.len() as u64;
            if files.present.insert(digest, size).is_some() {
                continue;
            }
            let for_nodes = manifest.manifests.iter().filter(|child| {
                let platform = child.platform.as_ref();
                platform.is_none_or(|it| it.os == "linux" && it.architecture == "amd64")
            });
            pending.extend(for_nodes.map(|child| child.digest));
            for blob in manifest.blobs() {
                match fs::metadata(self.blob(blob.digest)) {
                    Ok(file) if file.len() == blob.size => {
                        files.present.insert(blob.digest, blob.size);
                    }
                    _ => files.missing_blobs.push(blob.clone()),
                }
            }
        }
        files
    }
}

/// The name of a temporary file, which is ASCII.
fn file_name(path: &std::path::Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or(PARTIAL)
}
