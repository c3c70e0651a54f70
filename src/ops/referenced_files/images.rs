//! Archives of container images for every node: OCI layouts or `docker save`, as tar files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::chain;
use regent_model::file::text::open;
use regent_model::plan::ImageArchive;
use regent_store::Sha256;
use serde::Deserialize;

use super::{ReferencedFileError, ValidationError, unless_errors, unreadable};

/// The size limit of an index, which normally has a few kilobytes.
const MAX_INDEX: u64 = 1 << 20;

/// Why no pod could use an archive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("not a complete tar archive; if it is compressed, unpack it with `gunzip`")]
    NotTar,
    #[error(
        "its images are for {0}, but nodes are amd64; build or pull them with `--platform linux/amd64`"
    )]
    OtherArchitectures(String),
    #[error("the archive has no images: it needs oci-layout and index.json, or manifest.json")]
    NoImages,
    #[error("its {0} is damaged")]
    Damaged(&'static str, #[source] serde_json::Error),
    #[error("its image is named `{0}`, but pods would look for `{1}`; save it under that name")]
    Unqualified(String, String),
    #[error("its images have no name that a pod could use; save them by name and tag")]
    Unnamed,
}

/// An image configuration, with its CPU architecture as Go names it.
#[derive(Deserialize)]
struct Configuration {
    architecture: String,
}

/// `manifest.json`, as `docker save` writes it.
#[derive(Deserialize)]
struct Saved {
    #[serde(rename = "RepoTags")]
    tags: Option<Vec<String>>,
}

/// `index.json` of an OCI layout.
#[derive(Deserialize)]
struct Index {
    #[serde(default)]
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// Inspects the image archives. `root` is the directory of `cluster.yaml`.
///
/// # Errors
/// When an archive is unreadable, or has no image that a pod could use.
pub(super) fn read(
    root: &Utf8Path,
    archives: &[Utf8PathBuf],
) -> Result<Vec<ImageArchive>, ReferencedFileError> {
    let (mut found, mut mistakes): (Vec<ImageArchive>, _) = (Vec::new(), Vec::new());
    for archive in archives {
        let path = root.join(archive);
        let inspected = inspect(&path).map_err(unreadable("images", &path));
        match inspected? {
            Ok((sha256, names)) => found.push(ImageArchive {
                file: archive.clone(),
                // Later commands read it from any directory.
                source: camino::absolute_utf8(&path).map_err(unreadable("images", &path))?,
                sha256: sha256.to_string(),
                names,
                versioned: false,
            }),
            Err(error) => mistakes.push(ValidationError::of_file(&path, chain(&error))),
        }
    }
    unless_errors(found, mistakes)
}

/// Returns the archive's hash and image names, or the reason why it is unusable.
pub(crate) fn inspect(
    path: &Utf8Path,
) -> io::Result<Result<(Sha256, BTreeSet<String>), ArchiveError>> {
    let sha256 = Sha256::of_all(open(path)?)?;
    let names = contents(path)?.and_then(|contents| {
        contents.runs()?;
        contents.names()
    });
    Ok(names.map(|names| (sha256, names)))
}

/// The image metadata in an archive.
#[derive(Default)]
struct Contents {
    /// Whether the archive is an OCI layout. containerd then reads `index.json` instead of `manifest.json`.
    layout: bool,
    index: Option<Vec<u8>>,
    saved: Option<Vec<u8>>,
    /// The architectures that its images declare.
    architectures: BTreeSet<String>,
}

fn contents(path: &Utf8Path) -> io::Result<Result<Contents, ArchiveError>> {
    let mut tar = tar::Archive::new(BufReader::new(File::open(path)?));
    let mut contents = Contents::default();
    for entry in tar.entries()? {
        let Ok(mut entry) = entry else {
            return Ok(Err(ArchiveError::NotTar));
        };
        let file = entry.path_bytes().into_owned();
        let text = match file.strip_prefix(b"./").unwrap_or(&file) {
            b"oci-layout" => {
                contents.layout = true;
                continue;
            }
            b"index.json" => &mut contents.index,
            b"manifest.json" => &mut contents.saved,
            // Any small entry may be an image configuration.
            _ if entry.size() <= MAX_INDEX => {
                let mut text = Vec::new();
                entry.read_to_end(&mut text)?;
                contents.architectures.extend(architecture(&text));
                continue;
            }
            _ => continue,
        };
        entry.take(MAX_INDEX).read_to_end(text.insert(Vec::new()))?;
    }
    Ok(Ok(contents))
}

/// Returns the architecture if `text` is an image configuration. Attestations declare `unknown`.
fn architecture(text: &[u8]) -> Option<String> {
    let Configuration { architecture } = serde_json::from_slice(text).ok()?;
    (!matches!(&*architecture, "" | "unknown")).then_some(architecture)
}

impl Contents {
    /// Checks that nodes can run at least one image. Otherwise the import fails, or the pods exit at once.
    fn runs(&self) -> Result<(), ArchiveError> {
        let all: Vec<_> = self.architectures.iter().map(String::as_str).collect();
        match all.is_empty() || all.iter().any(|one| matches!(*one, "amd64" | "386")) {
            true => Ok(()),
            false => Err(ArchiveError::OtherArchitectures(all.join(", "))),
        }
    }

