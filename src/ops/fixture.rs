//! Files and images for the tests of the use cases.

use std::fs;

use camino::Utf8PathBuf;
use regent_store::image::NodeImage;
use tempfile::TempDir;

/// A temporary directory with these files, each as its path and text. Dropping the first value removes it.
pub(super) fn scratch(files: &[(&str, &str)]) -> (TempDir, Utf8PathBuf) {
    let scratch = tempfile::tempdir().unwrap();
    let root = Utf8PathBuf::try_from(scratch.path().to_owned()).unwrap();
    for (name, text) in files {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), text).unwrap();
    }
    (scratch, root)
}

/// A tar archive with these files.
pub(super) fn tar_of(files: &[(&str, &str)]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        tar.append_data(&mut header, name, text.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap()
}

/// An image with these parts, each as its name and path.
pub(super) fn image(parts: &[(&str, &str)]) -> NodeImage {
    let parts = parts.iter().map(|&(name, path)| (name.into(), path.into()));
    NodeImage {
        root: "/store/root".into(),
        containerd: "/store/containerd".into(),
        machine: None,
        parts: parts.collect(),
    }
}
