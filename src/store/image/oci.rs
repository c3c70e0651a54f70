//! Container images, assembled by regent itself: one archive in the OCI layout, with layers that are plain tar.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Architecture;
use serde_json::json;

use super::parts::encode_architecture;
use crate::oci::MANIFEST;
use crate::owner::owner;
use crate::tree::{below, walk};
use crate::{Build, BuildError, Builder, Derivation, Encoding, Sha256, Sha256Writer, at};

/// An image of binaries, optionally on a base layer of programs and libraries.
#[derive(Debug)]
pub(super) struct OciImage {
    /// Its name in a node's containerd.
    pub reference: String,
    /// The default entrypoint.
    pub entrypoint: Vec<String>,
    /// The lowest layer.
    pub base: Option<Arc<Derivation>>,
    /// The files of the upper layer, mode 0755: path below the root, and where the content comes from.
    pub files: Vec<(String, Arc<Derivation>)>,
    /// The output of [`CaBundle`], for a layer of its own that images share.
    pub ca_bundle: Option<Arc<Derivation>>,
    /// The default user, as `UID:GID`.
    pub user: Option<String>,
    /// Whether `files` get the capability `cap_net_bind_service`, which a user other than root needs for port 53.
    pub binds_low_ports: bool,
    pub architecture: Architecture,
}

/// A tree with only the CA bundle of a Debian root file system.
#[derive(Debug)]
pub(super) struct CaBundle(pub Arc<Derivation>);

const CA_BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";

impl Builder for CaBundle {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("ca-bundle/1");
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.0)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let bundle = build.input(&self.0).join(CA_BUNDLE);
        let install = build.command("install").args(["-D", "-m", "644"]);
        install.args([bundle, build.out.join(CA_BUNDLE)]).run()
    }
}

/// The PAX record for `cap_net_bind_service=+ep`: a `vfs_cap_data` of revision 2, with bit 10 permitted and effective.
const NET_BIND_SERVICE: (&str, &[u8]) = (
    "SCHILY.xattr.security.capability",
    &[1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
);

impl Builder for OciImage {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("oci-image/2")
            .text(&self.reference)
            .texts(&self.entrypoint);
        encoding.number(self.base.is_some().into());
        encoding.number(self.ca_bundle.is_some().into());
        encoding.text(self.user.as_deref().unwrap_or_default());
        encoding.number(self.binds_low_ports.into());
        encoding.texts(self.files.iter().map(|(path, _)| path));
        encode_architecture(encoding, self.architecture);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.base
            .iter()
            .chain(&self.ca_bundle)
            .chain(self.files.iter().map(|(_, file)| file))
            .cloned()
            .collect()
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let mut layers = Vec::new();
        for tree in self.ca_bundle.iter().chain(&self.base) {
            let (file, tree) = (build.scratch.join(tree.name()), build.input(tree));
            layers.push(Blob::layer(&file, |tar| {
                append_tree(tar, tree.as_std_path())
            })?);
        }
        layers.push(Blob::layer(&build.scratch.join("files"), |tar| {
            self.files.iter().try_for_each(|(path, file)| {
                if self.binds_low_ports {
                    tar.append_pax_extensions([NET_BIND_SERVICE])?;
                }
                append_binary(tar, path, &build.input(file))
            })
        })?);
        self.archive(&build.out, &layers).map_err(at(&build.out))?;
        Ok(())
    }
}

impl OciImage {
    /// An image that has only these files, and runs the first as root.
    pub(super) fn new(
        reference: &str,
        files: Vec<(String, Arc<Derivation>)>,
        architecture: Architecture,
    ) -> Self {
        Self {
            reference: reference.to_owned(),
            entrypoint: Vec::from_iter(files.first().map(|(path, _)| format!("/{path}"))),
            base: None,
            files,
            ca_bundle: None,
            user: None,
            binds_low_ports: false,
            architecture,
        }
    }

