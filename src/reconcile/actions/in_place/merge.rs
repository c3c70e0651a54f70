//! Upgrades a static pod, and keeps its owner's edits.
//!
//! kubeadm's own upgrade rewrites the manifest and drops manual edits. Here the old and the new kubeadm each render the
//! pod, and the two are [merged](three_way) into the node's manifest.

use regent_store::image::{EtcdVersion, PatchImage};
use serde_json::Value;

use crate::actions::three_way::{self, Winner};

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
        let mut pod = three_way::merge(before, own, after, Winner::Owner);
        if let (Some(merged), Some(next)) = (pod.pointer_mut(IMAGE), after.pointer(IMAGE))
            && tag(image(own)) != tag(image(after))
        {
            merged.clone_from(next);
        }
        pod
    }

    /// [`is_pinned_etcd`] for the pods' images.
    pub(super) fn is_pinned(self) -> bool {
        is_pinned_etcd(image(self.own), Some(image(self.before)), image(self.after))
    }
}

/// Whether an upgrade keeps the etcd image `own`. `before` and `after` are the images of the old and the new kubeadm.
///
/// kubeadm's own patch release selects etcd's, and may differ from the cluster's version. So an image with a tag like
/// kubeadm's is upgraded, unless it is newer than `after` or a minor version behind `before`. So is one that regent
/// patched in.
pub(in crate::actions) fn is_pinned_etcd(own: &str, before: Option<&str>, after: &str) -> bool {
    let is_patched = PatchImage::all().any(|patch| patch.reference() == own);
    let mut defaults = before.into_iter().chain([after]);
    let is_default = defaults.any(|image| tag(image) == tag(own));
    let releases = kubeadms_release(own).zip(kubeadms_release(after));
    let is_other_patch = releases.is_some_and(|(own, after)| {
        let before = before.and_then(kubeadms_release);
        own <= after && before.is_none_or(|before| before.minor <= own.minor)
    });
    !(is_patched || is_default || is_other_patch)
}

/// The release of an etcd image that is named as kubeadm does it: with a tag such as `3.5.21-0`, and without a digest.
fn kubeadms_release(image: &str) -> Option<EtcdVersion> {
    let (release, revision) = tag(image)?.split_once('-')?;
    let is_kubeadms =
        !release.starts_with('v') && revision.parse::<u8>().is_ok() && !image.contains('@');
    EtcdVersion::parse(release).filter(|_| is_kubeadms)
}

/// The image of a static pod's first container.
pub(in crate::actions) fn image(pod: &Value) -> &str {
    let image = pod.pointer(IMAGE).and_then(Value::as_str);
    image.unwrap_or_default()
}

fn tag(image: &str) -> Option<&str> {
    Some(image.split('@').next()?.rsplit_once(':')?.1)
}

/// A static pod's command and arguments, without those in which kubelet expands variables.
pub(in crate::actions) fn command(pod: &Value) -> impl Iterator<Item = &str> {
    let lists = ["command", "args"].map(|key| pod["spec"]["containers"][0][key].as_array());
    let words = lists.into_iter().flatten().flatten();
    let words = words.filter_map(Value::as_str);
    words.filter(|word| !word.contains("$("))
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

    /// Another patch release of kubeadm than the cluster's version may have chosen the image.
    #[test]
    fn upstreams_etcd_at_another_patch_release_is_no_pin() {
        let of = |tag| pod(&format!("registry.k8s.io/etcd:{tag}"), "--a=1");
        for (own, after, pinned) in [
            ("3.5.21-0", "3.6.5-0", false),
            ("3.5.21-0", "3.5.24-0", false),
            ("3.5.33-0", "3.6.5-0", false),
            ("3.6.4-0", "3.6.5-0", false),
            // Newer than the next version's, held back by a minor version, or named in a way that kubeadm does not.
            ("3.5.33-0", "3.5.24-0", true),
            ("3.6.8-0", "3.6.5-0", true),
            ("3.4.13-0", "3.6.5-0", true),
            ("v3.5.21", "3.6.5-0", true),
            ("3.5.21-vendor.1", "3.6.5-0", true),
            ("3.5.21-0@sha256:ab", "3.6.5-0", true),
        ] {
            let (before, own, after) = (&of("3.5.24-0"), &of(own), &of(after));
            assert_eq!(Versions { before, own, after }.is_pinned(), pinned, "{own}");
        }
    }

    #[test]
    fn a_command_has_its_arguments_and_no_variables() {
        let mut pod = pod("etcd:1", "--a=1 --bind=$(NODE_ADDRESS)");
        pod["spec"]["containers"][0]["args"] = json!(["--b=2"]);
        assert!(command(&pod).eq(["etcd", "--a=1", "--b=2"]));
    }
}
