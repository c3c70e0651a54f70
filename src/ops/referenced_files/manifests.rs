//! Reads and validates the user's manifests before anything is built.

use camino::Utf8Path;
use regent_model::config::yaml;
use serde_json::Value;

use super::{ReferencedFileError, ValidationError, entries, text, unless_errors};

/// Returns the name and text of each manifest in `directory`, sorted by name regardless of the locale.
///
/// # Errors
/// When a file is unreadable or could never be applied.
pub(super) fn read(
    directory: &Utf8Path,
    cluster_file: &Utf8Path,
) -> Result<Vec<(String, String)>, ReferencedFileError> {
    let own = regent_model::file::directory(cluster_file);
    let same = (directory.canonicalize(), own.canonicalize());
    if matches!(same, (Ok(one), Ok(other)) if one == other) {
        return Err(ReferencedFileError::Own(directory.to_owned()));
    }
    let (mut manifests, mut mistakes) = (Vec::new(), Vec::new());
    for (name, path) in entries("manifests", directory)? {
        if matches!(
            &*name,
            "kustomization.yaml" | "kustomization.yml" | "Kustomization"
        ) {
            let message = format!(
                "kustomizations are not supported; render it first: `kubectl kustomize {directory} > all.yaml`"
            );
            mistakes.push(ValidationError::of_file(&path, message));
        } else if path.is_dir() {
            let message = "subdirectories are not supported; move its files up, or hide it by starting its name with `.`";
            mistakes.push(ValidationError::of_file(&path, message));
        } else if path.extension().is_some_and(is_manifest) {
            match text(&path) {
                Ok(text) => {
                    mistakes.extend(check(&path, &text));
                    manifests.push((name, text));
                }
                Err(mistake) => mistakes.push(mistake),
            }
        }
    }
    if manifests.is_empty() && mistakes.is_empty() {
        let lacks = "the directory has no .yaml, .yml or .json file";
        mistakes.push(ValidationError::of_file(directory, lacks));
    }
    unless_errors(manifests, mistakes)
}

/// Ignores case, so that a file such as `app.YAML` is not silently skipped.
fn is_manifest(extension: &str) -> bool {
    let known = ["yaml", "yml", "json"];
    known
        .iter()
        .any(|known| extension.eq_ignore_ascii_case(known))
}

/// Returns the errors that would keep a file from being applied.
fn check(path: &Utf8Path, text: &str) -> Vec<ValidationError> {
    let mistake = |line, message: String| ValidationError::at(path, line, message);
    let documents = match yaml::documents(text) {
        Ok(documents) => documents,
        Err(error) => return vec![mistake(error.line, format!("not YAML: {}", error.message))],
    };
    if documents.is_empty() {
        let lacks = "the file is empty; remove or rename it";
        return vec![ValidationError::of_file(path, lacks)];
    }
    let wrong = documents
        .iter()
        .filter_map(|document| Some(mistake(document.line, defect(&document.value)?)));
    wrong.collect()
}

/// Returns the reason why every API server would reject this object, if any.
fn defect(object: &Value) -> Option<String> {
    if !object.is_object() {
        return Some(
            "a manifest must be a mapping with `apiVersion`, `kind` and `metadata`".to_owned(),
        );
    }
    let is_text = |value: &Value| value.as_str().is_some_and(|text| !text.is_empty());
    for key in ["apiVersion", "kind"] {
        if !is_text(&object[key]) {
            return Some(format!("`{key}` is missing"));
        }
    }
    let kind = object["kind"].as_str().unwrap_or_default();
    if object["apiVersion"] == "regent/v1" {
        return Some("this is a regent cluster file, not a manifest".to_owned());
    }
    if object["apiVersion"]
        .as_str()?
        .starts_with("kustomize.config.k8s.io/")
    {
        return Some(
            "kustomizations are not supported; render it first with `kubectl kustomize`".to_owned(),
        );
    }
    if let (true, Some(items)) = (kind.ends_with("List"), object["items"].as_array()) {
        if items.is_empty() {
            return Some(format!("the {kind} is empty; remove it"));
        }
        let mut items = items.iter().enumerate();
        return items.find_map(|(at, item)| Some(format!("items[{at}]: {}", defect(item)?)));
    }
    let name = &object["metadata"]["name"];
    if is_text(name) {
        return None;
    }
    // YAML changes unquoted names such as `0123`, `y` and `no` into numbers and booleans.
    if name.is_number() || name.is_boolean() {
        return Some(format!(
            "the {kind}'s name is not a string; put it in quotes"
        ));
    }
    Some(match object["metadata"]["generateName"].is_null() {
        true => format!("the {kind} has no `metadata.name`"),
        false => format!(
            "the {kind} uses `generateName`, so every apply would create a new object; give it a `name`"
        ),
    })
}

