//! What static pods read of their node's disk because a flag names it: a policy for the API server's log, a webhook's kubeconfig, a key.

use std::collections::{BTreeMap, BTreeSet};

use camino::{Utf8Component, Utf8Path, Utf8PathBuf};

use super::Plan;

/// kubeadm's directory, all of which is in a backup.
const KUBERNETES: &str = "/etc/kubernetes";

/// What of it kubeadm has static pods see by itself, or writes there.
const KUBEADMS: [&str; 6] = [
    "pki",
    "admin.conf",
    "controller-manager.conf",
    "kubelet.conf",
    "scheduler.conf",
    "super-admin.conf",
];

/// A file or a directory that a static pod reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Read {
    /// Where it is, on the node and in the pod.
    pub path: Utf8PathBuf,
    /// Whether it is the directory of what a flag names: that may name what lies beside it.
    pub is_directory: bool,
}

impl Read {
    /// What a component with these flags reads of `/etc/kubernetes` that kubeadm does not have it see.
    pub fn by(flags: &BTreeMap<String, String>) -> BTreeSet<Self> {
        let read = flags.iter().filter(|(flag, _)| !is_written(flag));
        read.filter_map(|(_, value)| Self::of(value.as_ref()))
            .collect()
    }

    fn of(file: &Utf8Path) -> Option<Self> {
        let below = file.strip_prefix(KUBERNETES).ok()?;
        let first = below.iter().next()?;
        if is_kubeadms(file) || !is_plain(below) {
            return None;
        }
        // Static pods are no node's but their own.
        let is_directory = first != below && first != "manifests";
        let path = match is_directory {
            true => Utf8Path::new(KUBERNETES).join(first),
            false => file.to_owned(),
        };
        Some(Self { path, is_directory })
    }
}

/// Whether a flag names a place that its program writes to.
pub fn is_written(flag: &str) -> bool {
    flag.ends_with("-dir") || flag.ends_with("log-path")
}

/// Whether a file is among kubeadm's certificates and kubeconfigs, of which each node has its own.
pub fn is_kubeadms(file: &Utf8Path) -> bool {
    let below = file.strip_prefix(KUBERNETES);
    below.is_ok_and(|below| KUBEADMS.iter().any(|own| below.starts_with(own)))
}

/// Whether a path leads nowhere but below where it begins.
pub fn is_plain(path: &Utf8Path) -> bool {
    let mut parts = path.components();
    parts.all(|part| matches!(part, Utf8Component::Normal(_)))
}

impl Plan {
    /// Whether somebody else may have made the cluster: it has more than the file says, and pulls images from where he has them.
    pub fn may_be_somebodys(&self) -> bool {
        self.nodes.iter().any(|node| node.machine.is_some()) && !self.network.cni.is_bridge()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_has_its_file_read_or_the_directory_of_that() {
        let read = |flag: &str, value: &str| {
            let read = Read::by(&[(flag.to_owned(), value.to_owned())].into());
            let read = read.into_iter().next()?;
            let below = read.path.strip_prefix(KUBERNETES).unwrap();
            Some(format!(
                "{below}{}",
                if read.is_directory { "/" } else { "" }
            ))
        };
        for (file, wanted) in [
            ("audit.yaml", Some("audit.yaml")),
            ("enc/keys/enc.yaml", Some("enc/")),
            ("manifests/.audit", Some("manifests/.audit")),
            ("pki/oidc-ca.crt", None),
            // A second mount at its place, and kubelet does not start the pod.
            ("scheduler.conf", None),
            ("../shadow", None),
            ("", None),
        ] {
            let found = read("config", &format!("{KUBERNETES}/{file}"));
            assert_eq!(found.as_deref(), wanted, "{file}");
        }
        assert_eq!(read("config", "/etc/kubernetes-old/audit.yaml"), None);
        assert_eq!(read("audit-log-path", "/etc/kubernetes/logs/audit"), None);
        assert_eq!(read("cert-dir", "/etc/kubernetes/certs"), None);
    }
}
