//! Applies the manifests that `cluster.yaml` lists, as the last step of `up`.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_clients::kubernetes::{Kubernetes, KubernetesError};
use regent_infra::node::Node;
use regent_infra::site::Site;
use regent_model::config::yaml;
use regent_model::name::NodeName;
use regent_model::wait::Wait;
use serde_json::Value;

use crate::actions::control_plane;
use crate::lookup::session;
use crate::{ReconcileError, fingerprint};

/// The ConfigMap in `kube-system` that records what was applied.
const RECORD: &str = "regent";
const KEY: &str = "manifests";

/// A large set of manifests with custom resources takes several round trips.
const APPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a manifest's dependencies may take to be served: a second or two for a new kind, longer for a webhook's
/// pods.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);

/// The check for missing objects is part of `up`'s observation, which has only a few seconds in total.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the recorded fingerprint if it is that of these manifests and none of their objects is missing.
pub(crate) async fn applied(
    kubernetes: &Kubernetes,
    manifests: &[(String, String)],
) -> Result<Option<String>, KubernetesError> {
    let applied = kubernetes.config_value("kube-system", RECORD, KEY).await?;
    if applied.as_ref() != Some(&fingerprint::of_manifests(manifests)) {
        return Ok(None);
    }
    let mut lasting = objects(manifests);
    lasting.retain(|object| !deletes_itself(object));
    let looked = node_time::timeout(OBSERVE_TIMEOUT, kubernetes.lacks_any(&lasting));
    let lacks = looked.await.unwrap_or(false);
    Ok(applied.filter(|_| !lacks))
}

/// A Job with a TTL is expected to disappear.
fn deletes_itself(object: &Value) -> bool {
    object["kind"] == "Job" && !object["spec"]["ttlSecondsAfterFinished"].is_null()
}

/// Applies the plan's manifests in order and records their fingerprint. Server-side apply makes a repeat change
/// nothing. A file that needs a kind or a namespace from another file is retried.
pub(crate) async fn apply(site: &Site, kubernetes: &Kubernetes) -> Result<(), ReconcileError> {
    let fingerprint = fingerprint::of_manifests(&site.plan.manifests);
    let applied = kubernetes.config_value("kube-system", RECORD, KEY).await?;
    let manifests = match applied.as_ref() == Some(&fingerprint) {
        true => &with_missing_objects(kubernetes, &site.plan.manifests).await,
        false => &site.plan.manifests,
    };
    let member = control_plane::working_control_plane_node(site).await?;
    apply_all(session(site, &member)?, &member, manifests).await?;
    Ok(kubernetes
        .set_config_value("kube-system", RECORD, KEY, &fingerprint)
        .await?)
}

/// Reduces each file to the documents that have missing objects, so that users' edits to the other objects stay.
async fn with_missing_objects(
    kubernetes: &Kubernetes,
    manifests: &[(String, String)],
) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for (name, text) in manifests {
        let mut gone = Vec::new();
        for document in yaml::documents(text).unwrap_or_default() {
            let mut lasting = flatten_list(document.value);
            lasting.retain(|object| !deletes_itself(object));
            if kubernetes.lacks_any(&lasting).await {
                gone.push(document.text);
            }
        }
        if !gone.is_empty() {
            files.push((name.clone(), gone.join("\n---\n")));
        }
    }
    files
}

