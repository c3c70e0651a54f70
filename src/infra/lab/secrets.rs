//! A lab's SSH keys. They are generated once from the operating system's randomness, stored with mode 0600, and never
//! printed.

use std::collections::BTreeMap;

use regent_model::file;
use regent_model::file::format::{Format, VersionField};
use regent_model::name::NodeName;
use serde::{Deserialize, Serialize};

use super::{LabError, LabPaths};
use crate::node::KeyPair;

/// The format of `secrets.json`. Version 1 has no version field; later versions must write one.
const FORMAT: Format = Format {
    field: VersionField::OptionalNumber,
    oldest: 1,
    migrations: &[],
};

/// The lab's secrets. `Debug` shows nothing of them.
#[derive(Clone, Serialize, Deserialize, derive_more::Debug)]
#[debug("Secrets(…)")]
pub struct Secrets {
    /// regent's own key, authorised for root on every node.
    pub client: KeyPair,
    /// Each node's host key.
    pub hosts: NodeKeys,
}

/// Each node's host key.
pub type NodeKeys = BTreeMap<NodeName, KeyPair>;

impl Secrets {
    /// Reads the lab's secrets and generates missing ones: all of them at first, later the keys of new nodes.
    pub(super) fn ensure<'a>(
        paths: &LabPaths,
        nodes: impl Iterator<Item = &'a NodeName>,
    ) -> Result<Self, LabError> {
        let known = Self::load(paths)?;
        let mut secrets = match known.clone() {
            Some(secrets) => secrets,
            None => Self {
                client: KeyPair::generate(&format!("regent@{}", paths.cluster()))?,
                hosts: NodeKeys::new(),
            },
        };
        for node in nodes {
            if !secrets.hosts.contains_key(node) {
                let key = KeyPair::generate(&format!("{}-{node}", paths.cluster()))?;
                secrets.hosts.insert(node.clone(), key);
            }
        }
        if known.is_none_or(|known| known.hosts.len() < secrets.hosts.len()) {
            let path = paths.secrets();
            file::write_json(&path, &secrets).map_err(LabError::io("writing", &path))?;
        }
        Ok(secrets)
    }

    /// Reads the lab's secrets, if there are any.
    pub(super) fn load(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        Ok(file::read_versioned(&paths.secrets(), &FORMAT)?)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::lab::fixture::scratch;

    #[test]
    fn damaged_secrets_are_an_error_and_stay_as_they_are() {
        let (_scratch, paths) = scratch();
        let nodes: Vec<NodeName> = vec!["m1".parse().unwrap()];
        Secrets::ensure(&paths, nodes.iter()).unwrap();
        let whole = std::fs::read(paths.secrets()).unwrap();
        let half = &whole[..whole.len() / 2];
        std::fs::write(paths.secrets(), half).unwrap();
        for error in [
            Secrets::load(&paths).unwrap_err(),
            Secrets::ensure(&paths, nodes.iter()).unwrap_err(),
        ] {
            assert!(error.to_string().contains(paths.secrets().as_str()));
        }
        assert_eq!(std::fs::read(paths.secrets()).unwrap(), half);
    }

    #[test]
    fn secrets_are_made_once_kept_private_and_grow_with_the_plan() {
        let (_scratch, paths) = scratch();
        let nodes: Vec<NodeName> = ["m1", "w1"].map(|name| name.parse().unwrap()).into();

        let first = Secrets::ensure(&paths, nodes[..1].iter()).unwrap();
        let second = Secrets::ensure(&paths, nodes.iter()).unwrap();
        assert!(first.client == second.client && first.hosts[&nodes[0]] == second.hosts[&nodes[0]]);
        assert_eq!(second.hosts.len(), 2);
        assert_eq!(format!("{second:?}"), "Secrets(…)");
        let mode = std::fs::metadata(paths.secrets())
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
