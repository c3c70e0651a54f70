//! Copies an image archive into the lab's directory.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};

use camino::{Utf8Path, Utf8PathBuf};
use flate2::read::MultiGzDecoder;
use regent_model::event::chain;
use regent_model::file::PARTIAL;
use regent_model::plan::ImageArchive;
use regent_store::{at, remove};
use serde_json::Value;

use super::LoadError;
use crate::referenced_files::{inspect_image_archive, qualified_image_name};

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The space that a copy leaves free, because etcd and the nodes may be on the same disk.
const RESERVE: u64 = 64 << 20;

/// The size limit of a `manifest.json` that gets another name.
const MAX_MANIFEST: u64 = 1 << 20;

/// The name of a loaded archive in messages. It also tells it from an archive that `cluster.yaml` names.
pub(super) fn label(sha256: &str) -> Utf8PathBuf {
    format!("regent load {}", sha256.get(..12).unwrap_or(sha256)).into()
}

/// Saves a tar archive, plain or gzipped, in `directory` and checks it. `from` names it in errors. An image from
/// `docker save` also gets the name `alias`.
pub(super) fn save(
    input: impl Read,
    from: &str,
    alias: Option<&str>,
    directory: &Utf8Path,
) -> Result<ImageArchive, LoadError> {
    let partial = directory.join(format!("{PARTIAL}copy"));
    let saved = save_as(input, from, alias, &partial);
    remove(&partial)?;
    saved
}

fn save_as(
    input: impl Read,
    from: &str,
    alias: Option<&str>,
    partial: &Utf8Path,
) -> Result<ImageArchive, LoadError> {
    let unusable = |why| LoadError::Unusable {
        from: from.to_owned(),
        why,
    };
    let file = File::create(partial).map_err(at(partial))?;
    copy(input, &file, alias).map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => at(partial)(error).into(),
        io::ErrorKind::IsADirectory => unusable("it is a directory, not a tar archive".to_owned()),
        // The tar library's message would quote the bytes.
        _ if error.raw_os_error().is_none() => {
            unusable("it is not a complete tar archive, plain or compressed with gzip".to_owned())
        }
        _ => unusable(error.to_string()),
    })?;
    let inspected = inspect_image_archive(partial).map_err(at(partial))?;
    let (sha256, names) = inspected.map_err(|error| unusable(chain(&error)))?;
    let source = partial.with_file_name(format!("{sha256}.tar"));
    fs::rename(partial, &source).map_err(at(&source))?;
    Ok(ImageArchive {
        file: label(&sha256.to_string()),
        source,
        sha256: sha256.to_string(),
        names,
        versioned: false,
    })
}

fn copy(mut input: impl Read, file: &File, alias: Option<&str>) -> io::Result<()> {
    let mut start = Vec::new();
    input.by_ref().take(2).read_to_end(&mut start)?;
    let input = BufReader::new(start.as_slice().chain(input));
    let mut output = tar::Builder::new(BufWriter::with_capacity(1 << 20, file));
    match start == GZIP_MAGIC {
        true => copy_entries(MultiGzDecoder::new(input), &mut output, file, alias)?,
        false => copy_entries(input, &mut output, file, alias)?,
    }
    // A node remembers the hash of each archive that it has imported. If an earlier image is loaded again, a node that
    // is off must still import it later, so every load gets its own hash.
    let now = jiff::Timestamp::now().to_string();
    append(&mut output, "regent-load", now.as_bytes())?;
    output.into_inner()?.flush()?;
    file.sync_all()
}

fn copy_entries(
    input: impl Read,
    output: &mut tar::Builder<impl Write>,
    file: &File,
    alias: Option<&str>,
) -> io::Result<()> {
    let mut input = tar::Archive::new(input);
    for entry in input.entries()?.raw(true) {
        let mut entry = entry?;
        let disk = rustix::fs::fstatvfs(file)?;
        if entry.size().saturating_add(RESERVE) > disk.f_bavail.saturating_mul(disk.f_frsize) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let is_manifest = *entry.path_bytes() == *b"manifest.json" && entry.size() <= MAX_MANIFEST;
        match alias.filter(|_| is_manifest) {
            Some(alias) => {
                let mut manifest: Value = serde_json::from_reader(&mut entry)?;
                add_name(&mut manifest, alias);
                append(output, "manifest.json", manifest.to_string().as_bytes())?;
            }
            None => output.append(&entry.header().clone(), &mut entry)?,
        }
    }
    // This checks gzip's checksum, and lets the writer of a pipe finish. Tar pads to a record, far below the limit.
    io::copy(&mut input.into_inner().take(16 << 20), &mut io::sink())?;
    Ok(())
}

/// Podman saves `app:1` as `localhost/app:1`, but a pod that says `app:1` looks for `docker.io/library/app:1`.
fn add_name(manifest: &mut Value, alias: &str) {
    let is_alias = |tag: &Value| tag.as_str().map(qualified_image_name).as_deref() == Some(alias);
    if let Some(Value::Array(tags)) = manifest.pointer_mut("/0/RepoTags")
        && !tags.iter().any(is_alias)
    {
        tags.push(alias.into());
    }
}

fn append(output: &mut tar::Builder<impl Write>, name: &str, content: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    output.append_data(&mut header, name, content)
}
