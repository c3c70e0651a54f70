//! Configuration as code: the spec's manifests, applied last.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::clients::kubernetes::{Kubernetes, KubernetesError};
use crate::config::yaml;
use crate::infra::node::Node;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::reconcile::actions::control_plane;
use crate::reconcile::lookup::session;
use crate::reconcile::{ReconcileError, fingerprint};

/// The ConfigMap in `kube-system` that remembers what was applied.
const RECORD: &str = "regent";
const KEY: &str = "manifests";

/// A large set of manifests with custom resources takes several round trips.
const APPLY: Duration = Duration::from_secs(120);

/// How long what a manifest needs may take to be served: a new kind within a second or two, a webhook's pods longer.
const SERVED: Duration = Duration::from_secs(90);

/// What exists of the manifests is asked beside everything else that `up` looks at, which has a few seconds in all.
const LOOKED: Duration = Duration::from_secs(2);

/// Between two tries.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the fingerprint of the manifests applied last; none where these are, and an object of theirs is not there any more.
pub(in crate::reconcile) async fn applied(
    kubernetes: &Kubernetes,
    manifests: &[(String, String)],
) -> Result<Option<String>, KubernetesError> {
    let applied = kubernetes.config_value("kube-system", RECORD, KEY).await?;
    if applied.as_ref() != Some(&fingerprint::of_manifests(manifests)) {
        return Ok(None);
    }
    let mut lasting = objects(manifests);
    lasting.retain(|object| !ends_by_itself(object));
    let looked = tokio::time::timeout(LOOKED, kubernetes.lacks_any(&lasting));
    let lacks = looked.await.unwrap_or(false);
    Ok(applied.filter(|_| !lacks))
}

/// A job that says when it goes is not missed.
fn ends_by_itself(object: &Value) -> bool {
    object["kind"] == "Job" && !object["spec"]["ttlSecondsAfterFinished"].is_null()
}

/// Applies the plan's manifests, file by file in order (server-side, so that a second time changes nothing), and
/// remembers them. A file that needs what another one brings, such as a kind or a namespace, is tried again.
pub(in crate::reconcile) async fn apply(
    site: &Site,
    kubernetes: &Kubernetes,
) -> Result<(), ReconcileError> {
    let fingerprint = fingerprint::of_manifests(&site.plan.manifests);
    let applied = kubernetes.config_value("kube-system", RECORD, KEY).await?;
    let manifests = match applied.as_ref() == Some(&fingerprint) {
        true => &lacking(kubernetes, &site.plan.manifests).await,
        false => &site.plan.manifests,
    };
    let member = control_plane::member(site).await?;
    apply_all(session(site, &member)?, &member, manifests).await?;
    Ok(kubernetes
        .set_config_value("kube-system", RECORD, KEY, &fingerprint)
        .await?)
}

