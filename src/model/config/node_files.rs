//! `kubeadm.files`: the user's own files on the nodes, such as an audit policy.

use std::collections::BTreeSet;

use camino::{Utf8Path, Utf8PathBuf};
use serde_json::json;

use super::ClusterSpec;
use super::diagnostic::{Mark, ValueError};
use super::kubeadm_choices::NodeGroup;
use super::lists::twice;
use super::reader::Positions;
use super::rule::{Rule, word};
use super::section::{Key, section};
use super::volumes::absolute_path;
use crate::file::text::{self, TextError};

const KEY: &str = "kubeadm.files";

/// The maximum size of a `from` file, in bytes. The plan holds a copy for each node.
const MAX_BYTES: usize = 1 << 20;

/// Paths that the kernel, kubeadm or regent manage. A file may not be at or below one.
const MANAGED: [&str; 19] = [
    "/dev",
    "/etc/haproxy",
    "/etc/hosts",
    "/etc/keepalived",
    "/etc/kubernetes/admin.conf",
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/kubelet.conf",
    "/etc/kubernetes/manifests",
    "/etc/kubernetes/pki",
    "/etc/kubernetes/scheduler.conf",
    "/etc/kubernetes/super-admin.conf",
    "/etc/regent",
    "/etc/resolv.conf",
    "/proc",
    "/run",
    "/sys",
    "/var/lib/etcd",
    "/var/lib/kubelet/config.yaml",
    "/var/lib/regent",
];

section! {
    /// An item of `kubeadm.files`. It has either `from` or `content`.
    NodeFileSpec::defaults() {
        /// The absolute path on the nodes.
        path "path": Utf8PathBuf = Utf8PathBuf::new(),
            absolute_path("/etc/kubernetes/audit.yaml").required("name the path on the nodes, such as `path: /etc/kubernetes/audit.yaml`");
        /// A text file of at most 1 MiB, relative to this file.
        from "from": Option<Utf8PathBuf> = None, any_text("audit.yaml"), omit "Option::is_none";
        /// The file's text.
        content "content": Option<String> = None, any_text("net.core.somaxconn = 4096"), omit "Option::is_none";
        /// The permissions in octal, `0644` by default.
        mode "mode": Option<u32> = None, mode(), omit "Option::is_none",
            absent "`0644`";
        /// The nodes that get the file. `all` means control-plane nodes and workers.
        nodes "nodes": NodeGroup = NodeGroup::default(), word(),
            absent format!("`{}`", NodeGroup::default());
    }
}

/// The keys of a file, as a section.
pub(super) static NODE_FILE: Key = Key::of::<NodeFileSpec>();

/// A list of files.
pub(super) fn node_files() -> Rule<Vec<NodeFileSpec>> {
    const EXAMPLE: &str = "[{path: /etc/kubernetes/audit.yaml, from: audit.yaml}]";
    Rule::sections(&NODE_FILE, EXAMPLE, NodeFileSpec::defaults, |files| {
        let mut taken = BTreeSet::new();
        files.iter().try_for_each(|file| {
            check_file(file)?;
            let mut roles = [false, true].into_iter();
            match roles.all(|it| !file.nodes.has(it) || taken.insert((&file.path, it))) {
                true => Ok(()),
                false => Err(twice(file.path.as_str())),
            }
        })
    })
}

fn check_file(file: &NodeFileSpec) -> Result<(), ValueError> {
    let path = &file.path;
    if let Some(managed) = MANAGED.iter().find(|it| path.starts_with(it)) {
        let error = ValueError::new(format!(
            "{path} cannot be written: kubeadm, regent or the system manages {managed}"
        ));
        return Err(error.hint("use a directory of its own, such as /etc/kubernetes/extra"));
    }
    match (&file.from, &file.content) {
        (Some(_), None) => Ok(()),
        (None, Some(content)) => refuse_secret(content)
            .map_err(|why| ValueError::new(format!("{path} {why}")).hint(KEEP_SECRETS_OUT)),
        _ => Err(ValueError::new(format!(
            "{path} needs either `from` or `content`"
        ))),
    }
}

/// Reads the file that `from` names.
pub fn read_node_file(path: &Utf8Path) -> Result<String, TextError> {
    let text = text::read(path)?;
    let problem = match refuse_secret(&text) {
        _ if text.len() > MAX_BYTES => "the file is larger than 1 MiB".to_owned(),
        Err(why) => format!("the file {why}: {KEEP_SECRETS_OUT}"),
        Ok(()) => return Ok(text),
    };
    Err(TextError::of_file(problem))
}

/// Why a file with a secret is refused, and what to do instead.
const KEEP_SECRETS_OUT: &str = "`regent plan` prints these files, and regent's state keeps them; use `encryption.secrets` for Secrets, and copy other keys to the servers yourself";

/// Recognizes the secrets that people most often put into such files.
fn refuse_secret(content: &str) -> Result<(), &'static str> {
    let markers = ["PRIVATE KEY-----", "client-key-data", "secret:", "token:"];
    match markers.iter().any(|marker| content.contains(marker)) {
        true => Err("seems to contain a key or a token"),
        false => Ok(()),
    }
}

fn any_text<T: for<'t> From<&'t str>>(example: &str) -> Rule<Option<T>> {
    let schema = json!({"type": "string", "examples": [example]});
    Rule::scalar(schema, |scalar| Ok(Some(scalar.text.into())))
}

/// Permissions as `chmod` takes them. They are octal with or without a leading zero or quotes.
fn mode() -> Rule<Option<u32>> {
    let schema = json!({"type": ["string", "integer"], "examples": ["0600"]});
    Rule::scalar(schema, |scalar| {
        let digits = scalar.text.strip_prefix("0o").unwrap_or(scalar.text);
        match u32::from_str_radix(digits, 8) {
            Ok(mode @ 0o400..=0o777) => Ok(Some(mode)),
            _ => Err(
                ValueError::new(format!("`{}` is not a file mode", scalar.text))
                    .hint("write octal permissions from `0400` to `0777`"),
            ),
        }
    })
}

/// Refuses files for adopted nodes, on which regent writes none.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let roles = [
        (&spec.control_plane.adopted, false),
        (&spec.workers.adopted, true),
    ];
    let (file, node) = spec.kubeadm.files.iter().find_map(|file| {
        let reached = roles.iter().filter(|(_, it)| file.nodes.has(*it));
        Some((file, reached.flat_map(|(nodes, _)| nodes.keys()).next()?))
    })?;
    let error = ValueError::new(format!(
        "regent does not write {} on the adopted node {node}",
        file.path
    ));
    let hint = "copy the file there yourself and remove it here; new nodes copy what their peers' flags and volumes name";
    Some(error.hint(hint).about(KEY).at(at.of(KEY)?))
}
