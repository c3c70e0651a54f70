//! `mounts`: directories of the host that a lab's nodes see.

use camino::{Utf8Path, Utf8PathBuf};
use serde_json::json;

use super::diagnostic::{Mark, ValueError};
use super::lists::{items, text, words};
use super::reader::Positions;
use super::rule::{Rule, is_resolved, normalized, switch};
use super::section::{Key, section};
use super::yaml::Value;
use super::{ClusterSpec, Connect, Driver, DriverDecision};

const KEY: &str = "mounts";

const EXAMPLE: &str = "[./src:/src, ./config:/config:ro]";

/// The maximum number of mounts.
const MAX_MOUNTS: usize = 64;

/// The words for roles in `nodes`.
const CONTROL_PLANE: &str = "controlPlane";
const WORKERS: &str = "workers";

/// The directories that a node uses itself. A mount may not be in or above one: it would hide the node's files, or
/// `kubeadm reset` and systemd's cleaning would delete the host's.
const NODE_DIRECTORIES: [&str; 27] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/opt/cni",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr",
    "/var/cache",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/dbus",
    "/var/lib/dpkg",
    "/var/lib/etcd",
    "/var/lib/kubelet",
    "/var/lib/regent",
    "/var/lib/systemd",
    "/var/lock",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

section! {
    /// An item of `mounts`: `HOST-PATH:NODE-PATH[:ro]`, or a map with these keys.
    MountSpec::defaults() {
        /// An existing directory on the host, relative to this file.
        host_path "hostPath": Utf8PathBuf = Utf8PathBuf::new(),
            path(host_path, "./src").required("name a directory of the host, such as `hostPath: ./src`");
        /// The absolute path on the nodes, for `hostPath` volumes. It must not be one of the node's own directories.
        node_path "nodePath": Utf8PathBuf = Utf8PathBuf::new(),
            path(node_path, "/src").required("name the path on the nodes, such as `nodePath: /src`");
        /// Whether the nodes can only read the directory.
        read_only "readOnly": bool = false, switch(), omit "std::ops::Not::not";
        /// The nodes that get the directory: `controlPlane`, `workers`, or names such as `w1`. By default every
        /// control-plane node and worker gets it.
        nodes "nodes": Vec<String> = Vec::new(), words(|word| Ok(word.to_owned()), "[workers, m1]"), omit "Vec::is_empty",
            absent "`[controlPlane, workers]`";
    }
}

/// The keys of a mount, as a section.
pub(super) static MOUNT: Key = Key::of::<MountSpec>();

impl MountSpec {
    /// Whether the control-plane node or worker of this name gets the directory.
    pub(crate) fn is_for(&self, node: &str, is_worker: bool) -> bool {
        let role = if is_worker { WORKERS } else { CONTROL_PLANE };
        self.nodes.is_empty() || self.nodes.iter().any(|word| word == node || word == role)
    }
}

impl ClusterSpec {
    /// The driver that `driver: auto` must select because of `mounts`, if there are any.
    pub fn driver_for_mounts(&self) -> Option<DriverDecision> {
        (!self.mounts.is_empty()).then(|| DriverDecision {
            driver: Driver::Lxc,
            reason: "only containers can change their `mounts`".to_owned(),
        })
    }
}

/// A list of mounts.
pub(super) fn mounts() -> Rule<Vec<MountSpec>> {
    let mut item = MOUNT.schema(None);
    item["type"] = json!(["string", "object"]);
    let schema =
        json!({"type": "array", "items": item, "maxItems": MAX_MOUNTS, "examples": [EXAMPLE]});
    Rule::items(schema, |reader, path, node| {
        let items = items(node, EXAMPLE)?;
        if items.len() > MAX_MOUNTS {
            let error = ValueError::new(format!("has more than {MAX_MOUNTS} items"))
                .hint("mount a common parent directory");
            return Err(vec![(error, node.span.clone())]);
        }
        let mut mounts = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let path = format!("{path}[{index}]");
            mounts.extend(match item.value {
                Value::Mapping(_) => Some(reader.item(&path, item, MountSpec::defaults())),
                _ => reader.or_mark(&path, item, text(item).and_then(short_form)),
            });
        }
        Ok(mounts)
    })
}

