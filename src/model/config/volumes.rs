//! `kubeadm.extraVolumes`: paths of a node that the control plane's static pods mount.

use std::collections::BTreeSet;

use camino::Utf8PathBuf;
use serde::Deserialize;
use serde_json::json;

use super::diagnostic::ValueError;
use super::kubeadm_choices::HostPathType;
use super::lists::twice;
use super::rule::{Rule, is_resolved, normalized, switch, word};
use super::section::{Key, section};

/// The longest volume name. Kubernetes allows 63 characters, and regent adds 16.
const MAX_NAME: usize = 47;

/// kubeadm mounts these itself, and a pod cannot have two volumes at one path.
const MOUNTED_BY_KUBEADM: [&str; 9] = [
    "/etc/ca-certificates",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/pki",
    "/etc/kubernetes/scheduler.conf",
    "/etc/pki/ca-trust",
    "/etc/pki/tls/certs",
    "/etc/ssl/certs",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
];

section! {
    /// Extra `hostPath` volumes of the control plane's static pods, as in kubeadm's configuration.
    #[derive(Default)]
    ExtraVolumes::defaults() {
        /// Volumes of the API server. Each is a map with the keys of a volume.
        api_server "apiServer": Vec<VolumeSpec> = Vec::new(), volumes(), omit "Vec::is_empty";
        /// Volumes of the controller manager.
        controller_manager "controllerManager": Vec<VolumeSpec> = Vec::new(), volumes(), omit "Vec::is_empty";
        /// Volumes of the scheduler.
        scheduler "scheduler": Vec<VolumeSpec> = Vec::new(), volumes(), omit "Vec::is_empty";
    }
}

impl ExtraVolumes {
    /// Whether there is no volume.
    pub fn is_empty(&self) -> bool {
        *self == Self::defaults()
    }

    /// Returns each component's key and volumes.
    pub(crate) fn components(&self) -> [(&'static str, &[VolumeSpec]); 3] {
        [
            ("apiServer", &self.api_server),
            ("controllerManager", &self.controller_manager),
            ("scheduler", &self.scheduler),
        ]
    }
}

section! {
    /// An item of `kubeadm.extraVolumes`.
    #[derive(Deserialize)]
    VolumeSpec::defaults() {
        /// The volume's name: lower-case letters, digits and `-`.
        name "name": String = String::new(), volume_name().required("name the volume, such as `name: audit`");
        /// The absolute path on the node.
        host_path "hostPath": Utf8PathBuf = Utf8PathBuf::new(),
            absolute_path("/var/log/kubernetes").required("name the path on the node, such as `hostPath: /var/log/kubernetes`");
        /// The absolute path in the pod.
        mount_path "mountPath": Utf8PathBuf = Utf8PathBuf::new(),
            absolute_path("/var/log/kubernetes").required("name the path in the pod, such as `mountPath: /var/log/kubernetes`");
        /// Whether the pod can only read the volume.
        read_only "readOnly": bool = false, switch(), omit "std::ops::Not::not";
        /// The kind of file that the path must be on the node.
        path_type "pathType": HostPathType = HostPathType::default(), word(), omit "HostPathType::is_unchecked";
    }
}

/// The keys of a volume, as a section.
pub(super) static VOLUME: Key = Key::of::<VolumeSpec>();

fn volumes() -> Rule<Vec<VolumeSpec>> {
    const EXAMPLE: &str =
        "[{name: logs, hostPath: /var/log/kubernetes, mountPath: /var/log/kubernetes}]";
    Rule::sections(&VOLUME, EXAMPLE, VolumeSpec::defaults, |volumes| {
        let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
        volumes.iter().try_for_each(|volume| {
            let path = volume.mount_path.as_str();
            if MOUNTED_BY_KUBEADM.contains(&path) {
                let error = ValueError::new(format!("kubeadm mounts {path} itself"));
                Err(error.hint("remove that volume"))
            } else if !names.insert(&volume.name) {
                Err(twice(&volume.name))
            } else if !paths.insert(path) {
                Err(twice(path))
            } else {
                Ok(())
            }
        })
    })
}

fn volume_name() -> Rule<String> {
    let schema = json!({"type": "string", "maxLength": MAX_NAME, "examples": ["audit"]});
    Rule::scalar(schema, |scalar| {
        let name = scalar.text;
        let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        match (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(allowed) {
            true => Ok(name.to_owned()),
            false => Err(
                ValueError::new(format!("`{name}` is not a valid volume name")).hint(format!(
                    "use at most {MAX_NAME} lower-case letters, digits and `-`"
                )),
            ),
        }
    })
}

/// An absolute path below `/`, without repeated and trailing slashes.
pub(super) fn absolute_path(example: &'static str) -> Rule<Utf8PathBuf> {
    let schema = json!({"type": "string", "pattern": "^/", "examples": [example]});
    Rule::scalar(schema, move |scalar| {
        let text = scalar.text;
        let path = normalized(text);
        match is_resolved(&path) && path != "/" && !text.contains(char::is_control) {
            true => Ok(path),
            false => Err(ValueError::new(format!(
                "`{}` must be an absolute path below `/`, without `..`",
                text.escape_debug()
            ))
            .hint(format!("such as `{example}`"))),
        }
    })
}
