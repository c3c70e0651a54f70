//! The builders that download upstream's files and images, and take programs out of them.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, SeekFrom};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use camino::Utf8Path;
use flate2::bufread::MultiGzDecoder;
use regent_model::config::Architecture;

use super::layout::Asset;
use super::{SIZE_LIMIT, Upstream};
use crate::download::{finish, partial};
use crate::image::parts::encode_architecture;
use crate::layout::{create_directory, set_mode, write_file};
use crate::oci::{Digest, Manifest, Reference};
use crate::{
    Build, BuildError, Builder, Derivation, DownloadError, Encoding, Lane, Sha256, at, remove,
};

/// A released file. Its path depends on the hash, and not on the mirror.
#[derive(Debug)]
pub(super) struct ReleasedFile {
    pub(super) upstream: Arc<Upstream>,
    pub(super) asset: Asset,
    pub(super) sha256: Sha256,
}

impl Builder for ReleasedFile {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("released-file/1");
        encoding.bytes(self.sha256.as_bytes());
    }

    fn lane(&self) -> Lane {
        Lane::Download
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let part = partial(&build.cache, &format!("{}-{}", self.sha256, build.name()))?;
        self.upstream.download(&self.asset, self.sha256, &part)?;
        finish(&part, &build.out)?;
        Ok(set_mode(&build.out, 0o755)?)
    }
}

/// A released image, as an OCI archive with upstream's index, manifest and layers for one architecture.
#[derive(Debug)]
pub(super) struct ReleasedImage {
    pub(super) upstream: Arc<Upstream>,
    /// Upstream's name.
    pub(super) name: String,
    /// Its name in a node's containerd.
    pub(super) alias: String,
    pub(super) digest: Digest,
    pub(super) architecture: Architecture,
}

impl Builder for ReleasedImage {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("released-image/1").text(&self.alias);
        encoding.bytes(self.digest.0.as_bytes());
        encode_architecture(encoding, self.architecture);
    }

    fn lane(&self) -> Lane {
        Lane::Download
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let reference = self.name.parse::<Reference>()?.with_digest(self.digest);
        let client = self.upstream.registry(&reference);
        let image = client.image_for(&reference, self.architecture)?;
        let total = image.size();
        if total > SIZE_LIMIT {
            return Err(BuildError::Download(DownloadError::TooLarge {
                url: self.name.clone(),
                size: total,
                limit: SIZE_LIMIT,
            }));
        }
        let received = AtomicU64::new(0);
        let progress = |bytes: u64| {
            let done = received.fetch_add(bytes, Ordering::Relaxed) + bytes;
            if done < total && done >> 20 != (done - bytes) >> 20 {
                self.upstream.report(&self.name, done, total);
            }
        };
        let key = format!("{}-{}", image.manifest.digest.0, build.name());
        let blobs = partial(&build.cache, &key)?;
        fs::create_dir_all(&blobs).map_err(at(&blobs))?;
        let names = std::slice::from_ref(&self.alias);
        client.write_archive(
            &reference,
            &image,
            names,
            &build.out,
            Some(&blobs),
            &progress,
        )?;
        self.upstream.report(&self.name, total, total);
        remove(&blobs)?;
        Ok(set_mode(&build.out, 0o644)?)
    }
}

/// A directory with the executable files of a `.tar.gz`, without the archive's own directories.
#[derive(Debug)]
pub(super) struct Programs(pub(super) Arc<Derivation>);

impl Builder for Programs {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("released-programs/1");
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.0)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let (archive, out) = (build.input(&self.0), &build.out);
        create_directory(out)?;
        let unpack = || {
            each_file(File::open(&archive)?, |path, mode, mut content| {
                let Some(name) = path.file_name().filter(|_| mode & 0o111 != 0) else {
                    return Ok(());
                };
                write_program(&mut content, &out.as_std_path().join(name))
            })
        };
        Ok(unpack().map_err(at(&archive))?)
    }
}

/// One file of [`Programs`].
#[derive(Debug)]
pub(super) struct Program {
    pub(super) programs: Arc<Derivation>,
    pub(super) name: &'static str,
}

impl Builder for Program {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("released-program/1").text(self.name);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.programs)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let file = build.input(&self.programs).join(self.name);
        Ok(fs::hard_link(&file, &build.out).map_err(at(&file))?)
    }
}