fn path(parse: fn(&str) -> Result<Utf8PathBuf, ValueError>, example: &str) -> Rule<Utf8PathBuf> {
    let schema = json!({"type": "string", "minLength": 1, "examples": [example]});
    Rule::new(schema, move |node| {
        let read = text(node).and_then(parse);
        read.map_err(|error| vec![(error, node.span.clone())])
    })
}

/// Reads `HOST-PATH:NODE-PATH`, followed by `:ro` or `:rw` as for `docker run --volume`.
fn short_form(text: &str) -> Result<MountSpec, ValueError> {
    let (host, node, read_only) = match text.split(':').collect::<Vec<_>>()[..] {
        [host, node] | [host, node, "rw"] => (host, node, false),
        [host, node, "ro"] => (host, node, true),
        _ => {
            let error = ValueError::new(format!("`{text}` is not `HOST-PATH:NODE-PATH[:ro]`"));
            return Err(error.hint(
                "such as `./src:/src`; for a path with a colon, write `{hostPath: PATH, nodePath: PATH}`",
            ));
        }
    };
    Ok(MountSpec {
        host_path: host_path(host)?,
        node_path: node_path(node)?,
        read_only,
        nodes: Vec::new(),
    })
}

fn host_path(text: &str) -> Result<Utf8PathBuf, ValueError> {
    let hint = "write a path relative to this file, or an absolute one";
    match text.chars().next() {
        None => Err(ValueError::new("the host path is empty").hint(hint)),
        // Under sudo, `~` and `$HOME` would be root's.
        Some(sign @ ('~' | '$')) => {
            Err(ValueError::new(format!("regent does not expand `{sign}` in `{text}`")).hint(hint))
        }
        Some(_) => Ok(text.into()),
    }
}

/// Reads the path on the node, without repeated and trailing slashes.
fn node_path(text: &str) -> Result<Utf8PathBuf, ValueError> {
    let path = normalized(text);
    let hint = "such as `/data` or `/mnt/src`";
    if !is_resolved(&path) {
        let message = format!("the node path `{text}` must be absolute, and without `..`");
        return Err(ValueError::new(message).hint(hint));
    }
    match NODE_DIRECTORIES
        .iter()
        .find(|own| overlap(&path, Utf8Path::new(own)))
    {
        None => Ok(path),
        Some(own) => Err(ValueError::new(format!(
            "a mount at `{path}` would hide files that the node needs in {own}"
        ))
        .hint(format!("use a directory of its own, {hint}"))),
    }
}

/// Whether one path is the other, or lies below it.
fn overlap(one: &Utf8Path, other: &Utf8Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Checks that the nodes can have mounts, that `nodes` names existing ones, and that no node has overlapping mounts.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    if spec.mounts.is_empty() {
        return None;
    }
    let error = unsupported(spec).or_else(|| {
        let counts = ["controlPlane.count", "workers.count"];
        let counted = !counts.iter().any(|count| at.is_wrong(count));
        counted.then(|| misplaced(spec))?
    });
    Some(error?.about(KEY).at(at.of(KEY)?))
}

fn unsupported(spec: &ClusterSpec) -> Option<ValueError> {
    let (message, hint) = match spec.connect() {
        Connect::Private => return None,
        Connect::Machines => (
            "nodes on servers cannot mount directories of this host",
            "remove `mounts`",
        ),
        Connect::Uri(_) | Connect::Remote(_) => (
            "only a private lab has a mount namespace for directories of the host",
            "remove `hypervisor.connect` or `mounts`",
        ),
    };
    Some(ValueError::new(message).hint(hint))
}

