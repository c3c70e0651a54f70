//! Gives a joining node its peer's control-plane pods, as a patch on what kubeadm writes there.

use std::collections::BTreeSet;

use regent_model::config::{canonical_flag, parse_flag};
use serde_json::{Value, json};

use super::facts::{entries, items, text};

/// kubeadm's static pods, each with its section in the `ClusterConfiguration`.
pub(crate) const COMPONENTS: [(&str, &str); 4] = [
    ("etcd", "/etcd/local"),
    ("kube-apiserver", "/apiServer"),
    ("kube-controller-manager", "/controllerManager"),
    ("kube-scheduler", "/scheduler"),
];

/// The flags that only kubeadm can know for a node, or that record how the peer once started.
const KUBEADMS: [&str; 8] = [
    "advertise-address",
    "advertise-client-urls",
    "etcd-servers",
    "force-new-cluster",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "name",
];

const COMMAND: &str = "/spec/containers/0/command";

/// The versions of one static pod, both with the new node's address and name.
pub(super) struct Versions<'a> {
    /// As kubeadm writes it on the new node.
    pub(super) rendered: &'a Value,
    /// The peer's. Its first container is the component.
    pub(super) peers: &'a Value,
    /// The flags in the cluster's kubeadm configuration.
    pub(super) configured: &'a [(String, String)],
    /// The flags that `cluster.yaml` is changing. The peer may not have the change yet.
    pub(super) changing: &'a BTreeSet<String>,
    /// Whether the peer runs the version that the new node gets.
    pub(super) same_version: bool,
}

impl Versions<'_> {
    /// The peer's pod, with kubeadm's values where they are specific to a node or newer, and with what the cluster's
    /// configuration has gained since the peer's manifest was written.
    pub(super) fn merged(&self) -> Value {
        let mut pod = self.peers.clone();
        let Some(container) = pod.pointer_mut("/spec/containers/0") else {
            return self.rendered.clone();
        };
        let rendered = &self.rendered["spec"]["containers"][0];
        if let Some(fields) = container.as_object_mut() {
            fields.remove("args");
            fields.insert("command".to_owned(), self.command().into());
            if !self.same_version {
                fields.insert("image".to_owned(), rendered["image"].clone());
            }
        }
        add_missing(container, rendered, "env", &["name"]);
        add_missing(container, rendered, "volumeMounts", &["name", "mountPath"]);
        add_missing(
            &mut pod["spec"],
            &self.rendered["spec"],
            "volumes",
            &["name"],
        );
        // kubeadm finds API servers and etcd members by its annotations.
        for (key, value) in entries(&self.rendered["metadata"]["annotations"]) {
            if pod["metadata"].is_object() && !pod["metadata"]["annotations"].is_object() {
                pod["metadata"]["annotations"] = json!({});
            }
            if let Some(Value::Object(all)) = pod.pointer_mut("/metadata/annotations") {
                all.insert(key.to_owned(), value.clone());
            }
        }
        pod
    }

    fn command(&self) -> Vec<&str> {
        let (rendered, peers) = (command_line(self.rendered), command_line(self.peers));
        let kubeadm_decides = |name: &str| {
            // regent binds the API server to the node's address if a load balancer shares its port.
            let is_regents = |word: &&str| word.ends_with("=$(NODE_ADDRESS)");
            // Each etcd release drops some experimental flags.
            let is_outdated = !self.same_version && name.starts_with("experimental-");
            KUBEADMS.contains(&name)
                || self.changing.contains(name)
                || is_outdated
                || with_name(&rendered, name).iter().any(is_regents)
        };
        let mut command = Vec::new();
        for word in &peers {
            match parse_flag(word).filter(|(name, _)| kubeadm_decides(name)) {
                None => command.push(*word),
                Some((name, _)) if with_name(&command, name).is_empty() => {
                    command.extend(with_name(&rendered, name));
                }
                Some(_) => {}
            }
        }
        // A default flag that the peer lacks was removed by its owner.
        for (name, _) in rendered.iter().filter_map(|word| parse_flag(word)) {
            let is_configured = self.configured.iter().any(|(flag, _)| flag == name);
            let is_wanted = is_configured || kubeadm_decides(name) || !self.same_version;
            if is_wanted && with_name(&command, name).is_empty() {
                command.extend(with_name(&rendered, name));
            }
        }
        command
    }
}

