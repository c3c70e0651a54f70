//! Packs store paths for transfer to servers, which have no store.

use std::fs::{self, File};
use std::io::{self, Seek as _, Write as _};
use std::process::{Command, Stdio};

use camino::{Utf8Path, Utf8PathBuf};

/// Returns a `tar` command that writes a path to standard output in 64 KiB blocks, the size of a pipe buffer.
fn archive(path: &Utf8Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["-b", "128", "--numeric-owner", "-cf", "-"])
        .args(["--xattrs", "--xattrs-include=*"])
        .args(["-C", path.as_str(), "."]);
    tar
}

/// Compresses a path to less than a third, once for all receivers. The result is kept with the builders' caches. It is
/// wrapped as a Debian package, because dpkg can unpack zstd on servers without `zstd`.
///
/// # Errors
/// When the disk is full, or `zstd` is not installed.
pub fn packed(path: &Utf8Path) -> io::Result<Utf8PathBuf> {
    cached(path, "deb", pack)
}

/// Like [`packed`], as a tar file for a server that has only gzip.
///
/// # Errors
/// When the disk is full.
pub fn gzipped(path: &Utf8Path) -> io::Result<Utf8PathBuf> {
    cached(path, "tgz", |path, file| {
        compress(path, "gzip -1", file)?;
        file.sync_all()
    })
}

/// Returns the file with this extension for a path, which `pack` writes unless the cache has it.
fn cached(
    path: &Utf8Path,
    extension: &str,
    pack: fn(&Utf8Path, &mut File) -> io::Result<()>,
) -> io::Result<Utf8PathBuf> {
    let (Some(store), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let directory = store.join(".cache/sent");
    fs::create_dir_all(&directory)?;
    let [whole, part, lock] =
        [extension, "part", "lock"].map(|kind| directory.join(format!("{name}.{kind}")));
    // Transfers to several servers start at the same time.
    let lock = File::create(lock)?;
    lock.lock()?;
    if !whole.exists() {
        // A killed process's child may still be writing to the old file.
        let _ = fs::remove_file(&part);
        let packing = File::create_new(&part).and_then(|mut file| pack(path, &mut file));
        // The disk may be full.
        packing.inspect_err(|_| drop(fs::remove_file(&part)))?;
        fs::rename(part, &whole)?;
    }
    Ok(whole)
}

/// Appends a path to a file, as a tar archive that `program` compresses.
fn compress(path: &Utf8Path, program: &str, file: &File) -> io::Result<()> {
    let ended = archive(path)
        .args(["-I", program])
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(Stdio::null())
        .status()?;
    match ended.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("tar: {ended}"))),
    }
}

fn pack(path: &Utf8Path, file: &mut File) -> io::Result<()> {
    file.write_all(head(0).as_bytes())?;
    compress(path, "zstd -q -T0", file)?;
    let length = file.metadata()?.len() - head(0).len() as u64;
    file.rewind()?;
    file.write_all(head(length).as_bytes())?;
    file.sync_all()
}

/// Returns the header of a Debian package (`deb(5)`) that has only `length` bytes of data.
fn head(length: u64) -> String {
    let member = |name: &str, length: u64| {
        format!("{name:<16}0           0     0     100644  {length:<10}`\n")
    };
    format!(
        "!<arch>\n{}2.0\n{}{}",
        member("debian-binary", 4),
        member("control.tar", 0),
        member("data.tar.zst", length)
    )
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn failed_packing_leaves_no_file() {
        let store = &*TempDir::new();
        packed(&store.join("missing")).unwrap_err();
        assert!(!store.join(".cache/sent/missing.part").exists());
    }
}
