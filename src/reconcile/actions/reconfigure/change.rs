//! Applies the difference between two renderings of a file to the node's own version of it. Pure.
//!
//! Unlike in an [upgrade](crate::actions::in_place::merge), the new value wins over the owner's: the user has
//! just asked for it in `cluster.yaml`.

use std::collections::BTreeMap;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::parse_flag;
use serde_json::Value;

use crate::actions::three_way::{self, Winner};

/// Returns `own` with everything that differs between `before` and `after`. Applying it again changes nothing.
pub(super) fn apply(before: &Value, own: &Value, after: &Value) -> Value {
    three_way::merge(before, own, after, Winner::Rendering)
}

/// Like [`apply`], for a static pod. A new mount replaces an earlier one at the same path.
pub(super) fn pod(before: &Value, own: &Value, after: &Value) -> Value {
    let mut pod = apply(before, own, after);
    if let Some(Value::Array(mounts)) = pod.pointer_mut("/spec/containers/0/volumeMounts") {
        let all = std::mem::take(mounts);
        let is_last = |at: usize, mount: &Value| {
            let mut later = all.iter().skip(at + 1);
            later.all(|other| other["mountPath"] != mount["mountPath"])
        };
        let last = all.iter().enumerate().filter(|(at, it)| is_last(*at, it));
        mounts.extend(last.map(|(_, mount)| mount.clone()));
    }
    pod
}

/// Removes from an old rendering the flags that `cluster.yaml` now sets differently. They then count as changed even if
/// the new value is kubeadm's default, which the node's owner may have edited.
pub(super) fn forget_flags(
    rendered: &mut Value,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) {
    let is_changed = |word: &Value| {
        let name = word.as_str().and_then(parse_flag).map(|(name, _)| name);
        name.is_some_and(|it| after.contains_key(it) && after.get(it) != before.get(it))
    };
    if let Value::Array(words) = rendered {
        words.retain(|word| !is_changed(word));
    }
}

/// The same for the fields of `kubeadm.kubeletConfig`. A changed list replaces the node's list.
pub(super) fn forget_fields(rendered: &mut Value, before: &Value, after: &Value) {
    let (Some(rendered), Some(after)) = (rendered.as_object_mut(), after.as_object()) else {
        return;
    };
    for (key, value) in after.iter().filter(|(key, it)| before[*key] != **it) {
        match rendered.get_mut(key) {
            Some(inner) if value.is_object() => forget_fields(inner, &before[key], value),
            None if value.is_object() => {}
            _ => drop(rendered.insert(key.clone(), Value::Null)),
        }
    }
}

const FLAGS_VARIABLE: &str = "KUBELET_KUBEADM_ARGS=";

/// Parses `kubeadm-flags.env` into a list of flags, each as it is written there.
pub(super) fn kubelet_flags(file: &str) -> Value {
    let mut lines = file.lines().rev().map(str::trim);
    let text = lines.find_map(|line| line.strip_prefix(FLAGS_VARIABLE));
    let text = text.unwrap_or_default();
    let unquoted = ['"', '\''].into_iter();
    let mut unquoted = unquoted.filter_map(|it| text.strip_prefix(it)?.strip_suffix(it));
    let mut flags: Vec<String> = Vec::new();
    for word in unquoted.next().unwrap_or(text).split_whitespace() {
        match flags.last_mut().filter(|_| !word.starts_with('-')) {
            // The value of `--name value`.
            Some(flag) if !flag.contains('=') => flag.extend(["=", word]),
            Some(flag) => flag.extend([" ", word]),
            None => flags.push(word.to_owned()),
        }
    }
    flags.into()
}

/// Writes the flags of [`kubelet_flags`] as kubeadm does.
pub(super) fn kubelet_flags_file(flags: &Value) -> String {
    let flags = flags.as_array().into_iter().flatten();
    let flags: Vec<_> = flags.filter_map(Value::as_str).collect();
    format!("{FLAGS_VARIABLE}\"{}\"\n", flags.join(" "))
}

/// The name and path of a flag such as `--audit-policy-file=/etc/audit.yaml`.
pub(super) fn file_to_read(word: &str) -> Option<(&str, &Utf8Path)> {
    let (flag, value) = word.split_once('=')?;
    let reads = (flag.ends_with("file") || flag.ends_with("config")) && flag != "--log-file";
    (reads && value.starts_with('/')).then(|| (flag, Utf8Path::new(value)))
}

/// Where a path in a static pod comes from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mounted {
    /// This path of the node.
    From(Utf8PathBuf),
    /// A volume of another kind, which an init container may fill.
    Elsewhere,
    /// No volume.
    Not,
}

pub(super) fn host_path(pod: &Value, in_pod: &Utf8Path) -> Mounted {
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array();
    let mounts = mounts.into_iter().flatten().filter_map(|mount| {
        let below = in_pod.strip_prefix(mount["mountPath"].as_str()?).ok()?;
        Some((mount, below))
    });
    let Some((mount, below)) = mounts.min_by_key(|(_, below)| below.as_str().len()) else {
        return Mounted::Not;
    };
    let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let volume = volumes.find(|it| it["name"] == mount["name"] && mount["subPath"].is_null());
    match volume.and_then(|it| it["hostPath"]["path"].as_str()) {
        Some(path) => Mounted::From(Utf8Path::new(path).iter().chain(below).collect()),
        None => Mounted::Elsewhere,
    }
}

#[cfg(test)]
mod tests;
