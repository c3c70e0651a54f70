//! The host directories that `mounts` names.

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::MountSpec;

/// The hint for a failed [`check`]. A directory that regent created under sudo would belong to root.
pub(crate) const HINT: &str =
    "host paths are relative to this file; regent does not create them, so that they belong to you";

/// Makes the host paths of the `cluster.yaml` at `file` absolute: other commands read them from the record, in any
/// directory. Symbolic links are resolved, so that every path to the file gives the same plan.
pub(crate) fn resolve(mounts: &mut [MountSpec], file: &Utf8Path) {
    for mount in mounts {
        let path = file.with_file_name("").join(&mount.host_path);
        // Without a trailing slash.
        let path: Utf8PathBuf = path.components().collect();
        let resolved = path.canonicalize_utf8();
        let absolute = resolved.or_else(|_| camino::absolute_utf8(&path));
        mount.host_path = absolute.unwrap_or(path);
    }
}

/// Describes the first host path that is not a directory.
pub(crate) fn check(mounts: &[MountSpec]) -> Result<(), String> {
    mounts.iter().try_for_each(|mount| {
        let path = &mount.host_path;
        match path.metadata() {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(format!("cannot mount {path}: it is not a directory")),
            Err(error) => Err(format!("cannot mount {path}: {error}")),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use regent_model::config::{Driver, DriverDecision, Machine};
    use regent_testing::TempDir;

    use crate::cluster_file::{ClusterFile, ClusterFileError};

    #[test]
    fn a_mount_needs_an_existing_directory_and_selects_containers() {
        let root = &*TempDir::new();
        let (file, source) = (root.join("cluster.yaml"), root.join("src"));
        let text = "apiVersion: regent/v1\nname: demo\nmounts: [./src/:/src]\n";
        fs::write(&file, text).unwrap();
        let read = || {
            ClusterFile::read(&file, &Machine::default(), |_| {
                Ok(DriverDecision {
                    driver: Driver::Qemu,
                    reason: String::new(),
                })
            })
        };
        let error = || match read() {
            Err(ClusterFileError::Wrong(error)) => error.to_string(),
            other => panic!("{other:?}"),
        };
        assert!(error().contains("No such file") && !source.exists());
        fs::write(&source, "").unwrap();
        assert!(error().contains("it is not a directory"));
        fs::remove_file(&source).unwrap();
        fs::create_dir(&source).unwrap();
        let plan = read().unwrap().plan;
        assert_eq!(plan.driver, Driver::Lxc);
        let mount = &plan.workers().next().unwrap().mounts[0];
        assert_eq!(mount.host_path, source.canonicalize_utf8().unwrap());
    }
}
