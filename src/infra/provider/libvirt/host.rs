//! Helpers for node files and programs on this host.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::{self, ReadError, ignore_missing};
use regent_model::name::NodeName;

use super::{Boot, NodeMedia, ProviderError, Result};

/// Creates a path atomically, unless it exists: `make` creates it under a temporary name, which is then renamed.
pub(super) fn create_once(
    node: &NodeName,
    path: &Utf8Path,
    make: impl FnOnce(&Utf8Path) -> Result<()>,
) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let partial = Utf8PathBuf::from(format!("{path}.partial"));
    remove_if_exists(node.as_str(), remove_any, &partial)?;
    make(&partial)?;
    fs::rename(&partial, path).map_err(ProviderError::io(node, "renaming", &partial))
}

/// The file next to a node's disk that records its image.
const BOOT: &str = "boot.json";

/// Reads the image of the node with this directory.
pub(super) fn boots(directory: &Utf8Path) -> Result<Option<Boot>, ReadError> {
    file::read_json(&directory.join(BOOT))
}

/// Returns the image that a node's disk belongs to. The first call records `media`'s image, which then never changes.
pub(super) fn first_boot(node: &NodeName, directory: &Utf8Path, media: &NodeMedia) -> Result<Boot> {
    if let Some(boot) = boots(directory)? {
        return Ok(boot);
    }
    remove_if_exists(node.as_str(), file::remove_remains, directory)?;
    make_directory(node, directory, 0o755)?;
    let path = directory.join(BOOT);
    file::write_json(&path, &media.boot).map_err(ProviderError::io(node, "writing", &path))?;
    Ok(media.boot.clone())
}

/// Removes a file, or a directory with all that is in it.
fn remove_any(path: &Utf8Path) -> io::Result<()> {
    match fs::symlink_metadata(path)?.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    }
}

/// Creates a directory with this mode, and its parents.
pub(super) fn make_directory(node: &NodeName, directory: &Utf8Path, mode: u32) -> Result<()> {
    fs::create_dir_all(directory)
        .and_then(|()| fs::set_permissions(directory, fs::Permissions::from_mode(mode)))
        .map_err(ProviderError::io(node, "creating", directory))
}

/// Removes a path. Succeeds if it is already gone.
pub(super) fn remove_if_exists<'a>(
    subject: &str,
    remove: impl FnOnce(&'a Utf8Path) -> io::Result<()>,
    path: &'a Utf8Path,
) -> Result<()> {
    ignore_missing(remove(path)).map_err(ProviderError::io(&subject, "removing", path))
}

/// Removes the directories that an external libvirt keeps for a removed network.
pub(super) fn remove_network_traces(network: &str) -> Result<()> {
    let directory = Utf8Path::new("/run/libvirt/network").join(network);
    remove_if_exists(network, fs::remove_dir, &directory.join("ports"))?;
    remove_if_exists(network, fs::remove_dir, &directory)
}

/// Runs a program, and fails unless it exits with 0.
pub(super) fn run(node: &NodeName, command: &mut Command) -> Result<()> {
    let program = format!("{command:?}").replace('"', "");
    let failed = |said: String| ProviderError::Program {
        node: node.clone(),
        program: program.clone(),
        said,
    };
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    // The C library's message, which `cp` repeats for every file.
    if said.contains("No space left on device") {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        return Err(ProviderError::io(node, "running", &program)(full));
    }
    Err(failed(match said.is_empty() {
        true => output.status.to_string(),
        false => said,
    }))
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;
    use crate::node::KeyPair;

    /// An overlay works only over the image that it was created for. A new image needs a recreated node.
    #[test]
    fn a_node_boots_what_it_was_made_with() {
        let directory = TempDir::new();
        let path = directory.join("m1");
        let media = |root: &str| NodeMedia {
            boot: Boot::Container {
                root: root.into(),
                containerd: None,
            },
            host: KeyPair::generate("m1").unwrap(),
            authorized: String::new(),
        };
        let (old, new) = (media("/store/old"), media("/store/new"));
        let node: NodeName = "m1".parse().unwrap();
        let boots = |media| first_boot(&node, &path, media).unwrap();
        assert_eq!(boots(&old), old.boot);
        assert_eq!(boots(&new), old.boot);
        fs::remove_dir_all(&path).unwrap();
        assert_eq!(boots(&new), new.boot);
    }

    #[test]
    fn a_partial_file_is_recreated_and_a_complete_one_is_kept() {
        let directory = TempDir::new();
        let path = directory.join("disk");
        let node: NodeName = "m1".parse().unwrap();
        let make = |text: &'static str| {
            move |partial: &Utf8Path| {
                fs::write(partial, text).map_err(ProviderError::io(&"m1", "writing", partial))
            }
        };
        let cut_short = |partial: &Utf8Path| {
            make("half")(partial)?;
            run(&"m1".parse().unwrap(), &mut Command::new("false"))
        };
        create_once(&node, &path, cut_short).unwrap_err();
        assert!(!path.exists());
        create_once(&node, &path, make("whole")).unwrap();
        create_once(&node, &path, make("another")).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "whole");
        assert_eq!(fs::read_dir(&*directory).unwrap().count(), 1);
    }
}