/// The program `/usr/local/bin/NAME` of a [`ReleasedImage`].
#[derive(Debug)]
pub(super) struct ImageProgram {
    pub(super) image: Arc<Derivation>,
    pub(super) name: &'static str,
}

impl Builder for ImageProgram {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("image-program/1").text(self.name);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.image)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let archive = build.input(&self.image);
        let wanted = Path::new("usr/local/bin").join(self.name);
        let extract = || {
            for layer in layers(&archive)?.into_iter().rev() {
                each_file(blob(&archive, layer)?, |path, _, mut content| {
                    match path.strip_prefix(".").unwrap_or(path) == wanted {
                        true => write_program(&mut content, build.out.as_std_path()),
                        false => Ok(()),
                    }
                })?;
                if build.out.exists() {
                    return Ok(());
                }
            }
            let missing = format!("the image has no /{}", wanted.display());
            Err(io::Error::other(missing))
        };
        Ok(extract().map_err(at(&archive))?)
    }
}

/// The list of a release's hashes. Its inputs are the downloads, so a store that has the list has had them all.
#[derive(Debug)]
pub(super) struct Provenance {
    pub(super) text: String,
    pub(super) downloads: Vec<Arc<Derivation>>,
}

impl Builder for Provenance {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("provenance/1").text(&self.text);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.downloads.clone()
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        Ok(write_file(&build.out, self.text.as_bytes(), 0o644)?)
    }
}

/// Calls `visit` with the path, mode and content of each regular file in a tar stream, which may be gzipped. Refuses a
/// path outside the archive, and more than [`SIZE_LIMIT`] bytes in all.
fn each_file(
    stream: impl Read,
    mut visit: impl FnMut(&Path, u32, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    let mut stream = BufReader::with_capacity(1 << 17, stream);
    let stream: Box<dyn Read> = match stream.fill_buf()?.starts_with(&[0x1f, 0x8b]) {
        true => Box::new(MultiGzDecoder::new(stream)),
        false => Box::new(stream),
    };
    let mut total = 0_u64;
    for entry in tar::Archive::new(stream.take(2 * SIZE_LIMIT)).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
        if !path.components().all(is_inside) {
            let escapes = format!("the entry {path:?} points outside the archive");
            return Err(io::Error::other(escapes));
        }
        total = total.saturating_add(entry.size());
        if total > SIZE_LIMIT {
            let large = format!("the archive is too large: it unpacks to over {SIZE_LIMIT} bytes");
            return Err(io::Error::other(large));
        }
        if entry.header().entry_type().is_file() {
            let mode = entry.header().mode()?;
            visit(&path, mode, &mut entry)?;
        }
    }
    Ok(())
}

fn write_program(content: &mut impl Read, path: &Path) -> io::Result<()> {
    let mut file = io::BufWriter::with_capacity(1 << 17, File::create(path)?);
    io::copy(content, &mut file)?;
    io::Write::flush(&mut file)?;
    fs::set_permissions(path, PermissionsExt::from_mode(0o755))
}

/// Returns the layers for linux/amd64 of the image in an OCI archive, lowest first.
fn layers(archive: &Utf8Path) -> io::Result<Vec<Digest>> {
    let parse = |file: io::Take<File>| {
        let bytes = io::read_to_string(file)?.into_bytes();
        Manifest::parse(bytes).map_err(io::Error::other)
    };
    let mut manifest = parse(member(archive, "index.json")?)?;
    while manifest.is_index() {
        let next = manifest.linux_amd64().or(manifest.manifests.first());
        let next = next.ok_or_else(|| io::Error::other("the image's index is empty"))?;
        manifest = parse(blob(archive, next.digest)?)?;
    }
    Ok(manifest.layers.iter().map(|layer| layer.digest).collect())
}

fn blob(archive: &Utf8Path, digest: Digest) -> io::Result<io::Take<File>> {
    member(archive, &format!("blobs/sha256/{}", digest.0))
}

/// Opens one file of an uncompressed tar archive.
fn member(archive: &Utf8Path, name: &str) -> io::Result<io::Take<File>> {
    for entry in tar::Archive::new(File::open(archive)?).entries_with_seek()? {
        let entry = entry?;
        if *entry.path_bytes() == *name.as_bytes() {
            let mut file = File::open(archive)?;
            file.seek(SeekFrom::Start(entry.raw_file_position()))?;
            return Ok(file.take(entry.size()));
        }
    }
    Err(io::Error::other(format!("the archive has no {name}")))
}