    /// Writes the layers, the manifest and the index.
    fn archive(&self, out: &Utf8Path, layers: &[Blob]) -> io::Result<()> {
        let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        let digests: Vec<String> = layers.iter().map(Blob::digest).collect();
        let mut config = json!({
            "architecture": self.architecture,
            "config": { "Entrypoint": self.entrypoint, "Env": [path] },
            "os": "linux",
            "rootfs": { "diff_ids": digests, "type": "layers" },
        });
        if let Some(user) = &self.user {
            config["config"]["User"] = json!(user);
        }
        let config = config.to_string();
        let manifest = json!({
            "config": described("application/vnd.oci.image.config.v1+json", config.as_bytes()),
            "layers": layers.iter().map(Blob::describe).collect::<Vec<_>>(),
            "mediaType": MANIFEST,
            "schemaVersion": 2,
        });
        let manifest = manifest.to_string();
        let mut entry = described(MANIFEST, manifest.as_bytes());
        entry["annotations"] = json!({ "io.containerd.image.name": self.reference, "org.opencontainers.image.ref.name": self.reference });
        let index = json!({ "manifests": [entry], "schemaVersion": 2 });

        let mut tar = tar::Builder::new(io::BufWriter::new(File::create(out)?));
        let layout = json!({ "imageLayoutVersion": "1.0.0" });
        for (path, text) in [
            ("oci-layout".to_owned(), layout.to_string()),
            ("index.json".to_owned(), index.to_string()),
            (blob_path(Sha256::of(config.as_bytes())), config),
            (blob_path(Sha256::of(manifest.as_bytes())), manifest),
        ] {
            append(&mut tar, &path, 0o644, text.len() as u64, text.as_bytes())?;
        }
        for layer in layers {
            let file = File::open(&layer.file)?;
            append(&mut tar, &blob_path(layer.sha256), 0o644, layer.size, file)?;
        }
        tar.into_inner()?.flush()
    }
}

fn blob_path(sha256: Sha256) -> String {
    format!("blobs/sha256/{sha256}")
}

fn described(media_type: &str, bytes: &[u8]) -> serde_json::Value {
    json!({ "digest": format!("sha256:{}", Sha256::of(bytes)), "mediaType": media_type, "size": bytes.len() })
}

/// A layer on disk.
struct Blob {
    file: Utf8PathBuf,
    sha256: Sha256,
    size: u64,
}

type Tar = tar::Builder<Sha256Writer<io::BufWriter<File>>>;

impl Blob {
    fn layer(
        file: &Utf8Path,
        append: impl FnOnce(&mut Tar) -> io::Result<()>,
    ) -> Result<Self, BuildError> {
        let write = || {
            let mut tar =
                tar::Builder::new(Sha256Writer::new(io::BufWriter::new(File::create(file)?)));
            append(&mut tar)?;
            let (mut inner, sha256, size) = tar.into_inner()?.finish();
            inner.flush()?;
            Ok(Self {
                file: file.to_owned(),
                sha256,
                size,
            })
        };
        Ok(write().map_err(at(file))?)
    }

    fn digest(&self) -> String {
        format!("sha256:{}", self.sha256)
    }

    fn describe(&self) -> serde_json::Value {
        json!({ "digest": self.digest(), "mediaType": "application/vnd.oci.image.layer.v1.tar", "size": self.size })
    }
}

fn append_binary(tar: &mut Tar, path: &str, file: &Utf8Path) -> io::Result<()> {
    let file = File::open(file)?;
    append(tar, path, 0o755, file.metadata()?.len(), file)
}

fn append<W: Write>(
    tar: &mut tar::Builder<W>,
    path: &str,
    mode: u32,
    size: u64,
    content: impl Read,
) -> io::Result<()> {
    let mut header = header(tar::EntryType::Regular, mode);
    header.set_size(size);
    tar.append_data(&mut header, path, content)
}

/// Returns a header without a timestamp or owner.
fn header(kind: tar::EntryType, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    header
}

