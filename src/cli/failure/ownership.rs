//! Hints for a cluster that belongs to another user, or needs root.

use regent_infra::node::quoted;

use super::Failure;
use regent_ops::ownership::OwnershipError;

impl From<OwnershipError> for Failure {
    fn from(error: OwnershipError) -> Self {
        let hints = match &error {
            OwnershipError::Container(_) => vec![
                "run the command with sudo; once `install: host` has converted every container node, the cluster needs no root".to_owned(),
            ],
            OwnershipError::OfUser(_) => vec!["run the command without sudo".to_owned()],
            OwnershipError::OfRoot {
                theirs,
                own,
                registration,
            } => {
                let labs = own.root().parent().unwrap_or(own.root());
                let paths = [labs, theirs.root(), own.root(), registration.as_path()];
                let [labs, from, to, registration] = paths.map(|path| quoted([path.as_str()]));
                vec![
                    "run the command with sudo; for another cluster, choose another `name`".to_owned(),
                    format!(
                        "to manage it without root, if it has no container nodes: `mkdir -p {labs} && sudo mv -T {from} {to} && \
                         sudo chown -R $(id -u):$(id -g) {to} && sudo rm -f {registration}`, and then `regent up`"
                    ),
                ]
            }
        };
        Self::machine(error).with_hints(hints)
    }
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::{LabPaths, root_registration};
    use regent_testing::assert_contains;

    use super::*;

    #[test]
    fn a_cluster_of_root_can_be_taken_over() {
        let name = "prod".parse().unwrap();
        let error = OwnershipError::OfRoot {
            theirs: LabPaths::new("/var/lib/regent".into(), &name),
            own: LabPaths::new("/home/a b/.local/state/regent".into(), &name),
            registration: root_registration(&name),
        };
        let hints = Failure::from(error).hints().join("\n");
        let moved = "mv -T /var/lib/regent/labs/prod '/home/a b/.local/state/regent/labs/prod'";
        assert_contains(&hints, moved);
        assert_contains(&hints, "rm -f /run/regent/labs/prod.json");
    }
}
