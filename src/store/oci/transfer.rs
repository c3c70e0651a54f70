//! Downloads and uploads blobs.

use std::fs::{self, File};
use std::io::{self, Read, Seek as _, Write as _};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use camino::Utf8Path;
use futures::{StreamExt as _, stream};
use hyper::body::Bytes;
use oci_client::client::BlobResponse;
use oci_client::errors::OciDistributionError as LibraryError;
use regent_model::sha256::Sha256Writer;

use super::client::{Failed, Repository, STALL, within};
use super::{Client, Descriptor, Digest, OciError, Progress, Reference};
use crate::at;
use crate::download::root_cause;

/// The size limit of a blob that is read into memory.
const MAX_IN_MEMORY: u64 = 16 << 20;

/// The size limit of any blob.
const MAX_BLOB: u64 = 64 << 30;

/// The size of the pieces of an upload.
const PIECE: u64 = 256 << 10;

/// The timeout for a registry to store a blob that it has received in full.
const COMMIT: Duration = Duration::from_secs(300);

/// Reports each byte of a transfer once, however often it is repeated.
struct Meter<'a> {
    furthest: AtomicU64,
    progress: Progress<'a>,
}

impl<'a> Meter<'a> {
    fn new(progress: Progress<'a>) -> Self {
        let furthest = AtomicU64::new(0);
        Self { furthest, progress }
    }

    /// Returns whether `position` is further than any before it.
    fn reach(&self, position: u64) -> bool {
        let new = position.saturating_sub(self.furthest.fetch_max(position, Relaxed));
        if new > 0 {
            (self.progress)(new);
        }
        new > 0
    }
}

impl Client {
    /// Downloads a blob of at most 16 MiB.
    ///
    /// # Errors
    /// As for [`blob_to_file`](Self::blob_to_file).
    pub fn blob(&self, from: &Reference, blob: &Descriptor) -> Result<Vec<u8>, OciError> {
        if blob.size > MAX_IN_MEMORY {
            return Err(OciError::invalid(name(from, blob), "is larger than 16 MiB"));
        }
        let directory = tempfile::tempdir().map_err(at(std::env::temp_dir()))?;
        let file = directory.path().join("blob");
        let path = Utf8Path::from_path(&file).ok_or(io::ErrorKind::InvalidFilename.into());
        self.blob_to_file(from, blob, path.map_err(at(&file))?, &|_| ())?;
        Ok(fs::read(&file).map_err(at(&file))?)
    }

    /// Downloads a blob, and checks its size and digest. It resumes after a broken connection, and continues a partial
    /// `out`.
    ///
    /// # Errors
    /// When no mirror supplies it, or one supplies other content. Wrong content is removed.
    pub fn blob_to_file(
        &self,
        from: &Reference,
        blob: &Descriptor,
        out: &Utf8Path,
        progress: Progress<'_>,
    ) -> Result<(), OciError> {
        let (what, meter) = (&name(from, blob), &Meter::new(progress));
        if blob.size > MAX_BLOB {
            return Err(OciError::invalid(what, "is larger than 64 GiB"));
        }
        let mut resumed = fs::metadata(out).is_ok_and(|file| file.len() > 0);
        loop {
            let done = self.pull(from, what, |from| download(from, blob, what, out, meter));
            if !matches!(done, Err(OciError::WrongDigest { .. })) {
                return done;
            }
            fs::remove_file(out).map_err(at(out))?;
            // The fault may have been in the part that was there before.
            if !std::mem::take(&mut resumed) {
                return done;
            }
        }
    }

    /// Uploads a blob from memory.
    ///
    /// # Errors
    /// When the registry is unreachable, or refuses it.
    pub fn push_blob(
        &self,
        to: &Reference,
        media_type: &str,
        bytes: &[u8],
    ) -> Result<Descriptor, OciError> {
        let blob = Descriptor::of(media_type, bytes);
        let open = || Ok(io::Cursor::new(bytes.to_vec()));
        self.upload(to, &blob, open, &|_| ())?;
        Ok(blob)
    }

    /// Uploads a file as a blob, unless it is large and the repository has it. The registry checks the digest.
    ///
    /// # Errors
    /// When the registry is unreachable, or refuses it.
    pub fn push_file(
        &self,
        to: &Reference,
        blob: &Descriptor,
        file: &Utf8Path,
        progress: Progress<'_>,
    ) -> Result<(), OciError> {
        self.upload(
            to,
            blob,
            || Ok(File::open(file).map_err(at(file))?),
            progress,
        )
    }