/// Appends the items of a list in `from` that match no item of `to` in any of the `keys`.
fn add_missing(to: &mut Value, from: &Value, list: &str, keys: &[&str]) {
    let mut all = items(&to[list]).to_vec();
    for item in items(&from[list]) {
        let clashes = |other: &Value| keys.iter().any(|key| other[key] == item[key]);
        if !all.iter().any(clashes) {
            all.push(item.clone());
        }
    }
    if let (Some(fields), false) = (to.as_object_mut(), all.is_empty()) {
        fields.insert(list.to_owned(), all.into());
    }
}

/// The command and arguments of a pod's first container.
pub(super) fn command_line(pod: &Value) -> Vec<&str> {
    container_words(&pod["spec"]["containers"][0])
}

/// A container's command and arguments.
pub(super) fn container_words(container: &Value) -> Vec<&str> {
    let (command, args) = (items(&container["command"]), items(&container["args"]));
    command.iter().chain(args).map(text).collect()
}

pub(super) fn with_name<'a>(words: &[&'a str], name: &str) -> Vec<&'a str> {
    let has_name = |word: &&str| parse_flag(word).is_some_and(|(other, _)| other == name);
    words.iter().copied().filter(has_name).collect()
}

/// The `extraArgs` of a section of kubeadm's configuration: a list in v1beta4, and a map in v1beta3.
pub(super) fn configured_flags(section: &Value) -> Vec<(String, String)> {
    let flags = &section["extraArgs"];
    let listed = items(flags).iter();
    let listed = listed.map(|flag| (text(&flag["name"]), text(&flag["value"])));
    let all = listed.chain(entries(flags).map(|(name, value)| (name, text(value))));
    all.map(|(name, value)| (canonical_flag(name).into(), value.into()))
        .collect()
}

/// Turns etcd's pod from `kubeadm init` into that of `kubeadm join`, except for the list of members.
pub(super) fn as_joining(mut pod: Value) -> Value {
    let has_state = !with_name(&command_line(&pod), "initial-cluster-state").is_empty();
    if let (Some(at), false) = (members_at(&pod), has_state)
        && let Some(Value::Array(command)) = pod.pointer_mut(COMMAND)
    {
        command.insert(at + 1, "--initial-cluster-state=existing".into());
    }
    pod
}

/// The position of `--initial-cluster` in etcd's command.
fn members_at(pod: &Value) -> Option<usize> {
    let mut command = items(pod.pointer(COMMAND)?).iter();
    command.position(|word| text(word).starts_with("--initial-cluster="))
}

/// The JSON patch that turns kubeadm's pod into the merged one. kubeadm learns etcd's members only during the join, so the
/// patch carries that flag over.
pub(super) fn patch(rendered: &Value, merged: &Value) -> Value {
    let replace =
        |path: &str, value: &Value| json!({ "op": "replace", "path": path, "value": value });
    let mut steps = vec![
        replace("/metadata", &merged["metadata"]),
        replace("/spec", &merged["spec"]),
    ];
    if let (Some(from), Some(to)) = (members_at(rendered), members_at(merged)) {
        let [from, to] = [from, to].map(|at| format!("{COMMAND}/{at}"));
        steps.insert(0, json!({ "op": "copy", "from": from, "path": "/members" }));
        steps.push(json!({ "op": "remove", "path": to }));
        steps.push(json!({ "op": "move", "from": "/members", "path": to }));
    }
    steps.into()
}

