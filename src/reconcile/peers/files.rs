//! Decides which of a peer's files a new node needs, from the flags and volumes that name them.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::node::NodeFile;
use regent_model::config::parse_flag;
use regent_model::plan::{Layout, has_only_normal_components, is_output_flag};
use serde_json::Value;

use super::facts::{items, text};
use super::static_pods::container_words;
use crate::lookup::node_file;
use crate::observe::state::kubeadm::{DERIVED, KEYS};

/// The most bytes and files that are copied from one path. A credential provider's binary has some 50 MB.
pub(super) const MAX_BYTES: u64 = 64 << 20;
pub(super) const MAX_FILES: u32 = 1000;

/// Trees with kernel interfaces, sockets, logs and each server's own state. Nothing in them is copied.
const NEVER: [&str; 15] = [
    "/dev",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/resolv.conf",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/usr/lib/modules",
    "/var/lib/containerd",
    "/var/lib/kubelet/pki",
    "/var/log",
    "/var/run",
];

/// Directories that every server has. Of them and their parents, only the files that a setting names are copied.
const SHARED: [&str; 18] = [
    "/bin",
    "/etc/ca-certificates",
    "/etc/cni/net.d",
    "/etc/kubernetes/manifests",
    "/etc/pki/ca-trust",
    "/etc/pki/tls/certs",
    "/etc/ssl/certs",
    "/lib",
    "/lib64",
    "/opt/cni/bin",
    "/sbin",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec/kubernetes/kubelet-plugins/volume/exec",
    "/usr/local/bin",
    "/usr/local/share/ca-certificates",
    "/usr/share/ca-certificates",
    "/var/lib/kubelet",
];

const KUBECONFIGS: [&str; 5] = [
    "/etc/kubernetes/admin.conf",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/kubelet.conf",
    "/etc/kubernetes/scheduler.conf",
    "/etc/kubernetes/super-admin.conf",
];

/// The paths that a new node needs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Paths {
    layout: Layout,
    /// The files and directories to copy.
    pub(super) copied: BTreeSet<String>,
    /// The directories and files that must exist for a pod to start, even if they are empty.
    pub(crate) directories: BTreeSet<String>,
    pub(crate) files: BTreeSet<String>,
    /// The sockets, devices and runtime directories that the server must provide.
    pub(super) required: BTreeSet<String>,
    /// The volumes that may hold the peer's data, and start empty.
    pub(super) left: BTreeSet<String>,
    /// Each volume's path in its container and on the host.
    mounts: Vec<(Utf8PathBuf, Utf8PathBuf)>,
}

impl Paths {
    pub(super) fn new(layout: &Layout) -> Self {
        Self {
            layout: layout.clone(),
            ..Self::default()
        }
    }

    /// Adds a path that a setting names, unless each node has its own.
    pub(super) fn add(&mut self, path: &str) {
        let path = Utf8Path::new(path);
        if self.may_copy(path) && !self.is_shared(path) {
            self.copied
                .insert(path.as_str().trim_end_matches('/').to_owned());
        }
    }

    /// Whether a path is not specific to the peer.
    pub(super) fn may_copy(&self, path: &Utf8Path) -> bool {
        let in_pki = path.strip_prefix(&self.layout.certificates_dir);
        let is_kubeadms = in_pki.is_ok_and(|file| {
            let file = format!("pki/{file}");
            KEYS.contains(&&*file) || DERIVED.contains(&&*file)
        });
        path.strip_prefix("/").is_ok_and(has_only_normal_components)
            && !is_kubeadms
            && !KUBECONFIGS.contains(&path.as_str())
            && !NEVER.iter().any(|tree| path.starts_with(tree))
            && !path.starts_with(&self.layout.etcd_data_dir)
    }

    fn is_shared(&self, path: &Utf8Path) -> bool {
        let layout = &self.layout;
        SHARED.iter().any(|it| Utf8Path::new(it).starts_with(path))
            || layout.certificates_dir.join("etcd").starts_with(path)
            || layout.etcd_data_dir.starts_with(path)
    }

    /// Adds what a static pod reads. A volume is copied whole, because one file may refer to others. If the pod also
    /// writes there, only the files that its settings name are copied.
    pub(super) fn add_pod(&mut self, pod: &Value) {
        let spec = &pod["spec"];
        let containers = items(&spec["containers"]).iter();
        for container in containers.chain(items(&spec["initContainers"])) {
            for mount in items(&container["volumeMounts"]) {
                let mut volumes = items(&spec["volumes"]).iter();
                if let Some(volume) = volumes.find(|it| it["name"] == mount["name"]) {
                    self.add_volume(container, mount, &volume["hostPath"]);
                }
            }
        }
    }

