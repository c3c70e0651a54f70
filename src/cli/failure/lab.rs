//! Errors of a lab and its files: which kind each is, and what its user can do about it.

use std::io::ErrorKind;

use super::Failure;
use crate::file::ReadError;
use crate::infra::host_checks::TRIAL;
use crate::infra::lab::LabError;
use crate::infra::provider::ProviderError;
use crate::name::NodeName;

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let path = error.path().to_owned();
        let is_in = |directory: &str| {
            path.parent()
                .is_some_and(|above| above.ends_with(directory))
        };
        let hint = match (&error, path.file_name().unwrap_or_default()) {
            (ReadError::Io { source, .. }, _) if source.kind() == ErrorKind::PermissionDenied => {
                return Self::machine(error).hint("labs are root's: run it with sudo");
            }
            (ReadError::Io { .. }, _) => return Self::operation(error),
            (ReadError::Later { .. }, _) => "use the regent that wrote it, or a later one".to_owned(),
            (_, "lab.json" | "secrets.json") => {
                "nothing was written; put back a copy of the file if there is one, else `regent down` removes the lab"
                    .to_owned()
            }
            (_, "boot.json") => {
                "nothing was written; put back a copy of the file (nodes of one role that were made together have the same), or \
                 `regent replace NODE` makes the node anew"
                    .to_owned()
            }
            (_, TRIAL) => format!("`rm {path}`: it is only the memory of a trial, which is done again"),
            (_, "settings.json") => format!(
                "`rm {path}`, after which raised settings of this machine stay as they are"
            ),
            // What the machine knows of a lab, and what the store keeps for it.
            _ if is_in("labs") => {
                format!("if that lab is this one, `rm {path}`, and `regent up` writes it anew")
            }
            _ if is_in(".roots") => format!(
                "`regent up` writes it anew for the lab that it is of; if there is none any more, `rm {path}`"
            ),
            _ => format!(
                "nothing was written; put back a copy of the file, or `rm {path}` if nothing that it stands for runs any more"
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
                "nothing was written; put back a copy of the file if there is one, else `regent down` removes the lab",
            ),
            LabError::OtherLab {
                ref path,
                ref cluster,
            } => {
                let directory = path.parent().unwrap_or(path);
                let copied = format!(
                    "nothing was touched; if {directory} is a copy, `rm -r {directory}` removes that alone; if it was renamed, call it `{cluster}` again"
                );
                Self::operation(error).hint(copied).hint(
                    "if only this file came from there, put back the lab's own, or remove it: `regent down` then goes by what the machine remembers",
                )
            }
            LabError::Copy { ref copy, ref root } => {
                let moved = format!(
                    "nothing was touched; if the lab has moved to {copy} for good, `mv {root} {root}.moved`, and again"
                );
                let copied = format!(
                    "if {root} still has the lab, `--state` names where that is, and `rm -r {copy}` removes the copy alone"
                );
                Self::operation(error).hint(moved).hint(copied)
            }
            LabError::Foreign { .. } => Self::operation(error).hint(
                "nothing in it was touched; move it away, or name another directory for labs with `--state`",
            ),
            LabError::NoKey { .. } => Self::operation(error).hint(
                "nothing was written; put back a later copy of the file if there is one, else `regent down` removes the lab",
            ),
            LabError::Snapshot { ref name, .. } => {
                let hint = format!("the lab itself is as it was; `regent snapshot rm {name}` removes the snapshot");
                Self::operation(error).hint(hint)
            }
            LabError::NoSnapshot(_) | LabError::SnapshotTaken(_) => {
                Self::operation(error).hint("`regent snapshot list` shows those that there are")
            }
            LabError::Missing { package, .. } => {
                Self::machine(error).hint(format!("apt-get install {package}"))
            }
            LabError::Io { ref source, .. } if source.kind() == ErrorKind::PermissionDenied => {
                Self::machine(error).hint("labs are root's: run it with sudo")
            }
            LabError::Busy { .. } => Self::operation(error)
                .hint("wait for it, or end it; `down` then works from any state"),
            LabError::NameTaken { .. } => Self::operation(error)
                .hint("give this cluster another `name`, or take the other one down"),
            LabError::Holder { .. } | LabError::Daemon { .. } => {
                Self::operation(error).hint("`regent doctor` looks at what a lab needs")
            }
            LabError::Shared { ref adopted, .. } => {
                let hint = format!(
                    "nothing was removed; to end the cluster as a whole, take {adopted} out of `adopted` first and `regent up`"
                );
                Self::operation(error).hint(hint)
            }
            LabError::Inherited(ref name) => Self::usage(error.to_string())
                .hint(format!("nothing was removed; if you mean it: --i-know-this-is {name}")),
            LabError::SnapshotImage(_) => Self::operation(error).hint(
                "nothing was changed; `regent store build` makes it again, with the regent, the lock file, the version of Kubernetes and the `--store` of then",
            ),
            LabError::SnapshotElsewhere(_) => Self::operation(error)
                .hint("nothing was changed; `regent down` first, if they are to go"),
            LabError::Remote(error) => error.into(),
            LabError::Libvirt { source, .. } => match *source {
                ProviderError::Left(ref left) => {
                    let nodes: Vec<_> = left.keys().map(NodeName::as_str).collect();
                    let hint = format!(
                        "the others are gone; `regent down` again goes on once the machine answers, and with `--lost {}` forgets what is gone for good",
                        nodes.join(",")
                    );
                    Self::operation(source).hint(hint)
                }
                _ => (*source).into(),
            },
            _ => Self::operation(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a lab that ran nobody could put back what only regent writes, and `up` refused for ever.
    #[test]
    fn case_secrets_every_damaged_file_has_a_way_out() {
        for (path, way) in [
            ("/state/labs/demo/secrets.json", "put back a copy"),
            (
                "/state/labs/demo/nodes/m1/boot.json",
                "`regent replace NODE`",
            ),
            (
                "/run/regent/labs/demo.json",
                "`rm /run/regent/labs/demo.json`, and `regent up`",
            ),
            ("/store/.roots/ab.json", "`regent up` writes it anew"),
            (
                "/state/guest-trial.json",
                "`rm /state/guest-trial.json`: it is only",
            ),
        ] {
            let why = "it is cut short".to_owned();
            let path = path.into();
            let failure = Failure::from(ReadError::Damaged { path, why });
            assert!(failure.hints()[0].contains(way), "{:?}", failure.hints());
        }
    }
}