/// The documents of which objects are gone, each in its file: what somebody has edited of the others stays.
async fn lacking(kubernetes: &Kubernetes, manifests: &[(String, String)]) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for (name, text) in manifests {
        let mut gone = Vec::new();
        for document in yaml::documents(text).unwrap_or_default() {
            let mut lasting = listed(document.value);
            lasting.retain(|object| !ends_by_itself(object));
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

/// Round by round, until nothing is left that another try could change.
async fn apply_all(
    session: &Node,
    member: &NodeName,
    manifests: &[(String, String)],
) -> Result<(), ReconcileError> {
    let (begun, brought) = (Instant::now(), namespaces(manifests));
    let mut left: Vec<_> = manifests.iter().collect();
    loop {
        let (tried, mut refused) = (left.len(), Vec::new());
        for manifest in left {
            let (name, text) = manifest;
            if let Err(said) = apply_one(session, name, text).await? {
                refused.push((manifest, said));
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        // What was taken may be what another file needs.
        let hopeless =
            refused.len() == tried && refused.iter().any(|(_, said)| !may_pass(said, &brought));
        if hopeless || begun.elapsed() > SERVED {
            let mut all = Vec::new();
            for (manifest, said) in refused {
                all.extend(in_detail(session, manifest, said).await?);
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
        tokio::time::sleep(PAUSE).await;
    }
}

/// Of a file that was refused, each document that still is, by itself: `FILE:LINE`, and what was said.
async fn in_detail(
    session: &Node,
    (name, text): &(String, String),
    said: String,
) -> Result<Vec<(String, String)>, ReconcileError> {
    let Ok(documents) = yaml::documents(text) else {
        return Ok(vec![(name.clone(), said)]);
    };
    let mut found = Vec::new();
    for document in documents {
        if let Err(said) = apply_one(session, name, document.text).await? {
            found.push((format!("{name}:{}", document.line), said));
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
        .flat_map(|document| listed(document.value))
        .collect()
}

/// An object itself, or what a `List` holds.
fn listed(mut object: Value) -> Vec<Value> {
    match object.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items.into_iter().flat_map(listed).collect(),
        _ => vec![object],
    }
}

/// The namespaces that the manifests bring.
fn namespaces(manifests: &[(String, String)]) -> BTreeSet<String> {
    let mut objects = objects(manifests);
    objects.retain(|object| object["kind"] == "Namespace" && object["apiVersion"] == "v1");
    let names = objects.iter().map(|object| &object["metadata"]["name"]);
    names.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Applies a text of a file; what kubectl said where it did not take all of it. It comes by standard input: it may hold secrets, and the file's name
/// may be any.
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
        .deadline(APPLY)
        .output()
        .await?;
    if applied.status == 0 {
        return Ok(Ok(()));
    }
    let said = String::from_utf8_lossy(&applied.stderr);
    Ok(Err(said.trim().replace("STDIN", name)))
}

/// Whether every reason that kubectl gives is one that may pass by itself, or with another file, which may bring one of
/// these namespaces.
fn may_pass(said: &str, brought: &BTreeSet<String>) -> bool {
    /// The words of the API server and of kubectl.
    const PASSING: [&str; 17] = [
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
        // What a pod needs, of the same manifests or of a controller that has just heard of its namespace.
        "error looking up service account",
        "no PriorityClass with name",
        "pod rejected: RuntimeClass",
        "status unknown for quota",
    ];
    let missing_namespace = |line: &str| {
        let name = line.split_once("namespaces \"");
        let name = name.and_then(|(_, rest)| rest.strip_suffix("\" not found"));
        name.is_some_and(|name| brought.contains(name))
    };
    // A definition's group is a domain: nobody brings another kind of `apps/v1`.
    let no_kind = |line: &str| {
        let version = line.split_once("\" in version \"");
        let group = version.and_then(|(_, version)| version.split(['/', '"']).next());
        line.contains("no matches for kind") && group.is_some_and(|group| !group.contains('.'))
    };
    let passes = |line: &str| {
        let passing = PASSING.iter().any(|passing| line.contains(passing));
        (passing && !no_kind(line)) || missing_namespace(line)
    };
    said.lines()
        .filter(|line| !line.trim().is_empty() && !line.starts_with("Warning: "))
        .all(passes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_crd() {
        let later = "apiVersion: v1\nkind: Namespace\nmetadata: {name: later}\n";
        let brought = namespaces(&[("2.yaml".to_owned(), format!("kind: X\n---\n{later}"))]);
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
            assert!(may_pass(passing, &brought), "{passing}");
        }
        let list = "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Namespace, metadata: {name: later}}\n";
        let listed = namespaces(&[("2.yaml".to_owned(), list.to_owned())]);
        assert!(may_pass(no_namespace, &listed));
        for lasting in [
            "The ConfigMap \"a\" is invalid: metadata.name: Invalid value",
            &format!("{no_kind}\nThe Pod \"b\" is invalid: spec.containers: Required value"),
            "Error from server (NotFound): services \"b\" not found",
            // Misspelt, and of a version that Kubernetes serves no more.
            &no_kind
                .replace("Widget", "Deploymnt")
                .replace("example.com/", "apps/"),
            &no_kind
                .replace("Widget", "ConfigMp")
                .replace("example.com/", ""),
            &no_kind
                .replace("Widget", "CronJob")
                .replace("example.com/v1", "batch/v1beta1"),
            // No file brings it.
            "Error from server (NotFound): namespaces \"nowhere\" not found",
        ] {
            assert!(!may_pass(lasting, &brought), "{lasting}");
        }
    }
}
