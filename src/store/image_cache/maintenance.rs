//! Lists, verifies and cleans the image cache.

use std::collections::BTreeSet;
use std::fs::{self, File};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;
use regent_model::file::{PARTIAL, read_json, write_json};
use regent_model::sha256::Sha256;
use serde::{Deserialize, Serialize};

use super::{CachedImage, ImageCache, ImageDigests};
use crate::layout::{names, remove};
use crate::oci::Digest;
use crate::{FileError, StoreError, at};

/// A lab that uses the cache. Its pinned and pulled images are kept as long as its image directory exists.
#[derive(Debug, Serialize, Deserialize)]
struct Root {
    directory: Utf8PathBuf,
    pinned: BTreeSet<Digest>,
}

impl ImageCache {
    /// Protects a lab's images from garbage collection. `lab_images` is the lab's image directory.
    pub fn retain(
        &self,
        lab_images: &Utf8Path,
        pins: &ImageDigests,
        events: &Events,
    ) -> Result<(), StoreError> {
        let _writing = self.lock(false, events)?;
        let root = Root {
            directory: lab_images.to_owned(),
            pinned: pins.values().copied().collect(),
        };
        let name = Sha256::of(lab_images.as_str().as_bytes());
        let file = self.roots().join(format!("{name}.json"));
        let written = fs::create_dir_all(self.roots()).and_then(|()| write_json(&file, &root));
        Ok(written.map_err(at(&file))?)
    }

    /// Returns the tags whose images are complete, by name.
    pub fn list(&self) -> Result<Vec<CachedImage>, StoreError> {
        let mut images = Vec::new();
        for repository in self.repositories()? {
            let name = repository.strip_prefix(self.repositories_root());
            let mut parts = name.map_or("", Utf8Path::as_str).splitn(3, '/');
            let (Some(scope), Some(registry), Some(path)) =
                (parts.next(), parts.next(), parts.next())
            else {
                continue;
            };
            for tag in children(&repository.join("_manifests/tags"))? {
                let Some(digest) = tagged(&tag) else { continue };
                let files = self.files(digest);
                if files.first_missing().is_none() {
                    let (registry, tag) = (registry.replace("__", ":"), last(&tag));
                    images.push(CachedImage {
                        image: format!("{registry}/{path}:{tag}"),
                        digest,
                        bytes: files.present.values().sum(),
                        private: scope != "public",
                    });
                }
            }
        }
        images.sort_by(|a, b| (&a.image, a.private).cmp(&(&b.image, b.private)));
        Ok(images)
    }

    /// Removes the files that do not match their digests, and returns those digests. A later pull downloads them again.
    pub fn verify(&self) -> Result<Vec<Digest>, StoreError> {
        let mut damaged = Vec::new();
        for digest in self.stored()? {
            let blob = self.blob(digest);
            match File::open(&blob).and_then(Sha256::of_all) {
                Ok(found) if found == digest.0 => {}
                // It is being stored or collected.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                _ => {
                    remove(&blob)?;
                    damaged.push(digest);
                }
            }
        }
        Ok(damaged)
    }

    /// Removes every image that is neither in `pins` nor pinned or pulled by an existing lab, and the leftovers of
    /// killed downloads. Returns the bytes of the removed manifests and layers.
    pub fn collect(&self, pins: &ImageDigests, events: &Events) -> Result<u64, StoreError> {
        if !self.directory.exists() {
            return Ok(0);
        }
        let _exclusive = self.lock(true, events)?;
        let tops = pins.values().copied().chain(self.retained()?);
        let kept: BTreeSet<Digest> = tops
            .flat_map(|top| self.files(top).present.into_keys())
            .collect();
        let mut bytes = 0;
        for digest in self.stored()?.into_iter().filter(|it| !kept.contains(it)) {
            let blob = self.blob(digest);
            bytes += fs::metadata(&blob).map_or(0, |file| file.len());
            remove(blob.parent().unwrap_or(&blob))?;
        }
        let is_kept = |digest: Option<Digest>| digest.is_some_and(|it| kept.contains(&it));
        for repository in self.repositories()? {
            remove(&repository.join("_uploads"))?;
            for links in ["_layers/sha256", "_manifests/revisions/sha256"] {
                for link in children(&repository.join(links))? {
                    if !is_kept(named(&link)) {
                        remove(&link)?;
                    }
                }
            }
            for tag in children(&repository.join("_manifests/tags"))? {
                if !is_kept(tagged(&tag)) {
                    remove(&tag)?;
                }
            }
        }
        for entry in children(&self.directory)? {
            if last(&entry).starts_with(PARTIAL) {
                remove(&entry)?;
            }
        }
        remove_empty_directories(&self.directory.join("docker"))?;
        Ok(bytes)
    }

    /// Returns the images of existing labs, and forgets the other labs.
    fn retained(&self) -> Result<Vec<Digest>, StoreError> {
        let mut digests = Vec::new();
        let files = children(&self.roots())?.into_iter();
        for file in files.filter(|file| file.extension() == Some("json")) {
            match read_json::<Root>(&file)? {
                Some(root) if root.directory.exists() => {
                    digests.extend(root.pinned);
                    digests.extend(Self::used_by(&root.directory)?.into_values());
                }
                _ => remove(&file)?,
            }
        }
        Ok(digests)
    }

    fn stored(&self) -> Result<Vec<Digest>, FileError> {
        let mut digests = Vec::new();
        for prefix in children(&self.blobs())? {
            digests.extend(children(&prefix)?.iter().filter_map(|blob| named(blob)));
        }
        Ok(digests)
    }

    /// Returns every directory that is a repository. Only a repository's own entries start with `_`.
    fn repositories(&self) -> Result<Vec<Utf8PathBuf>, FileError> {
        let (mut found, mut pending) = (Vec::new(), vec![self.repositories_root()]);
        while let Some(directory) = pending.pop() {
            let entries = children(&directory)?.into_iter();
            let (own, below): (Vec<_>, Vec<_>) = entries.partition(|it| last(it).starts_with('_'));
            pending.extend(below);
            found.extend((!own.is_empty()).then_some(directory));
        }
        Ok(found)
    }

    fn repositories_root(&self) -> Utf8PathBuf {
        self.directory.join("docker/registry/v2/repositories")
    }

    fn roots(&self) -> Utf8PathBuf {
        self.directory.join("labs")
    }
}

/// Returns the entries of a directory, or none if it is not a directory.
fn children(directory: &Utf8Path) -> Result<Vec<Utf8PathBuf>, FileError> {
    if !fs::symlink_metadata(directory).is_ok_and(|it| it.is_dir()) {
        return Ok(Vec::new());
    }
    let names = names(directory)?.into_iter();
    Ok(names.map(|name| directory.join(name)).collect())
}

fn last(path: &Utf8Path) -> &str {
    path.file_name().unwrap_or_default()
}

/// The digest whose hexadecimal digits name a directory.
fn named(directory: &Utf8Path) -> Option<Digest> {
    format!("sha256:{}", last(directory)).parse().ok()
}

/// The digest that a tag's directory points to.
fn tagged(tag: &Utf8Path) -> Option<Digest> {
    let link = fs::read_to_string(tag.join("current/link")).ok()?;
    link.parse().ok()
}

fn remove_empty_directories(directory: &Utf8Path) -> Result<(), FileError> {
    for child in children(directory)? {
        remove_empty_directories(&child)?;
    }
    // This fails for a file, and for a directory with entries.
    let _ = fs::remove_dir(directory);
    Ok(())
}
