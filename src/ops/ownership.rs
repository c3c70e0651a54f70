//! Decides which commands need root, and keeps a user and root from each having a lab for the same cluster.

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::host::directories::{ROOT_STATE, canonical};
use regent_infra::host::user::User;
use regent_infra::lab::{LabPaths, root_registration};
use regent_infra::provider::Capabilities;
use regent_model::config::Machine;
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::Plan;

use super::cluster_file::{ANY_DRIVER, ClusterFile};
use super::{CommandError, Session};

/// Why this user cannot work on a cluster.
#[derive(Debug, thiserror::Error)]
pub enum OwnershipError {
    #[error(
        "{0} is a container node, and only root can build its image, which has files of several users"
    )]
    Container(NodeName),
    #[error("root has a lab or cluster named `{}` on this machine", .theirs.cluster())]
    OfRoot {
        theirs: LabPaths,
        /// Where this user would have it.
        own: LabPaths,
        /// The file that reserves its name.
        registration: Utf8PathBuf,
    },
    #[error("the cluster `{}` was created without sudo, and its state is in {}", .0.cluster(), .0.root())]
    OfUser(LabPaths),
}

/// Fails if an ordinary user could not create the plan's nodes.
pub(super) fn require_root_for(plan: &Plan) -> Result<(), CommandError> {
    refusal(User::current(), plan).map_or(Ok(()), Err)
}

fn refusal(user: User, plan: &Plan) -> Option<CommandError> {
    let mut nodes = plan.nodes.iter().filter(|_| !user.is_root());
    let node = nodes.find(|node| node.kind().has_regent_image())?;
    Some(match node.kind().is_on_server() {
        true => OwnershipError::Container(node.name.clone()).into(),
        false => CommandError::NotRoot,
    })
}

/// A sentence for an ordinary user, if root has labs. That user cannot list them.
pub(super) fn root_has_labs() -> Option<String> {
    let labs = Utf8Path::new(ROOT_STATE).join("labs");
    let is_hidden = !User::current().is_root() && labs.exists();
    is_hidden.then(|| {
        format!("root has labs or clusters in {ROOT_STATE}; `sudo regent list` shows them")
    })
}

impl Session<'_> {
    /// Fails if this user has no lab of that name, but the same person has it with or without sudo. An explicit state
    /// directory is taken as meant.
    pub(super) fn require_own_lab(&self, name: &ClusterName) -> Result<(), CommandError> {
        let (user, own) = (User::current(), self.paths(name));
        if let Some(theirs) = self.lab_of_caller(name) {
            return Err(OwnershipError::OfUser(theirs).into());
        }
        if user.is_root() || !self.lacks_lab(name) {
            return Ok(());
        }
        if self.twin || self.is_on_servers() == Some(false) {
            return Err(CommandError::NotRoot);
        }
        let theirs = LabPaths::new(ROOT_STATE.as_ref(), name);
        let registration = root_registration(name);
        if registration.exists() || theirs.root().exists() {
            let taken = OwnershipError::OfRoot {
                theirs,
                own,
                registration,
            };
            return Err(taken.into());
        }
        Ok(())
    }

    /// Under sudo: the calling user's lab of that name, if root has none and the file's nodes are on servers.
    pub(super) fn lab_of_caller(&self, name: &ClusterName) -> Option<LabPaths> {
        let caller = User::caller();
        if caller == User::current() || !self.lacks_lab(name) {
            return None;
        }
        let theirs = LabPaths::new(&caller.state(), name);
        (theirs.record().exists() && self.is_on_servers()?).then_some(theirs)
    }

    /// Whether the state directory is this user's default, and has no lab of that name.
    fn lacks_lab(&self, name: &ClusterName) -> bool {
        let is_default = canonical(&User::current().state()) == self.state;
        is_default && !self.paths(name).root().exists()
    }

    /// Whether the file's nodes are on servers. `None` if it cannot be read, or could be read only once.
    fn is_on_servers(&self) -> Option<bool> {
        let path = Some(&self.file).filter(|path| path.is_file())?;
        let file = ClusterFile::read_alone(path, &Machine::default(), |_| Ok(ANY_DRIVER)).ok()?;
        Some(Capabilities::of(&file.plan).existing_servers)
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::{Install, MachineSpec};
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn only_nodes_that_boot_an_image_need_root() {
        let message = |user, plan: &Plan| refusal(User(user), plan).map(|error| error.to_string());
        let mut plan = planned(|_| {});
        assert_eq!(message(0, &plan), None);
        assert_eq!(message(1000, &plan).unwrap(), "this command needs root");
        plan.nodes.retain(|node| node.joins());
        for node in &mut plan.nodes {
            node.machine = Some(MachineSpec::new(node.address).reached(&Default::default()));
            node.install = Install::Host;
        }
        assert_eq!(message(1000, &plan), None);
        plan.nodes[1].install = Install::Container;
        let expected = format!("{} is a container node", plan.nodes[1].name);
        assert!(message(1000, &plan).unwrap().starts_with(&expected));
    }
}