/// Names the settings in which the merged pod differs from kubeadm's. Values may be secret and are left out.
pub(super) fn edits(rendered: &Value, merged: &Value) -> Vec<String> {
    let (before, after) = (command_line(rendered), command_line(merged));
    let flags = before
        .iter()
        .chain(&after)
        .filter_map(|word| parse_flag(word));
    let flags = flags.filter(|(name, _)| with_name(&before, name) != with_name(&after, name));
    let mut edits: BTreeSet<_> = flags.map(|(name, _)| format!("--{name}")).collect();
    let (before, after) = (&rendered["spec"], &merged["spec"]);
    let (old, new) = (&before["containers"][0], &after["containers"][0]);
    for (what, old, new) in [
        ("variable", items(&old["env"]), items(&new["env"])),
        (
            "volume",
            items(&before["volumes"]),
            items(&after["volumes"]),
        ),
        ("container", &[][..], items(&after["initContainers"])),
        (
            "container",
            &[][..],
            items(&after["containers"]).get(1..).unwrap_or_default(),
        ),
    ] {
        let added = new.iter().filter(|item| !old.contains(item));
        edits.extend(added.map(|item| format!("{what} {}", text(&item["name"]))));
    }
    // The startup probe also follows the timeouts of the kubeadm run that wrote it.
    let keys = ["image", "resources", "livenessProbe", "readinessProbe"].into_iter();
    edits.extend(keys.filter(|key| old[key] != new[key]).map(str::to_owned));
    edits.into_iter().collect()
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn pod(name: &str, flags: &str) -> Value {
        let command: Vec<_> = [name].into_iter().chain(flags.split_whitespace()).collect();
        json!({
            "kind": "Pod",
            "metadata": { "name": name },
            "spec": { "containers": [{ "name": name, "image": "own/image:1", "command": command }] },
        })
    }

    fn merged(rendered: &Value, peers: &Value, same_version: bool) -> Value {
        let versions = Versions {
            rendered,
            peers,
            configured: &[("configured".to_owned(), "1".to_owned())],
            changing: &["changing".to_owned()].into(),
            same_version,
        };
        versions.merged()
    }

    #[test]
    fn the_peers_flags_win_unless_kubeadm_knows_better() {
        for (rendered, peers, expected) in [
            ("--a=1", "--a=2 --own", "--a=2 --own"),
            ("--a=1 --default=1", "--a=1", "--a=1"),
            ("--a=1", "--a=1 --a=2", "--a=1 --a=2"),
            ("--a=1 --configured=1", "--a=1", "--a=1 --configured=1"),
            ("--configured=1", "--configured=2", "--configured=2"),
            ("--changing=2", "--changing=1", "--changing=2"),
            ("--a=1", "--a=1 --changing=1", "--a=1"),
            ("--name=new", "--force-new-cluster --name=old", "--name=new"),
            (
                "--bind_address=$(NODE_ADDRESS)",
                "--bind-address=0.0.0.0",
                "--bind_address=$(NODE_ADDRESS)",
            ),
        ] {
            let result = merged(&pod("etcd", rendered), &pod("etcd", peers), true);
            assert_eq!(result, pod("etcd", expected), "{peers}");
        }
    }

    #[test]
    fn a_peer_of_another_version_passes_on_neither_its_image_nor_old_defaults() {
        let mut rendered = pod("etcd", "--watch=5s");
        rendered["spec"]["containers"][0]["image"] = json!("own/image:2");
        let peers = pod("etcd", "--experimental-watch=5s --own=1");
        let result = merged(&rendered, &peers, false);
        assert_eq!(command_line(&result), ["etcd", "--own=1", "--watch=5s"]);
        assert_eq!(edits(&rendered, &result), ["--own"]);
        let same = merged(&rendered, &peers, true);
        assert_eq!(same["spec"]["containers"][0]["image"], "own/image:1");
    }

    #[test]
    fn etcd_keeps_the_members_that_kubeadm_finds() {
        let rendered = as_joining(pod("etcd", "--a=1 --initial-cluster=new --name=new"));
        let peers = pod("etcd", "--initial-cluster=old --name=old --quota=1");
        let result = merged(&rendered, &peers, true);
        let expected =
            "--initial-cluster=new --name=new --quota=1 --initial-cluster-state=existing";
        assert_eq!(result, pod("etcd", expected));
        let patch = patch(&rendered, &result);
        assert_eq!(patch[0]["from"], format!("{COMMAND}/2"));
        assert_eq!(patch[4]["path"], format!("{COMMAND}/1"));
    }

    proptest! {
        /// A node that copied its peer is itself a faithful peer, and an unedited peer changes nothing.
        #[test]
        fn copying_a_copy_changes_nothing(
            rendered in "(--(a|b|name|configured|changing)=[12] ){0,5}",
            peers in "(--(a|b|c|name|configured|changing)(=[123])? ){0,6}",
        ) {
            let (rendered, peers) = (pod("etcd", &rendered), pod("etcd", &peers));
            let once = merged(&rendered, &peers, true);
            prop_assert!(edits(&once, &merged(&rendered, &once, true)).is_empty());
            prop_assert!(edits(&rendered, &merged(&rendered, &rendered, true)).is_empty());
        }
    }
}
