//! The root file system of a node.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;

use camino::Utf8Path;

use super::embedded::{self, Embedded};
use super::link::link_tree;
use super::recipe::NodeRecipe;
use crate::layout::write_file;
use crate::{Build, BuildError, Builder, Derivation, Encoding, FileError, at, remove};

/// Debian with the binaries of Kubernetes and regent's own files. A container's root file system, and what a
/// virtual machine's disk is made of.
#[derive(Debug)]
pub(super) struct NodeRoot {
    /// Debian.
    pub debian: Arc<Derivation>,
    /// The name and derivation of each binary. A name with a slash is a path below the root; the others are in
    /// `/usr/bin`.
    pub binaries: Vec<(String, Arc<Derivation>)>,
    /// The other directories, links and masks.
    pub recipe: NodeRecipe,
}

/// The directory of CNI plugins, which `/opt/cni/bin` links to.
pub(super) const CNI_PLUGINS: &str = "usr/lib/cni";

/// The directory below `images/` whose files a node has.
const FILES: &str = "node";

impl Builder for NodeRoot {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("node-root/1");
        encoding.texts(self.binaries.iter().map(|(name, _)| name));
        encoding.list(embedded::directory(FILES).iter(), |encoding, file| {
            encoding.text(file.path).text(file.content);
        });
        self.recipe.encode(encoding);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        // Binaries come first, so that the slowest builds start earliest.
        let binaries = self.binaries.iter().map(|(_, binary)| binary);
        binaries.chain([&self.debian]).cloned().collect()
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let root = &build.out;
        link_tree(build.input(&self.debian), root)?;
        apply_recipe(root, &self.recipe, &embedded::directory(FILES))?;
        for (name, binary) in &self.binaries {
            let path = match name.contains('/') {
                true => prepare_path(root, name)?,
                false => prepare_path(root, &format!("usr/bin/{name}"))?,
            };
            link_tree(build.input(binary), &path)?;
        }
        Ok(())
    }
}

/// Applies a recipe and its files to the tree at `root`, without writing into hard-linked files.
pub(super) fn apply_recipe(
    root: &Utf8Path,
    recipe: &NodeRecipe,
    files: &[Embedded],
) -> Result<(), FileError> {
    for path in &recipe.remove {
        remove(&root.join(path))?;
    }
    for directory in &recipe.directories {
        let path = root.join(directory);
        fs::create_dir_all(&path).map_err(at(&path))?;
    }
    for file in files {
        let path = prepare_path(root, file.path)?;
        write_file(&path, file.content.as_bytes(), file.mode())?;
    }
    let masks = recipe
        .masks
        .iter()
        .map(|unit| (format!("etc/systemd/system/{unit}"), "/dev/null".to_owned()));
    for (link, target) in recipe.links.clone().into_iter().chain(masks) {
        let path = prepare_path(root, &link)?;
        symlink(target, &path).map_err(at(&path))?;
    }
    Ok(())
}

/// Creates a path's parent directory and removes any existing file. Files are shared with other trees, so they must be
/// replaced, never overwritten.
pub(super) fn prepare_path(root: &Utf8Path, path: &str) -> Result<camino::Utf8PathBuf, FileError> {
    let path = root.join(path);
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(at(directory))?;
    }
    remove(&path)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use regent_model::event::Events;
    use regent_testing::TempDir;

    use super::super::recipe;
    use super::*;
    use crate::Store;
    use crate::fixture::stub;

    #[test]
    fn a_node_root_is_debian_with_our_files_and_the_same_bits_each_time() {
        let files = &[
            ("etc/containerd/config.toml", "Debian's own"),
            (
                "etc/systemd/system/getty.target.wants/getty@tty1.service",
                "",
            ),
            ("usr/bin/env", "coreutils"),
        ];
        let debian = stub("debian", files);
        let binary = stub("kubelet", &[("", "ELF")]);
        let root = NodeRoot {
            debian: Arc::clone(&debian),
            binaries: vec![("kubelet".into(), binary)],
            recipe: recipe::node().unwrap(),
        };
        let root = Derivation::build("node-root", root).unwrap();

        let directory = TempDir::new();
        let store = Store::open(&directory).unwrap();
        let path = store.realise(&root, &Events::none()).unwrap();
        let mode = |below: &str| fs::symlink_metadata(path.join(below)).unwrap().mode() & 0o777;
        assert_eq!(mode("usr/lib/regent/node-init"), 0o755);
        assert_eq!(mode("etc/systemd/system/kubelet.service"), 0o644);
        assert_eq!(
            fs::read_to_string(path.join("usr/bin/kubelet")).unwrap(),
            "ELF"
        );
        assert_eq!(
            fs::read_link(path.join("opt/cni/bin")).unwrap().to_str(),
            Some("/usr/lib/cni")
        );
        assert!(!path.join("etc/systemd/system/getty.target.wants").exists());
        let config =
            |root: &Utf8Path| fs::read_to_string(root.join("etc/containerd/config.toml")).unwrap();
        assert!(config(&path).contains("SystemdCgroup = true"));
        assert_eq!(
            config(&store.output(debian.path())),
            "Debian's own",
            "written through a hard link"
        );

        let checked = store
            .check(&Derivation::closure([&root]), &Events::none())
            .unwrap();
        assert_eq!(checked.len(), 3);
        assert!(
            checked
                .iter()
                .all(|checked| checked.first_difference.is_none()),
            "{checked:?}"
        );
    }
}