    fn add_volume(&mut self, container: &Value, mount: &Value, source: &Value) {
        let (root, kind) = (text(&source["path"]), text(&source["type"]));
        let inside = Utf8Path::new(text(&mount["mountPath"]));
        let host = below(Utf8Path::new(root), Utf8Path::new(text(&mount["subPath"])));
        if !host.is_absolute() || !inside.is_absolute() {
            return;
        }
        let flags = container_words(container).into_iter();
        let flags = flags.map(|word| parse_flag(word).unwrap_or(("", word)));
        let variables = items(&container["env"]).iter();
        let settings = flags.chain(variables.map(|it| (text(&it["name"]), text(&it["value"]))));
        let (mut reads, mut writes) = (false, false);
        for (name, value) in settings {
            let Ok(file) = Utf8Path::new(value).strip_prefix(inside) else {
                continue;
            };
            if is_output_flag(name) || ["log-file", "log-outputs"].contains(&name) {
                writes = true;
            } else {
                reads = true;
                self.add(below(&host, file).as_str());
            }
        }
        // kubeadm's `etcd-certs-N` is the directory of an external etcd's client files, often with its other keys.
        let is_own = self.may_copy(&host)
            && !self.is_shared(&host)
            && !text(&mount["name"]).starts_with("etcd-certs");
        let is_input = reads || mount["readOnly"] == true || host.starts_with("/etc");
        if is_own && !writes && is_input {
            self.add(host.as_str());
        } else if is_own && !writes {
            self.left.insert(host.to_string());
        }
        let is_log = host.starts_with("/var/log");
        let is_runtime = host.starts_with("/run") || host.starts_with("/var/run");
        match kind {
            "Directory" if is_own || is_log => drop(self.directories.insert(root.to_owned())),
            "File" if is_own || is_log => drop(self.files.insert(root.to_owned())),
            "Socket" | "CharDevice" | "BlockDevice" => drop(self.required.insert(root.to_owned())),
            "Directory" | "File" if is_runtime => drop(self.required.insert(root.to_owned())),
            _ => {}
        }
        self.mounts.push((inside.to_owned(), host));
    }

    /// The host's path of a file in a pod. The innermost volume counts.
    pub(super) fn on_host(&self, path: &Utf8Path) -> Option<Utf8PathBuf> {
        let mounts = self
            .mounts
            .iter()
            .filter(|(inside, _)| path.starts_with(inside));
        let (inside, host) = mounts.max_by_key(|(inside, _)| inside.components().count())?;
        Some(below(host, path.strip_prefix(inside).ok()?))
    }

    /// The further files that a copied file names, such as the certificates in a webhook's kubeconfig. With `on_host`,
    /// its reader is not in a pod.
    pub(super) fn named_in(&self, content: &[u8], on_host: bool) -> BTreeSet<String> {
        let mut named = Self::new(&self.layout);
        let content = std::str::from_utf8(content).unwrap_or_default();
        let words = content.split(|c: char| c.is_whitespace() || "\"'[],;".contains(c));
        for path in words.map(Utf8Path::new).filter(|it| it.is_absolute()) {
            let path = match on_host {
                true => Some(path.to_owned()),
                false => self.on_host(path),
            };
            named.add(path.unwrap_or_default().as_str());
        }
        named.copied
    }
}

/// Joins paths without adding a slash for an empty second one.
fn below(directory: &Utf8Path, file: &Utf8Path) -> Utf8PathBuf {
    directory.components().chain(file.components()).collect()
}

/// A file of the peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerFile {
    pub(crate) file: NodeFile,
    /// `UID:GID`, unless it is root's.
    pub(crate) owner: Option<String>,
}

