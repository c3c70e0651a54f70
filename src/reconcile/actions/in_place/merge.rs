//! A three-way merge that upgrades a static pod and keeps its owner's edits.
//!
//! kubeadm's own upgrade rewrites the manifest and drops manual edits. Here the old and the new kubeadm each render the
//! pod, and only the differences between the two are applied to the node's manifest.

use regent_store::image::PatchImage;
use serde_json::{Map, Value};

const IMAGE: &str = "/spec/containers/0/image";

/// The three versions of one static pod.
#[derive(Debug, Clone, Copy)]
pub(super) struct Versions<'a> {
    /// As the old kubeadm renders it.
    pub(super) before: &'a Value,
    /// As it is on the node.
    pub(super) own: &'a Value,
    /// As the new kubeadm renders it from the same configuration.
    pub(super) after: &'a Value,
}

impl Versions<'_> {
    /// The merged pod. In a conflict the owner's value wins, except that the image becomes the new kubeadm's, whichever
    /// registry the old one came from. Merging the result again changes nothing.
    pub(super) fn merged(self) -> Value {
        let Self { before, own, after } = self;
        let mut pod = merge(Some(before), Some(own), Some(after)).unwrap_or_default();
        if let (Some(image), Some(next)) = (pod.pointer_mut(IMAGE), after.pointer(IMAGE))
            && tag(own) != tag(after)
        {
            image.clone_from(next);
        }
        pod
    }

    /// Whether the owner has pinned a version that neither kubeadm uses. An etcd release that regent patched in is not
    /// a pin.
    pub(super) fn is_pinned(self) -> bool {
        let is_patched = PatchImage::all().any(|patch| patch.reference() == image(self.own));
        !is_patched && ![tag(self.before), tag(self.after)].contains(&tag(self.own))
    }
}

/// The image of a static pod's first container.
pub(in crate::actions) fn image(pod: &Value) -> &str {
    let image = pod.pointer(IMAGE).and_then(Value::as_str);
    image.unwrap_or_default()
}

fn tag(pod: &Value) -> Option<&str> {
    Some(image(pod).split('@').next()?.rsplit_once(':')?.1)
}

/// A static pod's command and arguments, without those in which kubelet expands variables.
pub(in crate::actions) fn command(pod: &Value) -> impl Iterator<Item = &str> {
    let lists = ["command", "args"].map(|key| pod["spec"]["containers"][0][key].as_array());
    let words = lists.into_iter().flatten().flatten();
    let words = words.filter_map(Value::as_str);
    words.filter(|word| !word.contains("$("))
}

/// Merges one value. None stands for an absent value.
fn merge(before: Option<&Value>, own: Option<&Value>, after: Option<&Value>) -> Option<Value> {
    use Value::{Array, Object};
    match (before, own, after) {
        _ if own == before => after.cloned(),
        (Some(Object(before)), Some(Object(own)), Some(Object(after))) => {
            let new = after.keys().filter(|key| !own.contains_key(*key));
            let fields = own.keys().chain(new).filter_map(|key| {
                let value = merge(before.get(key), own.get(key), after.get(key))?;
                Some((key.clone(), value))
            });
            Some(fields.collect::<Map<_, _>>().into())
        }
        (Some(Array(before)), Some(Array(own)), Some(Array(after))) => {
            let there = own.iter().map(|item| (Some(item), named(after, item)));
            let new = after.iter().filter(|item| named(own, item).is_none());
            let items = there.chain(new.map(|item| (None, Some(item))));
            let merged = |(own, after): (Option<&Value>, Option<&Value>)| {
                merge(named(before, own.or(after)?), own, after)
            };
            Some(items.filter_map(merged).collect())
        }
        _ => own.cloned(),
    }
}

