//! Validates kubeadm patches before anything is built. kubeadm ignores a file whose name it does not understand, and
//! reports an invalid patch only on the node.

use camino::Utf8Path;
use regent_model::config::KubernetesVersion;
use regent_model::config::yaml;
use serde_json::Value;

use super::{ReferencedFileError, ValidationError, entries, text, unless_errors};

/// kubeadm's patch targets, each with the first minor version that supports it, or 0 for all
/// (`cmd/kubeadm/app/util/patches`).
const TARGETS: [(&str, u16); 7] = [
    ("etcd", 0),
    ("kube-apiserver", 0),
    ("kube-controller-manager", 0),
    ("kube-scheduler", 0),
    ("kubeletconfiguration", 0),
    ("corednsdeployment", 0),
    ("kubeproxydaemonset", 37),
];

/// The patch type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A strategic merge patch.
    Strategic,
    /// A JSON merge patch, which replaces lists.
    Merge,
    /// A list of operations (`json`).
    Operations,
}

/// Returns the name and text of each patch in `directory`, in the order in which kubeadm applies them.
///
/// # Errors
/// When a file is unreadable, or this version of kubeadm would ignore or reject it.
pub(super) fn read(
    directory: &Utf8Path,
    version: KubernetesVersion,
) -> Result<Vec<(String, String)>, ReferencedFileError> {
    let (mut patches, mut mistakes) = (Vec::new(), Vec::new());
    for (name, path) in entries("kubeadm.patches", directory)? {
        match read_patch(&name, &path, version) {
            Ok(text) => patches.push((name, text)),
            Err(mistake) => mistakes.push(mistake),
        }
    }
    if patches.is_empty() && mistakes.is_empty() {
        let lacks = "the directory has no patch, such as `kube-apiserver.yaml`";
        mistakes.push(ValidationError::of_file(directory, lacks));
    }
    unless_errors(patches, mistakes)
}

fn read_patch(
    name: &str,
    path: &Utf8Path,
    version: KubernetesVersion,
) -> Result<String, ValidationError> {
    if path.is_dir() {
        let message = "kubeadm does not read patches in subdirectories";
        return Err(ValidationError::of_file(path, message));
    }
    let kind = kind(name, version).map_err(|message| ValidationError::of_file(path, message))?;
    check(kind, &text(path)?).map_err(|(line, message)| ValidationError::at(path, line, message))
}

/// Parses a patch's file name: `TARGET[SUFFIX][+TYPE].EXTENSION`.
fn kind(name: &str, version: KubernetesVersion) -> Result<Kind, String> {
    let stem = name.strip_suffix(".yaml").or(name.strip_suffix(".json"));
    let Some(stem) = stem else {
        return Err("the file name must end in .yaml or .json".to_owned());
    };
    let targets = TARGETS.iter().filter(|(_, since)| version.minor >= *since);
    let targets: Vec<_> = targets.map(|(target, _)| *target).collect();
    let Some(rest) = targets.iter().find_map(|target| stem.strip_prefix(target)) else {
        return Err(format!(
            "the file name must start with a patch target of kubeadm {version}: {}",
            targets.join(", ")
        ));
    };
    let plain = |char: char| char.is_ascii_alphanumeric() || "-_+=@%,:".contains(char);
    if !rest.chars().all(|char| plain(char) || char == '.') {
        return Err("the file name may contain only letters, digits and `-_+=@%,:`".to_owned());
    }
    if rest.contains('.') {
        return Err(
            "kubeadm allows no dot in the file name except before the extension".to_owned(),
        );
    }
    match rest.split_once('+') {
        None | Some((_, "strategic")) => Ok(Kind::Strategic),
        Some((_, "merge")) => Ok(Kind::Merge),
        Some((_, "json")) => Ok(Kind::Operations),
        Some((_, other)) => Err(format!(
            "`{other}` is not a patch type; use strategic, merge or json"
        )),
    }
}

/// Validates one patch per document. Returns the text for the nodes, or the line and message of an error.
fn check(kind: Kind, text: &str) -> Result<String, (usize, String)> {
    let documents = yaml::documents(text)
        .map_err(|error| (error.line, format!("not YAML: {}", error.message)))?;
    if documents.is_empty() {
        return Err((0, "the file is empty; remove it".to_owned()));
    }
    for document in &documents {
        if let Some(why) = defect(kind, &document.value) {
            return Err((document.line, why.to_owned()));
        }
    }
    Ok(match kind {
        // kubeadm reads a comment-only document as the patch `null`, which is invalid for this type.
        Kind::Merge => {
            let kept: String = documents.iter().map(|document| document.text).collect();
            let line_count = |text: &str| {
                let lines = text.lines().map(str::trim);
                lines.filter(|line| !matches!(*line, "" | "---")).count()
            };
            // kubeadm skips empty documents itself, and changing the text would reconfigure nodes.
            match line_count(&kept) == line_count(text) {
                true => text.to_owned(),
                false => kept,
            }
        }
        Kind::Strategic | Kind::Operations => text.to_owned(),
    })
}

