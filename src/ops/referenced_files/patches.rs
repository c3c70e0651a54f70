//! kubeadm's patches. It ignores a file whose name it does not understand, and finds a mistake in one only on the node: both
//! are said here, before anything is built.

use camino::Utf8Path;
use serde_json::Value;

use super::{ReferencedFileError, ValidationError, entries, sound, text};
use crate::config::KubernetesVersion;
use crate::config::yaml;

/// What kubeadm patches, and from which minor version on, where regent builds earlier ones (`cmd/kubeadm/app/util/patches`).
const TARGETS: [(&str, u16); 7] = [
    ("etcd", 0),
    ("kube-apiserver", 0),
    ("kube-controller-manager", 0),
    ("kube-scheduler", 0),
    ("kubeletconfiguration", 0),
    ("corednsdeployment", 0),
    ("kubeproxydaemonset", 37),
];

/// How a patch is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A part of the object, merged into it as Kubernetes knows its lists.
    Strategic,
    /// The same, and lists are replaced.
    Merge,
    /// A list of operations (`json`).
    Operations,
}

/// Reads the patches of `directory`: name and text, in the order in which kubeadm takes them.
///
/// # Errors
/// When something cannot be read, or kubeadm of this version would ignore it or fail on it.
pub(super) fn read(
    directory: &Utf8Path,
    version: KubernetesVersion,
) -> Result<Vec<(String, String)>, ReferencedFileError> {
    let (mut patches, mut mistakes) = (Vec::new(), Vec::new());
    for (name, path) in entries("kubeadm.patches", directory)? {
        let mut wrong = |line, message| {
            mistakes.push(ValidationError {
                file: path.clone(),
                line,
                message,
            });
        };
        match kind(&name, version) {
            _ if path.is_dir() => wrong(0, "kubeadm's patches stand in one directory".to_owned()),
            Err(message) => wrong(0, message),
            Ok(kind) => match text(&path) {
                Ok(text) => match check(kind, &text) {
                    Ok(text) => patches.push((name, text)),
                    Err((line, message)) => wrong(line, message),
                },
                Err(mistake) => mistakes.push(mistake),
            },
        }
    }
    if patches.is_empty() && mistakes.is_empty() {
        let lacks = "it has no patch, such as `kube-apiserver.yaml`";
        mistakes.push(ValidationError::of_file(directory, lacks));
    }
    sound(patches, mistakes)
}

/// What a file's name says: `TARGET[SUFFIX][+TYPE].EXTENSION`.
fn kind(name: &str, version: KubernetesVersion) -> Result<Kind, String> {
    let stem = name.strip_suffix(".yaml").or(name.strip_suffix(".json"));
    let Some(stem) = stem else {
        return Err("a patch ends in .yaml or .json".to_owned());
    };
    let targets = TARGETS.iter().filter(|(_, since)| version.minor >= *since);
    let targets: Vec<_> = targets.map(|(target, _)| *target).collect();
    let Some(rest) = targets.iter().find_map(|target| stem.strip_prefix(target)) else {
        return Err(format!(
            "kubeadm {version} patches {}: the name begins with one of them",
            targets.join(", ")
        ));
    };
    let plain = |char: char| char.is_ascii_alphanumeric() || "-_+=@%,:".contains(char);
    if !rest.chars().all(|char| plain(char) || char == '.') {
        return Err("a patch's name is made of letters, digits and `-_+=@%,:`".to_owned());
    }
    if rest.contains('.') {
        return Err("kubeadm takes no further dot in a patch's name".to_owned());
    }
    match rest.split_once('+') {
        None | Some((_, "strategic")) => Ok(Kind::Strategic),
        Some((_, "merge")) => Ok(Kind::Merge),
        Some((_, "json")) => Ok(Kind::Operations),
        Some((_, other)) => Err(format!(
            "`{other}` is no type of patch: strategic, merge or json"
        )),
    }
}

/// The text as nodes get it if it can be such patches, one a document; else the line and what is wrong.
fn check(kind: Kind, text: &str) -> Result<String, (usize, String)> {
    let documents = yaml::documents(text)
        .map_err(|error| (error.line, format!("not YAML: {}", error.message)))?;
    if documents.is_empty() {
        return Err((0, "it says nothing; remove it".to_owned()));
    }
    for document in &documents {
        if let Some(why) = lacks(kind, &document.value) {
            return Err((document.line, why.to_owned()));
        }
    }
    Ok(match kind {
        // kubeadm takes a comment that stands alone for a patch too, `null`, and this type cannot be that.
        Kind::Merge => {
            let kept: String = documents.iter().map(|document| document.text).collect();
            let says = |text: &str| {
                let lines = text.lines().map(str::trim);
                lines.filter(|line| !matches!(*line, "" | "---")).count()
            };
            // It skips empty documents by itself, and for another text nodes would be made anew.
            match says(&kept) == says(text) {
                true => text.to_owned(),
                false => kept,
            }
        }
        Kind::Strategic | Kind::Operations => text.to_owned(),
    })
}

/// What a patch lacks, without which it could not be applied.
fn lacks(kind: Kind, patch: &Value) -> Option<&'static str> {
    match (kind, patch) {
        (Kind::Operations, Value::Array(all)) => all.iter().find_map(lacks_as_operation),
        (Kind::Operations, _) => Some("a JSON patch is a list of operations"),
        (Kind::Strategic | Kind::Merge, Value::Object(_)) => None,
        (Kind::Strategic | Kind::Merge, _) => {
            Some("a patch of this type is a mapping: a part of the object")
        }
    }
}