/// Finds the list item that corresponds to `item`: flags match up to `=`, and containers, volumes and ports by `name`.
pub(in crate::actions) fn named<'a>(list: &'a [Value], item: &Value) -> Option<&'a Value> {
    fn name(item: &Value) -> Option<&str> {
        match item {
            Value::String(flag) => flag.split('=').next(),
            _ => item["name"].as_str(),
        }
    }
    let has_same_name = |other: &&Value| name(item).is_some() && name(other) == name(item);
    let same = list.iter().find(|other| *other == item);
    same.or_else(|| list.iter().find(has_same_name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(image: &str, flags: &str) -> Value {
        let command: Vec<_> = ["etcd"].into_iter().chain(flags.split(' ')).collect();
        json!({ "spec": {
            "containers": [{ "name": "etcd", "image": image, "command": command }],
            "volumes": [{ "name": "data", "hostPath": { "path": "/var/lib/etcd" } }],
        } })
    }

    /// Merges, and checks that a second merge, as after an interrupted run, changes nothing.
    fn merged(before: &Value, own: &Value, after: &Value) -> Value {
        let once = |own| Versions { before, own, after }.merged();
        let merged = once(own);
        assert_eq!(once(&merged), merged);
        merged
    }

    #[test]
    fn flags_follow_kubeadm_unless_the_owner_changed_them() {
        for (before, own, after, wanted) in [
            ("--a=1", "--a=1 --own=1", "--a=1", "--a=1 --own=1"),
            ("--a=1", "--a=1 --own=1", "--a=2", "--a=2 --own=1"),
            ("--a=1", "--a=1 --own=1", "--new=1", "--own=1 --new=1"),
            ("--a=1", "--a=9", "--a=2 --new=1", "--a=9 --new=1"),
            ("--a=1", "--a=1 --new=9", "--a=1 --new=1", "--a=1 --new=9"),
            // A removed flag stays removed, and a repeated one stays repeated.
            ("--a=1 --b=1", "--b=1", "--a=2 --b=2", "--b=2"),
            ("--a=1", "--a=9 --a=1", "--a=2", "--a=9 --a=2"),
            (
                "--a=1 --a=2",
                "--a=1 --a=2 --c",
                "--a=1 --a=2",
                "--a=1 --a=2 --c",
            ),
        ] {
            let [before, own] = [before, own].map(|flags| pod("etcd:1", flags));
            let result = merged(&before, &own, &pod("etcd:2", after));
            assert_eq!(result, pod("etcd:2", wanted), "{own}");
        }
    }

    #[test]
    fn custom_volumes_and_containers_stay() {
        let customised = |mut pod: Value| {
            for (list, item) in [
                ("volumes", json!({ "name": "audit", "emptyDir": {} })),
                ("containers", json!({ "name": "beside", "image": "own:1" })),
            ] {
                pod["spec"][list].as_array_mut().unwrap().push(item);
            }
            pod["metadata"] = json!({ "labels": { "by": "hand" } });
            pod
        };
        let (before, mut after) = (pod("etcd:1", "--a=1"), pod("etcd:2", "--a=1"));
        after["spec"]["volumes"][0]["hostPath"]["type"] = json!("Directory");
        after["spec"]["priority"] = json!(7);
        let result = merged(&before, &customised(before.clone()), &after);
        assert_eq!(result, customised(after));
    }

    #[test]
    fn the_image_is_upgraded_from_any_registry() {
        let of = |image| pod(image, "--a=1");
        for (own, after, wanted, pinned) in [
            ("mirror:5000/etcd:1", "etcd:2", "etcd:2", false),
            ("etcd:1@sha256:ab", "etcd:2", "etcd:2", false),
            ("mirror/etcd:1", "etcd:1", "mirror/etcd:1", false),
            ("mirror/etcd:2", "etcd:2", "mirror/etcd:2", false),
            ("etcd:3", "etcd:2", "etcd:2", true),
            ("regent.internal/etcd:3.6.18", "etcd:2", "etcd:2", false),
        ] {
            let (before, own, after) = (&of("etcd:1"), &of(own), &of(after));
            assert_eq!(image(&merged(before, own, after)), wanted);
            assert_eq!(Versions { before, own, after }.is_pinned(), pinned);
        }
    }

    #[test]
    fn a_command_has_its_arguments_and_no_variables() {
        let mut pod = pod("etcd:1", "--a=1 --bind=$(NODE_ADDRESS)");
        pod["spec"]["containers"][0]["args"] = json!(["--b=2"]);
        assert!(command(&pod).eq(["etcd", "--a=1", "--b=2"]));
    }
}
