//! Files and images for the tests of the use cases.

use regent_store::image::NodeImage;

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