    /// The names under which containerd will have the images, or why no pod could use them.
    fn names(self) -> Result<BTreeSet<String>, ArchiveError> {
        let (file, names) = match (self.layout, self.index, self.saved) {
            (true, Some(text), _) => ("index.json", of_index(&text)),
            (false, _, Some(text)) => ("manifest.json", of_saved(&text)),
            _ => return Err(ArchiveError::NoImages),
        };
        let names = names.map_err(|error| ArchiveError::Damaged(file, error))?;
        // Pods can reference only fully qualified names.
        let usable = names.iter().filter(|&name| qualified_name(name) == *name);
        let usable: BTreeSet<_> = usable.cloned().collect();
        match (usable.is_empty(), names.first()) {
            (false, _) => Ok(usable),
            (true, Some(name)) => Err(ArchiveError::Unqualified(
                name.clone(),
                qualified_name(name),
            )),
            (true, None) => Err(ArchiveError::Unnamed),
        }
    }
}

/// Returns the names in `manifest.json`, which containerd qualifies on import.
fn of_saved(text: &[u8]) -> serde_json::Result<Vec<String>> {
    let all: Vec<Saved> = serde_json::from_slice(text)?;
    let tags = all
        .into_iter()
        .flat_map(|saved| saved.tags.unwrap_or_default());
    Ok(tags.map(|tag| qualified_name(&tag)).collect())
}

/// Returns the names in `index.json`, unchanged. containerd prefers its own annotation, and otherwise uses the OCI
/// annotation unless that is only a tag.
fn of_index(text: &[u8]) -> serde_json::Result<Vec<String>> {
    let index: Index = serde_json::from_slice(text)?;
    let names = index.manifests.into_iter().filter_map(|manifest| {
        let annotation = |key: &str| manifest.annotations.get(key).cloned();
        let named = |name: &String| name.contains(['/', ':', '@']);
        annotation("io.containerd.image.name")
            .or_else(|| annotation("org.opencontainers.image.ref.name").filter(named))
    });
    Ok(names.collect())
}

/// Qualifies an image name as the kubelet does: `app` becomes `docker.io/library/app:latest`.
pub(crate) fn qualified_name(name: &str) -> String {
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => ("docker.io", name),
    };
    let library = match host == "docker.io" && !path.contains('/') {
        true => "library/",
        false => "",
    };
    let tag = match path.contains(':') {
        true => "",
        false => ":latest",
    };
    format!("{host}/{library}{path}{tag}")
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, assert_fails};

    use super::*;
    use crate::fixture::tar_of;

    fn names(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let root = TempDir::new();
        std::fs::write(root.join("app.tar"), tar_of(files)).unwrap();
        match read(&root, &["app.tar".into()]) {
            Ok(archives) => Ok(archives[0].names.iter().cloned().collect()),
            Err(error) => Err(error.to_string().replace(root.as_str(), "")),
        }
    }

    const LAYOUT: (&str, &str) = ("oci-layout", r#"{"imageLayoutVersion": "1.0.0"}"#);

    /// The expected names come from containerd 1.7.24.
    #[test]
    fn images_are_named_as_containerd_names_them() {
        let saved = r#"[{"Config": "c", "RepoTags": ["app:1", "me/app:1", "localhost/x:1", "old"]}, {"RepoTags": null}]"#;
        assert_eq!(
            names(&[("layer", "x"), ("manifest.json", saved)]).unwrap(),
            [
                "docker.io/library/app:1",
                "docker.io/library/old:latest",
                "docker.io/me/app:1",
                "localhost/x:1"
            ]
        );
        let index = r#"{"manifests": [
            {"annotations": {"io.containerd.image.name": "registry.example.com/a:1", "org.opencontainers.image.ref.name": "1"}},
            {"annotations": {"org.opencontainers.image.ref.name": "example.com:5000/b:2"}},
            {"annotations": {"org.opencontainers.image.ref.name": "me/c:1"}},
            {"annotations": {"org.opencontainers.image.ref.name": "latest"}}]}"#;
        let expected = ["example.com:5000/b:2", "registry.example.com/a:1"];
        let layout = [("./oci-layout", LAYOUT.1), ("./index.json", index)];
        assert_eq!(names(&layout).unwrap(), expected);
        // `docker save` writes both files, and containerd reads only one.
        let both = [("manifest.json", saved), ("index.json", index), LAYOUT];
        assert_eq!(names(&both).unwrap(), expected);
        assert_eq!(names(&both[..2]).unwrap().len(), 4);
    }

    /// For example, images saved on an ARM laptop.
    #[test]
    fn images_for_other_processors_are_refused() {
        let saved = (
            "manifest.json",
            r#"[{"Config": "c", "RepoTags": ["app:1"]}]"#,
        );
        let arm = ("c", r#"{"architecture": "arm64"}"#);
        assert_fails(names(&[arm, saved]), "its images are for arm64");
        // An image may support several architectures.
        let own = ("d", r#"{"architecture": "amd64"}"#);
        assert_eq!(names(&[own, arm, saved]).unwrap().len(), 1);
    }

    #[test]
    fn unusable_archives_are_reported() {
        let short = r#"{"manifests": [{"annotations": {"io.containerd.image.name": "me/app:1"}}]}"#;
        for (files, expected) in [
            (&[("layer", "x")][..], "/app.tar: the archive has no images"),
            (&[LAYOUT], "/app.tar: the archive has no images"),
            (
                &[("index.json", "{}")],
                "/app.tar: the archive has no images",
            ),
            (
                &[LAYOUT, ("index.json", r#"{"manifests": [{}]}"#)],
                "/app.tar: its images have no name",
            ),
            (
                &[LAYOUT, ("index.json", short)],
                "/app.tar: its image is named `me/app:1`, but pods would look for `docker.io/me/app:1`",
            ),
            (
                &[("manifest.json", "{")],
                "/app.tar: its manifest.json is damaged",
            ),
        ] {
            let error = names(files).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        let root = TempDir::new();
        let error = read(&root, &["none.tar".into()]).unwrap_err();
        assert!(matches!(error, ReferencedFileError::Read { .. }), "{error}");
        std::fs::write(root.join("a.tar"), vec![31_u8; 2048]).unwrap();
        assert_fails(read(&root, &["a.tar".into()]), "not a complete tar archive");
    }
}