fn misplaced(spec: &ClusterSpec) -> Option<ValueError> {
    let control_plane = (1..=spec.control_plane.count).map(|number| (format!("m{number}"), false));
    let workers = (1..=spec.workers.count).map(|number| (format!("w{number}"), true));
    let nodes: Vec<_> = control_plane.chain(workers).collect();
    let is_known = |word: &str| {
        [CONTROL_PLANE, WORKERS].contains(&word) || nodes.iter().any(|(name, _)| name == word)
    };
    let mut words = spec.mounts.iter().flat_map(|mount| &mount.nodes);
    if let Some(word) = words.find(|word| !is_known(word)) {
        let error = ValueError::new(format!("`{word}` is not a control-plane node or worker"));
        return Some(error.hint(format!(
            "in `nodes`, write `{CONTROL_PLANE}`, `{WORKERS}`, or a node's name such as `m1`"
        )));
    }
    nodes.iter().find_map(|(name, is_worker)| {
        let mounts = spec.mounts.iter().filter(|it| it.is_for(name, *is_worker));
        let mut paths: Vec<_> = mounts.map(|mount| &mount.node_path).collect();
        // Paths sort by component, so a path is directly followed by one below it.
        paths.sort();
        let mut pairs = paths.iter().zip(paths.iter().skip(1));
        let (one, other) = pairs.find(|(one, other)| overlap(one, other))?;
        let error = ValueError::new(format!(
            "the mounts at `{one}` and `{other}` overlap on {name}"
        ));
        Some(error.hint("give each mount a node path that is not inside another"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{assert_refused, spec};

    #[test]
    fn both_forms_of_a_mount_mean_the_same() {
        let short = spec("mounts: [./my src:/src/:ro, /srv:/mnt//data]").mounts;
        let long = "mounts:\n- {hostPath: ./my src, nodePath: /src, readOnly: yes}\n\
                    - {hostPath: /srv, nodePath: /mnt/data}";
        assert_eq!(short, spec(long).mounts);
        assert_eq!(short[1].node_path.as_str(), "/mnt/data");
        assert!(short[0].read_only && !short[1].read_only);
    }

    #[test]
    fn a_bad_mount_is_refused_with_its_cause() {
        for (rest, cause) in [
            ("mounts: a:/a", "must be a list"),
            ("mounts: [src]", "is not `HOST-PATH:NODE-PATH[:ro]`"),
            ("mounts: [a:/a:z]", "is not `HOST-PATH:NODE-PATH[:ro]`"),
            ("mounts: [~/src:/src]", "does not expand `~`"),
            ("mounts: [a:src]", "must be absolute"),
            ("mounts: [a:/data/../etc]", "without `..`"),
            ("mounts: [a:/]", "would hide files"),
            ("mounts: [a:/var/lib]", "would hide files"),
            ("mounts: [a:/etc/kubernetes/manifests]", "needs in /etc"),
            ("mounts: [{hostPath: a}]", "`nodePath` is missing"),
            (
                "mounts: [{hostPath: a, containerPath: /a}]",
                "did you mean `nodePath`?",
            ),
            (
                "mounts: [{hostPath: a, nodePath: /a, nodes: [w3]}]",
                "`w3` is not a control-plane node or worker",
            ),
            (
                "mounts: [a:/a/b, c:/a-c, b:/a]",
                "`/a` and `/a/b` overlap on m1",
            ),
            (
                "mounts: [a:/a]\nhypervisor: {connect: 'lxc:///system'}",
                "only a private lab",
            ),
        ] {
            assert_refused(rest, cause);
        }
    }

    #[test]
    fn different_nodes_can_have_different_directories_at_one_path() {
        let rest = "mounts:\n- {hostPath: a, nodePath: /data, nodes: [w1]}\n\
                    - {hostPath: b, nodePath: /data, nodes: [controlPlane, w2]}";
        let second = &spec(rest).mounts[1];
        assert!(second.is_for("m3", false) && second.is_for("w2", true));
        assert!(!second.is_for("w1", true));
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]

        #[test]
        fn no_spelling_reaches_a_directory_of_the_node(text in r"a:(/|\.|\.\.|etc|data|é|:ro){0,8}") {
            if let Ok(MountSpec { node_path, .. }) = short_form(&text) {
                let mut parts = node_path.as_str().split('/');
                prop_assert_eq!(parts.next(), Some(""));
                prop_assert_ne!(parts.clone().next(), Some("etc"));
                prop_assert!(parts.all(|part| !["", ".", ".."].contains(&part)));
            }
        }
    }
}
