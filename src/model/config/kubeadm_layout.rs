//! The keys for a cluster whose API port, directories or image repository differ from kubeadm's defaults.

use camino::{Utf8Path, Utf8PathBuf};
use serde_json::json;

use super::ClusterSpec;
use super::diagnostic::{Mark, ValueError};
use super::layout::{API_PORT, CERTIFICATES_DIR, ETCD_DATA_DIR};
use super::reader::Positions;
use super::registries::{check_repository, parse_host};
use super::rule::{Rule, is_plain_directory, normalized};

const CERTIFICATES: &str = "kubeadm.certificatesDir";
const ETCD_DATA: &str = "kubeadm.etcdDataDir";

/// The ports of SSH, etcd, the kubelet, kube-proxy, the controller manager and the scheduler.
const TAKEN_PORTS: [u16; 10] = [
    22, 2379, 2380, 2381, 10248, 10249, 10250, 10256, 10257, 10259,
];

/// Directories with other content. Resetting a node empties the certificate directory, so it must not be or contain one.
const SHARED_DIRECTORIES: [&str; 10] = [
    "/bin",
    "/boot",
    "/etc/pki",
    "/etc/ssl/certs",
    "/home",
    "/lib",
    "/opt/cni",
    "/root",
    "/usr/bin",
    "/var/log",
];

/// Directories that the kernel, the kubelet or regent manage, with everything in them.
const MANAGED_DIRECTORIES: [&str; 7] = [
    "/etc/kubernetes/manifests",
    "/proc",
    "/sys",
    "/var/lib/containerd",
    "/var/lib/kubelet",
    "/var/lib/regent",
    "/var/lib/regent-node",
];

pub(super) fn is_default_port(port: &u16) -> bool {
    *port == API_PORT
}

pub(super) fn is_default_certificates_dir(path: &Utf8Path) -> bool {
    path == CERTIFICATES_DIR
}

pub(super) fn is_default_etcd_data_dir(path: &Utf8Path) -> bool {
    path == ETCD_DATA_DIR
}

/// The API servers' port.
pub(super) fn bind_port() -> Rule<u16> {
    let mut schema = super::access::port_schema();
    schema["examples"] = json!([8443]);
    Rule::scalar(schema, |scalar| {
        let text = scalar.text;
        let problem = match text.parse() {
            Ok(port) if TAKEN_PORTS.contains(&port) => {
                format!("port {port} belongs to SSH or to another Kubernetes component")
            }
            Ok(port) if !text.starts_with(['0', '+']) => return Ok(port),
            _ => format!("`{text}` is not a port"),
        };
        Err(ValueError::new(problem).hint("write a free port from 1 to 65535, such as `8443`"))
    })
}

/// A directory of its own on every node: an absolute path that needs no quotes in a shell or a systemd unit.
pub(super) fn node_directory(example: &'static str) -> Rule<Utf8PathBuf> {
    let schema =
        json!({"type": "string", "pattern": "^(/[A-Za-z0-9._-]+)+/?$", "examples": [example]});
    Rule::scalar(schema, move |scalar| {
        let text = scalar.text;
        let path = normalized(text);
        if !is_plain_directory(&path) {
            let hint = format!(
                "write an absolute path of letters, digits, `.`, `_` and `-`, such as `{example}`"
            );
            return Err(ValueError::new(format!("`{text}` is not a valid directory")).hint(hint));
        }
        let mut others = SHARED_DIRECTORIES.iter().chain(&MANAGED_DIRECTORIES);
        if others.any(|other| Utf8Path::new(other).starts_with(&path))
            || MANAGED_DIRECTORIES.iter().any(|it| path.starts_with(it))
        {
            let error = ValueError::new(format!("`{path}` is shared with other files"));
            return Err(error.hint(format!("use a dedicated directory, such as `{example}`")));
        }
        Ok(path)
    })
}

/// kubeadm's `imageRepository`: `HOST[:PORT][/PATH]`.
pub(super) fn image_repository() -> Rule<Option<String>> {
    let schema = json!({"type": "string", "examples": ["registry.example.org/kubernetes"]});
    Rule::scalar(schema, |scalar| {
        let text = scalar.text.trim_end_matches('/');
        let mut parts = text.splitn(2, '/');
        let hint = "write `HOST[:PORT][/PATH]` without a scheme, such as `registry.example.org/kubernetes`";
        parse_host(parts.next().unwrap_or_default()).map_err(|error| error.hint(hint))?;
        parts.try_for_each(check_repository)?;
        Ok((text != "registry.k8s.io").then(|| text.to_owned()))
    })
}

/// Checks that the directories are apart from each other and from those of other keys, and that a lab has no repository.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let (certificates, data) = (&spec.kubeadm.certificates_dir, &spec.kubeadm.etcd_data_dir);
    let mut others: Vec<(&str, &Utf8Path)> = Vec::new();
    let mounts = spec.mounts.iter();
    others.extend(mounts.map(|mount| ("a mount", mount.node_path.as_path())));
    let files = spec.kubeadm.files.iter();
    others.extend(files.map(|file| ("a file of `kubeadm.files`", file.path.as_path())));
    if spec.backup.recipient.is_some() {
        others.push(("`backup.to`", &spec.backup.to));
    }
    let of_certificates = [("etcd's data directory", data.as_path())];
    // Backups contain all of /etc/kubernetes.
    let of_data = [("kubeadm's directory", Utf8Path::new("/etc/kubernetes"))];
    let overlap = |key: &str, own: &Utf8Path, more: &[(&str, &Utf8Path)]| {
        let mut all = more.iter().copied().chain(others.iter().copied());
        let (what, other) = all.find(|(_, it)| it.starts_with(own) || own.starts_with(it))?;
        let error = ValueError::new(format!("{key}: {own} overlaps {what}, {other}"));
        Some(error.hint("use separate directories").at(at.of(key)?))
    };
    let repository = spec.kubeadm.image_repository.is_some() && !spec.on_machines();
    let repository = at.of("kubeadm.imageRepository").filter(|_| repository);
    let repository = repository.map(|span| {
        ValueError::new(
            "`kubeadm.imageRepository` is for servers; a lab's nodes come with their images",
        )
        .hint("remove it; a mirror of registry.k8s.io goes under `registries`")
        .at(span)
    });
    let volumes = spec.kubeadm.extra_volumes.components();
    let mut volumes = volumes.into_iter().flat_map(|(_, volumes)| volumes);
    let is_mounted = volumes.any(|volume| volume.mount_path == *certificates);
    let mounted = at.of("kubeadm.extraVolumes").filter(|_| is_mounted);
    let mounted = mounted.map(|span| {
        ValueError::new(format!(
            "kubeadm mounts the certificate directory {certificates} itself"
        ))
        .hint("remove that volume")
        .at(span)
    });
    let marks = [
        mounted,
        overlap(CERTIFICATES, certificates, &of_certificates),
        overlap(ETCD_DATA, data, &of_data),
        repository,
    ];
    marks.into_iter().flatten().collect()
}