/// The same of an operation of a JSON patch.
fn lacks_as_operation(operation: &Value) -> Option<&'static str> {
    let said = |key: &str| operation[key].as_str();
    let (Some(kind), Some(path)) = (said("op"), said("path")) else {
        return Some("every operation of a JSON patch has an `op` and a `path`");
    };
    let places = match kind {
        // Of the whole object.
        "replace" | "test" if path.is_empty() => return None,
        "add" | "remove" | "replace" | "test" => [path, path],
        "copy" | "move" => [path, said("from").unwrap_or_default()],
        _ => return Some("an `op` is add, remove, replace, copy, move or test"),
    };
    let begin = places.iter().all(|place| place.starts_with('/'));
    (!begin).then_some("a `path` begins with `/`, and so does the `from` of copy and move")
}

#[cfg(test)]
mod tests {
    use camino::Utf8PathBuf;

    use super::*;

    fn said(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let patches = patches(KubernetesVersion::default(), files)?;
        Ok(patches.into_iter().map(|(name, _)| name).collect())
    }

    fn patches(
        version: KubernetesVersion,
        files: &[(&str, &str)],
    ) -> Result<Vec<(String, String)>, String> {
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8PathBuf::from_path_buf(scratch.path().to_owned()).unwrap();
        for (name, text) in files {
            std::fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            std::fs::write(root.join(name), text).unwrap();
        }
        let patches = read(&root, version);
        patches.map_err(|error| error.to_string().replace(root.as_str(), ""))
    }

    const PART: &str = "metadata: {annotations: {a: b}}\n";
    const OPERATIONS: &str = "- {op: add, path: /metadata/annotations, value: {a: b}}\n";

    #[test]
    fn what_kubeadm_takes_is_taken_in_its_order() {
        let read = said(&[
            ("kubeletconfiguration.yaml", "maxPods: 50\n"),
            ("kube-apiserver1+merge.json", "{\"metadata\": {}}"),
            ("kube-apiserver0+json.yaml", OPERATIONS),
            ("etcd+strategic.yaml", PART),
            (
                "corednsdeployment.yaml",
                &format!("# Two.\n---\n{PART}---\n{PART}"),
            ),
            (".swp", "an editor's"),
        ]);
        let expected = [
            "corednsdeployment.yaml",
            "etcd+strategic.yaml",
            "kube-apiserver0+json.yaml",
            "kube-apiserver1+merge.json",
            "kubeletconfiguration.yaml",
        ];
        assert_eq!(read.unwrap(), expected);
    }

    #[test]
    fn what_kubeadm_would_ignore_or_fail_on_is_said() {
        let said = said(&[
            ("apiserver.yaml", PART),
            ("etcd.yml", PART),
            ("etcd+patch.yaml", PART),
            ("etcd.1.yaml", PART),
            ("etcd0.yaml", "a: b: c\n"),
            ("etcd1.yaml", "- a\n"),
            ("etcd2+json.yaml", PART),
            ("etcd3+json.yaml", "- {op: add}\n"),
            ("etcd7+json.yaml", "- {op: delete, path: /x}\n"),
            ("etcd8+json.yaml", "- {op: remove, path: x}\n"),
            ("etcd9+json.yaml", "- {op: move, path: /x}\n"),
            ("etcd4.yaml", "# nothing\n"),
            ("etcd6.yaml", &format!("{PART}---\n- a\n")),
            ("etcd 5.yaml", PART),
            ("more/etcd.yaml", PART),
        ])
        .unwrap_err();
        for expected in [
            "patches etcd, kube-apiserver",
            "/etcd.yml: a patch ends in .yaml or .json",
            "/etcd+patch.yaml: `patch` is no type of patch",
            "/etcd.1.yaml: kubeadm takes no further dot",
            "/etcd0.yaml:1: not YAML",
            "/etcd1.yaml:1: a patch of this type is a mapping",
            "/etcd2+json.yaml:1: a JSON patch is a list",
            "/etcd3+json.yaml:1: every operation of a JSON patch",
            "/etcd7+json.yaml:1: an `op` is add, remove",
            "/etcd8+json.yaml:1: a `path` begins with `/`",
            "/etcd9+json.yaml:1: a `path` begins with `/`, and so does the `from`",
            "/etcd4.yaml: it says nothing",
            "/etcd6.yaml:3: a patch of this type is a mapping",
            "/etcd 5.yaml: a patch's name is made of",
            "/more: kubeadm's patches stand in one directory",
        ] {
            assert!(said.contains(expected), "{expected} in {said}");
        }
        assert_eq!(said.lines().count(), 15);
    }

    /// `kubeadm init` failed on the comment.
    #[test]
    fn a_comment_alone_is_no_merge_patch() {
        let text = format!("# why\n---\n{PART}---\n# no more\n");
        let files = [
            ("etcd+merge.yaml", text.as_str()),
            ("etcd.yaml", text.as_str()),
        ];
        let read = patches(KubernetesVersion::default(), &files).unwrap();
        let texts: Vec<_> = read.into_iter().map(|(_, text)| text).collect();
        assert_eq!(texts, [format!("---\n{PART}"), text]);
    }

    #[test]
    fn kube_proxy_is_patched_from_1_37_on() {
        let asked = |version: &str| {
            let version = KubernetesVersion::any(version).unwrap();
            patches(version, &[("kubeproxydaemonset.yaml", PART)])
        };
        assert_eq!(asked("1.37.2").unwrap().len(), 1);
        let said = asked("1.36.3").unwrap_err();
        assert!(said.contains("kubeadm 1.36.3 patches etcd"), "{said}");
    }

    #[test]
    fn a_directory_without_a_patch_is_a_mistake() {
        assert!(said(&[]).unwrap_err().contains("it has no patch"));
    }
}