/// Parses the output of `read-host-files.sh` into files, and the paths that were too large.
pub(super) fn parse(output: &str) -> (Vec<PeerFile>, Vec<String>) {
    let file = |line: &str| {
        let mut parts = line.strip_prefix("file ")?.splitn(4, ' ');
        let mode = u32::from_str_radix(parts.next()?, 8).ok()? & 0o777;
        let owner = Some(parts.next()?.to_owned()).filter(|it| it != "0:0");
        let content = STANDARD.decode(parts.next()?).ok()?;
        let file = node_file(parts.next()?, mode, content);
        Some(PeerFile { file, owner })
    };
    let large = output.lines().filter_map(|it| it.strip_prefix("large "));
    (
        output.lines().filter_map(file).collect(),
        large.map(str::to_owned).collect(),
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use proptest::prelude::*;
    use regent_infra::node::script_file;
    use serde_json::json;

    use super::*;

    /// Each volume is `HOST-PATH[:MOUNT-PATH][:ro]`.
    fn paths(flags: &[&str], volumes: &[&str]) -> Paths {
        let (mut mounts, mut sources) = (Vec::new(), Vec::new());
        for (name, volume) in volumes.iter().enumerate() {
            let both = volume.trim_end_matches(":ro");
            let (host, inside) = both.split_once(':').unwrap_or((both, both));
            mounts.push(json!({ "name": name, "mountPath": inside, "readOnly": both != *volume }));
            sources
                .push(json!({ "name": name, "hostPath": { "path": host, "type": "Directory" } }));
        }
        let container = json!({ "command": flags, "volumeMounts": mounts });
        let mut paths = Paths::default();
        paths.add_pod(&json!({ "spec": { "containers": [container], "volumes": sources } }));
        paths
    }

    #[test]
    fn inputs_are_copied_and_logs_data_and_kubeadms_files_are_not() {
        let flags = [
            "--audit-policy-file=/audit/policy.yaml",
            "--audit-log-path=/audit/audit",
            "--admission-control-config-file=/admission/all.yaml",
            "--oidc-ca-file=/etc/kubernetes/pki/oidc.crt",
            "--tls-cert-file=/etc/kubernetes/pki/apiserver.crt",
        ];
        let volumes = [
            "/srv/audit:/audit/",
            "/srv/admission:/admission",
            "/etc/kubernetes/pki:ro",
            "/etc/ssl/certs:ro",
            "/var/log/kubernetes",
            "/var/run/kms",
            "/srv/data",
        ];
        let found = paths(&flags, &volumes);
        let copied = [
            "/etc/kubernetes/pki/oidc.crt",
            "/srv/admission",
            "/srv/admission/all.yaml",
            "/srv/audit/policy.yaml",
        ];
        assert_eq!(Vec::from_iter(&found.copied), copied);
        assert_eq!(Vec::from_iter(&found.left), ["/srv/data"]);
        assert_eq!(Vec::from_iter(&found.required), ["/var/run/kms"]);
        assert!(found.directories.contains("/var/log/kubernetes"));
        let kubeconfig =
            b"ca: /etc/kubernetes/pki/hook.crt\nkey: \"/etc/kubernetes/pki/ca.key\"\nx: /unmounted";
        let named = found.named_in(kubeconfig, false);
        assert_eq!(Vec::from_iter(named), ["/etc/kubernetes/pki/hook.crt"]);
    }

    #[test]
    fn the_script_follows_links_skips_logs_and_keeps_to_its_limits() {
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8Path::from_path(scratch.path()).unwrap();
        fs::create_dir(root.join("small")).unwrap();
        for (name, content) in [
            ("key", "k"),
            ("small/empty", ""),
            ("small/audit.log", "0123456789"),
            ("large", "0123456789"),
        ] {
            fs::write(root.join(name), content).unwrap();
        }
        std::os::unix::fs::symlink("../key", root.join("small/a link")).unwrap();
        let requested = ["small", "large", "missing"].map(|name| root.join(name).into_string());
        let arguments = ["5", "9"]
            .into_iter()
            .chain(requested.iter().map(String::as_str));
        let script = script_file!("../scripts/read-host-files.sh").with_arguments(arguments);
        let output = Command::new("sh").args(["-euc", &script]).output().unwrap();
        let (files, large) = parse(&String::from_utf8(output.stdout).unwrap());
        let files = files
            .iter()
            .map(|it| (it.file.path.file_name().unwrap(), it.file.content.len()));
        assert_eq!(
            BTreeSet::from_iter(files),
            [("a link", 1), ("empty", 0)].into()
        );
        assert_eq!(large, [requested[1].clone()]);
    }

    proptest! {
        #[test]
        fn no_volume_brings_another_nodes_keys_or_data(
            host in "(/(etc|kubernetes|pki|etcd|var|lib|ca\\.key|\\.\\.|\\.|)){1,4}",
        ) {
            for copied in paths(&["--file=/in"], &[&format!("{host}:/in:ro")]).copied {
                for own in ["/etc/kubernetes/pki/ca.key", "/etc/kubernetes/pki/etcd/ca.key", "/var/lib/etcd/member"] {
                    prop_assert!(!Utf8Path::new(own).starts_with(&copied) && !copied.contains(".."), "{}", copied);
                }
            }
        }
    }
}
