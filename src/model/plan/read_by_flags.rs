//! Finds the files that static pods read because a flag names them, such as an audit policy, a webhook kubeconfig or a
//! key.

use std::collections::{BTreeMap, BTreeSet};

use camino::{Utf8Component, Utf8Path, Utf8PathBuf};

use super::Plan;

/// kubeadm's directory. Backups contain all of it.
const KUBERNETES: &str = "/etc/kubernetes";

/// The entries that kubeadm writes or mounts into static pods itself.
const KUBEADM_ENTRIES: [&str; 6] = [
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
    /// The path, which is the same on the node and in the pod.
    pub path: Utf8PathBuf,
    /// Whether this is the directory of the named file, which may refer to files next to it.
    pub is_directory: bool,
}

impl Read {
    /// Returns the paths in `/etc/kubernetes` that these flags name and that kubeadm does not mount.
    pub fn by(flags: &BTreeMap<String, String>) -> BTreeSet<Self> {
        let read = flags.iter().filter(|(flag, _)| !is_output_flag(flag));
        read.filter_map(|(_, value)| Self::of(value.as_ref()))
            .collect()
    }

    fn of(file: &Utf8Path) -> Option<Self> {
        let below = file.strip_prefix(KUBERNETES).ok()?;
        let first = below.iter().next()?;
        if is_kubeadm_credential(file) || !has_only_normal_components(below) {
            return None;
        }
        // The manifests directory is specific to each node.
        let is_directory = first != below && first != "manifests";
        let path = match is_directory {
            true => Utf8Path::new(KUBERNETES).join(first),
            false => file.to_owned(),
        };
        Some(Self { path, is_directory })
    }
}

/// Whether a flag names an output path.
pub fn is_output_flag(flag: &str) -> bool {
    flag.ends_with("-dir") || flag.ends_with("log-path")
}

/// Whether a file is one of kubeadm's certificates or kubeconfigs, which differ on each node.
pub fn is_kubeadm_credential(file: &Utf8Path) -> bool {
    let below = file.strip_prefix(KUBERNETES);
    below.is_ok_and(|below| KUBEADM_ENTRIES.iter().any(|own| below.starts_with(own)))
}

/// Whether a path cannot escape its starting directory.
pub fn has_only_normal_components(path: &Utf8Path) -> bool {
    let mut parts = path.components();
    parts.all(|part| matches!(part, Utf8Component::Normal(_)))
}

impl Plan {
    /// Whether the cluster may have been adopted. It then has settings that `cluster.yaml` lacks, and pulls images from
    /// its own registries.
    pub fn may_be_adopted(&self) -> bool {
        self.nodes.iter().any(|node| node.machine.is_some())
            && self.network.cni.is_provided_by_owner()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_paths_select_a_file_or_its_directory() {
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
            // The kubelet does not start a pod with two mounts at one path.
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
