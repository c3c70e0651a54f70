//! Pulls an image into an OCI archive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};

use camino::Utf8Path;
use serde_json::json;

use super::{Client, Digest, INDEX, Image, OciError, Progress, Reference};
use crate::at;

impl Client {
    /// Pulls the linux/amd64 image of a reference into a tar file with an OCI layout, under each of `names`.
    ///
    /// Manifests and blobs are unchanged, so the image keeps its digest. An index is kept too, without the other
    /// platforms' images. The same digest and names always give the same bytes.
    ///
    /// # Errors
    /// When the image cannot be downloaded. `out` is then not written.
    pub fn pull_archive(
        &self,
        from: &Reference,
        names: &[String],
        out: &Utf8Path,
        progress: Progress<'_>,
    ) -> Result<Image, OciError> {
        let image = self.image(from)?;
        self.write_archive(from, &image, names, out, None, progress)?;
        Ok(image)
    }

    /// Like [`pull_archive`](Self::pull_archive), for manifests that are known. The blobs are downloaded into the directory
    /// `blobs` and stay there, so that another call resumes an interrupted one.
    pub(crate) fn write_archive(
        &self,
        from: &Reference,
        image: &Image,
        names: &[String],
        out: &Utf8Path,
        blobs: Option<&Utf8Path>,
        progress: Progress<'_>,
    ) -> Result<(), OciError> {
        let parent = regent_model::file::directory(out);
        let scratch = tempfile::tempdir_in(parent).map_err(at(parent))?;
        let directory = Utf8Path::from_path(scratch.path()).unwrap_or(parent);
        let (part, kept) = (directory.join("archive"), blobs.unwrap_or(directory));
        let file = File::create(&part).map_err(at(out))?;
        let mut tar = tar::Builder::new(BufWriter::new(file));
        append_documents(&mut tar, image, names).map_err(at(out))?;
        let blobs = image.manifest.blobs().map(|blob| (blob.digest, blob));
        for (digest, blob) in BTreeMap::from_iter(blobs) {
            let blob_file = kept.join(digest.0.to_string());
            self.blob_to_file(from, blob, &blob_file, progress)?;
            File::open(&blob_file)
                .and_then(|content| append(&mut tar, &path_of(digest), blob.size, content))
                .map_err(at(out))?;
        }
        tar.into_inner()
            .and_then(|mut file| file.flush())
            .and_then(|()| fs::rename(&part, out))
            .map_err(at(out))?;
        Ok(())
    }
}

/// Appends everything but the configuration and the layers.
fn append_documents(
    tar: &mut tar::Builder<impl Write>,
    image: &Image,
    names: &[String],
) -> io::Result<()> {
    let named = names.iter().map(|name| {
        let mut entry = image.root().descriptor();
        let keys = [
            "io.containerd.image.name",
            "org.opencontainers.image.ref.name",
        ];
        entry.annotations = keys.map(|key| (key.to_owned(), name.clone())).into();
        entry
    });
    let entries = match names {
        [] => vec![image.root().descriptor()],
        _ => named.collect(),
    };
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries});
    let layout = json!({"imageLayoutVersion": "1.0.0"});
    let mut document = |path: &str, bytes: &[u8]| append(tar, path, bytes.len() as u64, bytes);
    document("oci-layout", layout.to_string().as_bytes())?;
    document("index.json", index.to_string().as_bytes())?;
    let mut manifests = image.index.iter().chain([&image.manifest]);
    manifests.try_for_each(|manifest| document(&path_of(manifest.digest), &manifest.bytes))
}

fn path_of(digest: Digest) -> String {
    format!("blobs/sha256/{}", digest.0)
}

fn append(
    tar: &mut tar::Builder<impl Write>,
    path: &str,
    size: u64,
    content: impl Read,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    tar.append_data(&mut header, path, content)
}