/// Applies files in rounds, until all are accepted or another attempt cannot help.
async fn apply_all(
    session: &Node,
    member: &NodeName,
    manifests: &[(String, String)],
) -> Result<(), ReconcileError> {
    let (wait, created) = (Wait::new(RETRY_TIMEOUT, PAUSE), namespaces(manifests));
    let mut left: Vec<_> = manifests.iter().collect();
    loop {
        let (tried, mut refused) = (left.len(), Vec::new());
        for manifest in left {
            let (name, text) = manifest;
            if let Err(message) = apply_one(session, name, text).await? {
                refused.push((manifest, message));
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        // A file that was accepted in this round may provide what another one needs.
        let hopeless = refused.len() == tried
            && refused
                .iter()
                .any(|(_, message)| !is_transient(message, &created));
        if hopeless || !wait.pause_for_retry().await {
            let mut all = Vec::new();
            for (manifest, message) in refused {
                all.extend(errors_by_document(session, manifest, message).await?);
            }
            return match all.is_empty() {
                true => Ok(()),
                false => Err(ReconcileError::Manifests {
                    node: member.clone(),
                    refused: all,
                }),
            };
        }
        left = refused.into_iter().map(|(manifest, _)| manifest).collect();
    }
}

/// Applies each document of a rejected file separately. Returns `FILE:LINE` and the error of each that still fails.
async fn errors_by_document(
    session: &Node,
    (name, text): &(String, String),
    message: String,
) -> Result<Vec<(String, String)>, ReconcileError> {
    let Ok(documents) = yaml::documents(text) else {
        return Ok(vec![(name.clone(), message)]);
    };
    let mut found = Vec::new();
    for document in documents {
        if let Err(message) = apply_one(session, name, document.text).await? {
            found.push((format!("{name}:{}", document.line), message));
        }
    }
    Ok(found)
}

/// Every object of the manifests.
fn objects(manifests: &[(String, String)]) -> Vec<Value> {
    let documents = manifests
        .iter()
        .flat_map(|(_, text)| yaml::documents(text).unwrap_or_default());
    documents
        .flat_map(|document| flatten_list(document.value))
        .collect()
}

/// The object itself, or the items of a `List`.
fn flatten_list(mut object: Value) -> Vec<Value> {
    match object.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items.into_iter().flat_map(flatten_list).collect(),
        _ => vec![object],
    }
}

/// The namespaces that the manifests create.
fn namespaces(manifests: &[(String, String)]) -> BTreeSet<String> {
    let mut objects = objects(manifests);
    objects.retain(|object| object["kind"] == "Namespace" && object["apiVersion"] == "v1");
    let names = objects.iter().map(|object| &object["metadata"]["name"]);
    names.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Applies YAML text, and returns kubectl's error if any of it is rejected. The text goes through standard input,
/// because it may contain secrets and the file may have any name.
async fn apply_one(
    session: &Node,
    name: &str,
    text: &str,
) -> Result<Result<(), String>, ReconcileError> {
    let applied = session
        .command([
            "kubectl",
            "--kubeconfig=/etc/kubernetes/admin.conf",
            "apply",
            "--server-side",
            "--force-conflicts",
            "--filename",
            "-",
        ])
        .stdin(text)
        .deadline(APPLY_TIMEOUT)
        .output()
        .await?;
    if applied.status == 0 {
        return Ok(Ok(()));
    }
    let message = String::from_utf8_lossy(&applied.stderr);
    Ok(Err(message.trim().replace("STDIN", name)))
}

/// Whether all of kubectl's errors may go away with time, or once another file has created one of these namespaces.
fn is_transient(message: &str, created: &BTreeSet<String>) -> bool {
    /// Fragments of the API server's and kubectl's messages.
    const TRANSIENT_ERRORS: [&str; 17] = [
        "no matches for kind",
        "ensure CRDs are installed first",
        "the server could not find the requested resource",
        "failed calling webhook",
        "conversion webhook",
        "connection refused",
        "the server is currently unable to handle the request",
        "etcdserver: ",
        "i/o timeout",
        "TLS handshake timeout",
        "Too many requests",
        "storage is (re)initializing",
        "because it is being terminated",
        // A pod's dependencies, which come from the same manifests or from a controller that has just seen the
        // namespace.
        "error looking up service account",
        "no PriorityClass with name",
        "pod rejected: RuntimeClass",
        "status unknown for quota",
    ];
    let missing_namespace = |line: &str| {
        let name = line.split_once("namespaces \"");
        let name = name.and_then(|(_, rest)| rest.strip_suffix("\" not found"));
        name.is_some_and(|name| created.contains(name))
    };
    // A CRD's group always contains a dot, so no manifest can add a kind to `apps/v1`.
    let no_kind = |line: &str| {
        let version = line.split_once("\" in version \"");
        let group = version.and_then(|(_, version)| version.split(['/', '"']).next());
        line.contains("no matches for kind") && group.is_some_and(|group| !group.contains('.'))
    };
    let passes = |line: &str| {
        let passing = TRANSIENT_ERRORS
            .iter()
            .any(|passing| line.contains(passing));
        (passing && !no_kind(line)) || missing_namespace(line)
    };
    message
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.starts_with("Warning: "))
        .all(passes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CRD
    #[test]
    fn only_errors_that_may_pass_are_retried() {
        let later = "apiVersion: v1\nkind: Namespace\nmetadata: {name: later}\n";
        let created = namespaces(&[("2.yaml".to_owned(), format!("kind: X\n---\n{later}"))]);
        let no_kind = "error: resource mapping not found for name: \"a\" namespace: \"\" from \"1.yaml\": no matches for kind \"Widget\" in version \"example.com/v1\"\nensure CRDs are installed first";
        let no_account = "Error from server (Forbidden): error when creating \"1.yaml\": pods \"a\" is forbidden: error looking up service account later/default: serviceaccount \"default\" not found";
        let no_namespace = "Error from server (NotFound): error when creating \"1.yaml\": namespaces \"later\" not found";
        for passing in [
            no_kind,
            no_namespace,
            no_account,
            &format!("{no_kind}\n{no_namespace}"),
            &format!("Warning: v1 is deprecated\n{no_namespace}"),
        ] {
            assert!(is_transient(passing, &created), "{passing}");
        }
        let list = "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Namespace, metadata: {name: later}}\n";
        let listed = namespaces(&[("2.yaml".to_owned(), list.to_owned())]);
        assert!(is_transient(no_namespace, &listed));
        for lasting in [
            "The ConfigMap \"a\" is invalid: metadata.name: Invalid value",
            &format!("{no_kind}\nThe Pod \"b\" is invalid: spec.containers: Required value"),
            "Error from server (NotFound): services \"b\" not found",
            // Misspelt kinds, and an API version that Kubernetes no longer serves.
            &no_kind
                .replace("Widget", "Deploymnt")
                .replace("example.com/", "apps/"),
            &no_kind
                .replace("Widget", "ConfigMp")
                .replace("example.com/", ""),
            &no_kind
                .replace("Widget", "CronJob")
                .replace("example.com/v1", "batch/v1beta1"),
            // No file creates this namespace.
            "Error from server (NotFound): namespaces \"nowhere\" not found",
        ] {
            assert!(!is_transient(lasting, &created), "{lasting}");
        }
    }
}