#[cfg(test)]
mod tests {

    use regent_testing::{TempDir, assert_contains};

    use super::*;

    const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";

    #[test]
    fn manifests_come_in_the_order_of_their_names() {
        let root = TempDir::with(&[
            ("apps/20-b.yml", MAP),
            ("apps/10-a.yaml", MAP),
            ("apps/README.md", "not a manifest"),
            ("apps/.#20-b.yml", "an editor's"),
        ]);
        let read = read(&root.join("apps"), &root.join("cluster.yaml")).unwrap();
        let names: Vec<_> = read.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["10-a.yaml", "20-b.yml"]);
    }

    #[test]
    fn invalid_manifests_are_reported_with_their_position() {
        let list = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Secret\n";
        let root = TempDir::with(&[
            (
                "apps/1.yaml",
                &format!("{MAP}---\nkind: Secret\nmetadata: {{name: b}}\n"),
            ),
            ("apps/2.yaml", "# later\n"),
            ("apps/3.yaml", "a: b: c\n"),
            ("apps/4.yaml", "hello\n"),
            (
                "apps/5.yaml",
                "apiVersion: v1\nkind: Pod\nmetadata: {generateName: p-}\n",
            ),
            ("apps/6.yaml", list),
            (
                "apps/7.yaml",
                "apiVersion: regent/v1\nname: demo\nkind: x\n",
            ),
            ("apps/kustomization.yaml", "resources: []\n"),
        ]);
        let error = read(&root.join("apps"), &root.join("cluster.yaml")).unwrap_err();
        let message = error.to_string().replace(root.as_str(), "");
        for expected in [
            "/apps/1.yaml:5: `apiVersion` is missing",
            "/apps/2.yaml: the file is empty",
            "/apps/3.yaml:1: not YAML",
            "/apps/4.yaml:1: a manifest must be a mapping",
            "/apps/5.yaml:1: the Pod uses `generateName`",
            "/apps/6.yaml:1: items[0]: the Secret has no `metadata.name`",
            "/apps/7.yaml:1: this is a regent cluster file",
            "/apps/kustomization.yaml: kustomizations are not supported",
        ] {
            assert_contains(&message, expected);
        }
        assert_eq!(message.lines().count(), 8);
    }

    #[test]
    fn skipped_and_unbounded_files_are_reported() {
        let root = TempDir::with(&[
            (
                "apps/1.yaml",
                "apiVersion: v1\nkind: Pod\nmetadata: {name: 0123}\n",
            ),
            ("apps/5.yaml", MAP),
            ("apps/7.yaml", "apiVersion: v1\nkind: List\nitems: []\n"),
            ("apps/8.YAML", "a: b: c\n"),
        ]);
        std::fs::write(root.join("apps/2.yaml"), b"a: b\n# caf\xe9\n").unwrap();
        std::fs::create_dir(root.join("apps/3")).unwrap();
        std::os::unix::fs::symlink("/dev/zero", root.join("apps/4.yaml")).unwrap();
        std::os::unix::fs::symlink("nowhere", root.join("apps/6.yaml")).unwrap();
        let error = read(&root.join("apps"), &root.join("cluster.yaml")).unwrap_err();
        let message = error.to_string().replace(root.as_str(), "");
        let expected = [
            "/apps/1.yaml:1: the Pod's name is not a string; put it in quotes",
            "/apps/2.yaml:2: not UTF-8",
            "/apps/3: subdirectories are not supported",
            "/apps/4.yaml: cannot be read: it is not a regular file",
            "/apps/6.yaml: cannot be read: No such file",
            "/apps/7.yaml:1: the List is empty",
            "/apps/8.YAML:1: not YAML",
        ];
        assert_eq!(message.lines().count(), expected.len(), "{message}");
        for (message, expected) in message.lines().zip(expected) {
            assert!(message.starts_with(expected), "{expected} in {message}");
        }
    }

    #[test]
    fn the_directory_of_the_cluster_file_is_refused() {
        let root = TempDir::with(&[("cluster.yaml", ""), ("a.yaml", MAP)]);
        std::fs::create_dir(root.join("apps")).unwrap();
        for directory in [".", "apps/..", ""] {
            let error = read(&root.join(directory), &root.join("cluster.yaml")).unwrap_err();
            assert!(matches!(error, ReferencedFileError::Own(_)), "{error}");
        }
    }
}
