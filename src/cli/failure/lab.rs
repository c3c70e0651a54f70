//! Exit codes and hints for errors of a lab and its files.

use std::io::ErrorKind;

use regent_infra::host_checks::TRIAL;
use regent_infra::lab::LabError;
use regent_infra::provider::ProviderError;
use regent_model::file::ReadError;
use regent_model::name::NodeName;

use super::Failure;

/// The hint for a state directory that this user cannot use.
const OTHER_OWNER: &str =
    "only its owner can use a state directory; for root's, run the command with sudo";

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let path = error.path().to_owned();
        let is_in = |directory: &str| {
            path.parent()
                .is_some_and(|above| above.ends_with(directory))
        };
        let hint = match (&error, path.file_name().unwrap_or_default()) {
            (ReadError::Io { source, .. }, _) if source.kind() == ErrorKind::PermissionDenied => {
                return Self::machine(error).hint(OTHER_OWNER);
            }
            (ReadError::Io { .. }, _) => return Self::operation(error),
            (ReadError::Later { .. }, _) => "use the regent version that wrote it, or a newer one".to_owned(),
            (_, "lab.json" | "secrets.json") => {
                "nothing was written; restore a copy of the file, or remove the cluster with `regent down`"
                    .to_owned()
            }
            (_, "boot.json") => {
                "nothing was written; restore a copy of the file (nodes of one role that were created together have the same one), or \
                 recreate the node with `regent replace NODE`"
                    .to_owned()
            }
            (_, TRIAL) => format!("run `rm {path}`; it only caches the virtualisation test, which will run again"),
            (_, "settings.json") => format!(
                "run `rm {path}`; host settings that regent has raised will then not be reverted"
            ),
            // The host's registration of a lab, and the lab's garbage collection root in the store.
            _ if is_in("labs") => {
                format!("if the file belongs to this cluster, run `rm {path}`, and `regent up` recreates it")
            }
            _ if is_in(".roots") => format!(
                "`regent up` recreates it for its cluster; if that cluster no longer exists, run `rm {path}`"
            ),
            _ => format!(
                "nothing was written; restore a copy of the file, or run `rm {path}` if nothing that it describes is still running"
            ),
        };
        Self::operation(error).hint(hint)
    }
}

impl From<LabError> for Failure {
    fn from(error: LabError) -> Self {
        match error {
            LabError::File(error) => error.into(),
            LabError::Incomplete { .. } => Self::operation(error).hint(
                "nothing was written; restore a copy of the file, or remove the cluster with `regent down`",
            ),
            LabError::OtherLab {
                ref path,
                ref cluster,
            } => {
                let directory = path.parent().unwrap_or(path);
                let copied = format!(
                    "nothing was changed; if {directory} is a copy, `rm -r {directory}` removes only the copy; if it was renamed, rename it back to `{cluster}`"
                );
                Self::operation(error).hint(copied).hint(
                    "if only this file was copied, restore the cluster's own or delete it; `regent down` then uses the host's registration of the cluster",
                )
            }
            LabError::Copy { ref copy, ref root } => {
                let moved = format!(
                    "nothing was changed; if the directory has permanently moved to {copy}, run `mv {root} {root}.moved` and try again"
                );
                let copied = format!(
                    "if the original is still in {root}, select its state directory with `--state`; `rm -r {copy}` removes only the copy"
                );
                Self::operation(error).hint(moved).hint(copied)
            }
            LabError::Foreign { .. } => Self::operation(error).hint(
                "nothing in it was changed; move it away, or choose another state directory with `--state`",
            ),
            LabError::NoKey { .. } => Self::operation(error).hint(
                "nothing was written; restore a newer copy of the file, or remove the cluster with `regent down`",
            ),
            LabError::Snapshot { ref name, .. } => {
                let hint = format!("the lab itself is intact; `regent snapshot rm {name}` removes the snapshot");
                Self::operation(error).hint(hint)
            }
            LabError::NoSnapshot(_) | LabError::SnapshotTaken(_) => {
                Self::operation(error).hint("run `regent snapshot list` to see the existing snapshots")
            }
            LabError::Missing { package, .. } => {
                Self::machine(error).hint(format!("install it: `apt-get install {package}`"))
            }
            LabError::Io { ref source, .. } if source.kind() == ErrorKind::PermissionDenied => {
                Self::machine(error).hint(OTHER_OWNER)
            }
            LabError::Access(error) => {
                let remedy = error.remedy();
                // The usual hint for a full disk is about regent's own directories.
                Self::new(super::Kind::Operation, error).hint(remedy)
            }
            LabError::Busy { .. } => Self::operation(error)
                .hint("wait for that command or stop it; `regent down` then works from any state"),
            LabError::Locked(_) => Self::operation(error).hint(
                "nothing was changed; wait for that command or stop it. If its machine is gone, the lock ends within a minute",
            ),
            LabError::TwoClusters { .. } => Self::operation(error).hint(
                "nothing was changed; remove the other cluster's server from cluster.yaml, or move the directory away if its cluster no longer exists",
            ),
            LabError::NameTaken { .. } => Self::operation(error)
                .hint("give this cluster another `name`, or remove the other one first"),
            LabError::Holder { .. } | LabError::Daemon { .. } => {
                Self::operation(error).hint("run `regent doctor` to check this host")
            }
            LabError::Shared { ref adopted, .. } => {
                let hint = format!(
                    "nothing was removed; to delete the whole cluster, first remove {adopted} from `adopted` in cluster.yaml and run `regent up`"
                );
                Self::operation(error).hint(hint)
            }
            LabError::Unconfirmed(ref name) => Self::usage(error.to_string())
                .hint(format!("nothing was removed; to confirm, add --i-know-this-is {name}")),
            LabError::SnapshotImage(_) => Self::operation(error).hint(
                "nothing was changed; rebuild it with `regent store build`, using the same regent, lock file, Kubernetes version and `--store` as for the snapshot",
            ),
            LabError::SnapshotElsewhere(_) => Self::operation(error)
                .hint("nothing was changed; to remove those nodes, run `regent down` first"),
            LabError::Remote(error) => error.into(),
            LabError::Libvirt { source, .. } => {
                let ProviderError::Left(left) = &*source else {
                    return (*source).into();
                };
                let nodes: Vec<_> = left.keys().map(NodeName::as_str).collect();
                let hint = format!(
                    "the other nodes are removed; run `regent down` again once the server answers, or add `--lost {}` if it is permanently lost",
                    nodes.join(",")
                );
                Self::operation(source).hint(hint)
            }
            LabError::Io { .. }
            | LabError::Service { .. }
            | LabError::Egress { .. }
            | LabError::Unkillable { .. }
            | LabError::NotHeld { .. }
            | LabError::Key(_) => Self::operation(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Users have no copy of a file that only regent writes, so each hint must offer a way that works without one.
    #[test]
    fn every_damaged_file_has_a_way_out() {
        for (path, hint) in [
            ("/state/labs/demo/secrets.json", "restore a copy"),
            (
                "/state/labs/demo/nodes/m1/boot.json",
                "`regent replace NODE`",
            ),
            (
                "/run/regent/labs/demo.json",
                "`rm /run/regent/labs/demo.json`, and `regent up`",
            ),
            ("/store/.roots/ab.json", "`regent up` recreates it"),
            (
                "/state/guest-trial.json",
                "`rm /state/guest-trial.json`; it only caches",
            ),
        ] {
            let why = "it is cut short".to_owned();
            let path = path.into();
            let failure = Failure::from(ReadError::Damaged { path, why });
            assert!(failure.hints()[0].contains(hint), "{:?}", failure.hints());
        }
    }
}