/// Returns the reason why a patch cannot be applied, if any.
fn defect(kind: Kind, patch: &Value) -> Option<&'static str> {
    match (kind, patch) {
        (Kind::Operations, Value::Array(all)) => all.iter().find_map(operation_defect),
        (Kind::Operations, _) => Some("a JSON patch must be a list of operations"),
        (Kind::Strategic | Kind::Merge, Value::Object(_)) => None,
        (Kind::Strategic | Kind::Merge, _) => {
            Some("a patch of this type must be a mapping with part of the object")
        }
    }
}

/// Returns the reason why a JSON patch operation is invalid, if any.
fn operation_defect(operation: &Value) -> Option<&'static str> {
    let field = |key: &str| operation[key].as_str();
    let (Some(kind), Some(path)) = (field("op"), field("path")) else {
        return Some("every operation of a JSON patch needs an `op` and a `path`");
    };
    let places = match kind {
        // An empty path means the whole object.
        "replace" | "test" if path.is_empty() => return None,
        "add" | "remove" | "replace" | "test" => [path, path],
        "copy" | "move" => [path, field("from").unwrap_or_default()],
        _ => return Some("an `op` must be add, remove, replace, copy, move or test"),
    };
    let begin = places.iter().all(|place| place.starts_with('/'));
    (!begin).then_some("`path` must start with `/`, and so must `from` for copy and move")
}

#[cfg(test)]
mod tests {

    use regent_testing::{TempDir, assert_contains, assert_fails};

    use super::*;

    fn names(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let patches = patches(KubernetesVersion::default(), files)?;
        Ok(patches.into_iter().map(|(name, _)| name).collect())
    }

    fn patches(
        version: KubernetesVersion,
        files: &[(&str, &str)],
    ) -> Result<Vec<(String, String)>, String> {
        let root = TempDir::with(files);
        let patches = read(&root, version);
        patches.map_err(|error| error.to_string().replace(root.as_str(), ""))
    }

    const PART: &str = "metadata: {annotations: {a: b}}\n";
    const OPERATIONS: &str = "- {op: add, path: /metadata/annotations, value: {a: b}}\n";

    #[test]
    fn valid_patches_are_read_in_kubeadm_order() {
        let read = names(&[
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
    fn patches_that_kubeadm_would_ignore_or_reject_are_reported() {
        let error = names(&[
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
            ": etcd, kube-apiserver",
            "/etcd.yml: the file name must end in .yaml or .json",
            "/etcd+patch.yaml: `patch` is not a patch type",
            "/etcd.1.yaml: kubeadm allows no dot",
            "/etcd0.yaml:1: not YAML",
            "/etcd1.yaml:1: a patch of this type must be a mapping",
            "/etcd2+json.yaml:1: a JSON patch must be a list",
            "/etcd3+json.yaml:1: every operation of a JSON patch",
            "/etcd7+json.yaml:1: an `op` must be add, remove",
            "/etcd8+json.yaml:1: `path` must start with `/`",
            "/etcd9+json.yaml:1: `path` must start with `/`, and so must `from`",
            "/etcd4.yaml: the file is empty",
            "/etcd6.yaml:3: a patch of this type must be a mapping",
            "/etcd 5.yaml: the file name may contain only",
            "/more: kubeadm does not read patches in subdirectories",
        ] {
            assert_contains(&error, expected);
        }
        assert_eq!(error.lines().count(), 15);
    }

    /// `kubeadm init` fails on a comment-only document.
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
        let read_at = |version: &str| {
            let version = KubernetesVersion::any(version).unwrap();
            patches(version, &[("kubeproxydaemonset.yaml", PART)])
        };
        assert_eq!(read_at("1.37.2").unwrap().len(), 1);
        assert_fails(read_at("1.36.3"), "patch target of kubeadm 1.36.3: etcd");
    }

    #[test]
    fn a_directory_without_a_patch_is_a_mistake() {
        let error = names(&[]).unwrap_err();
        assert!(error.contains("the directory has no patch"));
    }
}