    fn upload<R: Read + Send + 'static>(
        &self,
        to: &Reference,
        blob: &Descriptor,
        open: impl Fn() -> Result<R, Failed> + Sync,
        progress: Progress<'_>,
    ) -> Result<(), OciError> {
        let (open, meter) = (&open, &Meter::new(progress));
        self.push(to, &name(to, blob), |to| async move {
            let digest = blob.digest.to_string();
            let is_there = to.library.blob_exists(&to.reference, &digest);
            // A small blob is always sent, so that it also tests the right to push.
            if blob.size <= PIECE || !within(STALL, is_there).await? {
                send(&to, blob, open()?, meter).await?;
            }
            meter.reach(blob.size);
            Ok(())
        })
    }
}

fn name(repository: &Reference, blob: &Descriptor) -> String {
    format!("{}@{}", repository.name(), blob.digest)
}

/// Appends the missing part of a blob to `out`, and checks the whole.
async fn download(
    from: Repository,
    blob: &Descriptor,
    what: &str,
    out: &Utf8Path,
    meter: &Meter<'_>,
) -> Result<(), Failed> {
    let mut options = File::options();
    let file = options.read(true).append(true).create(true).open(out);
    let mut file = file.map_err(at(out))?;
    let mut hash = Sha256Writer::new(io::sink());
    let mut length = io::copy(&mut file, &mut hash).map_err(at(out))?;
    meter.reach(length.min(blob.size));
    let wrong = |expected, found| {
        Failed::Final(OciError::WrongDigest {
            registry: from.host.clone(),
            what: what.to_owned(),
            expected,
            found,
        })
    };
    let wrong_size = |found| wrong(format!("{} bytes", blob.size), found);
    if length < blob.size {
        let (library, digest) = (&from.library, blob.digest.to_string());
        let request = library.pull_blob_stream_partial(&from.reference, &*digest, length, None);
        let mut body = match within(STALL, request).await? {
            BlobResponse::Partial(body) => body,
            // The server ignores ranges.
            BlobResponse::Full(body) => {
                let emptied = file.set_len(0).and_then(|()| file.rewind());
                emptied.map_err(at(out))?;
                (hash, length) = (Sha256Writer::new(io::sink()), 0);
                body
            }
        };
        let announced = body.content_length.map(|rest| rest.saturating_add(length));
        if let Some(size) = announced.filter(|size| *size != blob.size) {
            return Err(wrong_size(format!("{size} bytes")));
        }
        let mut progressed = false;
        while length < blob.size {
            let reason = match tokio::time::timeout(STALL, body.next()).await {
                Ok(Some(Ok(bytes))) => {
                    length += bytes.len() as u64;
                    if length > blob.size {
                        return Err(wrong_size("more".to_owned()));
                    }
                    let written = file.write_all(&bytes).and_then(|()| hash.write_all(&bytes));
                    written.map_err(at(out))?;
                    progressed |= meter.reach(length);
                    continue;
                }
                Ok(Some(Err(error))) => root_cause(&error),
                Ok(None) => "the connection was closed".to_owned(),
                Err(_) => format!("no data for {} s", STALL.as_secs()),
            };
            let size = blob.size;
            let reason = format!("{what} broke off after {length} of {size} bytes: {reason}");
            return Err(Failed::Broken { reason, progressed });
        }
    }
    match Digest(hash.finish().1) {
        found if found == blob.digest => Ok(()),
        found => Err(wrong(blob.digest.to_string(), found.to_string())),
    }
}

/// Streams a blob in one request, and gives up if it makes no progress.
async fn send(
    to: &Repository,
    blob: &Descriptor,
    mut content: impl Read + Send + 'static,
    meter: &Meter<'_>,
) -> Result<(), Failed> {
    let sent = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent);
    let pieces = std::iter::from_fn(move || {
        let mut piece = Vec::new();
        match content.by_ref().take(PIECE).read_to_end(&mut piece) {
            Ok(0) => None,
            Ok(count) => {
                counter.fetch_add(count as u64, Relaxed);
                Some(Ok(Bytes::from(piece)))
            }
            Err(error) => Some(Err(LibraryError::from(error))),
        }
    });
    let (library, digest) = (&to.library, blob.digest.to_string());
    let size = Some(blob.size);
    let request = library.push_blob_stream(&to.reference, stream::iter(pieces), &digest, size);
    let mut request = pin!(request);
    let (mut position, mut since) = (0, Instant::now());
    loop {
        if let Ok(answer) = tokio::time::timeout(Duration::from_millis(250), &mut request).await {
            return Ok(answer.map(drop)?);
        }
        let now = sent.load(Relaxed);
        if now > position {
            (position, since) = (now, Instant::now());
            meter.reach(now.min(blob.size));
        }
        let limit = if now < blob.size { STALL } else { COMMIT };
        if since.elapsed() > limit {
            return Err(Failed::Silent(limit));
        }
    }
}
