//! A node image's `/var/lib/containerd` with the add-ons' images imported too. Importing them once saves each node of a
//! new lab about five seconds of CPU time.

use std::fs;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;

use super::containerd::{DATABASES, import};
use super::link::link_tree;
use super::node_image::{ImageError, NodeImage};
use crate::{Build, BuildError, Builder, Derivation, Encoding, Store, at};

/// Builds the directory from the `archives` in the store. Returns `None` if the image is in another store.
pub fn realise_preloaded(
    store: &Utf8Path,
    image: &NodeImage,
    archives: Vec<Utf8PathBuf>,
    events: &Events,
) -> Result<Option<Utf8PathBuf>, ImageError> {
    let canonical = image.binary("bolt-canonical");
    let Some(canonical) = canonical.filter(|_| image.containerd.parent() == Some(store)) else {
        return Ok(None);
    };
    let names = image.parts.iter().map(|(name, _)| name);
    let preloaded = Preloaded {
        root: image.root.clone(),
        canonical: canonical.to_owned(),
        base: image.containerd.clone(),
        base_images: names.filter(|name| name.starts_with("image-")).count(),
        archives,
    };
    let derivation = Derivation::build("containerd-addon-images", preloaded)?;
    Ok(Some(Store::open(store)?.realise(&derivation, events)?))
}

/// Its inputs are built store paths, not derivations: a lab may keep an image that today's recipes would not give.
#[derive(Debug)]
struct Preloaded {
    root: Utf8PathBuf,
    canonical: Utf8PathBuf,
    base: Utf8PathBuf,
    base_images: usize,
    archives: Vec<Utf8PathBuf>,
}

impl Builder for Preloaded {
    fn encode(&self, encoding: &mut Encoding) {
        // The base's name covers the root and the import script.
        let inputs = [&self.base].into_iter().chain(&self.archives);
        let names = inputs.filter_map(|path| path.file_name().map(str::to_owned));
        encoding
            .text("containerd-addon-images/1")
            .texts(&names.collect::<Vec<_>>());
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        link_tree(&self.base, &build.out)?;
        for database in DATABASES {
            let own = build.out.join(database);
            let copied =
                fs::remove_file(&own).and_then(|()| fs::copy(self.base.join(database), &own));
            copied.map_err(at(&own))?;
        }
        let count = self.base_images + self.archives.len();
        import(build, [&self.root, &self.canonical], &self.archives, count)
    }
}