/// Appends everything below `top`, parents first, siblings in the order of their names.
fn append_tree(tar: &mut Tar, top: &Path) -> io::Result<()> {
    walk(top, &mut |source, metadata| {
        let path = below(top, source);
        let entry = |kind| {
            let mut header = header(kind, metadata.mode() & 0o7777);
            let (uid, gid) = owner(metadata);
            header.set_uid(uid.into());
            header.set_gid(gid.into());
            header
        };
        if source == top {
            Ok(())
        } else if metadata.is_dir() {
            tar.append_data(&mut entry(tar::EntryType::Directory), &path, io::empty())
        } else if metadata.is_symlink() {
            let target = fs::read_link(source)?;
            tar.append_link(&mut entry(tar::EntryType::Symlink), &path, target)
        } else if metadata.is_file() {
            let mut header = entry(tar::EntryType::Regular);
            header.set_size(metadata.len());
            tar.append_data(&mut header, &path, File::open(source)?)
        } else {
            // A node cannot unpack a device, and a socket is meaningless in an image.
            let reason = format!("{} is not a file, directory or symlink", source.display());
            Err(io::Error::other(reason))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes an image of a small tree and a binary, and returns the archive's bytes.
    fn image(directory: &Path) -> Vec<u8> {
        let tree = directory.join("tree");
        fs::create_dir_all(tree.join("usr/bin")).unwrap();
        fs::write(tree.join("usr/bin/nft"), "nft").unwrap();
        std::os::unix::fs::symlink("usr/bin", tree.join("bin")).unwrap();
        let directory = Utf8Path::from_path(directory).unwrap();
        let binary = directory.join("binary");
        fs::write(&binary, "binary").unwrap();
        let mut image = OciImage::new("example/app:1", Vec::new(), Architecture::Amd64);
        image.entrypoint = vec!["/app".into()];
        let layers = [
            Blob::layer(&directory.join("base"), |tar| append_tree(tar, &tree)).unwrap(),
            Blob::layer(&directory.join("files"), |tar| {
                append_binary(tar, "app", &binary)
            })
            .unwrap(),
        ];
        let out = directory.join("out.tar");
        image.archive(&out, &layers).unwrap();
        fs::read(out).unwrap()
    }

    #[test]
    fn images_are_reproducible() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert_eq!(image(one.path()), image(two.path()));
    }

    #[test]
    fn blob_names_match_their_content() {
        let directory = tempfile::tempdir().unwrap();
        let bytes = image(directory.path());
        let mut archive = tar::Archive::new(bytes.as_slice());
        let mut files = std::collections::BTreeMap::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut content = Vec::new();
            entry.read_to_end(&mut content).unwrap();
            files.insert(entry.path().unwrap().to_str().unwrap().to_owned(), content);
        }
        for (path, content) in files.iter().filter(|(path, _)| path.starts_with("blobs/")) {
            assert_eq!(*path, blob_path(Sha256::of(content)));
        }
        let follow = |digest: &serde_json::Value| {
            let digest = digest.as_str().unwrap().strip_prefix("sha256:").unwrap();
            files[&format!("blobs/sha256/{digest}")].as_slice()
        };
        let index: serde_json::Value = serde_json::from_slice(&files["index.json"]).unwrap();
        assert_eq!(
            index["manifests"][0]["annotations"]["io.containerd.image.name"],
            "example/app:1"
        );
        let manifest: serde_json::Value =
            serde_json::from_slice(follow(&index["manifests"][0]["digest"])).unwrap();
        let config: serde_json::Value =
            serde_json::from_slice(follow(&manifest["config"]["digest"])).unwrap();
        assert_eq!(
            config["rootfs"]["diff_ids"][1],
            manifest["layers"][1]["digest"]
        );
        let mut base = tar::Archive::new(follow(&manifest["layers"][0]["digest"]));
        let paths: Vec<_> = base
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().into_owned())
            .collect();
        assert_eq!(
            paths,
            ["bin", "usr", "usr/bin", "usr/bin/nft"].map(Path::new)
        );
    }
}
