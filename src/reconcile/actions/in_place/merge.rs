//! A static pod for another version of Kubernetes, with all that its owner has given it.
//!
//! kubeadm's own upgrade writes the file anew, and what was edited there is gone. Here kubeadm of each version writes the pod aside, and only what
//! differs between these two is done to the owner's: a merge of three, as version control has it.

use serde_json::{Map, Value};

use crate::store::image::PatchImage;

const IMAGE: &str = "/spec/containers/0/image";

/// One static pod, three times.
#[derive(Debug, Clone, Copy)]
pub(super) struct Versions<'a> {
    /// As kubeadm of the version before writes it.
    pub(super) before: &'a Value,
    /// As the node has it.
    pub(super) own: &'a Value,
    /// As kubeadm of the next version writes it, told the same.
    pub(super) after: &'a Value,
}

impl Versions<'_> {
    /// The pod that the node is to have. Where owner and kubeadm have changed the same, the owner's holds; but the image is the next one, from
    /// whichever registry his was. Done to its own result it changes nothing.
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

    /// Whether the owner has chosen a version of his own, which neither kubeadm has. The etcd to which regent patched a member is no such choice.
    pub(super) fn is_pinned(self) -> bool {
        let is_patched = PatchImage::all().any(|patch| patch.reference() == image(self.own));
        !is_patched && ![tag(self.before), tag(self.after)].contains(&tag(self.own))
    }
}

/// The image of a static pod's program.
pub(super) fn image(pod: &Value) -> &str {
    let image = pod.pointer(IMAGE).and_then(Value::as_str);
    image.unwrap_or_default()
}

fn tag(pod: &Value) -> Option<&str> {
    Some(image(pod).split('@').next()?.rsplit_once(':')?.1)
}

/// A static pod's program and its flags. What kubelet puts in as it starts them is left out.
pub(super) fn command(pod: &Value) -> impl Iterator<Item = &str> {
    let lists = ["command", "args"].map(|key| pod["spec"]["containers"][0][key].as_array());
    let words = lists.into_iter().flatten().flatten();
    let words = words.filter_map(Value::as_str);
    words.filter(|word| !word.contains("$("))
}

/// What stands at one place afterwards; none is what does not stand there.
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

/// The item of a list that is called as this one: flags are by what stands before `=`, and containers, volumes and ports by their `name`.
fn named<'a>(list: &'a [Value], item: &Value) -> Option<&'a Value> {
    fn name(item: &Value) -> Option<&str> {
        match item {
            Value::String(flag) => flag.split('=').next(),
            _ => item["name"].as_str(),
        }
    }
    let is_namesake = |other: &&Value| name(item).is_some() && name(other) == name(item);
    let same = list.iter().find(|other| *other == item);
    same.or_else(|| list.iter().find(is_namesake))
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

    /// Also a second time, as after a run that was killed.
    fn merged(before: &Value, own: &Value, after: &Value) -> Value {
        let once = |own| Versions { before, own, after }.merged();
        let merged = once(own);
        assert_eq!(once(&merged), merged);
        merged
    }

    #[test]
    fn flags_change_as_kubeadm_has_them_unless_their_owner_has_others() {
        for (before, own, after, wanted) in [
            ("--a=1", "--a=1 --own=1", "--a=1", "--a=1 --own=1"),
            ("--a=1", "--a=1 --own=1", "--a=2", "--a=2 --own=1"),
            ("--a=1", "--a=1 --own=1", "--new=1", "--own=1 --new=1"),
            ("--a=1", "--a=9", "--a=2 --new=1", "--a=9 --new=1"),
            ("--a=1", "--a=1 --new=9", "--a=1 --new=1", "--a=1 --new=9"),
            // What he has taken out stays out, and what he has twice stays twice.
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
            let told = merged(&before, &own, &pod("etcd:2", after));
            assert_eq!(told, pod("etcd:2", wanted), "{own}");
        }
    }

    #[test]
    fn volumes_and_containers_of_his_own_stay() {
        let his = |mut pod: Value| {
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
        let told = merged(&before, &his(before.clone()), &after);
        assert_eq!(told, his(after));
    }

    #[test]
    fn the_image_is_the_next_one_from_wherever_his_was() {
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
